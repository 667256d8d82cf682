// Calls to the cluster, with failover. Every node can answer every call. When the serving node does
// not answer, the others are asked, and the first one that answers becomes the serving node.
//
// If no node has a majority, the client asks for stale reads. Commands then wait, or are refused.

import { Signal, sleep } from '../lib/async.js';
import { sanitize } from '../lib/format.js';
import { load, save } from '../lib/storage.js';
import { asRefusal, Refusal, toError, TransientError } from './errors.js';

const CALL_TIMEOUT_MS = 10_000;
const SINGLE_ATTEMPT_TIMEOUT_MS = 2000;
/** After this time without an answer, a call makes the client check on the nodes. */
const SLOW_CALL_MS = 1000;
/** After this time without an answer, a status check also asks the next node. */
const HEDGE_MS = 1500;
/** Long enough for a new connection to a far node: TCP, TLS, the CORS preflight and the call. */
const EACH_NODE_TIMEOUT_MS = 3000;
/** Without a majority, the time between two checks grows from the first value to the second. */
const FIRST_RECHECK_MS = 1000;
const MAX_RECHECK_MS = 10_000;
/** An action waits this long from the loss of the majority before it is refused. Most losses are shorter. */
const GRACE_MS = 10_000;

/** The methods that a node answers without a majority, if it is asked to. */
const STALE_METHODS = [
  'History', 'Search', 'Inbox', 'ListConversations', 'ListRooms', 'GetRoom', 'ListUsers', 'GetProfile', 'GetPolicy',
  'GetReport', 'ListUrgent', 'ListAlerts', 'ListTokens', 'OpenSession',
];

/** What the client knows of the nodes. */
export const cluster = {
  /** The name of the serving node. */
  node: '',
  members: /** @type {ClusterNode[]} */ ([]),
  voters: /** @type {ClusterNode[]} */ ([]),
  /** How many voters are reachable. */
  up: 0,
  majority: 1,
  /** No node that answers has a majority. */
  alone: false,
  /** While alone: the time up to which the serving node's data is complete, or '' if it cannot be read. */
  asOf: '',
  /** While alone: why it cannot be read. */
  unreadable: '',
  /** A node has answered the last check. */
  answers: false,
  /** The watch is connected, so new messages arrive. */
  connected: false,
};
/** @type {Signal} */
export const clusterChanged = new Signal();
/** @type {Signal} What was read before this may be stale. */
export const majorityRegained = new Signal();
/** @type {Signal<string>} A command has succeeded, but has a bad consequence, such as a room that cannot page. */
export const warned = new Signal();

/** Waits while no node has a majority. */
export async function whenMajority() {
  while (cluster.alone) await clusterChanged.next();
}

/** When the majority was lost, on the clock of performance.now. */
let aloneSince = 0;

/** Waits for a majority that has only just been lost, and throws a Refusal if there still is none. */
export async function requireMajority() {
  await Promise.race([whenMajority(), sleep(aloneSince + GRACE_MS - performance.now())]);
  if (cluster.alone) await Promise.race([checkCluster(), sleep(HEDGE_MS)]); // it may just have come back
  if (cluster.alone) throw new Refusal({ message: 'this needs a majority of the nodes: try again when more are back' });
}

const canReadStale = () => cluster.answers && Boolean(cluster.asOf);

/**
 * Who the user is, and the Authorization header that proves it. password is set while the user has a
 * random password that only this browser knows.
 * @type {{user: string, authorization: string, tokenId?: string, password?: string}}
 */
export const login = { user: '', authorization: '' };

/**
 * @param {string} user
 * @param {string} password
 */
export const basicAuth = (user, password) =>
  'Basic ' + btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)));

/**
 * Parses an answer of a node. All texts of other people pass through here.
 * @param {string} text
 */
export const parseAnswer = text => JSON.parse(sanitize(text));

/* The serving node */

/** @type {string[]} */
let origins = [...new Set([location.origin, ...load('nodes') ?? []])];
let serving = origins[0];
let servingAbort = new AbortController();

/** Returns the origins of all known nodes. */
export const allNodes = () => origins;

/**
 * Replaces the known nodes, also for later visits. The one that has served the web client always stays.
 * @param {string[]} others origins
 */
export function setNodes(others) {
  origins = [...new Set([location.origin, ...others])];
  save('nodes', origins);
}

/** Returns the origin of the serving node, and a signal that aborts when another node takes over. */
export const servingNode = () => ({ origin: serving, replaced: servingAbort.signal });

