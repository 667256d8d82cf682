// The members and settings of rooms, what the user may do there, and doing it. A room is loaded when it
// is opened. After that, the events of the watch keep it current.

import { displayNameOf } from '../api/account.js';
import { call, command, login, tryCall } from '../api/cluster.js';
import { asRefusal, Refusal } from '../api/errors.js';
import { send } from '../api/outbox.js';
import { Signal } from '../lib/async.js';
import { listOf, sentence } from '../lib/format.js';
import { mentionsIn } from '../lib/markup.js';
import { escapeRE2, foldName, isRoom, sameName } from '../lib/names.js';
import { allConversations, setMembership } from './conversations.js';
import { isMe } from './message.js';
import { pushEnabled } from './profile.js';

/** GetRoom returns at most this many members. */
export const MAX_LISTED_MEMBERS = 1000;
const MAX_CACHED_ROOMS = 20;
const MAX_SUGGESTIONS = 20;

/**
 * In ascending order.
 * @type {Record<'none' | 'banned' | 'invited' | 'member' | 'speaker' | 'moderator' | 'owner', RoomRole>}
 */
export const Role = {
  none: 'ROOM_ROLE_UNSPECIFIED',
  banned: 'ROOM_ROLE_BANNED',
  invited: 'ROOM_ROLE_INVITED',
  member: 'ROOM_ROLE_MEMBER',
  speaker: 'ROOM_ROLE_SPEAKER',
  moderator: 'ROOM_ROLE_MODERATOR',
  owner: 'ROOM_ROLE_OWNER',
};

/** @param {RoomRole} [role] */
export const rankOf = (role = Role.none) => Object.values(Role).indexOf(role);

/** @param {RoomRole} [role] */
export const isMember = role => rankOf(role) >= rankOf(Role.member);

/** @type {Map<string, Room>} the most recently loaded one is last */
const rooms = new Map();
/** @type {Set<WatchEvent[]>} for each running request, the events that have arrived since it began */
const eventsDuringLoad = new Set();
/** @type {Signal<string>} */
export const roomChanged = new Signal();

/**
 * @param {string} name
 * @returns {Room | undefined} undefined until it is loaded, and for a person
 */
export const roomNamed = name => rooms.get(name);

/** @param {string} name */
export async function loadRoom(name) {
  if (!isRoom(name)) return;
  /** @type {WatchEvent[]} */
  const events = [];
  eventsDuringLoad.add(events);
  const answer = await call('GetRoom', { name, by: login.user }).catch(() => undefined);
  eventsDuringLoad.delete(events);
  rooms.delete(name);
  if (answer) {
    const room = { name: answer.name, settings: answer.settings ?? {}, members: answer.members ?? [] };
    // The answer may reflect some of these events already. Applied in order, they end in the same state.
    rooms.set(name, events.filter(event => event.conversation === name).reduce(withEvent, room));
  }
  if (rooms.size > MAX_CACHED_ROOMS) rooms.delete(rooms.keys().next().value);
  roomChanged.emit(name);
}

/**
 * Forgets what lost events may have made wrong.
 * @param {string} name the room that stays until it has been loaded again
 */
export function forgetRoomsExcept(name) {
  for (const other of rooms.keys()) {
    if (other !== name) rooms.delete(other);
  }
}

/**
 * @param {Room} room
 * @param {WatchEvent} event
 * @returns {Room}
 */
function withEvent(room, { kind, user, role, settings = {} }) {
  if (kind === 'settings') return { ...room, settings };
  if (kind !== 'role') return room;
  const others = room.members.filter(member => member.user !== user);
  return { ...room, members: role ? [...others, { user, role }] : others };
}

/** @param {WatchEvent} event of the kind role, settings or room-deleted */
export function noteRoomEvent(event) {
  const name = event.conversation;
  for (const events of eventsDuringLoad) events.push(event);
  const room = rooms.get(name);
  if (room) rooms.set(name, withEvent(room, event));
  if (event.kind === 'room-deleted') {
    rooms.delete(name);
    setMembership(name, false);
  } else if (event.kind === 'role' && isMe(event.user)) {
    setMembership(name, isMember(event.role));
  }
  roomChanged.emit(name);
}

