// The field in which the user writes: drafts, replies and edits, commands, files, and the hints below it.

import { displayNameOf } from '../api/account.js';
import { call, login, majorityRegained } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { send } from '../api/outbox.js';
import { coalesce, throttle } from '../lib/async.js';
import { formatSize, listOf, sentence } from '../lib/format.js';
import { fence, looksLikeCode, mentionsIn } from '../lib/markup.js';
import { isRoom } from '../lib/names.js';
import { load, save } from '../lib/storage.js';
import { ready } from '../model/conversations.js';
import { authorText, isMe, summaryOf } from '../model/message.js';
import { presenceChanged, refreshPresence, typistsIn } from '../model/presence.js';
import { prefers, setPreference } from '../model/profile.js';
import {
  changeSettings, invite, joinOrCreateRoom, mentionedOutsiders, namesStartingWith, rightsIn, Role, roomNamed,
} from '../model/rooms.js';
import { needsSecondLook, previewReport } from '../model/urgent.js';
import { makeCombobox, suggestNames } from './combobox.js';
import { $, $input, button, make, onSubmit, setChildren, usesTouch } from './dom.js';
import { loadImage } from './files.js';
import { confirmAndLeave } from './list.js';
import { goToConversation } from './router.js';

/** How often the others are told that the user is still typing. */
const TYPING_INTERVAL_MS = 3000;
const PREVIEW_DELAY_MS = 300;
const MAX_NAMED_TYPISTS = 3;
/** A text that goes as a file leaves this much of its beginning in the message. */
const EXCERPT_LENGTH = 600;
const EXCERPT_LINES = 6;

const input = $input('#text');
const urgentButton = $('#urgent');

/** The name of the open conversation. */
let conversation = '';
/** @typedef {{message: Message, isEdit: boolean}} Subject what the next message replies to, or replaces */
/** @type {Subject | undefined} */
let subject;
/** The cluster's limits, in bytes. */
let maxBody = Infinity;
let maxFile = Infinity;

export function initComposer() {
  makeCombobox(input, $('#commands'), suggest);
  const reportTyping = throttle(TYPING_INTERVAL_MS, () => refreshPresence(conversation, { typing: true }));
  input.addEventListener('input', () => {
    noteChange();
    if (isUrgent()) drawPreviewSoon();
    if (input.value && !input.value.startsWith('/')) reportTyping();
  });
  input.addEventListener('keydown', event => {
    if (event.key === 'Escape') setSubject(undefined);
    if (event.key !== 'Enter' || event.shiftKey || event.isComposing || usesTouch()) return;
    event.preventDefault();
    input.form?.requestSubmit();
  });
  input.addEventListener('paste', pasteCode);
  $('#write').onsubmit = onSubmit(submit);
  $('#reply button').onclick = () => setSubject(undefined);
  $('.skip').onclick = event => {
    event.preventDefault(); // the URL's fragment names the conversation
    input.focus();
  };
  urgentButton.onclick = () => {
    setUrgent(!isUrgent());
    input.focus();
  };
  presenceChanged.listen(drawTypists);
  majorityRegained.listen(() => setUrgent(isUrgent())); // the preview was refused
  initAttachments();
  ready.then(loadLimits);
}

async function loadLimits() {
  const policy = await call('GetPolicy');
  maxBody = policy.maxBodyBytes;
  maxFile = policy.maxFileBytes ?? 0;
  $('#attach').hidden = !maxFile;
  drawLimit();
}

/** @param {string} name */
export function showComposer(name) {
  conversation = name;
  subject = undefined;
  input.value = load('draft.' + name) ?? '';
  input.placeholder = input.ariaLabel = `Write to ${name}`;
  $('#write label').textContent = login.user;
  setSubject(undefined);
  setUrgent(false);
  drawAttachments();
  drawTypists();
}

/** On a phone, the keyboard would cover the messages. */
export const focusComposer = () => usesTouch() || input.focus();

/** @param {import('./dom.js').Child[]} content */
export const showHint = (...content) => setChildren($('#hint'), content);

/**
 * Puts a text before the draft.
 * @param {string} text
 */
export function prefill(text) {
  input.value = text + input.value;
  input.focus();
  input.dispatchEvent(new Event('input'));
}

/** @param {Message} message */
export const replyTo = message => setSubject({ message, isEdit: false });

/**
 * Puts the text of a message into the field. The draft comes back afterwards.
 * @param {Message} message
 */
