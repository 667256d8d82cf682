// Single sign-on: the way to the provider, and the questions after the return from it.

import { logInWithTicket, MIN_PASSWORD_LENGTH } from '../api/account.js';
import { allNodes, cluster, login } from '../api/cluster.js';
import {
  admitPerson, beginSSOLogin, ssoAttempt, finishSSOLogin, forgetSSOAttempt, linkPerson,
  rememberSSOAttempt, setFirstPassword,
} from '../api/sso.js';
import { asRefusal, Refusal } from '../api/errors.js';
import { sleep } from '../lib/async.js';
import { sentence } from '../lib/format.js';
import { toName } from '../lib/names.js';
import { installWorker } from '../model/profile.js';
import { $, $input, button, checkbox, make, onSubmit, setChildren, submitButton } from './dom.js';
import { forgetLink } from './router.js';

/** @typedef {import('../api/sso.js').Admission} Admission */
/** @typedef {import('../api/sso.js').Person} Person */
/** @typedef {import('./dom.js').Child} Child */

/** If the provider's page has not opened this long after the press, the user is told what to do instead. */
const PROVIDER_TIMEOUT_MS = 8000;
/** How long the way to the provider waits for the node that has served the web client. */
const OWN_NODE_TIMEOUT_MS = 2000;

/** The provider's name for people, during a login. */
let provider = '';

/* To the provider */

/**
 * Returns a button that leads to the provider, and below it the line that says why it has not.
 * @param {string} label
 * @param {string} providerName
 * @param {string} [problem] what that line says at first
 */
export function ssoButton(label, providerName, problem = '') {
  const line = make('p', { className: 'wrong', role: 'alert' }, problem);
  const control = button(label, async () => {
    if (control.ariaDisabled) return;
    provider = providerName;
    line.textContent = '';
    // A disabled button would lose the focus.
    Object.assign(control, { ariaDisabled: 'true', textContent: `Asking ${provider}…` });
    line.textContent = await goToProvider().catch(explain);
    Object.assign(control, { ariaDisabled: null, textContent: label });
  }, { className: 'go' });
  return [control, line];
}

/** @returns {Promise<string>} why the tab is still here, or '' if the user has come back with the Back button */
async function goToProvider() {
  if (cluster.alone) return `A login with ${provider} needs a majority of the nodes. ${adviceWithoutProvider()}`;
  const deadline = sleep(PROVIDER_TIMEOUT_MS);
  const begun = await Promise.race([Promise.all([beginSSOLogin(), prepareReturn()]), deadline]);
  if (!begun) return cluster.answers ? describeOutage() : 'No node answers. Check your connection, and try again.';
  const [{ url, state, verifier }] = begun;
  rememberSSOAttempt({ provider, hash: location.hash, state, verifier });
  location.assign(url);

  // The node has reached the provider, but this browser may not. Then the tab stays here.
  const cameBack = new Promise(resolve => addEventListener('pageshow', () => resolve(true), { once: true }));
  if (await Promise.race([cameBack, deadline])) return '';
  // A slow provider may still answer, but must not take the page away from somebody who has begun to type.
  addEventListener('input', () => stop(), { once: true });
  return describeOutage();
}

/**
 * Makes sure that this address opens after the login. Its node may die in the meantime, and then the service worker
 * serves the web client. If the node is dead already, and nothing is cached, it throws a Refusal.
 */
async function prepareReturn() {
  try {
    await Promise.race([Promise.all([fetch('/'), installWorker({ loggedOut: true })]), sleep(OWN_NODE_TIMEOUT_MS)]);
  } catch {
    const others = allNodes().filter(origin => origin !== location.origin);
    const instead = others.join(' or ') || 'the address of another one';
    throw new Refusal({ message: `this node does not answer. Open ${instead}` });
  }
}

const describeOutage = () => `${provider} does not answer. ${adviceWithoutProvider()}`;

const adviceWithoutProvider = () => login.authorization
  ? 'You stay logged in. Try again later.'
  : 'Log in below with your Parley password. If you have none, ask an administrator for a reset link.';

