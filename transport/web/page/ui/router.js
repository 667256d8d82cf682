// The address says what is shown: /#room, /#@person, /#room/MESSAGE, /#invite=CODE or /status. On a
// phone, / is the list.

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

/** Returns the code in an invitation link, or ''. */
export const invitationCode = () => location.hash.match(/^#invite=(.*)/)?.[1] ?? '';

export function initRouter() {
  addEventListener('popstate', () => navigated.emit());
  // Internal links make no request, because the node that served the web client may be down.
  addEventListener('click', event => {
    const link = targetOf(event).closest('a[href^="/"], a[href^="#"]');
    if (!link || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    navigate(link.getAttribute('href') ?? '/');
  });
}