/**
 * Returns what the user may do in a room. The cluster decides; this only chooses what to offer.
 * @param {Room} [room]
 */
export function rightsIn(room) {
  const role = room?.members.find(member => isMe(member.user))?.role;
  const { inviteOnly, hidden, moderated, membersManage, moderatorsUrgent } = room?.settings ?? {};
  const moderates = rankOf(role) >= rankOf(Role.moderator);
  const speaks = rankOf(role) >= rankOf(moderated ? Role.speaker : Role.member);
  const isOpen = !inviteOnly && !hidden;
  return {
    invited: role === Role.invited,
    mayJoin: role === Role.invited || role !== Role.banned && !inviteOnly,
    owns: role === Role.owner,
    moderates,
    speaks,
    pages: moderates || speaks && !moderatorsUrgent,
    /** May invite, and set the topic unless the room has moderatorsTopic. */
    manages: moderates || isMember(role) && !moderated && (isOpen || Boolean(membersManage)),
  };
}

/* Changing rooms */

/**
 * @param {string} room
 * @param {RoomRole} role
 * @param {string} user '' is the user of this tab
 */
export const setRole = (room, role, user = '') => call('SetRole', { room, user, role, by: login.user });

/**
 * @param {string} room
 * @returns {Promise<string>} its display name
 */
export async function joinRoom(room) {
  await setRole(room, Role.member);
  const displayName = await displayNameOf(room);
  setMembership(displayName, true);
  return displayName;
}

/** @param {string} room */
export async function leaveRoom(room) {
  await setRole(room, Role.none);
  setMembership(room, false);
}

/**
 * @param {string} name
 * @param {RoomSettings} [settings]
 */
export async function createRoom(name, settings) {
  await command('CreateRoom', { name, by: login.user, settings });
  setMembership(await displayNameOf(name), true);
}

/** @param {string} room */
export async function joinOrCreateRoom(room) {
  try {
    await joinRoom(room);
  } catch (error) {
    if (asRefusal(error).class !== 'NO_SUCH_USER') throw error;
    await createRoom(room);
  }
}

/**
 * @param {string} name
 * @param {RoomSettings} changes the other settings stay
 */
export async function changeSettings(name, changes) {
  await call('SetRoom', { name, by: login.user, settings: changes });
}

/**
 * Reports whether somebody else has removed the user from a room.
 * @param {string} name
 */
export const wasRemovedFrom = name => call('GetRoom', { name, by: login.user }).then(
  ({ removed = [] }) => removed.some(isMe),
  error => asRefusal(error).reason === 'REMOVED_FROM_ROOM');

/* Inviting */

/**
 * Throws a Refusal if a user is a member of a room by now.
 * @param {string} room
 * @param {string} user
 */
export async function requireOutsider(room, user) {
  /** @type {Partial<Room>} */
  const { members = [] } = await call('GetRoom', { name: room, by: login.user });
  if (members.some(member => member.user === user && isMember(member.role))) {
    throw new Refusal({ message: `${user} is in ${room} already` });
  }
}

/**
 * Invites people, and tells each of them in a direct message.
 * @param {string} room
 * @param {string} text their names, or unique beginnings of names
 * @returns {Promise<string>} what has happened, in sentences
 */
export async function invite(room, text) {
  const invited = [];
  const failures = [];
  for (const typed of new Set(text.match(/[^\s,@]+/g))) {
    try {
      const user = await resolveUser(typed);
      await requireOutsider(room, user);
      await setRole(room, Role.invited, user);
      send({ to: user, body: `I invite you to ${room}.` });
      invited.push(user);
    } catch (error) {
      failures.push(sentence(asRefusal(error).message));
    }
  }
  const sentences = [`You have invited ${listOf(invited) || 'nobody'}.`, await warnOfUnreachable(room, invited)];
  return [...sentences, ...failures].filter(Boolean).join(' ');
}

