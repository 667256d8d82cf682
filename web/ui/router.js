// The address says what is shown: /#room, /#@person, /#room/MESSAGE, /#room/alerts or /status. On a phone,
// / is the list. The links /#invite=CODE and /#reset=CODE&user=NAME leave the address bar at once.

import { Signal } from '../lib/async.js';
import { toHash } from '../lib/names.js';
import { targetOf } from './dom.js';

/** @type {Signal} */
export const navigated = new Signal();

/** @param {string} url */
export function navigate(url) {
  if (new URL(url, location.href).href !== location.href) history.pushState(null, '', url);
  navigated.emit();
}

/**
 * @param {string} name
 * @param {string} [messageId]
 */
export const goToConversation = (name, messageId) => navigate('/' + toHash(name, messageId));

/**
 * Returns the parts of the invitation or reset link that the user has followed, if any.
 * @returns {{invite?: string, reset?: string, user?: string}}
 */
export const followedLink = () => history.state?.link ?? {};

/**
 * Forgets the link that the user has followed.
 * @param {string} url what the address bar shows from now on
 */
export const forgetLink = (url = '/') => history.replaceState(null, '', url);

/** Moves the code of a link from the address bar, where others can see it, into a state that survives a reload. */
function hideLink() {
  if (!/^#(invite|reset)=/.test(location.hash)) return;
  history.replaceState({ link: Object.fromEntries(new URLSearchParams(location.hash.slice(1))) }, '', '/');
}

export function initRouter() {
  hideLink();
  addEventListener('popstate', () => {
    hideLink();
    navigated.emit();
  });
  // Internal links make no request, because the node that served the web client may be down.
  addEventListener('click', event => {
    const link = targetOf(event).closest('a[href^="/"], a[href^="#"]');
    if (!link || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    navigate(link.getAttribute('href') ?? '/');
  });
}
