// The search field above the list. It finds rooms, people and messages.

import { call, login, majorityRegained } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { sleep } from '../lib/async.js';
import { formatDay, sentence, withFile } from '../lib/format.js';
import { escapeRE2, fromHash, isRoom, sameName, toHash, toName } from '../lib/names.js';
import { foldText, ignoringAccents, searchWords, splitAtWords } from '../lib/search.js';
import { conversationNamed } from '../model/conversations.js';
import { authorText, conversationOf, isMe, summaryOf } from '../model/message.js';
import { isOnline } from '../model/presence.js';
import { createRoom, namesStartingWith } from '../model/rooms.js';
import { makeCombobox, suggestNames } from './combobox.js';
import { $, $all, $input, button, icon, make, setChildren, targetOf, timeElement } from './dom.js';
import { drawList, nameWithSigil, visibleRows } from './list.js';
import { goToConversation } from './router.js';

/** The search waits this long for the next key. */
const DEBOUNCE_MS = 150;
const MAX_NAME_LENGTH = 64;
const NAMES_PER_QUERY = 20;
const MESSAGES_PER_PAGE = 30;
/** A hit shows this many characters, of which some precede the first match. */
const EXCERPT_LENGTH = 120;
const EXCERPT_LEAD = 40;

const input = $input('#find');
const foundNames = $('#found');
const foundMessages = $('#hits');
const status = $('#searching');
/** Counts searches. The answers to an earlier one are dropped. */
let latestSearch = 0;

