// The service worker caches the web client, so that it opens while no node answers, and shows push
// notifications while no tab is open.

const worker = /** @type {ServiceWorkerGlobalScope} */ (/** @type {unknown} */ (self));

const CACHE = 'parley';
/** The cache also has the credentials for confirmations; see model/profile.js. */
const LOGIN_PATH = '/login';
/** After this time without an answer, the cached index.html is used. */
const PAGE_TIMEOUT_MS = 2000;
const CONFIRM_TIMEOUT_MS = 4000;

/* The cache */

worker.addEventListener('install', event => event.waitUntil(install()));

async function install() {
  await cacheClient(await caches.open(CACHE), await fetch('/'));
  await worker.skipWaiting();
}

/**
 * Replaces the cached version. index.html goes in last, so the cache always has the files that it names.
 * @param {Cache} cache
 * @param {Response} page
 */
async function cacheClient(cache, page) {
  const html = await page.clone().text();
  const paths = new Set(html.match(/(?<=(?:href|src)=")\/[^"]+\.\w+(?=")/g));
  await Promise.all([...paths].map(async path => {
    const file = await fetch(path);
    // During an upgrade, a node with another version can answer. A Cache would ignore its no-store.
    if (!file.ok || file.headers.get('Cache-Control') === 'no-store') throw new Error(`cannot cache ${path}`);
    await cache.put(path, file);
  }));
  await cache.put('/', page);
  for (const request of await cache.keys()) {
    const { pathname } = new URL(request.url);
    if (pathname.startsWith('/assets/') && !paths.has(pathname)) await cache.delete(request);
  }
}

worker.addEventListener('fetch', event => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin !== location.origin) return;
  if (pathname === '/' || pathname === '/status') event.respondWith(getPage(event));
  else if (/^\/(assets\/|\w+\.\w+$)/.test(pathname)) event.respondWith(getFile(pathname));
});

/** @param {string} path */
const getFile = async path => await caches.match(path) ?? fetch(path);

/**
 * A visit gets the cached version at once, and an upgrade with the next one. A reload asks the node first.
 * @param {FetchEvent} event
 */
async function getPage(event) {
  const cached = await caches.match('/');
  if (!cached) return fetch('/');
  // Opened later, the cache would come back after the page has deleted it for a logout.
  const cache = await caches.open(CACHE);
  const fresh = fetch('/').then(response => response.ok ? response : undefined, () => undefined);
  // The policy names the nodes, which can change without an upgrade.
  const differs = (/** @type {Response} */ page) =>
    ['Etag', 'Content-Security-Policy'].some(name => page.headers.get(name) !== cached.headers.get(name));
  event.waitUntil(fresh.then(page => page && differs(page) ? cacheClient(cache, page.clone()) : undefined));
  const isReload = event.request.cache === 'no-cache';
  if (!isReload) return cached;
  /** @type {Promise<undefined>} */
  const timeout = new Promise(resolve => setTimeout(resolve, PAGE_TIMEOUT_MS));
  return await Promise.race([fresh, timeout]) ?? cached;
}

/* Notifications */

/**
 * @typedef {object} Push what node/internal/push sends
 * @property {string} title
 * @property {string} body
 * @property {string} tag the ID of the message; for alerts, it stands for their webhook
 * @property {boolean} [alerts] it is about alerts, or withdraws them
 * @property {string} [selection] the alerts that the notification counts
 * @property {string} [conversation] absent in a test, and for a change to the account
 * @property {boolean} [urgent]
 * @property {boolean} [renotify]
 * @property {boolean} [account] it announces a change to the account, such as a password reset
 */

worker.addEventListener('push', event => event.waitUntil(show(event.data?.json())));

/** @param {Push} push */
const show = push => worker.registration.showNotification(push.title, {
  ...push,
  data: push,
  icon: '/mark.png',
  requireInteraction: push.urgent || push.account,
  actions: push.urgent && push.conversation ? [{ action: 'confirm', title: 'Confirm' }] : [],
});

worker.addEventListener('notificationclick', event => {
  event.notification.close();
  event.waitUntil(event.action ? confirmMessage(event.notification.data) : openMessage(event.notification.data));
});

/** @param {Push} push */
async function openMessage({ conversation, tag, alerts }) {
  const hash = conversation === undefined ? '' : toHash(conversation, alerts ? 'alerts' : tag);
  const [tab] = await worker.clients.matchAll({ type: 'window', includeUncontrolled: true });
  if (!tab) return worker.clients.openWindow('/' + hash);
  tab.postMessage(hash);
  return tab.focus();
}

/**
 * As in lib/names.js. Firefox has no modules in a service worker.
 * @param {string} conversation
 * @param {string} messageId
 */
function toHash(conversation, messageId) {
  const prefix = conversation.startsWith('#') ? '#' : '#@';
  return `${prefix}${encodeURIComponent(conversation.replace(/^#/, ''))}/${messageId}`;
}

/** @param {Push} push */
async function confirmMessage(push) {
  const stored = await caches.match(LOGIN_PATH);
  const { authorization, nodes } = await stored?.json() ?? { authorization: '', nodes: [] };
  const [method, request] = push.selection
    ? ['ConfirmAlerts', { room: push.conversation, selection: push.selection }]
    : ['Send', { to: push.conversation, kind: 'confirm', attributes: { re: push.tag } }];
  const body = JSON.stringify(request);
  for (const node of nodes ?? []) {
    const signal = /** @type {any} */ (AbortSignal).timeout(CONFIRM_TIMEOUT_MS); // tsc 4.8 lacks it
    const response = await fetch(`${node}/parley.v1.ChatService/${method}`, {
      method: 'POST', headers: { authorization, 'Content-Type': 'application/json' }, body, signal,
    }).catch(() => undefined);
    if (response?.ok) return;
    // A colleague, or an attempt whose answer was lost, has been faster.
    const error = await response?.json().catch(() => undefined);
    if (error?.reason === 'URGENT_MESSAGE_ENDED') return;
    if (error?.reason === 'ALERTS_PAGE_AGAIN') {
      return show({ ...push, body: 'Not confirmed: newer alerts are paging. Open Parley.', renotify: true });
    }
  }
  await show({ ...push, body: 'Your confirmation did not get through. Try again, or open Parley.', renotify: true });
}
