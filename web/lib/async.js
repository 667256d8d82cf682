// Signals and timers.

/**
 * A Signal tells its listeners that something has happened. That is how the lower layers reach the
 * views, which they must not import.
 * @template [T=void]
 */
export class Signal {
  /** @type {((value: T) => unknown)[]} */
  #listeners = [];
  /** @type {((value: T) => void)[]} */
  #waiting = [];

  /** @param {(value: T) => unknown} listener */
  listen(listener) {
    this.#listeners.push(listener);
  }

  /** @returns {Promise<T>} fulfilled at the next emit */
  next() {
    return new Promise(resolve => this.#waiting.push(resolve));
  }

  /** @param {T} value */
  emit(value) {
    for (const listener of [...this.#listeners, ...this.#waiting.splice(0)]) listener(value);
  }
}

/**
 * @param {number} ms
 * @returns {Promise<undefined>}
 */
export const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

/**
 * Returns a function that runs action after a delay. Further calls during that delay add nothing.
 * @param {number} ms
 * @param {() => unknown} action
 */
export function coalesce(ms, action) {
  let scheduled = false;
  return () => {
    if (scheduled) return;
    scheduled = true;
    setTimeout(() => {
      scheduled = false;
      action();
    }, ms);
  };
}

/**
 * Returns a function that runs action at once, unless it has run within the last ms.
 * @param {number} ms
 * @param {() => unknown} action
 */
export function throttle(ms, action) {
  let last = -Infinity;
  return () => {
    if (performance.now() - last < ms) return;
    last = performance.now();
    action();
  };
}
