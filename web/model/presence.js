// Who is online, and who is typing. Typing arrives in the watch. Who is online must be asked for, which
// the views do only while the user is at the tab.

import { login, tryCall } from '../api/cluster.js';
import { Signal } from '../lib/async.js';
import { isRoom } from '../lib/names.js';
import { allConversations } from './conversations.js';
import { isMe } from './message.js';
import { roomNamed } from './rooms.js';

/** Somebody counts as typing for this long after saying so. */
const TYPING_MS = 6000;
/** The list shows the presence of this many people. */
const MAX_LISTED_PEOPLE = 10;

/** @type {Set<string>} */
const online = new Set();
/** @type {{conversation: string, user: string, timer: number}[]} */
let typists = [];
/** @type {Signal} */
export const presenceChanged = new Signal();

/** @param {string} user */
export const isOnline = user => isMe(user) || online.has(user);

/** @param {string} conversation */
export const typistsIn = conversation =>
  typists.filter(typist => typist.conversation === conversation).map(typist => typist.user).sort();

/**
 * Asks who is online in a conversation.
 * @param {string} conversation
 * @param {{typing?: boolean, active?: boolean}} user also says that the user is typing there, or has just used the tab.
 *   Who uses a tab can be reached by an urgent message.
 */
export async function refreshPresence(conversation, user = {}) {
  const { typing, active = typing } = user;
  const answer = conversation && await tryCall('GetPresence', { conversation, by: login.user, typing, active });
  if (!answer) return;
  const asked = isRoom(conversation) ? roomNamed(conversation)?.members.map(({ user }) => user) : [conversation];
  for (const name of asked ?? []) online.delete(name);
  for (const name of answer.online ?? []) online.add(name);
  presenceChanged.emit();
}

/** Asks which of the people at the top of the list are online. */
export function refreshListPresence() {
  const people = allConversations().filter(({ name }) => name && !isRoom(name));
  for (const { name } of people.slice(0, MAX_LISTED_PEOPLE)) refreshPresence(name);
}

/**
 * @param {string} conversation
 * @param {string} user
 */
export function noteTyping(conversation, user) {
  stopTyping(conversation, user);
  typists.push({ conversation, user, timer: setTimeout(stopTyping, TYPING_MS, conversation, user) });
  online.add(user);
  presenceChanged.emit();
}

/**
 * @param {string} conversation
 * @param {string} [user]
 */
export function stopTyping(conversation, user) {
  const stopped = typists.find(typist => typist.conversation === conversation && typist.user === user);
  if (!stopped) return;
  clearTimeout(stopped.timer);
  typists = typists.filter(typist => typist !== stopped);
  presenceChanged.emit();
}
