// What there is to know: about a conversation, and about the nodes.

import { call, callAll, callOnce, check, cluster, login } from './cluster.js';
import { address, change, choose, has, isOnline, isMe, isRoom, known, leave, namesAfter, setRole, sigil, title } from './rooms.js';
import { draw, showMoves } from './conversation.js';
import { $, button, capital, complete, field, fill, icon, load, make, markdown, number, save, submits, time } from './text.js';
import { checkOutside, hint, invite } from './write.js';

const chat = $('#chat');

/* The open conversation */

const panel = $('#about'), fold = $('.fold');
const roles = ['UNSPECIFIED', 'BANNED', 'INVITED', 'MEMBER', 'MODERATOR', 'OWNER'].map(role => 'ROOM_ROLE_' + role);
const roleName = role => role.slice(10).toLowerCase();
const atLeast = (role, other) => roles.indexOf(role) >= roles.indexOf('ROOM_ROLE_' + other);
let name = '';

export function openAbout(conversation) {
  if (!wide.matches) { // the panel would hide what the user has opened
    chat.dataset.about = '';
    fold.ariaExpanded = false;
  }
  if (name && conversation === name) return;
  name = conversation;
  present = [];
  invited.textContent = invitees.value = '';
  $('#topic').textContent = '';
  $('.conversation h2 .sigil').replaceWith(sigil(name));
  $('.conversation h2 .name').textContent = title(name);
  drawAbout();
}

// In a narrow window, the panel lies on top of the conversation, so it opens only for a moment.
const wide = matchMedia('(width >= 75rem)');
const unfold = () => { chat.dataset.about = wide.matches ? load('about') ?? (innerWidth >= 1360 ? 'open' : '') : ''; };
unfold();
wide.onchange = () => {
  const before = chat.dataset.about;
  unfold();
  if (before !== chat.dataset.about) drawAbout();
};
fold.onclick = () => {
  chat.dataset.about = chat.dataset.about ? '' : 'open';
  if (wide.matches) save('about', chat.dataset.about);
  drawAbout();
};

$('.conversation h2').onclick = () => fold.click();
$('.list').oncontextmenu = event => { // for Mute
  const row = event.target.closest('a.row:not(.hit)');
  if (!row) return;
  event.preventDefault();
  row.click();
  if (!chat.dataset.about) fold.click();
};
$('.conversation .back').onclick = event => {
  if (!chat.dataset.about || wide.matches) return;
  event.preventDefault();
  event.stopPropagation(); // one step back is the conversation
  fold.click();
};

let room = null, members = [], drawMembers = () => {};
let present = []; // who was online in the room when the client last asked

// In a larger room, nobody wants to know who joins and leaves.
const quietRoom = 500;

addEventListener('roomchange', drawAbout);
addEventListener('presence', ({ detail: { conversation, online } }) => {
  $('.conversation h2 .sigil').replaceWith(sigil(name));
  if (conversation !== name) return $('#online') && drawMembers();
  const joined = online.some(name => !members.some(({ user, role }) => user === name && atLeast(role, 'MEMBER')));
  const gone = present.some(name => !online.includes(name)); // they may have left the room
  present = online;
  if (isRoom(name) && (joined || gone) && members.length <= quietRoom && !panel.contains(document.activeElement)) drawAbout();
  else if ($('#online')) drawMembers();
});

// compare shows who has joined and left since the members of the same room were loaded before.
function compare(before, { members: now = [], removed = [] }) {
  const names = members => members.filter(({ role }) => atLeast(role, 'MEMBER')).map(({ user }) => user);
  const [old, current] = [names(before), names(now)];
  if (now.length <= quietRoom) showMoves(current.filter(name => !old.includes(name)), old.filter(name => !current.includes(name)), removed);
}

