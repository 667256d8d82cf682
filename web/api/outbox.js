// The outbox holds the user's messages until the watch shows them. They survive a reload, and each is
// delivered exactly once, also if several tabs send it: it has a session and a sequence number, by
// which the cluster recognises a retry.
//
// The cluster applies the commands of a session in order. Each conversation therefore has a session of
// its own, so that a slow upload delays nothing in other conversations.

import { Signal } from '../lib/async.js';
import { keysWith, load, save } from '../lib/storage.js';
import { call, login } from './cluster.js';
import { asRefusal, Refusal, TransientError } from './errors.js';
import { heldFile, holdFile, releaseFile, upload } from './files.js';

/** How often a file is uploaded if the cluster loses it before its message is sent. */
const MAX_UPLOADS = 3;
/** A session ID is a log index of this many hexadecimal digits, and then random ones. */
const SESSION_INDEX_DIGITS = 12;
const SESSION_RANDOM_BYTES = 10;

/**
 * @typedef {object} Delivery
 * @property {string} key identifies the entry; later entries have greater keys
 * @property {string} to
 * @property {string} session '' until a node has answered
 * @property {number} sequence
 * @property {{key: string, name: string, size: number, type: string}} [file] see holdFile
 * @property {boolean} [uploading]
 * @property {number} [uploads] how many uploads the cluster has lost
 * @property {boolean} [maybeApplied] an attempt may have taken effect
 * @property {string} [id] set once a majority has the message
 * @property {string} [echoId] the ID of an equal message in the watch, which can be faster than the answer
 * @property {string} [failure] why it was not sent, as a sentence
 *
 * @typedef {Draft & Delivery} OutboxEntry
 */

/** @type {OutboxEntry[]} */
let entries = [];
/** @type {Signal} */
export const outboxChanged = new Signal();
/** @type {Signal<OutboxEntry>} */
export const queued = new Signal();
/** @type {Signal<{fileKey: string, fraction: number}>} */
export const uploadProgressed = new Signal();

/** @type {Map<string, {id: string, sequence: number}>} by conversation */
const sessions = new Map();
/** The beginning of this tab's session IDs, or '' until a node has answered. */
let sessionIndex = '';
/** @type {Set<string>} the conversations whose messages are being delivered */
const delivering = new Set();
/** @type {Map<string, AbortController>} by the key of the entry */
const runningUploads = new Map();
let started = false;
let lastQueuedAt = 0;

/**
 * Returns the entries of a conversation, oldest first.
 * @param {string} conversation
 */
export const outboxOf = conversation => entries.filter(entry => entry.to === conversation);

/** Takes over what earlier tabs could not send, and gives all new messages their sessions. */
export async function openOutbox() {
  const own = new Set(entries.map(entry => entry.key));
  const stored = keysWith('out.').sort().map(load).filter(entry => entry?.from === login.user && !own.has(entry.key));
  entries = [...stored, ...entries];
  outboxChanged.emit();
  await fetchSessionIndex();
  for (const entry of entries.filter(entry => isWaiting(entry) && !entry.session)) assignSequence(entry);
}

/** Starts the delivery, after openOutbox. */
export function startOutbox() {
  started = true;
  for (const entry of entries) deliverAll(entry.to);
}

/**
 * @param {Draft & {to: string}} draft
 * @param {File} [file]
 */
export function send(draft, file) {
  enqueue(draft, file && { key: holdFile(file), name: file.name, size: file.size, type: file.type });
}

/**
 * Sends a failed entry again, as a new message.
 * @param {string} key
 */
export function resend(key) {
  const entry = entries.find(entry => entry.key === key);
  if (!entry) return;
  remove(entry);
  const { to, body, kind, attributes, file } = entry;
  enqueue({ to, body, kind, attributes }, file);
}

/**
 * Gives up a failed entry.
 * @param {string} key
 */
export function discard(key) {
  const entry = entries.find(entry => entry.key === key);
  if (entry?.file) releaseFile(entry.file.key);
  if (entry) remove(entry);
}

/** @param {string} key */
export const cancelUpload = key => runningUploads.get(key)?.abort();

/**
 * Removes the entries that the watch has reached with this message.
 * @param {Message} message
 */
export function noteDelivered({ id, from, to = '', body = '' }) {
  const next = from === login.user ? outboxOf(to).find(isWaiting) : undefined;
  const isAnswered = entries.some(entry => entry.id === id);
  if (next && !isAnswered && !needsUpload(next) && next.body === body) next.echoId = id;
  entries = entries.filter(entry => !entry.id || entry.id > id);
}

/** @param {OutboxEntry} entry */
const isWaiting = entry => !entry.id && !entry.failure;

/** @param {OutboxEntry} entry */
const needsUpload = entry => Boolean(entry.file) && !entry.attributes?.file;

/**
 * @param {Draft & {to: string}} draft
 * @param {Delivery['file']} file
 */
function enqueue(draft, file) {
  lastQueuedAt = Math.max(lastQueuedAt + 1, Date.now());
  const key = `out.${lastQueuedAt}.${randomHex(4)}`;
  /** @type {OutboxEntry} */
  const entry = { ...draft, from: login.user, file, key, session: '', sequence: 0 };
  entries.push(entry);
  if (sessionIndex) assignSequence(entry);
  else store(entry);
  queued.emit(entry);
  outboxChanged.emit();
  deliverAll(entry.to);
}

