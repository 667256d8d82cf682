import { fetchTranscript, Timeline } from '../web/model/timeline.js';
import { annotation, answerWith, id, message, messages } from './node.js';
import { equal, ok, test } from './testing.js';

/** Answers History from a room's messages. meanwhile runs before the client gets the answer. */
function serve(all, meanwhile = () => {}) {
  answerWith({
    async History({ before, after, pageSize = 256 }) {
      const matching = all.filter(({ id }) => (!before || id < before) && (!after || id > after));
      const page = after ? matching.slice(0, pageSize) : matching.slice(-pageSize);
      await meanwhile();
      return { conversation: '#ops', messages: page.length ? page : undefined, more: after && matching.length > pageSize };
    },
  });
}

const rangeOf = timeline => [timeline.messages[0].id, timeline.messages.at(-1).id, timeline.hasOlder, timeline.hasNewer];

test('scrolling back keeps a bounded range without gaps', async () => {
  serve(messages(1, 1000));
  const timeline = new Timeline('#ops');
  await timeline.loadNewest();
  for (let i = 0; i < 5; i++) await timeline.loadOlder();
  equal(timeline.messages, messages(401, 800));
  ok(timeline.hasNewer);
  timeline.receive(message(1001), false);
  equal(timeline.messages.length, 400, 'a new message would leave a gap');
});

test('reactions push no text out', async () => {
  serve([message(1)]);
  const timeline = new Timeline('#ops');
  await timeline.loadNewest();
  for (let n = 2; n < 1000; n++) timeline.receive(annotation(n, 'reaction', 1), false);
  equal(timeline.messages[0], message(1));
});

test('the first unread message is found behind pages of reactions', async () => {
  const reactions = Array.from({ length: 250 }, (_, i) => annotation(2 + i, 'reaction', 1));
  serve([message(1), ...reactions, ...messages(300, 900)]);
  const timeline = new Timeline('#ops');
  await timeline.loadNewest();
  await timeline.loadFirstUnread(id(1));
  equal(timeline.firstUnread(id(1)), message(300));
});

test('a message that arrives during a load is not lost', async () => {
  const timeline = new Timeline('#ops');
  const all = messages(1, 3);
  let calls = 0;
  serve(all, () => {
    if (++calls !== 2) return;
    all.push(message(4));
    timeline.receive(message(4), false);
  });
  await timeline.loadAround(id(2));
  await timeline.loadNewer();
  equal(rangeOf(timeline), [id(1), id(4), true, false]);
});

test('an edit that is faster than the history is applied', async () => {
  const timeline = new Timeline('#ops');
  serve([message(1)], () => timeline.receive(annotation(2, 'edit', 1, { body: 'better' }), false));
  await timeline.loadNewest();
  equal([timeline.messages[0].body, timeline.messages[0].attributes.edited], ['better', id(2)]);
});

test('a page for a range that was replaced is dropped', async () => {
  const timeline = new Timeline('#ops');
  serve(messages(1, 1000));
  await timeline.loadAround(id(300));
  let replaced = false;
  serve(messages(1, 1000), async () => {
    if (replaced) return;
    replaced = true;
    await timeline.loadNewest();
  });
  await timeline.loadOlder();
  equal(rangeOf(timeline), [id(901), id(1000), true, false]);
});

test('a refusal says why, by its class and reason', async () => {
  for (const [refusal, room, want] of [
    [{ class: 'NO_SUCH_USER' }, { class: 'NO_SUCH_USER' }, 'missing'],
    [{ class: 'PERMISSION_DENIED' }, { class: 'NO_SUCH_USER' }, 'outside'],
    [{ class: 'NO_SUCH_USER' }, { class: 'NO_SUCH_USER', reason: 'REMOVED_FROM_ROOM' }, 'removed'],
  ]) {
    answerWith({ History: () => Promise.reject(refusal), GetRoom: () => Promise.reject(room) });
    const timeline = new Timeline('#ops');
    await timeline.loadNewest();
    equal(timeline.refusal, want);
  }
});

test('a transcript has all pages, and says if older messages are gone', async () => {
  serve(messages(5, 600).map((one, i) => ({ ...one, number: String(5 + i) })));
  const transcript = await fetchTranscript('#ops');
  equal([transcript.length, transcript[0].kind], [597, 'missing']);
});

test('reactions that were taken back push no text out', async () => {
  serve([message(1)]);
  const timeline = new Timeline('#ops');
  await timeline.loadNewest();
  for (let n = 2; n < 1000; n += 2) {
    timeline.receive(annotation(n, 'reaction', 1), false);
    timeline.receive(annotation(n + 1, 'redaction', n, { attributes: { of: 'reaction' } }), false);
  }
  equal(timeline.messages[0], message(1));
});

// Otherwise the log, which loads until the window is full, would go back and forth for ever.
test('the texts at both ends of a flood of reactions are held together', async () => {
  serve([message(1), ...Array.from({ length: 10_500 }, (_, i) => annotation(2 + i, 'reaction', 1)), message(20_000)]);
  const timeline = new Timeline('#ops');
  await timeline.loadNewest();
  while (timeline.hasOlder) await timeline.loadOlder();
  equal(rangeOf(timeline), [id(1), id(20_000), false, false]);
  ok(timeline.messages.length <= 10_000);
});

test('a busy room does not grow without end while the user reads further up', async () => {
  serve(messages(1, 3));
  const timeline = new Timeline('#ops');
  await timeline.loadNewest();
  for (const one of messages(4, 2000)) timeline.receive(one, true);
  equal(rangeOf(timeline), [id(1), id(800), true, true]);
});

test('the newest messages are dropped if a link has led elsewhere meanwhile', async () => {
  const timeline = new Timeline('#ops');
  let calls = 0;
  serve(messages(1, 1000), () => ++calls === 1 && timeline.loadAround(id(300)));
  await timeline.loadNewest();
  equal(rangeOf(timeline), [id(200), id(399), true, true]);
});

test('catching up fills the gap between a stale read and the watch', async () => {
  for (const [newest, want] of [[20, [messages(1, 20), false]], [300, [messages(1, 110), true]]]) {
    serve(messages(1, 10));
    const timeline = new Timeline('#ops');
    await timeline.loadNewest();
    serve(messages(1, newest), () => timeline.receive(message(newest), false));
    await timeline.catchUp();
    equal([timeline.messages, timeline.hasNewer], want);
  }
});
