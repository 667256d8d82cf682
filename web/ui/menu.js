// What can be done with a message: its menu, and the choice of an emoji.

import { send } from '../api/outbox.js';
import { isEmoji } from '../lib/markup.js';
import { toHash } from '../lib/names.js';
import { load, save } from '../lib/storage.js';
import { authorText, isMe, isText, summaryOf } from '../model/message.js';
import { rightsIn, roomNamed } from '../model/rooms.js';
import { editMessage, replyTo } from './composer.js';
import {
  $, $all, button, confirmAction, field, form, iconButton, make, setChildren, showDialog, targetOf,
} from './dom.js';

/** @typedef {import('../model/rows.js').MessageRow} MessageRow */

const DEFAULT_REACTIONS = ['👍', '🙏', '🎉', '👀'];
/** The blocks of Unicode that have emoji, in the order of the picker: faces and hands first. */
const EMOJI_BLOCKS = [
  [0x1f600, 0x1f64f], [0x1f910, 0x1f92f], [0x1f440, 0x1f450], [0x2600, 0x27bf], [0x1f680, 0x1f6c5], [0x1f300, 0x1f3fa],
  [0x1f400, 0x1f43f], [0x1f451, 0x1f5ff], [0x1f7e0, 0x1f7eb], [0x1f930, 0x1f9af], [0x1f9b4, 0x1f9ff], [0x231a, 0x23f3],
];
/** The emoji that teams use most come first, and can be found by these words. */
const NAMED_EMOJI = Object.entries({
  '👍': '+1 thumbs up yes', '👎': '-1 thumbs down no', '✅': 'check mark done', '❌': 'x cross failed',
  '👀': 'eyes looking', '🙏': 'pray thanks please', '🎉': 'tada party', '🔥': 'fire',
  '🚀': 'rocket ship', '🚨': 'siren alarm', '⚠️': 'warning', '❤️': 'heart love',
  '😂': 'joy laugh', '🙂': 'smile', '😢': 'cry sad', '😱': 'scream',
  '😅': 'sweat', '🤔': 'thinking', '🤦': 'facepalm', '🤷': 'shrug',
  '👏': 'clap', '🙌': 'raised hands', '👋': 'wave hello', '👌': 'ok',
  '💪': 'muscle', '🤞': 'fingers crossed', '💯': '100', '❓': 'question',
  '⏳': 'hourglass wait', '🛑': 'stop', '🐛': 'bug', '🔧': 'wrench fix',
  '💡': 'bulb idea', '☕': 'coffee', '😴': 'sleep',
});
const MAX_QUOTED_LENGTH = 120;

/**
 * Returns an item that closes the menu, and then acts.
 * @param {string} label
 * @param {() => unknown} action
 */
export const menuItem = (label, action) => button(label, () => {
  $('#menu').hidePopover();
  return action();
});

/**
 * Fills the menu. The button that has been pressed shows it.
 * @param {MessageRow} row
 */
export function openMenu(row) {
  const { conversation } = row;
  const message = /** @type {Message} */ (row.message); // only a message with an ID has a menu
  const mayDelete = isText(message) && (isMe(message.from) || rightsIn(roomNamed(conversation)).moderates);
  const reactions = recentReactions().map(emoji => menuItem(emoji, () => toggleReaction(row, emoji)));
  reactions[0].autofocus = true;
  setChildren($('#menu'),
    make('p', { className: 'marks' }, reactions, iconButton('plus', 'Another emoji', () => reactWithAny(row))),
    menuItem('Reply', () => replyTo(message)),
    isMe(message.from) && isText(message) && menuItem('Edit', () => editMessage(message)),
    menuItem('Copy link', () => copyLink(toHash(conversation, message.id))),
    mayDelete && menuItem('Delete', () => confirmAndDelete(conversation, message)));
}

/** @param {string} hash */
function copyLink(hash) {
  const link = new URL(hash, location.href).href;
  if (navigator.clipboard) navigator.clipboard.writeText(link);
  else location.assign(link); // without TLS, browsers offer no clipboard, so the address bar gets the link
}

