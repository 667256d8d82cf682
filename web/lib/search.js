// What a search finds in a text. The cluster decides which messages match, and this module shows where.
// The rules are those of Go's package fold and of transcript.ParseSearch, which explain them.

import { escapeRE2, escapeRegExp } from './names.js';

const ACCENTS = /[\u0300-\u036f\u0591-\u05bd\u05bf\u05c1\u05c2\u05c7\u064b-\u065f\u0670]/g;
const KEEPS_MARKS = /(?![ёѐѝ])[\p{sc=Cyrillic}\p{sc=Hiragana}\p{sc=Katakana}\p{sc=Hangul}\p{Sm}]/u;
const SPACING_FORM = /^[\p{Sk}ㄱ-ㆎ]/u;
/** @type {Record<string, string>} */
const VARIANTS = {
  ß: 'ss', ς: 'σ', æ: 'ae', œ: 'oe', ø: 'o', đ: 'd', ð: 'd', ħ: 'h', ı: 'i', ł: 'l',
  '\u2044': '/', '\u06cc': '\u064a', '\u06a9': '\u0643', '\u0640': '',
};
/** A character with the marks that follow it. */
const LETTER = /[^][\p{M}\u1161-\u11c2\uff9e\uff9f]*/gu;
/** A term of a folded query. Its groups are a filter, a phrase in double quotes, one in single quotes, and a word. */
const TERM = /((?:from|in|since|until): ?|(?:after|before):)?(?:"([^"]+)"?|'([^ ].*?)'(?: |$)|([^ ]+))/g;

/** @param {string} text */
const foldPunctuation = text => text
  .replace(/\p{White_Space}/gu, ' ')
  .replace(/[\p{Cf}\p{Default_Ignorable_Code_Point}]/gu, '')
  .replace(/\p{Dash}/gu, '-')
  .replace(/[‘’‚‛‹›′´ʹʻʼ׳]/g, "'")
  .replace(/[“”„‟«»″ʺ״「」『』｢｣〝〞〟]/g, '"');

/** @param {string} letter */
function foldLetter(letter) {
  const plain = foldPunctuation(letter);
  if (SPACING_FORM.test(plain)) return plain;
  const characters = [...plain.normalize('NFKC').toLowerCase().normalize('NFKC')];
  const decomposed = characters.map(c => KEEPS_MARKS.test(c) ? c : c.normalize('NFD')).join('');
  return foldPunctuation(decomposed.replace(ACCENTS, '').replace(/[^]/g, c => VARIANTS[c] ?? c));
}

/**
 * Folds a text. For each code unit of the result, spans has the start and the end of its letter in the text.
 * @param {string} text
 */
function foldWithSpans(text) {
  let folded = '';
  let last = '';
  /** @type {Map<string, string>} a long text repeats few letters, and foldLetter is slow */
  const foldedLetters = new Map();
  /** @type {number[][]} */
  const spans = [];
  for (const { 0: letter, index = 0 } of text.matchAll(LETTER)) {
    const part = foldedLetters.get(letter) ?? foldLetter(letter);
    foldedLetters.set(letter, part);
    if (!part || part === last && (part === ' ' || part === '-')) continue;
    folded += part;
    last = part;
    while (spans.length < folded.length) spans.push([index, index + letter.length]);
  }
  return { folded, spans };
}

/**
 * Returns the form that all texts have which look like this one.
 * @param {string} text
 */
export const foldText = text => foldWithSpans(text).folded;

/**
 * Returns the folded words and phrases of a query, without its filters.
 * @param {string} query
 */
export function searchWords(query) {
  return [...foldText(query).matchAll(TERM)].flatMap(([, filter, doubleQuoted, singleQuoted, word]) => {
    if (filter) return [];
    if (!word) return [(doubleQuoted ?? singleQuoted).trim()];
    return /^\*+$/.test(word) ? [word] : word.split('*');
  }).filter(Boolean);
}

/**
 * Splits a text at the words of a search. The parts with an odd index are the matches.
 * @param {string} text
 * @param {string[]} words from searchWords
 */
export function splitAtWords(text, words) {
  const { folded, spans } = foldWithSpans(text);
  const longestFirst = [...words].sort((a, b) => b.length - a.length);
  const parts = [];
  let end = 0;
  for (const { 0: match, index = 0 } of folded.matchAll(new RegExp(longestFirst.map(toPattern).join('|'), 'g'))) {
    if (!match) break; // there are no words
    const start = Math.max(end, spans[index][0]); // two matches can share a letter, such as ß
    parts.push(text.slice(end, start));
    end = spans[index + match.length - 1][1];
    parts.push(text.slice(start, end));
  }
  return [...parts, text.slice(end)];
}

/**
 * Returns the pattern for a word, or for a phrase, which can have markup in it.
 * @param {string} word
 */
function toPattern(word) {
  const marks = [...'*_~`'].filter(mark => word.includes(' ') && !word.includes(mark));
  return [...word].map(escapeRegExp).join(`[${marks.join('')}]*`);
}

/**
 * Returns an RE2 pattern for a text in which each Latin letter may have any accent. It also matches other letters
 * with accents, because the exact sets would exceed the cluster's limit for a pattern.
 * @param {string} text
 */
export const ignoringAccents = text =>
  [...text].map(c => /^[a-z]$/.test(foldText(c)) ? `[${foldText(c)}À-ɏḀ-ỿ]` : escapeRE2(c)).join('');
