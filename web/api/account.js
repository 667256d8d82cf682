// Signing up, logging in and out, and passwords.

import { clearStorage, closeStorage, keysWith, load, save } from '../lib/storage.js';
import { basicAuth, call, command, login, tryCall } from './cluster.js';
import { asRefusal, Refusal } from './errors.js';
import { randomHex } from './outbox.js';

/** @typedef {import('./cluster.js').CallOptions} CallOptions */

/** The label of the tokens with which browsers are logged in. */
const TOKEN_LABEL = 'browser';

export const MIN_PASSWORD_LENGTH = 8;

/**
 * Settles when the login is no longer being changed. A change can end the watch, which must not be
 * taken for an expired login.
 * @type {Promise<unknown>}
 */
let loginSettled = Promise.resolve();

/** The tab has logged in without a majority, and has only the password until it can get a token. */
let provisional = false;

export const isLoginProvisional = () => provisional;

/** Waits until the login is no longer being changed. */
export const whenLoginSettled = () => loginSettled;

/** Continues the login that this browser has stored, if any. */
export function restoreLogin() {
  Object.assign(login, load('login'));
}

/** Reports whether the browser is logged in. A tab keeps its own copy of a login that has ended until it reloads. */
export const isLoginStored = () => Boolean(load('login')?.authorization);

/** Reports whether the last login was provisional. It leaves an empty header behind, and an expired one none. */
export const wasLoginProvisional = () => load('login')?.authorization === '';

/** @param {Partial<typeof login>} changes */
function updateLogin(changes) {
  // After a login has expired, somebody else may enter.
  if (changes.user && changes.user !== login.user) keysWith('draft.').forEach(key => save(key, null));
  Object.assign(login, changes);
  save('login', login);
}

/**
 * Returns the display name of a user or a room. People can type a name in other ways, such as #OPS.
 * @param {string} name
 * @param {string} by
 * @param {CallOptions} [options]
 * @returns {Promise<string>}
 */
export async function displayNameOf(name, by = login.user, options = undefined) {
  const { conversation } = await call('History', { conversation: name, by, pageSize: 1 }, options);
  return conversation;
}

/**
 * Creates a user with a random password, so that nobody else can take the name. If the user exists and
 * has no password, it logs in as that user.
 * @param {string} user
 * @returns {Promise<boolean>} false if the name needs its password
 */
export async function signUp(user) {
  const password = randomHex(16);
  try {
    await command('CreateUser', { name: user, password }, { authorization: '' });
  } catch (error) {
    if (asRefusal(error).reason !== 'NAME_TAKEN') throw error;
    return logInByName(user);
  }
  await logIn(user, password);
  updateLogin({ password });
  return true;
}

/**
 * Creates a user with an invitation, and logs in. Somebody who has an account already just logs in.
 * @param {string} user
 * @param {string} password
 * @param {string} invitationCode
 * @returns {Promise<boolean>} false if the name is somebody else's
 */
export async function acceptInvitation(user, password, invitationCode) {
  try {
    await command('CreateUser', { name: user, password, invitationCode }, { authorization: '' });
  } catch (error) {
    const { reason } = asRefusal(error);
    // Once the invitation is used up, the cluster no longer says whether the name is taken.
    if (reason === 'INVITATION_NEEDED' && await logIn(user, password)) return true;
    if (reason !== 'NAME_TAKEN') throw error;
  }
  return logIn(user, password);
}

/**
 * Sets a password with a reset link, and logs in, unless the browser is logged in as somebody else. The caller
 * must then reload the tab.
 * @param {string} user
 * @param {string} newPassword
 * @param {string} code
 * @returns {Promise<string>} why the browser is not logged in as that user, or ''
 */
export async function resetPassword(user, newPassword, code) {
  await command('ResetPassword', { user, code, newPassword }, { authorization: '' });
  const authorization = basicAuth(user, newPassword);
  try {
    const name = await displayNameOf(user, user, { authorization, withoutMajority: 'wait' });
    if (login.authorization && name !== login.user) return `this browser stays logged in as ${login.user}`;
    updateLogin({ password: undefined }); // a random one has just been replaced
    return await logIn(user, newPassword) ? '' : 'it has been changed again';
  } catch (error) {
    return asRefusal(error).message;
  }
}

/**
 * @param {string} user
 * @returns {Promise<boolean>} false if there is no such user without a password
 */
export async function logInByName(user) {
  try {
    const displayName = await displayNameOf(user, user, { authorization: basicAuth(user, '') });
    updateLogin({ user: displayName, authorization: basicAuth(displayName, '') });
    return true;
  } catch {
    return false;
  }
}

/**
 * Trades the password for a token. That waits for a majority.
 * @param {string} user
 * @param {string} password
 * @returns {Promise<boolean>} false if the password is wrong
 */
export async function logIn(user, password) {
  /** @type {CallOptions} */
  const options = { authorization: basicAuth(user, password), withoutMajority: 'wait' };
  try {
    const token = await issueBrowserToken(user, options);
    updateLogin({ user: await displayNameOf(user, user, options), ...token });
    provisional = false;
    return true;
  } catch (error) {
    if (asRefusal(error).class === 'UNAUTHENTICATED') return false;
    throw error;
  }
}

