// Files in the log, and the viewer in which they open.

import { majorityRegained } from '../api/cluster.js';
import { asRefusal } from '../api/errors.js';
import { download, heldFile, uploadChanges } from '../api/files.js';
import { uploadProgressed } from '../api/outbox.js';
import { formatSize, sanitize, sentence } from '../lib/format.js';
import { $, button, iconButton, make, showDialog } from './dom.js';

/** Larger images and videos are downloaded only when the user opens them. */
const MAX_INLINE_BYTES = 10e6;
const MAX_TEXT_BYTES = 1e6;
/** A few bytes of an image can need gigabytes of memory. */
const MAX_PIXELS = 65e6;
const MAX_CACHED_VIEWS = 200;

/** @param {string} type */
const isImage = type => /^image\/(png|jpeg|gif|webp|avif)$/.test(type);
/** @param {string} type */
const isVideo = type => /^video\/(mp4|webm)$/.test(type);

/**
 * Rows are drawn again and again, but a file is loaded once. The key is the ID of a message. For the user's
 * own files, it is also that of the held file and of the upload.
 * @type {Map<string, HTMLElement>}
 */
const views = new Map();
/** @type {WeakMap<Element, () => Promise<void>>} what loads the image or video of a view */
const loaders = new WeakMap();
/** @type {IntersectionObserver} */
let nearWindow;
/** @type {FinalizationRegistry<string>} */
let objectURLs;

export function initFiles() {
  objectURLs = new FinalizationRegistry(URL.revokeObjectURL);
  // Images load when they come near, newest first and one at a time: calls need the other connections.
  let queue = Promise.resolve();
  nearWindow = new IntersectionObserver(changes => {
    for (const { target } of changes.filter(change => change.isIntersecting).reverse()) {
      nearWindow.unobserve(target);
      queue = queue.then(loaders.get(target));
    }
  }, { root: $('.log'), rootMargin: '600px' });
  uploadProgressed.listen(({ fileKey, fraction }) => {
    const bar = views.get(fileKey)?.querySelector('progress');
    if (bar) bar.value = fraction;
  });
}

/**
 * Returns a URL for a blob, which is valid as long as the element exists.
 * @param {HTMLElement} element
 * @param {Blob} blob
 */
function urlFor(element, blob) {
  const url = URL.createObjectURL(blob);
  objectURLs.register(element, url);
  return url;
}

/**
 * @param {Blob | undefined} blob
 * @returns {Promise<HTMLImageElement | undefined>} undefined if it is no image, or too large
 */
export async function loadImage(blob, alt = '') {
  if (!blob || !isImage(blob.type)) return undefined;
  const image = make('img', { alt });
  image.src = urlFor(image, blob);
  await new Promise(resolve => {
    image.onload = image.onerror = resolve;
  });
  const pixels = image.naturalWidth * image.naturalHeight;
  return pixels > 0 && pixels < MAX_PIXELS ? image : undefined;
}

/**
 * In the log, a tall screenshot shows its top, instead of being a sliver.
 * @param {HTMLImageElement} image
 */
function croppedIfTall(image) {
  image.classList.toggle('tall', image.naturalHeight > 3 * image.naturalWidth);
  return image;
}

/**
 * @param {Blob} blob
 * @param {Record<string, unknown>} [properties]
 */
function makeVideo(blob, properties) {
  const video = make('video', { controls: true, playsInline: true, ...properties });
  video.src = urlFor(video, blob);
  return video;
}

/**
 * Returns the file of a message, if it has one.
 * @param {string} conversation
 * @param {Draft & {id?: string}} message
 * @param {import('../api/outbox.js').OutboxEntry} [entry] if the message is in the outbox
 */
export function drawFile(conversation, { id, attributes = {} }, entry) {
  if (entry?.file) {
    const { file } = entry;
    const view = cached(file.key, () => drawHeldFile(file));
    $('progress', view).hidden = !entry.uploading;
    if (attributes.file) views.set(attributes.file, view);
    return view;
  }
  if (id && attributes['file-name']) return cached(id, () => drawStoredFile(conversation, id, attributes));
  return undefined;
}

/**
 * @param {string} key
 * @param {() => HTMLElement} draw
 */
function cached(key, draw) {
  const view = views.get(key) ?? draw();
  views.delete(key);
  views.set(key, view);
  while (views.size > MAX_CACHED_VIEWS) views.delete(views.keys().next().value);
  return view;
}

/**
 * @param {string | number} size
 * @param {string} type
 */
const describeFile = (size, type) => `${formatSize(size)} · ${type || 'file'}`;

/**
 * @param {string} name
 * @param {HTMLElement} note
 */
const drawCaption = (name, note) => make('span', {}, make('bdi', {}, name), ' ', note);

/** @param {{key: string, name: string, size: number, type: string}} file */
function drawHeldFile({ key, name, size, type }) {
  const view = make('div', { className: 'file' },
    drawCaption(name, make('small', {}, describeFile(size, type))),
    make('progress', { ariaLabel: 'Sent so far' }));
  heldFile(key).then(loadImage).then(image => image && view.prepend(croppedIfTall(image)));
  return view;
}

