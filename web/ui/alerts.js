// The alerts of the open room: a line under its heading, which opens their list in place of the log.

import { cluster, clusterChanged } from '../api/cluster.js';
import { formatMoment } from '../lib/format.js';
import { ALERTS, toHash } from '../lib/names.js';
import { ready } from '../model/conversations.js';
import { isMe } from '../model/message.js';
import { alertsOf, confirmAlerts, followAlerts, isConfirming, urgentChanged } from '../model/urgent.js';
import { $, classes, drawRows, make, timeElement } from './dom.js';
import { guardedButton, trackingMoves } from './guard.js';
import { goToConversation } from './router.js';

/** For this long after the user has touched the list, its rows keep their places. */
const HOLD_ORDER_MS = 5000;
const STATUS_LABELS = {
  paging: 'Unconfirmed', flapping: 'Flapping', confirmed: 'Confirmed', silent: 'Firing', resolved: 'Resolved',
};

/** The name of the open conversation. */
let current = '';
/** How many pages of the list the user has asked for, or 0 while it is closed. */
let pages = 0;
/** @type {Map<string, number>} the place of each row in the list, by its key */
let places = new Map();
let holdTimer = 0;

export function initAlerts() {
  urgentChanged.listen(draw);
  clusterChanged.listen(draw);
  for (const type of ['pointerdown', 'pointermove', 'keydown']) $('#alerts').addEventListener(type, holdOrder);
  $('#more-alerts').onclick = () => followAlerts(current, ++pages);
  $('#close-alerts').onclick = () => goToConversation(current);
}

/**
 * @param {string} name of the open conversation
 * @param {boolean} listed whether the list is open
 */
export async function showAlerts(name, listed) {
  current = name;
  pages = listed ? 1 : 0;
  places.clear();
  draw();
  await ready; // what changes later is in the watch
  followAlerts(current, pages);
}

function holdOrder() {
  clearTimeout(holdTimer);
  holdTimer = setTimeout(() => {
    holdTimer = 0;
    draw();
  }, HOLD_ORDER_MS);
}

const draw = () => trackingMoves(() => {
  const list = alertsOf(current);
  // Somebody who may not see the alerts gets the log, which says why.
  const isOpen = pages > 0 && Boolean(list);
  const back = $('.conversation .back');
  back.setAttribute('href', isOpen ? toHash(current) : '/');
  back.ariaLabel = isOpen ? 'Back to the messages' : 'All rooms and people';
  $('.conversation').classList.toggle('lists-alerts', isOpen);
  drawHeader(list ?? {}, isOpen);
  drawAlerts(list && isOpen ? list : {});
});

/**
 * @param {AlertList} list
 * @param {boolean} isOpen
 */
function drawHeader({ firing = 0, unconfirmed = 0, onCall, problems = [], alerts, selection = '' }, isOpen) {
  $('#alert-header').hidden = !(isOpen || firing || onCall || problems.length);
  $('#alert-summary').setAttribute('href', toHash(current, isOpen ? undefined : ALERTS));
  $('#alert-summary').ariaExpanded = String(isOpen);
  const parts = [
    { text: firing ? `${firing} firing` : 'Nothing firing', alarming: unconfirmed > 0 },
    { text: unconfirmed && `${unconfirmed} unconfirmed`, alarming: true },
    { text: `${onCall ?? 'nobody'} on call` },
    { text: !isOpen && problems.length && `${problems.length} problem${problems.length > 1 ? 's' : ''}` },
    { text: cluster.alone && cluster.asOf && `as of ${formatMoment(cluster.asOf)}` },
    { text: 'may be out of date', className: 'while-offline' },
  ];
  drawRows($('#alert-summary'), parts.filter(part => part.text).map((part, i) => ({ ...part, key: String(i) })),
    ({ key, text, alarming, className = '' }) => make('span', { className }, key !== '0' && ' · ',
      make('bdi', { className: classes({ failing: alarming }) }, text)));

  const key = `all ${current}`;
  const offered = isOpen && alerts && unconfirmed ? [{ key, room: current, selection, busy: isConfirming(key) }] : [];
  drawRows($('#confirm-all'), offered, ({ room, busy }) => guardedButton(key, busy ? 'Confirming…' : 'Confirm all',
    () => confirmAlerts(key, { room, selection }), { className: 'go', ariaDisabled: busy || null }));
}

/** @param {AlertList} list */
function drawAlerts({ alerts, problems = [], more }) {
  drawRows($('#paging-problems'), [...new Set(problems)].map(key => ({ key })),
    ({ key }) => make('li', { className: 'line' }, make('p', {}, key)));

  const byId = Map.groupBy(alerts ?? [], alert => alert.id); // very rarely, two have the same
  const showsWebhook = new Set(alerts?.map(alert => alert.webhook)).size > 1;
  const rows = (alerts ?? []).map(alert => {
    const key = `alert ${current} ${alert.id} ${byId.get(alert.id)?.indexOf(alert)}`;
    return { ...alert, key, room: current, showsWebhook, busy: isConfirming(key) };
  });
  if (holdTimer) rows.sort((a, b) => (places.get(a.key) ?? places.size) - (places.get(b.key) ?? places.size));
  places = new Map(rows.map((row, place) => [row.key, place]));
  drawRows($('#alert-list'), rows, drawAlert);
  $('#no-alerts').hidden = alerts?.length !== 0;
  $('#more-alerts').hidden = !more;
}

/** @typedef {ListedAlert & {key: string, room: string, showsWebhook: boolean, busy: boolean}} AlertRow */

/** @param {AlertRow} row */
function drawAlert(row) {
  const { room, title, status, since, webhook, messageId } = row;
  const remark = remarkOn(row);
  const link = messageId ? { href: toHash(room, messageId) } : {};
  return make('li', { className: `line ${status}` },
    make('b', {}, STATUS_LABELS[status]),
    make('a', { className: 'name', title, ...link }, make('bdi', {}, title)),
    make('small', { className: 'name' },
      remark && [make('strong', {}, remark), ' · '],
      status === 'resolved' ? 'began ' : 'since ', timeElement(since, formatMoment),
      row.showsWebhook && webhook && [' · ', make('bdi', {}, webhook)]),
    drawAction(row));
}

/** @param {ListedAlert} alert */
function remarkOn({ status, escalated, confirmedBy }) {
  if (status === 'flapping') return 'pages within 5 minutes';
  if (status === 'silent') return 'does not page';
  if (status === 'paging') return escalated ? 'escalated' : '';
  if (!confirmedBy) return '';
  return `${status === 'resolved' ? 'confirmed by' : 'by'} ${isMe(confirmedBy) ? 'you' : confirmedBy}`;
}

/** @param {AlertRow} row */
function drawAction({ key, room, title, status, canUndo: undo, selection, busy }) {
  if (status !== 'paging' && !undo) return undefined;
  const [label, busyLabel] = undo ? ['Undo', 'Undoing…'] : ['Confirm', 'Confirming…'];
  // Undo takes the place of Confirm. It has a key of its own, so that the second half of a double tap misses it.
  return guardedButton(`${label} ${key}`, busy ? busyLabel : label, () => confirmAlerts(key, { room, selection, undo }),
    { ariaLabel: `${label}: ${title}`, ariaDisabled: busy || null });
}