/** @param {unknown} error */
function explain(error) {
  const { reason, message } = asRefusal(error);
  return reason === 'PROVIDER_UNAVAILABLE' ? describeOutage() : sentence(message);
}

/* Back from the provider */

/** Reports whether the provider has just sent the user here, or the tab was reloaded before the last question. */
export const isBackFromProvider = () =>
  new URLSearchParams(location.search).has('state') || Boolean(ssoAttempt()?.person);

/**
 * Finishes an SSO login, with the questions that it needs. Somebody who is logged in already stays so: the login
 * then links the user, or allows a first password.
 * @returns {Promise<string>} why the user is not logged in, or '' if there is nothing to say
 */
export async function completeSSOLogin() {
  const answer = new URLSearchParams(location.search);
  const attempt = ssoAttempt();
  forgetLink('/' + (attempt?.hash ?? '')); // the code leaves the address bar and the history
  // Without this check, a link could log the user in as its author (login CSRF).
  if (!attempt || !attempt.person && answer.get('state') !== attempt.state) {
    return 'This login was not begun in this tab, or is over. Log in again.';
  }

  ({ provider } = attempt);
  $('#wait').hidden = true;
  $('#sso').hidden = false;
  drawStep(`Logging in with ${provider}…`, [button('Cancel', () => location.reload(), { className: 'quiet' })]);
  try {
    const person = attempt.person ?? await finishSSOLogin(attempt, answer);
    await (login.authorization ? continueAsUser(person) : logInAs(person));
    return '';
  } catch (error) {
    if (login.authorization) await tell('That has not worked', explain(error));
    return explain(error);
  } finally {
    forgetSSOAttempt();
    $('#sso').hidden = true;
    setChildren($('#sso div')); // with the passwords in it
  }
}

/** @param {Person} person */
async function logInAs(person) {
  const admission = await (person.user ? admitPerson(person) : askForName(person));
  if (!admission) return;
  if (!admission.hasPassword) await askForFirstPassword(admission);
  await logInWithTicket(admission.user, admission.ticket);
}

/** @param {Person} person */
async function continueAsUser(person) {
  if (person.user && person.user !== login.user) {
    const owner = `your login at ${provider} belongs to the user ${person.user}`;
    throw new Refusal({ message: `${owner}. This browser stays logged in as ${login.user}` });
  }
  const admission = await (person.user ? admitPerson(person) : askToLinkAccount(person));
  if (!admission) return;
  if (admission.hasPassword) await tell('You are linked', `You can log in with ${provider}, or with your password.`);
  else await askForFirstPassword(admission);
}

/** @param {Person} person */
const describePerson = ({ address }) => address ? `${provider} knows you as ${address}.` : `${provider} knows you.`;

/**
 * @param {Person} person
 * @returns {Promise<Admission | undefined>} undefined if the user has canceled
 */
function askForName(person) {
  /** @param {Record<string, string>} values */
  const create = ({ name }) => admitPerson(person, toName(name)).catch(error => {
    if (asRefusal(error).reason !== 'NAME_TAKEN') throw error;
    throw new Refusal({
      message: `the name ${toName(name)} is taken. Choose another. If it is yours, press “I have an account”`,
    });
  });
  return ask('Choose your name', [
    make('p', {}, `${describePerson(person)} Everybody here sees your name, and it cannot be changed later.`),
    nameField({ value: person.suggestedName ?? '' }),
  ], ['Continue', create], { 'I have an account': () => askToLinkAccount(person), Cancel: () => undefined });
}

/**
 * @param {Person} person
 * @returns {Promise<Admission | undefined>} undefined if the user has canceled
 */
function askToLinkAccount(person) {
  const loggedIn = Boolean(login.authorization);
  /** @param {Record<string, string>} values */
  const link = async ({ name, password }) => {
    await linkPerson(person, toName(name), password);
    return admitPerson(person);
  };
  return ask('Link your account', [
    make('p', {}, `${describePerson(person)} Type your Parley password once. From then on, both log you in.`),
    nameField(loggedIn ? { value: login.user, readOnly: true } : {}),
    passwordField('Parley password', { autocomplete: 'current-password' }),
  ], ['Link', link], loggedIn ? { Cancel: () => undefined } : { Back: () => askForName(person) });
}

