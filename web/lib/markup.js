// Parses the markup of messages, and recognizes the output of programs. Go's internal/markup has the same rules for
// code, emphasis and labeled links, and internal/name for mentions, quotes and logs. Anybody can send a text, so
// nothing here may need quadratic time.

import { trimEnd } from './format.js';
import { foldName } from './names.js';

/**
 * In both types, open, close, mark and marker are as they were typed, so that copying can restore them.
 * @typedef {{type: 'code', text: string, open: string, close: string}
 *   | {type: 'paragraph', inlines: Inline[]}
 *   | {type: 'quote' | 'bullets' | 'numbers', items: {marker: string, inlines: Inline[]}[]}} Block
 * @typedef {{type: 'text', text: string}
 *   | {type: 'code', text: string}
 *   | {type: 'strong' | 'emphasis' | 'strike', mark: string, inlines: Inline[]}
 *   | {type: 'link', url: string, text: string, open: string, close: string}
 *   | {type: 'room', text: string}
 *   | {type: 'mention', text: string, user: string}} Inline
 */

/** @typedef {{parts: number}} Budget how many more list items and inlines a message may have */

// Beyond these limits, a message is plain text. Thousands of elements would freeze the browser of every reader.
const maxParts = 200;
const maxCodeBlocks = 99;

const fenceMark = '```';
const codeBlock = /(```(?:\w*\n)?)([^]*?)(\n?```)/g;
const lineMarker = /^(?:(?<quote>> ?)(?![>=])|(?<bullet> {0,8}[-*•] )| {0,8}\d{1,3}\. )/;

// Marks count only at the borders of words, so "rm *.tmp *.log" and __init__ stay as they are.
const markOpens = String.raw`(?<=^|[\s(["'])(?<mark>\*\*|[*_~])(?![\s./]|\k<mark>)`;
const markedText = String.raw`(?<inner>(?:\x60[^\x60\n]+\x60|(?![\s(["']\k<mark>)[^\x60\n]){1,2000}?)`; // \x60 is `
const markCloses = String.raw`(?<![\s/]|\k<mark>)\k<mark>(?=$|[\s.,;:!?)\]"'])`;

