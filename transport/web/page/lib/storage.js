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
export function load(key) {
  try {
    return JSON.parse(localStorage.getItem(PREFIX + key) ?? 'null');
  } catch {
    return null;
  }
}

/**
 * @param {string} key
 * @param {unknown} value null deletes the key
 */
export function save(key, value) {
  if (closed) return;
  try {
    if (value === null) localStorage.removeItem(PREFIX + key);
    else localStorage.setItem(PREFIX + key, JSON.stringify(value));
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
