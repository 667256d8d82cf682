// The dialog of administrators: notifications, invitations, and people.

import {
  allowPushHost, createInvitation, createResetLink, enableBrowserPush, isBrowserPushEnabled, listAccounts,
  listInvitations, revokeInvitation, setDisabled,
} from '../api/administration.js';
import { asRefusal } from '../api/errors.js';
import { capitalize, formatMoment, sentence } from '../lib/format.js';
import { isAdministrator, profileChanged } from '../model/profile.js';
import {
  $, $input, button, confirmAction, drawRows, make, onSubmit, showSecretURL,
} from './dom.js';

const SECONDS_PER_DAY = 86_400;

const dialog = /** @type {HTMLDialogElement} */ ($('#administration'));

/** @type {Account[]} */
let accounts = [];
/** How many pages of accounts the user has asked for. */
let pages = 1;
let accountLoads = 0;

export function initAdministration() {
  $('header button', dialog).onclick = closeAdministration;
  dialog.addEventListener('click', event => event.target === dialog && dialog.close());
  dialog.addEventListener('close', () => $('.me').focus());
  $('#browser-push button').onclick = () => act(turnOnBrowserPush);
  $('#push-host').onsubmit = onSubmit(({ host }) => act(() => allowHost(host.trim())));
  $('#invite').onsubmit = onSubmit(({ uses, days }) => act(() => invite(Number(uses), Number(days))));
  $('#find-person').oninput = () => {
    pages = 1;
    showRefusal(loadAccounts());
  };
  $('#unreachable').onchange = drawAccounts;
  $('#passwordless').onchange = drawAccounts;
  $('#more-people').onclick = () => {
    pages++;
    showRefusal(loadAccounts());
  };
  profileChanged.listen(() => isAdministrator() || dialog.close());
}

export function showAdministration() {
  dialog.showModal();
  showRefusal(loadAll());
}

export const closeAdministration = () => dialog.close();

const loadAll = () => Promise.all([loadBrowserPush(), loadInvitations(), loadAccounts()]);

/**
 * Shows a refusal in the dialog, because all outside of it is inert.
 * @param {Promise<unknown>} work
 */
async function showRefusal(work) {
  const problem = $('.wrong', dialog);
  problem.textContent = '';
  try {
    await work;
  } catch (error) {
    problem.textContent = sentence(asRefusal(error).message);
  }
}

let acting = false;

/**
 * Runs an action, and shows the state after it. A second press meanwhile does nothing, or it would make a second link.
 * @param {() => Promise<unknown>} action
 */
async function act(action) {
  if (acting) return;
  acting = true;
  dialog.ariaBusy = 'true';
  await showRefusal(action().finally(() => {
    acting = false;
    dialog.ariaBusy = 'false';
    return loadAll();
  }));
}

/* Notifications */

async function loadBrowserPush() {
  const enabled = await isBrowserPushEnabled();
  $('#browser-push b').textContent = `Notifications for browsers are ${enabled ? 'on' : 'off'}.`;
  $('#browser-push button').hidden = enabled;
}

async function turnOnBrowserPush() {
  await enableBrowserPush();
  $('#browser-push').focus(); // the button is about to go
}

/** @param {string} host */
async function allowHost(host) {
  const result = $('#push-host b');
  result.textContent = '';
  await allowPushHost(host);
  result.textContent = `People can now add devices at ${host}.`;
  $input('#push-host input').value = '';
}

/* Invitations */

/** @param {number} n */
const people = n => n === 1 ? 'one person' : `${n} people`;

/**
 * @param {number} uses
 * @param {number} days
 */
async function invite(uses, days) {
  const { url, expires } = await createInvitation(uses, days * SECONDS_PER_DAY);
  showSecretURL('The new invitation', url,
    make('p', {}, `${capitalize(people(uses))} can join with this link, until ${formatMoment(expires)}.`));
}

