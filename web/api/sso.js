// Single sign-on: the authorization code flow of OpenID Connect, with PKCE. The nodes talk to the provider, and
// check the state, the nonce and the ID token. No node remembers a login that has begun. Only this tab does, so any
// node can finish it.

import { loadForTab, saveForTab } from '../lib/storage.js';
import { allNodes, basicAuth, call, setNodes } from './cluster.js';
import { asRefusal, Refusal } from './errors.js';

/**
 * @typedef {object} Person whom the provider has vouched for
 * @property {string} proof a secret, which the nodes accept for ten minutes
 * @property {string} [address] the verified email address
 * @property {string} [user] absent until the person has chosen a name, or linked a user
 * @property {string} [suggestedName]
 */

/**
 * @typedef {object} Attempt an SSO login that this tab has begun
 * @property {string} provider its name for people
 * @property {string} hash the conversation that was open, or that a link has named
 * @property {string} state
 * @property {string} verifier the code verifier of PKCE
 * @property {Person} [person] set after the return, because the code works only once, and the tab may be reloaded
 */

const ATTEMPT_KEY = 'sso';
const ANONYMOUS = { authorization: '' };

/** The tab's storage belongs to this origin, so the provider must send the user back here, and to no other node. */
const redirectUri = () => `${location.origin}/`;

/** @returns {Attempt | null} */
export const ssoAttempt = () => loadForTab(ATTEMPT_KEY);

export const forgetSSOAttempt = () => saveForTab(ATTEMPT_KEY, null);

/** Asks a node for the provider's login page. The node checks that the provider answers. */
export async function beginSSOLogin() {
  /** @type {{url: string, state: string, verifier: string, redirectUris: string[]}} */
  const { redirectUris, ...begun } = await call('BeginSSOLogin', { redirectUri: redirectUri() }, ANONYMOUS);
  // ClusterStatus needs a login, so a new browser learns only here which other nodes can finish this one.
  setNodes([...allNodes(), ...redirectUris.map(uri => new URL(uri).origin)]);
  return begun;
}

/**
 * Stores what the return from the provider needs.
 * @param {Attempt} attempt
 */
export function rememberSSOAttempt(attempt) {
  saveForTab(ATTEMPT_KEY, attempt);
  if (!ssoAttempt()) throw new Refusal({ message: 'this login needs cookies and site data: allow them here' });
}

/**
 * Trades the provider's answer (RFC 6749, 4.1.2) for the person who has logged in there.
 * @param {Attempt} attempt
 * @param {URLSearchParams} answer must have the attempt's state
 * @returns {Promise<Person>}
 */
export async function finishSSOLogin(attempt, answer) {
  if (answer.has('error')) {
    const why = answer.get('error_description') || answer.get('error');
    throw new Refusal({ message: `${attempt.provider} has not let you in: ${why}` });
  }
  const { verifier, state } = attempt;
  const request = { redirectUri: redirectUri(), code: answer.get('code'), state, verifier };
  const person = await call('FinishSSOLogin', request, ANONYMOUS);
  rememberPerson(person);
  return person;
}

/** @param {Person} person */
const rememberPerson = person => saveForTab(ATTEMPT_KEY, { ...ssoAttempt(), person });

/**
 * @typedef {object} Admission
 * @property {string} user
 * @property {string} ticket a login for ten minutes, which can make a token and set the first password
 * @property {boolean} [hasPassword]
 */

/**
 * Returns the user of a person.
 * @param {Person} person
 * @param {string} [newUser] the name of the user to create, if the person has none
 * @returns {Promise<Admission>}
 */
export async function admitPerson(person, newUser) {
  const admission = await call('SSOLogin', { proof: person.proof, newUser }, ANONYMOUS);
  rememberPerson({ ...person, user: admission.user });
  return admission;
}

/**
 * Makes an existing user that of a person. It takes the password, so that a stolen token cannot become lasting access.
 * @param {Person} person
 * @param {string} user
 * @param {string} password
 */
export async function linkPerson({ proof }, user, password) {
  try {
    await call('LinkSSOIdentity', { user, proof }, { authorization: basicAuth(user, password) });
  } catch (error) {
    if (asRefusal(error).class !== 'UNAUTHENTICATED') throw error;
    throw new Refusal({ message: `this is not the Parley password of ${user}, or the user is disabled` });
  }
}

/**
 * @param {Admission} admission
 * @param {string} newPassword
 */
export async function setFirstPassword({ user, ticket }, newPassword) {
  let retried = false;
  const onFailure = () => {
    retried = true;
  };
  try {
    await call('SetPassword', { user, newPassword }, { authorization: `Bearer ${ticket}`, onFailure });
  } catch (error) {
    if (!retried) throw error;
    // If only the answer was lost, the retry is refused, but the password works.
    await call('GetProfile', { user }, { authorization: basicAuth(user, newPassword) }).catch(() => {
      throw error;
    });
  }
}
