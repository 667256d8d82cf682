// The card behind the user's name: notifications, password and logging out.

import { isLoginProvisional, logOut, logOutOtherBrowsers, MIN_PASSWORD_LENGTH, setPassword } from '../api/account.js';
import { login } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { formatClock, formatDay, listOf, sentence } from '../lib/format.js';
import {
  addDevice, allDevices, ssoStatus, deviceSubscribed, isAdministrator, isThisDevice, profileChanged, pushEnabled,
  quietHours, removeDevice, setQuietHours, subscribeDevice, testDevice,
} from '../model/profile.js';
import { showAdministration } from './administration.js';
import { ssoButton } from './sso.js';
import { showHint } from './composer.js';
import {
  $, button, classes, confirmAction, disclosure, drawRows, field, form, make, setChildren, submitButton, targetOf,
} from './dom.js';

const SERVICE_NAMES = { browser: 'A browser', ntfy: 'ntfy', gotify: 'Gotify' };

const card = $('#account');
const deviceList = make('ul', { className: 'devices', ariaLabel: 'Your devices' });
/** @type {Map<string, string>} what the tests have shown since the card was opened, by the ID of the device */
const testResults = new Map();
/** Returns the parts of the profile that decide which controls the card has, in a form that can be compared. */
const offers = () => JSON.stringify([isAdministrator(), pushEnabled(), ssoStatus()]);
let drawnFor = '';

export function initAccount() {
  card.addEventListener('beforetoggle', () => {
    if (card.matches(':popover-open')) return clearPasswords();
    testResults.clear();
    draw();
  });
  // The card can be opened before the profile has loaded. Other changes must not clear what is typed into it.
  profileChanged.listen(() => card.matches(':popover-open') && drawnFor !== offers() ? draw() : drawDevices());
  profileChanged.listen(() => {
    $('#no-password').hidden = !ssoStatus().needsPassword;
  });
}

/** A password that was refused, or not submitted, must not stay in the closed card. */
function clearPasswords() {
  for (const input of card.querySelectorAll('input')) {
    if (input.type === 'password') input.value = '';
  }
}

/** @param {string} news what has just happened */
function draw(news = '') {
  drawnFor = offers();
  if (isLoginProvisional()) {
    const note = 'Until a majority of the nodes has confirmed your login, it lasts only as long as this tab.';
    return setChildren(card, make('p', { className: 'ask soft' }, note), button('Log out', confirmAndLogOut));
  }
  setChildren(card,
    news && make('p', { className: 'ask', role: 'status' }, news),
    deviceList,
    pushEnabled() && [!deviceSubscribed() && subscribeButton(), addDeviceForm(), quietHoursForm()],
    !pushEnabled() && make('p', { className: 'ask soft' }, notificationsOff()),
    isAdministrator() && button('Administration', showAdministration, { id: 'administer' }),
    loginControls(),
    button(login.password ? 'Log out and give up this name' : 'Log out', confirmAndLogOut));
  drawDevices();
}

function loginControls() {
  if (!login.tokenId || login.password) return [firstPasswordForm()];
  const { provider, linked, needsPassword } = ssoStatus();
  return [
    needsPassword ? missingPasswordNote(provider) : changePasswordForm(),
    provider && !linked && !needsPassword && disclosure(`Link with ${provider}`, ssoSection(
      `Then you can log in with ${provider}, too. Your password stays.`, `Continue to ${provider}`, provider)),
    button('Log out other devices', logOutOthers),
  ];
}

/**
 * A token cannot set the first password, or a stolen one would become lasting access. A new SSO login can.
 * @param {string} provider
 */
function missingPasswordNote(provider) {
  if (!provider) return make('p', { className: 'ask' }, 'You have no password. Ask an administrator for a reset link.');
  const text = `You have no password, so you cannot log in while ${provider} is down.`;
  return ssoSection(text, 'Choose a password', provider);
}

/**
 * @param {string} text
 * @param {string} label of the button that leads to the provider
 * @param {string} provider
 */
const ssoSection = (text, label, provider) =>
  make('div', { className: 'ask with-sso' }, make('p', {}, text), ssoButton(label, provider));

