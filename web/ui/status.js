// The state of the nodes: in the corner, above the composer, and in the view /status.

import { callEachNode, checkCluster, cluster, clusterChanged, login, originOf } from '../api/cluster.js';
import {
  capitalize, formatClock, formatClockWithSeconds, formatDuration, formatMoment, numberWord, sentence,
} from '../lib/format.js';
import { showHint } from './composer.js';
import { $, $all, button, classes, drawRows, make, setChildren, timeElement } from './dom.js';

/** Most nodes are replaced sooner, and then nobody needs to know. */
const RECONNECTING_AFTER_MS = 2000;
const REFRESH_MS = 5000;
const MINUTE = 60e3;
const DAY = 1440 * MINUTE;
/** The coordinates of the charts in index.html. */
const CHART_WIDTH = 960;
const LANE_HEIGHT = 28;
const RATE_BASELINE = 57;
const RATE_HEIGHT = 54;
const NO_ALERTS = 'Alerts do not arrive here, so check your monitoring.';
const ROLES = {
  ROLE_LEADER: 'leads', ROLE_FOLLOWER: 'follows', ROLE_CANDIDATE: 'asks for votes', ROLE_LEARNER: 'receives the log',
};

/** Since when no node answers or the watch is down, or 0. */
let lostSince = 0;
/** @type {boolean | undefined} In the cluster of `parley dev`, people can kill a node, and go on chatting. */
let killable;

export function initStatus() {
  clusterChanged.listen(draw);
  setInterval(() => isStatusView() && !document.hidden && checkCluster(), REFRESH_MS);
}

export const isStatusView = () => location.pathname === '/status';

function draw() {
  const link = linkState();
  const chat = $('#chat');
  if (link !== chat.dataset.link) {
    showHint(link === 'lost' && 'Keep writing. It is sent as soon as a node answers.');
  }
  chat.dataset.link = link;
  drawSummary(link);
  drawReadOnly(link);
  drawPromises(link);
  if (!isStatusView()) return;
  drawNodes();
  drawActivity();
}

function linkState() {
  if (cluster.answers && (cluster.alone || cluster.connected || !login.authorization)) {
    lostSince = 0;
    return cluster.alone ? 'alone' : 'up';
  }
  if (!lostSince) {
    lostSince = Date.now();
    setTimeout(draw, RECONNECTING_AFTER_MS + 1);
  }
  return Date.now() - lostSince >= RECONNECTING_AFTER_MS ? 'lost' : 'up';
}

/** Returns the nodes that answer, but serve much worse than the others. */
const sickNodes = () => cluster.members.filter(member => member.sick);

/** @param {string} link */
function drawSummary(link) {
  const { node, voters, up } = cluster;
  const lost = link === 'lost';
  for (const dots of $all('.dots')) {
    setChildren(dots, voters.map(({ reachable, sick }) =>
      make('i', { className: classes({ off: !reachable || lost, sick: Boolean(sick) }) })));
  }
  const [sick] = sickNodes();
  const state = sick && up === voters.length ? `${sick.name} is sick` : `${up} of ${voters.length} up`;
  const summary = lost ? 'reconnecting…' : node && `${node} · ${state}`;
  for (const element of $all('.say')) setText(element, summary);
}

/** Returns a title and a sentence that say what can be read without a majority. */
const describeReading = () => cluster.asOf
  ? [`Read-only, as of ${formatMoment(cluster.asOf)}.`, 'Later messages may be missing.']
  : ['No reading or writing for now.', sentence(cluster.unreadable)];

function untilMajority() {
  const missing = cluster.majority - cluster.up;
  if (!cluster.voters.length || missing < 1) return 'until a majority of the nodes is back';
  return `until ${numberWord(missing)} more ${missing === 1 ? 'node is' : 'nodes are'} back`;
}

