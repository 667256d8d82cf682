// Names of rooms and users, and their form in URLs and patterns. The cluster gives each room and each
// user one display name, so the web client compares names as plain strings.

import { sanitize } from './format.js';

/** @param {string} [name] */
export const isRoom = (name = '') => name.startsWith('#');

/**
 * Returns the heading of a conversation. Messages without a sender are in the one without a name.
 * @param {string} name
 */
export const titleOf = name => name.replace(/^#/, '') || 'Messages without a sender';

/**
 * Turns typed text into a name, which cannot have spaces.
 * @param {string} text
 */
export const toName = text => text.trim().replace(/\s+/g, '-');

/** In a URL fragment, this stands in place of a message's ID for the list of a room's alerts: #ops/alerts. */
export const ALERTS = 'alerts';

/**
 * Returns the URL fragment of a conversation, such as #ops or #@ann, or of a message, such as #ops/ID.
 * @param {string} name
 * @param {string} [messageId]
 */
export function toHash(name, messageId) {
  const conversation = isRoom(name) ? encodeURIComponent(name.slice(1)) : '@' + encodeURIComponent(name);
  return messageId ? `#${conversation}/${messageId}` : `#${conversation}`;
}

/**
 * The inverse of toHash.
 * @param {string} hash
 * @returns {{name?: string, messageId?: string}}
 */
export function fromHash(hash) {
  const [name, messageId] = hash.slice(1).split('/').map(decode);
  if (!name) return {};
  return { name: hash[1] === '@' ? name.slice(1) : '#' + name, messageId };
}

/** @param {string} text */
function decode(text) {
  try {
    return sanitize(decodeURIComponent(text));
  } catch {
    return text; // a mistyped escape
  }
}

/**
 * Escapes text for a RegExp of the browser.
 * @param {string} text
 */
export const escapeRegExp = text => text.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&');

/**
 * Escapes text for an RE2 pattern of the cluster.
 * @param {string} text
 */
export const escapeRE2 = text => text.replace(/[!-/:-@[-`{-~]/g, '\\$&');

/**
 * Reports whether two typed names are the same.
 * @param {string} a
 * @param {string} b
 */
export const sameName = (a, b) => foldName(a) === foldName(b);

/**
 * Returns the key of a typed name, as Go's package name does: two names are the same if their keys are equal.
 * @param {string} name
 */
export function foldName(name) {
  const lowerCase = name.replace(/[\u2018\u2019\u02bb\u02bc]/g, "'").normalize('NFKC').toLowerCase().normalize('NFKC');
  return lowerCase.replace(/\u200c|\u200d/g, '').replaceAll('ς', 'σ');
}
