// Urgent messages: which ones wait for the user, and whom each has reached. The cluster words the
// reports, and the event "urgent" says when one has changed.

import { call, login } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { outboxOf, send } from '../api/outbox.js';
import { Signal, sleep } from '../lib/async.js';

/** While a report changes with each device, it is loaded at most this often. */
const RELOAD_INTERVAL_MS = 500;
const MAX_CACHED_REPORTS = 500;

/** @type {UrgentReport[]} */
let waitingForMe = [];
/** @type {Map<string, {conversation: string, report?: UrgentReport}>} by the ID of the message */
const reports = new Map();
/** @type {Signal} */
export const urgentChanged = new Signal();

const readerFields = () => ({ by: login.user, utcOffsetMinutes: -new Date().getTimezoneOffset() });

/** Returns the open urgent messages that are for the user, oldest first. */
export const urgentForMe = () => waitingForMe;

/** @param {string} messageId */
export const reportOf = messageId => reports.get(messageId)?.report;

/**
 * Loads the report of an urgent message, and keeps it current.
 * @param {string} conversation
 * @param {string} messageId
 */
export function followReport(conversation, messageId) {
  if (reports.has(messageId)) return;
  reports.set(messageId, { conversation });
  if (reports.size > MAX_CACHED_REPORTS) reports.delete(reports.keys().next().value);
  reloadSoon(messageId);
}

/**
 * Returns what would happen if a text were sent as urgent now. It throws the Refusal that the message would get.
 * @param {string} conversation
 * @param {string} body
 * @returns {Promise<UrgentReport>}
 */
export const previewReport = async (conversation, body) =>
  (await call('PreviewReport', { conversation, body, ...readerFields() })).report;

/**
 * Reports whether a preview should make the sender think again: those who are meant first cannot be reached, or a
 * name is mistyped.
 * @param {Partial<UrgentReport>} preview
 */
export const needsSecondLook = ({ reachable, escalated, recipients = [] }) =>
  !reachable || Boolean(escalated) || recipients.some(({ status }) => status === 'not-member');

/**
 * Takes note that an urgent message has changed.
 * @param {string} messageId
 */
export function noteUrgentEvent(messageId) {
  reloadSoon(LIST);
  if (reports.has(messageId)) reloadSoon(messageId);
}

/** Loads all that can have changed without an event: at the start, and after events were lost. */
export function reloadUrgent() {
  reloadSoon(LIST);
  for (const [messageId, { report }] of reports) {
    if (report?.state === 'open') reloadSoon(messageId);
  }
}

/**
 * Takes an urgent message on. From its own sender, that cancels it.
 * @param {string} conversation
 * @param {string} messageId
 */
export const confirmUrgent = (conversation, messageId) =>
  send({ to: conversation, kind: 'confirm', body: 'confirmed', attributes: { re: messageId } });

/**
 * Returns the user's confirmation of a message while it is in the outbox.
 * @param {string} conversation
 * @param {string} messageId
 */
export const pendingConfirmation = (conversation, messageId) =>
  outboxOf(conversation).findLast(entry => entry.kind === 'confirm' && entry.attributes?.re === messageId);

/* Loading */

/** Stands for the list of urgentForMe among the IDs of stale reports. */
const LIST = '';
/** @type {Set<string>} */
const stale = new Set();
let reloading = false;

/**
 * Loads in rounds, so that an older answer never replaces a newer one. The first round waits for no timer,
 * because browsers delay those in a hidden tab.
 * @param {string} key
 */
async function reloadSoon(key) {
  stale.add(key);
  if (reloading) return;
  reloading = true;
  await Promise.resolve(); // the caller may add more
  while (stale.size) {
    const keys = [...stale];
    stale.clear();
    await Promise.all(keys.map(key => (key === LIST ? loadList() : loadReport(key)).catch(asRefusal)));
    urgentChanged.emit();
    await sleep(RELOAD_INTERVAL_MS);
  }
  reloading = false;
}

async function loadList() {
  const { utcOffsetMinutes } = readerFields();
  waitingForMe = (await call('ListUrgent', { user: login.user, utcOffsetMinutes })).reports ?? [];
}

/**
 * The cluster refuses if it has forgotten the report. The log then shows what the messages tell.
 * @param {string} messageId
 */
async function loadReport(messageId) {
  const cached = reports.get(messageId);
  if (!cached) return;
  cached.report = (await call('GetReport', { conversation: cached.conversation, messageId, ...readerFields() })).report;
}
