// What all views are made of. Texts become text nodes, never markup.

import { deepEqual } from '../lib/equal.js';
import { formatClock, formatDate } from '../lib/format.js';

/** @typedef {Node | string | number | false | null | undefined} Child falsy ones are left out, except 0 */

/**
 * Returns an element of index.html.
 * @param {string} selector
 * @param {ParentNode} parent
 */
export const $ = (selector, parent = document) => /** @type {HTMLElement} */ (parent.querySelector(selector));

/**
 * Like $, for an input or a textarea.
 * @param {string} selector
 */
export const $input = selector => /** @type {HTMLInputElement} */ ($(selector));

/**
 * @param {string} selector
 * @param {ParentNode} parent
 */
export const $all = (selector, parent = document) =>
  /** @type {HTMLElement[]} */ ([...parent.querySelectorAll(selector)]);

/** @param {Event} event */
export const targetOf = event => /** @type {HTMLElement} */ (event.target);

/**
 * Creates an element, as in make('a', { href: '/' }, 'Back'). Unknown properties become attributes.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, unknown>} properties
 * @param {(Child | Child[])[]} children
 */
export function make(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name in element) Object.assign(element, { [name]: value });
    else element.setAttribute(name, String(value));
  }
  setChildren(element, ...children);
  return element;
}

/**
 * @param {Element} element
 * @param {(Child | Child[])[]} children
 */
export function setChildren(element, ...children) {
  const present = children.flat().filter(child => child || child === 0);
  element.replaceChildren(...present.map(child => child instanceof Node ? child : String(child)));
}

/**
 * @param {Child | Child[]} content
 * @param {(event: MouseEvent) => unknown} onclick
 * @param {Record<string, unknown>} [properties]
 */
export const button = (content, onclick, properties) =>
  make('button', { type: 'button', onclick, ...properties }, content);

/** @param {string} name of a symbol in index.html */
export function icon(name) {
  const svg = document.createElementNS('http://www.w3.org/2000/svg', 'svg');
  const use = document.createElementNS('http://www.w3.org/2000/svg', 'use');
  use.setAttribute('href', '#' + name);
  svg.setAttribute('aria-hidden', 'true');
  svg.append(use);
  return svg;
}

/**
 * @param {string} name of the icon
 * @param {string} ariaLabel
 * @param {(event: MouseEvent) => unknown} onclick
 * @param {Record<string, unknown>} [properties]
 */
export const iconButton = (name, ariaLabel, onclick, properties) =>
  button(icon(name), onclick, { className: 'icon', ariaLabel, ...properties });

/** @param {string | number} when */
export const timeElement = (when, format = formatClock) =>
  make('time', { dateTime: new Date(when).toISOString(), title: formatDate(when) }, format(when));

/**
 * Returns text that only screen readers get.
 * @param {string} text
 */
export const spoken = text => make('span', { className: 'sr' }, text);

/**
 * Returns the names whose values are true, for className.
 * @param {Record<string, unknown>} names
 */
export const classes = names => Object.keys(names).filter(name => names[name]).join(' ');

export const usesTouch = () => matchMedia('(pointer: coarse)').matches;

/* Forms */

/**
 * @param {string} label
 * @param {Record<string, unknown>} properties of the input
 */
export const field = (label, properties) => make('label', {}, label, make('input', properties));

/**
 * @param {string} label
 * @param {Record<string, unknown>} properties of the input
 */
export const checkbox = (label, properties) =>
  make('label', { className: 'tick' }, make('input', { type: 'checkbox', ...properties }), label);

/** @param {string} label */
export const submitButton = label => make('button', { className: 'go' }, label);

/** @typedef {(values: Record<string, string>) => unknown} Submit gets a form's values by their names */

/** @param {Submit} submit */
export const onSubmit = submit => (/** @type {Event} */ event) => {
  event.preventDefault();
  const values = new FormData(/** @type {HTMLFormElement} */ (event.target));
  return submit(/** @type {Record<string, string>} */ (Object.fromEntries(values)));
};

/**
 * @param {Submit} submit
 * @param {Child[]} children
 */
export const form = (submit, ...children) => make('form', { className: 'ask', onsubmit: onSubmit(submit) }, children);

/**
 * Returns a details element that scrolls into view when the user opens it.
 * @param {string} summary
 * @param {Child | Child[]} content
 * @param {Record<string, unknown>} [properties]
 */
export function disclosure(summary, content, properties = {}) {
  // The event 'toggle' would also come for one that is drawn open.
  const onclick = () => requestAnimationFrame(() => details.open && details.scrollIntoView({ block: 'nearest' }));
  /** @type {HTMLDetailsElement} */
  const details = make('details', properties, make('summary', { onclick }, summary), content);
  return details;
}

