// Urgent messages and alerts: which ones wait for the user, whom each has reached, and what fires in the open
// room. The cluster words the reports, and the event "urgent" brings the alarms that have changed.

import { call, command, login } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { outboxOf, send } from '../api/outbox.js';
import { Signal, sleep } from '../lib/async.js';
import { ALERTS, isRoom } from '../lib/names.js';

/** While a report changes with each device, it is loaded at most this often. */
const RELOAD_INTERVAL_MS = 500;
const MAX_CACHED_REPORTS = 500;
/** During a storm of alerts, at most this many reports are loaded again in each interval. */
const MAX_REFRESHED_REPORTS = 3;
/** ListUrgent may have left out some alarms if it returns this many. */
const MAX_LISTED_ALARMS = 50;

/** @typedef {Pick<WatchEvent, 'conversation' | 'messageId' | 'alarms' | 'alarmsOmitted'>} UrgentEvent */

/** @type {Alarm[]} */
let waitingForMe = [];
/** @type {UrgentEvent[] | undefined} while the list is being loaded, the events that its answer may predate */
let eventsDuringLoad;
/** @type {Map<string, {conversation: string, report?: UrgentReport}>} by the ID of the message */
const reports = new Map();
/** @type {Set<string>} the messages of webhooks whose reports may have changed; the first has waited longest */
const outdated = new Set();
/** @type {{room: string, pages: number, list?: AlertList}} */
let followed = { room: '', pages: 0 };
/** @type {Set<string>} the keys of the running calls of confirmAlerts */
const confirming = new Set();
/** @type {Signal} */
export const urgentChanged = new Signal();

const readerFields = () => ({ by: login.user, utcOffsetMinutes: -new Date().getTimezoneOffset() });

/** Returns what waits for the user: people's urgent messages, oldest first, and then one alarm for each webhook. */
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
  if (reports.size > MAX_CACHED_REPORTS) {
    const [oldest] = reports.keys();
    reports.delete(oldest);
    outdated.delete(oldest);
  }
  reloadSoon(messageId);
}

/**
 * Loads a few of these reports again, if their alerts may have changed. An event does not say which alerts it is
 * about, so the log calls this with what is on the screen, after each urgentChanged.
 * @param {string[]} messageIds
 */
export function refreshReports(messageIds) {
  const due = [...outdated].filter(id => messageIds.includes(id));
  for (const id of due.slice(0, MAX_REFRESHED_REPORTS)) reloadSoon(id);
}

/**
 * Loads the alerts of a conversation, and keeps them current until the next call.
 * @param {string} room
 * @param {number} pages of the list; 0 loads only the counts
 */
export function followAlerts(room, pages) {
  if (room === followed.room && pages === followed.pages) return;
  followed = { room, pages, list: alertsOf(room) };
  reloadSoon(ALERTS);
}

/**
 * Returns undefined until the alerts are loaded, and if the user may not see them.
 * @param {string} room
 */
export const alertsOf = room => room === followed.room ? followed.list : undefined;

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
 * Takes note that an urgent message has changed, or without a messageId, the alerts of a room.
 * @param {UrgentEvent} event
 */
export function noteUrgentEvent(event) {
  const { conversation, messageId } = event;
  const before = waitingForMe;
  eventsDuringLoad?.push(event);
  updateAlarms(event);
  if (!messageId) noteAlertsChanged(conversation);
  else if (reports.has(messageId)) reloadSoon(messageId);
  // An alarm begins and ends at once. The other changes are drawn in rounds, because a storm has hundreds a second.
  if (before.length !== waitingForMe.length) urgentChanged.emit();
  else reloadSoon(REDRAW);
}

/**
 * Replaces the alarms that an event is about. Those that stay keep their places, so that no button moves.
 * @param {UrgentEvent} event
 */
function updateAlarms({ conversation, messageId, alarms = [], alarmsOmitted }) {
  if (alarmsOmitted || waitingForMe.length >= MAX_LISTED_ALARMS) {
    reloadSoon(LIST);
    return;
  }
  const current = new Map(alarms.map(alarm => [alarmKey(alarm), alarm]));
  /** @param {Alarm} alarm */
  const isCovered = alarm =>
    alarm.alerts ? !messageId && alarm.conversation === conversation : alarm.message.id === messageId;
  const kept = waitingForMe.flatMap(alarm => isCovered(alarm) ? current.get(alarmKey(alarm)) ?? [] : alarm);
  const all = [...new Set([...kept, ...alarms])];
  const ofPeople = all.filter(alarm => !alarm.alerts).sort((a, b) => a.message.id < b.message.id ? -1 : 1);
  waitingForMe = [...ofPeople, ...all.filter(alarm => alarm.alerts)];
}

