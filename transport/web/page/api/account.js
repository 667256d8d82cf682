// Signing up, logging in and out, and passwords.

import { clearStorage, closeStorage, keysWith, load, save } from '../lib/storage.js';
import { asRefusal, basicAuth, call, command, login, Refusal, tryCall } from './cluster.js';
import { randomHex } from './outbox.js';

/** The label of the tokens with which browsers are logged in. */
const TOKEN_LABEL = 'browser';

/**
 * Settles when the login is no longer being changed. A change can end the watch, which must not be
 * taken for an expired login.
 * @type {Promise<unknown>}
 */
let loginSettled = Promise.resolve();

/** Continues the login that this browser has stored, if any. */
export function restoreLogin() {
  Object.assign(login, load('login'));
}

/** Reports whether the browser is logged in. A tab keeps its own copy of a login that has ended until it reloads. */
export const isLoginStored = () => Boolean(load('login')?.authorization);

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
 * @param {string} [authorization]
 * @returns {Promise<string>}
 */
export async function displayNameOf(name, by = login.user, authorization = undefined) {
  const { conversation } = await call('History', { conversation: name, by, pageSize: 1 }, { authorization });
  return conversation;
}

/**
 * Creates a user with a random password, so that nobody else can take the name. If the user exists and
 * has no password, it logs in as that user.
 * @param {string} user
 * @param {string} invitationCode
 * @returns {Promise<boolean>} false if the name needs its password
 */
export async function signUp(user, invitationCode) {
  const password = randomHex(16);
  try {
    await command('CreateUser', { name: user, password, invitationCode }, { authorization: '' });
  } catch (error) {
    if (asRefusal(error).reason !== 'NAME_TAKEN') throw error;
    return logInByName(user);
  }
  await logIn(user, password);
  updateLogin({ password });
  return true;
}

/** @param {string} user */
async function logInByName(user) {
  const authorization = basicAuth(user, '');
  try {
    updateLogin({ user: await displayNameOf(user, user, authorization), authorization });
    return true;
  } catch {
    return false;
  }
}

/**
 * Trades the password for a token.
 * @param {string} user
 * @param {string} password
 * @returns {Promise<boolean>} false if the password is wrong
 */
export async function logIn(user, password) {
  const authorization = basicAuth(user, password);
  try {
    const { token, tokenId } = await call('IssueToken', { user, label: TOKEN_LABEL }, { authorization });
    updateLogin({ user: await displayNameOf(user, user, authorization), tokenId, authorization: `Bearer ${token}` });
    return true;
  } catch (error) {
    const refusal = asRefusal(error);
    if (refusal.class === 'UNAUTHENTICATED') return false;
    if (refusal.reason !== 'TOO_MANY_TOKENS') throw refusal;
    await revokeOldestLogin(user, authorization);
    return logIn(user, password);
  }
}

/**
 * Makes room for a login, when browsers that nobody has logged out have used up the quota of tokens.
 * A token with a device stays, because the device would go with it, and may be an on-call phone.
 * @param {string} user
 * @param {string} authorization
 */
async function revokeOldestLogin(user, authorization) {
  /** @type {{devices?: {tokenId?: string}[]}} */
  const { devices = [] } = await call('GetProfile', { user }, { authorization });
  const tokens = await browserTokens(user, authorization);
  const oldest = tokens.find(token => !devices.some(device => device.tokenId === token.tokenId));
  if (!oldest) {
    throw new Refusal({
      message: 'you have too many logins, and each belongs to a bot or to a device that gets notifications: '
        + "log out on another device, or end one with 'parley token list' and 'parley token revoke'",
    });
  }
  await call('RevokeToken', { user, tokenId: oldest.tokenId }, { authorization });
}

/**
 * @param {string} user
 * @param {string} [authorization]
 */
async function browserTokens(user, authorization) {
  /** @type {{tokens?: Token[]}} */
  const { tokens = [] } = await call('ListTokens', { user }, { authorization });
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
  for (const { tokenId } of await browserTokens(login.user)) {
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