async function drawAbout() {
  const current = name, open = chat.dataset.about === 'open';
  fold.ariaExpanded = open;
  const kept = room?.name === name ? room : null; // without a majority, there is no answer
  const answer = cluster.alone || !isRoom(name) ? kept : await call('GetRoom', { name, by: login.user }).catch(() => null);
  if (current !== name) return;
  if (room && room.name === answer?.name) compare(members, answer);
  room = answer;
  members = room?.members ?? [];
  const role = members.find(({ user }) => isMe(user))?.role;
  const leads = atLeast(role, 'MODERATOR');
  if (known(name)) known(name).leads = leads;
  draw();
  $('#topic').textContent = room?.settings?.topic ?? (room?.settings?.inviteOnly ? 'Invited people only' : '');
  if (!open) return;
  panel.replaceChildren(
    make('header', { className: 'top' }, make('h2', {}, 'About')),
    make('div', { className: 'rows' }, room?.settings?.topic && make('p', {}, room.settings.topic), name && (!isRoom(name) || atLeast(role, 'MEMBER')) && ticks(name),
      room ? about(room, role) : name && !isRoom(name) && saveForm(name)));
  if (room) drawMembers();
}

function about({ name, settings = {} }, role) {
  const leads = atLeast(role, 'MODERATOR');
  members.sort(byRole);
  drawMembers = () => {
    const groups = Map.groupBy(members, ({ user, role }) => !atLeast(role, 'MEMBER') ? 'outside' : isOnline(user) ? 'online' : 'away');
    const show = (id, words, more = '') => {
      const group = groups.get(id) ?? [];
      $('#' + id).textContent = `${words}, ${group.length}${more}`;
      $('#' + id).hidden = !group.length;
      fill($(`#${id} + ul`), group.map(member => memberRow(member, role)));
    };
    show('online', 'Online');
    show('away', 'Away', members.length < 1000 ? '' : ' or more'); // GetRoom returns no more
    show('outside', 'Not in the room');
  };
  return [
    settings.inviteOnly && make('p', {}, 'Only invited people can join.'),
    leads && inviteForm,
    make('h3', {}, 'Messages'),
    make('p', {}, describeRetention(settings)),
    leads && settingsForm(name, settings),
    atLeast(role, 'MEMBER') && saveForm(name),
    atLeast(role, 'MEMBER') && make('p', {}, button(`Leave ${name}`, () => leave(name), 'quiet')),
    make('h3', { id: 'online' }), make('ul', { ariaLabel: 'Online' }),
    make('h3', { id: 'away' }), make('ul', { ariaLabel: 'Away' }),
    make('h3', { id: 'outside' }), make('ul', { ariaLabel: 'Not in the room' }),
    atLeast(role, 'MEMBER') && webhooks(name, leads),
  ];
}

const tick = (words, name, checked, onchange) => make('label', { className: 'tick' }, make('input', { type: 'checkbox', name, checked: Boolean(checked), onchange }), words);

const ticks = name => make('p', { className: 'ticks' }, [['favourite', 'Favourite'], ['muted', 'Mute'], ...isRoom(name) ? [['notify-all', 'Notify for every message']] : []].map(([quality, words]) =>
  tick(words, quality, has(quality, name), ({ target }) => choose(quality, name, target.checked))));

// Each invitation draws the panel again, and this form stays.
const invitees = make('input', { id: 'invitees', name: 'names', placeholder: 'Invite people', ariaLabel: 'Names of people to invite', required: true, autocomplete: 'off' });
const suggested = make('ul', { className: 'commands', ariaLabel: 'Suggestions' }), invited = make('p', { id: 'invited', className: 'soft', role: 'status' });
const inviteForm = make('form', { className: 'ask' }, invitees, suggested, make('button', { className: 'go' }, 'Invite'), invited);
inviteForm.onsubmit = submits(async ({ names }) => {
  invitees.value = '';
  invited.textContent = await invite(name, names);
});
complete(invitees, suggested, word => word && namesAfter(word.replace(/^@/, '')));

// webhooks lists the webhooks of a room, and who has created each.
function webhooks(room, leads) {
  const section = $('#hooks')?.room === room ? $('#hooks') : Object.assign(make('div', { id: 'hooks' }), { room }), { user } = login;
  const revoke = (tokenId, label) => confirm(`Revoke the webhook ${label}? Nothing can post with it any more.`) && call('RevokeToken', { user, room, tokenId }).then(drawAbout);
  callOnce('ListTokens', { user, room }).then(({ tokens }) => !tokens ? section.replaceChildren() : section.replaceChildren(make('h3', {}, 'Webhooks'),
    make('ul', {}, tokens.map(({ tokenId, label = tokenId, creator }) => make('li', {}, make('span', { className: 'name' }, label), make('small', {}, `created by ${creator}`),
      (leads || isMe(creator)) && make('button', { className: 'icon', ariaLabel: `Revoke the webhook ${label}`, onclick: () => revoke(tokenId, label) }, icon('close')))))), () => {});
  return section;
}

