// Exports a conversation as Markdown: the same document as that of Go's internal/transcript and `parley history`.
// A node does not write it, because it holds no answer of that size for a client.

import { withFile } from './format.js';

/** @typedef {Message & {changes: Message[]}} Entry a message, with the later ones that change it */

// The kinds of messages that apply to an earlier message.
/** @type {Map<string | undefined, string>} */
const verbs = new Map([
  ['edit', 'edited'],
  ['reaction', 'reacted to'],
  ['redaction', 'deleted'],
  ['confirm', 'confirmed'],
  ['cancel', 'canceled'],
]);

/** @param {Message} message */
const verbOf = ({ kind, attributes }) =>
  kind === 'edit' && attributes?.alert === 'resolved' ? 'resolved' : verbs.get(kind);

/**
 * describeConfirmedAlerts returns a text such as "confirmed 8 alerts" for a confirmation that is not about one message.
 * @param {Message} message
 */
function describeConfirmedAlerts({ kind, body, attributes }) {
  if (kind !== 'confirm') return '';
  if (body?.endsWith(' alerts')) return body;
  return attributes?.re ? '' : 'confirmed an alert';
}

/**
 * toMarkdown returns the document, with times in UTC. Edits and reactions appear below their message, or on their own
 * if that is not included.
 * @param {string} title
 * @param {Message[]} messages of one conversation, oldest first and as they were sent
 */
export function toMarkdown(title, messages) {
  const { entries, byID } = collect(messages);
  const paragraphs = [`# ${escapeMarkdown(title)}`];
  if (!entries.length) paragraphs.push('No messages.');
  let day = '';
  for (const entry of entries) {
    if (dayOf(entry) !== day) {
      day = dayOf(entry);
      const weekday = new Date(entry.time).toLocaleDateString('en-GB', { weekday: 'long', timeZone: 'UTC' });
      paragraphs.push(`## ${weekday}, ${day} (UTC)`);
    }
    const urgent = entry.attributes?.urgent ? ' (urgent)' : '';
    paragraphs.push(heading(entry, byID.get(entry.attributes?.re), day) + urgent + quote(entry, ''));
    for (const change of entry.changes) paragraphs.push(describeChange(change, day));
  }
  return `${escapeUnsafe(paragraphs.join('\n\n'))}\n`;
}

/** @param {Message[]} messages */
function collect(messages) {
  /** @type {Entry[]} */
  const entries = [];
  /** @type {Map<string | undefined, Entry>} */
  const byID = new Map();
  for (const message of messages) {
    if (message.kind === 'edit' && !message.body) continue; // its message was deleted
    const subject = byID.get(message.attributes?.re);
    if (subject && verbs.has(message.kind) && !describeConfirmedAlerts(message)) {
      subject.changes.push(message);
      continue;
    }
    const entry = { ...message, changes: [] };
    entries.push(entry);
    if (entry.id) byID.set(entry.id, entry);
  }
  return { entries, byID };
}

/**
 * @param {Message} message
 * @param {Message | undefined} subject the message that it is about, if the document has it
 * @param {string} day
 */
function heading(message, subject, day) {
  const { re, 'deleted-by': deletedBy } = message.attributes ?? {};
  if (message.kind === 'missing') return 'Older messages are no longer kept.';
  const start = `${timeOf(message, day)} **${senderOf(message)}**`;
  if (message.kind === 'redacted') {
    return deletedBy ? `${start} (deleted by ${escapeMarkdown(deletedBy)})` : `${start} (deleted)`;
  }
  const confirmed = describeConfirmedAlerts(message);
  if (confirmed) return `${start} ${escapeMarkdown(confirmed)}`;
  if (subject) return `${start} replied to ${senderOf(subject)} (${timeOf(subject, day)})`;
  if (re) return `${start} ${verbOf(message) ?? 'replied to'} an earlier message`;
  return start;
}

/**
 * @param {Message} change
 * @param {string} day
 */
function describeChange(change, day) {
  const start = `- ${timeOf(change, day)} ${senderOf(change)}`;
  if (change.kind === 'reaction') return `${start} reacted: ${escapeMarkdown(change.body ?? '')}`;
  return `${start} ${verbOf(change)} this message${quote(change, '  ')}`;
}

/** @param {Message} message */
const dayOf = message => new Date(message.time).toISOString().slice(0, 10);

/**
 * timeOf formats the time of a message. It includes the date if that differs from the day of the current heading.
 * @param {Message} message
 * @param {string} day
 */
function timeOf(message, day) {
  const clock = new Date(message.time).toISOString().slice(11, 19);
  return dayOf(message) === day ? clock : `${dayOf(message)} ${clock}`;
}

/** @param {Message} message */
function senderOf(message) {
  const from = message.from || '(anonymous)';
  const bot = message.attributes?.name;
  if (!bot) return escapeMarkdown(from);
  return escapeMarkdown(from.startsWith('#') ? `(bot) ${bot.trim()}` : `${from} (${bot})`);
}

const lineEnd = /\r\n?|\n/g;
// HTML, images, link definitions, and links whose target is not HTTP.
const activeMarkdown = /<[^ \t\n\f\r]|!\[|\]:|\]\((?:[^h]|h[^t]|ht[^t]|htt[^p])/;

/**
 * quote returns the body of a message as a block quote, so that no text can pose as somebody else's message. A body
 * that could affect the rest of the document, or load something, is put in a code block.
 * @param {Message} message
 * @param {string} indent
 * @returns {string} lines that each begin with a line break
 */
function quote(message, indent) {
  const body = (message.kind === 'action' ? '/me ' : '') + withFile(message);
  if (!body || message.kind === 'confirm' || message.kind === 'cancel') return '';
  const isActive = activeMarkdown.test(body);
  const lines = (isActive ? inCodeBlock(body) : body).split(lineEnd);
  return lines.map(line => `\n${indent}> ${line}`).join(isActive ? '' : '  ');
}

/**
 * inCodeBlock encloses a text in fences that are longer than any in it.
 * @param {string} text
 */
function inCodeBlock(text) {
  const longest = [...text.matchAll(/`+/g)].reduce((length, [run]) => Math.max(length, run.length), 2);
  const fence = '`'.repeat(longest + 1);
  return `${fence}\n${text}\n${fence}`;
}

/**
 * escapeMarkdown joins a text into one line, and escapes the characters that are special in Markdown.
 * @param {string} text
 */
const escapeMarkdown = text => text.replace(lineEnd, ' ').replace(/[\\`*_~<&[\]]/g, '\\$&');

const unsafeCharacters = /(?![\n\t])[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_C}\u200b\ufeff\u2060-\u206f\ufff9-\ufffb\u{e0001}]/gu;

/**
 * escapeUnsafe writes Go's escapes for what could control a terminal or hide text, like cli.IsUnsafe.
 * @param {string} text
 */
function escapeUnsafe(text) {
  return text.replace(unsafeCharacters, character => {
    const code = character.codePointAt(0) ?? 0;
    const hex = code.toString(16);
    if (code < 0x80) return `\\x${hex.padStart(2, '0')}`;
    return code > 0xffff ? `\\U${hex.padStart(8, '0')}` : `\\u${hex.padStart(4, '0')}`;
  });
}