export const editMessage = message => setSubject({ message, isEdit: true });

/** @param {Subject | undefined} next */
function setSubject(next) {
  if (next?.isEdit) input.value = next.message.body ?? '';
  else if (subject?.isEdit) input.value = load('draft.' + conversation) ?? '';
  subject = next;
  noteChange();
  $('#reply').hidden = !next;
  if (!next) return;
  const label = next.isEdit ? 'Editing' : authorText(next.message);
  setChildren($('#reply .re'), make('b', {}, label), ' ', summaryOf(next.message));
  input.focus();
}

function noteChange() {
  if (!subject?.isEdit) save('draft.' + conversation, input.value || null);
  if (!CSS.supports('field-sizing', 'content')) {
    input.style.height = 'auto';
    if (input.scrollHeight) input.style.height = `${input.scrollHeight}px`;
  }
  drawLimit();
}

const textBytes = () => new TextEncoder().encode(input.value.trim()).length;

/** A text over the limit goes as a file, but an edit or a command cannot. */
const isTooLong = () =>
  textBytes() > maxBody && (subject?.isEdit || textBytes() > maxFile || Boolean(parseCommand(input.value.trim())));

function drawLimit() {
  const bytes = textBytes();
  $('#limit').textContent = bytes <= maxBody ? '' :
    `This text has ${bytes.toLocaleString('en')} bytes, and a message can have ${maxBody.toLocaleString('en')}. ` +
    (isTooLong() ? 'Shorten it, or send it in parts.' : 'It will be sent as a file.');
}

function drawTypists() {
  const names = typistsIn(conversation);
  const who = names.length > MAX_NAMED_TYPISTS ? 'Several people' : listOf(names);
  $('#typists').textContent = who && `${who} ${names.length === 1 ? 'is' : 'are'} typing`;
}

const isUrgent = () => urgentButton.ariaPressed === 'true';

/** @param {boolean} urgent */
function setUrgent(urgent) {
  urgentButton.ariaPressed = String(urgent);
  showHint('');
  previewedFor = undefined;
  drawPreview();
}

/** @type {string | undefined} the conversation and the names for which the preview was asked */
let previewedFor;
const drawPreviewSoon = coalesce(PREVIEW_DELAY_MS, drawPreview);

/** Says whom an urgent message would reach, before it is sent. */
async function drawPreview() {
  const preview = $('#preview');
  preview.hidden = !isUrgent();
  if (!isUrgent()) return preview.replaceChildren();
  const question = JSON.stringify([conversation, mentionsIn(input.value)]);
  if (question === previewedFor) return;
  previewedFor = question;
  preview.textContent ||= 'Asking who can be reached…';
  const report = await previewReport(conversation, input.value)
    .catch(error => ({ text: sentence(asRefusal(error).message) }));
  if (question !== previewedFor) return;
  preview.classList.toggle('failing', needsSecondLook(report));
  setChildren(preview, make('b', {}, 'Urgent.'), ' ', report.text);
}

/** @param {string} text */
const endsInCodeBlock = text => text.split('```').length % 2 === 0;

/**
 * Makes a code block of pasted text whose columns or marks would otherwise be lost.
 * @param {ClipboardEvent} event
 */
function pasteCode(event) {
  const text = event.clipboardData?.getData('text/plain').replace(/\r\n?/g, '\n') ?? '';
  const start = input.selectionStart ?? 0;
  const before = input.value.slice(0, start);
  const after = input.value.slice(input.selectionEnd ?? 0);
  const goesAsFile = new Blob([text]).size > maxBody;
  if (endsInCodeBlock(before) || goesAsFile || !looksLikeCode(text)) return;
  event.preventDefault();
  // Two steps, so that Undo leaves the text as it was pasted. Only execCommand keeps the undo history.
  input.focus();
  document.execCommand('insertText', false, text);
  input.setSelectionRange(start, start + text.length);
  const block = (/(^|\n)$/.test(before) ? '' : '\n') + fence(text) + (after.startsWith('\n') ? '' : '\n');
  document.execCommand('insertText', false, block);
  showHint('Pasted as code. Undo makes it plain text.');
}

/* Sending */