/** @type {Map<string, number>} a random number for each origin */
const nodeRanks = new Map();

/** @param {string} origin */
function rankOfNode(origin) {
  const rank = nodeRanks.get(origin) ?? Math.random();
  nodeRanks.set(origin, rank);
  return rank;
}

/**
 * Returns the node to try next. Each tab has an order of its own, so that the tabs of a failed node spread over
 * all the others.
 * @param {string} origin
 */
export function nodeAfter(origin) {
  const ring = [...origins].sort((a, b) => rankOfNode(a) - rankOfNode(b));
  return ring[(ring.indexOf(origin) + 1) % ring.length];
}

/** @param {string} origin */
export function useNode(origin) {
  if (origin === serving) return;
  serving = origin;
  abortRequests();
}

/** Ends the calls and the watch at the serving node, which then decide anew where and how to go on. */
function abortRequests() {
  const previous = servingAbort;
  servingAbort = new AbortController();
  previous.abort();
}

/**
 * Waits before a retry: exponential backoff with jitter, so that the clients of a failed node do not
 * all reach the next one at once.
 * @param {number} attempts
 */
export const backoff = attempts => sleep(Math.min(20 * 2 ** attempts, 1000) * (0.5 + Math.random()));

/* Calls */

/**
 * @param {string} origin
 * @param {string} method can end in ?stale
 * @param {object} request
 * @param {number} timeoutMs
 * @returns {Promise<{answer: any, asOf: string}>} asOf is '' unless the answer is stale
 */
async function post(origin, method, request, timeoutMs, authorization = login.authorization) {
  const abortSignal = /** @type {any} */ (AbortSignal); // tsc 4.8 lacks its static methods
  const timeout = abortSignal.timeout(timeoutMs);
  const response = await fetch(`${origin}/parley.v1.ChatService/${method}`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', ...authorization && { Authorization: authorization } },
    body: JSON.stringify(request),
    signal: origin === serving ? abortSignal.any([servingAbort.signal, timeout]) : timeout,
  });
  const answer = parseAnswer(await response.text());
  if (!response.ok) throw toError(answer);
  return { answer, asOf: response.headers.get('Parley-As-Of') ?? '' };
}

/**
 * Makes one attempt at a call. Without a majority, it asks for a stale read.
 * @param {string} origin
 * @param {string} method
 * @param {object} request
 * @param {number} timeoutMs
 * @param {string} [authorization]
 */
async function attemptCall(origin, method, request, timeoutMs, authorization) {
  const path = cluster.alone ? `${method}?stale` : method;
  const { answer, asOf } = await post(origin, path, request, timeoutMs, authorization);
  // The views have reloaded what was stale, and would not do so again.
  if (asOf && !cluster.alone) throw new TransientError({ message: 'the majority is back' });
  if (answer.warning) warned.emit(answer.warning);
  return answer;
}

/**
 * @typedef {object} CallOptions
 * @property {string} [authorization] replaces that of the login
 * @property {(error: unknown) => void} [onFailure] gets the error of each attempt that had no answer
 * @property {'read' | 'wait' | 'refuse'} [withoutMajority] whether to read stale data, to wait for a majority, or
 *   to throw a Refusal. A command that may have taken effect is never refused, but waits.
 */

/**
 * Runs attempt at one node after the other, until it succeeds or throws a Refusal.
 * @template T
 * @param {(origin: string) => Promise<T>} attempt must ask for a stale read if `cluster.alone`
 * @param {CallOptions} options
 */
export async function withFailover(attempt, { authorization, onFailure, withoutMajority = 'wait' }) {
  if (cluster.alone && withoutMajority === 'refuse') await requireMajority();
  let origin = serving;
  for (let attempts = 0; ; attempts++) {
    // A browser has six connections to a node, for all its tabs. Calls that the node cannot answer
    // would occupy them all, so they wait here.
    if (cluster.alone) {
      while (cluster.alone && !(withoutMajority === 'read' && canReadStale())) await clusterChanged.next();
      origin = serving;
    }
    const slow = setTimeout(checkCluster, SLOW_CALL_MS);
    try {
      const answer = await attempt(origin);
      useNode(origin);
      return answer;
    } catch (error) {
      // The majority may accept a login that this node does not know, so the call waits.
      if (authorization === undefined && await isLoginUnconfirmed(error)) loginUnconfirmedAt.add(origin);
      else if (error instanceof Refusal) throw error;
      onFailure?.(error);
      const replaced = error instanceof Error && error.name === 'AbortError';
      if (cluster.alone && !replaced) await checkCluster();
      origin = replaced ? serving : nodeAfter(origin);
    } finally {
      clearTimeout(slow);
    }
    await backoff(attempts);
  }
}

