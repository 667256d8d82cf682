// The list of the user's rooms and people.

import { isRoom, titleOf, toHash, toName } from '../lib/names.js';
import { foldText } from '../lib/search.js';
import { save } from '../lib/storage.js';
import {
  allConversations, conversationsChanged, markAllRead, mentionToOpen, needsAttention, nextUnread, shownUnread,
} from '../model/conversations.js';
import { authorText, isMe, summaryOf } from '../model/message.js';
import { copyList, OFFLINE_AFTER_MS, offlineList } from '../model/offline.js';
import { isOnline, presenceChanged } from '../model/presence.js';
import { prefers, profileChanged } from '../model/profile.js';
import { createRoom, leaveRoom, loadRoom, roomNamed } from '../model/rooms.js';
import { urgentChanged, urgentForMe } from '../model/urgent.js';
import { $, $all, $input, beforePaint, classes, confirmAction, drawRows, make, onSubmit, spoken } from './dom.js';
import { goToConversation, navigate } from './router.js';

const MAX_COUNT = 99;
const MAX_PREVIEW_LENGTH = 200;

const searchInput = $input('#find');
/** The name of the open conversation. */
let current = '';

export function initList() {
  conversationsChanged.listen(drawList);
  profileChanged.listen(drawList);
  presenceChanged.listen(drawList);
  urgentChanged.listen(drawList);
  setTimeout(drawList, OFFLINE_AFTER_MS);

  $('#read').onclick = markAllRead;
  $('#next').onclick = $('#mention').onclick = goToNextUnread;
  addEventListener('keydown', event => {
    if (event.key !== 'ArrowDown' || !event.altKey || !event.shiftKey) return;
    event.preventDefault();
    goToNextUnread();
  });
  $('.list').addEventListener('keydown', moveFocus);

  const startForm = /** @type {HTMLFormElement} */ ($('#start form'));
  startForm.onsubmit = onSubmit(async ({ room, inviteOnly }) => {
    const name = toName(room).replace(/^#?/, '#');
    await createRoom(name, { inviteOnly: Boolean(inviteOnly) });
    $('#start').hidePopover();
    startForm.reset();
    goToConversation(name);
  });
}

/** @param {string} name */
export function showInList(name) {
  current = name;
  drawList();
}

/**
 * Leaves a room. It asks first if the user could not simply join again.
 * @param {string} name
 */
export async function confirmAndLeave(name) {
  if (!roomNamed(name)) await loadRoom(name);
  const { inviteOnly, hidden } = roomNamed(name)?.settings ?? {};
  const consequence = inviteOnly ? 'To read it again, you will need a new invitation.'
    : 'The room is hidden. To come back, you must remember its name.';
  if ((inviteOnly || hidden) && !await confirmAction(`Leave ${name}?`, consequence, 'Leave')) return;
  await leaveRoom(name);
  if (name !== current) return;
  save('open', null);
  navigate('/');
}

async function goToNextUnread() {
  const next = await nextUnread(current);
  if (next) goToConversation(next.name, mentionToOpen(next));
}

/**
 * The arrow keys go through the rows, and above the first one to the search field.
 * @param {KeyboardEvent} event
 */
function moveFocus(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || event.altKey) return;
  event.preventDefault();
  const rows = visibleRows();
  (rows[rows.findIndex(row => row === document.activeElement) + step] ?? searchInput).focus();
}

export const visibleRows = () => $all('.list .row:not([hidden])');

export const drawList = beforePaint(() => {
  const loaded = allConversations();
  if (loaded.length) copyList(loaded);
  const query = toName(searchInput.value);
  const shown = (loaded.length ? loaded : offlineList()).filter(({ name }) => !query || isFoundBy(query, name));
  const sections = Map.groupBy(shown, sectionOf);
  for (const id of ['favourites', 'mine', 'rooms', 'muted']) {
    drawRows($('#' + id), sections.get(id)?.map(toRow) ?? [], drawRow);
  }
  $('#browse').hidden = Boolean(query);
  $('#read').hidden = Boolean(query) || !loaded.some(shownUnread);
  $('#next').hidden = Boolean(query) || !loaded.some(one => one.name === current ? one.mentioned : shownUnread(one));
  const waiting = loaded.filter(needsAttention).length;
  // On a phone, the open conversation hides the list.
  $('#elsewhere').textContent = String(loaded.filter(one => one.name !== current && needsAttention(one)).length || '');
  const prefix = urgentForMe().length ? 'URGENT · ' : waiting ? `(${waiting}) ` : '';
  document.title = prefix + (current ? `${current} · ` : '') + 'Parley';
});

/**
 * Reports whether the list shows a conversation during a search. @ finds only people, and # alone lists all rooms
 * elsewhere.
 * @param {string} query
 * @param {string} name
 */
function isFoundBy(query, name) {
  if (query === '#' || query.startsWith('@') && isRoom(name)) return false;
  return foldText(name).includes(foldText(query.replace(/^@/, '')));
}

/**
 * Returns the id of the list in index.html in which a conversation stands.
 * @param {Conversation} conversation
 * @returns {string}
 */
function sectionOf(conversation) {
  if (prefers('favourite', conversation.name)) return 'favourites';
  if (needsAttention(conversation)) return 'mine';
  return prefers('muted', conversation.name) ? 'muted' : 'rooms';
}

/** @param {Conversation} conversation */
const toRow = conversation => ({
  key: conversation.name,
  preview: conversation.last ? previewOf(conversation.last).slice(0, MAX_PREVIEW_LENGTH) : '',
  unread: Math.min(shownUnread(conversation), MAX_COUNT + 1),
  forMe: needsAttention(conversation),
  isCurrent: conversation.name === current,
  online: isOnline(conversation.name),
});

/** @param {Message} message */
function previewOf(message) {
  const summary = summaryOf(message);
  if (message.kind === 'redacted') return summary;
  if (message.kind === 'action') return `${message.from} ${summary}`;
  const author = isMe(message.from) ? 'You' : isRoom(message.to) ? authorText(message) : '';
  return author ? `\u2068${author}\u2069: ${summary}` : summary; // the isolates keep an Arabic name in its place
}

/** @param {ReturnType<typeof toRow>} row */
function drawRow({ key: name, preview, unread, forMe, isCurrent, online }) {
  const className = classes({ row: true, new: unread });
  return make('li', {}, make('a', { className, href: toHash(name), ariaCurrent: isCurrent ? 'page' : null },
    nameWithSigil(name, online),
    make('span', { className: 'last' }, preview),
    unread > 0 && make('b', { className: classes({ count: true, you: forMe }) },
      spoken(forMe ? 'new for you: ' : 'new messages: '),
      unread > MAX_COUNT ? `${MAX_COUNT}+` : unread)));
}

/**
 * @param {string} name
 * @param {boolean} online
 */
export const nameWithSigil = (name, online) =>
  [sigil(name, online), make('span', { className: 'name' }, make('bdi', {}, titleOf(name)))];

/**
 * Returns the sign before a name: # for a room, and for a person a dot that is filled while they are online.
 * @param {string} name
 * @param {boolean} online
 */
export function sigil(name, online) {
  if (isRoom(name)) return make('i', { className: 'sigil' }, '#');
  return make('i', { className: classes({ sigil: true, online }), role: 'img', ariaLabel: online ? 'online' : 'away' });
}
