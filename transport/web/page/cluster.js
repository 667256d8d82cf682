// Calls to the cluster, with failover. Every node can answer every call. When the serving node does
// not answer, the others are asked, and the first one that answers becomes the serving node.

import { clean, load, save } from './text.js';

// A Refusal is a final answer of the cluster: a retry would be refused again. reason names the exact
// cause, and class the group of causes; docs/api.md lists both.
export class Refusal extends Error {
  constructor({ class: refusalClass, reason, message }) {
    super(message);
    this.class = refusalClass;
    this.reason = reason;
  }
}

// Errors of these classes are transient: a retry, on this node or another one, can succeed.
const retryable = new Set(['NOT_LEADER', 'NO_QUORUM', 'SHUTTING_DOWN', 'INTERRUPTED', 'OVERLOADED', 'OUT_OF_ORDER']);

// What the client knows of the nodes: the name of the one that serves it, all that there are, those
// that vote, and those voters that are up. answers tells whether a node has just said so, and
// connected whether new messages arrive. Without a majority, alone is true.
export const cluster = { node: '', members: [], voters: [], up: [], majority: 1, alone: false, answers: false, connected: false, changed() {} };

let addresses = [...new Set([location.origin, ...(load('nodes') ?? [])])];
let serving = addresses[0];
let left = new AbortController(); // aborts pending requests when the serving node changes

const next = address => addresses[(addresses.indexOf(address) + 1) % addresses.length];

function serve(address) {
  if (address === serving) return;
  serving = address;
  left.abort();
  left = new AbortController();
}

// backoff waits before a retry: exponential backoff with jitter, so that the clients of a failed
// node do not all reach the next one at once.
const backoff = attempts => new Promise(resolve => setTimeout(resolve, Math.min(20 * 2 ** attempts, 1000) * (0.5 + Math.random())));

// login is who the user is, and the header that proves it.
export const login = { user: '', authorization: '' };
export const basic = (user, password) => 'Basic ' + btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)));

const parse = text => JSON.parse(clean(text));

async function post(address, method, request, header, timeout) {
  const response = await fetch(`${address}/parley.v1.ChatService/${method}`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', ...(header && { Authorization: header }) },
    body: JSON.stringify(request),
    signal: AbortSignal.any([address === serving ? left.signal : null, AbortSignal.timeout(timeout)].filter(Boolean)),
  });
  const answer = parse(await response.text());
  return response.ok ? answer : refuse(answer);
}

function refuse(answer) {
  if (answer.class && !retryable.has(answer.class)) throw new Refusal(answer);
  throw Object.assign(new Error(answer.message), { certain: answer.applied === 'no' });
}

// transfer is a call that sends or gets a file. It can take any time, as long as bytes move.
export function transfer(path, { body, signal, progress }) {
  let full = 0;
  return call('', {}, { async attempt(address) {
    const request = new XMLHttpRequest(), abort = () => request.abort(); // fetch tells no progress
    let still = setTimeout(abort, 20_000);
    request.open(body ? 'POST' : 'GET', `${address}/files${path}`);
    request.setRequestHeader('Authorization', login.authorization || basic(login.user, ''));
    request.responseType = 'blob';
    (body ? request.upload : request).onprogress = event => {
      clearTimeout(still);
      still = setTimeout(abort, 20_000);
      progress(event);
    };
    if (signal) signal.onabort = abort;
    if (!signal?.aborted) await new Promise(resolve => { request.onloadend = resolve; request.send(body); });
    if (signal?.aborted) throw new Refusal({ message: 'you have canceled it' });
    if (request.status === 413) throw new Refusal({ message: 'a proxy refuses files of this size' });
    if (request.status >= 200 && request.status < 300) return request.response;
    const answer = parse(await request.response.text());
    refuse(answer.reason === 'DISK_FULL' && ++full < addresses.length ? {} : answer); // another node may have space
  } });
}

// call asks until the cluster answers. failed is called with the error of each attempt that got
// no answer. A command that must not take effect twice needs once in its request.
//
// A browser has six connections to a node, for all its tabs. Without a majority, calls would
// occupy them all, so they wait here.
export async function call(method, request = {}, { header = login.authorization, failed = () => {}, attempt = post } = {}) {
  for (let attempts = 0, address = serving; ; attempts++) {
    while (cluster.alone) {
      await backoff(6);
      await check();
    }
    const slow = setTimeout(check, 1000);
    try {
      const answer = await attempt(address, method, request, header, 10_000);
      serve(address);
      return answer;
    } catch (error) {
      if (error instanceof Refusal) throw error;
      failed(error);
      address = error.name === 'AbortError' ? serving : next(address);
    } finally {
      clearTimeout(slow);
    }
    await backoff(attempts);
  }
}

