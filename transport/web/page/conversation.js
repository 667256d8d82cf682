// The open conversation: its messages, and the way through all that is kept.

import { had, keep } from './away.js';
import { call, callOnce, login } from './cluster.js';
import { showFile } from './files.js';
import { address, author, mentionsMe, create, isMe, isRoom, isAnonymous, join, known, loaded, partner, read } from './rooms.js';
import { $, bare, button, day, fill, icon, isLog, list, make, rich, soon, time } from './text.js';
import { cancelUpload, drop, edit, outbox, prefill, reply, send } from './write.js';

const log = $('.log'), newest = $('#newest');

const page = 100; // messages to load at a time
const most = ({ name }) => isAnonymous(name) ? 10 * page : 4 * page; // messages to hold and to draw
const beforeAll = '0000000000002'; // an id
const together = 5 * 60e3;
const reactions = { __proto__: null, '👍': 'Thumbs up', '🙏': 'Thank you', '🎉': 'Party', '👀': 'I am looking' };

// A conversation holds a range of messages without gaps. There may be older and newer ones. since is
// the last message that the user had seen before, aim the one to which a link leads, end the last
// one that has arrived. moves says who joined and left while the client was watching.
const conversations = new Map();
const newConversation = name => ({ name, messages: [], moves: [], older: name !== '', newer: false });
let conversation = newConversation(''); // the open one

// openConversation shows a conversation from its end, or from the message with this id.
export async function openConversation(name, id) {
  const kept = isRoom(name) && !known(name) ? null : conversations.get(name); // the user may have left
  conversation = kept ?? newConversation(name);
  conversations.delete(name);
  conversations.set(name, conversation);
  const others = [...conversations.keys()].filter(key => !isAnonymous(key));
  if (others.length > 20) conversations.delete(others[0]);

  const since = () => known(name)?.unread ? known(name).readUpTo ?? '' : null;
  conversation.since = since(); // drawing marks all as read
  conversation.aim = id;
  if (!id) preview(conversation);
  log.ariaLabel = `Messages in ${name}`;
  log.scrollTop = 0;
  drawNow(); // shows what waits, also without a majority, and the text field
  await loaded;
  conversation.since ??= since();
  if (id) await jump(conversation, id).catch(() => isAnonymous(name) || latest(conversation));
  else if (!isAnonymous(name) && (!kept?.messages.length || conversation.newer || conversation.refused)) await latest(conversation);
}

// arrived adds a new message. It reports whether the user is looking at it.
export function arrived(message) {
  const name = partner(message);
  if (message.kind === 'redaction') keep(name, []);
  if (!conversations.has(name) && !isRoom(name)) conversations.set(name, newConversation(name)); // anonymous senders have no history
  const own = conversations.get(name);
  if (!own) return false;
  own.refused = null; // a sender without a history can still write
  amend(own, message);
  own.end = message.id;
  if (!own.newer) {
    if (message.id > own.messages.at(-1)?.id) own.messages.push(message); // add sorts them all
    else add(own, [message]);
    if (own !== conversation || atEnd()) dropOld(own);
  }
  draw();
  return own === conversation && looking();
}

// amend changes the message that an edit or a redaction is about.
function amend(conversation, { id, kind, body, attributes }) {
  const old = (kind === 'edit' || kind === 'redaction') && conversation.messages.find(({ id }) => id === attributes?.re);
  if (!old || old.kind === 'redacted' || old.attributes?.edited > id) return;
  if (kind === 'redaction') Object.assign(old, { kind: 'redacted', body: '', attributes: {} });
  else Object.assign(old, { body, attributes: { ...old.attributes, mentions: attributes.mentions, edited: id } });
}

// showMoves says who has joined the open room, who has left it, and who was removed.
export function showMoves(joined, left, removed) {
  const after = known(conversation.name)?.last?.id ?? '', time = new Date().toISOString();
  const add = (users, has) => conversation.moves.push(...users.filter(user => !isMe(user)).map(user => ({ after, user, has, time })));
  add(joined, 'joined');
  add(left.filter(user => !removed.includes(user)), 'left');
  add(left.filter(user => removed.includes(user)), 'was removed');
  draw();
}

