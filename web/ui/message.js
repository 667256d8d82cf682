// One message in the log.

import { cancelUpload, discard, resend } from '../api/outbox.js';
import { isLog, parse, withMentions } from '../lib/markup.js';
import { toHash } from '../lib/names.js';
import { authorOf, isMe, summaryOf } from '../model/message.js';
import { openTimeline } from '../model/timeline.js';
import { confirmAlerts, confirmUrgent } from '../model/urgent.js';
import { prefill } from './composer.js';
import { $, $all, button, classes, disclosure, icon, iconButton, make, spoken, targetOf, timeElement } from './dom.js';
import { drawFile } from './files.js';
import { guardedButton } from './guard.js';
import { openMenu, toggleReaction } from './menu.js';

/** @typedef {import('../model/rows.js').MessageRow} MessageRow */

/** Longer texts are folded. */
const MAX_LINES = 10;
const MAX_LENGTH = 1500;
const STATE_LABELS = { kept: 'Kept', sending: 'Sending', waiting: 'Waiting' };

/** @type {Set<string>} the keys of the long messages that the user has unfolded */
const unfolded = new Set();

/** @param {MessageRow} row */
export function drawMessage(row) {
  const { message, entry, conversation } = row;
  const { id, kind, attributes = {} } = message;
  const className = classes({
    msg: true,
    more: row.continues,
    mine: isMe(message.from),
    tome: row.mentionsMe,
    aim: row.isTarget,
    sending: row.state !== 'kept',
    act: kind === 'action',
    deleted: kind === 'redacted',
    paging: row.urgency?.open,
    confirmed: row.urgency?.confirmed,
    system: attributes.system,
    bot: Boolean(authorOf(message).remark),
    firing: attributes.alert === 'firing',
    resolved: attributes.alert === 'resolved',
  });
  return make('li', { className },
    kind !== 'action' && drawAuthor(message),
    make('div', { className: 'text' },
      attributes.re && drawRepliedTo(row, attributes.re),
      drawAlertLabel(message),
      foldIfLong(row, drawBody(row)),
      drawFile(conversation, message, entry),
      entry?.uploading && button('Cancel', () => cancelUpload(entry.key), { className: 'cancel' }),
      id && attributes.edited && drawEdited(conversation, id),
      row.urgency && drawUrgency(row, row.urgency),
      entry?.failure && drawFailure(entry),
      row.reactions.length > 0 && drawReactions(row)),
    make('div', { className: 'when' },
      row.showsState && drawState(row.state),
      message.time && make('a', { href: toHash(conversation, id) }, timeElement(message.time)),
      id && conversation && iconButton('dots', 'Reply, react and more', () => openMenu(row), {
        className: 'icon do', popovertarget: 'menu',
      })));
}

/** @param {Draft} message */
function drawAuthor(message) {
  const { name, remark } = authorOf(message);
  return make('b', { className: 'who' }, make('bdi', {}, name), remark && [' ', make('bdi', {}, remark)]);
}

/**
 * A colour must not stand alone. Most senders have the word in their text, but a resolve can keep the old one.
 * A post that was green from the start, such as that of a deployment, has resolved nothing.
 * @param {Draft} message
 */
function drawAlertLabel({ body = '', attributes }) {
  const label = attributes?.alert === 'firing' && !/\bfiring\b/i.test(body) && 'Firing' ||
    attributes?.alert === 'resolved' && attributes.edited && !/^\W*resolved\b/i.test(body) && 'Resolved';
  return label && make('p', { className: 'alert' }, label);
}

/**
 * @param {MessageRow} row
 * @param {string} id
 */
function drawRepliedTo({ conversation, repliedTo }, id) {
  return make('a', { className: 're', href: toHash(conversation, id) },
    icon('re'),
    spoken('Reply to '),
    repliedTo ? [make('b', {}, repliedTo.author), ' ', repliedTo.summary] : 'an earlier message');
}

/**
 * Two of the three dots are joined once a majority has the message.
 * @param {MessageRow['state']} state
 */
