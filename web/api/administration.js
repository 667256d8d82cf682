// What an administrator can do. The cluster checks the role with each call.

import { foldText, ignoringAccents } from '../lib/search.js';
import { call, command } from './cluster.js';

/**
 * @param {number} uses
 * @param {number} lifetimeSeconds
 * @returns {Promise<{url: string, expires: string}>}
 */
export async function createInvitation(uses, lifetimeSeconds) {
  const { code, expires } = await call('CreateInvitation', { uses, lifetimeSeconds });
  return { url: `${location.origin}/#invite=${code}`, expires };
}

export async function listInvitations() {
  /** @type {Invitation[]} */
  const all = [];
  let pageToken = '';
  do {
    const { invitations = [], nextPageToken } = await call('ListInvitations', { pageToken });
    all.push(...invitations);
    pageToken = nextPageToken;
  } while (pageToken);
  return all;
}

/** @param {string} invitationId */
export const revokeInvitation = invitationId => command('RevokeInvitation', { invitationId });

/**
 * Returns the first pages of the accounts whose names contain a text.
 * @param {string} text
 * @param {number} pages
 */
export async function listAccounts(text, pages) {
  const pattern = text && '(?i)' + ignoringAccents(text);
  /** @type {Account[]} */
  const all = [];
  let pageToken = '';
  do {
    /** @type {{accounts?: Account[], nextPageToken?: string}} */
    const { accounts = [], nextPageToken = '' } = await call('ListAccounts', { pattern, pageToken });
    all.push(...accounts.filter(account => foldText(account.name).includes(foldText(text))));
    pageToken = nextPageToken;
  } while (pageToken && --pages > 0);
  return { accounts: all, more: Boolean(pageToken) };
}

/**
 * @param {string} user
 * @param {boolean} disabled
 */
export const setDisabled = (user, disabled) => command('SetDisabled', { user, disabled });

/**
 * @param {string} user
 * @returns {Promise<{url: string, expires: string}>}
 */
export async function createResetLink(user) {
  const { code, expires } = await call('CreateResetLink', { user });
  return { url: `${location.origin}/#${new URLSearchParams({ reset: code, user })}`, expires };
}

export const isBrowserPushEnabled = async () => Boolean((await call('GetPolicy')).browserPush);

export const enableBrowserPush = () => call('EnableBrowserPush');

/** @param {string} host a public host with https on port 443 */
export const allowPushHost = host => call('AllowPushHost', { host });