/** @param {Admission} admission */
function askForFirstPassword(admission) {
  const onchange = () => {
    const input = $input('#sso [name=password]');
    input.type = input.type === 'text' ? 'password' : 'text';
  };
  return ask(`Choose a password for the day when ${provider} is down`, [
    make('p', {}, 'With the name ', make('b', {}, admission.user), ' and this password, you can always log in, ' +
      `also from IRC and the command line. Do not use your password of ${provider}.`),
    make('input', { autocomplete: 'username', value: admission.user, hidden: true }), // for password managers
    passwordField(`New password, at least ${MIN_PASSWORD_LENGTH} characters`,
      { autocomplete: 'new-password', minLength: MIN_PASSWORD_LENGTH }),
    checkbox('Show the password', { onchange }),
  ], ['Save password', ({ password }) => setFirstPassword(admission, password)], { 'Not now': () => undefined });
}

/**
 * @param {string} title
 * @param {string} text
 */
const tell = (title, text) => ask(title, [make('p', {}, text)], ['Back to the chat', async () => {}], {});

/* The steps' form */

/**
 * @param {string} label
 * @param {{name: string} & Record<string, unknown>} properties of the input
 */
function stepField(label, properties) {
  const id = `sso-${properties.name}`;
  return make('p', {},
    make('label', { htmlFor: id }, label),
    make('input', { id, required: true, 'aria-describedby': 'sso-wrong', ...properties }));
}

/** @param {object} properties */
const nameField = properties => stepField('Your name',
  { name: 'name', autocomplete: 'username', autocapitalize: 'none', spellcheck: false, maxLength: 64, ...properties });

/**
 * @param {string} label
 * @param {object} properties
 */
const passwordField = (label, properties) => stepField(label, { name: 'password', type: 'password', ...properties });

/**
 * Shows a form until its action has succeeded, or the user has pressed another button. A refusal is shown in the form,
 * unless only a new login can help.
 * @template T
 * @param {string} title
 * @param {Child[]} content
 * @param {[string, (values: Record<string, string>) => Promise<T>]} main the label and the action of the main button
 * @param {Record<string, () => Promise<T | undefined> | undefined>} others the other buttons' actions, by their labels
 * @returns {Promise<T | undefined>} the result of the action
 */
function ask(title, content, [label, action], others) {
  return new Promise((resolve, reject) => {
    const problem = make('p', { className: 'wrong', id: 'sso-wrong', role: 'alert' });
    const submit = submitButton(label);
    const alternatives = Object.entries(others).map(([text, other]) =>
      button(text, () => submit.ariaDisabled || resolve(other()), { className: 'quiet' }));
    const form = drawStep(title, [...content, problem, make('p', { className: 'buttons' }, submit, alternatives)]);
    form.onsubmit = onSubmit(async values => {
      if (submit.ariaDisabled) return;
      Object.assign(submit, { ariaDisabled: 'true', textContent: 'One moment…' });
      problem.textContent = '';
      try {
        resolve(await action(values));
      } catch (error) {
        if (isOver(asRefusal(error))) return reject(error);
        problem.textContent = explain(error);
        Object.assign(submit, { ariaDisabled: null, textContent: label });
      }
    });
    ($('input:read-write:not([hidden])', form) ?? submit).focus();
  });
}

/** @param {Refusal} refusal */
const isOver = refusal => refusal.reason === 'BAD_SSO_PROOF' || refusal.class === 'UNAUTHENTICATED';

/**
 * @param {string} title
 * @param {Child[]} content
 */
function drawStep(title, content) {
  const form = make('form', { ariaLabel: title }, make('h1', {}, title), content);
  setChildren($('#sso div'), form);
  return form;
}
