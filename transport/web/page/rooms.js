// The list of rooms and people: what is new, what there is to find, and what can be started.

import { call, callOnce, cluster, command, login } from './cluster.js';
import { $, bare, clean, fill, icon, make, save, soon } from './text.js';

// The user's conversations. Each has the fields of ListConversations. The cluster gives each room and
// each user one name, so the page only compares texts.
const conversations = new Map();
let open = '';

export const isRoom = name => name.startsWith('#');
export const isMe = name => name === login.user;
export const known = name => conversations.get(name);

// isStranger reports whether a sender is no user. After the user has read such messages, only the
// page has them.
export const isStranger = name => !name || Boolean(known(name)?.stranger);

// title returns what the page calls a conversation. Messages without a sender are in one without a name.
export const title = name => name.replace(/^#/, '') || 'Messages without a sender';

// address returns the part of the page's URL for a conversation, or for a message in it. A room
// is #ops, a person is #@ann.
export const address = (name, id) =>
  '#' + (isRoom(name) ? encodeURIComponent(name.slice(1)) : '@' + encodeURIComponent(name)) + (id ? '/' + id : '');

// decode leaves a text as it is if somebody has mistyped it.
const decode = text => { try { return clean(decodeURIComponent(text)); } catch { return text; } };

// place is the inverse of address.
export function place(hash) {
  const [name, id] = hash.slice(1).split('/').map(decode);
  return name ? { name: hash[1] === '@' ? name.slice(1) : '#' + name, id } : {};
}

// partner returns the conversation of a message: a room, or the other one of two people.
export const partner = message => message.to && (isRoom(message.to) || isMe(message.from)) ? message.to : message.from ?? '';

// like returns a search for a pattern, in small or capital letters. plain returns a text as a pattern.
const like = pattern => new RegExp(pattern, 'iu');
const plain = text => text.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&');

// named returns the name that a user or a room got when it was created. People can type it in other ways.
export const named = async (name, by = login.user, options = {}) =>
  (await call('History', { conversation: name, by, pageSize: 1 }, options)).conversation;

// callsMe reports whether a message in a room calls the user. The cluster has decided that.
export const callsMe = ({ from, attributes }) => !isMe(from) && (attributes?.calls ?? '').split(' ').some(name => name === 'all' || isMe(name));

// isNews reports whether a message counts as unread. An edit does if it adds alerts.
const isNews = ({ kind, attributes }) => !['reaction', 'redaction', 'redacted', 'edit'].includes(kind) || Boolean(attributes?.again);

// isForYou reports whether a message is more for the user than for others.
export const isForYou = message => !isMe(message.from) && isNews(message) && (!isRoom(message.to ?? '') || callsMe(message));

// author returns the name to show for a message. A webhook has the name of its room, and one of its own.
export const author = ({ from = '', attributes }) => attributes?.name ? `${from} (${attributes.name})` : from;

// loaded is fulfilled when the list has come, which says what the user has read.
export const { promise: loaded, resolve: setLoaded } = Promise.withResolvers();

// loadRooms returns the id of the last message in all conversations. Those that were quiet for
// longer come a little later.
export async function loadRooms(before = '') {
  const { page, nextBefore } = await loadPage(before);
  if (nextBefore) loadRooms(nextBefore);
  // In a quiet room, the last message can be older than the user. No watch begins there, but one
  // can begin where the user has joined, which is the first read marker.
  if (page.length) listed ||= [page[0].last?.id ?? '', page[0].readUpTo ?? ''].sort()[1];
  return listed;
}

async function loadPage(before, ask = call) {
  const { conversations: page = [], nextBefore } = await ask('ListConversations', { user: login.user, before });
  for (const conversation of page) {
    const { name, last, readUpTo } = conversation, own = known(name);
    const newer = own?.last?.id > last?.id || own?.readUpTo > readUpTo; // the cluster does not know it yet
    if (!newer) conversations.set(name, { unread: 0, leads: own?.leads, ...conversation });
  }
  update();
  return { page, nextBefore };
}

// The user may have read something on another device or in another tab.
loaded.then(() => addEventListener('focus', () => cluster.alone || loadPage('', callOnce).catch(() => {})));

// select marks the conversation that is open.
export function select(name) {
  open = name ?? '';
  update();
}

// count takes note of a new message. seen tells whether the user is looking at it.
export function count(message, seen) {
  listed = message.id;
  if (message.kind === 'edit' || message.kind === 'redaction') return recount();
  if (!isNews(message)) return;
  const name = partner(message);
  if (!known(name)) conversations.set(name, { name, unread: 0, stranger: !isRoom(name) });
  const conversation = known(name);
  if (conversation.last?.id >= message.id) return; // ListConversations has counted it
  conversation.last = message;
  if (!seen && !isMe(message.from)) {
    conversation.unread++;
    conversation.mentioned ||= callsMe(message);
  }
  if (isMe(message.from) && message.kind !== 'notice') read(name, message.id); // perhaps on another device
  update();
}

// recount asks the cluster what is unread, because only the cluster knows what a changed message was.
let recounting = 0;
function recount() {
  recounting ||= setTimeout(async () => {
    await sendMarks();
    recounting = 0;
    loadPage('', callOnce).catch(() => {});
  }, 300 + 700 * Math.random());
}

// read takes note that the user has seen a conversation up to a message.
export function read(name, id) {
  const conversation = known(name);
  if (!conversation || conversation.readUpTo >= id) return;
  Object.assign(conversation, { unread: 0, mentioned: false, readUpTo: id });
  marks.set(name, id);
  update();
}

// The cluster learns every few seconds what the user has read, and what the list has shown.
const marks = new Map();
let listed = '', acknowledged = '';

function sendMarks() {
  const calls = [...marks].map(([conversation, upTo]) => call('Mark', { user: login.user, conversation, upTo }));
  marks.clear();
  return Promise.allSettled(calls); // the user may have left
}

function report() {
  sendMarks();
  // Only the mailbox keeps the messages of senders who are no users, so these must be read first.
  const waits = [...conversations.values()].some(({ stranger, unread }) => stranger && unread);
  if (document.hidden || waits || listed === acknowledged) return;
  acknowledged = listed;
  call('Ack', { user: login.user, upTo: listed, rooms: true });
}
loaded.then(() => { // an earlier report would delete mail that the page has not loaded
  setInterval(report, 5000);
  document.addEventListener('visibilitychange', report);
});

/* Who is here */

const seen = new Map(); // when somebody was last here
export const isHere = name => isMe(name) || Date.now() - seen.get(name) < 40e3;

// look asks who is there in a conversation, and says whether the user writes. It returns who else
// writes.
export async function look(conversation, writing = false) {
  const own = known(conversation);
  const answer = cluster.alone ? null : await callOnce('GetPresence', { conversation, by: login.user, writing }).catch(({ reason }) => {
    if (reason === 'PERMISSION_DENIED' && own && own === known(conversation)) remove(conversation);
  });
  if (!answer) return [];
  const { here = [], writing: writers = [] } = answer;
  for (const name of here) seen.set(name, Date.now());
  update();
  dispatchEvent(new CustomEvent('presence', { detail: { conversation, here } }));
  return writers;
}

// The list shows who of the last ten people is here.
setInterval(() => {
  if (document.hidden) return;
  const people = [...conversations.values()].filter(({ name }) => !isRoom(name)).sort(byTime);
  for (const { name } of people.slice(0, 10)) look(name);
}, 30e3);

// remove takes a room off the list after a moderator has removed the user. If the room is open, the
// page shows how to join it.
function remove(room) {
  conversations.delete(room);
  update();
  if (room !== open) return;
  dispatchEvent(new Event('popstate'));
  dispatchEvent(new Event('roomchange'));
}

/* What the user does with rooms */

// change makes a call that changes a room, and tells the page.
export async function change(method, request) {
  await call(method, { ...request, by: login.user });
  dispatchEvent(new Event('roomchange'));
}

export const setRole = (room, role, user = '') => change('SetRole', { room, user, role: 'ROOM_ROLE_' + role });

// enlist adds a conversation to the list.
export function enlist(name) {
  if (!known(name)) conversations.set(name, { name, unread: 0 });
  update();
}

export async function join(room) {
  await setRole(room, 'MEMBER');
  enlist(await named(room));
}

export async function leave(room) {
  await setRole(room, 'UNSPECIFIED');
  conversations.delete(room);
  save('open', null);
  location.hash = '';
}

export async function create(room) {
  await command('CreateRoom', { name: room, by: login.user });
  enlist(room);
  location.hash = address(room);
}

export async function setTopic(name, topic) {
  const { settings } = await call('GetRoom', { name, by: login.user });
  await change('SetRoom', { name, settings: { ...settings, topic } });
}

/* What is shown */

const forYou = conversation => conversation.unread > 0 && (conversation.mentioned || !isRoom(conversation.name));

const find = $('#find');
const sought = () => find.value.trim().replace(/\s+/g, '-'); // no name has a space


const byTime = (a, b) => (a.last?.id ?? '') < (b.last?.id ?? '') ? 1 : -1;

const update = soon(() => {
  const words = like(plain(sought().replace(/^@/, '')));
  const shown = [...conversations.values()].filter(({ name }) => words.test(name));
  shown.sort(byTime);
  fill($('#mine'), shown.filter(forYou).map(row));
  fill($('#rooms'), shown.filter(conversation => !forYou(conversation)).map(row));
  const waiting = [...conversations.values()].filter(forYou).length;
  document.title = (waiting ? `(${waiting}) ` : '') + (open ? `${open} · ` : '') + 'Parley';
});

function row(conversation) {
  const { name, last, unread } = conversation;
  const words = last ? line(last) : '', you = forYou(conversation), current = name === open;
  const count = unread > 99 ? '99+' : unread;
  return {
    key: name,
    look: [words, count, you, current, isHere(name)].join(),
    draw: () => make('li', {}, make('a', { className: unread ? 'row new' : 'row', href: address(name), ariaCurrent: current ? 'page' : null },
      ...label(name),
      make('span', { className: 'last' }, words),
      unread > 0 && make('b', { className: you ? 'count you' : 'count' }, make('span', { className: 'sr' }, you ? 'new for you: ' : 'new messages: '), count))),
  };
}

const label = name => [
  sigil(name),
  make('span', { className: 'name' }, make('bdi', {}, title(name))),
];

// sigil returns the sign before a name: # for a room, a dot for a person, filled while they are here.
export const sigil = name => isRoom(name) ? make('i', { className: 'sigil' }, '#')
  : make('i', { className: isHere(name) ? 'sigil here' : 'sigil', role: 'img', ariaLabel: isHere(name) ? 'here' : 'away' });

// line returns a message as one line, for lists.
export function line(message) {
  const { kind, from, to } = message, body = bare(message.body);
  const who = isMe(from) ? 'You' : isRoom(to ?? '') ? author(message) : '';
  if (kind === 'redacted' || kind === 'redaction') return `${who || from} took a message back`;
  if (kind === 'action') return `${from} ${body}`.slice(0, 200);
  return ((who && `\u2068${who}\u2069: `) + body).slice(0, 200); // in Arabic or Hebrew, the name stays in its place
}

/* Finding and starting */

let asked = 0;

async function search() {
  update();
  const words = sought(), turn = ++asked;
  if (!words) return offer([]);
  await new Promise(resolve => setTimeout(resolve, 150)); // the next key may follow
  if (turn !== asked) return;
  // Names that begin with the text come first. Otherwise, 20 longer names could hide the one that the user has typed.
  const text = words.replace(/^@/, '').replace(/[!-/:-@[-`{-~]/g, '\\$&');
  const lists = await Promise.all(['(?i)^#?' + text, '(?i)' + text].flatMap(pattern => [
    words.startsWith('@') ? {} : call('ListRooms', { pattern, pageSize: 20, by: login.user }),
    words.startsWith('#') ? {} : call('ListUsers', { pattern, pageSize: 20 }),
  ]));
  if (turn === asked) offer([...new Set(lists.flatMap(({ names = [] }) => names))], words);
}

function offer(names, words = '') {
  const room = '#' + words.replace(/^#/, ''), exists = like(`^${plain(room)}$`);
  const found = names.filter(name => !known(name) && !isMe(name)).map(name => ({
    key: name, look: '', draw: () => make('li', {}, make('a', { className: 'row', href: address(name) }, ...label(name))),
  }));
  if (words && !words.startsWith('@') && ![...names, ...conversations.keys()].some(name => exists.test(name))) {
    found.push({
      key: '+', look: room, draw: () => make('li', {}, make('button', { className: 'row start', type: 'button', onclick: () => create(room) },
        icon('plus'), make('span', { className: 'name' }, 'Start ' + room))),
    });
  }
  fill($('#found'), found);
}

find.addEventListener('input', search);
$('#add').addEventListener('click', () => find.focus());
$('.list').addEventListener('click', event => {
  if (!event.target.closest('.row') || !find.value) return;
  find.value = '';
  search();
});

const isSought = row => like(`^#?${plain(sought().replace(/^[#@]/, ''))}$`).test(row.parentElement.key);

// The arrow keys go through the rows. Enter opens the one that the user has typed, or the first one.
$('.list').addEventListener('keydown', event => {
  const rows = [...$('.list').querySelectorAll('.row')], at = rows.indexOf(document.activeElement);
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (event.target === find && event.key === 'Enter') (rows.find(isSought) ?? rows[0])?.click();
  else if (step) (rows[at + step] ?? find).focus();
  else return;
  event.preventDefault();
});