/* Loading */

async function history(own, range) {
  const answer = await call('History', { conversation: own.name, pageSize: page, by: login.user, ...range });
  // People and links can write a name in another way, such as #OPS for #ops.
  if (own === conversation && answer.conversation !== own.name) location.replace(address(answer.conversation, own.aim));
  return answer;
}

// loadAfter returns what follows a message, and whether there may be more. An answer can lack what
// has arrived since the client asked.
async function loadAfter(conversation, id) {
  const { end } = conversation;
  const { messages = [], more } = await history(conversation, { after: id });
  return { messages, newer: Boolean(more) || conversation.end !== end };
}

function add(conversation, messages) {
  const all = new Map([...conversation.messages, ...messages].map(message => [message.id, message]));
  conversation.messages = [...all.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
  for (const message of conversation.messages) amend(conversation, message); // the watch can be faster than the history
}

function dropOld(conversation) {
  if (conversation.messages.length > most(conversation)) Object.assign(conversation, { messages: conversation.messages.slice(-most(conversation)), older: true });
}

function dropNew(conversation) {
  if (conversation.messages.length > most(conversation)) Object.assign(conversation, { messages: conversation.messages.slice(0, most(conversation)), newer: true });
}

// preview shows the end of the first conversation before the list has come. The watch could leave a gap after it.
let previewed;
const preview = conversation => previewed ??= callOnce('History', { conversation: conversation.name, pageSize: 20, by: login.user })
  .then(({ messages }) => { if (conversation.preview === undefined) conversation.preview = messages; drawNow(); }, () => {});

async function latest(conversation) {
  Object.assign(conversation, { messages: [], older: true, newer: false, refused: null });
  try {
    const { messages = [] } = await history(conversation, {});
    conversation.older = messages.length > 0;
    add(conversation, messages);
  } catch (refusal) {
    conversation.removed = await call('GetRoom', { name: conversation.name, by: login.user }).then(room => room.removed?.some(isMe), ({ reason }) => reason === 'REMOVED_FROM_ROOM');
    if (!conversation.messages.length) conversation.refused = refusal.class;
  }
  conversation.preview = null;
  draw();
}

async function jump(conversation, id) {
  if (!conversation.messages.some(message => message.id === id)) {
    const { messages: before = [] } = await history(conversation, { before: id });
    const { messages: after, newer } = await loadAfter(conversation, before.at(-1)?.id ?? beforeAll);
    Object.assign(conversation, { messages: [...before, ...after], older: true, newer });
  }
  drawNow();
  [...$('#log').children].find(row => row.key === id)?.scrollIntoView({ block: 'center' });
}

// extend loads more when the user comes near an end of what is drawn.
async function extend() {
  const current = conversation, above = log.scrollHeight - log.clientHeight + log.scrollTop, below = -log.scrollTop;
  if (current.loading || !current.messages.length) return;
  const first = current.messages[0], last = current.messages.at(-1);
  current.loading = true;
  // While the client waits, other messages can replace these. Then the answer would leave a gap.
  if (current.older && above < 1000) {
    const { messages = [] } = await history(current, { before: first.id }).catch(() => ({}));
    if (current.messages[0] === first) {
      current.older = messages.length > 0;
      add(current, messages);
      dropNew(current);
    }
    draw();
  } else if (current.newer && below < 1000) {
    const { messages, newer } = await loadAfter(current, last.id).catch(() => ({ messages: [], newer: true }));
    if (current.messages.at(-1) === last) {
      current.newer = newer;
      add(current, messages);
      dropOld(current);
    }
    draw();
  }
  current.loading = false;
}

/* Scrolling. The log is a reversed column: its end is 0, and what is above is negative. */

const atEnd = () => log.scrollTop > -40 && !conversation.newer;
const looking = () => atEnd() && document.hasFocus();

log.onscroll = () => {
  newest.hidden = log.scrollTop > -400 && !conversation.newer;
  extend();
  see();
};

newest.onclick = async () => {
  if (conversation.newer) await latest(conversation);
  log.scrollTop = 0;
};

// see marks the conversation as read if the user looks at its end.
function see() {
  const last = conversation.messages.at(-1);
  if (last && looking()) read(conversation.name, [last.id, known(conversation.name)?.last?.id ?? ''].sort()[1]); // the history has no edits
}

addEventListener('focus', () => {
  if (conversation.since === conversation.messages.at(-1)?.id) conversation.since = null;
  see();
});
addEventListener('blur', () => {
  if (atEnd()) conversation.since = conversation.messages.at(-1)?.id;
});

/* Drawing */

export const draw = soon(drawNow);
setTimeout(draw, 1000); // see had

function drawNow() {
  const list = $('#log'), edge = log.getBoundingClientRect().top;
  const stay = !atEnd() && [...list.querySelectorAll('.msg')].find(row => row.getBoundingClientRect().bottom > edge);
  const from = stay && stay.getBoundingClientRect().top;
  const empty = conversation.older && !conversation.messages.length && !conversation.refused;
  if (!empty && !conversation.newer) keep(conversation.name, conversation.messages.slice(-30));
  fill(list, rows(empty ? { ...conversation, messages: conversation.preview ?? had(conversation.name) } : conversation));
  $('#write').hidden = !conversation.name || Boolean(conversation.refused);
  if (stay) {
    const now = [...list.children].find(row => row.key === stay.key);
    if (now) log.scrollTop += now.getBoundingClientRect().top - from;
  }
  extend();
  see();
}

function rows(conversation) {
  if (conversation.refused) return [outside(conversation)];
  const redactedReactions = new Set(conversation.messages.filter(({ attributes }) => attributes?.of === 'reaction').map(({ attributes }) => attributes.re));
  const shown = conversation.messages.filter(({ id, kind }) => !silent(kind) && !redactedReactions.has(id));
  const ids = new Set(shown.map(({ id }) => id));
  const waiting = outbox.filter(({ to, kind, id, logged, failed }) => to === conversation.name && (!silent(kind) || /edit|confirm/.test(kind) && failed) && !ids.has(id ?? logged));
  const all = [...shown, ...waiting], newestOwn = all.findLast(({ id, from }) => id && isMe(from));
  const marks = reactionsTo(conversation.messages);
  const confirmations = Map.groupBy([...conversation.messages, ...outbox].filter(({ kind }) => kind === 'confirm'), ({ attributes }) => attributes.re);
  const moves = Map.groupBy(conversation.moves, ({ after }) => after);
  const rows = [];
  let today, speaker, since = conversation.since; // speaker is the first message of the row that may be continued
  const begin = date => {
    if (date === today) return;
    rows.push(divider('day', today = date));
    speaker = null;
  };
  if (!conversation.older && !isAnonymous(conversation.name) && conversation.messages[0]?.number > 1) rows.push(divider('', 'Older messages are no longer kept.'));
  if (moves.has('')) {
    begin(day(moves.get('')[0].time));
    rows.push(moved(moves.get('')));
  }
  for (const message of all) {
    if (message.kind === 'missing') { // there may be several
      rows.push({ ...divider('', 'Older messages are no longer kept.'), key: message.id });
      continue;
    }
    begin(day(when(message)));
    if (since != null && message.id > since && !isMe(message.from)) {
      rows.push(divider('since', 'New since you left'));
      since = speaker = null;
    }
    if (!follows(message, speaker)) speaker = message;
    rows.push(row(message, speaker !== message, message === newestOwn, marks.get(message.id), confirmations.get(message.id)));
    if (moves.has(message.id)) {
      rows.push(moved(moves.get(message.id)));
      speaker = null;
    }
  }
  if (!all.length && !conversation.older) rows.push(divider('', 'Nothing has been said here yet.'));
  else if (!all.length && !isAnonymous(conversation.name)) rows.push(divider('loading', 'Loading…'));
  if (!all.length && !conversation.older && known(conversation.name)?.leads) rows.push({ ...divider('', button('Invite people', () => prefill('/invite '))), key: 'invite' });
  return rows;
}

// silent reports whether a message changes another one, instead of being shown itself.
const silent = kind => ['reaction', 'redaction', 'edit', 'confirm'].includes(kind);

const divider = (kind, words) => ({ key: words, version: '', draw: () => make('li', { className: `mid ${kind}` }, make('span', {}, words)) });

// moved returns one line for all who joined and left between two messages.
function moved(moves) {
  const last = new Map(moves.map(({ user, has }) => [user, has])); // who left can be back
  const who = has => {
    const names = [...last.keys()].filter(user => last.get(user) === has);
    return names.length > 0 && `${list(names.length > 3 ? [...names.slice(0, 2), `${names.length - 2} others`] : names)} ${names.length > 1 ? has.replace('was', 'were') : has}`;
  };
  return {
    key: 'moves' + moves[0].after, version: moves.length,
    draw: () => make('li', { className: 'mid' }, make('details', {}, make('summary', {}, ['joined', 'left', 'was removed'].map(who).filter(Boolean).join(', ')),
      make('p', {}, moves.map(({ user, has, time: when }, i) => [i ? ', ' : '', `${user} ${has} `, time(when)]).flat()))),
  };
}

// when returns the time of a message. The cluster decides it, so a waiting message has none yet.
const when = ({ time }) => new Date(time ?? Date.now());

// follows reports whether a message continues what its sender has just said. Each alert stands for itself.
const follows = (message, previous) => previous && message.kind !== 'action' && previous.kind !== 'action' &&
  author(message) === author(previous) && !isRoom(message.from ?? '') && when(message) - when(previous) < together;

// reactionsTo returns for each message the reactions to it: the ids by name, by emoji.
function reactionsTo(messages) {
  const marks = new Map();
  const entry = (map, key) => map.get(key) ?? map.set(key, new Map()).get(key);
  for (const { kind, attributes, from, body = '', id } of messages) {
    if (kind === 'reaction' && body.length <= 16) entry(entry(marks, attributes?.re), body).set(from, id);
  }
  return marks;
}

// folded returns the elements of a text, with only ten lines in sight if it has more.
function folded(message, elements) {
  const { body = '' } = message, lines = body.trim().split('\n').filter(line => !/^```\w*$/.test(line)).length;
  if (lines <= 10 && body.length < 1500) return elements;
  const show = open => {
    message.open = toggle.ariaExpanded = open;
    toggle.ariaLabel = open ? 'Show less' : lines > 10 ? `Show all ${lines} lines` : 'Show all';
  };
  const text = make('div', { className: 'long' }, elements), toggle = button('', () => {
    const { top } = text.getBoundingClientRect();
    show(!message.open);
    if (message.open) log.scrollTop += text.getBoundingClientRect().top - top; // the log grows upwards
    else toggle.scrollIntoView({ block: 'nearest' });
  });
  show(Boolean(message.open));
  return [text, toggle];
}

// A finger cannot hover, so a tap shows the time of a message.
log.onclick = ({ target }) => {
  if (target.closest('a, button, summary') || !getSelection().isCollapsed) return;
  $('.tapped')?.classList.remove('tapped');
  target.closest('.msg')?.classList.add('tapped');
};

// A long press opens the menu. After a tap, it selects text.
let pressing, pressed;
log.onpointerdown = ({ pointerType, target }) => {
  const dots = pointerType === 'touch' && !target.closest('a, .tapped') && target.closest('.msg')?.querySelector('.do');
  pressed = null;
  if (dots) pressing = setTimeout(() => (pressed = dots).click(), 400);
};
log.oncontextmenu = () => !pressed;
log.onpointerup = log.onpointercancel = () => clearTimeout(pressing);
log.addEventListener('touchend', event => {
  if (!pressed) return;
  event.preventDefault();
  if (!$('#menu:popover-open')) pressed.click(); // lifting the finger has closed it
});

function row(message, more, newestOwn, marks = new Map(), confirmations = []) {
  const { id, kind, from = '', attributes, failed } = message, mine = isMe(from);
  const repliedTo = attributes?.re && conversation.messages.find(({ id }) => id === attributes.re);
  const waiting = id && outbox.findLast(entry => entry.kind === 'edit' && entry.attributes.re === id && !entry.id && !entry.failed), kept = id && !waiting;
  const names = ['msg', more && 'more', mine && 'mine', mentionsMe(message) && 'tome', !kept && 'sending', id && id === conversation.aim && 'aim',
    kind === 'action' && 'act', kind === 'redacted' && 'deleted'].filter(Boolean).join(' ');
  const counts = kind === 'redacted' ? [] : [...marks].slice(0, 20).map(([emoji, by]) => [emoji, by.size, by.has(login.user)]);
  return {
    key: id ?? message.session + message.sequence,
    version: [names, newestOwn, confirmations.map(({ id, failed }) => id ?? !failed), counts, message.time, kind, attributes?.edited, waiting?.sequence, repliedTo && `replies ${repliedTo.kind} ${repliedTo.attributes?.edited}`, failed, !kept && waitingWord()].join(),
    draw: () => make('li', { className: names },
      kind !== 'action' && make('b', { className: 'who' }, make('bdi', {}, from), attributes?.name && make('bdi', {}, ` (${attributes.name})`)),
      make('div', { className: 'text' },
        attributes?.re && make('a', { className: 're', href: address(conversation.name, attributes.re) },
          icon('re'), make('span', { className: 'sr' }, 'Reply to '), repliedTo ? [make('b', {}, author(repliedTo)), ' ', bare(repliedTo) || '(deleted)'] : 'an earlier message'),
        folded(message, words({ ...message, body: (waiting || message).body })),
        showFile(message, conversation.name), message.held && button('Cancel', cancelUpload, 'cancel'),
        attributes?.edited && firstText(message),
        attributes?.urgent && urgent(message, confirmations),
        failed && make('p', { className: 'wrong' }, failed, ' ',
          button('Send again', () => { drop(message, true); send({ ...message, failed: '', unsure: false }); }), ' ',
          !kind && !message.held && button('Change', () => { drop(message); prefill(message.body); }), ' ',
          button('Remove', () => drop(message))),
        counts.length > 0 && make('ul', { className: 'marks', ariaLabel: 'Reactions' }, counts.map(([emoji, n, pressed]) =>
          make('li', {}, make('button', { ariaPressed: pressed, ariaLabel: `${reactions[emoji] ?? emoji}, ${n}${pressed ? ', with yours' : ''}`, onclick: () => react(message, emoji) },
            emoji, ' ', make('span', {}, n)))))),
      make('div', { className: 'when' },
        !failed && kind !== 'redacted' && (newestOwn || !kept) && sign(kept),
        message.time && make('a', { href: address(conversation.name, id) }, time(message.time)),
        id && conversation.name && make('button', { className: 'icon do', ariaLabel: 'Reply, react and more', popovertarget: 'menu', onclick: () => openMenu(message) }, icon('dots')))),
  };
}

// urgent says who has confirmed a message. A confirmation counts only when a majority has it.
function urgent({ id, from }, confirmations) {
  const names = new Set(confirmations.filter(one => one.id).map(one => one.from));
  const confirm = () => send({ to: conversation.name, kind: 'confirm', body: 'confirmed', attributes: { re: id } });
  return make('p', { className: 'urgent' }, names.size ? `Urgent, confirmed by ${list([...names])}`
    : [make('b', {}, 'Urgent, not confirmed yet'), id && (confirmations.some(one => !one.failed) ? 'Confirming…' : isMe(from) ? button('Stop reminders', confirm) : button('Confirm', confirm, 'go'))]);
}

const waitingWord = () => $('#chat').dataset.link === 'alone' ? 'Waiting' : 'Sending';

// sign shows whether a majority has a message: then two of the dots are joined.
const sign = kept => make('button', { className: 'kept', popovertarget: 'promise' },
  make('span', { className: 'trio', ariaHidden: true }, make('i'), make('i'), make('i')),
  make('span', {}, kept ? 'Kept' : waitingWord()));

// firstText says that a message was edited, and shows on request what it said at first.
function firstText({ id }) {
  const current = conversation, text = make('p');
  const ontoggle = async () => {
    const range = { asSent: true, pageSize: 1 }, { messages: [before] = [] } = await history(current, { ...range, before: id });
    const { messages: [first] = [] } = await history(current, { ...range, after: before?.id ?? beforeAll });
    text.textContent = first?.id === id ? `At first: ${first.body ?? ''}` : 'The first text is no longer kept.';
  };
  return make('details', { className: 'edited', ontoggle }, make('summary', {}, 'edited'), text);
}

function words(message) {
  const { kind, from, body = '' } = message;
  if (kind === 'redacted') return make('p', {}, 'deleted this message');
  if (kind === 'action') return make('p', { dir: 'auto' }, make('b', {}, make('bdi', {}, from)), ' ', body);
  if (isLog(body)) return make('pre', {}, make('code', {}, body));
  return rich(body, name => {
    if (name[0] === '@' && mentionsMe(message) && (isMe(name.slice(1)) || /^@(all|here)$/.test(name))) return make('mark', {}, name);
    if (/^#\p{L}/u.test(name)) return make('a', { href: address(name) }, name);
  });
}

// outside is shown instead of a conversation that the user cannot read.
function outside({ name, refused, removed }) {
  const [why, what, go] = refused === 'NO_SUCH_USER' && isRoom(name) ? [`There is no room ${name}.`, `Start ${name}`, create]
    : refused === 'NO_SUCH_USER' ? [`Nobody here is called ${name}.`]
      : [removed ? `You were removed from ${name}.` : `You are not in ${name}.`, `Join ${name}`, join];
  return {
    key: refused, version: why,
    draw: () => make('li', { className: 'mid outside' }, make('p', {}, why),
      what && button(what, () => go(name).then(() => reopen(name)), 'go')),
  };
}

function reopen(name) {
  conversations.delete(name);
  dispatchEvent(new Event('popstate'));
}

/* What can be done with a message */

function react(message, emoji) {
  const own = reactionsTo(conversation.messages).get(message.id)?.get(emoji)?.get(login.user);
  if (own) redact(own, 'reaction');
  else send({ to: conversation.name, kind: 'reaction', body: emoji, attributes: { re: message.id } });
}

// redact deletes the text of a message. A reaction leaves no trace, so its readers must know
// what it was.
const redact = (id, of = 'message') => send({ to: conversation.name, kind: 'redaction', body: '', attributes: { re: id, of } });

const canEdit = ({ from, kind }) => isMe(from) && !silent(kind) && kind !== 'redacted';

$('#text').addEventListener('keydown', event => {
  const last = event.key === 'ArrowUp' && !event.target.value && conversation.messages.findLast(canEdit);
  if (!last) return;
  event.preventDefault();
  edit(last);
});

function openMenu(message) {
  const menu = $('#menu');
  const item = (words, onclick) => button(words, () => { menu.hidePopover(); onclick(); });
  menu.replaceChildren(
    make('p', { className: 'marks' }, Object.entries(reactions).map(([emoji, ariaLabel]) =>
      Object.assign(item(emoji, () => react(message, emoji)), { ariaLabel }))),
    item('Reply', () => reply(message)),
    canEdit(message) ? item('Edit', () => edit(message)) : '',
    item('Copy link', () => {
      const link = new URL(address(conversation.name, message.id), location);
      if (navigator.clipboard) navigator.clipboard.writeText(link);
      else location = link; // without TLS, browsers have no clipboard: the address bar has the link
    }),
    (isMe(message.from) || known(conversation.name)?.leads) && message.kind !== 'redacted' ? item('Delete', () => redact(message.id)) : '');
}
