// Uploads and downloads, and the files that wait for their upload.

import { stripLocation } from '../lib/photo.js';
import { withFiles } from '../lib/storage.js';
import { allNodes, basicAuth, cluster, login, parseAnswer, withFailover } from './cluster.js';
import { Refusal, toError, TransientError } from './errors.js';

/** A transfer may take any time, but fails over after this long without progress. */
const STALL_MS = 20_000;
/** The status of an upload that the node takes long to copy. Newlines show its progress, and the result follows. */
const STILL_COPYING = 202;
/** Smaller images are their own preview. */
const PREVIEW_FROM_BYTES = 200e3;
/** parley.MaxPreview. */
const MAX_PREVIEW_BYTES = 65_536;
const MAX_PREVIEW_SIDE = 960;

/* Waiting files */

/** @type {Map<string, File>} */
const waiting = new Map();

/**
 * Keeps a file until it is released, also over a reload.
 * @param {File} file
 * @returns {string} its key
 */
export function holdFile(file) {
  const key = String(Math.random());
  waiting.set(key, file);
  withFiles(files => files.put(file, key));
  return key;
}

/**
 * @param {string} key
 * @returns {Promise<File | undefined>}
 */
export const heldFile = async key => waiting.get(key) ?? withFiles(files => files.get(key));

/** @param {string} key */
export function releaseFile(key) {
  waiting.delete(key);
  withFiles(files => files.delete(key));
}

/* Transfers */

/**
 * @typedef {object} TransferOptions
 * @property {(event: ProgressEvent) => void} onProgress
 * @property {AbortSignal} [signal] cancels the transfer with a Refusal
 */

/**
 * How this tab's uploads differ from the files that the user chose, by the ID of the upload.
 * @type {Map<string, {locationRemoved: boolean, renamed: boolean}>}
 */
export const uploadChanges = new Map();

/**
 * Uploads a file, without the location that a photo or a video may have.
 * @param {File} file
 * @param {TransferOptions} options
 * @returns {Promise<string>} the value for the attribute "file"
 */
export async function upload(file, options) {
  const preview = await makePreview(file).catch(() => undefined) ?? new Blob();
  const { parts, found } = await stripLocation(new Uint8Array(await file.arrayBuffer()));
  const query = new URLSearchParams({ name: file.name, preview: String(preview.size), progress: '' });
  const answer = await transfer(`?${query}`, new Blob([preview, ...parts]), options);
  const { id, name } = JSON.parse(await answer.text());
  if (found || name !== file.name) uploadChanges.set(id, { locationRemoved: found, renamed: name !== file.name });
  return id;
}

/**
 * Downloads the file of a message. The node chooses the type of the Blob, so that it cannot run scripts.
 * @param {string} conversation
 * @param {string} messageId
 * @param {TransferOptions & {preview?: boolean}} options
 */
export const download = (conversation, messageId, options) =>
  transfer(`/${encodeURIComponent(conversation)}/${messageId}${options.preview ? '?preview' : ''}`, null, options);

/**
 * Returns a small JPEG of a large image, or undefined if the file needs none.
 * @param {File} file
 */
async function makePreview(file) {
  if (file.size <= PREVIEW_FROM_BYTES) return undefined;
  const image = await createImageBitmap(file);
  for (let side = MAX_PREVIEW_SIDE; ; side *= 0.75) {
    const scale = Math.min(1, side / image.width, side / image.height);
    const canvas = new OffscreenCanvas(Math.ceil(image.width * scale), Math.ceil(image.height * scale));
    const context = canvas.getContext('2d');
    context.fillStyle = '#fff'; // JPEG has no transparency
    context.fillRect(0, 0, canvas.width, canvas.height);
    context.drawImage(image, 0, 0, canvas.width, canvas.height);
    const preview = await canvas.convertToBlob({ type: 'image/jpeg', quality: 0.8 });
    if (preview.size <= MAX_PREVIEW_BYTES) return preview;
  }
}

/**
 * @param {string} path
 * @param {Blob | null} body null for a download
 * @param {TransferOptions} options
 * @returns {Promise<Blob>}
 */
function transfer(path, body, options) {
  let fullDisks = 0;
  return withFailover(async origin => {
    const url = new URL(`${origin}/files${path}`);
    if (cluster.alone) url.searchParams.set('stale', '');
    const { status, response } = await request(url.href, body, options);
    if (options.signal?.aborted) throw new Refusal({ message: 'you have canceled it' });
    if (status === 413) throw new Refusal({ message: 'a proxy refuses files of this size' });
    if (status >= 200 && status < 300 && status !== STILL_COPYING) return response;
    if (!response) throw new TransientError({ message: 'the node does not answer' });
    const result = parseAnswer(await response.text());
    if (status === STILL_COPYING && result.id) return response;
    const othersMayHaveSpace = result.reason === 'DISK_FULL' && ++fullDisks < allNodes().length;
    throw othersMayHaveSpace ? new TransientError(result) : toError(result);
  }, { withoutMajority: body ? 'wait' : 'read' });
}

/**
 * Uses XMLHttpRequest, because fetch does not report the progress of an upload.
 * @param {string} url
 * @param {Blob | null} body
 * @param {TransferOptions} options
 */
async function request(url, body, { onProgress, signal }) {
  const xhr = new XMLHttpRequest();
  if (signal?.aborted) return xhr;
  const abort = () => xhr.abort();
  let stallTimer = setTimeout(abort, STALL_MS);
  xhr.open(body ? 'POST' : 'GET', url);
  xhr.setRequestHeader('Authorization', login.authorization || basicAuth(login.user, ''));
  xhr.responseType = 'blob';
  const restartTimer = () => {
    clearTimeout(stallTimer);
    stallTimer = setTimeout(abort, STALL_MS);
  };
  xhr.addEventListener('progress', restartTimer);
  if (body) xhr.upload.addEventListener('progress', restartTimer);
  (body ? xhr.upload : xhr).addEventListener('progress', event => onProgress(/** @type {ProgressEvent} */ (event)));
  signal?.addEventListener('abort', abort);
  await new Promise(resolve => {
    xhr.onloadend = resolve;
    xhr.send(body);
  });
  clearTimeout(stallTimer);
  return xhr;
}
