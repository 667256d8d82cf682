import { noteDelivered, openOutbox, outboxOf, resend, send, startOutbox } from '../web/api/outbox.js';
import { keysWith, load, save } from '../web/lib/storage.js';
import { answerWith, id, requestsOf, until } from './node.js';
import { equal, ok, test } from './testing.js';

let sessionIndex = 0;
const OpenSession = () => ({ sessionId: String(++sessionIndex).padStart(12, '0').padEnd(32, 'f') });
const accept = () => ({ messageId: id(1) });
const settled = to => until(() => outboxOf(to).every(entry => entry.id || entry.failure));

test('a message without a session is not left for another tab to send', async () => {
  answerWith({ OpenSession, Send: accept });
  send({ to: '#early', body: 'before any answer' });
  ok(load(keysWith('out.')[0]).failure);
  const left = { key: 'out.1', from: 'Mara', to: '#early', body: 'of an earlier tab', session: 'old', sequence: 7 };
  save(left.key, left);
  await openOutbox();
  startOutbox();
  await settled('#early');
  equal(requestsOf('Send').map(({ body, once }) => [body, once.sequence]), [[left.body, 7], ['before any answer', 1]]);
  equal(keysWith('out.'), []);
});

test('order holds within a conversation only', async () => {
  answerWith({ Send: ({ to }) => to === '#stuck' ? new Promise(() => {}) : accept() });
  for (const [to, body] of [['#stuck', 'a'], ['#stuck', 'b'], ['#free', 'c'], ['#free', 'd']]) send({ to, body });
  await settled('#free');
  const sent = requestsOf('Send');
  equal(sent.map(({ body, once }) => [body, once.sequence]), [['a', 1], ['c', 1], ['d', 2]]);
  ok(sent[0].once.sessionId !== sent[1].once.sessionId && /^[0-9a-f]{32}$/.test(sent[0].once.sessionId));
});

test('after the end of a session, a message that certainly had no effect moves to a new one', async () => {
  answerWith({
    OpenSession,
    Send: () => requestsOf('Send').length > 1 ? accept() : Promise.reject({ class: 'SESSION_OVER', reason: 'SESSION_OVER' }),
  });
  send({ to: '#over', body: 'again' });
  await settled('#over');
  const [first, second] = requestsOf('Send').map(({ once }) => once.sessionId);
  ok(outboxOf('#over')[0].id && second > first);
});

test('a message that may have had an effect is retried with its number, and never sent anew unasked', async () => {
  const errors = [{ class: 'INTERRUPTED', applied: 'unknown' }, { class: 'SESSION_OVER', reason: 'SESSION_OVER' }];
  answerWith({ OpenSession, Send: () => errors.length ? Promise.reject(errors.shift()) : accept() });
  send({ to: '#unsure', body: 'once' });
  await settled('#unsure');
  const [entry] = outboxOf('#unsure');
  equal(entry.failure, 'This may have been delivered.');
  equal(requestsOf('Send').map(({ once }) => once.sequence), [1, 1]);
  resend(entry.key);
  await settled('#unsure');
  equal(outboxOf('#unsure').map(({ id }) => id), [id(1)]);
});

test('the echo of a message does not hide the same text that waits behind it', async () => {
  answerWith({ Send: () => requestsOf('Send').length > 1 ? new Promise(() => {}) : accept() });
  send({ to: '#twice', body: 'ok' });
  send({ to: '#twice', body: 'ok' });
  await until(() => outboxOf('#twice')[0].id);
  noteDelivered({ id: id(1), from: 'Mara', to: '#twice', body: 'ok' });
  equal(outboxOf('#twice').map(({ echoId }) => echoId), [undefined]);
});