const describeRetention = ({ retentionDays, retentionMessages }) =>
  [retentionMessages && `The newest ${retentionMessages} are kept.`, retentionDays && `Kept for ${retentionDays} days.`].filter(Boolean).join(' ') || 'The cluster keeps as many as it can.';

const byRole = (a, b) => roles.indexOf(b.role) - roles.indexOf(a.role) || a.user.localeCompare(b.user);

function memberRow({ user, role }, mine) {
  const word = isMe(user) ? 'you' : role === 'ROOM_ROLE_MEMBER' ? '' : roleName(role);
  return {
    key: user, version: role,
    draw: () => make('li', {}, sigil(user),
      make('a', { className: isOnline(user) ? 'name' : 'name away', href: address(user) }, user), word && make('small', {}, word),
      !isMe(user) && atLeast(mine, atLeast(role, 'MODERATOR') ? 'OWNER' : 'MODERATOR') &&
        make('button', { className: 'icon', ariaLabel: `What ${user} may do`, popovertarget: 'menu', onclick: () => openRoles(user, role, mine) }, icon('dots'))),
  };
}

// openRoles fills the menu with the roles that the user can give to somebody.
function openRoles(user, role, mine) {
  const changes = {
    ...atLeast(role, 'MEMBER') && atLeast(mine, 'OWNER') && { OWNER: 'Make owner', MODERATOR: 'Make moderator', MEMBER: 'Make member' },
    UNSPECIFIED: role.endsWith('BANNED') ? 'Unban' : role.endsWith('INVITED') ? 'Revoke the invitation' : 'Remove',
    BANNED: 'Ban',
  };
  const set = async (room, to) => {
    if (to === 'UNSPECIFIED' && !atLeast(role, 'MEMBER')) { // the user may have joined since then, and must stay
      await checkOutside(room, user).catch(refusal => { drawAbout(); throw refusal; });
    }
    await setRole(room, to, user);
  };
  $('#menu').replaceChildren(...Object.entries(changes).filter(([to]) => !role.endsWith(to)).map(([to, words]) =>
    make('button', { popovertarget: 'menu', onclick: () => set(name, to) }, words)));
}

function settingsForm(name, { topic = '', retentionMessages = '', retentionDays = '', inviteOnly, hidden, moderated, moderatorsMentionAll, moderatorsUrgent }) {
  const save = ({ topic, retentionMessages, retentionDays, ...ticks }) => change('SetRoom', {
    name, settings: {
      topic, retentionMessages: Number(retentionMessages), retentionDays: Number(retentionDays),
      ...Object.fromEntries(Object.keys(ticks).map(name => [name, true])),
    },
  });
  return make('details', {}, make('summary', {}, 'Settings'),
    make('form', { className: 'ask', onsubmit: submits(save) },
      field('Topic', { name: 'topic', value: topic, maxLength: 390 }),
      field('Retention in messages', { name: 'retentionMessages', type: 'number', min: 0, value: retentionMessages, placeholder: 'As many as possible' }),
      field('Retention in days', { name: 'retentionDays', type: 'number', min: 0, value: retentionDays, placeholder: 'Forever' }),
      tick('Only invited people can join', 'inviteOnly', inviteOnly),
      tick('Others do not see this room', 'hidden', hidden),
      tick('Only owners and moderators can write', 'moderated', moderated),
      tick('Only owners and moderators can mention @all', 'moderatorsMentionAll', moderatorsMentionAll),
      tick('Only owners and moderators can send urgent messages', 'moderatorsUrgent', moderatorsUrgent),
      make('button', { className: 'go' }, 'Save')));
}

