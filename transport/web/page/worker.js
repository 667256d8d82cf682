// The service worker caches the files of the web client, and shows notifications while no tab is open.

addEventListener('install', event => event.waitUntil(cacheFiles()));

async function cacheFiles() {
  const html = await (await fetch('/')).text();
  await (await caches.open('parley')).addAll([...new Set(html.match(/\/[\w.]*(?=")/g))]);
  skipWaiting();
}

addEventListener('fetch', event => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin === location.origin && /^\/(status|\w+\.\w+)?$/.test(pathname)) event.respondWith(getFile(pathname));
});

// getFile asks the node for index.html, so an upgrade shows at once. All files of one version have the same Etag.
// If the node is silent, the next files do not wait for it.
let silent = 0, version;
async function getFile(path) {
  const kept = await caches.match(path);
  if (!kept) return fetch(path);
  if (Date.now() - silent < 3000 || path.includes('.') && kept.headers.get('Etag') === version) return kept;
  const fresh = await Promise.race([fetch(path).catch(() => {}), new Promise(resolve => setTimeout(resolve, 2000))]);
  version = fresh?.headers.get('Etag');
  if (!fresh?.ok) silent = Date.now();
  else if (['Etag', 'Content-Security-Policy'].some(name => fresh.headers.get(name) !== kept.headers.get(name))) cacheFiles(); // the policy names the nodes
  return fresh?.ok ? fresh : kept;
}

addEventListener('push', event => event.waitUntil(show(event.data.json())));

const show = data => registration.showNotification(data.title, {
  ...data, data, icon: '/mark.png', requireInteraction: data.urgent, actions: data.urgent ? [{ action: 'confirm', title: 'Confirm' }] : [],
});

addEventListener('notificationclick', event => {
  event.notification.close();
  event.waitUntil((event.action ? confirm : openClient)(event.notification.data));
});

async function openClient({ conversation, tag }) {
  const hash = `#${conversation[0] === '#' ? '' : '@'}${encodeURIComponent(conversation.replace('#', ''))}/${tag}`;
  const [tab] = await clients.matchAll({ includeUncontrolled: true });
  tab?.postMessage(hash);
  return tab ? tab.focus() : clients.openWindow('/' + hash);
}

async function confirm(notification) {
  const { authorization, nodes = [] } = await (await caches.match('/login'))?.json() ?? {};
  const body = JSON.stringify({ to: notification.conversation, kind: 'confirm', attributes: { re: notification.tag } });
  for (const node of nodes) {
    const request = { method: 'POST', headers: { authorization, 'Content-Type': 'application/json' }, body, signal: AbortSignal.timeout(4000) };
    if (await fetch(`${node}/parley.v1.ChatService/Send`, request).then(({ ok }) => ok, () => false)) return;
  }
  await show({ ...notification, body: 'Your confirmation did not get through. Try again, or open Parley.', renotify: true });
}
