import '../web/worker.js';
import { equal, test } from './testing.js';

globalThis.skipWaiting = () => {};

/** Installs the worker from a node whose index.html names one script, and returns the paths in the cache. */
async function install(script, cacheControl) {
  globalThis.fetch = async path => path === '/'
    ? new Response(`<script src="${script}"></script>`)
    : new Response('', { headers: { 'Cache-Control': cacheControl } });
  const installed = new Promise(waitUntil => dispatchEvent(Object.assign(new Event('install'), { waitUntil })));
  await installed.catch(() => {});
  const requests = await (await caches.open('parley')).keys();
  return requests.map(({ url }) => new URL(url).pathname).sort();
}

test('an upgrade replaces the cached version, but not with the files of a node that has another one', async () => {
  equal(await install('/assets/1/main.js', 'immutable'), ['/', '/assets/1/main.js']);
  equal(await install('/assets/2/main.js', 'no-store'), ['/', '/assets/1/main.js']);
  equal(await install('/assets/2/main.js', 'immutable'), ['/', '/assets/2/main.js']);
});
