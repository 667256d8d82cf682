// The card behind the user's name: notifications, password and logging out.

import { logOut, logOutOtherBrowsers, setPassword } from '../api/account.js';
import { login } from '../api/cluster.js';
import {
  deviceSubscribed, pushEnabled, quietHours, removeWorker, setQuietHours, subscribeDevice, unsubscribeDevice,
} from '../model/profile.js';
import { showHint } from './composer.js';
import { $, button, confirmAction, disclosure, field, form, make, setChildren, submitButton, targetOf } from './dom.js';

const MIN_PASSWORD_LENGTH = 8;

const card = $('#account');

export function initAccount() {
  card.addEventListener('beforetoggle', () => card.matches(':popover-open') || draw());
}

/** @param {string} news what has just happened */
function draw(news = '') {
  const hasPassword = Boolean(login.tokenId) && !login.password;
  setChildren(card,
    news && make('p', { className: 'ask', role: 'status' }, news),
    pushEnabled() && [notificationButton(), quietHoursForm()],
    hasPassword ? [changePasswordForm(), button('Log out other devices', logOutOthers)] : firstPasswordForm(),
    button(login.password ? 'Log out and give up this name' : 'Log out', confirmAndLogOut));
}

function notificationButton() {
  const label = deviceSubscribed() ? 'Stop notifications on this device' : 'Notify this device';
  return button(label, async event => {
    Object.assign(targetOf(event), { disabled: true, textContent: 'One moment…' });
    try {
      await (deviceSubscribed() ? unsubscribeDevice() : subscribeDevice());
    } finally {
      draw(deviceSubscribed() ? 'This device notifies you if a message for you stays unread.' : '');
    }
  }, { className: 'notifications' });
}

function quietHoursForm() {
  const { from, until } = quietHours();
  const { timeZone } = Intl.DateTimeFormat().resolvedOptions();
  /** @param {string} hours */
  const save = async hours => {
    await setQuietHours(hours);
    draw(hours ? `Only urgent messages notify you during ${hours}.` : 'You have no quiet hours.');
  };
  return disclosure('Quiet hours', form(values => save(`${values.from}-${values.until} ${timeZone}`),
    field('From', { name: 'from', type: 'time', value: from, required: true }),
    field('Until', { name: 'until', type: 'time', value: until, required: true }),
    submitButton('Save'),
    from && button('Turn off', () => save(''))));
}

const firstPasswordForm = () => passwordForm(
  passwordField('To use this name on another device, choose a password.', 'newPassword', { autofocus: true }));

const changePasswordForm = () => disclosure('Change password', passwordForm(
  passwordField('Old password', 'currentPassword', { autocomplete: 'current-password' }),
  passwordField('New password', 'newPassword', {})));

/**
 * @param {string} label
 * @param {string} name
 * @param {object} properties
 */
const passwordField = (label, name, properties) => field(label, {
  name, type: 'password', autocomplete: 'new-password', minLength: MIN_PASSWORD_LENGTH, required: true, ...properties,
});

/** @param {HTMLElement[]} fields */
const passwordForm = (...fields) => form(savePassword,
  make('input', { autocomplete: 'username', value: login.user, hidden: true }), // for password managers
  ...fields,
  submitButton('Save password'));

/** @param {Record<string, string>} values */
async function savePassword({ newPassword, currentPassword }) {
  const saved = await setPassword(newPassword, currentPassword);
  showHint('');
  draw(saved
    ? 'The password is saved. Use it with your name on other devices.'
    : 'Your name has already got a password, elsewhere or in another tab. It stays.');
}

async function logOutOthers() {
  await logOutOtherBrowsers();
  draw('All other browsers are logged out. To log out IRC clients and terminals, change your password.');
}

async function confirmAndLogOut() {
  const consequence = 'It has no password that you know, so you cannot come back to its rooms and messages. ' +
    'To keep it, choose a password first.';
  if (login.password && !await confirmAction(`Give up the name ${login.user}?`, consequence, 'Give it up')) return;
  await logOut();
  await removeWorker();
  location.replace('/');
}
