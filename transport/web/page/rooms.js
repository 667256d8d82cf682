// The list of rooms and people: what is new, what there is to find, and what can be started.

import { checkSubscription, had, keep } from './away.js';
import { call, callOnce, cluster, command, login } from './cluster.js';
import { $, bare, button, capital, clean, complete, day, fill, icon, make, save, soon, submits, time, withFile } from './text.js';

// The user's conversations. Each has the fields of ListConversations. The cluster gives each room and
// each user one name, so the client only compares texts.
const conversations = new Map();
let open = '';

export const isRoom = name => name.startsWith('#');
export const isMe = name => name === login.user;
export const known = name => conversations.get(name);

// isAnonymous reports whether a sender is no user. After the user has read such messages, only the
// page has them.
export const isAnonymous = name => !name || Boolean(known(name)?.anonymous);

// title returns the displayed name of a conversation. Messages without a sender are in one without a name.
export const title = name => name.replace(/^#/, '') || 'Messages without a sender';

// address returns the part of the client's URL for a conversation, or for a message in it. A room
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

// like returns a search for a pattern, ignoring case. plain returns a text as a pattern.
const like = pattern => new RegExp(pattern, 'iu');
const plain = text => text.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&');

// named returns the name that a user or a room got when it was created. People can type it in other ways.
export const named = async (name, by = login.user, options = {}) =>
  (await call('History', { conversation: name, by, pageSize: 1 }, options)).conversation;

// mentionsMe reports whether a message in a room mentions the user. The cluster has decided that.
export const mentionsMe = ({ from, attributes }) => !isMe(from) && (attributes?.mentions ?? (attributes?.urgent ? 'all' : '')).split(' ').some(name => name === 'all' || isMe(name));

// countsAsUnread reports whether a message counts as unread. An edit does if it adds alerts.
const countsAsUnread = ({ kind, attributes }) => !['reaction', 'redaction', 'redacted', 'edit', 'confirm'].includes(kind) || Boolean(attributes?.again);

// isPersonal reports whether all in a conversation is for the user.
const isPersonal = name => !isRoom(name) && !has('muted', name);

// isForYou reports whether a message is more for the user than for others.
export const isForYou = message => !isMe(message.from) && countsAsUnread(message) && (mentionsMe(message) || isPersonal(partner(message)));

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

// The profile is the same on all devices of the user.
let profile = {}, choices = 0;
export const has = (quality, name) => Boolean(profile.items?.[`${quality}:${name}`]);

// choose makes a conversation a favourite or muted, or no longer.
export async function choose(quality, name, on) {
  const key = `${quality}:${name}`, value = on ? 'yes' : '';
  await call('SetProfile', { user: login.user, key, value });
  choices++;
  profile.items = { ...profile.items, [key]: value };
  update();
}

// loadProfile also finds out whether the user has joined or left rooms elsewhere.
export async function loadProfile(ask = call) {
  const asked = choices, { items, pushKey, rooms = '0' } = await ask('GetProfile', { user: login.user });
  if (asked !== choices) return;
  const moved = profile.rooms && profile.rooms !== rooms, outside = isRoom(open) && !known(open);
  profile = { items, rooms };
  checkSubscription({ items, pushKey });
  update();
  if (!moved) return;
  const missing = new Set([...conversations.keys()].filter(isRoom));
  for (let before = '', page; before !== undefined;) {
    ({ page, nextBefore: before } = await loadPage(before));
    for (const { name } of page) missing.delete(name);
  }
  for (const name of missing) pollPresence(name); // a new message may only have moved it to an earlier page
  if (outside && known(open)) dispatchEvent(new Event('popstate'));
}
loaded.then(() => setInterval(() => document.hidden || cluster.alone || loadProfile(callOnce).catch(() => {}), 4000));

// select marks the conversation that is open.
export function select(name) {
  open = name ?? '';
  update();
}

// count takes note of a new message. seen tells whether the user is looking at it.
export function count(message, seen) {
  listed = message.id;
  if (message.kind === 'edit' || message.kind === 'redaction') return recount();
  if (!countsAsUnread(message)) return;
  const name = partner(message);
  if (!known(name)) conversations.set(name, { name, unread: 0, anonymous: !isRoom(name) });
  const conversation = known(name);
  if (conversation.last?.id >= message.id) return; // ListConversations has counted it
  conversation.last = message;
  if (!seen && !isMe(message.from)) {
    conversation.unread++;
    conversation.mentioned ||= mentionsMe(message);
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

$('#read').onclick = () => {
  for (const { name, unread, last } of conversations.values()) if (unread) read(name, last.id);
  report();
};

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
  const waits = [...conversations.values()].some(({ anonymous, unread }) => anonymous && unread);
  if (document.hidden || waits || listed === acknowledged) return;
  acknowledged = listed;
  call('Ack', { user: login.user, upTo: listed, rooms: true });
}
loaded.then(() => { // an earlier report would delete mail that the client has not loaded
  setInterval(report, 5000);
  document.addEventListener('visibilitychange', report);
});

/* Presence */

const seen = new Map(); // when somebody was last online
export const isOnline = name => isMe(name) || Date.now() - seen.get(name) < 40e3;

// pollPresence asks who is online in a conversation, and reports whether the user is typing. It
// returns who else is typing.
export async function pollPresence(conversation, typing = false) {
  const own = known(conversation);
  const answer = cluster.alone ? null : await callOnce('GetPresence', { conversation, by: login.user, typing }).catch(refusal => {
    if (isRoom(conversation) && ['PERMISSION_DENIED', 'NO_SUCH_USER'].includes(refusal.class) && own && own === known(conversation)) remove(conversation);
  });
  if (!answer) return [];
  const { online = [], typing: typists = [] } = answer;
  for (const name of online) seen.set(name, Date.now());
  update();
  dispatchEvent(new CustomEvent('presence', { detail: { conversation, online } }));
  return typists;
}

// The list shows who of the last ten people is online.
setInterval(() => {
  if (document.hidden) return;
  const people = [...conversations.values()].filter(({ name }) => !isRoom(name)).sort(byTime);
  for (const { name } of people.slice(0, 10)) pollPresence(name);
}, 30e3);

// remove takes a room off the list when the user is no longer in it. If the room is open, the
// page shows how to join it.
function remove(room) {
  conversations.delete(room);
  update();
  if (room !== open) return;
  dispatchEvent(new Event('popstate'));
  dispatchEvent(new Event('roomchange'));
}

/* What the user does with rooms */

// change makes a call that changes a room, and tells the client.
export async function change(method, request) {
  await call(method, { ...request, by: login.user });
  dispatchEvent(new Event('roomchange'));
}

export const setRole = (room, role, user = '') => change('SetRole', { room, user, role: 'ROOM_ROLE_' + role });

// enlist adds a conversation to the list.
function enlist(name) {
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

export async function create(room, settings) {
  await command('CreateRoom', { name: room, by: login.user, settings });
  enlist(room);
  location.hash = address(room);
}

export async function setTopic(name, topic) {
  const { settings } = await call('GetRoom', { name, by: login.user });
  await change('SetRoom', { name, settings: { ...settings, topic } });
}

/* What is shown */

const forYou = conversation => conversation.unread > 0 && (conversation.mentioned || isPersonal(conversation.name));

const find = $('#find');
export const asName = text => text.trim().replace(/\s+/g, '-'); // no name has a space
const sought = () => asName(find.value);

// partOf returns the part of the list in which a conversation stands.
const partOf = one => has('favourite', one.name) ? 'favourites' : forYou(one) ? 'mine' : has('muted', one.name) ? 'muted' : 'rooms';
const unreadIn = one => has('muted', one.name) && !forYou(one) ? 0 : one.unread;

const byTime = (a, b) => (a.last?.id ?? '') < (b.last?.id ?? '') ? 1 : -1;

const update = soon(() => {
  const words = like(plain(sought()).replace(/^@/, '^(?!#).*'));
  const all = conversations.size ? [...conversations.values()].sort(byTime) : had(' ');
  if (conversations.size) keep(' ', all.slice(0, 100));
  const shown = all.filter(({ name }) => sought() !== '#' && words.test(name));
  const parts = Map.groupBy(shown, partOf);
  for (const id of ['favourites', 'mine', 'rooms', 'muted']) fill($('#' + id), parts.get(id)?.map(row) ?? []);
  $('#browse').hidden = Boolean(sought());
  $('#read').hidden = Boolean(sought()) || !shown.some(unreadIn);
  for (const tick of document.querySelectorAll('.ticks input')) tick.checked = has(tick.name, open);
  const waiting = [...conversations.values()].filter(forYou).length;
  document.title = (waiting ? `(${waiting}) ` : '') + (open ? `${open} · ` : '') + 'Parley';
});

setTimeout(update, 1000); // see had

function row(conversation) {
  const { name, last } = conversation, unread = unreadIn(conversation);
  const words = last ? line(last) : '', you = forYou(conversation), current = name === open;
  const count = unread > 99 ? '99+' : unread;
  return {
    key: name,
    version: [words, count, you, current, isOnline(name)].join(),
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

// sigil returns the sign before a name: # for a room, a dot for a person, filled while they are online.
export const sigil = name => isRoom(name) ? make('i', { className: 'sigil' }, '#')
  : make('i', { className: isOnline(name) ? 'sigil online' : 'sigil', role: 'img', ariaLabel: isOnline(name) ? 'online' : 'away' });

// line returns a message as one line, for lists.
function line(message) {
  const { kind, from, to } = message, body = bare(message);
  const who = isMe(from) ? 'You' : isRoom(to ?? '') ? author(message) : '';
  if (kind === 'redacted' || kind === 'redaction') return `${who || from} deleted a message`;
  if (kind === 'action') return `${from} ${body}`.slice(0, 200);
  return ((who && `\u2068${who}\u2069: `) + body).slice(0, 200); // in Arabic or Hebrew, the name stays in its place
}

/* Finding and starting */

const quoted = text => text.replace(/[!-/:-@[-`{-~]/g, '\\$&'); // for a pattern of the cluster

// namesAfter returns the rooms or the users that begin with a text, for complete. sign is put before each.
// Those that the user has seen come first, unless the text is a whole name.
export async function namesAfter(text, sign = '') {
  const request = { pattern: '(?i)^' + quoted(text), pageSize: 20 }, begins = like('^' + plain(text));
  const { names = [] } = await (isRoom(text) ? callOnce('ListRooms', { ...request, by: login.user }) : callOnce('ListUsers', request)).catch(() => ({}));
  const near = [...seen.keys(), ...conversations.keys()].filter(name => !isAnonymous(name) && !isMe(name) && isRoom(name) === isRoom(text) && begins.test(name));
  return [...new Set([...names.filter(name => name.length === text.length), ...near, ...names])].map(name => [sign + name]);
}

complete(find, $('#filters'), word => {
  const [, filter, text] = /^(from:|in:)@?(.*)/.exec(word) ?? [];
  return filter && namesAfter(filter === 'in:' ? text || '#' : text, filter);
});

let turn = 0; // of the latest search
const tell = (...words) => $('#searching').replaceChildren(...words);

function seek(text) {
  find.value = text;
  search();
}

async function search() {
  update();
  const words = sought(), mine = ++turn;
  for (const list of ['#found', '#hits', '#searching']) $(list).replaceChildren();
  $('#others').textContent = words === '#' ? 'All open rooms' : 'Not in your list';
  await new Promise(resolve => setTimeout(resolve, 150)); // the next key may follow
  if (!words || mine !== turn) return;
  try {
    await (words === '#' ? browse(mine) : Promise.all([words.length <= 64 && findNames(mine, words), words !== '@' && findMessages(mine)]));
  } catch (refusal) {
    if (mine === turn) tell(`${capital(refusal.message)}.`);
  }
}

async function browse(mine, pageToken) {
  tell();
  const { rooms = [], nextPageToken } = await call('ListRooms', { summaries: true, pageToken, by: login.user });
  if (mine !== turn) return;
  offer(rooms.filter(({ settings }) => !settings.inviteOnly));
  if (nextPageToken) tell(button('More rooms', () => browse(mine, nextPageToken)));
}

async function findNames(mine, words) {
  // Names that begin with the text come first. Otherwise, 20 longer names could hide the one that the user has typed.
  const text = quoted(words.replace(/^@/, ''));
  const lists = await Promise.all(['(?i)^#?' + text, '(?i)' + text].flatMap(pattern => [
    words.startsWith('@') ? {} : call('ListRooms', { pattern, pageSize: 20, summaries: true, by: login.user }),
    words.startsWith('#') ? {} : call('ListUsers', { pattern, pageSize: 20 }),
  ]));
  if (mine !== turn) return;
  const all = new Map(lists.flatMap(({ rooms, names = [] }) => rooms ?? names.map(name => ({ name }))).map(one => [one.name, one]));
  offer([...all.values()].filter(({ name }) => !known(name) && !isMe(name)));
  const exists = like(`^${plain(words)}$`);
  if (isRoom(words) && ![...all.keys()].some(name => exists.test(name))) {
    $('#found').append(make('li', {}, button([icon('plus'), make('span', { className: 'name' }, 'Start ' + words)], () => create(words), 'row start')));
  }
}

// offer shows people, and rooms with their size and topic.
const offer = all => $('#found').append(...all.map(({ name, settings, members = 0 }) => Object.assign(make('li', {},
  make('a', { className: 'row', href: address(name) }, label(name),
    settings && make('small', {}, [`${members} ${members === 1 ? 'member' : 'members'}`, known(name) && 'joined', settings.topic].filter(Boolean).join(' · ')))), { key: name })));

// findMessages shows messages as the cluster finds them, 30 at a time.
async function findMessages(mine, before = '') {
  const query = find.value, utcOffsetMinutes = -new Date().getTimezoneOffset();
  const words = query.match(/\S*["“„][^"“”]+["“”]?|\S+/g).filter(word => !/^(from|in|since|until):/.test(word)).map(word => word.replace(/["“„”]/g, ''));
  const pattern = like(`(${words.filter(Boolean).map(plain).join('|') || '(?!)'})`);
  tell('Searching…');
  for (let pageSize = 30; pageSize > 0 && before !== undefined;) {
    const { messages = [], nextBefore } = await call('Search', { query, before, pageSize, utcOffsetMinutes, by: login.user });
    if (mine !== turn) return;
    $('#hits').append(...messages.map(message => hit(message, pattern)));
    pageSize -= messages.length;
    before = nextBefore;
  }
  tell(before ? button('Older messages', () => findMessages(mine, before)) : $('#hits li') ? '' : 'No message in your rooms and direct messages has all these words. Join a room to search it.',
    make('span', {}, 'For a sender, a room or a day, add from:ann in:#ops since:yesterday'));
}

// hit shows the part of a message around the first word that was found.
function hit(message, pattern) {
  const { id } = message, body = withFile(message), name = partner(message), start = Math.max(0, body.search(pattern) - 40);
  const text = (start ? '…' : '') + body.slice(start, start + 120) + (body.length > start + 120 ? '…' : '');
  return make('li', {}, make('a', { className: 'row hit', href: address(name, id) },
    make('small', {}, make('bdi', {}, author(message)), name !== message.from && ` ${isRoom(name) ? 'in' : 'to'} ${name}`, ` · ${day(message.time)} `, time(message.time)),
    make('p', { dir: 'auto' }, text.split(pattern).map((part, i) => i % 2 ? make('mark', {}, part) : part))));
}

find.oninput = search;
$('#clear').onclick = () => seek('');
$('#chat').onclick = ({ target }) => {
  const sign = target.closest('#browse, #start > button')?.value;
  if (sign) {
    $('#start').hidePopover();
    seek(sign);
    find.focus();
  } else if (find.value && target.closest('.row:not(.hit)')) setTimeout(seek, 0, ''); // after the link was followed
};
$('#start form').onsubmit = submits(async ({ room, inviteOnly }) => {
  await create(asName(room).replace(/^#?/, '#'), { inviteOnly: Boolean(inviteOnly) });
  $('#start').hidePopover();
  $('#start form').reset();
});

const isSought = row => like(`^#?${plain(sought().replace(/^[#@]/, ''))}$`).test(row.parentElement.key);

// The arrow keys go through the rows. Enter opens the one that the user has typed, or the first one.
$('.list').onkeydown = event => {
  const rows = [...$('.list').querySelectorAll('.row:not([hidden])')], at = rows.indexOf(document.activeElement);
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (event.target === find && event.key === 'Enter') (rows.find(isSought) ?? rows[0])?.click();
  else if (event.key === 'Escape' && find.value) seek('');
  else if (step) (rows[at + step] ?? find).focus();
  else return;
  event.preventDefault();
};