/**
 * Trades the ticket of an SSO login for a token.
 * @param {string} user the display name
 * @param {string} ticket
 */
export async function logInWithTicket(user, ticket) {
  const token = await issueBrowserToken(user, { authorization: `Bearer ${ticket}`, withoutMajority: 'wait' });
  updateLogin({ user, ...token });
}

/**
 * @param {string} user
 * @param {CallOptions} options
 * @returns {Promise<{tokenId: string, authorization: string}>}
 */
async function issueBrowserToken(user, options) {
  try {
    const { token, tokenId } = await call('IssueToken', { user, label: TOKEN_LABEL }, options);
    return { tokenId, authorization: `Bearer ${token}` };
  } catch (error) {
    if (asRefusal(error).reason !== 'TOO_MANY_TOKENS') throw error;
    await revokeOldestLogin(user, options);
    return issueBrowserToken(user, options);
  }
}

/**
 * Logs in without a majority. A token cannot be issued then, so the calls carry the password, which is never
 * stored. When the majority is back, the tab trades it for a token by itself.
 * @param {string} user
 * @param {string} password
 * @returns {Promise<boolean>} false if the password is wrong, as far as the node knows
 */
export async function logInProvisionally(user, password) {
  const authorization = basicAuth(user, password);
  try {
    updateLogin({ user: await displayNameOf(user, user, { authorization }) }); // so the outbox survives a reload
  } catch (error) {
    const refusal = asRefusal(error);
    if (refusal.reason === 'CREDENTIALS_UNCONFIRMED' || refusal.class === 'UNAUTHENTICATED') return false;
    throw refusal;
  }
  login.authorization = authorization;
  provisional = true;
  // If the majority refuses the password, it refuses the watch, too, which ends the login.
  loginSettled = new Promise(resolve => logIn(user, password).finally(() => resolve(undefined)));
  return true;
}

/**
 * Makes room for a login, when browsers that nobody has logged out have used up the quota of tokens.
 * A token with a device stays, because the device would go with it, and may be an on-call phone.
 * @param {string} user
 * @param {CallOptions} options
 */
async function revokeOldestLogin(user, options) {
  /** @type {{devices?: {tokenId?: string}[]}} */
  const { devices = [] } = await call('GetProfile', { user }, options);
  const tokens = await browserTokens(user, options);
  const oldest = tokens.find(token => !devices.some(device => device.tokenId === token.tokenId));
  if (!oldest) {
    throw new Refusal({
      message: 'you have too many logins, and each belongs to a bot or to a device that gets notifications: '
        + "log out on another device, or end one with 'parley token list' and 'parley token revoke'",
    });
  }
  await call('RevokeToken', { user, tokenId: oldest.tokenId }, options);
}

/**
 * @param {string} user
 * @param {CallOptions} [options]
 */
async function browserTokens(user, options) {
  /** @type {{tokens?: Token[]}} */
  const { tokens = [] } = await call('ListTokens', { user }, options);
  return tokens.filter(token => token.label === TOKEN_LABEL);
}

/**
 * @param {string} newPassword
 * @param {string} [currentPassword] not needed until the user has chosen one
 * @returns {Promise<boolean>} false if the user has chosen a first password elsewhere, which stays
 */
export function setPassword(newPassword, currentPassword = login.password ?? '') {
  const result = changePassword(newPassword, currentPassword);
  loginSettled = result.catch(() => {});
  return result;
}

/**
 * @param {string} newPassword
 * @param {string} currentPassword
 */
async function changePassword(newPassword, currentPassword) {
  const { user } = login;
  let changed = true;
  try {
    const authorization = basicAuth(user, currentPassword);
    await call('SetPassword', { user, currentPassword, newPassword }, { authorization });
    if (!login.tokenId) await logIn(user, newPassword); // a login by name has just ended
  } catch (error) {
    if (asRefusal(error).class !== 'UNAUTHENTICATED') throw error;
    if (!login.password) throw new Refusal({ message: 'the old password is wrong' });
    changed = false;
  }
  updateLogin({ password: undefined });
  return changed;
}

export async function logOutOtherBrowsers() {
  for (const { tokenId } of await browserTokens(login.user, { withoutMajority: 'refuse' })) {
    if (tokenId === login.tokenId) continue;
    await call('RevokeToken', { user: login.user, tokenId }).catch(error => {
      if (error.reason !== 'NO_SUCH_TOKEN') throw error;
    });
  }
}

/** Revokes the token, and deletes what the browser has stored. The caller must reload the tab. */
export async function logOut() {
  loginSettled = new Promise(() => {});
  clearStorage();
  closeStorage();
  // Without a majority, the token stays valid, but nobody has it any more.
  if (login.tokenId) await tryCall('RevokeToken', { user: login.user, tokenId: login.tokenId });
}

/**
 * Handles a login that the cluster no longer accepts. The caller must reload the tab.
 * @param {string} authorization the header that was refused
 */
export async function renewLogin(authorization) {
  await loginSettled;
  if (load('login')?.authorization !== authorization) return; // this tab or another one has a newer login
  // Nobody but this browser knows a random password, so it must not be forgotten while it works.
  if (login.password && await logIn(login.user, login.password).catch(() => false)) return;
  save('login', { user: login.user });
}
