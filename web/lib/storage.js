// What the browser keeps over a reload: JSON values in localStorage, and files in IndexedDB. If the
// storage is full or forbidden, the web client still works until the next reload, so nothing throws.

const PREFIX = 'parley.';
const DATABASE = 'parley';
/** These values are about the cluster, and stay after a logout. */
const CLUSTER_KEYS = ['nodes'];

let closed = false;

/**
 * @param {string} key
 * @returns {any} null if there is no such value
 */
export const load = key => read('localStorage', key);

/**
 * @param {string} key
 * @param {unknown} value null deletes the key
 */
export const save = (key, value) => write('localStorage', key, value);

/**
 * Like load, for a value that only this tab has. It outlasts a visit to another site.
 * @param {string} key
 * @returns {any}
 */
export const loadForTab = key => read('sessionStorage', key);

/**
 * Like save, for a value that only this tab has.
 * @param {string} key
 * @param {unknown} value
 */
export const saveForTab = (key, value) => write('sessionStorage', key, value);

/** @typedef {'localStorage' | 'sessionStorage'} Area a name, because even the access to a forbidden one throws */

/**
 * @param {Area} area
 * @param {string} key
 */
function read(area, key) {
  try {
    return JSON.parse(self[area].getItem(PREFIX + key) ?? 'null');
  } catch {
    return null;
  }
}

/**
 * @param {Area} area
 * @param {string} key
 * @param {unknown} value
 */
function write(area, key, value) {
  if (closed) return;
  try {
    if (value === null) self[area].removeItem(PREFIX + key);
    else self[area].setItem(PREFIX + key, JSON.stringify(value));
  } catch {
    // See above.
  }
}

/** @param {string} prefix */
export function keysWith(prefix) {
  try {
    const stored = Object.keys(localStorage).filter(key => key.startsWith(PREFIX + prefix));
    return stored.map(key => key.slice(PREFIX.length));
  } catch {
    return [];
  }
}

/**
 * Calls listener when another tab changes or deletes a value.
 * @param {string} key
 * @param {() => void} listener
 */
export function onChangedElsewhere(key, listener) {
  addEventListener('storage', event => {
    if (event.key === PREFIX + key) listener();
  });
}

/**
 * Runs one request on the stored files.
 * @param {(files: IDBObjectStore) => IDBRequest} makeRequest
 * @returns {Promise<any>} its result, or undefined after an error
 */
export async function withFiles(makeRequest) {
  if (closed) return undefined;
  return new Promise(resolve => {
    const opening = indexedDB.open(DATABASE);
    opening.onerror = () => resolve(undefined);
    opening.onupgradeneeded = () => opening.result.createObjectStore('files');
    opening.onsuccess = () => {
      const request = makeRequest(opening.result.transaction('files', 'readwrite').objectStore('files'));
      request.onsuccess = request.onerror = () => resolve(request.result);
      opening.result.close();
    };
  });
}

/** Deletes the user's values at once, and the files soon after. */
export function clearStorage() {
  for (const key of keysWith('')) {
    if (!CLUSTER_KEYS.includes(key)) save(key, null);
  }
  try {
    indexedDB.deleteDatabase(DATABASE);
  } catch {
    // See above.
  }
}

/** Makes this tab store nothing more, whatever it is still doing. */
export function closeStorage() {
  closed = true;
}