// saveForm saves a conversation as a document, for example for a post-mortem.
function saveForm(conversation) {
  const download = async ({ since }) => {
    const wanted = ({ time }) => !since || new Date(time) >= new Date(since);
    let all = [];
    do {
      const { messages } = await call('History', { conversation, before: all[0]?.id, asSent: true, by: login.user });
      if (!messages) break;
      all = messages.concat(all);
    } while (wanted(all[0]));
    if (all[0]?.number > 1) all.unshift({ id: '', kind: 'missing', time: all[0].time });
    const href = URL.createObjectURL(new Blob([markdown(conversation, all.filter(wanted))], { type: 'text/markdown' }));
    make('a', { href, download: title(conversation) + '.md' }).click();
    setTimeout(URL.revokeObjectURL, 60e3, href);
  };
  return make('details', { id: 'save' }, make('summary', {}, 'Save as Markdown'), make('form', { className: 'ask', onsubmit: submits(download) },
    field('Since (empty: everything)', { name: 'since', type: 'datetime-local' }), make('button', { className: 'go' }, 'Save')));
}

/* The nodes */

let lost = 0; // since when no node answers, or no new messages arrive

// drawNodes says how the cluster is: in the corner, above the text field, and in the status view.
export function drawNodes() {
  const { node, members, voters, up, majority } = cluster, alone = cluster.answers && cluster.alone;
  if (alone || cluster.answers && (cluster.connected || !login.authorization)) lost = 0;
  else if (!lost) {
    lost = Date.now();
    setTimeout(drawNodes, 2000); // most nodes are replaced sooner: then nobody needs to know
  }
  const link = alone ? 'alone' : lost && Date.now() - lost >= 2000 ? 'lost' : 'up';
  if (link !== chat.dataset.link) hint(link === 'lost' ? 'Keep writing. It is sent as soon as a node answers.' : '');
  chat.dataset.link = link;

  for (const dots of document.querySelectorAll('.dots')) {
    dots.replaceChildren(...voters.map(({ reachable }) => make('i', { className: reachable && link !== 'lost' ? '' : 'off' })));
  }
  const say = link === 'lost' ? 'reconnecting…' : node ? `${node} · ${up.length} of ${voters.length} up` : '';
  for (const place of document.querySelectorAll('.say')) if (place.textContent !== say) place.textContent = say;

  const missing = majority - up.length;
  const until = `until ${number(missing)} more ${missing === 1 ? 'node is' : 'nodes are'} back.`;
  $('.news').hidden = !alone;
  $('.news b').textContent = `New messages wait ${until}`;
  $('.news p span').textContent = `A message counts only when ${number(majority)} of the ${number(voters.length)} have it. What you write stays on this device and goes out by itself.`;
  const spare = voters.length - majority;
  $('#promise span').textContent = spare > 0 ? `Any ${number(spare)} of the ${number(voters.length)} can die now, and it is still here.` : '';
  $('#nodes').textContent = alone ? `Joining must wait ${until}` : spare > 0 ? `${capital(number(voters.length))} machines keep this chat. Any ${number(spare)} of them can fail, and what you wrote is still here.` : '';
  if (location.pathname === '/status') {
    drawStatus(node, members, voters.length, up.length, majority);
    drawActivity(members);
  }
}

function drawStatus(node, members, all, up, majority) {
  for (const section of document.querySelectorAll('#status section')) section.hidden = !all;
  if (!all) {
    $('#status h1').textContent = 'Log in to see the nodes';
    return;
  }
  const nodes = all === 1 ? 'node' : 'nodes';
  $('#status h1').textContent = up === all ? all === 1 ? 'The node is up' : `All ${number(all)} nodes are up` : `${capital(number(up))} of ${number(all)} ${nodes} ${up === 1 ? 'is' : 'are'} up`;
  $('#status header p').textContent = up < majority ? 'New messages wait.'
    : up > majority ? `Any ${number(up - majority)} of them can fail now, and the chat goes on.`
      : 'The chat goes on; one more must not fail.';
  const roles = { ROLE_LEADER: 'leads', ROLE_FOLLOWER: 'follows', ROLE_CANDIDATE: 'asks for votes', ROLE_LEARNER: 'receives the log' };
  fill($('#status tbody'), members.map(({ name, role, reachable, clientAddress = '' }) => ({
    key: name, version: [role, reachable, name === node, killable].join(),
    draw: () => make('tr', {},
      make('th', { scope: 'row' }, name),
      make('td', {}, make(role === 'ROLE_LEADER' ? 'b' : 'span', {}, reachable ? roles[role] ?? 'starts' : 'does not answer'), name === node && ', serves you'),
      make('td', {}, clientAddress, killable && reachable && make('button', { className: 'kill', ariaLabel: `Kill ${name}`, onclick: () => kill(clientAddress) }, 'Kill'))),
  })));
}

