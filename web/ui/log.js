// The log of the open conversation: where it opens, how it scrolls, and what counts as read.
//
// The log is a reversed column, so it sticks to its end by itself. There, scrollTop is 0, and further up
// it is negative.

import { cluster, clusterChanged, majorityRegained } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { outboxChanged, outboxOf, queued } from '../api/outbox.js';
import { ALERTS, fromHash, isRoom, toHash } from '../lib/names.js';
import {
  conversationNamed, conversationsChanged, isAnonymous, markEndRead, markRead, membershipChanged, ready, whenListed,
} from '../model/conversations.js';
import { conversationOf, isAnnotation, isMe, isText } from '../model/message.js';
import { copyMessages, OFFLINE_AFTER_MS, offlineMessages } from '../model/offline.js';
import { isAdministrator } from '../model/profile.js';
import { createRoom, joinRoom, rightsIn, roomChanged, roomNamed } from '../model/rooms.js';
import { buildRows } from '../model/rows.js';
import {
  addToTimeline, dropTimeline, openTimeline, refreshTimelines, Timeline, timelineChanged,
} from '../model/timeline.js';
import { followReport, isConfirming, refreshReports, reportOf, urgentChanged, urgentForMe } from '../model/urgent.js';
import { showAdministration } from './administration.js';
import { editMessage, focusComposer, prefill } from './composer.js';
import {
  $, $all, $input, beforePaint, button, childWithKey, controlsIn, disclosure, drawRows, keyOf, make, targetOf,
  timeElement,
} from './dom.js';
import { trackingMoves } from './guard.js';
import { copyAsTyped, drawMessage } from './message.js';
import { navigated } from './router.js';

/** Distances in pixels: what still counts as the end, when "Newest" appears, and when more is loaded. */
const END_SLACK = 40;
const NEWEST_BUTTON_FROM = 400;
const LOAD_AHEAD = 1000;
const LONG_PRESS_MS = 400;

const scroller = $('.log');
const list = $('#log');

/**
 * @typedef {object} Visit the state of the log since the user has opened a conversation
 * @property {Timeline} timeline
 * @property {string} [target] the message to which a link has led
 * @property {string} [readUpTo] where the unread divider stands
 * @property {boolean} opening the log has not reached its first position yet, so nothing counts as read
 */

/** @type {Visit} */
let visit = { timeline: new Timeline(''), opening: true };
let previewed = false;
/** The last row is the end of the conversation. If not, a page that is added below must not be skipped. */
let drawnToEnd = true;

export function initLog() {
  timelineChanged.listen(timeline => timeline === visit.timeline && draw());
  roomChanged.listen(name => name === visit.timeline.name && draw());
  outboxChanged.listen(draw);
  conversationsChanged.listen(() => $('#mention').hidden || draw()); // the mention may have been read or deleted
  clusterChanged.listen(draw);
  majorityRegained.listen(() => refreshTimelines(visit.timeline));
  urgentChanged.listen(draw);
  urgentChanged.listen(joinIfPaged);
  queued.listen(entry => entry.to === visit.timeline.name && !isAnnotation(entry) && showNewest());
  membershipChanged.listen(name => {
    dropTimeline(name);
    copyMessages(name, []);
    if (name === visit.timeline.name) showLog(name, visit.target);
  });
  setTimeout(draw, OFFLINE_AFTER_MS);

  scroller.addEventListener('scroll', followScroll);
  document.addEventListener('visibilitychange', draw); // a hidden tab lets its reports go out of date
  new ResizeObserver(markVisibleRead).observe($('#about')); // closing it uncovers the log
  $('#newest').onclick = showNewest;
  addEventListener('copy', copyAsTyped);
  initFocus();
  initKeys();
  initTouch();
}

/**
 * Opens a conversation at a message, or else at the first unread one, or else at its end.
 * @param {string} name
 * @param {string} [target]
 */
export async function showLog(name, target) {
  if (isRoom(name) && !conversationNamed(name)) dropTimeline(name);
  const timeline = openTimeline(name);
  /** @type {Visit} */
  const thisVisit = { timeline, target, readUpTo: unreadMarker(name), opening: true };
  visit = thisVisit;
  joinIfPaged();
  if (!target && !previewed) timeline.loadPreview().then(drawNow); // at the start, it saves waiting for the list
  previewed = true;
  scroller.ariaLabel = `Messages in ${name}`;
  scroller.scrollTop = 0;
  $('#mention').hidden = true;
  drawNow(); // shows the outbox and the composer, also without a majority
  await ready;
  await whenListed(name);
  thisVisit.readUpTo ??= unreadMarker(name);
  if (!isAnonymous(name)) await load(thisVisit);
  if (visit !== thisVisit) return;
  if (timeline.displayName !== name) {
    history.replaceState(null, '', toHash(timeline.displayName, fromHash(location.hash).messageId));
    return navigated.emit();
  }
  drawNow();
  thisVisit.opening = false;
  followScroll();
}

