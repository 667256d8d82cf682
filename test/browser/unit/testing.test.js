// Tests that the checks of the harness can fail.

import { equal, listFiles, ok, readText, test } from './testing.js';

/** @param {() => unknown} check */
async function mustFail(check) {
  try {
    await check();
  } catch {
    return;
  }
  throw new Error(`${check} has passed`);
}

test('equal compares contents', () => {
  equal({ a: [1, { b: NaN }], c: new Map([[1, 'x']]) }, { c: new Map([[1, 'x']]), a: [1, { b: NaN }] });
});

test('equal fails for different values', async () => {
  const values = [
    undefined, null, 0, 1, 1n, '1', '', 'a\n', 'a', [], {}, [undefined], [1], ['1'], [1, 2], [2, 1], [[1], 2], { 0: 1 },
    { a: undefined }, new Set([1]), new Set([2]), new Map([[1, 2]]), new Map([[1, 3]]), Uint8Array.of(1), new Date(0),
    new Date(1), new Error('a'), new Error('b'),
  ];
  for (const [i, got] of values.entries()) {
    for (const want of values.slice(i + 1)) await mustFail(() => equal(got, want));
  }
});

test('ok fails for a falsy value', () => mustFail(() => ok(0)));

test('a missing file is a failure', async () => {
  await mustFail(() => readText('test/testdata/missing'));
  await mustFail(() => listFiles('test/testdata', /^missing$/));
});