const drawState = state => make('button', { className: 'kept', popovertarget: 'promise' },
  make('span', { className: 'trio', ariaHidden: true }, make('i'), make('i'), make('i')),
  make('span', {}, STATE_LABELS[state]));

/**
 * Says that a message was edited, and on request what it said at first.
 * @param {string} conversation
 * @param {string} id
 */
function drawEdited(conversation, id) {
  const text = make('p');
  const ontoggle = async () => {
    const first = await openTimeline(conversation).fetchFirstText(id);
    text.textContent = first === undefined ? 'The first text is no longer kept.' : `At first: ${first}`;
  };
  return disclosure('edited', text, { className: 'edited', ontoggle });
}

/**
 * @param {MessageRow} row
 * @param {import('../model/rows.js').Urgency} urgency
 */
function drawUrgency({ conversation, message: { id = '', from } }, { open, text, confirmable, confirming, selection }) {
  const confirm = () =>
    selection ? confirmAlerts(id, { room: conversation, selection }) : confirmUrgent(conversation, id);
  const action = () =>
    isMe(from) ? guardedButton(id, 'Cancel it', confirm) : guardedButton(id, 'Confirm', confirm, { className: 'go' });
  return make('div', { className: 'urgent' },
    make('p', {}, make('b', {}, open ? 'Urgent, not confirmed yet.' : 'Urgent.'), ' ', text),
    confirmable && (confirming ? make('p', {}, isMe(from) ? 'Canceling…' : 'Confirming…') : action()));
}

/** @param {import('../api/outbox.js').OutboxEntry} entry */
function drawFailure({ key, failure, kind, file, body = '' }) {
  const change = () => {
    discard(key);
    prefill(body);
  };
  return make('p', { className: 'wrong' }, failure, ' ',
    button('Send again', () => resend(key)), ' ',
    !kind && !file && button('Change', change), ' ',
    button('Remove', () => discard(key)));
}

/** @param {MessageRow} row */
const drawReactions = row => make('ul', { className: 'marks', ariaLabel: 'Reactions' },
  row.reactions.map(({ emoji, count, ownId }) => make('li', {},
    button([emoji, ' ', make('span', {}, count)], () => toggleReaction(row, emoji), { ariaPressed: Boolean(ownId) }))));

/**
 * @param {MessageRow} row
 * @param {HTMLElement[]} body
 */
