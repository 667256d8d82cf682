// The user's conversations, and what is unread in them.
//
// The cluster counts unread messages and finds mentions. This module adds what arrives in the watch.
// Where that is not enough, as after a deletion or when a part was read, it asks the cluster again.

import { call, cluster, login, requireMajority } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { coalesce, Signal } from '../lib/async.js';
import { isRoom } from '../lib/names.js';
import { amended, conversationOf, isAmendment, isMe, isText, mentionsMe } from './message.js';
import { prefers } from './profile.js';

/** Read markers and acknowledgements are collected for this long. */
const REPORT_DELAY_MS = 3000;
/** Differs between tabs, because a deletion can make all tabs of a room ask. */
const RECOUNT_DELAY_MS = 300 + 700 * Math.random();

/** @type {Map<string, Conversation>} */
const conversations = new Map();
/** @type {Signal} */
export const conversationsChanged = new Signal();
/** @type {Signal<string>} The user has joined or left this room. */
export const membershipChanged = new Signal();

/** @type {(value?: unknown) => void} */
let resolveReady;
/** Fulfilled when the list and the mail have been loaded. */
export const ready = new Promise(resolve => {
  resolveReady = resolve;
});
export const setReady = () => resolveReady();

/** @param {string} name */
export const conversationNamed = name => conversations.get(name);

/** Returns all conversations, the one with the newest message first. */
export const allConversations = () =>
  [...conversations.values()].sort((a, b) => (a.last?.id ?? '') < (b.last?.id ?? '') ? 1 : -1);

/**
 * Reports whether a sender is no user. Once such messages are acknowledged, only this tab has them.
 * @param {string} name
 */
export const isAnonymous = name => !name || Boolean(conversations.get(name)?.anonymous);

/** @param {string} name */
const isPersonal = name => !isRoom(name) && !prefers('muted', name);

/**
 * Reports whether a conversation has unread messages that are addressed to the user.
 * @param {Conversation} conversation
 */
export const needsAttention = ({ name, unread, mentioned }) => Boolean(mentioned || unread && isPersonal(name));

/**
 * Returns the count to show. A muted conversation has none, unless it mentions the user.
 * @param {Conversation} conversation
 */
export const shownUnread = conversation =>
  prefers('muted', conversation.name) && !needsAttention(conversation) ? 0 : conversation.unread ?? 0;

/**
 * Reports whether a new message deserves a notification. An edit does if it adds firing alerts, or a
 * mention of the user.
 * @param {Message} message
 */
export function isForMe(message) {
  if (message.id <= (conversations.get(conversationOf(message))?.readUpTo ?? '')) return false; // read elsewhere
  if (message.attributes?.['added-mentions']) return addsMentionOfMe(message);
  const isNews = isText(message) || Boolean(message.attributes?.again);
  return isNews && !isMe(message.from) && (mentionsMe(message) || isPersonal(conversationOf(message)));
}

/**
 * Returns where to read on: at a mention, else at a direct message, else in another room with news.
 * @param {string} current the open conversation
 */
export async function nextUnread(current) {
  if (!cluster.alone) await recount();
  const all = allConversations();
  const others = all.filter(({ name }) => name !== current);
  const mention = conversations.get(current)?.firstMention ? conversations.get(current) : undefined;
  return mention ?? others.find(other => other.mentioned) ?? others.find(needsAttention) ?? others.find(shownUnread);
}

/**
 * Returns the message at which to open a conversation for its first unread mention, if there is one. An alert that
 * fires again is unread although it stands before the marker, and is no place to read on.
 * @param {Conversation} conversation
 */
export const mentionToOpen = ({ firstMention = '', readUpTo = '' }) =>
  firstMention > readUpTo ? firstMention : undefined;

/* Loading */

/** @type {Set<Message[]>} for each running request, the messages that have arrived since it began */
const arrivalsDuringLoad = new Set();
/** @type {Promise<unknown> | undefined} */
let laterPages;

/**
 * Waits until the list has a conversation, or has all its pages.
 * @param {string} name
 */
export const whenListed = name => conversations.has(name) ? undefined : laterPages;

/**
 * Loads the first page, and the others in the background.
 * @returns {Promise<string>} the ID after which the watch must begin
 */
export async function loadConversations() {
  const { page, nextBefore } = await loadPage('');
  if (nextBefore) laterPages = loadPages(nextBefore);
  // A quiet room's last message can be older than the user, and no watch can begin there. But the
  // first read marker is where the user has joined.
  listedUpTo = page.flatMap(({ active = '', readUpTo = '' }) => [active, readUpTo]).sort().at(-1) ?? '';
  scheduleReport();
  return listedUpTo;
}

/** Loads the list again, after events were lost. */
export async function reloadConversations() {
  const before = [...conversations.keys()].filter(isRoom);
  const listed = await loadPages('');
  for (const name of listed) {
    if (isRoom(name) && !before.includes(name)) membershipChanged.emit(name);
  }
  for (const name of before.filter(name => !listed.has(name))) {
    // A new message may only have moved the room to a page that was loaded already.
    await call('History', { conversation: name, by: login.user, pageSize: 1 }).catch(() => setMembership(name, false));
  }
}

