import { coalesce, Signal, throttle } from '../web/lib/async.js';
import { deepEqual } from '../web/lib/equal.js';
import { escapeRegExp, fromHash, toHash, toName } from '../web/lib/names.js';
import { clearStorage, keysWith, load, save, withFiles } from '../web/lib/storage.js';
import { equal, ok, test } from './testing.js';

test('a conversation survives its URL', () => {
  for (const name of ['#ops', 'ann', '', '#a/b%', '#@x', 'Zoë']) {
    const { hash } = new URL(toHash(name, 'id'), location.href);
    equal(fromHash(hash), { name, messageId: 'id' });
  }
  equal(fromHash(''), {});
  equal(fromHash('#100%').name, '#100%');
});

test('typed text becomes a name, or a pattern for itself', () => {
  equal(toName(' Noor  Ali '), 'Noor-Ali');
  ok(new RegExp(`^${escapeRegExp('a-[b]/(c)+')}$`, 'u').test('a-[b]/(c)+'));
});

test('data is equal by value', () => {
  ok(deepEqual({ a: [1, { b: 2 }] }, { a: [1, { b: 2 }] }));
  ok(!deepEqual({ a: undefined }, { b: undefined }) && !deepEqual([1], [1, 2]) && !deepEqual({}, null));
});

test('several calls cause one action', async () => {
  let throttled = 0;
  const run = throttle(3600e3, () => throttled++);
  run();
  run();
  const signal = new Signal();
  const emitted = [];
  const done = new Promise(resolve => signal.listen(resolve));
  signal.listen(value => emitted.push(value));
  const emitSoon = coalesce(0, () => signal.emit('x'));
  emitSoon();
  emitSoon();
  await done;
  await new Promise(resolve => setTimeout(resolve)); // a second timer would have fired before this one
  equal([throttled, emitted], [1, ['x']]);
});

test('clearing the storage deletes only what the web client has stored', async () => {
  localStorage.setItem('other', 'stays');
  save('draft.#ops', 'text');
  await withFiles(files => files.put(new Blob(['x']), 'key'));
  equal([load('draft.#ops'), keysWith('draft.')], ['text', ['draft.#ops']]);
  clearStorage();
  equal([Object.keys(localStorage), await withFiles(files => files.get('key'))], [['other'], undefined]);
});