const opensAlerts = () => fromHash(location.hash).messageId === ALERTS;

/** An invited user who opens an urgent message or an alert that names them has no time for a button "Join". */
function joinIfPaged() {
  const { timeline, target } = visit;
  const isPaged = urgentForMe().some(({ conversation, message, invited }) =>
    invited && conversation === timeline.name && (opensAlerts() || Boolean(target) && message.id === target));
  if (isPaged && !cluster.alone && !conversationNamed(timeline.name)) joinRoom(timeline.name);
}

/**
 * Returns the read marker of a conversation that has unread messages.
 * @param {string} name
 */
function unreadMarker(name) {
  const conversation = conversationNamed(name);
  if (!conversation?.unread) return undefined;
  // A room that was just joined has no marker yet, but its history is not unread.
  return conversation.readUpTo ?? (isRoom(name) ? undefined : '');
}

/** @param {Visit} visit */
async function load({ timeline, target, readUpTo }) {
  try {
    if (target) return await timeline.loadAround(target);
    if (!timeline.messages.length || timeline.hasNewer && readUpTo === undefined) await timeline.loadNewest();
    if (readUpTo !== undefined) await timeline.loadFirstUnread(readUpTo);
  } catch (error) {
    asRefusal(error);
    await timeline.loadNewest(); // finds out why
  }
}

/**
 * Shows a message from the watch.
 * @param {Message} message
 * @returns {boolean} whether the user is looking at it
 */
export function showArrival(message) {
  const atEnd = isAtEnd();
  addToTimeline(message, atEnd ? undefined : visit.timeline);
  const seen = atEnd && isLooking() && conversationOf(message) === visit.timeline.name;
  if (seen && !skipsMention(message.id)) markEndRead(visit.timeline.name, visit.timeline.messages.at(-1)?.id);
  return seen;
}

/* Scrolling and reading */

const isAtEnd = () => scroller.scrollTop > -END_SLACK && !visit.timeline.hasNewer;

/** On a phone, the list can hide the log, and the panel can cover it. */
const isLooking = () => !visit.opening && !visit.timeline.isCatchingUp && !opensAlerts() &&
  document.hasFocus() && scroller.clientWidth > $('#about').offsetWidth;

async function showNewest() {
  const thisVisit = visit;
  if (thisVisit.timeline.hasNewer) await thisVisit.timeline.loadNewest();
  if (visit !== thisVisit) return;
  drawNow();
  scroller.scrollTop = 0;
}

function followScroll() {
  const { timeline, opening } = visit;
  const below = -scroller.scrollTop;
  const above = scroller.scrollHeight - scroller.clientHeight - below;
  $('#newest').hidden = below < NEWEST_BUTTON_FROM && !timeline.hasNewer;
  if (opening || !scroller.clientHeight) return;
  if (timeline.hasOlder && above < LOAD_AHEAD) timeline.loadOlder();
  else if (timeline.hasNewer && below < LOAD_AHEAD) timeline.loadNewer();
  loadNearReports();
  markVisibleRead();
}

/** A room can have hundreds of urgent messages, so only those near the window get their reports. */
function loadNearReports() {
  const { top, bottom } = scroller.getBoundingClientRect();
  const onScreen = [];
  for (const row of $all('.msg:not(.sending):has(.urgent)', list)) {
    const box = row.getBoundingClientRect();
    const isNear = box.bottom > top - LOAD_AHEAD && box.top < bottom + LOAD_AHEAD;
    if (isNear) followReport(visit.timeline.name, keyOf(row) ?? '');
    if (box.bottom > top && box.top < bottom) onScreen.push(keyOf(row) ?? '');
  }
  if (!document.hidden) refreshReports(onScreen);
}

function markVisibleRead() {
  const { timeline } = visit;
  if (!isLooking() || timeline.isBlank) return;
  const { top, bottom } = scroller.getBoundingClientRect();
  const rows = $all('.msg:not(.sending)', list);
  const firstSeen = rows.find(row => row.getBoundingClientRect().bottom > top);
  const lastSeen = rows.findLast(row => row.getBoundingClientRect().bottom <= bottom);
  const skips = skipsMention(firstSeen && keyOf(firstSeen));
  $('#mention').hidden = !skips;
  if (skips) return;
  if (isAtEnd()) markEndRead(timeline.name, timeline.messages.at(-1)?.id);
  else if (lastSeen) markRead(timeline.name, keyOf(lastSeen));
}

