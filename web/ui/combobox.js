// Suggestions for the word before the caret, after the combobox pattern of WAI-ARIA: the focus stays in
// the field, and screen readers follow aria-activedescendant.

import { make, setChildren } from './dom.js';

const MAX_SUGGESTIONS = 20;

/** @typedef {{word: string, remark?: string}} Suggestion */

/**
 * Tab or Enter takes the selected suggestion, the arrow keys select another one, and Escape closes the list.
 * @param {HTMLInputElement} input
 * @param {HTMLElement} list an empty element with an id
 * @param {(word: string, before: string) => Promise<Suggestion[]>} suggest gets the word and the text before it
 */
export function makeCombobox(input, list, suggest) {
  /** @type {Suggestion[]} */
  let suggestions = [];
  let selected = -1;

  const caret = () => input.selectionStart ?? input.value.length;
  const textBeforeCaret = () => input.value.slice(0, caret());
  const currentWord = () => textBeforeCaret().split(/[\s,]/).at(-1) ?? '';

  /** @param {Suggestion} suggestion */
  function accept({ word }) {
    input.setRangeText(word + ' ', caret() - currentWord().length, caret(), 'end');
    input.focus();
    input.dispatchEvent(new Event('input'));
  }

  /** @param {number} index -1 selects none */
  function select(index) {
    selected = index;
    for (const [i, option] of [...list.children].entries()) option.ariaSelected = String(i === index);
    const option = list.children[index];
    if (option) input.setAttribute('aria-activedescendant', option.id);
    else input.removeAttribute('aria-activedescendant');
    option?.scrollIntoView({ block: 'nearest' });
  }

  /** @param {Suggestion[]} all */
  function show(all) {
    suggestions = all.slice(0, MAX_SUGGESTIONS);
    setChildren(list, suggestions.map((suggestion, index) => make('li', {
      id: `${list.id}-${index}-${encodeURIComponent(suggestion.word)}`, // screen readers announce a new id
      role: 'option',
      onclick: () => accept(suggestion),
    }, make('b', {}, suggestion.word), ' ', suggestion.remark)));
    input.ariaExpanded = String(suggestions.length > 0);
    select(currentWord() && suggestions.length ? 0 : -1); // before the first letter, Enter keeps its meaning
  }

  async function update() {
    const text = textBeforeCaret();
    const word = currentWord();
    // Until the answer comes, the suggestions that still fit stay.
    show(suggestions.filter(old => word && old.word.toLowerCase().startsWith(word.toLowerCase())));
    const all = await suggest(word, text.slice(0, text.length - word.length));
    if (text === textBeforeCaret()) show(all);
  }

  /** @param {KeyboardEvent} event */
  function handleKey(event) {
    if (!suggestions.length || event.isComposing || event.shiftKey) return;
    const suggestion = suggestions[selected];
    const completes = event.key === 'Tab' || event.key === 'Enter' && suggestion?.word !== currentWord();
    if (event.key === 'ArrowDown') select((selected + 1) % suggestions.length);
    else if (event.key === 'ArrowUp') select(selected > 0 ? selected - 1 : suggestions.length - 1);
    else if (event.key === 'Escape') show([]);
    else if (suggestion && completes) accept(suggestion);
    else return;
    event.preventDefault();
    event.stopImmediatePropagation();
  }

  list.setAttribute('role', 'listbox');
  list.tabIndex = -1; // a list that scrolls would be a tab stop
  input.setAttribute('role', 'combobox');
  input.setAttribute('aria-controls', list.id);
  input.ariaAutoComplete = 'list';
  input.ariaExpanded = 'false';
  input.addEventListener('input', update);
  input.addEventListener('keydown', handleKey, { capture: true });
  input.addEventListener('blur', () => show([]));
  input.form?.addEventListener('submit', () => show([]));
  // A press must not take the focus: the list would close, and what is pressed would move away.
  (input.form ?? list).addEventListener('mousedown', event => {
    if (event.target !== input) event.preventDefault();
  });
}

/**
 * @param {string[]} names
 * @param {string} prefix
 * @returns {Suggestion[]}
 */
export const suggestNames = (names, prefix = '') => names.map(name => ({ word: prefix + name }));