/** @type {Promise<unknown> | undefined} */
let refreshing;

/**
 * Loads the most recent conversations again, which the user may have read on another device. It waits
 * for a node, because a device that wakes up has no network at first.
 */
export function refreshConversations() {
  refreshing ??= loadPage('').finally(() => {
    refreshing = undefined;
  });
  return refreshing;
}

/**
 * @param {string} before
 * @param {(listed: Set<string>) => boolean} isEnough
 * @param {number} [firstSize] limits the first page
 * @returns {Promise<Set<string>>} the names in the loaded pages
 */
async function loadPages(before, isEnough = () => false, firstSize) {
  const listed = new Set();
  do {
    const { page, nextBefore } = await loadPage(before, listed.size ? undefined : firstSize);
    for (const { name } of page) listed.add(name);
    before = nextBefore;
  } while (before && !isEnough(listed));
  return listed;
}

/**
 * @param {string} before
 * @param {number} [pageSize]
 */
async function loadPage(before, pageSize) {
  const known = new Set(conversations.keys());
  /** @type {Message[]} */
  const arrivals = [];
  arrivalsDuringLoad.add(arrivals);
  /** @type {{conversations?: Conversation[], nextBefore?: string}} */
  const answer = await call('ListConversations', { user: login.user, before, pageSize })
    .finally(() => arrivalsDuringLoad.delete(arrivals));
  const page = answer.conversations ?? [];
  for (const conversation of page) {
    const markerIsUnreported = (conversations.get(conversation.name)?.readUpTo ?? '') > (conversation.readUpTo ?? '');
    const wasLeft = known.has(conversation.name) && !conversations.has(conversation.name);
    if (!markerIsUnreported && !wasLeft) conversations.set(conversation.name, conversation);
  }
  arrivals.forEach(count);
  conversationsChanged.emit();
  return { page, nextBefore: answer.nextBefore ?? '' };
}

/* Changes */

/**
 * @param {string} room
 * @param {boolean} isMember
 */
export function setMembership(room, isMember) {
  if (isMember === conversations.has(room)) return;
  if (isMember) {
    conversations.set(room, { name: room });
    recountSoon(room); // only the cluster has its read marker and its last message
  } else {
    conversations.delete(room);
  }
  membershipChanged.emit(room);
  conversationsChanged.emit();
}

/**
 * Takes note of a message from the watch.
 * @param {Message} message
 */
export function noteMessage(message) {
  if (message.id > listedUpTo) listedUpTo = message.id;
  for (const arrivals of arrivalsDuringLoad) arrivals.push(message);
  // The message may have moved its conversation to a page that was loaded already, or be the first of a user.
  if (!conversations.has(conversationOf(message))) recountSoon(conversationOf(message));
  count(message);
  conversationsChanged.emit();
  scheduleReport();
}

/**
 * Applies an edit or a redaction to the preview and the counts. Each tab of each member gets it, so the cluster
 * is asked only if the result depends on messages that the list does not have.
 * @param {Conversation} conversation
 * @param {Message} change
 */
function countAmendment(conversation, change) {
  const { name, last, unread, firstMention, readUpTo = '' } = conversation;
  const { re = '', again } = change.attributes ?? {};
  // The edit has the new mentions, but only the message itself says whether it is urgent, and so for everybody.
  const result = last?.id === re ? amended(last, change) : change;
  if (result !== change) conversation.last = result;
  if (change.id <= readUpTo) return;
  if (change.kind === 'redaction') {
    if (unread) recountSoon(name);
  } else if (again || firstMention === re && !mentionsMe(result)) {
    recountSoon(name);
  } else if (addsMentionOfMe(change) || re > readUpTo && mentionsMe(result)) {
    Object.assign(conversation, { unread: unread || 1, mentioned: true, firstMention: firstMention ?? re });
  }
}

/** @param {Message} edit */
const addsMentionOfMe = ({ from, attributes }) =>
  mentionsMe({ from, attributes: { mentions: attributes?.['added-mentions'] ?? '' } });

/** @param {Message} message */
function count(message) {
  const name = conversationOf(message);
  if (!conversations.has(name) && isText(message) && !isRoom(name)) conversations.set(name, { name, anonymous: true });
  const conversation = conversations.get(name);
  if (!conversation || (conversation.active ?? '') >= message.id) return; // the cluster has counted it
  conversation.active = message.id;
  if (isAmendment(message)) countAmendment(conversation, message);
  if (!isText(message)) return;
  conversation.last = message;
  if (isMe(message.from) || (conversation.readUpTo ?? '') >= message.id) return;
  conversation.unread = (conversation.unread ?? 0) + 1;
  if (mentionsMe(message)) {
    conversation.mentioned = true;
    conversation.firstMention ??= message.id;
  }
}