export function initSearch() {
  makeCombobox(input, $('#filters'), suggestFilter);
  input.addEventListener('input', search);
  input.addEventListener('keydown', event => event.key === 'Enter' && openBestMatch(event));
  majorityRegained.listen(() => input.value && search());
  $('#clear').onclick = () => searchFor('');
  $('.list').addEventListener('keydown', event => event.key === 'Escape' && input.value && searchFor(''));
  $('.list').addEventListener('click', event => {
    // The search ends after the link has been followed. A hit keeps it, for the next hit.
    if (input.value && targetOf(event).closest('.row:not(.hit, #browse)')) setTimeout(searchFor, 0, '');
  });
  for (const shortcut of $all('#browse, #start > button')) {
    shortcut.onclick = () => {
      $('#start').hidePopover();
      searchFor(shortcut.getAttribute('value') ?? '');
      input.focus();
    };
  }
  addEventListener('keydown', event => {
    if (event.key !== 'k' || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    input.focus();
  });
}

/** @param {string} word */
async function suggestFilter(word) {
  const [, filter, text] = /^(from:|in:)@?(.*)/i.exec(word) ?? [];
  if (!filter) return [];
  const mayBeRoom = /^in:(?![#@])/i.test(word);
  const beginnings = mayBeRoom ? ['#' + text, text].filter(Boolean) : [text];
  const names = await Promise.all(beginnings.map(namesStartingWith));
  return suggestNames(names.flat(), filter);
}

/**
 * Opens the row whose name the user has typed, or else the first one.
 * @param {KeyboardEvent} event
 */
function openBestMatch(event) {
  event.preventDefault();
  const bare = (name = '') => name.replace(/^[#@]/, '');
  const rows = visibleRows();
  const exact = rows.find(row => !row.matches('.hit') &&
    sameName(bare(fromHash(row.getAttribute('href') ?? '').name), bare(toName(input.value))));
  (exact ?? rows[0])?.click();
}

/** @param {string} text */
function searchFor(text) {
  input.value = text;
  search();
}

async function search() {
  const thisSearch = ++latestSearch;
  const isOutdated = () => thisSearch !== latestSearch;
  const query = toName(input.value);
  drawList();
  for (const element of [foundNames, foundMessages, status]) element.replaceChildren();
  $('#others').textContent = query === '#' ? 'All open rooms' : 'Not in your list';
  await sleep(DEBOUNCE_MS);
  if (!query || isOutdated()) return;
  try {
    if (query === '#') return await browseRooms(isOutdated);
    await Promise.all([
      query.length <= MAX_NAME_LENGTH && findNames(query, isOutdated),
      query !== '@' && findMessages(input.value, isOutdated),
    ]);
  } catch (error) {
    if (!isOutdated()) status.textContent = sentence(asRefusal(error).message);
  }
}

/**
 * @param {() => boolean} isOutdated
 * @param {string} [pageToken]
 */
async function browseRooms(isOutdated, pageToken) {
  status.replaceChildren();
  /** @type {{rooms?: RoomSummary[], nextPageToken?: string}} */
  const { rooms = [], nextPageToken } = await call('ListRooms', { summaries: true, pageToken, by: login.user });
  if (isOutdated()) return;
  foundNames.append(...rooms.filter(room => !room.settings?.inviteOnly).map(drawFoundName));
  if (nextPageToken) status.append(button('More rooms', () => browseRooms(isOutdated, nextPageToken)));
}

/**
 * @param {string} query
 * @param {() => boolean} isOutdated
 */
async function findNames(query, isOutdated) {
  // Names that begin with the text come first. Otherwise, longer names could hide the one that was typed.
  const text = query.replace(/^@/, '');
  const patterns = [`(?i)^#?${escapeRE2(text)}`, `(?i)${ignoringAccents(text)}`];
  const requests = patterns.map(pattern => ({ pattern, pageSize: NAMES_PER_QUERY }));
  const answers = await Promise.all(requests.flatMap(request => [
    !query.startsWith('@') && call('ListRooms', { ...request, summaries: true, by: login.user }),
    !isRoom(query) && call('ListUsers', request),
  ]));
  if (isOutdated()) return;
  /** @type {Map<string, RoomSummary>} */
  const found = new Map();
  for (const { rooms, names = [] } of answers.filter(Boolean)) {
    for (const [index, name] of names.entries()) found.set(name, rooms?.[index] ?? { name });
  }
  const unlisted = [...found.values()]
    .filter(({ name }) => foldText(name).includes(foldText(text)) && !conversationNamed(name) && !isMe(name));
  foundNames.append(...unlisted.map(drawFoundName));
  if (isRoom(query) && ![...found.keys()].some(name => sameName(name, query))) foundNames.append(drawStartRoom(query));
}

/** @param {RoomSummary} found a room, or a user with only a name */
function drawFoundName({ name, settings, members = 0 }) {
  const size = `${members} ${members === 1 ? 'member' : 'members'}`;
  const facts = [size, conversationNamed(name) && 'joined', settings?.topic];
  return make('li', {}, make('a', { className: 'row', href: toHash(name) },
    nameWithSigil(name, isOnline(name)),
    isRoom(name) && make('small', {}, facts.filter(Boolean).join(' · '))));
}

/** @param {string} room */
function drawStartRoom(room) {
  const start = async () => {
    await createRoom(room);
    goToConversation(room);
  };
  const label = [icon('plus'), make('span', { className: 'name' }, `Start ${room}`)];
  return make('li', {}, button(label, start, { className: 'row start' }));
}

/**
 * Shows a page of messages as the cluster finds them. One call searches only for a moment.
 * @param {string} query
 * @param {() => boolean} isOutdated
 */
async function findMessages(query, isOutdated, before = '') {
  const utcOffsetMinutes = -new Date().getTimezoneOffset();
  const words = searchWords(query);
  status.textContent = 'Searching…';
  let pageSize = MESSAGES_PER_PAGE;
  do {
    /** @type {{messages?: Message[], nextBefore?: string}} */
    const { messages = [], nextBefore = '' } =
      await call('Search', { query, before, pageSize, utcOffsetMinutes, by: login.user });
    if (isOutdated()) return;
    foundMessages.append(...messages.map(message => drawHit(message, words)));
    pageSize -= messages.length;
    before = nextBefore;
  } while (before && pageSize > 0);
  setChildren(status,
    before && button('Older messages', () => findMessages(query, isOutdated, before)),
    !before && !foundMessages.children.length &&
      'No message in your rooms and direct messages has all these words. Join a room to search it.',
    make('span', {}, 'For a sender, a room or a day, add from:ann in:#ops since:yesterday'));
}

/**
 * Returns the part of a message around its first match, with the matches marked.
 * @param {Message} message
 * @param {string[]} words
 */
function drawExcerpt(message, words) {
  let parts = splitAtWords(summaryOf(message), words); // without markup, but it has only the beginning
  if (parts.length === 1 && words.length) parts = splitAtWords(withFile(message), words);
  const body = parts.join('');
  const start = parts.length > 1 ? Math.max(0, parts[0].length - EXCERPT_LEAD) : 0;
  const end = start + EXCERPT_LENGTH;
  const excerpt = splitAtWords(body.slice(start, end), words).map((part, i) => i % 2 ? make('mark', {}, part) : part);
  return make('p', { dir: 'auto' }, start > 0 && '…', excerpt, body.length > end && '…');
}

/**
 * @param {Message} message
 * @param {string[]} words
 */
function drawHit(message, words) {
  const conversation = conversationOf(message);
  const place = isRoom(conversation) ? ` in ${conversation}` : isMe(message.from) ? ` to ${conversation}` : '';
  return make('li', {}, make('a', { className: 'row hit', href: toHash(conversation, message.id) },
    make('small', {},
      make('bdi', {}, authorText(message)), place, ` · ${formatDay(message.time)} `, timeElement(message.time)),
    drawExcerpt(message, words)));
}