/** @param {string} link */
function drawReadOnly(link) {
  for (const banner of $all('.news, .stale')) banner.hidden = link !== 'alone';
  if (link !== 'alone') return;
  const [title, detail] = describeReading();
  const outbox = `What you write waits on this device ${untilMajority()}, and then goes out by itself.`;
  for (const element of $all('.news b, .stale b')) setText(element, title);
  setText($('.news p span'), `${detail} ${NO_ALERTS} ${outbox}`);
  setText($('.stale span'), `${detail} ${NO_ALERTS}`);
}

/**
 * A screen reader announces each change, also to the same text.
 * @param {HTMLElement} element
 * @param {string} text
 */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** @param {string} link */
function drawPromises(link) {
  const { voters, majority, asOf } = cluster;
  const all = numberWord(voters.length);
  const spare = voters.length > majority && link !== 'alone' ? numberWord(voters.length - majority) : '';
  $('#promise span').textContent = spare && `Any ${spare} of the ${all} can die now, and it is still here.`;
  const waiting = `${asOf ? 'Writing and joining' : 'Logging in'} must wait ${untilMajority()}.`;
  $('#nodes').textContent = link === 'alone' ? `${describeReading().join(' ')} ${waiting}` : spare &&
    `${capitalize(all)} machines keep this chat. Any ${spare} of them can fail, and what you wrote is still here.`;
}

function drawNodes() {
  const { node, members, voters } = cluster;
  for (const section of $all('#status section')) section.hidden = !voters.length;
  $('#status h1').textContent = headline() + describeSickCount();
  $('#status header p').textContent = voters.length || cluster.alone ? describeSickness() + outlook() : '';
  const rows = members.map(({ name, role, reachable, sick, clientAddress = '' }) =>
    ({ key: name, role, reachable, sick, clientAddress, serves: name === node, killable }));
  drawRows($('#status tbody'), rows, ({ key: name, role, reachable, sick, clientAddress, serves, killable }) => {
    const activity = !reachable ? 'does not answer' : role ? ROLES[role] : 'starts';
    const kill = () => fetch(`${originOf(clientAddress)}/kill`, { method: 'POST' }).catch(checkCluster);
    return make('tr', {},
      make('th', { scope: 'row' }, name),
      make('td', {}, make(role === 'ROLE_LEADER' ? 'b' : 'span', {}, activity),
        sick && make('b', {}, ', but is sick'), serves && ', serves you'),
      make('td', {}, clientAddress,
        killable && reachable && button('Kill', kill, { className: 'kill', ariaLabel: `Kill ${name}` })));
  });
}

function headline() {
  const { up } = cluster;
  const all = cluster.voters.length;
  if (!all) return 'Log in to see the nodes';
  if (up === all) return all === 1 ? 'The node is up' : `All ${numberWord(all)} nodes are up`;
  const nodes = all === 1 ? 'node' : 'nodes';
  return `${capitalize(numberWord(up))} of ${numberWord(all)} ${nodes} ${up === 1 ? 'is' : 'are'} up`;
}

function describeSickCount() {
  const { length } = sickNodes();
  return length ? `, but ${numberWord(length)} ${length === 1 ? 'is' : 'are'} sick` : '';
}

const describeSickness = () => sickNodes()
  .map(({ name, sick }) => `${name} is sick because ${sick}, so it sends its clients to the others. `)
  .join('');

function outlook() {
  if (cluster.alone) return `${describeReading().join(' ')} ${NO_ALERTS} New messages wait ${untilMajority()}.`;
  const spare = cluster.up - cluster.majority;
  if (spare < 0) return 'New messages wait.';
  if (spare === 0) return 'The chat goes on; one more must not fail.';
  if (sickNodes().length >= spare) return 'If another node fails, the chat goes on, but it will be slow.';
  return `Any ${numberWord(spare)} of them can fail now, and the chat goes on.`;
}

