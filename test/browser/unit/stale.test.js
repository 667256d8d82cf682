import {
  isLoginProvisional, logInProvisionally, renewLogin, wasLoginProvisional, whenLoginSettled,
} from '../web/api/account.js';
import { call, checkCluster, cluster, login, majorityRegained } from '../web/api/cluster.js';
import { watch } from '../web/api/watch.js';
import { load } from '../web/lib/storage.js';
import {
  conversationNamed, loadConversations, loadUnlistedMail, markRead, noteMessage, setReady, setVisible,
} from '../web/model/conversations.js';
import { id, until } from './node.js';
import { equal, ok, test } from './testing.js';

const EARLIER = '2026-01-05T05:40:00Z';
const LATER = '2026-01-05T05:42:00Z';
const HOSTS = { n1: location.host, n2: 'n2.test', n3: 'n3.test' };

/** Unlike a real Response, this one needs no timer or task, so no answer can lose a race on a busy machine. */
const response = (answer, asOf) => ({
  ok: !answer.class,
  headers: new Headers(asOf && { 'Parley-As-Of': asOf }),
  text: async () => JSON.stringify(answer),
});

/** The requests that nodes have answered, such as "n1 History?stale". */
let requests = [];

/**
 * Replaces the cluster, and waits until the client has checked it. nodes has the living ones by name. Those with
 * `asOf` have no majority. `answers` has answers by method; one with a class is an error.
 */
async function setNodes(nodes) {
  await checkCluster(); // one that is running would see the former nodes
  globalThis.fetch = async url => {
    const { host, pathname, search } = new URL(url);
    const name = Object.keys(HOSTS).find(name => HOSTS[name] === host);
    if (!nodes[name]) throw new TypeError('connection refused');
    const method = pathname.split('/').at(-1);
    requests.push(`${name} ${method}${search}`);
    const { asOf, generation, answers = {} } = nodes[name];
    const members = Object.entries(HOSTS).map(([other, clientAddress]) =>
      ({ name: other, clientAddress, reachable: !asOf || other === name, sick: nodes[other]?.sick }));
    if (method === 'ClusterStatus') return response({ node: name, members, generation });
    return response(asOf && !search ? { class: 'NO_QUORUM' } : await answers[method] ?? {}, asOf);
  };
  await checkCluster();
  requests = [];
}

/** Returns the requests other than those of checks. */
const calls = () => requests.filter(request => !/ClusterStatus|GetPolicy/.test(request));

test('a sick node serves only if no other one with a majority answers', async () => {
  const sick = { sick: 'its disk is slow' };
  await setNodes({ n1: sick, n3: { asOf: LATER } });
  equal([cluster.node, cluster.alone], ['n1', false]);
  await setNodes({ n1: sick, n2: sick });
  equal(cluster.node, 'n1');
  await setNodes({ n1: sick, n2: {} });
  equal([cluster.node, cluster.alone], ['n2', false]);
  await setNodes({ n1: {} });
});

test('a node with a majority is preferred, and then the one with the newest data', async () => {
  await setNodes({ n1: {}, n2: {}, n3: {} });
  await setNodes({ n1: { asOf: LATER }, n3: {} });
  await call('History');
  equal([cluster.alone, calls()], [false, ['n3 History']]);

  await setNodes({ n2: { asOf: LATER }, n3: { asOf: EARLIER } });
  await call('History');
  equal([cluster.alone, cluster.asOf, calls()], [true, LATER, ['n2 History?stale']]);
});

test('without a majority, an action is refused, while a message and the watch wait without a request', async () => {
  let sockets = 0;
  globalThis.WebSocket = class {
    constructor() {
      sockets++;
    }

    close() {}
  };
  await setNodes({ n1: { asOf: LATER } });
  watch(id(1), {});
  const sent = call('Send', {}, { withoutMajority: 'wait' });
  const later = performance.now() + 60e3;
  performance.now = () => later;
  ok((await call('SetRoom').catch(refusal => refusal.message)).includes('needs a majority'));
  delete performance.now;
  equal([calls(), sockets], [[], 0]);
  await setNodes({ n1: {} });
  await sent;
  await until(() => sockets > 0);
});

test('an action outlasts a short loss of the majority', async () => {
  await setNodes({ n1: { asOf: LATER } });
  const answer = call('SetRoom');
  await setNodes({ n1: { answers: { SetRoom: { done: true } } } });
  equal(await answer, { done: true });
});