const inlinePart = new RegExp([
  /`(?<code>[^`\n]+)`/.source,
  /\[(?<label>(?:[^[\]\n]|\[[^[\]\n]*\])+)\]\((?<target>(?:https?:\/\/|mailto:)[^\s()]+)\)/.source,
  /<(?<slackTarget>https?:\/\/[^\s<>|]+)\|(?<slackLabel>[^<>\n]+)>/.source,
  /\b(?<url>(?<scheme>https?:\/\/)[^\s<>"\u2066-\u2069]+)/.source,
  /(?<![\p{L}\p{N}/&#@])(?<room>#[\p{L}\p{N}][^\s#@,*?!:;/()<>"'\u2066-\u2069]*)/u.source,
  markOpens + markedText + markCloses,
].join('|'), 'gu');

/** @type {Record<string, 'strong' | 'emphasis' | 'strike'>} */
const markTypes = { '*': 'strong', '**': 'strong', '_': 'emphasis', '~': 'strike' };

/**
 * parse returns the blocks of a text. A link's URL is valid, and has the scheme http, https or mailto.
 * @param {string} text
 * @returns {Block[]}
 */
export function parse(text) {
  const budget = { parts: maxParts };
  const matches = [...text.matchAll(codeBlock)];
  if (matches.length > maxCodeBlocks) return parseProse(text, budget);
  /** @type {Block[]} */
  const blocks = [];
  let end = 0;
  for (const match of matches) {
    const [whole, open, code, close] = match;
    const start = match.index ?? 0;
    blocks.push(...parseProse(text.slice(end, start), budget), { type: 'code', text: code, open, close });
    end = start + whole.length;
  }
  return [...blocks, ...parseProse(text.slice(end), budget)];
}

/**
 * parseProse returns the paragraphs, quotes and lists of a text between code blocks.
 * @param {string} text
 * @param {Budget} budget
 * @returns {Block[]}
 */
function parseProse(text, budget) {
  const trimmed = text.replace(/^\n|\n$/g, '');
  if (!trimmed) return [];
  return groupLines(trimmed.split('\n'), budget).map(({ type, lines }) => {
    if (type === 'paragraph') return { type, inlines: parseInlines(lines.map(line => line.text).join('\n'), budget) };
    return { type, items: lines.map(line => ({ marker: line.marker, inlines: parseInlines(line.text, budget) })) };
  });
}

/**
 * groupLines joins consecutive lines of the same type. Their markers may use half of the budget.
 * @param {string[]} lines
 * @param {Budget} budget
 */
function groupLines(lines, budget) {
  /** @type {{type: ReturnType<typeof lineType>, lines: {marker: string, text: string}[]}[]} */
  const groups = [];
  for (const line of lines) {
    const match = budget.parts > maxParts / 2 ? lineMarker.exec(line) : null;
    if (match) budget.parts--;
    const type = lineType(match);
    if (groups.at(-1)?.type !== type) groups.push({ type, lines: [] });
    const marker = match?.[0] ?? '';
    groups[groups.length - 1].lines.push({ marker, text: line.slice(marker.length) });
  }
  return groups;
}

/** @param {RegExpExecArray | null} marker */
function lineType(marker) {
  if (!marker) return 'paragraph';
  if (marker.groups?.quote) return 'quote';
  return marker.groups?.bullet ? 'bullets' : 'numbers';
}

/**
 * @param {string} text
 * @param {Budget} budget
 * @returns {Inline[]}
 */
function parseInlines(text, budget) {
  /** @type {Inline[]} */
  const inlines = [];
  let end = 0;
  for (const match of text.matchAll(inlinePart)) {
    if (budget.parts <= 0) break;
    budget.parts--;
    const inline = toInline(match.groups ?? {}, budget);
    if (!inline) continue;
    const start = match.index ?? 0;
    if (start > end) inlines.push({ type: 'text', text: text.slice(end, start) });
    inlines.push(inline);
    end = start + typedLength(inline, match[0]);
  }
  if (end < text.length) inlines.push({ type: 'text', text: text.slice(end) });
  return inlines;
}

/**
 * typedLength returns how much of a match an inline covers: rooms and bare URLs leave out final punctuation.
 * @param {Inline} inline
 * @param {string} match
 */
function typedLength(inline, match) {
  if (inline.type === 'room') return inline.text.length;
  if (inline.type === 'link') return inline.open.length + inline.text.length + inline.close.length;
  return match.length;
}

/**
 * @param {Record<string, string>} groups of a match of inlinePart
 * @param {Budget} budget
 * @returns {Inline | undefined} undefined for a link with an invalid URL
 */
function toInline({ code, mark, inner, room, url, scheme, label, target, slackLabel, slackTarget }, budget) {
  if (code) return { type: 'code', text: code };
  if (mark) return { type: markTypes[mark], mark, inlines: parseInlines(inner, budget) };
  if (room) return { type: 'room', text: trimEnd(room, '.-') };
  if (url) return bareLink(url, scheme);
  if (target) return labeledLink(target, '[', label, `](${target})`);
  return labeledLink(slackTarget, `<${slackTarget}|`, slackLabel, '>');
}

/**
 * bareLink returns the link for a URL in a text. It is shown without its scheme.
 * @param {string} word the URL, and any punctuation after it
 * @param {string} scheme
 * @returns {Inline | undefined}
 */
function bareLink(word, scheme) {
  const punctuation = '.,;:!?\'"*';
  const url = trimEnd(word, word.includes('(') ? punctuation : `${punctuation})]`);
  if (hostOf(url) === undefined) return undefined;
  return { type: 'link', url, text: url.slice(scheme.length), open: scheme, close: '' };
}

const addressLike = /^(?:https?:|www\.|[\w.-]+\.[a-z]{2,}(?:\/|$))/i;

/**
 * labeledLink returns a link that shows its label. If the label poses as another address, all that was typed is shown.
 * @param {string} url
 * @param {string} open
 * @param {string} label
 * @param {string} close
 * @returns {Inline | undefined}
 */
function labeledLink(url, open, label, close) {
  const host = hostOf(url);
  if (host === undefined) return undefined;
  const poses = addressLike.test(label.trim()) && label !== host;
  if (poses) return { type: 'link', url, text: open + label + close, open: '', close: '' };
  return { type: 'link', url, text: label, open, close };
}

/**
 * hostOf returns the host of a URL, '' if it has none, and undefined if the URL is invalid.
 * @param {string} url
 */
function hostOf(url) {
  try {
    return new URL(url).host;
  } catch {
    return undefined;
  }
}

/**
 * linesOf returns the inlines of each paragraph, list item and code block of a text.
 * @param {string} text
 * @returns {Inline[][]}
 */
function linesOf(text) {
  return parse(text).flatMap(block => {
    if (block.type === 'code') return [[block]];
    return block.type === 'paragraph' ? [block.inlines] : block.items.map(item => item.inlines);
  });
}

/**
 * withoutMarks replaces emphasis by what it encloses.
 * @param {Inline[]} inlines
 * @returns {Extract<Inline, {text: string}>[]}
 */
const withoutMarks = inlines => inlines.flatMap(inline => 'inlines' in inline ? withoutMarks(inline.inlines) : inline);

const maxPlainText = 500;

/**
 * plainText returns the first 500 characters of a text on one line and without marks, for lists and notifications.
 * @param {string} text
 */
export function plainText(text) {
  const beginning = text.slice(0, maxPlainText).replace(/\p{Surrogate}$/u, '');
  const lines = linesOf(beginning).map(line => withoutMarks(line).map(inline => inline.text).join(''));
  return lines.join(' ').replace(/\s+/g, ' ').trim();
}

/**
 * A place in a text that may mention somebody, like name.Mention in Go. It begins at start, and has a reading for each
 * name that it could mean, longest first. key is the folded name, or 'all'. Only "@ann" is explicit, not "ann:".
 * @typedef {{start: number, explicit: boolean, readings: {key: string, end: number}[]}} Candidate
 */

const maxName = 64;
const maxCandidates = 256; // the cluster looks at no more

/** In these scripts, no space follows a name. */
const unspaced = /[\p{sc=Han}\p{sc=Hiragana}\p{sc=Katakana}\p{sc=Hangul}\p{sc=Thai}]/u.source;
const wordCharacter = String.raw`(?!${unspaced})[\p{L}\p{N}\p{M}]`;
const endsInWord = new RegExp(`${wordCharacter}$`, 'u');
const continuesName = new RegExp(`^[-_./]*${wordCharacter}`, 'u');
const addressee = new RegExp(String.raw`(?<=^|\n)[^\s:,@＠*]{1,${maxName}}(?=[:,](?:$|\s|${unspaced}))`, 'gu');

/** No user has one of these names. Only an older user can have one of the others. */
const reservedNames = ['all', 'here'];
const wordsForEverybody = [...reservedNames, 'channel', 'everyone'];

/**
 * afterAt yields the candidates of the form "@ann", but none in a path or an email address.
 * @param {string} text
 * @returns {Generator<Candidate>}
 */
function* afterAt(text) {
  for (const { 0: word, index = 0 } of text.matchAll(/\S+/g)) {
    const [first, ...others] = word.split(/[@＠]/);
    if (!others.length || isPath(first)) continue;
    let before = first;
    let start = index + first.length;
    for (const after of others) {
      if (endsInWord.test(before.slice(-2))) break;
      yield toCandidate(after, start);
      before = after;
      start += 1 + after.length;
    }
  }
}

/**
 * isPath reports whether the text before an @ is a path or an address, such as "a.example/". "cc/" is not.
 * @param {string} before
 */
function isPath(before) {
  const slashes = before.split('/').length - 1;
  return slashes > 1 || slashes === 1 && before.includes('.');
}

/**
 * toCandidate finds the readings of what follows an @. "ann's" can mean ann, but "ann-marie" and "ann/src" cannot.
 * @param {string} after
 * @param {number} start the position of the @
 * @returns {Candidate}
 */
function toCandidate(after, start) {
  const characters = [...after.slice(0, 2 * maxName).split(/[,:!?*]/, 1)[0]];
  const names = [];
  for (let length = Math.min(characters.length, maxName); length > 0; length--) {
    if (!continuesName.test(characters.slice(length).join(''))) names.push(characters.slice(0, length).join(''));
  }
  const readings = names.flatMap(name => keysOf(name).map(key => ({ key, end: start + 1 + name.length })));
  const typed = names[0]?.replace(/[^\p{L}\p{N}\p{M}]+$/u, '');
  return { start, explicit: Boolean(typed) && !typed.includes('/'), readings };
}

/** @param {string} name as typed after an @ */
function keysOf(name) {
  const key = foldName(name);
  if (/[\s,@*]/.test(key)) return [];
  if (reservedNames.includes(key)) return ['all'];
  return wordsForEverybody.includes(key) ? [key, 'all'] : [key];
}

/**
 * addressed yields the candidates of the forms "ann:" and "ann," at the start of a line.
 * @param {string} text
 * @param {boolean} beginsLine whether the text's first line is a whole one
 * @returns {Generator<Candidate>}
 */
function* addressed(text, beginsLine) {
  for (const { 0: name, index: start = 0 } of text.matchAll(addressee)) {
    const key = foldName(name);
    if (start === 0 && !beginsLine || wordsForEverybody.includes(key)) continue;
    yield { start, explicit: false, readings: [{ key, end: start + name.length }] };
  }
}

/**
 * replaceProse returns blocks in which each text outside quotes is replaced, given its candidates in order.
 * @param {Block[]} blocks
 * @param {(text: string, candidates: Candidate[]) => Inline[]} replace
 * @returns {Block[]}
 */
function replaceProse(blocks, replace) {
  let budget = maxCandidates;
  /** @param {Iterable<Candidate>} candidates */
  const withinBudget = candidates => {
    const taken = [];
    for (const candidate of budget > 0 ? candidates : []) {
      if (candidate.readings.length) taken.push(candidate);
      budget--;
      if (budget === 0) break;
    }
    return taken;
  };
  /** @type {(inlines: Inline[], beginsLine?: boolean) => Inline[]} */
  const replaceIn = (inlines, beginsLine = false) => inlines.flatMap((inline, i) => {
    if ('inlines' in inline) return { ...inline, inlines: replaceIn(inline.inlines) };
    if (inline.type !== 'text') return inline;
    const forms = [afterAt(inline.text), addressed(inline.text, beginsLine && i === 0)];
    return replace(inline.text, forms.flatMap(withinBudget).sort((a, b) => a.start - b.start));
  });
  return blocks.map(block => {
    if (block.type === 'code' || block.type === 'quote') return block;
    if (block.type === 'paragraph') return { ...block, inlines: replaceIn(block.inlines, true) };
    return { ...block, items: block.items.map(item => ({ ...item, inlines: replaceIn(item.inlines) })) };
  });
}

/**
 * mentionsIn returns the possible mentions in a text, as name.Mentions does in Go: for each one its keys, and whether
 * it is explicit.
 * @param {string} text
 */
export function mentionsIn(text) {
  /** @type {Candidate[]} */
  const all = [];
  replaceProse(isLog(text) ? [] : parse(text), (_, candidates) => {
    all.push(...candidates);
    return [];
  });
  return all.map(({ explicit, readings }) => ({ explicit, keys: readings.map(({ key }) => key) }));
}

/**
 * withMentions returns blocks in which each mention that has worked is an inline of its own.
 * @param {Block[]} blocks
 * @param {string} [mentions] the attribute in which the cluster lists whom the text mentions
 */
export function withMentions(blocks, mentions) {
  if (!mentions) return blocks;
  const users = new Map(mentions.split(' ').map(user => [foldName(user), user]));
  return replaceProse(blocks, (text, candidates) => {
    /** @type {Inline[]} */
    const inlines = [];
    let end = 0;
    for (const { start, readings } of candidates) {
      const reading = readings.find(({ key }) => users.has(key));
      if (!reading) continue;
      if (start > end) inlines.push({ type: 'text', text: text.slice(end, start) });
      inlines.push({ type: 'mention', text: text.slice(start, reading.end), user: users.get(reading.key) ?? '' });
      end = reading.end;
    }
    if (end < text.length) inlines.push({ type: 'text', text: text.slice(end) });
    return inlines;
  });
}

/**
 * isLog reports whether a message is the output of a program: it has more than ten lines, and hardly any markup.
 * A person who pastes a log below "@ann look" must reach Ann, so that is no log.
 * @param {string} text
 */
export function isLog(text) {
  const lines = text.trim().split('\n');
  if (/(^| )[@＠]/.test(lines[0])) return false;
  const written = lines.filter(line => !line || lineMarker.test(line));
  return lines.length > 10 && written.length < lines.length / 4 && !/```|^\*\*?\w|\]\(http/m.test(text);
}