/**
 * Reports whether an error is the refusal of a login by a node without a majority.
 * @param {unknown} error
 */
async function isLoginUnconfirmed(error) {
  if (!(error instanceof Refusal)) return false;
  if (error.class !== 'UNAUTHENTICATED') return error.reason === 'CREDENTIALS_UNCONFIRMED';
  await checkCluster(); // at the start, a call can be faster than the first check
  return cluster.alone;
}

/**
 * Calls a method of ChatService until the cluster answers. It throws only a Refusal. By default, a client
 * without a majority reads stale data, and refuses all else.
 * @param {string} method
 * @param {object} [request] needs `once` if it must not take effect twice
 * @param {CallOptions} [options]
 */
export function call(method, request = {}, options = {}) {
  const { authorization, withoutMajority = STALE_METHODS.includes(method) ? 'read' : 'refuse' } = options;
  return withFailover(
    origin => attemptCall(origin, method, request, CALL_TIMEOUT_MS, authorization),
    { ...options, withoutMajority });
}

/**
 * Like call, for a command that must take effect exactly once.
 * @param {string} method
 * @param {object} request
 * @param {CallOptions} [options]
 */
export async function command(method, request, options) {
  const { sessionId } = await call('OpenSession', {}, { withoutMajority: 'refuse', ...options });
  return call(method, { ...request, once: { sessionId, sequence: 1 } }, options);
}

/**
 * Makes a single attempt, for what is not worth a retry.
 * @param {string} method
 * @param {object} request
 * @returns {Promise<any>} undefined after any error
 */
export async function tryCall(method, request) {
  if (cluster.alone && !(canReadStale() && STALE_METHODS.includes(method))) return undefined;
  try {
    return await attemptCall(serving, method, request, SINGLE_ATTEMPT_TIMEOUT_MS);
  } catch (error) {
    if (!(error instanceof Refusal)) checkCluster();
    return undefined;
  }
}

/**
 * Returns the answers of all nodes that answer now.
 * @param {string} method
 * @param {object} request
 */
export async function callEachNode(method, request) {
  const results = await Promise.allSettled(origins.map(origin => post(origin, method, request, EACH_NODE_TIMEOUT_MS)));
  return results.flatMap(result => result.status === 'fulfilled' ? [result.value.answer] : []);
}

/* The state of the cluster */

/** @type {Promise<void> | undefined} */
let checking;
let recheckTimer = 0;
let recheckMs = FIRST_RECHECK_MS;
/** The latest generation of the cluster that this login has seen. A restore begins a new one. */
let generation = 0;
/** @type {Set<string>} the origins of the nodes without a majority that do not accept the login */
const loginUnconfirmedAt = new Set();

/** Updates `cluster`, and finds a better serving node if needed. Without a majority, it repeats itself. */
export function checkCluster() {
  checking ??= fetchStatus().then(status => {
    const wasAlone = cluster.alone;
    checking = undefined;
    cluster.answers = Boolean(status);
    if (status) adoptStatus(status);
    scheduleRecheck();
    if (cluster.alone && !wasAlone) {
      aloneSince = performance.now();
      abortRequests(); // they would wait for a leader until their time is up
    }
    if (wasAlone && !cluster.alone) majorityRegained.emit();
    clusterChanged.emit();
  });
  return checking;
}

function scheduleRecheck() {
  clearTimeout(recheckTimer);
  if (cluster.alone || lacksMajority(cluster)) {
    recheckTimer = setTimeout(checkCluster, recheckMs * (0.5 + Math.random()));
    recheckMs = Math.min(1.5 * recheckMs, MAX_RECHECK_MS);
  } else {
    recheckMs = FIRST_RECHECK_MS;
  }
}

/** @param {{voters: ClusterNode[], up: number, majority: number}} status */
const lacksMajority = ({ voters, up, majority }) => voters.length > 0 && up < majority;

/** @typedef {Awaited<ReturnType<typeof statusOf>>} Status */

/**
 * Sends hedged requests: if a node is silent, is sick or has no majority, the next one is asked, too.
 * The first good answer counts, so a slow node is not left for one that is as slow. If there is none,
 * a sick node serves, or else the one with the newest data.
 * @returns {Promise<Status | undefined>}
 */
