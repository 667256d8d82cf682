// What a message means to the user.

import { login } from '../api/cluster.js';
import { withFile } from '../lib/format.js';
import { plainText } from '../lib/markup.js';
import { isRoom } from '../lib/names.js';

/** Lists and notifications show at most this much of a text. */
const SUMMARY_LENGTH = 500;

/** @param {string} [name] */
export const isMe = name => name === login.user;

/**
 * Returns the conversation of a message: a room, or the other one of two people.
 * @param {Draft} message
 */
export const conversationOf = ({ from = '', to }) => to && (isRoom(to) || isMe(from)) ? to : from;

/**
 * Reports whether a message changes or annotates another one, instead of being shown itself.
 * @param {Draft} message
 */
export const isAnnotation = ({ kind = '' }) => ['reaction', 'redaction', 'edit', 'confirm', 'cancel'].includes(kind);

/**
 * Returns a function that reports whether one of these messages gets a row in the log.
 *
 * A reaction that was taken back leaves a placeholder, like a deleted text, and only its redaction says
 * what it was. The cluster does not check that claim, so it counts only for what its own author has deleted.
 * @param {Message[]} messages
 * @returns {(message: Message) => boolean}
 */
export function shownAmong(messages) {
  const takenBack = new Set(messages
    .filter(({ kind, attributes }) => kind === 'redaction' && attributes?.of === 'reaction')
    .map(({ attributes }) => attributes?.re));
  return message => message.kind === 'redacted'
    ? !takenBack.has(message.id) || Boolean(message.attributes?.['deleted-by'])
    : !isAnnotation(message);
}

/**
 * Reports whether a message has a text of its own.
 * @param {Draft} message
 */
export const isText = message => !isAnnotation(message) && message.kind !== 'redacted' && message.kind !== 'missing';

/**
 * Reports whether the cluster has found a mention of the user. An urgent message without mentions is
 * for everybody.
 * @param {Draft} message
 */
export function mentionsMe({ from, attributes }) {
  const mentioned = attributes?.mentions ?? (attributes?.urgent ? 'all' : '');
  return !isMe(from) && mentioned.split(' ').some(name => name === 'all' || isMe(name));
}

/**
 * Returns who speaks. A bot chooses its name, so the remark, which it cannot choose, tells it from a person.
 * @param {Draft} message
 */
export function authorOf({ from = '', attributes }) {
  if (attributes?.system) return { name: 'Parley', remark: '(the cluster)' };
  if (isRoom(from)) return { name: attributes?.name ?? from, remark: '(bot)' };
  if (attributes?.name) return { name: attributes.name, remark: from ? `(bot of ${from})` : '(bot)' };
  return { name: from, remark: '' };
}

/** @param {Draft} message */
export function authorText(message) {
  const { name, remark } = authorOf(message);
  return remark ? `${name} ${remark}` : name;
}

/**
 * Returns the beginning of a message as one line without markup.
 * @param {Draft} message
 */
export function summaryOf(message) {
  if (message.kind !== 'redacted') return plainText(withFile(message).slice(0, SUMMARY_LENGTH));
  return `Deleted by ${message.attributes?.['deleted-by'] ?? authorText(message)}`;
}

/** @param {Draft} message */
export const isAmendment = ({ kind }) => kind === 'edit' || kind === 'redaction';

/**
 * Returns a message as an edit or a redaction leaves it.
 * @param {Message} message
 * @param {Message} change
 * @returns {Message}
 */
export function amended(message, change) {
  if (message.kind === 'redacted' || message.kind === 'redaction') return message;
  if (change.kind === 'redaction') {
    /** @type {Attributes} */
    const attributes = change.from === message.from ? {} : { 'deleted-by': change.from ?? '' };
    return { ...message, kind: 'redacted', body: '', attributes };
  }
  if (!change.body) return message; // the cluster no longer has the message, and has emptied its edits
  if ((message.attributes?.edited ?? '') >= change.id) return message;
  /** @type {Attributes} */
  const attributes = { ...message.attributes, edited: change.id };
  for (const key of ['mentions', 'alert']) {
    if (change.attributes?.[key]) attributes[key] = change.attributes[key];
    else delete attributes[key];
  }
  return { ...message, body: change.body, attributes };
}
