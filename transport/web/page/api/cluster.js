// Calls to the cluster, with failover. Every node can answer every call. When the serving node does
// not answer, the others are asked, and the first one that answers becomes the serving node.

import { Signal, sleep } from '../lib/async.js';
import { sanitize } from '../lib/format.js';
import { load, save } from '../lib/storage.js';

const CALL_TIMEOUT_MS = 10_000;
const SINGLE_ATTEMPT_TIMEOUT_MS = 2000;
/** After this time without an answer, a call makes the client check on the nodes. */
const SLOW_CALL_MS = 1000;
/** After this time without an answer, a status check also asks the next node. */
const HEDGE_MS = 1500;
/** Long enough for a new connection to a far node: TCP, TLS, the CORS preflight and the call. */
const EACH_NODE_TIMEOUT_MS = 3000;
const RECHECK_WITHOUT_MAJORITY_MS = 5000;

/** A Refusal is a final answer: a retry would be refused again. Its message is for people. */
export class Refusal extends Error {
  /** @param {CallError} error */
  constructor(error) {
    super(error.message);
    /** The group of causes, such as PERMISSION_DENIED. docs/api.md lists classes and reasons. */
    this.class = error.class ?? '';
    /** The exact cause, such as DISK_FULL. */
    this.reason = error.reason ?? '';
  }
}

/** A TransientError is a node's reply that it has no answer. A retry, there or elsewhere, can succeed. */
export class TransientError extends Error {
  /** @param {CallError} error */
  constructor(error) {
    super(error.message);
    /** The command certainly had no effect. */
    this.notApplied = error.applied === 'no';
  }
}

const TRANSIENT_CLASSES = ['NOT_LEADER', 'NO_QUORUM', 'SHUTTING_DOWN', 'INTERRUPTED', 'OVERLOADED', 'OUT_OF_ORDER'];

/** @param {CallError} error */
export const toError = error =>
  error.class && !TRANSIENT_CLASSES.includes(error.class) ? new Refusal(error) : new TransientError(error);

/**
 * Returns error if it is a Refusal, and otherwise throws it.
 * @param {unknown} error
 */
export function asRefusal(error) {
  if (error instanceof Refusal) return error;
  throw error;
}

/** What the client knows of the nodes. */
export const cluster = {
  /** The name of the serving node. */
  node: '',
  members: /** @type {ClusterNode[]} */ ([]),
  voters: /** @type {ClusterNode[]} */ ([]),
  /** How many voters are reachable. */
  up: 0,
  majority: 1,
  /** The serving node sees no majority. */
  alone: false,
  /** A node has answered the last check. */
  answers: false,
  /** The watch is connected, so new messages arrive. */
  connected: false,
};
/** @type {Signal} */
export const clusterChanged = new Signal();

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

/** Returns the origin of the serving node, and a signal that aborts when another node takes over. */
export const servingNode = () => ({ origin: serving, replaced: servingAbort.signal });

/** @param {string} origin */
export const nodeAfter = origin => origins[(origins.indexOf(origin) + 1) % origins.length];

/** @param {string} origin */
export function useNode(origin) {
  if (origin === serving) return;
  serving = origin;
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
 * @param {string} method
 * @param {object} request
 * @param {number} timeoutMs
 * @returns {Promise<any>}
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
  return answer;
}

/**
 * Runs attempt at one node after the other, until it succeeds or throws a Refusal.
 * @template T
 * @param {(origin: string) => Promise<T>} attempt
 * @param {(error: unknown) => void} [onFailure] gets the error of each attempt that had no answer
 */
export async function withFailover(attempt, onFailure) {
  let origin = serving;
  for (let attempts = 0; ; attempts++) {
    // A browser has six connections to a node, for all its tabs. Without a majority, calls would
    // occupy them all, so they wait here.
    while (cluster.alone) {
      await backoff(Infinity);
      await checkCluster();
    }
    const slow = setTimeout(checkCluster, SLOW_CALL_MS);
    try {
      const answer = await attempt(origin);
      useNode(origin);
      return answer;
    } catch (error) {
      if (error instanceof Refusal) throw error;
      onFailure?.(error);
      const replaced = error instanceof Error && error.name === 'AbortError';
      origin = replaced ? serving : nodeAfter(origin);
    } finally {
      clearTimeout(slow);
    }
    await backoff(attempts);
  }
}

