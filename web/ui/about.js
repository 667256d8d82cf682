// The heading of the open conversation, and the panel beside it: members, settings and webhooks.
//
// Each section of the panel is drawn from data that includes the name of its room, and its buttons act
// on that name. So they can never hit another room than the one that they stand under.

import { cluster, clusterChanged } from '../api/cluster.js';
import { coalesce } from '../lib/async.js';
import { toMarkdown } from '../lib/export.js';
import { ALERTS, isRoom, titleOf, toHash } from '../lib/names.js';
import { load, save } from '../lib/storage.js';
import { conversationNamed, membershipChanged, ready } from '../model/conversations.js';
import { isMe } from '../model/message.js';
import { isOnline, presenceChanged, refreshPresence } from '../model/presence.js';
import { prefers, profileChanged, pushEnabled, setPreference } from '../model/profile.js';
import {
  addWebhook, adoptWebhook, changeSettings, invite, isMember, listWebhooks, loadRoom, MAX_LISTED_MEMBERS,
  namesStartingWith, rankOf, requireOutsider, revokeWebhook, rightsIn, Role, roomChanged, roomNamed, setRole,
} from '../model/rooms.js';
import { fetchTranscript } from '../model/timeline.js';
import { needsSecondLook, previewReport } from '../model/urgent.js';
import { makeCombobox, suggestNames } from './combobox.js';
import {
  $, beforePaint, button, checkbox, classes, confirmAction, disclosure, drawRows, field, form, iconButton, make,
  setChildren, showSecretURL, submitButton, targetOf,
} from './dom.js';
import { confirmAndLeave, sigil } from './list.js';
import { menuItem } from './menu.js';
import { navigate } from './router.js';

/** In a window of this many pixels, the panel is open at first. */
const OPEN_FROM_WIDTH = 1360;
const PRESENCE_DELAY_MS = 2000;
const MAX_TOPIC_LENGTH = 390;
const MAX_LABEL_LENGTH = 64;
const DEFAULT_ESCALATION_SECONDS = 300;

/** @type {[keyof RoomSettings, string][]} */
const SWITCHES = [
  ['inviteOnly', 'Only invited people can join'],
  ['hidden', 'Others do not see this room'],
  ['membersManage', 'Members can invite and set the topic, as in an open room'],
  ['moderated', 'Only owners, moderators and speakers can write'],
  ['moderatorsTopic', 'Only owners and moderators can set the topic'],
  ['moderatorsMentionAll', 'Only owners and moderators can mention @all'],
  ['moderatorsUrgent', 'Only owners and moderators can send urgent messages'],
];

const chat = $('#chat');
/** In a narrower window, the panel lies on top of the conversation. */
const wideWindow = matchMedia('(width >= 75rem)');
/** The name of the open conversation. */
let current = '';
/** The room in which the user has set who is on call. It shows who would be reached: that member may have no device. */
let onCallSetIn = '';

export function initAbout() {
  const refreshSoon = coalesce(PRESENCE_DELAY_MS, () => refreshPresence(current));
  let memberCount = 0;
  roomChanged.listen(name => {
    if (name !== current) return;
    draw();
    const before = memberCount;
    memberCount = roomNamed(name)?.members.filter(member => isMember(member.role)).length ?? 0;
    if (before && memberCount > before && isOpen() && !document.hidden) refreshSoon(); // is the new member online?
  });
  membershipChanged.listen(name => name === current && reload(name));
  profileChanged.listen(draw);
  presenceChanged.listen(draw);
  clusterChanged.listen(draw);

  restorePanel();
  wideWindow.onchange = restorePanel;
  $('.fold').onclick = $('.conversation h2').onclick = togglePanel;
  $('.conversation .back').onclick = event => {
    if (!isOpen() || wideWindow.matches) return;
    event.preventDefault(); // one step back from the panel is the conversation
    togglePanel();
  };
  $('.list').oncontextmenu = event => { // people look for Mute there
    const link = targetOf(event).closest('a.row:not(.hit)')?.getAttribute('href');
    if (!link) return;
    event.preventDefault();
    navigate(link);
    if (!isOpen()) togglePanel();
  };
}

/** @param {string} name */
export function showAbout(name) {
  if (!wideWindow.matches) setPanelOpen(false); // it would hide what the user has opened
  const isNew = name !== current;
  current = name;
  drawNow();
  if (isNew) reload(name);
}

