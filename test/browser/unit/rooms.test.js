import { conversationNamed } from '../web/model/conversations.js';
import { isOnline, noteTyping, refreshPresence, stopTyping, typistsIn } from '../web/model/presence.js';
import { invite, loadRoom, mentionedOutsiders, noteRoomEvent, rightsIn, Role, roomNamed } from '../web/model/rooms.js';
import { answerWith, requestsOf } from './node.js';
import { equal, ok, test } from './testing.js';

const member = (user, role = Role.member) => ({ user, role });
const roleEvent = (user, role) => ({ kind: 'role', conversation: '#ops', user, role });

test('events that arrive during the load are applied to its answer', async () => {
  answerWith({
    GetRoom() {
      noteRoomEvent(roleEvent('Ann', Role.member)); // the answer has this one
      noteRoomEvent(roleEvent('Ben'));
      noteRoomEvent({ kind: 'settings', conversation: '#other', settings: { topic: 'elsewhere' } });
      return { name: '#ops', members: ['Ben', 'Mara', 'Ann'].map(user => member(user)) };
    },
  });
  await loadRoom('#ops');
  equal(roomNamed('#ops'), { name: '#ops', settings: {}, members: [member('Mara'), member('Ann')] });
});

test('the user\'s own role decides whether a room is in the list', () => {
  noteRoomEvent(roleEvent('Mara', Role.invited));
  ok(!conversationNamed('#ops'));
  noteRoomEvent(roleEvent('Mara', Role.member));
  ok(conversationNamed('#ops'));
});

test('a speaker can write in a moderated room, and a member cannot', () => {
  const speaks = role => rightsIn({ settings: { moderated: true }, members: [member('Mara', role)] }).speaks;
  equal([Role.member, Role.speaker, Role.moderator].map(speaks), [false, true, true]);
});

test('who may invite and set the topic', () => {
  for (const [role, settings, want] of [
    [Role.member, {}, true],
    [Role.invited, {}, false],
    [Role.member, { moderated: true }, false],
    [Role.member, { hidden: true }, false],
    [Role.member, { inviteOnly: true }, false],
    [Role.member, { inviteOnly: true, membersManage: true }, true],
    [Role.member, { moderated: true, membersManage: true }, false],
    [Role.speaker, {}, true],
    [Role.speaker, { moderated: true }, false],
    [Role.moderator, { inviteOnly: true, moderated: true }, true],
  ]) {
    equal(rightsIn({ settings, members: [member('Mara', role)] }).manages, want, `${role}, ${JSON.stringify(settings)}`);
  }
});

test('only the names of outsiders are looked up, and none in code', async () => {
  answerWith({ ListUsers: () => ({ names: ['Ben'] }) });
  equal(await mentionedOutsiders('#ops', '@ann @all @channel @everyone `@Cy`\n> @Cy\nCy: @ann\'s'), []);
  equal(await mentionedOutsiders('#ops', '@ann @ben @a.b'), ['Ben']);
  equal(requestsOf('ListUsers'), [{ pattern: '(?i)^(ben|a\\.b)$' }]);
});

test('inviting says whom it has reached, and why not the others', async () => {
  answerWith({
    ListUsers: ({ pattern }) => ({ names: { '(?i)^be': ['Ben'], '(?i)^t': ['Tim', 'Tom'] }[pattern] }),
    History: () => Promise.reject({ class: 'NO_SUCH_USER' }),
    GetRoom: () => ({ members: [member('Ann')] }),
  });
  equal(await invite('#ops', '@be, an t'),
    'You have invited Ben. Ann is in #ops already. “t” begins several names, such as Tim and Tom.');
});

test('an answer about a room changes only the presence of its members', async () => {
  answerWith({ GetPresence: ({ conversation }) => ({ online: conversation === 'Zoe' ? ['Zoe', 'Ann'] : [] }) });
  await refreshPresence('Zoe');
  await refreshPresence('#ops');
  equal([isOnline('Zoe'), isOnline('Ann'), isOnline('Mara')], [true, false, true]);
});

test('somebody types in one conversation, until their message arrives', () => {
  noteTyping('#ops', 'Ann');
  noteTyping('#ops', 'Ann');
  equal([typistsIn('#ops'), typistsIn('Ann')], [['Ann'], []]);
  stopTyping('#ops', 'Ann');
  equal(typistsIn('#ops'), []);
});