/** @typedef {{authorization?: string, onFailure?: (error: unknown) => void}} CallOptions */

/**
 * Calls a method of ChatService until the cluster answers. It throws only a Refusal.
 * @param {string} method
 * @param {object} [request] needs `once` if it must not take effect twice
 * @param {CallOptions} [options]
 */
export const call = (method, request = {}, options = {}) =>
  withFailover(origin => post(origin, method, request, CALL_TIMEOUT_MS, options.authorization), options.onFailure);

/**
 * Like call, for a command that must take effect exactly once.
 * @param {string} method
 * @param {object} request
 * @param {CallOptions} [options]
 */
export async function command(method, request, options) {
  const { sessionId } = await call('OpenSession', {}, options);
  return call(method, { ...request, once: { sessionId, sequence: 1 } }, options);
}

/**
 * Makes a single attempt, for what is not worth a retry.
 * @param {string} method
 * @param {object} request
 * @returns {Promise<any>} undefined after any error
 */
export async function tryCall(method, request) {
  if (cluster.alone) return undefined;
  try {
    return await post(serving, method, request, SINGLE_ATTEMPT_TIMEOUT_MS);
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
  return results.flatMap(result => result.status === 'fulfilled' ? [result.value] : []);
}

/* The state of the cluster */

/** @type {Promise<void> | undefined} */
let checking;
let recheckTimer = 0;

/** Updates `cluster`, and finds a better serving node if needed. Without a majority, it repeats itself. */
export function checkCluster() {
  checking ??= fetchStatus().then(status => {
    checking = undefined;
    cluster.answers = Boolean(status);
    if (status) adoptStatus(status);
    clearTimeout(recheckTimer);
    if (cluster.alone) recheckTimer = setTimeout(checkCluster, RECHECK_WITHOUT_MAJORITY_MS * (0.5 + Math.random()));
    clusterChanged.emit();
  });
  return checking;
}

/** @typedef {Awaited<ReturnType<typeof statusOf>>} Status */

/**
 * Sends hedged requests: if a node is silent or sees no majority, the next one is asked, too. The
 * first good answer counts, so a slow node is not left for one that is as slow.
 * @returns {Promise<Status | undefined>}
 */
async function fetchStatus() {
  /** @type {Promise<Status>[]} */
  const requests = [];
  /** @type {Status | undefined} */
  let withoutMajority;
  const firstGood = () => Promise.any(requests).catch(() => undefined);
  for (let origin = serving; requests.length < origins.length; origin = nodeAfter(origin)) {
    requests.push(statusOf(origin).then(status => {
      if (!status.alone) return status;
      withoutMajority ??= status;
      throw new Error('this node sees no majority');
    }));
    const status = await Promise.race([firstGood(), sleep(HEDGE_MS)]);
    if (status) return status;
  }
  return withoutMajority ?? await firstGood() ?? withoutMajority;
}

/** @param {string} origin */
async function statusOf(origin) {
  /** @type {{node: string, members?: ClusterNode[]}} */
  const { node, members = [] } = await post(origin, 'ClusterStatus', {}, CALL_TIMEOUT_MS);
  const voters = members.filter(member => member.role !== 'ROLE_LEARNER');
  const up = voters.filter(voter => voter.reachable).length;
  const majority = Math.floor(voters.length / 2) + 1;
  return { origin, node, members, voters, up, majority, alone: voters.length > 0 && up < majority };
}

/** @param {Status} status */
function adoptStatus({ origin, ...status }) {
  Object.assign(cluster, status);
  const others = status.members.flatMap(({ clientAddress }) => clientAddress ? [originOf(clientAddress)] : []);
  origins = [...new Set([location.origin, origin, ...others])];
  save('nodes', origins);
  useNode(origin);
}

/** @param {string} clientAddress host:port */
export const originOf = clientAddress => `${location.protocol}//${clientAddress}`;