test('without a majority, the checks become rare', async () => {
  await setNodes({ n1: { asOf: LATER } });
  for (let i = 0; i < 10; i++) await checkCluster();
  const { setTimeout } = globalThis;
  let delay;
  globalThis.setTimeout = (action, ms) => {
    if (action === checkCluster) delay = ms;
    return setTimeout(action, ms);
  };
  await checkCluster();
  globalThis.setTimeout = setTimeout;
  ok(delay >= 5000 && delay <= 15_000, `the next check is in ${delay} ms`);
});

test('without a majority, nothing is marked as read', async () => {
  const conversations = [{ name: '#ops', active: id(2), unread: 2 }];
  await setNodes({ n1: { asOf: LATER, answers: { ListConversations: { conversations } } } });
  await loadConversations();
  markRead('#ops');
  equal(conversationNamed('#ops').unread, 2);
});

test('mail is not acknowledged until a majority has confirmed that the tab has all of it', async () => {
  await setNodes({ n1: { asOf: LATER } });
  await loadUnlistedMail();
  setReady();
  await setNodes({ n1: {} });
  setVisible(true); // this reports what can be reported
  await call('History');
  equal(calls(), ['n1 History']);
  await loadUnlistedMail();
  setVisible(true);
  await until(() => calls().includes('n1 Ack'));
});

test('mail that a stale read has missed is loaded, also if it has brought other mail of that sender', async () => {
  const [first, missed] = [1, 2].map(n => ({ id: id(n), from: 'sensor', body: `alarm ${n}` }));
  await setNodes({ n1: { asOf: LATER, answers: { Inbox: { messages: [first] } } } });
  (await loadUnlistedMail()).forEach(noteMessage);
  await setNodes({ n1: { answers: { Inbox: { messages: [first, missed] } } } });
  equal((await loadUnlistedMail()).at(-1), missed);
});

test('a stale answer that arrives after the majority is back is asked for again', async () => {
  const slow = Promise.withResolvers();
  await setNodes({ n1: { asOf: LATER, answers: { History: slow.promise } } });
  const answer = call('History');
  const regained = majorityRegained.next();
  await setNodes({ n1: { answers: { History: { fresh: true } } } });
  await regained;
  slow.resolve({ fresh: false });
  equal(await answer, { fresh: true });
});

test('a login that the node cannot confirm is tried once, and then waits for the majority', async () => {
  const unconfirmed = { class: 'NO_QUORUM', reason: 'CREDENTIALS_UNCONFIRMED' };
  await setNodes({ n1: { asOf: LATER, answers: { History: unconfirmed } } });
  equal(await logInProvisionally('Mara', 'mistyped'), false);
  const answer = call('History');
  await until(() => cluster.unreadable.includes('cannot confirm your login'));
  equal(calls().filter(request => request.includes('History')).length, 2, 'one for each login');
  await setNodes({ n1: { answers: { History: { fresh: true } } } });
  equal(await answer, { fresh: true });
});

test('a provisional login stores no password, and gets a token when the majority is back', async () => {
  const answers = { History: { conversation: 'Mara' }, IssueToken: { token: 'T', tokenId: '7' } };
  await setNodes({ n1: { asOf: LATER, answers } });
  ok(await logInProvisionally('mara', 'a password'));
  equal([isLoginProvisional(), load('login')], [true, { user: 'Mara', authorization: '' }]);
  ok(wasLoginProvisional());
  await setNodes({ n1: { answers } });
  await whenLoginSettled();
  const want = { user: 'Mara', authorization: 'Bearer T', tokenId: '7' };
  equal([isLoginProvisional(), login, load('login')], [false, want, want]);
  await renewLogin('Bearer T');
  ok(!wasLoginProvisional(), 'this login has expired');
});

test('the reason why a node refuses stale reads is passed on', async () => {
  const tooOld = { class: 'NO_QUORUM', reason: 'STATE_TOO_OLD', message: 'too old' };
  await setNodes({ n1: { asOf: EARLIER, answers: { GetPolicy: tooOld } } });
  equal([cluster.alone, cluster.asOf, cluster.unreadable], [true, '', 'the node says: too old']);
});

test('a node of an earlier generation is not read', async () => {
  await setNodes({ n1: { asOf: LATER }, n2: { asOf: EARLIER, generation: '2' } });
  equal([cluster.node, load('generation')], ['n2', 2]);
  for (const old of [{ asOf: LATER, generation: '1' }, { generation: '1' }]) {
    await setNodes({ n1: old });
    equal([cluster.alone, cluster.asOf], [true, '']);
    ok(cluster.unreadable.includes('restore'));
  }
});