/** @param {string} name */
async function reload(name) {
  await ready; // what changes later is in the watch
  await Promise.all([loadRoom(name), refreshPresence(name)]);
}

const isOpen = () => chat.dataset.about === 'open';

/** @param {boolean} open */
function setPanelOpen(open) {
  chat.dataset.about = open ? 'open' : '';
  $('.fold').ariaExpanded = String(open);
  drawNow();
}

const restorePanel = () => setPanelOpen(wideWindow.matches && (load('panel') ?? innerWidth >= OPEN_FROM_WIDTH));

function togglePanel() {
  setPanelOpen(!isOpen());
  if (wideWindow.matches) save('panel', isOpen());
  if (isOpen()) refreshPresence(current);
}

/* Drawing */

const draw = beforePaint(drawNow);

function drawNow() {
  const room = roomNamed(current);
  $('.conversation h2 .sigil').replaceWith(sigil(current, isOnline(current)));
  $('.conversation h2 .name').textContent = titleOf(current);
  $('#topic').textContent = room?.settings.topic ?? (room?.settings.inviteOnly ? 'Invited people only' : '');
  const sections = isOpen() && current ? sectionsOf(current, room) : [];
  drawRows($('#about .rows'), sections, section => section.draw(section.data));
  if (isOpen() && room) drawMembers(room);
}

/**
 * @template Data
 * @param {(data: Data) => HTMLElement} draw
 * @param {Data} data
 * @returns {{key: string, draw: (data: any) => HTMLElement, data: Data}}
 */
const section = (draw, data) => ({ key: draw.name, draw, data });

/**
 * @param {string} name
 * @param {Room} [room]
 */
function sectionsOf(name, room) {
  const takesPart = !isRoom(name) || Boolean(conversationNamed(name));
  const { owns, moderates, speaks, pages, manages } = rightsIn(room);
  const settings = room?.settings ?? {};
  const sections = [
    settings.topic && section(drawTopic, settings.topic),
    takesPart && section(drawPreferences, { name, preferences: preferencesOf(name) }),
    settings.inviteOnly && section(drawInviteOnly, undefined),
    manages && section(drawInviteForm, name),
    room && takesPart && section(drawPaging, { name, settings, pages, showsPreview: onCallSetIn === name }),
    room && moderates && section(drawPagingForm, { name, settings, members: namesOfMembers(room) }),
    room && section(drawRetention, settings),
    moderates && section(drawSettingsForm, { name, settings, owns }),
    manages && !moderates && !settings.moderatorsTopic && section(drawTopicForm, { name, topic: settings.topic }),
    takesPart && section(drawExportForm, name),
    room && takesPart && section(drawLeaveButton, name),
    room && section(drawMemberLists, name),
    room && takesPart && section(drawWebhooks, { name, moderates, speaks, pages }),
  ];
  return sections.flatMap(one => one || []);
}

/** @param {string} topic */
const drawTopic = topic => make('p', { dir: 'auto' }, topic);

const drawInviteOnly = () => make('p', {}, 'Only invited people can join.');

/** @param {string} name */
const drawLeaveButton = name =>
  make('p', {}, button(`Leave ${name}`, () => confirmAndLeave(name), { className: 'quiet' }));

/** @param {string} name */
function preferencesOf(name) {
  /** @type {[import('../model/profile.js').Preference, string][]} */
  const offered = [['favourite', 'Favourite'], ['muted', 'Mute']];
  if (isRoom(name) && pushEnabled()) offered.push(['notify-all', 'Notify for every message']);
  return offered.map(([preference, label]) => ({ preference, label, checked: prefers(preference, name) }));
}

/** @param {{name: string, preferences: ReturnType<typeof preferencesOf>}} data */
const drawPreferences = ({ name, preferences }) => make('p', { className: 'ticks' },
  preferences.map(({ preference, label, checked }) => checkbox(label, {
    name: preference,
    checked,
    async onchange(/** @type {Event} */ event) {
      const box = /** @type {HTMLInputElement} */ (event.target);
      await setPreference(preference, name, box.checked).finally(() => {
        box.checked = prefers(preference, name);
      });
    },
  })));

