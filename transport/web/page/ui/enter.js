// The form in which people sign up or log in.

import { logIn, logInByName, logInProvisionally, signUp, wasLoginProvisional } from '../api/account.js';
import { call, checkCluster, cluster, clusterChanged, login, majorityRegained } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { sentence } from '../lib/format.js';
import { toName } from '../lib/names.js';
import { $, $input, onSubmit } from './dom.js';
import { invitationCode } from './router.js';

const NO_PASSWORD_YET = 'No password yet? On your first device, press your name below the list, and choose one.';

const nameInput = $input('#name');
const passwordInput = $input('#password');
/** A new name is not enough, because the cluster wants an invitation. */
let registrationClosed = false;

/** @param {() => Promise<void>} onEntered */
export function initEnter(onEntered) {
  const submit = $input('#enter .go');
  nameInput.oninput = () => askForPassword(registrationClosed);
  clusterChanged.listen(() => {
    submit.textContent = cluster.alone ? 'Log in to read' : 'Join';
    if (cluster.alone) $('.secret').hidden = false;
  });
  // What has failed without a majority is tried again with one, unless the user has typed something since.
  let awaitsMajority = false;
  $('#enter form').oninput = () => {
    awaitsMajority = false;
  };
  majorityRegained.listen(() => awaitsMajority && submit.click());
  $('#enter form').onsubmit = onSubmit(async () => {
    submit.disabled = true;
    const problem = await enter(toName(nameInput.value), passwordInput.value).catch(explain);
    $('#wrong').textContent = problem;
    awaitsMajority = Boolean(problem) && cluster.alone;
    if (!problem) await onEntered();
    submit.disabled = false;
  });
}

export async function showEnter() {
  $('#enter h1 span').textContent = `at ${location.host}`;
  nameInput.value ||= login.user;
  const ended = wasLoginProvisional() ? 'A login without a majority is only for one tab.' : 'Your login has expired.';
  if (login.user) $('#wrong').textContent = `${ended} Log in again.`;
  nameInput.focus();
  registrationClosed = !invitationCode() && Boolean((await call('GetPolicy')).invitationRequired);
  // A late answer must not take away a password that the user is typing.
  if (registrationClosed || invitationCode()) askForPassword(registrationClosed);
}

/** @param {boolean} needed */
function askForPassword(needed) {
  const isShown = needed || cluster.alone; // without a majority, nobody can sign up
  $('.secret').hidden = !isShown;
  passwordInput.required = needed;
  if (!isShown) passwordInput.value = '';
}

/**
 * @param {string} user
 * @param {string} password
 * @returns {Promise<string>} why the user is not logged in, or ''
 */
async function enter(user, password) {
  await checkCluster(); // this screen has no watch, so it does not hear of nodes that come or go
  if (cluster.alone) return enterToRead(user, password);
  if (password) {
    if (await logIn(user, password)) return '';
    return `This is not the password of ${user}. ${NO_PASSWORD_YET} An administrator can set a new one, too.` +
      (registrationClosed ? ' New users need an invitation link.' : '');
  }
  if (await signUp(user, invitationCode())) return '';
  askForPassword(true);
  passwordInput.focus();
  return `The name ${user} was made on another device. Type its password, or choose another name. ${NO_PASSWORD_YET}`;
}

/**
 * Like enter, while no node has a majority.
 * @param {string} user
 * @param {string} password
 */
async function enterToRead(user, password) {
  if (cluster.unreadable) return sentence(cluster.unreadable);
  if (await (password ? logInProvisionally(user, password) : logInByName(user))) return '';
  passwordInput.focus();
  return password
    ? `This is not the password of ${user}, as far as this node knows. If you have just changed it, try the old one.`
    : 'Type your password. If you are new here, wait: you will join when more nodes are back.';
}

/** @param {unknown} error */
function explain(error) {
  const { message, reason } = asRefusal(error);
  return sentence(message) + (reason === 'INVITATION_NEEDED' ? ' Ask for a new link.' : '');
}
