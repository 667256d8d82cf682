// Elements, texts and times. Texts of people become text nodes, never markup.

export const $ = (selector, from = document) => from.querySelector(selector);

// This module runs first. Browsers that cannot even read it get the same sentence from style.css.
if (!(Promise.withResolvers && Map.groupBy && AbortSignal.any && document.body.showPopover && CSS.supports('color: light-dark(red, red)'))) {
  $('#wait').classList.add('old');
  throw new Error('this browser is too old');
}

// clean returns a text of others without what would spoil the display: characters that reverse the
// letters after them, so that a text could look like another one, and more than ten marks on one
// letter. A browser needs minutes to show thousands of them.
export const clean = text => text.replace(/[\u202a-\u202e]/g, '').replace(marks, '$1');
const marks = /([\p{M}\p{Gr_Ext}\p{EMod}\u200d]{10})[\p{M}\p{Gr_Ext}\p{EMod}\u200d]+/gu;

// make('a', { href: '/' }, 'Back') returns an element with these properties and children.
export function make(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name in element) element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children.flat().filter(child => child || child === 0));
  return element;
}

export const button = (words, onclick, className = '') => make('button', { type: 'button', className, onclick }, words);
export const field = (words, properties) => make('label', {}, words, make('input', properties));

// submits returns a handler that gives the fields of a form to act.
export const submits = act => event => {
  event.preventDefault();
  return act(Object.fromEntries(new FormData(event.target)));
};

// size and withFile are parley.FormatSize and NameFile.
export const size = (n, [unit, ...more] = ['B', 'KB', 'MB', 'GB']) => n >= 999.5 ? size(n / 1000, more) : `${+(+n).toFixed(n < 10 ? 1 : 0)} ${unit}`;
export const withFile = ({ body = '', attributes: a }) => a?.file ? `${body && body + ' '}[file ${a['file-name']}, ${size(a['file-size'])}]` : body;

export function icon(name) {
  const svg = document.createElementNS('http://www.w3.org/2000/svg', 'svg');
  const use = document.createElementNS('http://www.w3.org/2000/svg', 'use');
  use.setAttribute('href', '#' + name);
  svg.setAttribute('aria-hidden', 'true');
  svg.append(use);
  return svg;
}