/** @param {string} name */
function drawInviteForm(name) {
  const input = make('input', {
    id: 'invitees', name: 'names', placeholder: 'Invite people', ariaLabel: 'Names of people to invite',
    required: true, autocomplete: 'off',
  });
  const suggestions = make('ul', { id: 'invitable', className: 'commands', ariaLabel: 'Suggestions' });
  const result = make('p', { id: 'invited', className: 'soft', role: 'status' });
  const inviteForm = form(async ({ names }) => {
    input.value = '';
    result.textContent = await invite(name, names);
  }, input, suggestions, submitButton('Invite'), result);
  makeCombobox(input, suggestions,
    async word => word ? suggestNames(await namesStartingWith(word.replace(/^@/, ''))) : []);
  return inviteForm;
}

/** @param {{name: string, settings: RoomSettings, pages: boolean, showsPreview: boolean}} data */
function drawPaging({ name, settings: { onCall }, pages, showsPreview }) {
  const preview = make('p', { className: 'preview', role: 'status' });
  const ontoggle = async () => {
    if (!details.open) return;
    preview.textContent = 'Asking…';
    const report = await previewReport(name, '');
    preview.textContent = report.text;
    preview.classList.toggle('failing', needsSecondLook(report));
  };
  /** @type {HTMLDetailsElement} */
  const details = disclosure('Who would be reached?', preview, { ontoggle, open: showsPreview });
  return make('div', { id: 'paging' },
    make('h3', {}, 'Urgent messages and alerts'),
    make('p', {}, onCall ? `${onCall} is on call.` : 'Nobody is on call.'),
    make('a', { className: 'quiet', href: toHash(name, ALERTS) }, 'Show the alerts'),
    pages && details);
}

/** @param {Room} room */
const namesOfMembers = room => room.members.filter(member => isMember(member.role)).map(member => member.user).sort();

/**
 * Returns the settings that the user has edited in a form. Sending the others, too, would undo what somebody else
 * has changed since the form was drawn.
 * @param {Record<string, any>} shown the settings in the form at first; a missing one is '', false or 0
 * @param {RoomSettings} submitted
 * @returns {RoomSettings}
 */
const editedSettings = (shown, submitted) =>
  Object.fromEntries(Object.entries(submitted).filter(([key, value]) => key in shown ? value !== shown[key] : value));

/** @param {{name: string, settings: RoomSettings, members: string[]}} data */
function drawPagingForm({ name, settings, members }) {
  const { onCall = '', escalateAfterSeconds = DEFAULT_ESCALATION_SECONDS, noEscalation } = settings;
  const minutes = noEscalation ? 0 : escalateAfterSeconds / 60;
  /** @param {Record<string, string>} values */
  const submit = async values => {
    const seconds = Math.round(Number(values.minutes) * 60);
    await changeSettings(name, {
      ...values.onCall !== onCall && { onCall: values.onCall },
      ...Number(values.minutes) !== minutes && { escalateAfterSeconds: seconds, noEscalation: !seconds },
    });
    onCallSetIn = name;
    draw();
  };
  const options = ['', ...members]
    .map(value => make('option', { value, selected: value === onCall }, value || 'Nobody'));
  return disclosure('Set who is on call', form(submit,
    make('label', {}, 'On call', make('select', { name: 'onCall' }, options)),
    field('Minutes until everybody is notified (0: never)', {
      name: 'minutes', type: 'number', min: 0, step: 'any', required: true, value: minutes,
    }),
    submitButton('Save')), { id: 'on-call' });
}

/** @param {RoomSettings} settings */
function drawRetention({ retentionMessages, retentionDays }) {
  const limits = [
    retentionMessages && `The newest ${retentionMessages} are kept.`,
    retentionDays && `Kept for ${retentionDays} days.`,
  ];
  return make('div', {},
    make('h3', {}, 'Messages'),
    make('p', {}, limits.filter(Boolean).join(' ') || 'The cluster keeps as many as it can.'));
}

const topicField = (topic = '') => field('Topic', { name: 'topic', value: topic, maxLength: MAX_TOPIC_LENGTH });

/** @param {{name: string, topic?: string}} data */
const drawTopicForm = ({ name, topic }) => disclosure('Set the topic',
  form(values => changeSettings(name, { topic: values.topic }), topicField(topic), submitButton('Save')));

