// The red bar that stands over everything while an urgent message or an alert waits for the user, and its sound.

import { outboxChanged } from '../api/outbox.js';
import { ALERTS, isRoom, toHash } from '../lib/names.js';
import { load, save } from '../lib/storage.js';
import { authorText, summaryOf } from '../model/message.js';
import {
  alarmKey, confirmAlerts, confirmUrgent, isConfirming, pendingConfirmation, urgentChanged, urgentForMe,
} from '../model/urgent.js';
import { closeAdministration } from './administration.js';
import { $, drawRows, make } from './dom.js';
import { guardedButton, trackingMoves } from './guard.js';

/** Further rows are only counted, so that the bar leaves room for the chat. */
const MAX_SHOWN = 2;
const SOUND_INTERVAL_MS = 15_000;
/** The sound: pitches in hertz, the length of each in seconds, and the volume from 0 to 1. */
const TONES = [880, 660, 880, 660];
const TONE_SECONDS = 0.22;
const VOLUME = 0.25;

/** @type {AudioContext | undefined} */
let audio;
let soundTimer = 0;
/** @type {Set<string>} the keys of the rows that have had their first sound */
let announced = new Set();

export function initAlarm() {
  urgentChanged.listen(draw);
  outboxChanged.listen(draw);
  // A browser plays sound only after the user has pressed something in the tab.
  for (const type of ['click', 'keydown']) addEventListener(type, () => soundTimer && audio?.resume());
}

function draw() {
  const rows = urgentForMe().map(toRow);
  const more = rows.length - MAX_SHOWN;
  trackingMoves(() => {
    $('#alarm').hidden = !rows.length;
    drawRows($('#alarm ul'), rows.slice(0, MAX_SHOWN), drawRow);
    $('#alarm-more').textContent = more > 0 ? `${more} more ${more === 1 ? 'waits' : 'wait'} for you.` : '';
  });
  const unconfirmed = rows.filter(row => !row.confirming).map(row => row.key);
  if (unconfirmed.some(id => !announced.has(id))) closeAdministration(); // on a phone, it covers the alarm
  updateSound(unconfirmed);
}

/** @param {Alarm} alarm */
function toRow(alarm) {
  const { conversation, message, alerts = 0, selection } = alarm;
  const key = alarmKey(alarm);
  const confirmation = alerts ? undefined : pendingConfirmation(conversation, message.id);
  const from = ` from ${authorText(message)}`;
  const where = isRoom(conversation) ? ` in ${conversation}` : '';
  return {
    key,
    conversation,
    target: alerts ? ALERTS : message.id,
    selection,
    // A phone cuts off the end, and the room says more about an alert than its webhook does.
    title: alerts ? `${alerts > 1 ? `${alerts} alerts` : 'Alert'}${where}${from}` : `Urgent${from}${where}`,
    summary: alerts ? message.body : summaryOf(message), // the title of an alert has no markup
    label: alerts > 1 ? `Confirm ${alerts}` : 'Confirm',
    confirming: isConfirming(key) || Boolean(confirmation && !confirmation.failure),
    failure: confirmation?.failure,
  };
}

/** @param {ReturnType<typeof toRow>} row */
function drawRow({ key, conversation, target, selection, title, summary, label, confirming, failure }) {
  const confirm = () =>
    selection ? confirmAlerts(key, { room: conversation, selection }) : confirmUrgent(conversation, target);
  return make('li', {},
    make('a', { href: toHash(conversation, target) },
      make('b', {}, title), ' ', make('span', { dir: 'auto' }, summary)),
    confirming ? make('span', {}, 'Confirming…') : guardedButton(key, label, confirm, { className: 'go' }),
    failure && make('p', {}, failure));
}

/** @param {string[]} unconfirmed */
function updateSound(unconfirmed) {
  const hasNew = unconfirmed.some(id => !announced.has(id));
  announced = new Set(unconfirmed);
  if (unconfirmed.length && !hasNew) return;
  clearInterval(soundTimer);
  soundTimer = hasNew ? setInterval(playSound, SOUND_INTERVAL_MS) : 0;
  if (hasNew) playSound();
}

/** @param {boolean} silent */
const showSilence = silent => trackingMoves(() => $('#alarm-silent').toggleAttribute('hidden', !silent));

async function playSound() {
  audio ??= new AudioContext();
  // The promise of resume stays pending while the browser allows no sound.
  const blocked = setTimeout(() => showSilence(true), 500);
  const timer = soundTimer;
  await audio.resume();
  clearTimeout(blocked);
  showSilence(false);
  const anotherTabPlays = Math.abs(Date.now() - load('sounded')) < 2000;
  if (timer !== soundTimer || anotherTabPlays) return;
  save('sounded', Date.now());
  for (const [index, frequency] of TONES.entries()) {
    const start = audio.currentTime + index * TONE_SECONDS;
    const oscillator = new OscillatorNode(audio, { type: 'triangle', frequency });
    const envelope = new GainNode(audio, { gain: VOLUME });
    envelope.gain.setTargetAtTime(0, start + TONE_SECONDS / 2, TONE_SECONDS / 8); // a sudden end would click
    oscillator.connect(envelope).connect(audio.destination);
    oscillator.start(start);
    oscillator.stop(start + TONE_SECONDS);
  }
}
