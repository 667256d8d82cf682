// The red bar that stands over everything while an urgent message waits for the user, and its sound.

import { outboxChanged } from '../api/outbox.js';
import { isRoom, toHash } from '../lib/names.js';
import { load, save } from '../lib/storage.js';
import { authorText, summaryOf } from '../model/message.js';
import { confirmUrgent, pendingConfirmation, urgentChanged, urgentForMe } from '../model/urgent.js';
import { closeAdministration } from './administration.js';
import { $, button, drawRows, make } from './dom.js';

/** Further messages are only counted, so that the bar leaves room for the chat. */
const MAX_SHOWN = 2;
const DOUBLE_TAP_MS = 1000;
const SOUND_INTERVAL_MS = 15_000;
/** The sound: pitches in hertz, the length of each in seconds, and the volume from 0 to 1. */
const TONES = [880, 660, 880, 660];
const TONE_SECONDS = 0.22;
const VOLUME = 0.25;

/** @type {AudioContext | undefined} */
let audio;
let soundTimer = 0;
let lastConfirmed = -Infinity;
/** @type {Set<string>} the messages that have had their first sound */
let announced = new Set();

export function initAlarm() {
  urgentChanged.listen(draw);
  outboxChanged.listen(draw);
  // A browser plays sound only after the user has pressed something in the tab.
  for (const type of ['click', 'keydown']) addEventListener(type, () => soundTimer && audio?.resume());
}

function draw() {
  const rows = urgentForMe().map(toRow);
  $('#alarm').hidden = !rows.length;
  drawRows($('#alarm ul'), rows.slice(0, MAX_SHOWN), drawRow);
  const more = rows.length - MAX_SHOWN;
  $('#alarm-more').textContent = more > 0 ? `${more} more ${more === 1 ? 'waits' : 'wait'} for you.` : '';
  const unconfirmed = rows.filter(row => !row.confirming).map(row => row.key);
  if (unconfirmed.some(id => !announced.has(id))) closeAdministration(); // on a phone, it covers the alarm
  updateSound(unconfirmed);
}

/** @param {UrgentReport} report */
function toRow({ conversation, message }) {
  const confirmation = pendingConfirmation(conversation, message.id);
  return {
    key: message.id,
    conversation,
    title: `Urgent from ${authorText(message)}${isRoom(conversation) ? ` in ${conversation}` : ''}`,
    summary: summaryOf(message),
    confirming: Boolean(confirmation && !confirmation.failure),
    failure: confirmation?.failure,
  };
}

/** @param {ReturnType<typeof toRow>} row */
const drawRow = ({ key: id, conversation, title, summary, confirming, failure }) => make('li', {},
  make('a', { href: toHash(conversation, id) }, make('b', {}, title), ' ', make('span', { dir: 'auto' }, summary)),
  confirming
    ? make('span', {}, 'Confirming…')
    : button('Confirm', () => confirmOnce(conversation, id), { className: 'go' }),
  failure && make('p', {}, failure));

/**
 * After a confirmation, the next message moves under the finger. A double tap must not confirm that one, too.
 * @param {string} conversation
 * @param {string} id
 */
function confirmOnce(conversation, id) {
  if (performance.now() - lastConfirmed < DOUBLE_TAP_MS) return;
  lastConfirmed = performance.now();
  confirmUrgent(conversation, id);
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

async function playSound() {
  audio ??= new AudioContext();
  // The promise of resume stays pending while the browser allows no sound.
  const blocked = setTimeout(() => $('#alarm-silent').removeAttribute('hidden'), 500);
  const timer = soundTimer;
  await audio.resume();
  clearTimeout(blocked);
  $('#alarm-silent').hidden = true;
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