/* Dialogs */

/**
 * Shows a modal dialog until it is closed, which a click beside it does, too.
 * @param {HTMLDialogElement} dialog
 * @returns {Promise<string>} its returnValue
 */
export function showDialog(dialog) {
  dialog.addEventListener('click', event => event.target === dialog && dialog.close());
  document.body.append(dialog);
  dialog.showModal();
  return new Promise(resolve => dialog.addEventListener('close', () => {
    dialog.remove();
    resolve(dialog.returnValue);
  }));
}

/**
 * Asks before something that cannot be undone.
 * @param {string} question
 * @param {string} consequence
 * @param {string} action the label of the button that goes on
 */
export async function confirmAction(question, consequence, action) {
  const dialog = make('dialog', { className: 'sheet confirm', role: 'alertdialog', ariaLabel: question });
  dialog.setAttribute('aria-describedby', 'consequence');
  dialog.append(make('div', {},
    make('h2', {}, question),
    make('p', { id: 'consequence', dir: 'auto' }, consequence),
    make('p', { className: 'choices' },
      button('Cancel', () => dialog.close(), { className: 'quiet', autofocus: true }),
      button(action, () => dialog.close('yes'), { className: 'go' }))));
  return await showDialog(dialog) === 'yes';
}

/**
 * Shows a URL that the cluster does not keep, so that the user can copy it.
 * @param {string} title
 * @param {string} url
 * @param {Child[]} explanation
 */
export function showSecretURL(title, url, ...explanation) {
  const dialog = make('dialog', { className: 'sheet new-url', ariaLabel: title });
  const onfocus = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.target).select();
  const copyButton = button('Copy', async () => {
    await navigator.clipboard.writeText(url);
    copyButton.textContent = 'Copied';
  }, { className: 'go' });
  dialog.append(make('div', {},
    make('h2', {}, title),
    explanation,
    make('div', { className: 'ask' }, field('The URL is shown only now.', { value: url, readOnly: true, onfocus })),
    make('p', { className: 'choices' },
      button('Close', () => dialog.close(), { className: 'quiet' }),
      navigator.clipboard && copyButton)));
  showDialog(dialog);
}

/* Drawing */

/** @type {WeakMap<Element, {key: string}>} the data from which each child of a list was drawn */
const drawnFrom = new WeakMap();

/** @param {Element} child */
export const keyOf = child => drawnFrom.get(child)?.key;

/**
 * @param {Element} list
 * @param {string | undefined} key
 */
export const childWithKey = (list, key) =>
  /** @type {HTMLElement | undefined} */ ([...list.children].find(child => keyOf(child) === key));

/** @param {ParentNode} parent */
export const controlsIn = parent => $all('a, button, input, summary, pre, video', parent);

/**
 * Makes list have one child for each row. A child is drawn again only if its row differs from the last
 * time, so draw must use nothing but the row. The focus stays where it is.
 * @template {{key: string}} Row
 * @param {Element} list
 * @param {Row[]} rows
 * @param {(row: Row) => HTMLElement} draw
 */
export function drawRows(list, rows, draw) {
  const focused = /** @type {HTMLElement} */ (document.activeElement);
  const keys = new Set(rows.map(row => row.key));
  const children = new Map(/** @type {HTMLElement[]} */ ([...list.children]).map(child => [keyOf(child), child]));
  for (const child of [...list.children]) {
    if (!keys.has(keyOf(child) ?? '')) child.remove();
  }
  let next = list.firstElementChild;
  for (const row of rows) {
    let child = children.get(row.key);
    if (!child || !deepEqual(drawnFrom.get(child), row)) {
      const outdated = child;
      const focusIndex = outdated ? [outdated, ...controlsIn(outdated)].indexOf(focused) : -1;
      child = draw(row);
      drawnFrom.set(child, row);
      if (outdated === next) next = child;
      outdated?.replaceWith(child);
      if (focusIndex >= 0) ([child, ...controlsIn(child)][focusIndex] ?? child).focus({ preventScroll: true });
    }
    if (child === next) next = next.nextElementSibling;
    else list.insertBefore(child, next);
  }
  // An element loses the focus when it is moved.
  if (focused?.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * Returns a function that calls draw once, before the browser paints next.
 * @param {() => void} draw
 */
export function beforePaint(draw) {
  let requested = false;
  const run = () => {
    if (!requested) return;
    requested = false;
    draw();
  };
  return () => {
    if (requested) return;
    requested = true;
    requestAnimationFrame(run);
    setTimeout(run, 200); // browsers do not paint a hidden tab, but show its title
  };
}
