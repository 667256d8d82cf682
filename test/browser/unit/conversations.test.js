import { sleep } from '../web/lib/async.js';
import {
  conversationNamed, isForMe, loadConversations, loadUnlistedMail, markRead, membershipChanged, needsAttention,
  nextUnread, noteMessage, refreshConversations, reloadConversations, setMembership, setReady, setVisible, shownUnread,
} from '../web/model/conversations.js';
import { setPreference } from '../web/model/profile.js';
import { annotation, answerWith, id, message, messages, requestsOf, until } from './node.js';
import { equal, ok, test } from './testing.js';

setReady();
const mention = { attributes: { mentions: 'Mara' } };
const countsOf = name => [conversationNamed(name).unread ?? 0, conversationNamed(name).firstMention];

test('the watch begins after the newest entry, or where the user has joined', async () => {
  const conversations = [{ name: '#ops', active: id(1), readUpTo: id(2) }];
  answerWith({ ListConversations: () => ({ conversations }) });
  equal(await loadConversations(), id(2));
});

test('only the texts of others count, and the user\'s own script clears nothing', () => {
  noteMessage(message(3, mention));
  for (let n = 4; n < 150; n++) noteMessage(annotation(n, 'reaction', 3));
  noteMessage(message(150, { from: 'Mara' }));
  noteMessage(message(151, mention));
  equal(countsOf('#ops'), [2, id(3)]);
});

test('reading to the end clears the counts, and reaches the cluster', async () => {
  markRead('#ops');
  equal(countsOf('#ops'), [0, undefined]);
  setVisible(true);
  await until(() => requestsOf('Ack').length);
  equal(requestsOf('Mark'), [{ user: 'Mara', conversation: '#ops', upTo: id(151) }]);
});

test('an answer is combined with what has arrived meanwhile', async () => {
  answerWith({
    ListConversations() {
      messages(152, 155).forEach(noteMessage);
      return { conversations: [{ name: '#ops', active: id(153), readUpTo: id(151), unread: 2 }] };
    },
  });
  await refreshConversations();
  equal(countsOf('#ops'), [4, undefined]);
});

test('a message that the cluster has counted does not count again', async () => {
  answerWith({
    ListConversations: () => ({ conversations: [{ name: '#ops', active: id(156), readUpTo: id(151), unread: 5 }] }),
  });
  await refreshConversations();
  noteMessage(message(156));
  equal(countsOf('#ops'), [5, undefined]);
});

test('after a part was read, the cluster finds the next mention', async () => {
  const rest = { name: '#ops', active: id(156), readUpTo: id(153), unread: 3, mentioned: true, firstMention: id(155) };
  answerWith({ ListConversations: () => ({ conversations: requestsOf('Mark').length ? [rest] : [] }) });
  markRead('#ops', id(153));
  equal((await nextUnread('#ops')).firstMention, id(155));
});

test('a muted room shows a count only for a mention, and a muted person none', async () => {
  answerWith({});
  await setPreference('muted', '#noise', true);
  await setPreference('muted', 'Pest', true);
  equal(shownUnread({ name: '#noise', unread: 7 }), 0);
  equal(shownUnread({ name: '#noise', unread: 7, mentioned: true }), 7);
  ok(needsAttention({ name: 'Jonas', unread: 1 }) && !needsAttention({ name: 'Pest', unread: 1 }));
  const edit = (added = '') =>
    message(158, { kind: 'edit', attributes: { 'mentions': 'Mara Ben', 'added-mentions': added } });
  ok(isForMe(edit('Mara')) && isForMe(edit('all')) && !isForMe(edit('Ben')) && !isForMe(edit()));
  ok(isForMe(message(1, { to: '' })) && !isForMe(message(1, { from: 'Pest', to: '' })));
});

test('mail of an anonymous sender is acknowledged only after it was read', async () => {
  answerWith({});
  noteMessage(message(160, { from: 'cron', to: '' }));
  setVisible(true);
  await refreshConversations(); // a later call than the acknowledgement would be
  equal(requestsOf('Ack'), []);
  markRead('cron');
  setVisible(true);
  await until(() => requestsOf('Ack').length);
});

