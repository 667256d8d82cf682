// The harness of the web client's unit tests. A file *.test.js imports what it tests from ../web/, and calls test
// for each case. TestUnit in unit_test.go runs them one after another, in the time zone Europe/Berlin.

/** @typedef {{message: string, got?: string, want?: string}} Failure */

/** @type {{name: string, body: () => unknown}[]} */
const tests = [];

/** @type {unknown[]} what the running test has thrown, also in timers and in promises that nobody awaits */
const errors = [];

/**
 * test registers a test. It fails at the first failed check, or if it throws.
 * @param {string} name says what must happen
 * @param {() => unknown} body may be async
 */
export function test(name, body) {
  tests.push({ name, body });
}

class Mismatch extends Error {
  /**
   * @param {string} note
   * @param {string} got
   * @param {string} want
   */
  constructor(note, got, want) {
    super(note);
    this.got = got;
    this.want = want;
  }
}

/**
 * equal checks that two values have the same types and contents. The order of an object's keys does not matter;
 * that of a Map or a Set does. Values must have no cycles.
 * @param {unknown} got
 * @param {unknown} want
 * @param {string} note
 */
export function equal(got, want, note = 'the values differ') {
  if (describe(got) !== describe(want)) throw new Mismatch(note, describe(got), describe(want));
}

/**
 * ok checks that a value is truthy.
 * @param {unknown} value
 * @param {string} note
 */
export function ok(value, note = '') {
  if (!value) throw new Error(note || `got ${describe(value)}`);
}

/**
 * describe writes a value on lines that suit a diff.
 * @param {unknown} value
 * @returns {string}
 */
function describe(value) {
  if (typeof value === 'string') return value.split(/(?<=\n)/).map(line => JSON.stringify(line)).join(' +\n');
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value !== 'object' || value === null) return String(value);
  if (value instanceof Date) return `Date ${value.toJSON()}`;
  if (value instanceof Error || value instanceof RegExp || value instanceof URL) return String(value);
  const type = value.constructor?.name ?? 'Object';
  const parts = Symbol.iterator in value
    ? Array.from(/** @type {Iterable<unknown>} */ (value), describe)
    : Object.entries(value).map(([key, field]) => `${key}: ${describe(field)}`).sort();
  const short = `${type} {${parts.join(', ')}}`;
  if (short.length <= 100 && !short.includes('\n')) return short;
  return `${type} {\n${parts.join(',\n').replace(/^/gm, '  ')}\n}`;
}

/** @param {string} path from the root of the repository */
async function fetchFile(path) {
  const response = await fetch(`/repository/${path}`);
  if (!response.ok) throw new Error(`${path}: ${response.status} ${response.statusText}`);
  return response;
}

/** @param {string} path from the root of the repository, as in the next three functions */
export const readText = async path => (await fetchFile(path)).text();

/** @param {string} path */
export const readJSON = async path => (await fetchFile(path)).json();

/** @param {string} path */
export const readBytes = async path => new Uint8Array(await (await fetchFile(path)).arrayBuffer());

/**
 * listFiles returns the paths of the files in a directory whose names match. It throws if there are none.
 * @param {string} directory
 * @param {RegExp} pattern
 */
export async function listFiles(directory, pattern) {
  const index = new DOMParser().parseFromString(await readText(`${directory}/`), 'text/html');
  const names = [...index.querySelectorAll('a')].map(link => link.text).filter(name => pattern.test(name));
  ok(names.length, `no file in ${directory} matches ${pattern}`);
  return names.map(name => `${directory}/${name}`);
}

/**
 * load imports a file of tests, and returns their names. It is for TestUnit.
 * @param {string} url
 */
export async function load(url) {
  addEventListener('error', event => errors.push(event.error));
  addEventListener('unhandledrejection', event => errors.push(event.reason));
  await import(url);
  return tests.map(({ name }) => name);
}

/**
 * run runs one test, and returns its failures. It is for TestUnit.
 * @param {number} index
 * @returns {Promise<Failure[]>}
 */
export async function run(index) {
  try {
    await tests[index].body();
  } catch (error) {
    errors.push(error);
  }
  await nextTask(); // the browser queues a task that reports unhandled rejections,
  await nextTask(); // and then runs it
  return errors.splice(0).map(toFailure);
}

const { setTimeout } = globalThis; // a test may replace the global one
const nextTask = () => new Promise(resolve => setTimeout(resolve));

/**
 * @param {unknown} error
 * @returns {Failure}
 */
function toFailure(error) {
  if (!(error instanceof Error)) return { message: `thrown: ${describe(error)}` };
  const lines = (error.stack ?? String(error)).split('\n').filter(line => !line.includes('/unit/testing.js'));
  const message = lines.join('\n').replaceAll(`${location.origin}/`, '');
  return error instanceof Mismatch ? { message, got: error.got, want: error.want } : { message };
}
