import {
  followReport, noteUrgentEvent, refreshReports, reloadUrgent, reportOf, urgentChanged, urgentForMe,
} from '../web/model/urgent.js';
import { answerWith, id, message, requestsOf, until } from './node.js';
import { equal, test } from './testing.js';

test('a storm of alerts reloads only the reports on the screen, a few at a time and in turn', async () => {
  const ids = Array.from({ length: 40 }, (_, n) => id(n));
  const onScreen = ids.slice(-6);
  answerWith({ GetReport: () => ({ report: { state: 'open', alerts: 1 } }) });
  for (const messageId of ids) followReport('#ops', messageId);
  await urgentChanged.next();

  answerWith({ GetReport: () => ({ report: { state: 'confirmed', alerts: 1 } }) });
  for (let round = 0; round < 2; round++) {
    for (let events = 0; events < 100; events++) {
      noteUrgentEvent({ conversation: '#ops' });
      refreshReports(onScreen);
    }
    await urgentChanged.next();
  }
  equal(requestsOf('GetReport').map(request => request.messageId), onScreen);
  equal(requestsOf('ListUrgent'), []);

  // The others are loaded when they come into view. One that the cluster has forgotten must not stay open.
  answerWith({ GetReport: () => Promise.reject({ class: 'NO_SUCH_USER' }) });
  refreshReports([ids[0]]);
  await until(() => !reportOf(ids[0]));
});

const ofPerson = n => ({ conversation: '#ops', message: message(n) });
const ofWebhook = (conversation, hook, alerts) =>
  ({ conversation, alerts, message: message(1, { attributes: { hook } }) });
const begin = n => noteUrgentEvent({ conversation: '#ops', messageId: id(n), alarms: [ofPerson(n)] });
const end = n => noteUrgentEvent({ conversation: '#ops', messageId: id(n) });

test('an event replaces only its own alarms, and the others keep their places', () => {
  noteUrgentEvent({ conversation: '#ops', alarms: [ofWebhook('#ops', 'a', 1), ofWebhook('#ops', 'b', 1)] });
  noteUrgentEvent({ conversation: '#db', alarms: [ofWebhook('#db', 'c', 1)] });
  [102, 101, 103, 102].forEach(begin);
  end(103);
  noteUrgentEvent({ conversation: '#ops', alarms: [ofWebhook('#ops', 'b', 7)] });
  equal(urgentForMe(), [ofPerson(101), ofPerson(102), ofWebhook('#ops', 'b', 7), ofWebhook('#db', 'c', 1)]);
});

test('a list that was on its way does not undo newer events', async () => {
  answerWith({
    ListUrgent() {
      end(101);
      begin(104);
      return { alarms: [ofPerson(101)] };
    },
  });
  reloadUrgent();
  await until(() => urgentForMe().every(alarm => !alarm.alerts));
  equal(urgentForMe(), [ofPerson(104)]);
});

test('the list is loaded if an event has omitted its alarms, and while the list is full', async () => {
  const fifty = first => ({ alarms: Array.from({ length: 50 }, (_, n) => ofPerson(first + n)) });
  answerWith({ ListUrgent: () => fifty(200) });
  noteUrgentEvent({ conversation: '#ops', alarmsOmitted: true });
  await until(() => urgentForMe().length === 50);
  answerWith({ ListUrgent: () => fifty(201) });
  end(200);
  await until(() => urgentForMe().at(-1).message.id === id(250));
});
