import { nodeAfter, setNodes } from '../web/api/cluster.js';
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

test('the next node is a random one, and every node gets its turn', () => {
  const choices = new Set();
  for (let n = 0; n < 100; n++) {
    const others = [`http://a${n}.test`, `http://b${n}.test`];
    setNodes(others);
    const next = nodeAfter(others[0]);
    choices.add(next === others[1]);
    equal(nodeAfter(nodeAfter(next)), others[0]);
  }
  equal(choices.size, 2);
});