/**
 * A user who jumps ahead has skipped the messages between on purpose, but does not know of a mention among them.
 * @param {string | undefined} firstSeen the ID of the first message that the user sees
 */
function skipsMention(firstSeen) {
  const conversation = conversationNamed(visit.timeline.name);
  return Boolean(conversation && firstSeen && visit.timeline.hasMentionBefore(conversation, firstSeen));
}

/** What arrives while the user is elsewhere is new when they come back. */
function initFocus() {
  const lastId = () => visit.timeline.messages.at(-1)?.id;
  addEventListener('blur', () => {
    if (isAtEnd() && !visit.opening) visit.readUpTo = lastId();
  });
  addEventListener('focus', () => {
    if (visit.readUpTo === lastId()) visit.readUpTo = undefined;
    markVisibleRead();
  });
  document.addEventListener('visibilitychange', () => {
    const { timeline, opening } = visit;
    if (!opening && !document.hidden && isAtEnd() && conversationNamed(timeline.name)?.unread) showLog(timeline.name);
  });
}

/* Drawing */

const draw = beforePaint(drawNow);

function drawNow() {
  const { timeline, target, readUpTo } = visit;
  const { name, isBlank, events, hasOlder, hasNewer, refusal } = timeline;
  if (!isBlank && !hasNewer) copyMessages(name, timeline.messages);
  const rows = buildRows({
    conversation: name,
    messages: isBlank ? timeline.preview ?? offlineMessages(name) : timeline.messages,
    outbox: outboxOf(name),
    anonymous: isAnonymous(name),
    rights: rightsIn(roomNamed(name)),
    withoutMajority: cluster.answers && cluster.alone,
    events, hasOlder, hasNewer, refusal, readUpTo, target, reportOf, isConfirming,
  });
  trackingMoves(() => keepingPosition(() => drawRows(list, rows, drawRow)));

  const composer = $('#write');
  const wasHidden = composer.hidden;
  composer.hidden = !name || Boolean(refusal);
  if (wasHidden && !composer.hidden && document.activeElement === document.body) focusComposer();

  if (visit.opening && target) childWithKey(list, target)?.scrollIntoView({ block: 'center' });
  else if (visit.opening) list.querySelector('.since')?.scrollIntoView({ block: 'start' });
  followScroll();
}

/**
 * Runs change so that the message at the top of the window does not move, unless the log is at its end.
 * @param {() => void} change
 */
function keepingPosition(change) {
  const { top } = scroller.getBoundingClientRect();
  const sticksToEnd = scroller.scrollTop > -END_SLACK && drawnToEnd;
  const anchor = sticksToEnd ? undefined : $all('.msg', list).find(row => row.getBoundingClientRect().bottom > top);
  const before = anchor?.getBoundingClientRect().top ?? 0;
  change();
  drawnToEnd = !visit.timeline.hasNewer;
  const after = anchor && childWithKey(list, keyOf(anchor))?.getBoundingClientRect().top;
  if (after !== undefined) scroller.scrollTop += after - before;
}

/** @param {import('../model/rows.js').Row} row */
function drawRow(row) {
  const element = drawContent(row);
  // The log is one tab stop. The arrow keys reach its rows and their controls.
  for (const focusable of [element, ...controlsIn(element)]) focusable.tabIndex = -1;
  return element;
}

/** @param {import('../model/rows.js').Row} row */
function drawContent(row) {
  switch (row.type) {
    case 'message':
      return drawMessage(row);
    case 'divider':
      return make('li', { className: `mid ${row.style}` }, make('span', {}, row.text));
    case 'invite':
      return make('li', { className: 'mid' }, make('span', {}, button('Invite people', invitePeople)));
    case 'events':
      return make('li', { className: 'mid' }, disclosure(row.summary,
        row.details.map(({ text, time }) => make('p', {}, timeElement(time), ' ', text))));
    case 'refusal':
      return drawRefusal(row);
  }
}

/** New users arrive in the lobby. So there, an administrator needs an invitation link, not the name of a user. */
function invitePeople() {
  if (isAdministrator() && visit.timeline.name === '#lobby') showAdministration();
  else prefill('/invite ');
}

/**
 * Draws what stands instead of a conversation that the user cannot read.
 * @param {import('../model/rows.js').RefusalRow} row
 */