async function submit() {
  if (filesBeingRead.size) {
    const before = conversation;
    await Promise.all(filesBeingRead);
    if (conversation !== before) return; // the text and its files stay as a draft
  }
  const text = input.value.trim();
  if (isTooLong() || !text && (subject?.isEdit || !attachments().length)) return;
  if (subject?.isEdit) {
    const { id, body } = subject.message;
    if (text !== body) send({ to: conversation, kind: 'edit', body: text, attributes: { re: id } });
    return setSubject(undefined);
  }
  const parsed = parseCommand(text);
  const command = commands.find(({ name }) => name === parsed?.name);
  if (parsed && !command) return showHint(`There is no command /${parsed.name}. To send the text, begin with //.`);
  showHint('');
  input.value = '';
  noteChange();
  try {
    if (command) await command.run(parsed?.argument ?? '');
    else sendWithAttachments(closeFence(text.replace(/^\/\//, '/')));
  } catch (error) {
    showHint(sentence(asRefusal(error).message));
    input.value ||= text;
  }
}

/**
 * In other chats, a code block that is left open runs to the end.
 * @param {string} text
 */
function closeFence(text) {
  const isOpen = endsInCodeBlock(text) && /(^|\n)```\w*\n(?![^]*```)/.test(text);
  return isOpen ? text + '\n```' : text;
}

/**
 * Sends one message for each file, the first one with the text. A text over the limit becomes a file, too.
 * @param {string} text
 */
function sendWithAttachments(text) {
  const files = [...attachments()];
  let body = text;
  if (new Blob([text]).size > maxBody) {
    files.unshift(new File([text], 'text.txt', { type: 'text/plain' }));
    const excerpt = text.slice(0, Math.min(EXCERPT_LENGTH, maxBody / 4)).split('\n', EXCERPT_LINES).join('\n');
    body = excerpt.toWellFormed() + ' …';
  }
  setAttachments(conversation, []);
  sendMessage({ body }, files[0]);
  for (const file of files.slice(1)) send({ to: conversation, body: '' }, file);
}

/**
 * @param {Draft & {body: string}} draft
 * @param {File} [file]
 */
function sendMessage(draft, file) {
  /** @type {Attributes} */
  const attributes = {};
  if (subject) attributes.re = subject.message.id;
  const urgent = isUrgent();
  if (urgent) attributes.urgent = 'true';
  send({ ...draft, to: conversation, attributes }, file);
  setUrgent(false);
  setSubject(undefined);
  if (login.password && !urgent) offerPassword();
  offerInvitation(conversation, draft.body, urgent);
}

/** Only this browser can use a name until its user has chosen a password. The reminder comes and goes. */
function offerPassword() {
  const sent = (load('sent') ?? 0) + 1;
  save('sent', sent);
  if (sent < 3 || sent % 50 >= 10) return;
  showHint('Your name works only in this browser. ', button('Choose a password', () => $('.me').click()));
}

/**
 * Says that a mention has reached nobody, because that user is not in the room.
 * @param {string} room
 * @param {string} text
 * @param {boolean} urgent such a message reaches invited users, too
 */
async function offerInvitation(room, text, urgent) {
  const isInvited = (/** @type {string} */ name) =>
    roomNamed(room)?.members.some(({ user, role }) => user === name && role === Role.invited);
  const outsiders = (await mentionedOutsiders(room, text)).filter(name => !(urgent && isInvited(name)));
  if (!outsiders.length || room !== conversation) return;
  const inviteThem = async () => showHint(await invite(room, outsiders.join(' ')));
  showHint(
    `${listOf(outsiders)} ${outsiders.length === 1 ? 'is' : 'are'} not in this room. `,
    rightsIn(roomNamed(room)).manages ? button('Invite?', inviteThem) : 'A moderator can invite people.');
}

/* Commands */

/** @type {{name: string, example: string, help: string, run: (argument: string) => unknown}[]} */
const commands = [
  { name: 'me', example: 'waves', help: 'says what you do', run: body => sendMessage({ kind: 'action', body }) },
  { name: 'join', example: '#db', help: 'joins or starts it', run: joinAndOpen },
  { name: 'leave', example: '', help: 'leaves this room', run: () => confirmAndLeave(conversation) },
  { name: 'invite', example: 'Ann Ben', help: 'invites them', run: inviteHere },
  { name: 'mute', example: '', help: 'mutes or unmutes', run: toggleMute },
  { name: 'topic', example: 'Disks', help: 'sets the topic', run: topic => changeSettings(conversation, { topic }) },
];

/** @param {string} text */
function parseCommand(text) {
  const match = /^\/([a-z]+)(?:\s+([^]*))?$/.exec(text);
  return match ? { name: match[1], argument: match[2] ?? '' } : undefined;
}

/**
 * As in the terminal, /join also starts a room, and opens the direct messages with a person.
 * @param {string} name
 */
async function joinAndOpen(name) {
  if (isRoom(name)) await joinOrCreateRoom(name);
  goToConversation(await displayNameOf(name.replace(/^@/, '')));
}

/** @param {string} names */
async function inviteHere(names) {
  showHint(await invite(conversation, names));
}

function toggleMute() {
  return setPreference('muted', conversation, !prefers('muted', conversation));
}

/**
 * @param {string} word
 * @param {string} before
 * @returns {Promise<import('./combobox.js').Suggestion[]>}
 */
async function suggest(word, before) {
  if (!before && word.startsWith('/')) {
    return commands
      .filter(({ name }) => name.startsWith(word.slice(1)))
      .map(({ name, example, help }) => ({ word: '/' + name, remark: `${example} – ${help}` }));
  }
  if (word === '@all' || word === '@here') return [];
  if (word.startsWith('@')) return suggestNames(await namesStartingWith(word.slice(1)), '@');
  if (before.startsWith('/invite ')) {
    showHint('Choose or type names, then send.');
    return suggestNames((await namesStartingWith(word)).filter(name => !isMe(name) && !before.includes(` ${name} `)));
  }
  const joins = before === '/join ';
  if (!isRoom(word) && !(joins && word)) return [];
  const names = await namesStartingWith(word);
  const isNewRoom = joins && /^#./.test(word) && names[0]?.length !== word.length;
  return [...isNewRoom ? [{ word, remark: '– a new room' }] : [], ...suggestNames(names)];
}

/* Attachments */

/** @type {Map<string, File[]>} the files that go with the next message, by conversation */
const attachmentsIn = new Map();
/** @type {Set<Promise<void>>} */
const filesBeingRead = new Set();

const attachments = () => attachmentsIn.get(conversation) ?? [];

function initAttachments() {
  const chooser = $input('#files');
  $('#attach').onclick = () => chooser.click();
  chooser.onchange = () => {
    attachAll(chooser.files);
    chooser.value = '';
  };
  /**
   * @param {Event} event
   * @param {DataTransfer | null} data
   */
  const takeFiles = (event, data) => {
    // Office programs add an image of the text that was copied.
    if (!data?.types.includes('Files') || data.types.includes('text/rtf')) return;
    event.preventDefault();
    if (conversation) attachAll(data.files);
  };
  addEventListener('paste', event => takeFiles(event, /** @type {ClipboardEvent} */ (event).clipboardData));
  addEventListener('dragover', event => takeFiles(event, event.dataTransfer));
  addEventListener('drop', event => takeFiles(event, event.dataTransfer));
}

/** @param {FileList | null} files */
function attachAll(files) {
  if (!files?.length) return;
  const name = conversation;
  const reading = Promise.all([...files].map(readFile)).then(copies => {
    filesBeingRead.delete(reading);
    setAttachments(name, [...attachmentsIn.get(name) ?? [], ...copies.flatMap(copy => copy ?? [])]);
  });
  filesBeingRead.add(reading);
  input.focus();
}

/**
 * Returns a copy of a file as it is now. Browsers refuse to read a file that has changed since it was
 * chosen, and a log grows all the time.
 * @param {File} file
 */
async function readFile(file) {
  if (file.size > maxFile) {
    showHint(maxFile ? `${file.name} has ${formatSize(file.size)}, and a file can have ${formatSize(maxFile)}.`
      : 'Files are turned off.');
    return undefined;
  }
  try {
    return new File([await file.arrayBuffer()], file.name, { type: file.type });
  } catch {
    showHint(`The browser cannot read ${file.name}. It may be a folder, or have just changed. Choose it again.`);
    return undefined;
  }
}

/**
 * @param {string} name of a conversation
 * @param {File[]} files
 */
function setAttachments(name, files) {
  attachmentsIn.set(name, files);
  drawAttachments();
}

function drawAttachments() {
  setChildren($('#attached'), attachments().map(file => {
    const remove = () => setAttachments(conversation, attachments().filter(other => other !== file));
    const view = button(`${file.name} ×`, remove, { className: 'file', ariaLabel: `Remove ${file.name}` });
    loadImage(file).then(image => image && view.prepend(image));
    return view;
  }));
}
