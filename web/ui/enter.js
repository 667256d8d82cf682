// The form in which people sign up, log in, accept an invitation or use a reset link.

import {
  acceptInvitation, logIn, logInByName, logInProvisionally, MIN_PASSWORD_LENGTH, resetPassword, signUp,
  wasLoginProvisional,
} from '../api/account.js';
import { call, checkCluster, cluster, clusterChanged, login, majorityRegained } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { sentence } from '../lib/format.js';
import { toName } from '../lib/names.js';
import { ssoButton } from './sso.js';
import { $, $input, make, onSubmit, setChildren } from './dom.js';
import { followedLink, forgetLink } from './router.js';

const NO_PASSWORD_YET = 'No password yet? On your first device, press your name below the list, and choose one.';

const nameInput = $input('#name');
const passwordInput = $input('#password');
const submit = $input('#enter form > .go');
/** A new name is not enough, because the cluster wants an invitation. */
let registrationClosed = false;
/** The name of the identity provider, or '' if there is none. */
let provider = '';
/** Why the SSO login that the user has just returned from failed. */
let ssoProblem = '';

/** @param {string} problem */
export function noteSSOProblem(problem) {
  ssoProblem = problem;
}

/** @param {() => Promise<void>} onEntered */
export function initEnter(onEntered) {
  nameInput.oninput = () => askForPassword(registrationClosed);
  $('#reveal input').onchange = () => {
    passwordInput.type = $input('#reveal input').checked ? 'text' : 'password';
  };
  $('#leave-link').onclick = leaveLink;
  clusterChanged.listen(() => {
    labelSubmit();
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
    const { reset } = followedLink();
    const problem = await enter(toName(nameInput.value), passwordInput.value).catch(explain);
    $('#wrong').textContent = problem;
    awaitsMajority = Boolean(problem) && cluster.alone;
    if (!problem) {
      await (reset ? leaveLink() : onEntered());
      passwordInput.value = ''; // only now, because password managers read it until the form has gone
    }
    submit.disabled = false;
  });
}

function leaveLink() {
  forgetLink();
  location.reload();
}

/** Reports whether the user has followed a link, and so chooses a new password. */
const choosesPassword = () => Boolean(followedLink().invite || followedLink().reset);

function labelSubmit() {
  if (followedLink().reset) submit.textContent = 'Set the password';
  else if (choosesPassword()) submit.textContent = 'Join';
  else if (cluster.alone) submit.textContent = 'Log in to read';
  else submit.textContent = provider ? 'Log in' : 'Join';
}

/** Adapts the form to the link that the user has followed, or to none. */
function showLink() {
  const { reset, user = '' } = followedLink();
  const isNew = choosesPassword();
  $('#purpose').hidden = $('#reveal').hidden = $('#leave-link').hidden = !isNew;
  $('#with-sso').hidden = isNew || !provider;
  $('#purpose').textContent = reset
    ? 'A new password logs you out everywhere else, and your devices get no notifications until you add them again.'
    : 'You are invited. Choose a name and a password, with which you log in on all your devices.';
  $('#leave-link').textContent = reset ? 'Cancel' : 'I have an account';
  $('.secret label').textContent = isNew ? `New password, at least ${MIN_PASSWORD_LENGTH} characters` : 'Password';
  passwordInput.setAttribute('autocomplete', isNew ? 'new-password' : 'current-password');
  passwordInput.minLength = isNew ? MIN_PASSWORD_LENGTH : 0;
  nameInput.readOnly = Boolean(reset && user);
  labelSubmit();
  if (!isNew) return;
  nameInput.value = user;
  $('#wrong').textContent = '';
  askForPassword(true);
  (nameInput.readOnly ? passwordInput : nameInput).focus();
}

export async function showEnter() {
  $('#enter h1 span').textContent = `at ${location.host}`;
  showLink();
  if (choosesPassword()) return;
  nameInput.value ||= login.user;
  const ended = wasLoginProvisional() ? 'A login without a majority is only for one tab.' : 'Your login has expired.';
  if (login.user) $('#wrong').textContent = `${ended} Log in again.`;
  nameInput.focus();
  const policy = await call('GetPolicy');
  registrationClosed = Boolean(policy.invitationRequired);
  // A late answer must not take away a password that the user is typing.
  if (registrationClosed) askForPassword(true);
  provider = policy.ssoLogin ?? '';
  if (provider) offerSSOLogin();
  else if (ssoProblem) $('#wrong').textContent = ssoProblem;
  ssoProblem = '';
}

function offerSSOLogin() {
  const [control, problem] = ssoButton(`Log in with ${provider}`, provider, ssoProblem);
  setChildren($('#with-sso'), control, problem, make('p', { className: 'soft' }, 'or with your Parley password'));
  $('#with-sso').hidden = choosesPassword();
  labelSubmit();
  if (!nameInput.value && !passwordInput.value) control.focus();
}

/** @param {boolean} needed */
function askForPassword(needed) {
  needed ||= choosesPassword();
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
  const { invite, reset } = followedLink();
  if (reset) return enterWithReset(user, password, reset);
  if (invite) return await acceptInvitation(user, password, invite) ? '' : `The name ${user} is taken. Choose another.`;
  if (cluster.alone) return enterToRead(user, password);
  if (password) {
    if (await logIn(user, password)) return '';
    return `This is not the password of ${user}, or the user is disabled. ${NO_PASSWORD_YET} ` +
      'An administrator can send you a reset link.' + adviceForNewUsers();
  }
  if (await signUp(user)) return '';
  askForPassword(true);
  passwordInput.focus();
  return `The name ${user} was made on another device. Type its password, or choose another name. ${NO_PASSWORD_YET}`;
}

function adviceForNewUsers() {
  if (provider) return ` New users log in with ${provider}.`;
  return registrationClosed ? ' New users need an invitation link.' : '';
}

/**
 * Like enter, with the code of a reset link.
 * @param {string} user
 * @param {string} password
 * @param {string} code
 */
async function enterWithReset(user, password, code) {
  $('#wrong').textContent = 'Your devices are being told. That can take a few seconds…';
  const problem = await resetPassword(user, password, code);
  if (!problem) return '';
  submit.hidden = true; // the link is used up
  $('#leave-link').textContent = 'Continue';
  return sentence(`The password of ${user} is saved, but ${problem}`);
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