/**
 * @param {string} conversation
 * @param {Message} message
 */
async function confirmAndDelete(conversation, message) {
  const question = isMe(message.from) ? 'Delete your message?' : `Delete this message of ${authorText(message)}?`;
  const summary = summaryOf(message);
  const quoted = summary.length > MAX_QUOTED_LENGTH ? summary.slice(0, MAX_QUOTED_LENGTH) + '…' : summary;
  if (!await confirmAction(question, `“${quoted}” is deleted for everybody, for good.`, 'Delete')) return;
  send({ to: conversation, kind: 'redaction', body: '', attributes: { re: message.id, of: 'message' } });
}

/* Reactions */

/** @returns {string[]} */
const recentReactions = () => load('reactions') ?? DEFAULT_REACTIONS;

/**
 * @param {MessageRow} row
 * @param {string} emoji
 */
export function toggleReaction({ conversation, message, reactions }, emoji) {
  const ownId = reactions.find(reaction => reaction.emoji === emoji)?.ownId;
  // A deleted reaction leaves no trace, so the redaction must say what it was.
  if (ownId) send({ to: conversation, kind: 'redaction', body: '', attributes: { re: ownId, of: 'reaction' } });
  else send({ to: conversation, kind: 'reaction', body: emoji, attributes: { re: message.id ?? '' } });
}

/** @param {MessageRow} row */
async function reactWithAny(row) {
  $('#menu').hidePopover();
  const emoji = await pickEmoji();
  if (!emoji) return;
  save('reactions', [...new Set([emoji, ...recentReactions()])].slice(0, DEFAULT_REACTIONS.length));
  toggleReaction(row, emoji);
}

/**
 * Offers the simple emoji in a grid. The field takes all others, such as flags, from the system's keyboard.
 * @returns {Promise<string>} '' if the user has chosen none
 */
function pickEmoji() {
  const dialog = make('dialog', { className: 'sheet picker', ariaLabel: 'Choose an emoji' });
  const problem = make('p', { className: 'soft', role: 'status' });
  /** @param {Event} event */
  const oninput = event => {
    const typed = /** @type {HTMLInputElement} */ (event.target).value.trim();
    if (isEmoji(typed)) dialog.close(typed);
    else offer(typed.toLowerCase().replaceAll(':', ''));
  };
  const grid = make('div', { className: 'emoji', role: 'group', ariaLabel: 'Emoji', onkeydown: moveInGrid });
  /** @param {string} word */
  const offer = word => {
    const named = NAMED_EMOJI.filter(([, words]) => words.includes(word)).map(([emoji]) => emoji);
    const offered = word ? named : [...new Set([...named, ...simpleEmoji()])];
    setChildren(grid, offered.map((emoji, i) => button(emoji, () => dialog.close(emoji), { tabIndex: i ? -1 : 0 })));
    problem.textContent = offered.length ? '' : 'Only common emoji have names. Paste it, or look in the whole list.';
  };
  offer('');
  const searchField = field('Search, or paste any emoji', { oninput, autocomplete: 'off' });
  dialog.append(make('div', {}, form(() => grid.querySelector('button')?.click(), searchField, problem), grid));
  return showDialog(dialog);
}

/** Returns the emoji that are a single character. The browser knows them, so no table is needed. */
function simpleEmoji() {
  return EMOJI_BLOCKS
    .flatMap(([first, last]) => Array.from({ length: last - first + 1 }, (_, i) => String.fromCodePoint(first + i)))
    .filter(character => /\p{Emoji}/u.test(character))
    .map(emoji => /\p{Emoji_Presentation}/u.test(emoji) ? emoji : emoji + '\ufe0f'); // else it would look like text
}

/** @param {KeyboardEvent} event */
function moveInGrid(event) {
  const cells = $all('.picker .emoji button');
  const columns = cells.findIndex(cell => cell.offsetTop > cells[0].offsetTop);
  const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
  if (!step) return;
  event.preventDefault();
  cells[cells.indexOf(targetOf(event)) + step]?.focus();
}