/**
 * fence returns a code block that holds exactly the text. Blocks cannot nest, so a text with ``` is returned as it is.
 * @param {string} text
 */
export function fence(text) {
  return text.includes(fenceMark) ? text : `${fenceMark}\n${text}\n${fenceMark}`;
}

// looksLikeCode judges by a sample of this size, which bounds the time that its patterns need.
const sampleLines = 200;
const sampleColumns = 300;

/**
 * looksLikeCode reports whether pasted text should become a code block, because its spaces or marks would be lost.
 * In doubt it says no.
 * @param {string} text
 */
export function looksLikeCode(text) {
  const lines = text.split(/\r\n?|\n/, sampleLines).map(line => line.slice(0, sampleColumns).trimEnd()).filter(Boolean);
  if (lines.length < 2 || text.includes(fenceMark) || isEmail(lines)) return false;
  return [hasSignature, isHunk, isOutput, hasColumns, isYAML, isSource].some(test => test(lines));
}

/**
 * share returns the fraction of the lines that match any of the patterns.
 * @param {string[]} lines
 * @param {...RegExp} patterns
 */
function share(lines, ...patterns) {
  return lines.filter(line => patterns.some(pattern => pattern.test(line))).length / lines.length;
}

/** @param {string[]} lines */
function isEmail(lines) {
  return [/^From:\s/, /^Subject:\s/].every(header => share(lines, header) > 0);
}

