// Sizes, times, numbers and sentences as people read them. Times are in the browser's time zone.

/** @typedef {string | number | Date} When a time in RFC 3339, in milliseconds since 1970, or as a Date */

const second = 1000;
const minute = 60 * second;
const hour = 60 * minute;
const day = 24 * hour;

const locale = 'en-GB';
const sizeUnits = ['B', 'KB', 'MB', 'GB', 'TB'];

/**
 * formatSize formats a number of bytes in decimal units, such as "1.2 GB", like parley.FormatSize.
 * @param {number | string} bytes
 */
export function formatSize(bytes) {
  let size = Number(bytes);
  let unit = 0;
  while (size >= 999.5 && unit < sizeUnits.length - 1) {
    size /= 1000;
    unit++;
  }
  const rounded = size < 10 ? Math.round(size * 10) / 10 : Math.round(size);
  return `${rounded} ${sizeUnits[unit]}`;
}

/**
 * withFile returns the body of a message and a description of its file, if any, like parley.Attributes.NameFile.
 * @param {{body?: string, attributes?: Record<string, string>}} message
 */
export function withFile({ body = '', attributes = {} }) {
  if (!attributes.file) return body;
  const file = `[file ${attributes['file-name'] ?? ''}, ${formatSize(attributes['file-size'] ?? 0)}]`;
  return body ? `${body} ${file}` : file;
}

/**
 * dateFormatter returns a function that formats times. It keeps its Intl format, which is slow to create.
 * @param {Intl.DateTimeFormatOptions} options
 * @returns {(when: When) => string}
 */
function dateFormatter(options) {
  /** @type {Intl.DateTimeFormat | undefined} */
  let format;
  return when => {
    format ??= new Intl.DateTimeFormat(locale, options);
    return format.format(new Date(when));
  };
}

/** formatClock returns a text such as "09:05". */
export const formatClock = dateFormatter({ hour: '2-digit', minute: '2-digit' });

/** formatClockWithSeconds returns a text such as "09:05:30". */
export const formatClockWithSeconds = dateFormatter({ hour: '2-digit', minute: '2-digit', second: '2-digit' });

/** formatDate returns a text such as "24 December 2026". */
export const formatDate = dateFormatter({ day: 'numeric', month: 'long', year: 'numeric' });

const formatWeekday = dateFormatter({ weekday: 'long' });
const formatDayOfMonth = dateFormatter({ day: 'numeric', month: 'long' });
const daysWithoutYear = 300;

/** @param {When} when */
const startOfDay = when => new Date(when).setHours(0, 0, 0, 0);

/**
 * formatDay returns "Today", "Yesterday", "Thursday, 24 December", or the date with its year if that is long ago.
 * A later day is "Today", too: the browser's clock may be behind.
 * @param {When} when
 * @param {When} now
 */
export function formatDay(when, now = Date.now()) {
  const daysAgo = Math.round((startOfDay(now) - startOfDay(when)) / day); // a day has 23 to 25 hours
  if (daysAgo < 1) return 'Today';
  if (daysAgo === 1) return 'Yesterday';
  if (daysAgo < daysWithoutYear) return `${formatWeekday(when)}, ${formatDayOfMonth(when)}`;
  return formatDate(when);
}

/**
 * formatMoment returns a text such as "05:42" for today, and "24 December 2026, 05:42" for any other day.
 * @param {When} when
 * @param {When} now
 */
export const formatMoment = (when, now = Date.now()) =>
  startOfDay(when) === startOfDay(now) ? formatClock(when) : `${formatDate(when)}, ${formatClock(when)}`;

/**
 * formatDuration returns a text such as "250 ms", "90 s", "5 minutes" or "3 hours".
 * @param {number} ms
 */
export function formatDuration(ms) {
  if (ms < 995) return `${Math.round(ms)} ms`;
  if (ms < 2 * minute) return `${Math.round(ms / second)} s`;
  if (ms < 2 * hour) return `${Math.round(ms / minute)} minutes`;
  return `${Math.round(ms / hour)} hours`;
}

const numberWords = ['no', 'one', 'two', 'three', 'four', 'five', 'six', 'seven', 'eight', 'nine', 'ten'];

/**
 * numberWord returns "no" for 0, a word up to "ten", and digits for all other numbers.
 * @param {number} n
 */
export const numberWord = n => numberWords[n] ?? String(n);

/**
 * listOf returns a text such as "Ann, Ben and Mara".
 * @param {Iterable<string>} names
 */
export const listOf = names => new Intl.ListFormat(locale).format(names);

/** @param {string} text */
export const capitalize = text => text.replace(/^./u, first => first.toUpperCase());

/**
 * sentence capitalizes a text, such as that of an error, and ends it with exactly one full stop. '' stays ''.
 * @param {string} text
 */
export function sentence(text) {
  const words = trimEnd(text.trim(), '. ');
  return words && `${capitalize(words)}.`;
}

/**
 * trimEnd removes any of the characters from the end of a text. A regular expression would need quadratic time.
 * @param {string} text
 * @param {string} characters
 */
export function trimEnd(text, characters) {
  let end = text.length;
  while (end > 0 && characters.includes(text[end - 1])) end--;
  return text.slice(0, end);
}

const bidiOverrides = /[\u202a-\u202e]/g;
const excessMarks = /([\p{M}\p{Gr_Ext}\p{EMod}\u200d]{10})[\p{M}\p{Gr_Ext}\p{EMod}\u200d]+/gu;

/**
 * sanitize removes from a text of others what would spoil the display: bidirectional overrides, with which a text
 * can pose as another, and more than ten combining marks on a letter. A browser needs minutes to show thousands.
 * @param {string} text
 */
export const sanitize = text => text.replace(bidiOverrides, '').replace(excessMarks, '$1');
