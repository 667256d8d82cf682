import { followReport, noteUrgentEvent, refreshReports, reportOf, urgentChanged } from '../web/model/urgent.js';
import { answerWith, id, requestsOf, until } from './node.js';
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
  equal(requestsOf('ListUrgent').length, 2);

  // The others are loaded when they come into view. One that the cluster has forgotten must not stay open.
  answerWith({ GetReport: () => Promise.reject({ class: 'NO_SUCH_USER' }) });
  refreshReports([ids[0]]);
  await until(() => !reportOf(ids[0]));
});
