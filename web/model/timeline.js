// A timeline is the part of a conversation that the tab holds: a range of messages without gaps, which
// grows at both ends as the user scrolls.

import { call, login, tryCall } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { Signal } from '../lib/async.js';
import { isRoom } from '../lib/names.js';
import { isAnonymous } from './conversations.js';
import { amended, conversationOf, isAmendment, isMe, isText, mentionsMe, shownAmong } from './message.js';
import { copyMessages } from './offline.js';
import { wasRemovedFrom } from './rooms.js';

const PAGE_SIZE = 100;
const PREVIEW_SIZE = 20;
/** How many messages a timeline shows. Anonymous ones cannot be loaded again, so it holds more of those. */
const MAX_SHOWN = 400;
const MAX_SHOWN_ANONYMOUS = 1000;
/** While the user reads further up, it grows to this many. Later ones are loaded when the user gets there. */
const MAX_SHOWN_SCROLLED_UP = 2 * MAX_SHOWN;
/** How many it holds if most of them are reactions or edits. Beyond that, it forgets the older of those. */
const MAX_HELD = 10_000;
const MAX_EVENTS = 200;
const MAX_TIMELINES = 20;
/** The least valid ID. History takes no `after` to mean the newest messages. */
const BEFORE_ALL = '0000000000002';

/** @type {Signal<Timeline>} */
export const timelineChanged = new Signal();

export class Timeline {
  /** @type {Message[]} Sorted by ID. A message is never changed, but replaced. */
  messages = [];
  /** @type {WatchEvent[]} What has happened to the room while the tab was watching. */
  events = [];
  /** @type {Message[] | undefined} Stands in for messages until those are loaded. */
  preview;
  hasNewer = false;
  /** Messages that a stale read has missed are being loaded. */
  isCatchingUp = false;
  /** @type {'missing' | 'outside' | 'removed' | undefined} Why the user cannot read the conversation. */
  refusal;
  /** The ID of the last message from the watch. */
  #lastArrival = '';
  #extending = false;

  /** @param {string} name */
  constructor(name) {
    this.name = name;
    /** The name as the cluster writes it, which a link may not. */
    this.displayName = name;
    this.hasOlder = name !== '';
  }

  /** Nothing has been loaded yet. */
  get isBlank() {
    return this.hasOlder && !this.messages.length && !this.refusal;
  }

  /**
   * Returns the first text of somebody else after a read marker.
   * @param {string} marker
   */
  firstUnread(marker) {
    return this.messages.find(message => message.id > marker && isText(message) && !isMe(message.from));
  }

  /**
   * Reports whether the user may have an unread mention before a message. The read marker must not pass it.
   * @param {Conversation} conversation
   * @param {string} id
   */
  hasMentionBefore({ mentioned, firstMention = '', readUpTo = '' }, id) {
    if (!mentioned) return false;
    if (!this.#includes(readUpTo)) return firstMention < id;
    const skipped = this.messages.filter(message => message.id > readUpTo && message.id < id);
    return skipped.some(message => isText(message) && mentionsMe(message));
  }

  /**
   * Adds a message from the watch.
   * @param {Message} message
   * @param {boolean} keepOldest the user is reading further up
   */
  receive(message, keepOldest) {
    this.refusal = undefined; // a sender without a history can still write
    this.#lastArrival = message.id;
    if (this.hasNewer) {
      this.#amend(message);
    } else if (message.id > (this.messages.at(-1)?.id ?? '')) {
      this.messages.push(message);
      this.#amend(message);
    } else {
      this.#merge([message]);
    }
    if (keepOldest && !isAnonymous(this.name)) this.#dropNewest(MAX_SHOWN_SCROLLED_UP);
    else this.#dropOldest();
    timelineChanged.emit(this);
  }

  /** @param {WatchEvent} event */
  receiveEvent(event) {
    this.events = [...this.events, event].slice(-MAX_EVENTS);
    timelineChanged.emit(this);
  }

  /** Loads the newest messages before the watch has begun. It could leave a gap, so they are only a preview. */
  async loadPreview() {
    const answer = await tryCall('History', { conversation: this.name, pageSize: PREVIEW_SIZE, by: login.user });
    if (this.isBlank) this.preview = answer?.messages;
  }

  /** Replaces the range with the newest messages. */
  async loadNewest() {
    Object.assign(this, { messages: [], hasOlder: true, hasNewer: false, refusal: undefined });
    try {
      const { messages } = await this.#fetch({});
      if (this.hasNewer) return; // the range was replaced, so the page would leave a gap
      this.hasOlder = messages.length > 0;
      this.#merge(messages);
    } catch (error) {
      const missing = asRefusal(error).class === 'NO_SUCH_USER';
      const removed = isRoom(this.name) && await wasRemovedFrom(this.name);
      if (!this.messages.length) this.refusal = removed ? 'removed' : missing ? 'missing' : 'outside';
    }
    this.preview = undefined;
    timelineChanged.emit(this);
  }

  /**
   * Makes the range include the place of an ID. It throws a Refusal if the user cannot read it.
   * @param {string} id
   */
  async loadAround(id) {
    if (this.#includes(id)) return;
    const { messages: before } = await this.#fetch({ before: id });
    const { messages: after, hasNewer } = await this.#fetchAfter(before.at(-1)?.id ?? BEFORE_ALL);
    const hasOlder = before.length > 0;
    Object.assign(this, { messages: before, hasOlder, hasNewer, refusal: undefined, preview: undefined });
    this.#merge(after);
    timelineChanged.emit(this);
  }

  /**
   * Makes the range include the first unread message.
   * @param {string} marker the read marker
   */
  async loadFirstUnread(marker) {
    await this.loadAround(marker || BEFORE_ALL);
    let grown = true;
    while (grown && this.hasNewer && !this.firstUnread(marker)) grown = await this.loadNewer();
  }

  /** Adds a page at the beginning. */
  loadOlder() {
    return this.#extend(async () => {
      const [first] = this.messages;
      const { messages } = await this.#fetch({ before: first.id });
      if (this.messages[0]?.id !== first.id) return; // the range was replaced, so the page would leave a gap
      this.hasOlder = messages.length > 0;
      this.#merge(messages);
      this.#dropNewest(MAX_SHOWN);
    });
  }