/** Shows the last day. A node forgets it when it exits, so all nodes are asked. */
async function drawActivity() {
  killable ??= await fetch('/kill').then(response => response.status === 204, () => undefined);
  /** @type {{node?: string, elections?: Election[], messagesPerMinute?: number[]}[]} */
  const answers = await callEachNode('ClusterStatus', { activity: true });
  // The winner of an election knows how long there was no leader. Another node may have been cut off for longer.
  // If the winner has forgotten it, the longest pause that any node has seen counts.
  const seen = answers.flatMap(answer => answer.elections ?? []).sort((a, b) => (a.pauseMs ?? 0) - (b.pauseMs ?? 0));
  const won = answers.flatMap(({ node, elections = [] }) => elections.filter(({ leader }) => leader === node));
  const elections = [...new Map([...seen, ...won].map(election => [election.term, election])).values()]
    .sort((a, b) => Number(a.term) - Number(b.term));
  const records = answers.map(answer => answer.messagesPerMinute ?? []);
  const [longestRecord = []] = records.sort((a, b) => b.length - a.length);

  const now = Date.now();
  const firstElection = elections.length ? Date.parse(elections[0].time) : now;
  const span = Math.min(Math.max(now - firstElection, MINUTE), DAY);
  $('#led span').textContent = `in the last ${formatDuration(span)}`;
  drawLeaders(elections, now - span, span);
  drawRate(longestRecord.slice(-Math.ceil(span / MINUTE)));
  drawAxis(now - span, span);
  setChildren($('.turns'), elections.map((election, i) => drawElection(election, elections[i - 1])).reverse());
}

/**
 * @param {number} start
 * @param {number} span
 */
function drawAxis(start, span) {
  const step = span / 4;
  const format = step < MINUTE ? formatClockWithSeconds : formatClock;
  setChildren($('.axis'), [0, 1, 2, 3].map(i => timeElement(start + i * step, format)), 'now');
}

/**
 * Draws a lane for each node, with a thick line where it has led.
 * @param {Election[]} elections
 * @param {number} start
 * @param {number} span
 */
function drawLeaders(elections, start, span) {
  const names = cluster.members.map(member => member.name);
  /** @param {string} name */
  const laneOf = name => LANE_HEIGHT * (names.indexOf(name) + 0.5);
  const points = elections.filter(({ leader }) => names.includes(leader)).map(({ leader, time }) => ({
    x: Math.max(0, Math.round((Date.parse(time) - start) / span * CHART_WIDTH)),
    y: laneOf(leader),
  }));
  setChildren($('.band ul'), names.map(name => make('li', {}, name)));
  $('.lanes').setAttribute('viewBox', `0 0 ${CHART_WIDTH} ${LANE_HEIGHT * names.length}`);
  $('.lanes').style.height = `${LANE_HEIGHT * names.length}px`;
  setPath('.follow', names.map(name => `M0 ${laneOf(name)}H${CHART_WIDTH}`));
  setPath('.lead', points.map(({ x, y }, i) => `M${x} ${y}H${points[i + 1]?.x ?? CHART_WIDTH}`));
  setPath('.turn', points.slice(1).map(({ x, y }, i) => `M${x} ${points[i].y}V${y}`));
}

/** @param {number[]} counts of messages in each minute */
function drawRate(counts) {
  const most = Math.max(0, ...counts);
  $('#rate span').textContent = `this minute ${counts.at(-1) ?? 0}, most ${most}`;
  const points = counts.length === 1 ? [counts[0], counts[0]] : counts; // a line needs two
  setPath('.rate path', points.map((count, i) => {
    const x = Math.round(i / (points.length - 1) * CHART_WIDTH);
    const y = RATE_BASELINE - Math.round(RATE_HEIGHT * count / (most || 1));
    return `${i ? 'L' : 'M'}${x} ${y}`;
  }));
}

/**
 * @param {string} selector
 * @param {string[]} segments
 */
const setPath = (selector, segments) => $(selector).setAttribute('d', segments.join(''));

/**
 * @param {Election} election
 * @param {Election} [previous]
 */
function drawElection({ time, leader, pauseMs }, previous) {
  const relation = !previous ? '' : previous.leader === leader ? ' again' : ` after ${previous.leader}`;
  return make('li', {},
    timeElement(time),
    make('p', {}, `${leader} leads${relation}.`),
    make('b', {}, pauseMs ? formatDuration(pauseMs) : ''));
}
