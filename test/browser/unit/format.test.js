import {
  capitalize, formatClock, formatDate, formatDay, formatDuration, formatMoment, formatSize, listOf, numberWord,
  sanitize, sentence, trimEnd, withFile,
} from '../web/lib/format.js';
import { equal, readJSON, test } from './testing.js';

test('formatSize agrees with Go', async () => {
  for (const { bytes, text } of await readJSON('test/testdata/sizes.json')) {
    equal(formatSize(bytes), text, `${bytes} bytes`);
    equal(formatSize(String(bytes)), text, `"${bytes}" bytes`);
  }
});

test('withFile describes a file after the body', () => {
  const attributes = { 'file': '01', 'file-name': 'graph.png', 'file-size': '48213' };
  equal(withFile({ body: 'look', attributes }), 'look [file graph.png, 48 KB]');
  equal(withFile({ attributes }), '[file graph.png, 48 KB]');
  equal(withFile({ body: 'look', attributes: { 'file-name': 'graph.png' } }), 'look');
  equal(withFile({}), '');
});

test('clock and date are local', () => {
  const time = '2026-12-24T23:05:59.999999999Z';
  for (const when of [time, Date.parse(time), new Date(time)]) {
    equal(formatClock(when), '00:05');
    equal(formatDate(when), '25 December 2026');
  }
});

test('formatDay counts calendar days', () => {
  const now = Date.parse('2026-12-25T00:01');
  equal(formatDay('2026-12-26T00:00', now), 'Today');
  equal(formatDay('2026-12-25T00:00', now), 'Today');
  equal(formatDay('2026-12-24T23:59', now), 'Yesterday');
  equal(formatDay('2026-12-23T23:59', now), 'Wednesday, 23 December');
  equal(formatDay('2026-03-01T12:00', now), 'Sunday, 1 March');
  equal(formatDay('2026-02-28T12:00', now), '28 February 2026');
  equal(formatDay(new Date()), 'Today');
});

test('formatDay is right when daylight saving time begins and ends', () => {
  equal(formatDay('2026-03-29T12:00', '2026-03-30T12:00'), 'Yesterday');
  equal(formatDay('2026-10-25T12:00', '2026-10-26T12:00'), 'Yesterday');
});

test('formatDuration chooses a unit', () => {
  equal([0, 994.4, 995, 119e3, 120e3, 7140e3, 7200e3].map(formatDuration),
    ['0 ms', '994 ms', '1 s', '119 s', '2 minutes', '119 minutes', '2 hours']);
});

test('numberWord spells small numbers', () => {
  equal([0, 1, 10, 11, -1].map(numberWord), ['no', 'one', 'ten', '11', '-1']);
});

test('listOf joins names', () => {
  equal([[], ['Ann'], ['Ann', 'Ben'], ['Ann', 'Ben', 'Mara']].map(listOf),
    ['', 'Ann', 'Ann and Ben', 'Ann, Ben and Mara']);
});

test('capitalize changes only the first letter', () => {
  equal(['', 'über IRC', '#ops', '𐐨a'].map(capitalize), ['', 'Über IRC', '#ops', '𐐀a']);
});

test('sentence ends with one full stop', () => {
  equal(['', '.', 'no room', 'no room.', ' no room... \n'].map(sentence), ['', '', 'No room.', 'No room.', 'No room.']);
});

test('trimEnd stops at the beginning', () => {
  equal(trimEnd('.a.-.', '.-'), '.a');
  equal(trimEnd('fine', 'undefined'), '');
});

test('sanitize removes overrides and piles of marks', () => {
  equal(sanitize('photo\u202egnp.exe'), 'photognp.exe');
  equal(sanitize(`a${'\u0301'.repeat(5000)}b`), `a${'\u0301'.repeat(10)}b`);
  equal(sanitize(`a${'\u0301\u202a'.repeat(5000)}`), `a${'\u0301'.repeat(10)}`);
  const harmless = 'Tiếng Việt, क्षि, 👨‍👩‍👧‍👦, 👍🏽, \u2067שלום\u2069';
  equal(sanitize(harmless), harmless);
});

test('a moment has its date unless it is today', () => {
  equal(formatMoment('2026-01-05T04:42:00Z', '2026-01-05T22:59:00Z'), '05:42');
  equal(formatMoment('2026-01-05T04:42:00Z', '2026-01-05T23:00:00Z'), '5 January 2026, 05:42');
});