  /** Adds a page at the end. */
  loadNewer() {
    return this.#extend(async () => {
      const { id } = this.messages[this.messages.length - 1];
      const { messages, hasNewer } = await this.#fetchAfter(id);
      if (this.messages.at(-1)?.id !== id) return; // as in loadOlder
      this.hasNewer = hasNewer;
      this.#merge(messages);
      this.#dropOldest();
    });
  }

  /** Adds what stale reads have missed, without moving the range. The watch may resume after some of it. */
  async catchUp() {
    if (this.isBlank || this.hasNewer) return; // what is loaded next is current
    const id = this.messages.at(-1)?.id;
    if (!id) return this.loadNewest();
    this.isCatchingUp = true;
    try {
      const { messages, more } = await this.#fetch({ after: id }, { withoutMajority: 'wait' });
      if (!this.messages.some(message => message.id === id)) return; // the range was replaced
      if (more) Object.assign(this, { messages: this.messages.filter(message => message.id <= id), hasNewer: true });
      this.#merge(messages);
    } catch (error) {
      asRefusal(error);
      await this.loadNewest(); // finds out why
    } finally {
      this.isCatchingUp = false;
      timelineChanged.emit(this);
    }
  }

  /**
   * Returns the text that an edited message had at first, if the cluster still has it.
   * @param {string} id
   */
  async fetchFirstText(id) {
    const { messages: [previous] } = await this.#fetch({ asSent: true, pageSize: 1, before: id });
    const { messages: [first] } = await this.#fetch({ asSent: true, pageSize: 1, after: previous?.id ?? BEFORE_ALL });
    return first?.id === id ? first.body ?? '' : undefined;
  }

  /** @param {string} id */
  #includes(id) {
    if (!this.messages.length || this.refusal) return false;
    const reachesBack = !this.hasOlder || this.messages[0].id <= id;
    const reachesForward = !this.hasNewer || this.messages[this.messages.length - 1].id >= id;
    return reachesBack && reachesForward;
  }

  /**
   * Runs one load at a time, and reports whether this one has succeeded.
   * @param {() => Promise<void>} load
   */
  async #extend(load) {
    if (this.#extending || !this.messages.length) return false;
    this.#extending = true;
    try {
      await load();
      return true;
    } catch (error) {
      asRefusal(error);
      this.hasOlder = this.hasNewer = false; // the sender is anonymous, or the user is no longer a member
      return false;
    } finally {
      this.#extending = false;
      timelineChanged.emit(this);
    }
  }

  /**
   * @param {object} range fields of a HistoryRequest
   * @param {import('../api/cluster.js').CallOptions} [options]
   * @returns {Promise<{messages: Message[], more: boolean}>}
   */
  async #fetch(range, options) {
    const request = { conversation: this.name, pageSize: PAGE_SIZE, by: login.user, ...range };
    const answer = await call('History', request, options);
    this.displayName = answer.conversation;
    return { messages: answer.messages ?? [], more: Boolean(answer.more) };
  }

  /** @param {string} id */
  async #fetchAfter(id) {
    const lastArrival = this.#lastArrival;
    const { messages, more } = await this.#fetch({ after: id });
    // The answer can lack what has arrived since the request.
    return { messages, hasNewer: more || this.#lastArrival !== lastArrival };
  }

  /** @param {Message[]} messages */
  #merge(messages) {
    const byId = new Map([...this.messages, ...messages].map(message => [message.id, message]));
    for (const change of [...byId.values()].filter(isAmendment)) { // the watch can be faster than the history
      const subject = byId.get(change.attributes?.re ?? '');
      if (subject) byId.set(subject.id, amended(subject, change));
    }
    this.messages = [...byId.values()].sort((a, b) => a.id < b.id ? -1 : 1);
  }

  /**
   * If change is an edit or a redaction, applies it to its message.
   * @param {Message} change
   */
  #amend(change) {
    if (!isAmendment(change)) return;
    const index = this.messages.findIndex(message => message.id === change.attributes?.re);
    if (index >= 0) this.messages[index] = amended(this.messages[index], change);
  }

  /**
   * Returns how many messages, counted from the beginning of the array, have at most this many rows.
   * @param {Message[]} messages
   * @param {number} rows
   */
  #countFitting(messages, rows) {
    const isShown = shownAmong(messages);
    const firstExcess = messages.findIndex(message => isShown(message) && --rows < 0);
    return firstExcess < 0 ? messages.length : firstExcess;
  }

  /**
   * Limits the messages without a row. They must not push out those with one: the log loads until the
   * window is full, and would go back and forth for ever. The first message stays, as the end of the range.
   */
  #thinOut() {
    if (this.messages.length <= MAX_HELD) return;
    const isShown = shownAmong(this.messages);
    this.messages = this.messages.filter((message, i) => i === 0 || i > MAX_HELD / 2 || isShown(message));
  }

  #dropOldest() {
    if (this.messages.length <= MAX_SHOWN) return;
    this.#thinOut();
    const rows = isAnonymous(this.name) ? MAX_SHOWN_ANONYMOUS : MAX_SHOWN;
    const fitting = this.#countFitting(this.messages.toReversed(), rows);
    if (fitting === this.messages.length) return;
    this.messages = this.messages.slice(-fitting);
    this.hasOlder = true;
  }

  /** @param {number} rows how many stay */
  #dropNewest(rows) {
    this.#thinOut();
    const fitting = this.#countFitting(this.messages, rows);
    if (fitting === this.messages.length) return;
    this.messages = this.messages.slice(0, fitting);
    this.hasNewer = true;
  }
}