/**
 * Tells the sender how the file differs from the one that they chose.
 * @param {string} uploadId
 */
function drawChanges(uploadId) {
  const changes = uploadChanges.get(uploadId);
  return changes && make('small', { className: 'changes' },
    changes.locationRemoved && 'Sent without its GPS location. ',
    changes.renamed && 'Renamed, because its name was too long or could mislead.');
}

/**
 * @param {string} conversation
 * @param {string} id
 * @param {Attributes} attributes
 */
function drawStoredFile(conversation, id, attributes) {
  const { 'file-name': name, 'file-type': type = '', 'file-size': size } = attributes;
  const description = describeFile(size, type);
  const note = make('small', {}, description);

  /** @param {boolean} preview */
  const fetchFile = async preview => {
    try {
      const blob = await download(conversation, id, {
        preview,
        onProgress({ loaded }) {
          note.textContent = `${formatSize(loaded)} of ${description}`;
        },
      });
      note.textContent = description;
      return blob;
    } catch (error) {
      const { message, reason } = asRefusal(error);
      const isElsewhere = reason === 'FILE_NOT_ON_NODE';
      note.textContent = isElsewhere ? 'Not on this node. It needs one of the others.' : sentence(message);
      if (isElsewhere) majorityRegained.next().then(offerAgain);
      return undefined;
    }
  };
  const offerAgain = () => {
    note.textContent = description;
    if (loaders.has(view) && !view.querySelector('img, video')) nearWindow.observe(view);
  };

  const open = async () => openFile(await fetchFile(false), name);
  const opener = button(drawCaption(name, note), open, { className: 'file' });
  const view = make('div', {}, opener, drawChanges(attributes.file));
  const ownImage = views.get(attributes.file)?.querySelector('img');
  const fitsInline = Number(size) < MAX_INLINE_BYTES && (isImage(type) || isVideo(type));
  // A preview is a still image, so a GIF uses it only if the GIF itself is too large.
  const usesPreview = Boolean(attributes['file-preview']) && !(fitsInline && type === 'image/gif');
  if (ownImage) {
    opener.prepend(ownImage);
  } else if (fitsInline || usesPreview) {
    loaders.set(view, async () => {
      const blob = await fetchFile(usesPreview);
      const image = await loadImage(blob);
      if (image) opener.prepend(croppedIfTall(image));
      else if (blob && isVideo(blob.type)) view.prepend(makeVideo(blob, { tabIndex: -1, ariaLabel: name }));
    });
    nearWindow.observe(view);
  }
  return view;
}

/* The viewer */

/**
 * Shows a file in full if the browser can do that safely, and otherwise saves it.
 * @param {Blob | undefined} blob
 * @param {string} name
 */
async function openFile(blob, name) {
  if (!blob) return;
  const saveLink = make('a', { download: name }, 'Save');
  saveLink.href = urlFor(saveLink, blob);
  const content = await drawContent(blob, name);
  if (!content) return saveLink.click();
  const stage = make('div', { className: 'stage', tabIndex: 0, role: 'group', ariaLabel: name }, content);
  const zoomButton = content instanceof HTMLImageElement && makeZoomable(stage, content);
  const dialog = make('dialog', { className: 'full', ariaLabel: name });
  const closeButton = iconButton('close', 'Close', () => dialog.close(), { autofocus: true });
  dialog.append(make('p', {}, make('b', {}, name), zoomButton, saveLink, closeButton), stage);
  await showDialog(dialog);
}

/**
 * @param {Blob} blob
 * @param {string} name
 */
async function drawContent(blob, name) {
  if (isVideo(blob.type)) return makeVideo(blob);
  const isShortText = blob.type.startsWith('text/plain') && blob.size < MAX_TEXT_BYTES;
  return isShortText ? make('pre', {}, sanitize(await blob.text())) : loadImage(blob, name);
}

/**
 * An image opens as wide as the window allows, so a tall one scrolls. A click enlarges it around that point.
 * @param {HTMLElement} stage the element that scrolls
 * @param {HTMLImageElement} image
 * @returns {HTMLElement} a button that does the same
 */
function makeZoomable(stage, image) {
  /**
   * @param {number} x the point that stays in its place, in the window's coordinates
   * @param {number} y
   */
  const toggle = (x, y) => {
    const before = image.getBoundingClientRect();
    const zoomed = stage.classList.toggle('zoomed');
    image.style.width = zoomed ? `${Math.max(image.naturalWidth, 2 * before.width)}px` : '';
    zoomButton.textContent = zoomed ? 'Zoom out' : 'Zoom in';
    const after = image.getBoundingClientRect();
    stage.scrollLeft += after.left + (x - before.left) / before.width * after.width - x;
    stage.scrollTop += after.top + (y - before.top) / before.height * after.height - y;
  };
  const zoomButton = button('Zoom in', () => toggle(innerWidth / 2, innerHeight / 2), { className: 'zoom' });
  image.onclick = event => toggle(event.clientX, event.clientY);
  return zoomButton;
}