/** @type {Set<string>} the conversations whose counts only the cluster can correct */
const stale = new Set();
const scheduleRecount = coalesce(RECOUNT_DELAY_MS, recount);
let lastRecount = Promise.resolve();

/** @param {string} name */
function recountSoon(name) {
  stale.add(name);
  scheduleRecount();
}

/** Returns a promise that is fulfilled when no count is stale. Recounts run one after the other. */
function recount() {
  lastRecount = lastRecount.then(async () => {
    if (!stale.size) return;
    const names = [...stale];
    stale.clear();
    await reportMarkers();
    await loadPages('', listed => names.every(name => listed.has(name)), pageSizeFor(names))
      .catch(asRefusal); // the login has ended
  });
  return lastRecount;
}

/**
 * Returns the size of the shortest page that should have these conversations. A change moves its conversation to
 * the top, so that is usually 1.
 * @param {string[]} names
 */
function pageSizeFor(names) {
  const [oldest] = names.map(name => conversations.get(name)?.active ?? '').sort();
  return oldest ? [...conversations.values()].filter(({ active = '' }) => active >= oldest).length : undefined;
}

/* Reading */

/**
 * Moves the read marker of a conversation forward. Without a majority it stays, because the log may lack messages.
 * @param {string} name
 * @param {string} [upTo] the last message that the user has seen; by default, all
 */
export function markRead(name, upTo) {
  const conversation = conversations.get(name);
  const marker = upTo ?? conversation?.active;
  if (cluster.alone || !conversation || !marker || marker <= (conversation.readUpTo ?? '')) return;
  conversation.readUpTo = marker;
  unreportedMarkers.set(name, marker);
  if (marker >= (conversation.active ?? '')) {
    Object.assign(conversation, { unread: 0, mentioned: false, firstMention: undefined });
  } else {
    recountSoon(name);
  }
  conversationsChanged.emit();
  scheduleReport();
}

/**
 * Takes note that the user sees the end of a log. While the watch is down, the list can know of later
 * messages. Those stay unread.
 * @param {string} name
 * @param {string} lastLoaded the ID of the log's last message
 */
export function markEndRead(name, lastLoaded = '') {
  const reached = lastLoaded > listedUpTo ? lastLoaded : listedUpTo;
  markRead(name, reached < (conversations.get(name)?.active ?? '') ? reached : undefined);
}

export async function markAllRead() {
  if (cluster.alone) await requireMajority();
  for (const { name, unread } of conversations.values()) {
    if (unread) markRead(name);
  }
  report();
}

/** @type {Map<string, string>} */
const unreportedMarkers = new Map();
/** The list reflects all messages up to this ID. */
let listedUpTo = '';
let acknowledgedUpTo = '';
/** The mail is from a stale read, so an acknowledgement could delete some that the tab has never had. */
let mailIsStale = false;
let visible = true;
const scheduleReport = coalesce(REPORT_DELAY_MS, report);

/**
 * Tells whether the user can see the list. A hidden tab acknowledges nothing.
 * @param {boolean} isVisible
 */
export function setVisible(isVisible) {
  visible = isVisible;
  report();
}

function reportMarkers() {
  const calls = [...unreportedMarkers]
    .map(([conversation, upTo]) => call('Mark', { user: login.user, conversation, upTo }, { withoutMajority: 'wait' }));
  unreportedMarkers.clear();
  return Promise.allSettled(calls); // the user may have left a room
}

/** Tells the cluster what the user has read, and which mail the list has shown. */
async function report() {
  reportMarkers();
  await ready; // an earlier acknowledgement would delete mail that has not been loaded
  // Only the mailbox has the messages of anonymous senders, so those must be read first.
  const mailIsUnread = [...conversations.values()].some(({ anonymous, unread }) => anonymous && unread);
  if (!visible || mailIsUnread || mailIsStale || listedUpTo === acknowledgedUpTo) return;
  acknowledgedUpTo = listedUpTo;
  call('Ack', { user: login.user, upTo: listedUpTo, rooms: true }, { withoutMajority: 'wait' });
}

/** Returns the unacknowledged messages that are in no conversation of the list: those of anonymous senders. */
export async function loadUnlistedMail() {
  /** @type {Message[]} */
  const mail = [];
  let isStale = false;
  for (let more = true; more;) {
    const page = await call('Inbox', { user: login.user, after: mail.at(-1)?.id });
    mail.push(...page.messages ?? []);
    more = page.more;
    isStale ||= cluster.alone;
  }
  await Promise.all(mail.map(message => whenListed(conversationOf(message))));
  mailIsStale = isStale;
  // After a stale read, the list has the anonymous senders that it brought, but maybe not all their mail.
  return mail.filter(message => !conversations.has(conversationOf(message)) || isAnonymous(conversationOf(message)));
}

/** Reports whether loadUnlistedMail must be repeated when the majority is back. Nothing is acknowledged until then. */
export const isMailStale = () => mailIsStale;