/** @type {Map<string, Timeline>} the most recently used one is last */
const timelines = new Map();

/**
 * Returns the timeline of a conversation, which is blank at first.
 * @param {string} name
 */
export function openTimeline(name) {
  const timeline = timelines.get(name) ?? new Timeline(name);
  timelines.delete(name);
  timelines.set(name, timeline);
  const reloadable = [...timelines.keys()].filter(other => !isAnonymous(other));
  if (reloadable.length > MAX_TIMELINES) timelines.delete(reloadable[0]);
  return timeline;
}

/**
 * Forgets the messages of a room that the watch has not kept current, because the user was no member.
 * @param {string} name
 */
export const dropTimeline = name => timelines.delete(name);

/**
 * Replaces what stale reads have brought.
 * @param {Timeline} open the one that the user sees; the others are loaded again when they are opened
 */
export function refreshTimelines(open) {
  for (const name of timelines.keys()) {
    if (name !== open.name && !isAnonymous(name)) timelines.delete(name);
  }
  if (!isAnonymous(open.name)) open.catchUp();
}

/**
 * Adds a message from the watch to its timeline, if the tab has one.
 * @param {Message} message
 * @param {Timeline} [scrolledUp] the timeline whose older messages the user is reading
 */
export function addToTimeline(message, scrolledUp) {
  const name = conversationOf(message);
  if (message.kind === 'redaction') copyMessages(name, []); // the copy may have the deleted text
  if (!timelines.has(name) && !isRoom(name)) timelines.set(name, new Timeline(name)); // it may have no history
  const timeline = timelines.get(name);
  timeline?.receive(message, timeline === scrolledUp);
}

/** @param {WatchEvent} event */
export const addEventToTimeline = event => timelines.get(event.conversation)?.receiveEvent(event);

/**
 * Returns the messages of a conversation as they were sent, with edits as messages of their own.
 * @param {string} conversation
 * @param {Date} [since]
 */
export async function fetchTranscript(conversation, since) {
  /** @param {Message} message */
  const isWanted = message => !since || new Date(message.time) >= since;
  /** @type {Message[]} */
  let all = [];
  do {
    const { messages } = await call('History', { conversation, before: all[0]?.id, asSent: true, by: login.user });
    if (!messages) break;
    all = messages.concat(all);
  } while (isWanted(all[0]));
  if (Number(all[0]?.number) > 1) all.unshift({ id: '', kind: 'missing', time: all[0].time });
  return all.filter(isWanted);
}