// fill makes the rows the children of list. A row is { key, version, draw }. A child stays as long
// as its row has the same key and version, so only what has changed is drawn.
export function fill(list, rows) {
  const focused = document.activeElement;
  const keys = new Set(rows.map(row => row.key));
  const old = new Map();
  for (const child of [...list.children]) {
    if (keys.has(child.key)) old.set(child.key, child);
    else child.remove();
  }
  let place = list.firstElementChild;
  for (const { key, version, draw } of rows) {
    let child = old.get(key);
    if (child?.version !== version) {
      const previous = child;
      child = Object.assign(draw(), { key, version });
      if (previous) {
        const focus = controls(previous).indexOf(focused);
        if (previous === place) place = child;
        previous.replaceWith(child);
        controls(child)[focus]?.focus({ preventScroll: true });
      }
    }
    if (child === place) place = place.nextElementSibling;
    else list.insertBefore(child, place);
  }
  if (focused.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

const controls = element => [...element.querySelectorAll('a, button, input, summary')];

// complete offers in a list how the last word in a field can go on. suggest gets that word and the text
// before it, and returns pairs of a whole word and a remark. Tab or Enter takes one.
export function complete(input, list, suggest) {
  let choices = [], at = 0;
  const typed = () => input.value.slice(0, input.selectionStart), word = () => typed().split(/[\s,]/).at(-1);
  const take = choice => {
    input.setRangeText(choice + ' ', input.selectionStart - word().length, input.selectionStart, 'end');
    input.focus();
    input.dispatchEvent(new Event('input'));
  };
  const show = (all, i = word() ? 0 : -1) => {
    [choices, at] = [all.slice(0, 20), i];
    list.replaceChildren(...choices.map(([choice, remark], i) =>
      make('li', { ariaCurrent: i === at }, button([make('b', {}, choice), ' ', remark], () => take(choice)))));
    list.children[i]?.scrollIntoView({ block: 'nearest' });
  };
  (input.form ?? list).addEventListener('mousedown', event => event.target.closest('button, ul') && event.preventDefault()); // the field keeps the focus
  input.addEventListener('blur', () => show([]));
  input.form?.addEventListener('submit', () => show([]));
  input.addEventListener('input', async () => {
    const text = typed();
    show(choices.filter(([choice]) => word() && choice.toLowerCase().startsWith(word().toLowerCase()))); // until the answer comes
    const all = await suggest(word(), text.slice(0, text.length - word().length));
    if (text === typed()) show(all || []);
  });
  input.addEventListener('keydown', event => {
    const { key } = event, step = { ArrowDown: 1, ArrowUp: choices.length - (at >= 0) }[key];
    if (!choices.length || event.isComposing || event.shiftKey) return;
    if (step) show(choices, (at + step) % choices.length);
    else if (at >= 0 && (key === 'Tab' || key === 'Enter' && choices[at][0] !== word())) take(choices[at][0]);
    else if (key === 'Escape') show([]);
    else return;
    event.preventDefault();
    event.stopImmediatePropagation();
  }, { capture: true });
}

// The parts of a text that are more than text. Marks count only at the borders of words, so
// "rm *.tmp *.log" and __init__ stay. Package markup has the same rules.
const block = /(```(?:\w*\n)?)([^]*?)(\n?```)/;
const lead = /^(?:(> ?)(?![>=])|( {0,8}[-*•] )|( {0,8}\d{1,3}\. ))/;
const part = new RegExp([
  /`(?<code>[^`\n]+)`/,
  /\[(?<label>(?:[^[\]\n]|\[[^[\]\n]*\])+)\]\((?<target>(?:https?:\/\/|mailto:)[^\s()]+)\)/,
  /<(?<target2>https?:\/\/[^\s<>|]+)\|(?<label2>[^<>\n]+)>/,
  /\b(?<url>https?:\/\/[^\s<>"\u2066-\u2069]+)/,
  /(?<![\p{L}\p{N}/&#@])(?<name>[#@][\p{L}\p{N}][^\s#@,*?!:;/()<>"'\u2066-\u2069]*)/u,
  /(?<=^|[\s(["'])(?<mark>\*\*|[*_~])(?![\s./]|\k<mark>)(?<inner>(?:`[^`\n]+`|(?![\s(["']\k<mark>)[^`\n]){1,2000}?)(?<![\s/]|\k<mark>)\k<mark>(?=$|[\s.,;:!?)\]"'])/,
].map(({ source }) => source).join('|'), 'gu');

// The rest of a message with more parts is plain text. Otherwise, one message with thousands of
// parts could freeze the browser of everybody who sees it.
const maxParts = 200;

// typed returns an element that knows the marks that were typed around it.
const typed = (element, open, close = '') => (Object.assign(element.dataset, { open, close }), element);

// rich returns the paragraphs of a text. link(name) returns an element for #room or @name, or
// nothing if there is none.
export function rich(text, link) {
  const all = text.split(block), pieces = all.length > 2 * maxParts ? [text] : all, budget = { parts: maxParts, link };
  return pieces.flatMap((piece, i) => {
    if (i % 4 === 2) return typed(make('pre', { tabIndex: 0 }, make('code', {}, piece)), pieces[i - 1], pieces[i + 1]);
    return i % 4 ? [] : paragraphs(piece.replace(/^\n|\n$/g, ''), budget);
  });
}

// isLog reports whether a text is the output of a program: more than ten lines, and hardly any marks.
export function isLog(text) {
  const lines = text.trim().split('\n'), written = lines.filter(line => !line || lead.test(line));
  return lines.length > 10 && written.length < lines.length / 4 && !/```|^\*\*?\w|\]\(http/m.test(text);
}

// paragraphs returns a text without blocks of code as paragraphs, quotes and lists.
function paragraphs(text, budget) {
  const groups = [];
  for (const line of text ? text.split('\n') : []) {
    const [mark = '', quote, bullet] = budget.parts > maxParts / 2 && lead.exec(line) || [];
    const tag = quote ? 'blockquote' : bullet ? 'ul' : mark ? 'ol' : 'p';
    if (mark) budget.parts--;
    if (groups.at(-1)?.tag !== tag) groups.push({ tag, lines: [] });
    groups.at(-1).lines.push([mark, line.slice(mark.length)]);
  }
  return groups.map(({ tag, lines }) => make(tag, { dir: 'auto' }, tag === 'p' ? inline(lines.map(line => line[1]).join('\n'), budget)
    : lines.map(([mark, words]) => typed(make(tag === 'blockquote' ? 'p' : 'li', tag === 'ol' ? { value: parseInt(mark) } : {}, inline(words, budget)), mark))));
}

const anchor = (href, words) => make('a', { href, title: href, target: '_blank', rel: 'noopener noreferrer' }, words);

function inline(text, budget) {
  const nodes = [];
  let end = 0;
  for (const { 0: whole, index, groups } of text.matchAll(part)) {
    if (budget.parts-- <= 0) break;
    const { code, label2, target2, label = label2, target = target2, url, name, mark, inner } = groups;
    const add = (node, { length } = whole) => {
      if (!node) return;
      nodes.push(text.slice(end, index), node);
      end = index + length;
    };
    if (code) add(typed(make('code', {}, code), '`', '`'));
    if (mark) add(typed(make({ _: 'em', '~': 's' }[mark] ?? 'strong', {}, inline(inner, budget)), mark, mark));
    if (target && URL.canParse(target)) { // a label that looks like an address must not hide another one
      const poses = /^(?:https?:|www\.|[\w.-]+\.[a-z]{2,}(?:\/|$))/i.test(label.trim()) && new URL(target).host !== label;
      add(poses ? anchor(target, whole) : typed(anchor(target, label), ...label2 ? [`<${target}|`, '>'] : ['[', `](${target})`]));
    }
    if (url) {
      const address = trimEnd(url, url.includes('(') ? '.,;:!?\'"*' : '.,;:!?\'"*)]'), [scheme] = /^\w+:../.exec(url);
      if (URL.canParse(address)) add(typed(anchor(address, address.slice(scheme.length)), scheme), address);
    }
    if (name) add(budget.link(trimEnd(name, '.-')), trimEnd(name, '.-'));
  }
  nodes.push(text.slice(end));
  return nodes;
}

// bare returns the beginning of a text without its marks, for lists and notifications.
export const bare = message => rich(withFile(message).slice(0, 500), () => {}).flatMap(block => block.matches('p') ? block : [...block.children]).map(line => line.textContent).join(' ');

// Copying gives the text as it was typed. A part of code stays without its marks, for the shell.
addEventListener('copy', event => {
  const selection = getSelection(), words = String(selection).trim();
  if (!words || !event.target.closest?.('.log')) return;
  const range = selection.getRangeAt(0).cloneRange(), start = range.startContainer.parentElement;
  if (start.closest('code')?.textContent.includes(words)) return;
  for (let around = start; around?.closest('.text') && around.textContent.trim() === words; around = around.parentElement) range.selectNode(around);
  const copy = range.cloneContents(), each = (selector, act) => copy.querySelectorAll(selector).forEach(act);
  each('button, .sr, .edited', element => element.remove());
  each('[data-open]', element => element.textContent && (element.prepend(element.dataset.open), element.append(element.dataset.close)));
  each('p, li, pre, .who, .re', element => element.append('\n'));
  event.clipboardData.setData('text/plain', copy.textContent.trimEnd());
  event.preventDefault();
});

// trimEnd is no regular expression, because those need quadratic time for a long row of dots.
function trimEnd(text, characters) {
  let end = text.length;
  while (characters.includes(text[end - 1])) end--;
  return text.slice(0, end);
}

// markdown returns messages as they were sent as a document. It is that of package transcript, and a test
// compares the two. A node does not write it, because it holds no answer of that size for a client.
export function markdown(title, messages) {
  const verbs = { __proto__: null, edit: 'edited', reaction: 'reacted to', redaction: 'deleted', confirm: 'confirmed' }, entries = new Map(), lineEnd = /\r\n?|\n/g;
  const escape = (text = '') => text.replace(lineEnd, ' ').replace(/[\\`*_~<&[\]]/g, '\\$&');
  const sender = ({ from = '(anonymous)', attributes: { name } = {} }) => escape(!name ? from : from[0] === '#' ? `(bot) ${name.trim()}` : `${from} (${name})`);
  const when = ({ time }) => time.slice(time.startsWith(day) ? 11 : 0, 19).replace('T', ' ');
  const quote = (message, indent = '') => {
    if (message.kind === 'confirm') return '';
    let body = withFile(message);
    if (message.kind === 'action') body = '/me ' + body;
    const fence = /<[^ \t\n\f\r]|!\[|\]:|\]\((?!http)/.test(body) && ['``', ...body.match(/`+/g) ?? []].sort().at(-1) + '`';
    return body && (fence ? `${fence}\n${body}\n${fence}` : body).split(lineEnd).map(line => `\n${indent}> ${line}`).join(fence ? '' : '  ');
  };
  for (const message of messages.filter(({ kind, body }) => kind !== 'edit' || body)) {
    const subject = verbs[message.kind] && entries.get(message.attributes?.re);
    if (subject) subject.changes.push(message);
    else entries.set(message.id, { ...message, changes: [] });
  }
  const parts = [`# ${escape(title)}`];
  let day;
  for (const entry of entries.values()) {
    const { kind, time, attributes: { re, urgent } = {} } = entry, subject = entries.get(re);
    if (!time.startsWith(day)) parts.push(`## ${format({ weekday: 'long', timeZone: 'UTC' })(new Date(time))}, ${day = time.slice(0, 10)} (UTC)`);
    const does = kind === 'redacted' ? ' (deleted)' : subject ? ` replied to ${sender(subject)} (${when(subject)})` : re ? ` ${verbs[kind] ?? 'replied to'} an earlier message` : '';
    parts.push(kind === 'missing' ? 'Older messages are no longer kept.' : `${when(entry)} **${sender(entry)}**${does}${urgent ? ' (urgent)' : ''}${quote(entry)}`);
    for (const change of entry.changes) {
      parts.push(`- ${when(change)} ${sender(change)} ` + (change.kind === 'reaction' ? `reacted: ${escape(change.body)}` : `${verbs[change.kind]} this message${quote(change, '  ')}`));
    }
  }
  if (!entries.size) parts.push('No messages.');
  return parts.join('\n\n').replace(/[^\P{Cc}\n\t]/gu, c => '\\x' + c.charCodeAt().toString(16).padStart(2, '0')) + '\n';
}

const format = options => new Intl.DateTimeFormat('en-GB', options).format;
const clock = format({ hour: '2-digit', minute: '2-digit' });
const date = format({ weekday: 'long', day: 'numeric', month: 'long' });
const longDate = format({ day: 'numeric', month: 'long', year: 'numeric' });

// time returns the element for the time of a message.
export const time = when => make('time', { dateTime: when, title: longDate(new Date(when)) }, clock(new Date(when)));

// day returns words for the day of a time, such as "Today".
export function day(when) {
  const then = new Date(when), ago = Math.round((new Date().setHours(0, 0, 0, 0) - new Date(when).setHours(0, 0, 0, 0)) / 864e5);
  if (ago < 2) return ago === 1 ? 'Yesterday' : 'Today';
  return ago < 300 ? date(then).replace(/,? /, ', ') : longDate(then);
}

const words = ['no', 'one', 'two', 'three', 'four', 'five', 'six', 'seven', 'eight', 'nine', 'ten'];
export const number = n => words[n] ?? String(n);
export const list = names => new Intl.ListFormat('en-GB').format(names);
export const capital = text => text[0].toUpperCase() + text.slice(1);

// load and save keep values in the browser. A full or forbidden storage loses only what should
// survive a reload.
export function load(key) {
  try { return JSON.parse(localStorage.getItem('parley.' + key)); } catch { return null; }
}
export function save(key, value) {
  try {
    if (value == null) localStorage.removeItem('parley.' + key);
    else localStorage.setItem('parley.' + key, JSON.stringify(value));
  } catch { /* nothing to do */ }
}

// soon returns a function that calls draw once, before the browser paints next.
export function soon(draw) {
  let asked = false;
  const run = () => {
    if (!asked) return;
    asked = false;
    draw();
  };
  return () => {
    if (asked) return;
    asked = true;
    requestAnimationFrame(run);
    setTimeout(run, 200); // browsers do not paint a hidden page, but show its title
  };
}
