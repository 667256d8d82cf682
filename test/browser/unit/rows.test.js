import { deepEqual } from '../web/lib/equal.js';
import { amended, authorText, mentionsMe, summaryOf } from '../web/model/message.js';
import { buildRows } from '../web/model/rows.js';
import { annotation, id, message, messages } from './node.js';
import { equal, ok, test } from './testing.js';

const rowsOf = source => buildRows({ conversation: '#ops', ...source }).filter(row => row.style !== 'day');
const linesOf = source => rowsOf(source).map(row => row.text ?? row.summary ?? row.message?.body ?? row.type);
const at = minute => ({ time: `2026-01-05T12:0${minute}:00Z` });
const waiting = fields => ({ key: 'out.1', from: 'Mara', to: '#ops', body: 'waits', ...fields });
const roleEvent = (n, user, by, previousRole, role) => ({
  kind: 'role', id: id(n), ...at(0), conversation: '#ops', user, by,
  previousRole: previousRole && `ROOM_ROLE_${previousRole}`, role: role && `ROOM_ROLE_${role}`,
});

test('messages of one author within five minutes form a group, but each alert stands alone', () => {
  const alert = { from: '#ops', ...at(9) };
  const all = [message(1, at(0)), message(2, at(3)), message(3, at(6)), message(4, alert), message(5, alert)];
  equal(rowsOf({ messages: all }).map(row => row.continues), [false, true, false, false, false]);
});

test('the divider stands before the first unread text of somebody else', () => {
  const all = [message(1), message(2, { from: 'Mara' }), message(3, { kind: 'redacted', body: '' }), message(4)];
  equal(linesOf({ messages: all, readUpTo: id(1) }), ['line 1', 'line 2', '', 'New since you left', 'line 4']);
});

test('there is no divider while the first unread message is not loaded', () => {
  equal(linesOf({ messages: [message(5)], readUpTo: id(1), hasOlder: true }), ['line 5']);
});

test('the user sees their own reaction, however many there are', () => {
  const reactions = Array.from({ length: 30 }, (_, i) => annotation(2 + i, 'reaction', 1, { body: `${i}` }));
  const [row] = rowsOf({ messages: [message(1), ...reactions, annotation(40, 'reaction', 1, { from: 'Mara' })] });
  equal([row.reactions.length, row.reactions.at(-1).ownId], [21, id(40)]);
});

test('a person counts once for each emoji, and a reaction that was taken back leaves no trace', () => {
  const all = [
    message(1),
    annotation(2, 'reaction', 1, { body: '👍' }),
    annotation(3, 'reaction', 1, { body: '👍' }),
    annotation(4, 'reaction', 1, { body: '👍', from: 'Mara' }),
    message(5, { kind: 'redacted' }),
    annotation(6, 'redaction', 5, { attributes: { of: 'reaction' } }),
  ];
  equal(rowsOf({ messages: all }).map(row => row.reactions), [[{ emoji: '👍', count: 2, ownId: id(4) }]]);
});

test('a message is shown once, whether the watch or the answer comes first', () => {
  const own = message(1, { from: 'Mara', body: 'waits' });
  equal(linesOf({ messages: [own], outbox: [waiting({ echoId: id(1) })] }), ['waits']);
  equal(rowsOf({ messages: [], outbox: [waiting({ id: id(1) })] }).map(row => [row.key, row.state]), [[id(1), 'kept']]);
});

test('an edit shows its text at once, but is not called kept', () => {
  const outbox = [waiting({ kind: 'edit', attributes: { re: id(1) } })];
  const [row] = rowsOf({ messages: [message(1, { from: 'Mara' })], outbox, withoutMajority: true });
  equal([row.message.body, row.state], ['waits', 'waiting']);
});

test('a confirmation counts only once a majority has it', () => {
  const urgent = message(1, { attributes: { urgent: 'true' } });
  const outbox = [waiting({ kind: 'confirm', attributes: { re: id(1) } })];
  const reportOf = () => ({ state: 'open', text: 'Sent.' });
  equal(rowsOf({ messages: [urgent], outbox, reportOf })[0].urgency,
    { open: true, text: 'Sent.', confirmable: true, confirming: true });
});

test('where the report is missing or behind, the messages say how an urgent message has ended', () => {
  const urgent = message(1, { attributes: { urgent: 'true' } });
  for (const reportOf of [() => undefined, () => ({ state: 'open', text: 'Sent.' })]) {
    const urgencyAfter = end => rowsOf({ messages: [urgent, end], reportOf })[0].urgency;
    const ended = { open: false, confirmable: false, confirming: false };
    equal(urgencyAfter(annotation(2, 'confirm', 1, { from: 'Priya' })), { ...ended, text: 'Confirmed by Priya.' });
    equal(urgencyAfter(annotation(2, 'cancel', 1)), { ...ended, text: 'Canceled by Jonas.' });
  }
  ok(!rowsOf({ messages: [urgent] })[0].urgency.open, 'it is older than 30 minutes');
});

