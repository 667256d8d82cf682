// Turns a timeline into the rows of the log. A row has all that its view shows, so the view is drawn
// again exactly when the row's data differs.

import { formatDay, listOf } from '../lib/format.js';
import { isRoom } from '../lib/names.js';
import { authorText, isAnnotation, isMe, isText, mentionsMe, shownAmong, summaryOf } from './message.js';
import { isMember, Role } from './rooms.js';

/** @typedef {import('../api/outbox.js').OutboxEntry} OutboxEntry */

/** Messages of one author within this time share a name and a time. */
const GROUP_MS = 5 * 60e3;
/** parley.UrgentFor. */
const URGENT_FOR_MS = 30 * 60e3;
const MAX_REACTIONS = 20;
/** Long enough for any emoji. IRC clients can react with any text. */
const MAX_REACTION_LENGTH = 16;
const NO_LONGER_KEPT = 'Older messages are no longer kept.';

/**
 * @typedef {{emoji: string, count: number, ownId?: string}} Reaction ownId is the user's own reaction
 *
 * @typedef {object} Urgency
 * @property {boolean} open it still notifies
 * @property {string} text what has become of it, and whom it has reached
 * @property {boolean} confirmable
 * @property {boolean} confirming the user's confirmation counts only once a majority has it
 * @property {string} [selection] confirms the alerts of a webhook's message
 * @property {boolean} [confirmed] the alerts of a webhook's message are confirmed
 *
 * @typedef {object} MessageRow
 * @property {'message'} type
 * @property {string} key
 * @property {string} conversation
 * @property {Draft & {id?: string, time?: string}} message with the text of an edit that is being sent
 * @property {OutboxEntry} [entry] while the message is in the outbox
 * @property {boolean} continues the author has also written the row above
 * @property {boolean} mentionsMe
 * @property {boolean} isTarget a link has led here
 * @property {'kept' | 'sending' | 'waiting'} state whether a majority has it, and if not, whether there is one
 * @property {boolean} showsState
 * @property {{author: string, summary: string}} [repliedTo] if the timeline has that message
 * @property {Reaction[]} reactions
 * @property {Urgency} [urgency]
 *
 * @typedef {ReturnType<typeof import('./rooms.js').rightsIn>} Rights
 * @typedef {{type: 'divider', key: string, style: '' | 'day' | 'since' | 'loading', text: string}} DividerRow
 * @typedef {{type: 'events', key: string, summary: string, details: {text: string, time: string}[]}} EventsRow
 * @typedef {{type: 'invite', key: string}} InviteRow
 * @typedef {{type: 'refusal', key: string, conversation: string, refusal: string} & Partial<Rights>} RefusalRow
 * @typedef {MessageRow | DividerRow | EventsRow | InviteRow | RefusalRow} Row
 */

/**
 * @typedef {object} RowSource
 * @property {string} conversation
 * @property {Message[]} messages
 * @property {WatchEvent[]} [events]
 * @property {OutboxEntry[]} [outbox]
 * @property {boolean} [hasOlder]
 * @property {boolean} [hasNewer]
 * @property {string} [refusal]
 * @property {string} [readUpTo] the divider stands before the first unread message after it
 * @property {string} [target] the message to which a link has led
 * @property {boolean} [anonymous] the conversation has no history
 * @property {Partial<Rights>} [rights]
 * @property {boolean} [withoutMajority]
 * @property {(id: string) => UrgentReport | undefined} [reportOf]
 * @property {(id: string) => boolean} [isConfirming] the user is confirming the alerts of this message
 */

/**
 * @param {RowSource} source
 * @returns {Row[]}
 */
export function buildRows(source) {
  const { conversation, messages, hasOlder, refusal, anonymous, rights } = source;
  if (refusal) return [{ type: 'refusal', key: 'refusal', conversation, refusal, ...rights }];
  const items = withEvents(messageRows(source), source);
  // If the first unread message may be among those that are not loaded, no divider is better than a wrong one.
  const reachesMarker = !hasOlder || (messages[0]?.id ?? '') <= (source.readUpTo ?? '');
  const rows = withDividers(items, reachesMarker ? source.readUpTo : undefined);
  if (!hasOlder && !anonymous && Number(messages[0]?.number) > 1) rows.unshift(divider('', NO_LONGER_KEPT));
  if (items.some(item => !Array.isArray(item))) return rows;
  if (!hasOlder) rows.push(divider('', 'Nothing has been said here yet.'));
  else if (!anonymous) rows.push(divider('loading', 'Loading…'));
  if (!hasOlder && rights?.manages) rows.push({ type: 'invite', key: 'invite' });
  return rows;
}

/**
 * @param {DividerRow['style']} style
 * @param {string} text
 * @returns {DividerRow}
 */
const divider = (style, text, key = text) => ({ type: 'divider', key, style, text });

/**
 * Returns a row for each message that is shown, and then for each one that is being sent.
 * @param {RowSource} source
 * @returns {MessageRow[]}
 */
