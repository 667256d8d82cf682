// Buttons that must not be pressed by mistake, because they stop or start a page.
//
// During an incident, rows arrive and leave while a finger is on its way. So a press counts for what the button
// offered a moment earlier, when the user decided to press it. If the button was not there yet, it does nothing.

import { Refusal } from '../api/errors.js';
import { $all, button, targetOf } from './dom.js';

/** How long people need to notice a change and stop their finger. It also covers a double tap. */
const REACTION_MS = 700;
/** A button that moves by no more than this many pixels is still under the same finger. */
const MOVE_SLACK = 12;

/** @typedef {{since: number, action: () => unknown}} Offer since is on the clock of performance.now */

/** @type {Map<string, Offer[]>} what each button has offered at its present place, oldest first, by its key */
const offers = new Map();

/** A browser drops a click whose target was drawn again while the mouse was down, which is common during a storm. */
export function initGuard() {
  const controlOf = (/** @type {Event} */ event) => targetOf(event).closest?.('[data-guard], a[href^="#"]');
  const purposeOf = (/** @type {Element} */ one) => one.getAttribute('data-guard') ?? one.getAttribute('href');
  /** @type {Element | null} */
  let pressed = null;
  addEventListener('mousedown', event => {
    pressed = event.button === 0 ? controlOf(event) : null;
  });
  addEventListener('mouseup', event => {
    const released = controlOf(event);
    if (!pressed || pressed.isConnected || !released || purposeOf(released) !== purposeOf(pressed)) return;
    released.dispatchEvent(new MouseEvent('click', event));
  });
}

/**
 * Returns a guarded button. Call it only within trackingMoves.
 * @param {string} key stays the same when the button is drawn again for the same subject
 * @param {string} label
 * @param {() => unknown} action
 * @param {Record<string, unknown>} [properties] with ariaDisabled, it does nothing, but keeps the focus
 */
export function guardedButton(key, label, action, properties = {}) {
  const earlier = offers.get(key) ?? [];
  const relevant = earlier.slice(Math.max(0, earlier.findLastIndex(wasSeen)));
  offers.set(key, [...relevant, { since: performance.now(), action }]);

  /** @param {MouseEvent} event */
  const press = async event => {
    if (properties.ariaDisabled) return;
    const byKeyboard = event.detail === 0; // the focus moves with its row, so it cannot hit another one
    const meant = byKeyboard ? action : offers.get(key)?.findLast(wasSeen)?.action;
    if (!meant) throw new Refusal({ message: 'this button has just moved here, so nothing was done: press it again' });
    await meant();
  };
  return button(label, press, {
    ...properties,
    'data-guard': key,
    // A key that is held down would confirm and undo in turn.
    onkeydown: (/** @type {KeyboardEvent} */ event) => !(event.repeat && event.key === 'Enter'),
  });
}

/** @param {Offer} offer */
const wasSeen = ({ since }) => performance.now() - since >= REACTION_MS;

/**
 * Runs a change of the page, and notes which guarded buttons it has moved, in any view.
 * @param {() => void} change
 */
export function trackingMoves(change) {
  const before = measureButtons();
  change();
  const after = measureButtons();
  for (const [key, offered] of offers) {
    const top = after.get(key);
    if (top === undefined) {
      offers.delete(key);
    } else if (Math.abs(top - (before.get(key) ?? Infinity)) > MOVE_SLACK) {
      offers.set(key, [{ ...offered[offered.length - 1], since: performance.now() }]);
    }
  }
}

const measureButtons = () =>
  new Map($all('[data-guard]').map(element => [element.dataset.guard, element.getBoundingClientRect().top]));