const notificationsOff = () => 'Notifications are off. ' +
  (isAdministrator() ? 'Turn them on under Administration.' : 'An administrator can turn them on.');

/** @param {Device} device */
const nameOf = ({ label, service }) => label ?? SERVICE_NAMES[service];

function drawDevices() {
  const rows = allDevices().map(device => ({
    key: device.id, device, isThis: isThisDevice(device), testResult: testResults.get(device.id),
  }));
  drawRows(deviceList, rows, drawDevice);
  $('#device-fails').hidden = !allDevices().some(device => device.problem);
}

/** @param {{device: Device, isThis: boolean, testResult?: string}} row */
function drawDevice({ device, isThis, testResult }) {
  const { id, host, failingSince, problem } = device;
  const since = failingSince ? ` since ${formatDay(failingSince).toLowerCase()} ${formatClock(failingSince)}` : '';
  const name = isThis ? 'This device' : nameOf(device);
  return make('li', {},
    make('b', {}, name),
    make('small', { className: classes({ failing: problem }) }, problem ? `Failing${since}: ${problem}` : host),
    make('small', { role: 'status' }, testResult),
    button('Test', () => runTest(id), { ariaLabel: `Test ${name}` }),
    button('Remove', () => confirmAndRemove(device, name), { ariaLabel: `Remove ${name}` }));
}

/** @param {string} deviceId */
async function runTest(deviceId) {
  /** @param {string} result */
  const show = result => {
    testResults.set(deviceId, result);
    drawDevices();
  };
  show('Testing…');
  try {
    const { accepted, status } = await testDevice(deviceId);
    show(accepted ? 'Its push service has taken the test. Did it arrive?' : `The test has failed: ${status}.`);
  } catch (error) {
    show(sentence(asRefusal(error).message));
  }
}

/**
 * @param {Device} device
 * @param {string} name
 */
async function confirmAndRemove(device, name) {
  const consequence = 'It is your only device, so urgent messages will reach you only while you use Parley.';
  if (allDevices().length === 1 && !await confirmAction(`Remove “${name}”?`, consequence, 'Remove')) return;
  await removeDevice(device);
  draw();
}

const subscribeButton = () => button('Notify this device', async event => {
  Object.assign(targetOf(event), { disabled: true, textContent: 'One moment…' });
  try {
    await subscribeDevice();
  } finally {
    draw(deviceSubscribed() ? 'This device notifies you if a message for you stays unread.' : '');
  }
}, { className: 'notifications' });

function addDeviceForm() {
  /** @param {Record<string, string>} values */
  const submit = async ({ endpoint }) => {
    const id = await addDevice(endpoint.trim());
    draw();
    await runTest(id);
  };
  const properties = { name: 'endpoint', type: 'url', required: true, placeholder: 'https://ntfy.example.org/topic' };
  const addForm = form(submit,
    field('Its URL', properties),
    make('p', { className: 'soft' }, 'It stays when you log out here.'),
    submitButton('Add and test'));
  return disclosure('Add ntfy or Gotify', addForm, { id: 'add-device' });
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

/** Asks first if the end of the other logins would remove devices, which may be how the user is paged. */
function confirmLossOfDevices() {
  const lost = allDevices().filter(device => device.tokenId && device.tokenId !== login.tokenId);
  const consequence = `That removes devices, which then get no urgent messages: ${listOf(lost.map(nameOf))}.`;
  return !lost.length || confirmAction('Log out other devices?', consequence, 'Log out');
}

async function logOutOthers() {
  if (!await confirmLossOfDevices()) return;
  await logOutOtherBrowsers();
  draw('All other browsers are logged out. To log out IRC clients and terminals, change your password.');
}

async function confirmAndLogOut() {
  const consequence = 'It has no password that you know, so you cannot come back to its rooms and messages. ' +
    'To keep it, choose a password first.';
  if (login.password && !await confirmAction(`Give up the name ${login.user}?`, consequence, 'Give it up')) return;
  const lockedOut = 'You have no password. While single sign-on is down, you cannot log in again.';
  if (ssoStatus().needsPassword && !await confirmAction('Log out?', lockedOut, 'Log out')) return;
  await logOut();
  location.replace('/');
}