/**
 * Stores an entry for the next tab. That tab cannot know how far this one has got, so it must assume
 * the worst. Without a session, it must not send the message at all: this tab may do so, too.
 * @param {OutboxEntry} entry
 */
function store(entry) {
  const failure = entry.session ? entry.failure : 'Not sent: no node answered.';
  save(entry.key, { ...entry, failure, maybeApplied: true, uploads: MAX_UPLOADS, uploading: false });
}

/** @param {OutboxEntry} entry */
function remove(entry) {
  save(entry.key, null);
  entries = entries.filter(other => other !== entry);
  outboxChanged.emit();
}

/* Sessions */

/** @param {number} bytes */
export const randomHex = bytes =>
  Array.from(crypto.getRandomValues(new Uint8Array(bytes)), byte => byte.toString(16).padStart(2, '0')).join('');

/** One call is enough for any number of sessions, so that messages get theirs while no node answers. */
async function fetchSessionIndex() {
  const { sessionId } = await call('OpenSession');
  sessionIndex = sessionId.slice(0, SESSION_INDEX_DIGITS);
}

/** @param {OutboxEntry} entry */
function assignSequence(entry) {
  const session = sessions.get(entry.to) ?? { id: sessionIndex + randomHex(SESSION_RANDOM_BYTES), sequence: 0 };
  sessions.set(entry.to, session);
  entry.session = session.id;
  entry.sequence = ++session.sequence;
  store(entry);
}

/**
 * Moves the messages of a conversation that certainly had no effect to a new session.
 * @param {string} conversation
 */
async function renewSession(conversation) {
  await fetchSessionIndex();
  sessions.delete(conversation);
  for (const entry of outboxOf(conversation)) {
    if (isWaiting(entry) && !entry.maybeApplied) assignSequence(entry);
  }
}

/* Delivery */

/** @param {string} conversation */
async function deliverAll(conversation) {
  if (!started || delivering.has(conversation)) return;
  delivering.add(conversation);
  try {
    for (let entry; (entry = outboxOf(conversation).find(isWaiting));) {
      const current = entry;
      await deliver(current).catch(error => handleRefusal(current, asRefusal(error)));
      outboxChanged.emit();
    }
  } finally {
    delivering.delete(conversation);
  }
}

/** @param {OutboxEntry} entry */
async function deliver(entry) {
  if (entry.file && needsUpload(entry)) await uploadFile(entry, entry.file.key);
  const { from, to, body, kind, attributes, session, sequence } = entry;
  const once = { sessionId: session, sequence, answered: sequence - 1 };
  const { messageId } = await call('Send', { from, to, body, kind, attributes, once }, {
    withoutMajority: 'wait',
    onFailure(error) {
      entry.maybeApplied ||= !(error instanceof TransientError && error.notApplied);
    },
  });
  save(entry.key, null);
  if (entry.file) releaseFile(entry.file.key);
  entry.id = messageId;
  if (entry.echoId === messageId) remove(entry);
  else entry.echoId = undefined; // that was the same text from another tab
}

/**
 * @param {OutboxEntry} entry
 * @param {string} fileKey
 */
async function uploadFile(entry, fileKey) {
  const file = await heldFile(fileKey);
  if (!file) {
    // Another tab may have sent it. Only the cluster knows: it repeats its answer, or refuses this ID.
    entry.attributes = { ...entry.attributes, file: 'gone' };
    return;
  }
  const controller = new AbortController();
  runningUploads.set(entry.key, controller);
  entry.uploading = true;
  outboxChanged.emit();
  try {
    const id = await upload(file, {
      signal: controller.signal,
      onProgress: ({ loaded, total }) => uploadProgressed.emit({ fileKey, fraction: loaded / total || 0 }),
    });
    entry.attributes = { ...entry.attributes, file: id };
    store(entry);
  } catch (error) {
    throw error instanceof Refusal ? error : new Refusal({ message: `the browser cannot read ${file.name}` });
  } finally {
    runningUploads.delete(entry.key);
    entry.uploading = false;
    outboxChanged.emit();
  }
}

/**
 * @param {OutboxEntry} entry
 * @param {Refusal} refusal
 */
async function handleRefusal(entry, refusal) {
  if (refusal.reason === 'REPLY_FORGOTTEN') return discard(entry.key); // another tab has got the answer
  if (refusal.class === 'UNAUTHENTICATED') return new Promise(() => {}); // the tab of the next login goes on
  if (refusal.reason === 'SESSION_OVER' && !entry.maybeApplied) return renewSession(entry.to);
  if (refusal.reason === 'UPLOAD_AGAIN') {
    delete entry.attributes?.file;
    entry.uploads = (entry.uploads ?? 0) + 1;
    if (entry.uploads < MAX_UPLOADS) {
      // The old session would repeat its refusal. A session of its own leaves the others' numbers valid.
      entry.session = sessionIndex + randomHex(SESSION_RANDOM_BYTES);
      entry.sequence = 1;
      entry.maybeApplied = false;
      return store(entry);
    }
  }
  // A node refuses somebody who has left a room without looking for the answer to an earlier attempt.
  const unknown = entry.maybeApplied && ['SESSION_OVER', 'PERMISSION_DENIED'].includes(refusal.class);
  entry.failure = unknown ? 'This may have been delivered.' : `Not sent: ${refusal.message}.`;
  store(entry);
}
