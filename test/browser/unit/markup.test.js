import {
  fence, isEmoji, isLog, looksLikeCode, mentionsIn, parse, plainText, withMentions,
} from '../web/lib/markup.js';
import { equal, ok, readJSON, readText, test } from './testing.js';

/** @typedef {import('../web/lib/markup.js').Block} Block */
/** @typedef {import('../web/lib/markup.js').Inline} Inline */

/** @param {string} text */
const plain = text => ({ type: 'text', text });

/** @param {string} text one paragraph */
function inlinesOf(text) {
  const [block, ...others] = parse(text);
  if (block.type !== 'paragraph' || others.length) throw new Error(`${text} is not one paragraph`);
  return block.inlines;
}

/**
 * write turns blocks into text again.
 * @param {Block[]} blocks
 * @param {(inline: Inline) => string} writeInline
 */
function write(blocks, writeInline) {
  return blocks.flatMap(block => {
    if (block.type === 'code') return block.open + block.text + block.close;
    if (block.type === 'paragraph') return block.inlines.map(writeInline).join('');
    return block.items.map(item => item.marker + item.inlines.map(writeInline).join(''));
  }).join('\n');
}

/**
 * @param {Inline} inline
 * @returns {string}
 */
function asTyped(inline) {
  if ('mark' in inline) return inline.mark + inline.inlines.map(asTyped).join('') + inline.mark;
  if (inline.type === 'link') return inline.open + inline.text + inline.close;
  return inline.type === 'code' ? `\`${inline.text}\`` : inline.text;
}

/**
 * asInGo writes an inline like markup.Plain.
 * @param {Inline} inline
 * @returns {string}
 */
function asInGo(inline) {
  if (inline.type === 'link' && inline.close) return `${inline.text} <${inline.url}>`;
  if (!('mark' in inline)) return asTyped(inline);
  const inner = inline.inlines.map(asInGo).join('');
  return inline.type === 'strike' ? `~${inner}~` : inner;
}

/** @type {{text: string, plain?: string}[]} */
const sharedCases = await readJSON('internal/markup/testdata/plain.json');

test('parse agrees with Go', () => {
  for (const { text, plain = text } of sharedCases) equal(write(parse(text), asInGo), plain, text);
});

test('parse keeps all that was typed', () => {
  const others = ['<https://a.example|a>, (https://a.example). @ann- [b.example](https://a.example)', '  3. a\n\n• b'];
  for (const text of [...sharedCases.map(({ text }) => text), ...others]) equal(write(parse(text), asTyped), text);
});

test('parse finds blocks', () => {
  equal(parse(''), []);
  equal(parse('a\nb\n- c\n  * d\n3. e\n> f\n>g\n```go\n- *h*\n```\n>= 1'), [
    { type: 'paragraph', inlines: [plain('a\nb')] },
    { type: 'bullets', items: [{ marker: '- ', inlines: [plain('c')] }, { marker: '  * ', inlines: [plain('d')] }] },
    { type: 'numbers', items: [{ marker: '3. ', inlines: [plain('e')] }] },
    { type: 'quote', items: [{ marker: '> ', inlines: [plain('f')] }, { marker: '>', inlines: [plain('g')] }] },
    { type: 'code', text: '- *h*', open: '```go\n', close: '\n```' },
    { type: 'paragraph', inlines: [plain('>= 1')] },
  ]);
  equal(parse('```ls -l```'), [{ type: 'code', text: 'ls -l', open: '```', close: '```' }]);
});

test('parse finds emphasis, code and rooms', () => {
  equal(inlinesOf('*a _b_* ~`c`~ **@ann**, #ops.'), [
    { type: 'strong', mark: '*', inlines: [plain('a '), { type: 'emphasis', mark: '_', inlines: [plain('b')] }] },
    plain(' '),
    { type: 'strike', mark: '~', inlines: [{ type: 'code', text: 'c' }] },
    plain(' '),
    { type: 'strong', mark: '**', inlines: [plain('@ann')] },
    plain(', '),
    { type: 'room', text: '#ops' },
    plain('.'),
  ]);
});

test('parse finds links', () => {
  const url = 'https://a.example/b';
  equal(inlinesOf(`[c](${url})`), [{ type: 'link', url, text: 'c', open: '[', close: `](${url})` }]);
  equal(inlinesOf(`<${url}|c>`), [{ type: 'link', url, text: 'c', open: `<${url}|`, close: '>' }]);
  equal(inlinesOf(`(${url}).`),
    [plain('('), { type: 'link', url, text: 'a.example/b', open: 'https://', close: '' }, plain(').')]);
  equal(inlinesOf(`${url}_(c),`),
    [{ type: 'link', url: `${url}_(c)`, text: 'a.example/b_(c)', open: 'https://', close: '' }, plain(',')]);
});

test('invalid URLs and other schemes are text', () => {
  for (const text of ['https://...', 'http://[', '[a](http://[)', '[a](javascript:b)', '<data:a|b>', 'ftp://a.b']) {
    equal(inlinesOf(text), [plain(text)]);
  }
});

test('a label cannot pose as another address', () => {
  const url = 'https://evil.example';
  for (const label of ['bank.example', ' BANK.example/login', 'www.bank', 'https://bank.example']) {
    for (const text of [`[${label}](${url})`, `<${url}|${label}>`]) {
      equal(inlinesOf(text), [{ type: 'link', url, text, open: '', close: '' }]);
    }
  }
  equal(plainText(`[evil.example](${url})`), 'evil.example');
});

/**
 * @param {unknown} value
 * @returns {number}
 */
function countObjects(value) {
  if (typeof value !== 'object' || value === null) return 0;
  return Object.values(value).reduce((sum, part) => sum + countObjects(part), Array.isArray(value) ? 0 : 1);
}

