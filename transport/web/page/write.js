// What the user writes: the text field, and the messages that no majority has yet.
//
// A message has a session and a number in it. The client sends both again until a node answers, so
// the cluster recognises a retry. Waiting messages survive a reload. They go out in order, each
// once, also if several tabs send them.

import { pushEnabled } from './away.js';
import { call, login, Refusal } from './cluster.js';
import { hold, image, release, upload } from './files.js';
import { address, author, choose, create, has, isMe, isRoom, join, leave, loaded, named, namesAfter, pollPresence, setRole, setTopic } from './rooms.js';
import { $, bare, button, capital, complete, list, load, make, save, size } from './text.js';

// The messages that the log does not show yet, the oldest first. Each one has the fields of a
// message. A majority has it when it has an id. If it was not sent, failed says why.
export let outbox = [];

let changed = () => {};
let session = ''; // of this page; until it is open, messages wait
let last = Date.now(); // number in the session; before that, none that another page has
let sending = false;

const key = ({ session, sequence }) => `out.${session}.${String(sequence).padStart(9, '0')}`;
const keep = entry => save(key(entry), { ...entry, unsure: true, uploads: 9 }); // whoever reads it cannot know
const forget = entry => save(key(entry), null);

// openOutbox goes on with what an earlier tab could not send. It calls onchange whenever the
// outbox has changed.
export async function openOutbox(onchange) {
  changed = onchange;
  const stored = Object.keys(localStorage).filter(name => name.startsWith('parley.out.')).sort();
  outbox = [...stored.map(name => load(name.slice(7))).filter(entry => entry.from === login.user), ...outbox];
  await renumber();
  deliverAll();
}

// send puts a message into the outbox. The message has to, body, and perhaps kind and attributes.
export function send(message) {
  const entry = { from: login.user, ...message, session, sequence: ++last };
  outbox.push(entry);
  keep(session ? entry : { ...entry, failed: 'Not sent: no node answered.' }); // without a session, two tabs could both send it
  changed();
  deliverAll();
}

export function drop(entry, again) {
  if (!again) release(entry);
  forget(entry);
  outbox = outbox.filter(other => other !== entry);
  changed();
}

// logged takes note of a message in the log, which can be faster than the answer.
export function logged({ id, from, to, body = '' }) {
  const next = outbox.find(waits);
  if (next && !uploads(next) && isMe(from) && next.to === to && next.body === body) next.logged = id;
  outbox = outbox.filter(entry => !entry.id || entry.id > id);
  showTypists(typists.filter(name => name !== from));
}

const waits = entry => !entry.id && !entry.failed;
const uploads = entry => waits(entry) && entry.held && !entry.attributes?.file;
let uploading;
export const cancelUpload = () => uploading.abort();

async function deliverAll() {
  if (sending || !session) return;
  sending = true;
  await loaded; // a new user must have joined #lobby
  for (let entry; (entry = outbox.find(waits));) await deliver(entry);
  sending = false;
}

async function deliver(entry) {
  const { from, to, body, kind, session, sequence } = entry;
  const once = { sessionId: session, sequence, answered: sequence - 1 };
  try {
    if (uploads(entry)) {
      uploading = new AbortController();
      entry.attributes = { ...entry.attributes, file: await upload(entry, uploading.signal) };
      keep(entry);
    }
    const failed = error => { entry.unsure ||= !error.certain; };
    const { messageId } = await call('Send', { from, to, body, kind, attributes: entry.attributes, once }, { failed });
    forget(entry);
    release(entry);
    entry.id = messageId;
    if (entry.logged === messageId) drop(entry);
    else entry.logged = null; // that was the same text from another tab
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    await refused(entry, error);
  }
  changed();
}

async function refused(entry, { class: refusalClass, reason, message }) {
  if (reason === 'REPLY_FORGOTTEN') return drop(entry); // another tab has got the answer
  if (refusalClass === 'UNAUTHENTICATED') return new Promise(() => {}); // the next login goes on
  if (reason === 'SESSION_OVER' && !entry.unsure) return renumber();
  if (reason === 'UPLOAD_AGAIN') {
    delete entry.attributes.file;
    entry.uploads = (entry.uploads ?? 0) + 1;
  }
  if (reason === 'UPLOAD_AGAIN' && entry.uploads < 3) { // only in its first tab, with a number of its own
    const { sessionId } = await call('OpenSession');
    forget(entry);
    return keep(Object.assign(entry, { session: sessionId, sequence: 1, unsure: false }));
  }
  // The node refuses who has left a room without asking for the answer to an earlier attempt.
  const unknown = entry.unsure && ['SESSION_OVER', 'PERMISSION_DENIED'].includes(refusalClass);
  entry.failed = unknown ? 'This may have been delivered.' : `Not sent: ${message}.`;
  keep(entry);
}

// renumber opens a session, and moves to it what certainly had no effect.
async function renumber() {
  session = (await call('OpenSession')).sessionId;
  last = 0;
  for (const entry of outbox.filter(entry => waits(entry) && !entry.unsure)) {
    forget(entry);
    Object.assign(entry, { session, sequence: ++last });
    keep(entry);
  }
}

