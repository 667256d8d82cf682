// The profile, which is the same on all devices of the user, and this device's push subscription,
// which is one of its items.

import { isLoginProvisional, isLoginStored } from '../api/account.js';
import { call, cluster, login } from '../api/cluster.js';
import { Refusal } from '../api/errors.js';
import { randomHex } from '../api/outbox.js';
import { Signal, sleep } from '../lib/async.js';
import { load, save } from '../lib/storage.js';

/** The cache that worker.js reads. */
const CACHE = 'parley';
const SUBSCRIBE_TIMEOUT_MS = 15_000;
/** How often the subscription is compared with the browser's, and how often a lost one is renewed. */
const VERIFY_INTERVAL_MS = 3600e3;
const RENEW_INTERVAL_MS = 60e3;

/** @typedef {'favourite' | 'muted' | 'notify-all'} Preference */

/** @type {Record<string, string>} */
let items = {};
/** The cluster's key for Web Push, or '' if it sends no notifications to browsers. */
let pushKey = '';
/** @type {Device[]} */
let devices = [];
let administrator = false;
let sso = { provider: '', linked: false, needsPassword: false };
let loads = 0;
let lastSubscribed = 0;
/** @type {Signal} */
export const profileChanged = new Signal();

export async function loadProfile() {
  const thisLoad = ++loads;
  const [answer, policy] = await Promise.all([call('GetProfile', { user: login.user }), call('GetPolicy')]);
  if (thisLoad !== loads) return;
  items = answer.items ?? {};
  pushKey = answer.pushKey ?? '';
  devices = answer.devices ?? [];
  administrator = Boolean(answer.administrator);
  sso = {
    provider: policy.ssoLogin ?? '',
    linked: Boolean(answer.ssoLinked),
    needsPassword: Boolean(answer.noPassword),
  };
  profileChanged.emit();
  renewSubscription();
}

export const isAdministrator = () => administrator;

/**
 * Returns the name of the identity provider, or '' if SSO is off; whether the user is linked with it;
 * and whether the user has come through it, and has not chosen a password.
 */
export const ssoStatus = () => sso;

/**
 * @param {string} key
 * @param {string} value '' deletes the item
 */
async function setItem(key, value) {
  await call('SetProfile', { user: login.user, key, value });
  items = { ...items, [key]: value };
  profileChanged.emit();
}

/**
 * @param {Preference} preference
 * @param {string} conversation
 */
export const prefers = (preference, conversation) => Boolean(items[`${preference}:${conversation}`]);

/**
 * @param {Preference} preference
 * @param {string} conversation
 * @param {boolean} on
 */
export const setPreference = (preference, conversation, on) =>
  setItem(`${preference}:${conversation}`, on ? 'yes' : '');

/** Returns times such as '22:00', or empty strings. */
export function quietHours() {
  const [from = '', until = ''] = items.quiet?.split(/[- ]/) ?? [];
  return { from, until };
}

/** @param {string} hours such as '22:00-07:00 Europe/Berlin', or '' for none */
export const setQuietHours = hours => setItem('quiet', hours);

/* The service worker, which browsers offer only with a certificate that they trust */

/** How long the worker outlasts a login that was ended from elsewhere. */
const LAST_NOTIFICATION_MS = 5000;

/** @type {Promise<void> | undefined} */
let removal;

/**
 * Returns the registration, or undefined if the browser refuses. A logout must leave nothing behind, so it also
 * needs a login, unless loggedOut is set.
 */
export async function installWorker({ loggedOut = false } = {}) {
  await removal;
  if (!loggedOut && !isLoginStored()) return undefined;
  return navigator.serviceWorker?.register('/worker.js').catch(() => undefined);
}

/** Removes the worker, and with it the push subscription, its notifications and its cache. */
export function removeWorker() {
  // The cache goes last, because a worker that is being installed fills it. Unregistering waits for that.
  removal = unregisterWorker().finally(() => self.caches?.delete(CACHE)).catch(() => {});
}