/** @param {{name: string, settings: RoomSettings, owns: boolean}} data */
function drawSettingsForm({ name, settings, owns }) {
  /** @type {(label: string, key: keyof RoomSettings, placeholder: string) => HTMLElement} */
  const retentionField = (label, key, placeholder) =>
    field(label, { name: key, type: 'number', min: 0, value: settings[key] ?? '', placeholder });
  /** @type {import('./dom.js').Submit} */
  const submit = values => changeSettings(name, editedSettings(settings, {
    topic: values.topic,
    ...owns && { retentionMessages: Number(values.retentionMessages), retentionDays: Number(values.retentionDays) },
    ...Object.fromEntries(SWITCHES.map(([key]) => [key, key in values])),
  }));
  return disclosure('Settings', form(submit,
    topicField(settings.topic),
    owns && retentionField('Retention in messages', 'retentionMessages', 'As many as possible'),
    owns && retentionField('Retention in days', 'retentionDays', 'Forever'),
    ...SWITCHES.map(([key, label]) => checkbox(label, { name: key, checked: Boolean(settings[key]) })),
    submitButton('Save')));
}

/**
 * Saves a conversation as a document, for example for a post-mortem.
 * @param {string} name
 */
function drawExportForm(name) {
  /** @param {Record<string, string>} values */
  const submit = async ({ since }) => {
    const markdown = toMarkdown(name, await fetchTranscript(name, since ? new Date(since) : undefined));
    const href = URL.createObjectURL(new Blob([markdown], { type: 'text/markdown' }));
    make('a', { href, download: titleOf(name) + '.md' }).click();
    setTimeout(URL.revokeObjectURL, 60e3, href);
  };
  const sinceField = field('Since (empty: everything)', { name: 'since', type: 'datetime-local' });
  return disclosure('Save as Markdown', form(submit, sinceField, submitButton('Save')), { id: 'save' });
}

/* Members */

const MEMBER_GROUPS = { online: 'Online', away: 'Away', unknown: 'Members', outside: 'Not in the room' };

const drawMemberLists = () => make('div', {},
  Object.entries(MEMBER_GROUPS).flatMap(([id, ariaLabel]) => [make('h3', { id }), make('ul', { ariaLabel })]));

/**
 * Returns a key of MEMBER_GROUPS. Without a majority, nobody knows who is online.
 * @param {MemberRow} row
 * @returns {string}
 */
function groupOf({ role, online }) {
  if (!isMember(role)) return 'outside';
  if (cluster.alone) return 'unknown';
  return online ? 'online' : 'away';
}

/** @param {Room} room */
function drawMembers(room) {
  const { owns, moderates } = rightsIn(room);
  const rows = room.members
    .toSorted((a, b) => rankOf(b.role) - rankOf(a.role) || a.user.localeCompare(b.user))
    .map(({ user, role }) => ({
      key: user, room: room.name, role, owns, online: isOnline(user),
      changeable: !isMe(user) && (rankOf(role) >= rankOf(Role.moderator) ? owns : moderates),
    }));
  const groups = Map.groupBy(rows, groupOf);
  for (const [id, label] of Object.entries(MEMBER_GROUPS)) {
    const group = groups.get(id) ?? [];
    const isPartial = (id === 'away' || id === 'unknown') && rows.length >= MAX_LISTED_MEMBERS;
    $('#' + id).textContent = `${label}, ${group.length}${isPartial ? ' or more' : ''}`;
    $('#' + id).hidden = !group.length;
    drawRows($(`#${id} + ul`), group, drawMember);
  }
}

/**
 * @typedef {object} MemberRow
 * @property {string} key the member's name
 * @property {string} room
 * @property {RoomRole} role
 * @property {boolean} online
 * @property {boolean} changeable the user may change this member's role
 * @property {boolean} owns the user owns the room
 */

/** @param {MemberRow} row */
function drawMember(row) {
  const { key: user, role, online } = row;
  const roleName = role === Role.member ? '' : role.replace('ROOM_ROLE_', '').toLowerCase();
  const remark = isMe(user) ? 'you' : roleName;
  return make('li', {},
    sigil(user, online),
    make('a', { className: classes({ name: true, away: !online }), href: toHash(user) }, user),
    remark && make('small', {}, remark),
    row.changeable && iconButton('dots', `What ${user} may do`, () => openRoleMenu(row), { popovertarget: 'menu' }));
}