function foldIfLong({ key, message }, body) {
  const text = message.body ?? '';
  const lines = text.trim().split('\n').filter(line => !/^```\w*$/.test(line)).length;
  if (lines <= MAX_LINES && text.length < MAX_LENGTH) return body;
  const content = make('div', { className: 'long' }, body);
  const showState = () => {
    toggle.ariaExpanded = String(unfolded.has(key));
    toggle.ariaLabel = unfolded.has(key) ? 'Show less' : lines > MAX_LINES ? `Show all ${lines} lines` : 'Show all';
  };
  const toggle = button('', () => {
    const { top } = content.getBoundingClientRect();
    if (!unfolded.delete(key)) unfolded.add(key);
    showState();
    if (unfolded.has(key)) $('.log').scrollTop += content.getBoundingClientRect().top - top; // the log grows upwards
    else toggle.scrollIntoView({ block: 'nearest' });
  });
  showState();
  return [content, toggle];
}

/* The text */

/** @param {MessageRow} row */
function drawBody({ message, mentionsMe }) {
  const { kind, from, body = '', attributes } = message;
  if (kind === 'redacted') return [make('p', {}, summaryOf(message))];
  if (kind === 'redaction') return [make('p', {}, 'Deleting a message')]; // it is shown only if it has failed
  const blocks = isLog(body)
    ? [make('pre', {}, make('code', {}, body))]
    : withMentions(parse(body), attributes?.mentions).map(block => drawBlock(block, mentionsMe));
  if (kind !== 'action') return blocks;
  if (!blocks[0]?.matches('p')) blocks.unshift(make('p', { dir: 'auto' }));
  blocks[0].prepend(make('b', {}, make('bdi', {}, from)), ' ');
  return blocks;
}

/**
 * Records the marks that were typed around an element, for copyAsTyped.
 * @param {HTMLElement} element
 * @param {string} open
 */
function withMarks(element, open, close = '') {
  Object.assign(element.dataset, { open, close });
  return element;
}

/**
 * @param {import('../lib/markup.js').Block} block
 * @param {boolean} mentionsMe
 */
function drawBlock(block, mentionsMe) {
  if (block.type === 'code') return withMarks(make('pre', {}, make('code', {}, block.text)), block.open, block.close);
  if (block.type === 'paragraph') return make('p', { dir: 'auto' }, drawInlines(block.inlines, mentionsMe));
  const tag = /** @type {const} */ ({ quote: 'blockquote', bullets: 'ul', numbers: 'ol' })[block.type];
  return make(tag, { dir: 'auto' }, block.items.map(({ marker, inlines }) => {
    const properties = tag === 'ol' ? { value: parseInt(marker) } : {};
    return withMarks(make(tag === 'blockquote' ? 'p' : 'li', properties, drawInlines(inlines, mentionsMe)), marker);
  }));
}

/**
 * @param {import('../lib/markup.js').Inline[]} inlines
 * @param {boolean} mentionsMe
 * @returns {(HTMLElement | string)[]}
 */
function drawInlines(inlines, mentionsMe) {
  return inlines.map(inline => {
    switch (inline.type) {
      case 'text':
        return inline.text;
      case 'code':
        return withMarks(make('code', {}, inline.text), '`', '`');
      case 'room':
        return drawRoom(inline.text);
      case 'mention':
        return drawMention(inline, mentionsMe);
      case 'link': {
        const properties = { href: inline.url, title: inline.url, target: '_blank', rel: 'noopener noreferrer' };
        return withMarks(make('a', properties, inline.text), inline.open, inline.close);
      }
      default: {
        const tag = /** @type {const} */ ({ strong: 'strong', emphasis: 'em', strike: 's' })[inline.type];
        return withMarks(make(tag, {}, drawInlines(inline.inlines, mentionsMe)), inline.mark, inline.mark);
      }
    }
  });
}

/**
 * Links to a room. #123 is a ticket.
 * @param {string} name
 */
const drawRoom = name => /^#\p{L}/u.test(name) ? make('a', { href: toHash(name) }, name) : name;

/**
 * Marks a mention that has worked. One that has failed stays ordinary text.
 * @param {{text: string, user: string}} mention
 * @param {boolean} mentionsMe
 */
function drawMention({ text, user }, mentionsMe) {
  const meansMe = mentionsMe && (user === 'all' || isMe(user));
  const title = user === 'all' ? 'Mentions everybody' : `Mentions ${user}`;
  return make(meansMe ? 'mark' : 'span', { className: 'mention', title }, text);
}

/**
 * Copies messages as they were typed. A part of some code is copied without marks, for the shell.
 * @param {Event} event
 */
export function copyAsTyped(event) {
  const selection = getSelection();
  const selected = String(selection).trim();
  if (!selection || !selected || !targetOf(event).closest?.('.log')) return;
  const range = selection.getRangeAt(0).cloneRange();
  let around = range.startContainer.parentElement;
  if (around?.closest('code')?.textContent?.includes(selected)) return;
  // An element whose whole text is selected is copied with its marks.
  while (around?.closest('.text') && around.textContent?.trim() === selected) {
    range.selectNode(around);
    around = around.parentElement;
  }
  const copy = range.cloneContents();
  for (const element of $all('button, .sr, .edited, .more .who', copy)) element.remove();
  for (const element of $all('[data-open]', copy).filter(element => element.textContent)) {
    element.prepend(element.dataset.open ?? '');
    element.append(element.dataset.close ?? '');
  }
  for (const element of $all('p, li, pre, .who, .re', copy)) element.append('\n');
  /** @type {ClipboardEvent} */ (event).clipboardData?.setData('text/plain', copy.textContent?.trimEnd() ?? '');
  event.preventDefault();
}