async function loadInvitations() {
  const invitations = await listInvitations();
  invitations.sort((a, b) => (b.expires ?? '').localeCompare(a.expires ?? ''));
  drawRows($('#invitations'), invitations.map(i => ({ key: i.invitationId, ...i })), drawInvitation);
}

/** @param {Invitation} invitation */
function drawInvitation({ invitationId, uses, expires, creator, administrator }) {
  const title = administrator ? 'For an administrator' : `For ${people(uses)}`;
  const details = `${creator ? `By ${creator}` : 'Made on a node'} · ` +
    (expires ? `until ${formatMoment(expires)}` : 'never expires');
  const revoke = async () => {
    await revokeInvitation(invitationId);
    $('#invitations').focus(); // the button is about to go
  };
  return make('li', {},
    make('span', {}, title, make('small', {}, details)),
    !administrator && button('Revoke', () => act(revoke), { ariaLabel: `Revoke: ${title}. ${details}` }));
}

/* People */

async function loadAccounts() {
  const thisLoad = ++accountLoads;
  const found = await listAccounts($input('#find-person').value.trim(), pages);
  if (thisLoad !== accountLoads) return;
  accounts = found.accounts;
  $('#more-people').hidden = !found.more;
  drawAccounts();
}

function drawAccounts() {
  const unreachable = accounts.filter(account => !account.hasWorkingDevice && !account.disabled);
  const passwordless = accounts.filter(account => !account.hasPassword && !account.disabled);
  let shown = $input('#unreachable').checked ? unreachable : accounts;
  if ($input('#passwordless').checked) shown = shown.filter(account => passwordless.includes(account));
  $('#unreachable + span').textContent = `Only those without a working device (${unreachable.length})`;
  $('#passwordless + span').textContent = `Only those without a password (${passwordless.length})`;
  $('#nobody').hidden = shown.length > 0;
  drawRows($('#people'), shown.map(account => ({ key: account.name, ...account })), drawAccount);
}

/** @param {Account} account */
function drawAccount(account) {
  const { name, administrator, disabled } = account;
  const toggle = disabled ? 'Enable' : 'Disable';
  return make('li', {},
    make('span', {}, make('bdi', {}, name), make('small', {}, describeAccount(account))),
    !administrator && [
      button('Reset password', () => act(() => makeResetLink(name)), { ariaLabel: `Reset password of ${name}` }),
      button(toggle, () => act(() => disabled ? setDisabled(name, false) : disable(name)),
        { ariaLabel: `${toggle} ${name}` }),
    ]);
}

/** @param {Account} account */
function describeAccount(account) {
  const { administrator, disabled, hasPassword, devices, hasWorkingDevice, resetExpires } = account;
  const { ssoLinked, ssoAddress } = account;
  const withoutDevice = devices ? 'no working device' : 'no device';
  const facts = [
    administrator && 'administrator',
    disabled && 'disabled',
    !disabled && (hasWorkingDevice ? 'gets notifications' : withoutDevice),
    ssoLinked && (ssoAddress ? `single sign-on as ${ssoAddress}` : 'single sign-on'),
    !hasPassword && 'no password',
    resetExpires && `reset link until ${formatMoment(resetExpires)}`,
  ];
  return capitalize(facts.filter(Boolean).join(' · '));
}

/** @param {string} name */
async function disable(name) {
  const consequence = `${name} is logged out everywhere, cannot log in, and gets no urgent messages. ` +
    'Messages, rooms and webhooks stay. You can undo this.';
  if (await confirmAction(`Disable ${name}?`, consequence, 'Disable')) await setDisabled(name, true);
}

/** @param {string} name */
async function makeResetLink(name) {
  const consequence = `Whoever has the link can take over the account. ${name} is told that you have made it. ` +
    'Using it ends all logins and tokens, and removes all devices.';
  if (!await confirmAction(`Make a reset link for ${name}?`, consequence, 'Make the link')) return;
  const { url, expires } = await createResetLink(name);
  showSecretURL(`The reset link for ${name}`, url,
    make('p', {}, `Give it only to ${name}. It works once, until ${formatMoment(expires)}.`));
}