async function fetchStatus() {
  /** @type {Promise<Status>[]} */
  const requests = [];
  /** @type {Status[]} */
  const lone = [];
  /** @type {Status | undefined} */
  let sick;
  const firstGood = () => Promise.any(requests).catch(() => undefined);
  const newestLone = () => lone.sort((a, b) => b.generation - a.generation || b.asOf.localeCompare(a.asOf)).at(0);
  const fallback = () => sick ?? newestLone();
  for (let origin = serving; requests.length < origins.length; origin = nodeAfter(origin)) {
    requests.push(statusOf(origin).then(status => {
      // After the loss of the majority, any node that has one again is good enough.
      const isSick = !cluster.alone && status.members.some(member => member.name === status.node && member.sick);
      if (!status.alone && !isSick) return status;
      if (status.alone) lone.push(status);
      else if (!sick || origin === serving) sick = status; // a move to another sick node would only abort the calls
      throw new Error('another node may be better');
    }));
    const status = await Promise.race([firstGood(), sleep(HEDGE_MS)]);
    if (status) return status;
  }
  return fallback() ?? await firstGood() ?? fallback();
}

/** @param {string} origin */
async function statusOf(origin) {
  const { error, ...status } = await fetchMembers(origin);
  const isInDoubt = error || lacksMajority(status) || cluster.alone;
  let { asOf, unreadable } = isInDoubt ? await probeStaleRead(origin) : { asOf: '', unreadable: '' };
  const hasMajority = !asOf && !unreadable;
  if (hasMajority && error instanceof TransientError) throw error;
  // A majority that refuses the login can be a new cluster, whose generation says nothing.
  if (status.generation < Math.max(generation, load('generation')) && !(hasMajority && error)) {
    unreadable = 'this node may have data that a restore has replaced: wait for the other nodes';
  } else if (asOf && loginUnconfirmedAt.has(origin)) {
    unreadable = 'this node cannot confirm your login: wait for the other nodes, or log in with your password in a ' +
      'private window';
  }
  return { ...status, origin, alone: Boolean(asOf || unreadable), asOf: unreadable ? '' : asOf, unreadable };
}

/**
 * Asks a node what it sees of the others. If it answers with an error, the result has that, and no members.
 * @param {string} origin
 */
async function fetchMembers(origin) {
  // A node needs a majority to check a login by name, and to refuse one that it does not know.
  const isCheckable = login.authorization !== basicAuth(login.user, '') && !loginUnconfirmedAt.has(origin);
  /** @type {{node?: string, members?: ClusterNode[], generation?: string, error?: Error}} */
  const { node = '', members = [], generation = '0', error } =
    await post(origin, 'ClusterStatus', {}, CALL_TIMEOUT_MS, isCheckable ? login.authorization : '').then(
      ({ answer }) => answer,
      error => ({ error: error instanceof TransientError ? error : asRefusal(error) }));
  const voters = members.filter(member => member.role !== 'ROLE_LEARNER');
  const up = voters.filter(voter => voter.reachable).length;
  const majority = Math.floor(voters.length / 2) + 1;
  return { node, members, voters, up, majority, generation: Number(generation), error };
}

/**
 * Finds out whether a node can be read, by a read that needs no login. With a majority, both results are ''.
 * @param {string} origin
 */
async function probeStaleRead(origin) {
  try {
    const { asOf } = await post(origin, 'GetPolicy?stale', {}, CALL_TIMEOUT_MS, '');
    return { asOf, unreadable: '' };
  } catch (error) {
    if (!(error instanceof TransientError && error.class === 'NO_QUORUM')) throw error;
    return { asOf: '', unreadable: `the node says: ${error.message}` };
  }
}

/** @param {Status} status */
function adoptStatus({ origin, generation: seen, ...status }) {
  Object.assign(cluster, status);
  if (!status.alone) loginUnconfirmedAt.clear();
  generation = Math.max(generation, seen);
  if (generation > load('generation')) save('generation', generation);
  if (status.members.length) {
    const others = status.members.flatMap(({ clientAddress }) => clientAddress ? [originOf(clientAddress)] : []);
    setNodes([origin, ...others]);
  }
  useNode(origin);
}

/** @param {string} clientAddress host:port */
export const originOf = clientAddress => `${location.protocol}//${clientAddress}`;