// command is a call that takes effect only once.
export async function command(method, request, options) {
  const { sessionId } = await call('OpenSession', {}, options);
  return call(method, { ...request, once: { sessionId, sequence: 1 } }, options);
}

// callOnce is for what is not worth a retry.
export async function callOnce(method, request) {
  try {
    return await post(serving, method, request, login.authorization, 2000);
  } catch (error) {
    if (!(error instanceof Refusal)) check();
    throw error;
  }
}

// check asks how the cluster is. If the node is silent for 1.5 seconds or sees no majority, the
// next one is asked, too. The first answer counts, so a slow node is not left for one that is as
// slow. Without a majority, the client asks again every few seconds.
export const check = () => checking ??= ask().finally(() => {
  checking = null;
  clearTimeout(again);
  if (cluster.alone) again = setTimeout(check, 5000 * (0.5 + Math.random()));
  cluster.changed();
});
let checking = null, again;

async function ask() {
  const asked = [];
  let status, alone;
  const askNode = async address => {
    const answer = read(await post(address, 'ClusterStatus', {}, login.authorization, 10_000), address);
    if (!answer.alone) return answer;
    alone ??= answer;
    throw new Error('this node sees no majority');
  };
  for (let address = serving; !status && asked.length < addresses.length; address = next(address)) {
    asked.push(askNode(address));
    const timeout = new Promise(resolve => setTimeout(resolve, 1500));
    status = await Promise.race([Promise.any(asked).catch(() => null), timeout]);
  }
  status ??= alone ?? await Promise.any(asked).catch(() => alone);
  cluster.answers = Boolean(status);
  if (status) learn(status);
}

function read({ node, members = [] }, address) {
  const voters = members.filter(({ role }) => role !== 'ROLE_LEARNER'), up = voters.filter(({ reachable }) => reachable);
  const majority = Math.floor(voters.length / 2) + 1;
  return { address, node, members, voters, up, majority, alone: voters.length > 0 && up.length < majority };
}

function learn({ address, ...status }) {
  Object.assign(cluster, status);
  const others = cluster.members.filter(node => node.clientAddress).map(node => `${location.protocol}//${node.clientAddress}`);
  addresses = [...new Set([location.origin, address, ...others])];
  save('nodes', addresses);
  serve(address);
}

// callAll returns the answers of all nodes that answer now.
export async function callAll(method, request) {
  const answers = await Promise.allSettled(addresses.map(address => post(address, method, request, login.authorization, 1500)));
  return answers.flatMap(({ value }) => value ?? []);
}

// watch calls show with each message after the one with this id, in order and once. If the
// cluster refuses to go on, it calls refused.
export function watch(after, show, refused) {
  const { user, authorization } = login;
  let attempts = 0;
  const connect = address => {
    const socket = new WebSocket(address.replace('http', 'ws') + '/watch');
    let signal = left.signal, opened = Infinity;
    const close = () => {
      signal.removeEventListener('abort', reconnect);
      socket.onopen = socket.onmessage = socket.onclose = null;
      socket.close();
      cluster.connected = false;
      cluster.changed();
    };
    const reconnect = async () => {
      close();
      attempts = Date.now() - opened > 1000 ? 0 : attempts + 1;
      await backoff(attempts);
      connect(signal.aborted ? serving : next(address));
    };
    signal.addEventListener('abort', reconnect);
    socket.onclose = reconnect;
    socket.onopen = () => {
      opened = Date.now();
      signal.removeEventListener('abort', reconnect);
      serve(address);
      signal = left.signal;
      signal.addEventListener('abort', reconnect);
      socket.send(JSON.stringify({ authorization, user, after, own: true }));
      cluster.connected = true;
      check();
    };
    socket.onmessage = ({ data }) => {
      const { message, error } = parse(data);
      if (message) {
        after = message.id;
        show(message);
      } else if (error && !retryable.has(error.class)) {
        close();
        refused(new Refusal(error));
      }
    };
  };
  connect(serving);
}