// In the cluster of parley dev, people can kill a node, and go on talking.
let killable;

async function askKillable() {
  killable ??= await fetch('/kill').then(({ status }) => status === 204, () => undefined);
}

const kill = address => fetch(`${location.protocol}//${address}/kill`, { method: 'POST' }).catch(check);

// drawActivity shows what happened in the last day. A node forgets it when it dies, so all nodes
// are asked.
async function drawActivity(members) {
  askKillable();
  const answers = await callAll('ClusterStatus', { activity: true });
  const terms = new Map();
  for (const election of answers.flatMap(({ elections = [] }) => elections)) {
    if (!(terms.get(election.term)?.pauseMs > (election.pauseMs ?? 0))) terms.set(election.term, election);
  }
  const elections = [...terms.values()].sort((a, b) => a.term - b.term);
  const messagesPerMinute = answers.map(answer => answer.messagesPerMinute ?? []).sort((a, b) => b.length - a.length)[0] ?? [];

  const width = 960, minute = 60e3, now = Date.now();
  const first = elections.length ? Date.parse(elections[0].time) : now;
  const start = Math.min(Math.max(first, now - 1440 * minute), now - minute);
  const x = time => Math.max(0, Math.round((Date.parse(time) - start) / (now - start) * width));
  const y = name => 14 + 28 * members.findIndex(member => member.name === name);
  const set = (path, d) => $(path).setAttribute('d', d);

  $('#led span').textContent = `in the last ${duration(now - start)}`;
  $('.band ul').replaceChildren(...members.map(({ name }) => make('li', {}, name)));
  $('.lanes').setAttribute('viewBox', `0 0 ${width} ${28 * members.length}`);
  $('.lanes').style.height = `${28 * members.length}px`;
  set('.follow', members.map(({ name }) => `M0 ${y(name)}H${width}`).join(''));
  const points = elections.map(({ leader, time }) => ({ x: x(time), y: y(leader) })).filter(({ y }) => y > 0);
  set('.lead', points.map(({ x, y }, i) => `M${x} ${y}H${points[i + 1]?.x ?? width}`).join(''));
  set('.turn', points.slice(1).map(({ x, y }, i) => `M${x} ${points[i].y}V${y}`).join(''));

  const counts = messagesPerMinute.slice(-Math.ceil((now - start) / minute)), most = Math.max(1, ...counts);
  $('#rate span').textContent = `this minute ${counts.at(-1) ?? 0}, most ${Math.max(0, ...counts)}`;
  set('.rate path', counts.map((n, i) => `${i ? 'L' : 'M'}${Math.round(i / (counts.length - 1 || 1) * width)} ${57 - Math.round(54 * n / most)}`).join(''));
  $('.axis').replaceChildren(...[0, 1, 2, 3].map(i => time(start + i / 4 * (now - start))), 'now');

  $('.turns').replaceChildren(...elections.toReversed().map(({ time: when, leader, pauseMs }, i, all) => make('li', {}, time(when),
    make('p', {}, `${leader} leads${!all[i + 1] ? '' : all[i + 1].leader === leader ? ' again' : ` after ${all[i + 1].leader}`}.`),
    make('b', {}, pauseMs ? duration(pauseMs) : ''))));
}

const duration = ms => ms < 995 ? `${Math.round(ms)} ms` : ms < 120e3 ? `${Math.round(ms / 1000)} s` : ms < 7200e3 ? `${Math.round(ms / 60e3)} minutes` : `${Math.round(ms / 3600e3)} hours`;

setInterval(() => document.hidden || check(), 5000);