test('after lost events, a room goes only if the cluster refuses it', async () => {
  setMembership('#left', true);
  const changed = [];
  membershipChanged.listen(name => changed.push(name));
  answerWith({
    ListConversations: () => ({ conversations: [{ name: '#new' }] }),
    History({ conversation }) {
      if (conversation === '#left') throw { class: 'PERMISSION_DENIED' };
    },
  });
  await reloadConversations();
  equal(changed, ['#new', '#left']);
  ok(conversationNamed('#ops') && !conversationNamed('#left'));
});

test('a room that was just joined gets its read marker and its last message', async () => {
  const joined = { name: '#joined', active: id(7), readUpTo: id(170), last: message(7) };
  answerWith({ ListConversations: () => ({ conversations: [joined] }) });
  setMembership('#joined', true);
  await nextUnread('');
  equal(conversationNamed('#joined'), joined);
});

test('an answer does not bring back a room that was left meanwhile', async () => {
  answerWith({
    ListConversations() {
      setMembership('#joined', false);
      return { conversations: [{ name: '#joined' }] };
    },
  });
  await refreshConversations();
  equal(conversationNamed('#joined'), undefined);
});

test('a refresh waits for the network, which a device that wakes up does not have yet', async () => {
  const read = { name: '#ops', active: id(180), readUpTo: id(180) };
  const errors = [{ class: 'INTERRUPTED' }];
  answerWith({ ListConversations: () => errors.length ? Promise.reject(errors.pop()) : { conversations: [read] } });
  await refreshConversations();
  noteMessage(message(180, mention));
  equal(countsOf('#ops'), [0, undefined]);
});

test('edits, and deletions of what was read, change the preview without a request', async () => {
  answerWith({});
  noteMessage(message(181, { attributes: { urgent: 'true' } }));
  noteMessage(annotation(182, 'edit', 181, { body: 'better' }));
  noteMessage(annotation(183, 'edit', 3));
  equal([conversationNamed('#ops').last.body, ...countsOf('#ops')], ['better', 1, id(181)]);
  markRead('#ops');
  noteMessage(annotation(184, 'redaction', 181));
  equal(conversationNamed('#ops').last.kind, 'redacted');
  await nextUnread('');
  equal(requestsOf('ListConversations'), []);
});

test('a change whose effect only the cluster knows loads one conversation', async () => {
  noteMessage(message(185, mention));
  const again = { attributes: { again: 'true' } };
  const changes = [annotation(186, 'edit', 185), annotation(187, 'edit', 3, again), annotation(188, 'redaction', 185)];
  for (const change of changes) {
    answerWith({});
    noteMessage(change);
    await nextUnread('');
    equal(requestsOf('ListConversations').map(request => request.pageSize), [1]);
  }
});

test('a room that a message has moved past the pages being loaded is not left out', async () => {
  const moved = { name: '#moved', active: id(190), readUpTo: id(1), unread: 9 };
  answerWith({ ListConversations: () => ({ conversations: [moved] }) });
  noteMessage(message(190, { to: '#moved' }));
  await nextUnread('');
  equal(countsOf('#moved'), [9, undefined]);
});

test('what was read on another device does not notify when the watch catches up', () => {
  ok(!isForMe(message(180, mention)) && isForMe(message(191, mention)));
});

test('mail of somebody on a later page of the list is not taken for anonymous', async () => {
  answerWith({
    async ListConversations({ before }) {
      if (!before) return { conversations: [], nextBefore: id(5) };
      await until(() => requestsOf('Inbox').length);
      await sleep(20);
      return { conversations: [{ name: 'Priya' }] };
    },
    Inbox: () => ({ messages: [message(4, { from: 'Priya', to: '' })] }),
  });
  await loadConversations();
  equal(await loadUnlistedMail(), []);
});

test('an edit that adds a mention to a read message is counted', async () => {
  noteMessage(message(199));
  markRead('#ops');
  answerWith({});
  noteMessage(annotation(200, 'edit', 3, { attributes: { 'mentions': 'Mara', 'added-mentions': 'Mara' } }));
  await nextUnread('');
  equal(countsOf('#ops'), [1, id(3)]);
});