function drawRefusal({ conversation: name, refusal, invited, mayJoin }) {
  /** @type {(why: string, action?: HTMLElement) => HTMLElement} */
  const row = (why, action) => make('li', { className: 'mid outside' }, make('p', {}, why), action);
  if (!isRoom(name)) return row(`Nobody here is called ${name}.`);
  if (refusal === 'missing') {
    return row(`There is no room ${name}.`, button(`Start ${name}`, () => createRoom(name), { className: 'go' }));
  }
  const join = async () => {
    const displayName = await joinRoom(name);
    if (displayName !== name) location.replace(toHash(displayName));
  };
  const joinButton = button(`Join ${name}`, join, { className: 'go' });
  if (invited) return row(`You are invited to ${name}.`, joinButton);
  const why = refusal === 'removed' ? `You were removed from ${name}.` : `You are not in ${name}.`;
  return mayJoin ? row(why, joinButton) : row(`${why} To join, you need an invitation.`);
}

/* Keyboard */

function initKeys() {
  scroller.addEventListener('keydown', event => {
    const next = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey ? undefined : focusTargetOf(event);
    if (!next) return;
    event.preventDefault();
    next.focus();
  });
  scroller.addEventListener('keydown', event => {
    if (event.key !== 'Enter' || !targetOf(event).matches('.msg')) return;
    event.preventDefault();
    $('.do', targetOf(event))?.click();
  });
  // While the focus is in the log, Shift+Tab must leave it at once.
  scroller.addEventListener('focusin', () => scroller.setAttribute('tabindex', '-1'));
  scroller.addEventListener('focusout', () => scroller.setAttribute('tabindex', '0'));

  $('#text').addEventListener('keydown', event => {
    if (event.key !== 'ArrowUp' || $input('#text').value) return;
    const lastOwn = visit.timeline.messages.findLast(message => isMe(message.from) && isText(message));
    if (!lastOwn) return;
    event.preventDefault();
    editMessage(lastOwn);
  });
}

/**
 * Up and Down go through the rows, Left and Right through the controls of a row.
 * @param {KeyboardEvent} event
 * @returns {HTMLElement | undefined}
 */
function focusTargetOf(event) {
  const focused = targetOf(event);
  const rows = $all(':scope > li:not(.day, .since)', list);
  const index = rows.findIndex(row => row.contains(focused));
  if (event.key === 'Escape') return $('#text');
  if (event.key === 'Home') return rows[0];
  if (event.key === 'End') return rows.at(-1);
  if (event.key === 'ArrowUp' || event.key === 'ArrowDown') {
    const { bottom } = scroller.getBoundingClientRect();
    if (index < 0) return rows.findLast(row => row.getBoundingClientRect().top < bottom);
    return rows[index + (event.key === 'ArrowUp' ? -1 : 1)] ?? rows[index];
  }
  const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (!step || index < 0 || canScrollSideways(focused, step)) return undefined;
  const stops = [rows[index], ...controlsIn(rows[index]).filter(control => control.getClientRects().length)];
  return stops[stops.indexOf(focused) + step];
}

/**
 * @param {HTMLElement} element
 * @param {number} direction
 */
const canScrollSideways = (element, direction) => element.matches('pre') &&
  (direction < 0 ? element.scrollLeft > 0 : element.scrollLeft + element.clientWidth < element.scrollWidth - 1);

/* Touch */

function initTouch() {
  // A finger cannot hover, so a tap shows the time and the menu button of a message.
  scroller.addEventListener('click', event => {
    if (targetOf(event).closest('a, button, summary, video') || !getSelection()?.isCollapsed) return;
    list.querySelector('.tapped')?.classList.remove('tapped');
    targetOf(event).closest('.msg')?.classList.add('tapped');
  });

  // A long press opens the menu. After a tap, it selects text instead.
  let timer = 0;
  /** @type {HTMLElement | undefined} the menu button that the current press has clicked */
  let pressed;
  scroller.addEventListener('pointerdown', event => {
    pressed = undefined;
    const row = targetOf(event).closest('.msg');
    if (event.pointerType !== 'touch' || !row || targetOf(event).closest('a, video, .tapped')) return;
    timer = setTimeout(() => {
      pressed = $('.do', row);
      pressed?.click();
    }, LONG_PRESS_MS);
  });
  scroller.addEventListener('pointerup', () => clearTimeout(timer));
  scroller.addEventListener('pointercancel', () => clearTimeout(timer));
  scroller.addEventListener('contextmenu', event => pressed && event.preventDefault());
  scroller.addEventListener('touchend', event => {
    if (!pressed) return;
    event.preventDefault();
    if (!$('#menu').matches(':popover-open')) pressed.click(); // lifting the finger has closed it
  });
}