test('only the report says whether the message of a webhook pages, because a confirmation can be undone', () => {
  const all = [message(1, { from: '#ops', attributes: { urgent: 'true' } }), annotation(2, 'confirm', 1)];
  const { open, selection } = rowsOf({ messages: all, reportOf: () => ({ state: 'open', selection: 's' }) })[0].urgency;
  equal([open, selection], [true, 's']);
  equal(rowsOf({ messages: all })[0].urgency.text, '');
});

test('events stand between the messages, and say who did it', () => {
  const events = [
    ...['Ann', 'Ben', 'Cy', 'Dan'].map((user, i) => roleEvent(2 + i, user, user, '', 'MEMBER')),
    roleEvent(6, 'Eve', 'Jonas', '', 'INVITED'),
    roleEvent(8, 'Ann', 'Jonas', 'MEMBER', ''),
    roleEvent(9, 'Ben', 'Ben', 'MEMBER', ''),
  ];
  equal(linesOf({ messages: [message(1), message(7)], events }),
    ['line 1', 'Ann, Ben and 2 others joined', 'line 7', 'Ann was removed by Jonas, Ben left']);
  equal(linesOf({ messages: [message(7)], events, hasOlder: true, hasNewer: true }), ['line 7'], 'outside the range');
});

test('a row differs exactly if something that it shows has changed', () => {
  const all = [...messages(1, 2), message(3, { attributes: { re: id(1) } })];
  const before = rowsOf({ messages: all });
  const after = rowsOf({ messages: [amended(all[0], annotation(4, 'edit', 1)), all[1], all[2]] });
  equal(before.map((row, i) => deepEqual(row, after[i])), [false, true, false]);
});

test('an empty room offers to invite people only to who may', () => {
  equal(linesOf({ messages: [], rights: { manages: true } }), ['Nothing has been said here yet.', 'invite']);
  equal(linesOf({ messages: [] }), ['Nothing has been said here yet.']);
  equal(linesOf({ messages: [], hasOlder: true }), ['Loading…']);
});

test('a deleted message says who deleted it', () => {
  equal(summaryOf(amended(message(1), annotation(2, 'redaction', 1, { from: 'Mara' }))), 'Deleted by Mara');
  equal(summaryOf(amended(message(1), annotation(2, 'redaction', 1))), 'Deleted by Jonas');
});

test('neither an emptied edit nor the deletion of a reason changes what is shown', () => {
  const text = message(1);
  ok(amended(text, annotation(2, 'edit', 1, { body: '' })) === text);
  const deletion = annotation(3, 'redaction', 1);
  ok(amended(deletion, annotation(4, 'redaction', 3)) === deletion);
});

test('an edit replaces the mentions and the state of an alert, and an older edit changes nothing', () => {
  const firing = message(1, { attributes: { alert: 'firing', mentions: 'Mara', name: 'Grafana' } });
  const resolved = amended(firing, annotation(3, 'edit', 1, { attributes: { alert: 'resolved' } }));
  equal(resolved.attributes, { alert: 'resolved', name: 'Grafana', edited: id(3) });
  ok(amended(resolved, annotation(2, 'edit', 1)) === resolved);
});

test('a bot has its name first, and cannot pose as a person', () => {
  equal(authorText({ from: '#ops', attributes: { name: 'Mara' } }), 'Mara (bot)');
  equal(authorText({ from: 'Jonas', attributes: { name: 'Mara' } }), 'Mara (bot of Jonas)');
});

test('an urgent message is for everybody, unless it names somebody', () => {
  ok(mentionsMe({ from: 'Jonas', attributes: { urgent: 'true' } }));
  ok(!mentionsMe({ from: 'Jonas', attributes: { urgent: 'true', mentions: 'Marat' } }));
  ok(!mentionsMe({ from: 'Mara', attributes: { mentions: 'all' } }));
});

test('only a reaction can vanish, whatever the attributes of others claim', () => {
  const claim = { from: 'Mallory', attributes: { of: 'reaction' } };
  const all = [
    message(1),
    annotation(2, 'reaction', 1, { ...claim, body: '' }),
    message(3, { kind: 'redacted', body: 'by a moderator', attributes: { 'deleted-by': 'Mallory' } }),
    annotation(4, 'redaction', 3, claim),
    message(5, { kind: 'redacted', body: 'by its author' }),
    annotation(6, 'reaction', 5, claim),
  ];
  equal(linesOf({ messages: all }), ['line 1', 'by a moderator', 'by its author']);
});