/* The text field */

const form = $('#write'), field = $('#text');
let to = '', repliedTo = null, edited = null;

// writeTo makes a conversation the one in which the user writes.
export function writeTo(name) {
  to = name;
  setUrgent(false);
  attach([]);
  showTypists([]);
  loaded.then(pollTypists); // a new user must have joined the room
  field.value = load('draft.' + to) ?? '';
  field.placeholder = field.ariaLabel = `Write to ${to}`;
  $('label', form).textContent = login.user;
  reply(null);
}

// reply makes the next message a reply to this one.
export function reply(message) {
  if (edited) field.value = load('draft.' + to) ?? '';
  [repliedTo, edited] = [message, null];
  typed();
  $('#reply').hidden = !message;
  if (!message) return;
  $('#reply .re').replaceChildren(make('b', {}, author(message)), ' ', bare(message));
  field.focus();
}

// edit puts the text of a message into the field. The draft comes back afterwards.
export function edit(message) {
  reply(message);
  $('#reply b').textContent = 'Editing';
  edited = message;
  field.value = message.body ?? '';
  typed();
}

const commands = {
  __proto__: null,
  me: ['waves', 'says what you do', words => say({ kind: 'action', body: words })],
  join: ['#db', 'joins or starts it', enter],
  leave: ['', 'leaves this room', () => leave(to)],
  invite: ['Ann Ben', 'invites them', async names => hint(await invite(to, names))],
  mute: ['', 'mutes or unmutes', () => choose('muted', to, !has('muted', to))],
  topic: ['Disks', 'sets the topic', words => setTopic(to, words)],
};