/** @param {MemberRow} row */
function openRoleMenu({ key: user, room, role, owns }) {
  /** @type {(label: string, to: RoomRole) => HTMLElement | false} */
  const change = (label, to) => to !== role && menuItem(label, () => setRole(room, to, user));
  // The user may have joined since the menu was opened, and must then stay.
  const clearRole = () => requireOutsider(room, user).then(() => setRole(room, Role.none, user));
  setChildren($('#menu'),
    isMember(role) && owns && [change('Make owner', Role.owner), change('Make moderator', Role.moderator)],
    isMember(role) && roomNamed(room)?.settings.moderated && change('Make speaker', Role.speaker),
    isMember(role) && change('Make member', Role.member),
    isMember(role) && menuItem('Remove', () => confirmAndRemove(room, user)),
    role === Role.invited && menuItem('Revoke the invitation', clearRole),
    role === Role.banned && menuItem('Unban', clearRole),
    change('Ban', Role.banned));
}

/**
 * @param {string} room
 * @param {string} user
 */
async function confirmAndRemove(room, user) {
  const consequence = `To come back, ${user} will need a new invitation.`;
  const isPrivate = roomNamed(room)?.settings.inviteOnly;
  if (isPrivate && !await confirmAction(`Remove ${user} from ${room}?`, consequence, 'Remove')) return;
  await setRole(room, Role.none, user);
}

/* Webhooks */

/** @param {{name: string, moderates: boolean, speaks: boolean, pages: boolean}} data */
function drawWebhooks({ name, moderates, speaks, pages }) {
  const heading = make('h3', { hidden: !speaks }, 'Webhooks');
  const list = make('ul', { ariaLabel: 'Webhooks' });

  const refresh = async () => {
    const webhooks = await listWebhooks(name).catch(() => []);
    heading.hidden = !speaks && !webhooks.length;
    setChildren(list, webhooks.map(({ tokenId, label = tokenId, creator, urgent }) => make('li', {},
      make('span', { className: 'name' }, label, urgent && ' (urgent)'),
      make('small', {}, `created by ${creator}`),
      (moderates || isMe(creator)) &&
        iconButton('close', `Revoke the webhook ${label}`, () => revoke(tokenId, label)),
      moderates && !isMe(creator) && button(`Take over from ${creator}`, () => adopt(tokenId, label),
        { className: 'adopt', ariaLabel: `Take over from ${creator}: ${label}` }))));
  };
  /** @type {(tokenId: string, label: string) => Promise<void>} */
  const adopt = async (tokenId, label) => {
    const consequence = 'It keeps its URL, and from now on depends on your rights instead of those of its creator.';
    if (!await confirmAction(`Take over the webhook ${label}?`, consequence, 'Take over')) return;
    await adoptWebhook(name, tokenId);
    await refresh();
  };
  /** @type {(tokenId: string, label: string) => Promise<void>} */
  const revoke = async (tokenId, label) => {
    if (!await confirmAction(`Revoke the webhook ${label}?`, 'Nothing can post with it any more.', 'Revoke')) return;
    await revokeWebhook(name, tokenId);
    await refresh();
  };
  /** @param {Record<string, string>} values */
  const add = async ({ label, urgent }) => {
    showWebhookURL(name, await addWebhook(name, label, Boolean(urgent)));
    addForm.reset();
    adding.open = false;
    await refresh();
  };
  const addForm = form(add,
    field('Name of the program', { name: 'label', required: true, maxLength: MAX_LABEL_LENGTH }),
    pages && checkbox('Its posts are urgent', { name: 'urgent' }),
    submitButton('Add'));
  const adding = disclosure('Add a webhook', addForm);

  refresh();
  return make('div', { id: 'hooks' }, heading, list, speaks && adding);
}

/**
 * The URL cannot be shown again, so it gets a dialog, which no change of the panel can take away.
 * @param {string} room
 * @param {string} url
 */
function showWebhookURL(room, url) {
  showSecretURL('The new webhook', url,
    make('p', {}, `Whoever has its URL can post in ${room}. It takes JSON as for Slack, or from Alertmanager:`),
    make('pre', {}, `curl -d '{"text": "Hello"}' URL`));
}