/**
 * Returns a sentence about those who will see an invitation only when they next open Parley, or ''.
 * @param {string} room
 * @param {string[]} users
 */
async function warnOfUnreachable(room, users) {
  if (!users.length || !pushEnabled()) return '';
  const body = users.map(user => '@' + user).join(' ');
  /** @type {UrgentReport | undefined} */
  const report = (await tryCall('PreviewReport', { conversation: room, body }))?.report;
  const names = (report?.recipients ?? [])
    .filter(({ user, status }) => users.includes(user) && (status === 'no-device' || status === 'failing'))
    .map(({ user }) => user);
  if (!names.length) return '';
  return `${listOf(names)} ${names.length === 1 ? 'has' : 'have'} no device that works, so tell them another way, too.`;
}

/** @param {string} typed */
async function resolveUser(typed) {
  const names = await namesStartingWith(typed);
  if (names.length === 1) return names[0];
  return displayNameOf(typed).catch(refusal => {
    if (!names.length) throw refusal;
    throw new Refusal({ message: `“${typed}” begins several names, such as ${listOf(names.slice(0, 3))}` });
  });
}

/**
 * Returns the users whom a text mentions in vain, because they are not in the room.
 * @param {string} name
 * @param {string} text
 */
export async function mentionedOutsiders(name, text) {
  const members = rooms.get(name)?.members;
  if (!members || members.length >= MAX_LISTED_MEMBERS) return [];
  const present = ['all', ...members.filter(member => isMember(member.role)).map(member => foldName(member.user))];
  const unknown = mentionsIn(text)
    .filter(({ explicit, keys }) => explicit && !keys.some(key => present.includes(key)))
    .flatMap(({ keys }) => keys);
  if (!unknown.length) return [];
  const pattern = `(?i)^(${unknown.slice(0, 10).map(escapeRE2).join('|')})$`;
  return /** @type {string[]} */ ((await tryCall('ListUsers', { pattern }))?.names ?? []);
}

/**
 * Returns the rooms, or the users, whose names begin with a text. An exact match comes first, and then
 * the names that the user knows from rooms and conversations.
 * @param {string} text
 */
export async function namesStartingWith(text) {
  const request = { pattern: '(?i)^' + escapeRE2(text), pageSize: MAX_SUGGESTIONS };
  const answer = isRoom(text)
    ? await tryCall('ListRooms', { ...request, by: login.user })
    : await tryCall('ListUsers', request);
  /** @type {string[]} */
  const found = answer?.names ?? [];
  const familiar = [
    ...[...rooms.values()].reverse().flatMap(room => room.members.map(member => member.user)),
    ...allConversations().filter(conversation => !conversation.anonymous).map(conversation => conversation.name),
  ].filter(name => !isMe(name) && isRoom(name) === isRoom(text) && sameName(name.slice(0, text.length), text));
  return [...new Set([...found.filter(name => name.length === text.length), ...familiar, ...found])];
}

/* Webhooks */

/**
 * @param {string} room
 * @returns {Promise<Token[]>}
 */
export const listWebhooks = async room => (await call('ListTokens', { user: login.user, room })).tokens ?? [];

/**
 * @param {string} room
 * @param {string} label
 * @param {boolean} urgent its alerts page
 * @returns {Promise<string>} its URL, which the cluster cannot show again
 */
export async function addWebhook(room, label, urgent) {
  const { token } = await call('IssueToken', { user: login.user, room, label, urgent, scope: 'SCOPE_SEND_ONLY' });
  return `${location.origin}/hooks/${token}`;
}

/**
 * @param {string} room
 * @param {string} tokenId
 */
export const revokeWebhook = (room, tokenId) => call('RevokeToken', { user: login.user, room, tokenId });

/**
 * Makes the user the creator of a webhook, which keeps its URL.
 * @param {string} room
 * @param {string} tokenId
 */
export const adoptWebhook = (room, tokenId) => command('AdoptWebhook', { room, tokenId });