function messageRows({ conversation, messages, outbox = [], target, withoutMajority, reportOf, isConfirming }) {
  const byId = new Map(messages.map(message => [message.id, message]));
  const reactions = groupBySubject(messages, 'reaction');
  const confirmations = groupBySubject([...messages, ...outbox.filter(entry => !entry.failure)], 'confirm');
  const cancellations = groupBySubject(messages, 'cancel');
  const pendingEdits = groupBySubject(outbox.filter(entry => !entry.id && !entry.failure), 'edit');

  const stored = messages.filter(shownAmong(messages));
  const sending = outbox.filter(entry => (!isAnnotation(entry) || entry.failure && entry.kind !== 'reaction') &&
    !byId.has(entry.id ?? entry.echoId ?? ''));
  const newestOwn = [...stored, ...sending].findLast(message => message.id && isMe(message.from));

  /**
   * @param {Message | OutboxEntry} message
   * @returns {MessageRow}
   */
  const toRow = message => {
    const { id = '', attributes } = message;
    const entry = 'key' in message ? { ...message } : undefined; // a copy, because the outbox changes its entries
    const pendingEdit = pendingEdits.get(id)?.at(-1);
    const repliedTo = byId.get(attributes?.re ?? '');
    const kept = Boolean(id) && !pendingEdit;
    const urgency = () => isRoom(message.from)
      ? urgencyOfAlerts(reportOf?.(id), Boolean(isConfirming?.(id)))
      : urgencyOf(message, reportOf?.(id), confirmations.get(id) ?? [], cancellations.get(id) ?? []);
    return {
      type: 'message',
      key: id || (entry?.key ?? ''),
      conversation,
      message: pendingEdit ? { ...message, body: pendingEdit.body } : entry ?? message,
      entry,
      continues: false,
      mentionsMe: mentionsMe(message),
      isTarget: id === target,
      state: kept ? 'kept' : withoutMajority ? 'waiting' : 'sending',
      showsState: !entry?.failure && message.kind !== 'redacted' && (message === newestOwn || !kept),
      repliedTo: repliedTo && { author: authorText(repliedTo), summary: summaryOf(repliedTo) },
      reactions: message.kind === 'redacted' ? [] : countReactions(reactions.get(id) ?? []),
      urgency: attributes?.urgent ? urgency() : undefined,
    };
  };
  return [...stored, ...sending].map(toRow);
}

/**
 * For a webhook's message, only the report tells the truth: a confirmation in the room may be about other alerts,
 * or have been undone. Without a report, none of its alerts is known to page.
 * @param {UrgentReport | undefined} report
 * @param {boolean} confirming
 * @returns {Urgency}
 */
function urgencyOfAlerts(report, confirming) {
  const { state, text = '', selection } = report ?? {};
  const open = state === 'open';
  return { open, text, confirmable: open, confirming, selection, confirmed: state === 'confirmed' };
}

/**
 * The report says more than the messages, but it is loaded later, and the cluster forgets old ones.
 * @param {Draft & {id?: string, time?: string}} message
 * @param {UrgentReport | undefined} report
 * @param {(Message | OutboxEntry)[]} confirmations
 * @param {Message[]} cancellations
 * @returns {Urgency}
 */
function urgencyOf({ id, time, from }, report, confirmations, cancellations) {
  const confirming = confirmations.some(one => !one.id);
  // The sender's own confirmation becomes a cancellation.
  const confirmedBy = [...new Set(confirmations.filter(one => one.id && one.from !== from).map(one => one.from ?? ''))];
  const outcome = confirmedBy.length ? `Confirmed by ${listOf(confirmedBy)}.`
    : cancellations.length ? `Canceled by ${cancellations[0].from}.` : '';
  const reportIsBehind = Boolean(outcome) && report?.state === 'open';
  if (report && !reportIsBehind) {
    const open = report.state === 'open';
    const isOverdue = report.state === 'unconfirmed' && !outcome && !isMe(from);
    const text = report.state === 'unconfirmed' ? `${report.text} ${outcome}`.trim() : report.text;
    return { open, text, confirmable: open || isOverdue, confirming };
  }
  const open = !outcome && (!time || Date.now() - Date.parse(time) < URGENT_FOR_MS);
  return { open, text: outcome, confirmable: open && Boolean(id), confirming };
}

/**
 * Groups the annotations of one kind by the ID of the message that they are about.
 * @template {Draft} T
 * @param {T[]} messages
 * @param {string} kind
 */
const groupBySubject = (messages, kind) =>
  Map.groupBy(messages.filter(message => message.kind === kind), message => message.attributes?.re);

/**
 * @param {Message[]} reactions to one message
 * @returns {Reaction[]}
 */
