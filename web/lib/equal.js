/**
 * Compares plain data, such as rows, by value. Identical parts are not entered, so the comparison is
 * fast for data that replaces its changed parts and keeps the others.
 * @param {any} a
 * @param {any} b
 * @returns {boolean}
 */
export function deepEqual(a, b) {
  if (a === b) return true;
  if (!a || !b || typeof a !== 'object' || typeof b !== 'object') return false;
  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every(key => key in b && deepEqual(a[key], b[key]));
}