async function unregisterWorker() {
  const registration = await navigator.serviceWorker?.getRegistration();
  const loggedOutHere = !login.user;
  // If the login was ended from elsewhere, this device's last notification is still on its way.
  if (!loggedOutHere && await registration?.pushManager?.getSubscription().catch(() => null)) {
    await sleep(LAST_NOTIFICATION_MS);
    if (isLoginStored()) return;
  }
  const notifications = await registration?.getNotifications?.().catch(() => []); // it may not be active yet
  // Notifications about the account say why the login has ended, so they stay. They would go with the worker,
  // which the next visit removes.
  const kept = notifications?.filter(notification => !loggedOutHere && notification.data?.account) ?? [];
  for (const notification of notifications ?? []) {
    if (!kept.includes(notification)) notification.close();
  }
  if (!kept.length) await registration?.unregister();
}

/* Push notifications */

/** The cluster removes this item together with the token. */
const deviceItem = () => 'device:' + login.tokenId;

export const pushEnabled = () => Boolean(pushKey);
export const deviceSubscribed = () => pushEnabled() && Boolean(items[deviceItem()]);

export const allDevices = () => devices;

/** @param {Device} device */
export const isThisDevice = ({ id }) => 'device:' + id === deviceItem();

/**
 * Sends a test notification, and returns the push service's answer.
 * @param {string} deviceId
 * @returns {Promise<{accepted?: boolean, status: string}>}
 */
export const testDevice = deviceId => call('TestDevice', { user: login.user, deviceId });

/**
 * Adds the URL of an ntfy topic or a Gotify application.
 * @param {string} endpoint
 * @returns {Promise<string>} the ID of the device
 */
export async function addDevice(endpoint) {
  const id = randomHex(4);
  await setItem('device:' + id, JSON.stringify({ endpoint }));
  return id;
}

/** @param {Device} device */
export const removeDevice = device => isThisDevice(device) ? unsubscribeDevice() : setItem('device:' + device.id, '');

/** Subscribes again if the cluster has removed this device, or the browser has changed its subscription. */
function renewSubscription() {
  const wanted = pushEnabled() && load('notifications') === login.user && !cluster.alone && !isLoginProvisional();
  const interval = deviceSubscribed() ? VERIFY_INTERVAL_MS : RENEW_INTERVAL_MS;
  if (wanted && Date.now() - lastSubscribed > interval) subscribeDevice();
}

/** @param {string} why */
const cannotSubscribe = why => new Refusal({ message: `this device gets no notifications: ${why}` });

export async function subscribeDevice() {
  lastSubscribed = Date.now();
  if (!login.tokenId) throw cannotSubscribe('choose a password first');
  if (!self.PushManager || !navigator.serviceWorker) {
    throw cannotSubscribe('it needs https, and on an iPhone the page on the home screen');
  }
  if (await Notification.requestPermission() !== 'granted') {
    throw cannotSubscribe('allow notifications for this site in the browser');
  }
  if (!await installWorker()) throw cannotSubscribe('it must trust the certificate of this page');
  const subscription = await Promise.race([subscribeBrowser().catch(() => undefined), sleep(SUBSCRIBE_TIMEOUT_MS)]);
  if (!subscription) {
    throw cannotSubscribe('this network does not reach the push service of the browser. ' +
      'Add ntfy or Gotify instead');
  }
  if (!isLoginStored()) throw cannotSubscribe('you have logged out');
  // The worker confirms urgent messages while no tab is open, and cannot read localStorage.
  const credentials = JSON.stringify({ authorization: login.authorization, nodes: load('nodes') });
  await (await caches.open(CACHE)).put('/login', new Response(credentials));
  const value = JSON.stringify(subscription);
  if (value !== items[deviceItem()]) await setItem(deviceItem(), value);
  save('notifications', login.user);
}

async function subscribeBrowser() {
  const { pushManager } = await navigator.serviceWorker.ready;
  if (!deviceSubscribed()) {
    const old = await pushManager.getSubscription(); // it may have expired, or be for another key
    await old?.unsubscribe();
  }
  return pushManager.subscribe({ userVisibleOnly: true, applicationServerKey: pushKey });
}

function unsubscribeDevice() {
  save('notifications', null);
  return setItem(deviceItem(), '');
}