test('a message has a bounded number of parts, and loses no text', () => {
  for (const unit of ['*a* ', '`a`', '#a ', 'http://a ', '- a\n', '> *a*\nb\n', '```\na\n```\n']) {
    const text = unit.repeat(5000).trim();
    const blocks = parse(text);
    ok(countObjects(blocks) < 1000, `${countObjects(blocks)} parts for ${unit}`);
    equal(write(blocks, asTyped), text);
  }
});

// These texts are far longer than a message. In quadratic time, each would exceed the time limit of a test.
test('hostile texts take linear time', () => {
  const units = ['.', ' ', '\n', '`', '[', '[a]', '[a](http://', '<http://a|', ' *a', ' _`', '*_', '@a', '-', 'a('];
  for (const unit of units) {
    for (const start of ['', 'http://a', '@a', '```', '[', 'a\n']) {
      const text = `${start}${unit.repeat((1 << 18) / unit.length)}a`;
      for (const read of [parse, plainText, mentionsIn, isLog, looksLikeCode, isEmoji]) read(text);
    }
  }
});

test('plainText is one line without marks', () => {
  equal(plainText('*a* `b`\n[c](https://a.example) @ann\n\n- _d_\n> e\n```\nf\n  g\n```'), 'a b c @ann d e f g');
  equal(plainText(''), '');
  equal(plainText('a'.repeat(600)), 'a'.repeat(500));
  equal(plainText(`${'a'.repeat(499)}👍`), 'a'.repeat(499));
});

/** @type {{text: string, mentions: string}[]} */
const mentionCases = await readJSON('internal/name/testdata/mentions.json');

test('mentionsIn agrees with Go', () => {
  for (const { text, mentions } of mentionCases) {
    const found = mentionsIn(text).map(({ explicit, keys }) => (explicit ? '@' : '') + keys.join('|'));
    equal(found.sort(), mentions.split(' ').filter(Boolean).sort(), text);
  }
});

/**
 * @param {Inline} inline
 * @returns {string}
 */
function showMentions(inline) {
  if ('mark' in inline) return inline.mark + inline.inlines.map(showMentions).join('') + inline.mark;
  return inline.type === 'mention' ? `{${inline.text}=${inline.user}}` : asTyped(inline);
}

test('withMentions marks only what has worked', () => {
  const text = "ann: ask @ANN's, _@ann.b_. or @bob\n- ＠田中さん @channel `@ann`\n> @ann";
  equal(write(withMentions(parse(text), 'Ann ann.b 田中 all'), showMentions),
    "{ann=Ann}: ask {@ANN=Ann}'s, _{@ann.b=ann.b}_. or @bob\n- {＠田中=田中}さん {@channel=all} `@ann`\n> @ann");
});

test('withMentions adds a bounded number of parts, and loses no text', () => {
  const text = '@a '.repeat(5000);
  const blocks = withMentions(parse(text), 'a');
  ok(countObjects(blocks) < 1000, `${countObjects(blocks)} parts`);
  equal(write(blocks, asTyped), text);
});

test('isLog wants many lines without markup', () => {
  const log = 'db-2 is down\n'.repeat(11);
  equal(isLog(log), true);
  const others = ['a\n'.repeat(10), '- a\n'.repeat(11), 'a\n\n'.repeat(11), fence(log), `*a*\n${log}`];
  for (const text of [...others, `${log}[a](https://a.example)`]) equal(isLog(text), false, text);
});

/**
 * readSamples reads texts that each follow a line "=== name".
 * @param {string} file
 */
async function readSamples(file) {
  const samples = (await readText(`test/browser/unit/testdata/${file}`)).split(/^=== /m).slice(1);
  return samples.map(sample => ({ name: sample.split('\n')[0], text: sample.replace(/.*\n/, '') }));
}

const code = await readSamples('code.txt');

for (const [want, samples] of new Map([[true, code], [false, await readSamples('prose.txt')]])) {
  test(`looksLikeCode says ${want}`, () => {
    ok(samples.length);
    for (const lineEnd of ['\n', '\r\n']) {
      const wrong = samples.filter(({ text }) => looksLikeCode(text.replaceAll('\n', lineEnd)) !== want);
      equal(wrong.map(({ name }) => name), []);
    }
  });
}

test('fence makes one code block of exactly the text', () => {
  const awkward = ['', 'go\nb', '  a\n  b', 'a\r\nb\r\n', 'a\n', '\n\na\n\n', '`a`', '``'];
  for (const text of [...awkward, ...code.map(({ text }) => text)]) {
    equal(parse(fence(text)), [{ type: 'code', text, open: '```\n', close: '\n```' }]);
  }
});

test('fence leaves a text that has a fence', () => equal(fence('a\n```\nb\n```'), 'a\n```\nb\n```'));

test('isEmoji accepts exactly one emoji', () => {
  const wales = '🏴\u{e0067}\u{e0062}\u{e0077}\u{e006c}\u{e0073}\u{e007f}';
  const emoji = ['👍', '👍🏽', '❤', '❤\ufe0f', '🇩🇪', wales, '1\u20e3', '#\ufe0f\u20e3'];
  const joined = ['👨‍👩‍👧‍👦', '🏳️‍🌈', '👩🏻‍❤️‍💋‍👨🏿'];
  equal([...emoji, ...joined].filter(text => !isEmoji(text)), []);
  const others = ['', '1', '#', 'a', ':)', '1\ufe0f', '👍👍', '👍 ', '👍\n', '🇩', '🇩🇪🇫🇷', '👍\u200d', '\ufe0f'];
  equal(others.filter(isEmoji), []);
});
