// A copy of the list and of the last messages, which is shown while no node answers.

import { isLoginStored } from '../api/account.js';
import { cluster } from '../api/cluster.js';
import { load, save } from '../lib/storage.js';

/** A copy can be out of date, so the nodes get this long after the start to answer first. */
export const OFFLINE_AFTER_MS = 1000;
const MAX_LIST = 100;
const MAX_CONVERSATIONS = 10;
const MAX_MESSAGES = 30;
/** Stored texts are cut, so that the outbox always finds space. */
const MAX_BODY_LENGTH = 2000;

/** @type {Conversation[]} */
let list = [];
/** @type {Map<string, Message[]>} by conversation; the most recently shown one is last */
let messages = new Map();

const isOffline = () => performance.now() > OFFLINE_AFTER_MS && (!cluster.connected || cluster.alone);

export const offlineList = () => isOffline() ? list : [];

/** @param {string} conversation */
export const offlineMessages = conversation => isOffline() ? messages.get(conversation) ?? [] : [];

/** @param {Conversation[]} conversations */
export function copyList(conversations) {
  list = conversations.slice(0, MAX_LIST);
}

/**
 * @param {string} conversation
 * @param {Message[]} newest none drops the copy
 */
export function copyMessages(conversation, newest) {
  messages.delete(conversation);
  if (newest.length) messages.set(conversation, newest.slice(-MAX_MESSAGES));
  if (messages.size > MAX_CONVERSATIONS) messages.delete(messages.keys().next().value);
}

export function loadOfflineCopy() {
  const copy = load('offline');
  list = copy?.list ?? [];
  messages = new Map(copy?.messages);
}

export function saveOfflineCopy() {
  if (!isLoginStored()) return; // some tab has logged out
  save('offline', { list, messages: [...messages].map(([name, all]) => [name, all.map(shortened)]) });
}

export const deleteOfflineCopy = () => save('offline', null);

/** @param {Message} message */
function shortened(message) {
  const { body = '' } = message;
  return body.length > MAX_BODY_LENGTH ? { ...message, body: body.slice(0, MAX_BODY_LENGTH) + '…' } : message;
}
