// What works while the user or the network is away: push notifications, and an offline cache of messages.

import { call, cluster, login, Refusal } from './cluster.js';
import { $, button, field, load, make, save, submits } from './text.js';

const { serviceWorker } = navigator; // browsers have it only with a certificate that they trust
serviceWorker?.addEventListener('message', ({ data }) => { location.hash = data; });

export const install = () => serviceWorker?.register('/worker.js').catch(() => {});

// forgetAll deletes what the browser keeps. Without the worker, its subscription ends, too.
export async function forgetAll(keys = /^parley\./) {
  const worker = await serviceWorker?.getRegistration();
  for (const shown of await worker?.getNotifications?.() ?? []) shown.close();
  await Promise.allSettled([worker?.unregister(), self.caches?.delete('parley')]);
  for (const key of Object.keys(localStorage)) if (keys.test(key)) localStorage.removeItem(key);
}

/* The last messages of ten conversations, and the list under ' ' */

const kept = new Map(load('had'));

// had returns them only if no node answers, because they can be out of date.
export const had = name => performance.now() > 1000 && (!cluster.connected || cluster.alone) && kept.get(name) || [];

export function keep(name, items) {
  kept.delete(name);
  if (items.length) kept.set(name, items);
  if (kept.size > 11) kept.delete([...kept.keys()].find(key => key !== ' '));
}

// Long texts are cut, so that the outbox always finds space.
document.addEventListener('visibilitychange', () => load('login')?.authorization && save('had', JSON.parse(
  JSON.stringify([...kept], (key, value) => key === 'body' && value.length > 2000 ? value.slice(0, 2000) + '…' : value))));

/* Push notifications */

let profile = {}, checked = 0;
const device = () => 'device:' + login.tokenId; // the cluster removes it with the token
const set = async (key, value) => {
  await call('SetProfile', { user: login.user, key, value });
  profile.items[key] = value;
};

export const pushEnabled = () => Boolean(profile.pushKey);
export const deviceSubscribed = () => pushEnabled() && Boolean(profile.items[device()]);

// checkSubscription subscribes anew if the cluster has removed this device, or the browser has changed it.
export function checkSubscription({ items = {}, pushKey }) {
  profile = { items, pushKey };
  $('#chat').classList.toggle('push-enabled', pushEnabled());
  if (pushKey && load('notifications') === login.user && Date.now() - checked > (deviceSubscribed() ? 3600e3 : 60e3)) subscribe();
}

async function subscribe() {
  checked = Date.now();
  const refuse = why => Promise.reject(new Refusal({ message: `this device gets no notifications: ${why}` }));
  if (!login.tokenId) return refuse('choose a password first');
  if (!self.PushManager || !serviceWorker) return refuse('it needs https, and on an iPhone the page on the home screen');
  if (await Notification.requestPermission() !== 'granted') return refuse('allow notifications for this site in the browser');
  if (!await install()) return refuse('it must trust the certificate of this page');
  const { pushManager } = await serviceWorker.ready;
  const ask = async () => {
    if (!deviceSubscribed()) await (await pushManager.getSubscription())?.unsubscribe(); // it may be gone, or have another key
    return pushManager.subscribe({ userVisibleOnly: true, applicationServerKey: profile.pushKey });
  };
  const subscription = await Promise.race([ask().catch(() => {}), new Promise(resolve => setTimeout(resolve, 15e3))]);
  if (!subscription) return refuse('this network does not reach the push service of the browser. “parley notify add” sends notifications to ntfy');
  await (await caches.open('parley')).put('/login', Response.json({ authorization: login.authorization, nodes: load('nodes') }));
  const value = JSON.stringify(subscription);
  if (value !== profile.items[device()]) await set(device(), value);
  save('notifications', login.user);
}

// notificationSettings returns the part of the account card. say is called with what has happened.
export function notificationSettings(say) {
  const [from = '', until = ''] = profile.items?.quiet?.split(/[- ]/) ?? [], { timeZone } = Intl.DateTimeFormat().resolvedOptions();
  const setQuiet = hours => set('quiet', hours).then(() => say(hours ? `Only urgent messages notify you during ${hours}.` : 'You have no quiet hours.'));
  const toggle = async ({ target }) => {
    Object.assign(target, { disabled: true, textContent: 'One moment…' });
    save('notifications', null);
    await (deviceSubscribed() ? set(device(), '') : subscribe()).finally(() => say(deviceSubscribed() && 'This device notifies you if a message for you stays unread.'));
  };
  return !pushEnabled() ? [] : [
    button(deviceSubscribed() ? 'Stop notifications on this device' : 'Notify this device', toggle, 'notifications'),
    make('details', {}, make('summary', {}, 'Quiet hours'),
      make('form', { className: 'ask', onsubmit: submits(({ from, until }) => setQuiet(`${from}-${until} ${timeZone}`)) },
        field('From', { name: 'from', type: 'time', value: from, required: true }), field('Until', { name: 'until', type: 'time', value: until, required: true }),
        make('button', { className: 'go' }, 'Save'), from && button('Turn off', () => setQuiet('')))),
  ];
}