// One such line is enough.
const signatures = [
  /^(?:diff --git |@@ -\d[\d,]* \+\d[\d,]* @@)/,
  /^\d+(?:,\d+)?[acd]\d+(?:,\d+)?$/, // diff without -u
  /^(?:Traceback \(most recent call last\):|goroutine \d+ \[.*\]:|stack backtrace:|#!\/.*)$/,
  /^\s+at .*(?:[a-z](?::\d+){1,2}\)?|:line \d+|\((?:Native Method|Unknown Source)\))$/, // stack frames
  /^\s+(?:File ".*", line \d|from \S+:\d+:in |\S+\.go:\d+)|^#\d+ +(?:0x[\da-f]+ |\/\S+\(\d+\): )/,
  /^\(\d+ rows?\)$|^ +Loaded: loaded /, // psql, systemctl
  /^[-+|: ]*--[: ]?[+|][: ]?--[-+|: ]*$|^\+-{3,}\+$/, // the rule of a table
  /^(?:\$|[\w.-]+@[\w.-]+:\S*[$#]) [a-z./]/, // a shell prompt
];

/** @param {string[]} lines */
const hasSignature = lines => share(lines, ...signatures) > 0;

/**
 * isHunk recognizes a diff without its header. Unlike in a list of pros and cons, or of votes, a sign is followed
 * by neither one space nor a number, or an added line begins like a line that was removed before it.
 * @param {string[]} lines
 */
function isHunk(lines) {
  if (!share(lines, /^-/) || !share(lines, /^\+/) || share(lines, /^[-+\s]/) < 0.8) return false;
  if (share(lines, /^[-+](?!-? \S|\d)/) > 0) return true;
  const removed = new Set();
  for (const line of lines) {
    if (line.startsWith('-')) removed.add(firstWord(line));
    if (line.startsWith('+') && removed.has(firstWord(line))) return true;
  }
  return false;
}

/** @param {string} line of a diff */
const firstWord = line => line.slice(1).trim().split(/[\s(=]/, 1)[0];

const outputLines = [
  /^(?:[\w.-]+ +\| )?\[?(?:[A-Z]{4,7}\]? +\[?)?(?:\d{4}[-/]\d\d[-/]\d\d[T ])?\d\d:\d\d:\d\d/,
  /^(?:\[?(?:[A-Z][a-z]{2} +){1,2}\d\d?|[IWEF]\d{4}) \d\d:\d\d:\d\d/, // syslog, Apache, klog
  /^(?:time|ts|t|level)=\S|^\[ *\d+\.\d{6}\] |\[\d\d\/\w{3}\/\d{4}:\d\d/, // logfmt, dmesg, access logs
  /^[-dl][-rwxsStT]{9}|^[\w./-]+\.\w+:\d+:|^\{".*\}$/, // ls -l, compilers and grep, JSON lines
  /[\u2500-\u257f]/, // box drawing
];

/** @param {string[]} lines */
function isOutput(lines) {
  const count = Math.round(share(lines, ...outputLines) * lines.length);
  return count >= 2 && share(lines, ...outputLines, /^\s/) >= 0.6;
}

const listMarker = /^\s*(?:[-*+•◦>]|\d{1,3}[.)]|[a-z][.)])\s+/;
// Two spaces after the end of a sentence are no gap between columns.
const columnGap = /(?<=\S)(?:(?<![.!?]["')]?) {2,}| {3,}| ?\t| (?=\| ))/g;

/**
 * hasColumns reports whether most lines have a gap that begins or ends at the same place. All tabs are one place.
 * @param {string[]} lines
 */
function hasColumns(lines) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const line of lines) {
    for (const edge of new Set(gapEdges(line))) counts.set(edge, (counts.get(edge) ?? 0) + 1);
  }
  return Math.max(...counts.values()) >= Math.max(2, lines.length / 2);
}

/** @param {string} line */
function gapEdges(line) {
  const unmarked = line.replace(listMarker, marker => ' '.repeat(marker.length));
  return [...unmarked.matchAll(columnGap)].flatMap(({ 0: gap, index = 0 }) => {
    return gap.includes('\t') ? ['tab'] : [`from ${index}`, `to ${index + gap.length}`];
  });
}

const yamlKey = /^ *(?:- )?[\w./-]+:(?: |$)/;
const yamlParent = /^ *(?:[\w./-]+:$|(?:- | {2})[a-z][\w-]*:(?: |$))/;
const yamlChild = /^ +[\w./-]+:(?: |$)/;

/**
 * isYAML looks for a nested mapping. A heading above a list is not enough.
 * @param {string[]} lines
 */
function isYAML(lines) {
  const nests = lines.some((line, i) => yamlParent.test(line) && yamlChild.test(lines[i + 1] ?? ''));
  return nests && share(lines, yamlKey) >= 0.4;
}

const sourceLines = [
  /[{}[;\\]$|[\w ]\($|^\s*[})\]]|^\s+"\S*",?$/,
  /^\s*(?:"[^"]*": |<[/!?]?[a-z][^@]*>$|\/\/|\/\*|--?[a-z]|\[[\w. "-]+\]$)/, // JSON, XML, comments, flags, sections
  /^\s*[\w.$[\]]+(?: [-+:]?= |=\S)|\w\((?!s\)).*\)[:,]?$/, // assignments and calls
  /^\s*(?:(?:def|class|if|elif|else|for|while|try|except|with)\b.*:$|(?:end|fi|done|do|then|pass)$|.*; (?:do|then)$)/,
  /^\s*(?:(?:return|import|package|echo|export|const|let|var) \S+(?: [^a-z].*)?$|from \S+ import )/,
  /^\s*(?:SELECT|FROM|WHERE|(?:LEFT |INNER )?JOIN|(?:GROUP|ORDER) BY|LIMIT|AND|RUN|COPY|WORKDIR|CMD|ENV)\b/,
];

/**
 * isSource recognizes source code and configuration. Without indentation, it asks for more evidence.
 * @param {string[]} lines
 */
function isSource(lines) {
  const unlisted = lines.map(line => listMarker.test(line) ? '' : line);
  const isIndented = share(unlisted, /^(?: {2}|\t)/) > 0;
  return share(unlisted, ...sourceLines) >= (isIndented ? 0.5 : 0.8);
}

// The grammar of Unicode's UTS #51. It also accepts emoji that are newer than the browser.
const pictograph = /\p{Extended_Pictographic}\ufe0f?\p{Emoji_Modifier}?/u.source;
const emoji = new RegExp(`^(?:${[
  /\p{Regional_Indicator}{2}/u.source,
  /\u{1f3f4}[\u{e0020}-\u{e007e}]{3,7}\u{e007f}/u.source, // flags such as that of Wales
  /[\d#*]\ufe0f?\u20e3/u.source, // keycaps
  `${pictograph}(?:\u200d${pictograph}){0,3}`,
].join('|')})$`, 'u');

/**
 * isEmoji reports whether a text is exactly one emoji.
 * @param {string} text
 */
export const isEmoji = text => emoji.test(text);
