// The watch: one WebSocket that brings all messages and events of the user, in log order. It is the
// only traffic of an idle tab.

import {
  backoff, checkCluster, cluster, clusterChanged, login, nodeAfter, parseAnswer, servingNode, useNode, whenMajority,
} from './cluster.js';
import { Refusal, toError } from './errors.js';

/** A node sends a keep-alive every 4 s. After this silence, the client looks for another node. */
const SUSPECT_MS = 5500;
/** If a socket takes this long to open, its address may be dropping packets, and the client checks on the nodes. */
const SLOW_OPEN_MS = 1000;
/** After this silence, the socket is dead even if its node is not, as after the device has slept. */
const DEAD_MS = 30_000;
/** A connection that has lasted this long resets the backoff. */
const STABLE_MS = 1000;

/**
 * @typedef {object} WatchHandlers
 * @property {(message: Message) => void} onMessage
 * @property {(event: WatchEvent) => void} onEvent
 */

/**
 * Delivers everything after an ID exactly once, across failovers.
 * @param {string} after
 * @param {WatchHandlers} handlers
 * @returns {Promise<Refusal>} why the cluster refuses to go on
 */
export async function watch(after, { onMessage, onEvent }) {
  const { user, authorization } = login;
  /** @type {string | undefined} */
  let nodesDigest;
  /** A watch without `after` begins with no old events, so what has happened until then is lost. */
  let lostEvents = false;

  /** @param {{message?: Message, event?: WatchEvent, keepAlive?: {nodes: string}}} frame */
  const onFrame = ({ message, event, keepAlive }) => {
    after = (message ?? event)?.id || after;
    if (message) onMessage(message);
    if (event) onEvent(event);
    if (keepAlive && lostEvents) {
      lostEvents = false; // the first keep-alive says that the watch has begun
      onEvent(/** @type {WatchEvent} */ ({ kind: 'resync' }));
    }
    if (keepAlive && (keepAlive.nodes !== nodesDigest || !cluster.answers)) {
      nodesDigest = keepAlive.nodes;
      checkCluster();
    }
  };

  let { origin } = servingNode();
  for (let attempts = 0; ;) {
    if (cluster.alone) {
      await whenMajority();
      ({ origin } = servingNode());
    }
    const began = Date.now();
    lostEvents ||= !after;
    const { replaced, refusal, opened } = await runSocket(origin, { authorization, user, after }, onFrame);
    if (refusal) return refusal;
    attempts = opened && Date.now() - began > STABLE_MS ? 0 : attempts + 1;
    await backoff(attempts);
    origin = replaced.aborted ? servingNode().origin : nodeAfter(origin);
  }
}

/**
 * Runs one connection until it closes, is silent for too long, or another node becomes the serving one.
 * @param {string} origin
 * @param {object} request
 * @param {(frame: any) => void} onFrame
 * @returns {Promise<{replaced: AbortSignal, opened: boolean, refusal?: Refusal}>}
 */
function runSocket(origin, request, onFrame) {
  return new Promise(resolve => {
    const socket = new WebSocket(origin.replace('http', 'ws') + '/watch');
    let { replaced } = servingNode();
    let opened = false;
    /** @type {Refusal | undefined} */
    let refusal;
    let silenceTimer = 0;
    const slowOpen = setTimeout(checkCluster, SLOW_OPEN_MS);

    const restartTimer = () => {
      const silentSince = Date.now(); // unlike a timer, the clock goes on while the device sleeps
      clearInterval(silenceTimer);
      silenceTimer = setInterval(() => Date.now() - silentSince > DEAD_MS ? close() : checkCluster(), SUSPECT_MS);
    };
    const close = () => {
      clearTimeout(slowOpen);
      clearInterval(silenceTimer);
      replaced.removeEventListener('abort', close);
      socket.onopen = socket.onmessage = socket.onclose = null;
      socket.close();
      cluster.connected = false;
      clusterChanged.emit();
      resolve({ replaced, opened, refusal });
    };

    restartTimer();
    replaced.addEventListener('abort', close);
    socket.onclose = close;
    socket.onopen = () => {
      opened = true;
      clearTimeout(slowOpen);
      replaced.removeEventListener('abort', close);
      useNode(origin);
      ({ replaced } = servingNode());
      replaced.addEventListener('abort', close);
      socket.send(JSON.stringify({ ...request, own: true, events: true }));
      cluster.connected = true;
      checkCluster();
    };
    socket.onmessage = ({ data }) => {
      restartTimer();
      const frame = parseAnswer(data);
      if (!frame.error) return onFrame(frame);
      const error = toError(frame.error);
      if (error instanceof Refusal) refusal = error;
      close();
    };
  });
}