/**
 * Identifies an alarm. That of a webhook stays the same while its alerts change, so that a storm does not restart
 * the sound with each of them.
 * @param {Alarm} alarm
 */
export const alarmKey = ({ conversation, message, alerts }) =>
  `alarm ${conversation} ${alerts ? message.attributes?.hook : message.id}`;

/** @param {string} conversation */
function noteAlertsChanged(conversation) {
  if (conversation === followed.room) reloadSoon(ALERTS);
  for (const [id, cached] of reports) {
    // A report that is missing may be on its way, and already out of date.
    if (cached.conversation === conversation && (!cached.report || cached.report.alerts)) outdated.add(id);
  }
}

/** Loads all that can have changed without an event: at the start, and after events were lost. */
export function reloadUrgent() {
  reloadSoon(LIST);
  reloadSoon(ALERTS);
  for (const [messageId, { report }] of reports) {
    if (!report || report.alerts) outdated.add(messageId);
    else if (report.state === 'open') reloadSoon(messageId);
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

/**
 * Confirms the alerts that were shown with a selection, or undoes that. Without a majority, it waits. It throws a
 * Refusal if nothing is left to change.
 * @param {string} key for isConfirming. Under a message, it is the ID of that message.
 * @param {{room: string, selection: string, undo?: boolean}} request
 */
export async function confirmAlerts(key, request) {
  confirming.add(key);
  urgentChanged.emit();
  try {
    await command('ConfirmAlerts', request, { withoutMajority: 'wait' });
  } finally {
    // Until the result is loaded, the button must not offer the same again.
    reloadSoon(LIST);
    noteAlertsChanged(request.room);
    if (reports.has(key)) reloadSoon(key);
    answered.push(key);
  }
}

/** @param {string} key */
export const isConfirming = key => confirming.has(key);

/* Loading */

/** Stands for the list of urgentForMe among the IDs of stale reports, as ALERTS does for the followed alerts. */
const LIST = '';
/** Asks for a round without loading anything, because no report has this ID. */
const REDRAW = 'redraw';
/** @type {Set<string>} */
const stale = new Set();
/** @type {string[]} the keys in confirming whose results the next round loads */
const answered = [];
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
    const finished = answered.splice(0);
    await Promise.all(keys.map(key => loadStale(key).catch(asRefusal)));
    for (const key of finished) confirming.delete(key);
    urgentChanged.emit();
    await sleep(RELOAD_INTERVAL_MS);
  }
  reloading = false;
}

/** @param {string} key */
function loadStale(key) {
  if (key === LIST) return loadList();
  return key === ALERTS ? loadAlerts() : loadReport(key);
}

async function loadAlerts() {
  const target = followed; // the user may open another room meanwhile
  if (isRoom(target.room)) target.list = await fetchAlerts(target.room, target.pages).catch(ignoreRefusal);
}

/**
 * @param {string} room
 * @param {number} pages
 * @returns {Promise<AlertList>}
 */
async function fetchAlerts(room, pages) {
  const list = await call('ListAlerts', { room, by: login.user, countsOnly: !pages });
  if (pages) list.alerts ??= [];
  for (let page = 1; page < pages && list.more; page++) {
    const { alerts = [], more } = await call('ListAlerts', { room, by: login.user, skip: list.alerts.length });
    list.alerts.push(...alerts);
    list.more = more;
  }
  return list;
}

/** @param {unknown} error */
const ignoreRefusal = error => void asRefusal(error);

async function loadList() {
  eventsDuringLoad = [];
  try {
    waitingForMe = (await call('ListUrgent', { user: login.user })).alarms ?? [];
    eventsDuringLoad.forEach(updateAlarms);
  } finally {
    eventsDuringLoad = undefined;
  }
}

/**
 * The cluster refuses if it has forgotten the report. The log then shows what the messages tell.
 * @param {string} messageId
 */
async function loadReport(messageId) {
  const cached = reports.get(messageId);
  if (!cached) return;
  outdated.delete(messageId);
  const request = { conversation: cached.conversation, messageId, ...readerFields() };
  cached.report = (await call('GetReport', request).catch(ignoreRefusal))?.report;
}