complete(field, $('#commands'), (word, before) => {
  if (!before && word[0] === '/') return Object.entries(commands).filter(([name]) => name.startsWith(word.slice(1))).map(([name, [words, what]]) => ['/' + name, `${words} – ${what}`]);
  if (word[0] === '@') return !/^@(all|here)$/.test(word) && namesAfter(word.slice(1), '@');
  if (before === '/join ' && /^#./.test(word)) return namesAfter(word).then(names => names[0]?.[0].length === word.length ? names : [[word, '– a new room'], ...names]);
  if (!before.startsWith('/invite ')) return (isRoom(word) || word && before === '/join ') && namesAfter(word);
  hint('Choose or type names, then send.');
  return namesAfter(word).then(names => names.filter(([name]) => !isMe(name) && !before.includes(` ${name} `)));
});

// enter is /join, as on the terminal: it starts a room that does not exist, and opens the direct messages with a person.
async function enter(name) {
  if (isRoom(name)) await join(name).catch(refusal => refusal.class === 'NO_SUCH_USER' ? create(name) : Promise.reject(refusal));
  location.hash = address(await named(name.replace(/^@/, '')));
}

// checkOutside throws a Refusal if a user is a member of a room.
export async function checkOutside(room, user) {
  const { members = [] } = await call('GetRoom', { name: room, by: login.user });
  if (members.some(member => member.user === user && !/BANNED|INVITED/.test(member.role))) {
    throw new Refusal({ message: `${user} is in ${room} already` });
  }
}

// invite lets the people in a text join a room, and tells them. It returns what has happened, in words.
export async function invite(room, text) {
  const invited = [], failed = [];
  for (const typed of new Set(text.match(/[^\s,@]+/g))) {
    try {
      const names = (await namesAfter(typed)).flat();
      const user = names.length === 1 ? names[0] : await named(typed).catch(refusal => {
        throw names.length ? new Refusal({ message: `“${typed}” begins several names, such as ${list(names.slice(0, 3))}` }) : refusal;
      });
      await checkOutside(room, user);
      await setRole(room, 'INVITED', user);
      send({ to: user, body: `I invite you to ${room}.` });
      invited.push(user);
    } catch ({ message }) {
      failed.push(` ${capital(message)}.`);
    }
  }
  return `You have invited ${list(invited) || 'nobody'}.${failed.join('')}`;
}

const isUrgent = () => $('#urgent').ariaPressed === 'true';
function setUrgent(on) {
  $('#urgent').ariaPressed = on;
  hint(!on ? '' : pushEnabled() ? 'Urgent: it notifies each minute until somebody confirms it.' : 'Urgent, but no phone is notified: notifications are off in this cluster.');
}
$('#urgent').onclick = () => {
  setUrgent(!isUrgent());
  field.focus();
};

function say(message) {
  send({ to, ...message, attributes: { ...message.attributes, re: repliedTo?.id, urgent: isUrgent() ? 'true' : undefined } });
  setUrgent(false);
  reply(null);
  $('#newest').click(); // the user must see the message
  if (login.password) offerPassword();
}

// Only this browser can use a name until its user has chosen a password.
function offerPassword() {
  const said = (load('said') ?? 0) + 1;
  save('said', said);
  if (said >= 3 && said % 50 < 10) hint('Your name works only in this browser. ', button('Choose a password', () => $('.me').click()));
}

// prefill puts a text into the field, before the draft.
export function prefill(text) {
  field.value = text + field.value;
  field.focus();
  field.dispatchEvent(new Event('input'));
}

let maxBody = Infinity, maxFile = Infinity;
loaded.then(async () => {
  ({ maxBodyBytes: maxBody, maxFileBytes: maxFile = 0 } = await call('GetPolicy'));
  $('#attach').hidden = !maxFile;
  typed();
});

const bytes = () => new TextEncoder().encode(field.value.trim()).length;
const overLimit = () => bytes() > maxBody ? `This text has ${bytes().toLocaleString('en')} bytes, and a message can have ${maxBody.toLocaleString('en')}. ` : '';
const tooLong = () => overLimit() && (edited || bytes() > maxFile || /^\/[a-z]+\s/.test(field.value)); // also for a file

async function submit() {
  const text = field.value.trim(), [, name, words] = /^\/([a-z]+)(?:\s+([^]*))?$/.exec(text) ?? [];
  if (!text && (edited || !attached().length) || tooLong()) return;
  if (edited) {
    if (text !== edited.body) send({ to, kind: 'edit', body: text, attributes: { re: edited.id } });
    return reply(null);
  }
  if (name && !commands[name]) return hint(`There is no command /${name}. To send the text, begin with //.`);
  hint('');
  field.value = '';
  typed();
  pollTypists(); // tells that the user has stopped typing
  try {
    if (name) await commands[name][2](words ?? '');
    else sayAll(text.replace(/^\/\//, '/'));
  } catch (refusal) {
    hint(`${capital(refusal.message)}.`);
    field.value ||= text;
  }
}

export const hint = (...words) => $('#hint').replaceChildren(...words);

// typed keeps the draft, gives the field its height, and says if the text is too long.
function typed() {
  if (!edited) save('draft.' + to, field.value || null);
  if (!CSS.supports('field-sizing', 'content')) {
    field.style.height = 'auto';
    field.style.height = (field.scrollHeight || '') + 'px';
  }
  $('#limit').textContent = overLimit() && overLimit() + (tooLong() ? 'Shorten it, or send it in parts.' : 'It will be sent as a file.');
}

/* Files that go with the next message */

const drafts = new Map(), attached = () => drafts.get(to) ?? [];

function attach(files, others = attached()) {
  const large = files.find(file => file.size > maxFile);
  if (large) hint(maxFile ? `${large.name} has ${size(large.size)}, and a file can have ${size(maxFile)}.` : 'Files are turned off.');
  drafts.set(to, [...others, ...files.filter(file => file.size <= maxFile)]);
  $('#attached').replaceChildren(...attached().map(file => {
    const view = button(`${file.name} ×`, () => attach([], attached().filter(other => other !== file)), 'file');
    image(file, '').then(img => view.prepend(img));
    return Object.assign(view, { title: 'Remove' });
  }));
  if (files.length) field.focus();
}

// sayAll sends a message for each file. A text that is too long becomes one, too.
function sayAll(body) {
  const text = new File([body], 'text.txt', { type: 'text/plain' }), files = attached();
  if (text.size > maxBody) {
    files.unshift(text);
    body = body.slice(0, Math.min(600, maxBody / 4)).split('\n', 6).join('\n').toWellFormed() + ' …';
  }
  if (!files.length) say({ body });
  files.forEach((file, i) => say({ body: i ? '' : body, ...hold(file) }));
  attach([], []);
}

for (const name of ['paste', 'drop', 'dragover']) addEventListener(name, event => {
  const data = event.clipboardData ?? event.dataTransfer;
  if (!data.types.includes('Files') || data.types.includes('text/rtf')) return; // office programs add an image of their text
  event.preventDefault();
  if (to && data.files.length) attach([...data.files]);
});
$('#attach').onclick = () => $('#files').click();
$('#files').onchange = ({ target }) => {
  attach([...target.files]);
  target.value = '';
};

/* Who else is typing */

let typists = [], lastTyped = 0, asked = 0;

async function pollTypists() {
  asked = Date.now();
  const name = to, others = await pollPresence(name, field.value !== '' && asked - lastTyped < 5000);
  if (name === to) showTypists(others);
}

function showTypists(names) {
  typists = names;
  const who = names.length > 3 ? 'Several people' : list(names);
  $('#typists').textContent = who && `${who} ${names.length === 1 ? 'is' : 'are'} typing`;
}

setInterval(() => to && !document.hidden && pollTypists(), 4000);

field.oninput = () => {
  typed();
  lastTyped = Date.now();
  if (lastTyped - asked > 3000) pollTypists();
};
form.onsubmit = event => {
  event.preventDefault();
  submit();
};
field.addEventListener('keydown', event => {
  if (event.key === 'Escape') reply(null);
  if (event.key !== 'Enter' || event.shiftKey || event.isComposing || matchMedia('(pointer: coarse)').matches) return;
  event.preventDefault();
  form.requestSubmit();
});
$('#reply button').onclick = () => reply(null);
