// What interrupts the user: refusals of the cluster, and notifications from an open tab.

import { Refusal } from '../api/errors.js';
import { sentence } from '../lib/format.js';
import { isRoom } from '../lib/names.js';
import { authorText, conversationOf, summaryOf } from '../model/message.js';
import { showHint } from './composer.js';
import { $, button } from './dom.js';
import { goToConversation, navigate } from './router.js';

let offeredNotifications = false;

export function initNotices() {
  // Views need not catch a refusal. It is shown until the user goes on.
  const card = $('#refused');
  addEventListener('unhandledrejection', ({ reason }) => {
    if (!(reason instanceof Refusal)) return;
    card.showPopover();
    card.textContent = sentence(reason.message);
  });
  addEventListener('pointerdown', () => card.hidePopover());
  addEventListener('keydown', () => card.hidePopover());
  // The user has tapped a push notification.
  navigator.serviceWorker?.addEventListener('message', ({ data: hash }) => navigate('/' + hash));
}

/** @param {Message} message */
export function notify(message) {
  const author = authorText(message) || 'Somebody';
  try {
    const title = isRoom(message.to) ? `${author} in ${message.to}` : author;
    const notification = new Notification(title, { body: summaryOf(message), tag: message.id }); // one for all tabs
    notification.onclick = () => {
      focus();
      goToConversation(conversationOf(message));
    };
  } catch {
    return; // browsers offer it only with TLS, and Chrome on Android not at all
  }
  if (Notification.permission !== 'default' || offeredNotifications) return;
  // The moment to ask is when the user has just missed something.
  offeredNotifications = true;
  showHint(`${author} wrote to you. `, button('Notify me next time', () => {
    Notification.requestPermission();
    showHint('');
  }));
}