function countReactions(reactions) {
  const byEmoji = Map.groupBy(reactions, reaction => reaction.body ?? '');
  return [...byEmoji]
    .filter(([emoji]) => emoji.length <= MAX_REACTION_LENGTH)
    .map(([emoji, all]) => ({
      emoji,
      count: new Set(all.map(reaction => reaction.from)).size,
      ownId: all.findLast(reaction => isMe(reaction.from))?.id,
    }))
    .filter(({ ownId }, index) => index < MAX_REACTIONS || ownId);
}

/**
 * Puts the room's events between the messages. Events without a message between them form one group.
 * @param {MessageRow[]} rows
 * @param {RowSource} source
 */
function withEvents(rows, { messages, events = [], hasOlder, hasNewer }) {
  const waiting = events.filter(event => describe(event) &&
    (!hasOlder || event.id > (messages[0]?.id ?? event.id)) &&
    (!hasNewer || event.id < (messages.at(-1)?.id ?? event.id)));
  /** @type {(MessageRow | WatchEvent[])[]} */
  const items = [];
  for (const row of rows) {
    const { id } = row.message;
    const earlier = waiting.splice(0, waiting.filter(event => !id || event.id < id).length);
    if (earlier.length) items.push(earlier);
    items.push(row);
  }
  return waiting.length ? [...items, waiting] : items;
}

/**
 * Adds the days and the unread divider, and finds the messages that continue the one above.
 * @param {(MessageRow | WatchEvent[])[]} items
 * @param {string} [readUpTo]
 */
function withDividers(items, readUpTo) {
  /** @type {Row[]} */
  const rows = [];
  let currentDay = '';
  /** @type {MessageRow | undefined} the first message of the group that may be continued */
  let groupStart;
  /** @param {Row} row */
  const interrupt = row => {
    rows.push(row);
    groupStart = undefined;
  };
  for (const item of items) {
    if (!Array.isArray(item) && item.message.kind === 'missing') {
      interrupt(divider('', NO_LONGER_KEPT, item.key));
      continue;
    }
    const day = formatDay(Array.isArray(item) ? item[0].time : timeOf(item));
    if (day !== currentDay) interrupt(divider('day', day));
    currentDay = day;
    if (Array.isArray(item)) {
      interrupt(eventsRow(item));
      continue;
    }
    const { message } = item;
    if (readUpTo !== undefined && (message.id ?? '') > readUpTo && isText(message) && !isMe(message.from)) {
      interrupt(divider('since', 'New since you left'));
      readUpTo = undefined;
    }
    item.continues = Boolean(groupStart && !item.isTarget && continues(item, groupStart));
    if (!item.continues) groupStart = item;
    rows.push(item);
  }
  return rows;
}

/**
 * The cluster decides the time of a message, so one that is being sent has none yet.
 * @param {MessageRow} row
 */
const timeOf = ({ message }) => message.time ? Date.parse(message.time) : Date.now();

/**
 * @param {MessageRow} row
 * @param {MessageRow} first
 */
function continues(row, first) {
  const standsAlone = row.message.kind === 'action' || first.message.kind === 'action' ||
    isRoom(row.message.from) || row.urgency;
  return !standsAlone && authorText(row.message) === authorText(first.message) &&
    timeOf(row) - timeOf(first) < GROUP_MS;
}

/**
 * Returns who an event is about and what has happened, or undefined if it is not worth a line.
 * @param {WatchEvent} event
 * @returns {{subject: string, verb: string} | undefined}
 */
function describe({ kind, user, by, role, previousRole, settings, topicChanged }) {
  const actor = by ?? 'an administrator';
  if (kind === 'settings') {
    const verb = settings?.topic ? `set the topic: ${settings.topic}` : 'removed the topic';
    return topicChanged ? { subject: by ?? 'An administrator', verb } : undefined;
  }
  if (kind !== 'role' || isMe(user) || isMember(role) === isMember(previousRole)) return undefined;
  if (isMember(role)) return { subject: user, verb: 'joined' };
  if (user === by) return { subject: user, verb: 'left' };
  return { subject: user, verb: `was ${role === Role.banned ? 'banned' : 'removed'} by ${actor}` };
}

/**
 * @param {WatchEvent[]} events
 * @returns {EventsRow}
 */
function eventsRow(events) {
  const lines = events.flatMap(event => {
    const line = describe(event);
    return line ? [{ ...line, kind: event.kind, time: event.time }] : [];
  });
  // Somebody who has left can be back, and only the last topic counts.
  const latest = new Map(lines.map(line => [line.kind === 'role' ? line.subject : '', line]));
  const summaries = [...Map.groupBy(latest.values(), line => line.verb)].map(([verb, group]) => {
    const names = group.map(line => line.subject);
    const shown = names.length > 3 ? [...names.slice(0, 2), `${names.length - 2} others`] : names;
    return `${listOf(shown)} ${names.length > 1 ? verb.replace(/^was/, 'were') : verb}`;
  });
  return {
    type: 'events',
    key: 'events ' + events[0].id,
    summary: summaries.join(', '),
    details: lines.map(({ subject, verb, time }) => ({ text: `${subject} ${verb}`, time })),
  };
}
