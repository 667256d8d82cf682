import { watch } from '../web/api/watch.js';
import { answerWith, id, message, until } from './node.js';
import { equal, test } from './testing.js';

/** The sockets so far. Each one opens by itself, and keeps the request that it gets. */
const sockets = [];
globalThis.WebSocket = class {
  constructor() {
    sockets.push(this);
    setTimeout(() => this.onopen());
  }

  send(frame) {
    this.request = JSON.parse(frame);
  }

  close() {}
};

test('after the device has slept, the first check of the silent socket resumes the watch', async () => {
  answerWith({});
  let check;
  globalThis.setInterval = action => {
    check = action;
  };
  watch(id(1), { onMessage() {}, onEvent() {} });
  await until(() => sockets[0].request);
  sockets[0].onmessage({ data: JSON.stringify({ message: message(2) }) });
  check();
  equal(Boolean(sockets[0].onmessage), true, 'a short silence has closed the socket');

  const wakeUp = Date.now() + 3600e3; // timers stand still during sleep, but the clock does not
  Date.now = () => wakeUp;
  check();
  equal(sockets[0].onmessage, null, 'the socket is still in use');
  await until(() => sockets[1]?.request);
  equal(sockets[1].request.after, id(2));
});
