// What interrupts the user: refusals and warnings of the cluster, and notifications from an open tab.

import { warned } from '../api/cluster.js';
import { Refusal } from '../api/errors.js';
import { sentence } from '../lib/format.js';
import { isRoom } from '../lib/names.js';
import { authorText, conversationOf, summaryOf } from '../model/message.js';
import { showHint } from './composer.js';
import { $, button, make, showDialog } from './dom.js';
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
  warned.listen(showWarning);
  // The user has tapped a push notification.
  navigator.serviceWorker?.addEventListener('message', ({ data: hash }) => navigate('/' + hash));
}

/**
 * A warning gets a dialog, because the user believes that all is well and is about to go on.
 * @param {string} warning
 */
function showWarning(warning) {
  const title = 'Done, with a warning';
  const dialog = make('dialog', { className: 'sheet warning', role: 'alertdialog', ariaLabel: title });
  dialog.setAttribute('aria-describedby', 'warning');
  dialog.append(make('div', {},
    make('h2', {}, title),
    make('p', { id: 'warning' }, sentence(warning)),
    make('p', { className: 'choices' }, button('OK', () => dialog.close(), { className: 'go' }))));
  showDialog(dialog);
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
