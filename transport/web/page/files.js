// Images and files: what is done before they are sent, and how they are shown.

import { transfer } from './cluster.js';
import { $, button, capital, clean, icon, make, size } from './text.js';

const isImage = type => /^image\/(png|jpeg|gif|webp)$/.test(type);

/* Sending */

// stripLocation returns the parts of a file without its GPS location. It has the rules of internal/photo.
function stripLocation(bytes) {
  const start = letters(bytes.subarray(0, 12));
  if (/^(ÿØÿ|II\*\0|MM\0\*|RIFF....WEBP|....ftyp(hei|mif|avi))/s.test(start)) wipe(bytes);
  if (!start.startsWith('‰PNG')) return [bytes];
  const parts = [bytes.subarray(0, 8)], packed = /^....(...t(Raw profile type (exif|APP1|xmp)|[\w-]+:(G[Pp][Ss]|L\w+itude))|zTXtXML:|iTXtXML:com.adobe.xmp\0\x01)/s;
  for (let at = 8; at < bytes.length;) {
    const chunk = bytes.subarray(at, at += 12 + number(bytes, at, 4)), data = chunk.subarray(4, -4);
    if (data[0] !== 73 && wipe(data)) chunk.set([24, 16, 8, 0].map(bits => ~data.reduce(crc, -1) >> bits), chunk.length - 4); // 73 begins IDAT
    if (!packed.test(letters(chunk.subarray(0, 99)))) parts.push(chunk);
  }
  return parts;
}

const crc = (sum, byte) => [...Array(8)].reduce(c => c >>> 1 ^ (c & 1) * 0xedb88320, sum ^ byte);
const letters = bytes => new TextDecoder('latin1').decode(bytes);
const number = (bytes, at, n, little) => bytes.subarray(at, at + n)[little ? 'reduceRight' : 'reduce']((sum, byte) => sum * 256 + byte, 0);

function wipe(bytes) {
  const text = letters(bytes);
  let found;
  const fill = (value, at, n) => found = at + n > bytes.length || bytes.fill(value, at, at + n);
  for (const xmp of text.matchAll(/<rdf:RDF.*?<\/rdf:RDF>/gs)) {
    for (const place of xmp[0].matchAll(/<[\w-]+:(GPS\w+|L\w+itude)>[^<]*<\/[^>]*>|[\w-]{1,40}:(GPS\w+|L\w+itude)=("[^"]*"|'[^']*')/gi)) fill(32, xmp.index + place.index, place[0].length);
  }
  for (const { index } of text.matchAll(/II\*\0|MM\0\*/g)) {
    const read = (at, n) => number(bytes, index + at, n, text[index] === 'I');
    const entries = at => Array.from({ length: read(at, 2) > 200 ? 0 : read(at, 2) }, (_, i) => at + 2 + 12 * i);
    for (const gps of entries(read(4, 4)).filter(at => read(at, 2) === 0x8825).map(at => read(at + 8, 4))) {
      for (const at of gps >= 8 ? entries(gps) : []) {
        const n = '0112481124848'[read(at + 2, 2)] * read(at + 4, 4);
        if (n > 4) fill(0, index + read(at + 8, 4), n);
        fill(0, index + at - 2, 14); // the number of entries is before the first one
      }
    }
  }
  return found;
}

// previewOf returns a small copy of a large image.
async function previewOf(file) {
  const image = file.size > 200e3 && await createImageBitmap(file);
  for (let side = 960; image; side *= 0.75) {
    const scale = Math.min(1, side / image.width, side / image.height);
    const canvas = new OffscreenCanvas(image.width * scale, image.height * scale), pen = canvas.getContext('2d');
    pen.fillStyle = '#fff';
    pen.fillRect(0, 0, side, side);
    pen.drawImage(image, 0, 0, canvas.width, canvas.height);
    const preview = await canvas.convertToBlob({ type: 'image/jpeg', quality: 0.8 });
    if (preview.size <= 65536) return preview;
  }
}

// Files wait with their messages, also over a reload.
const waiting = new Map();
const shelf = use => new Promise(resolve => {
  const open = indexedDB.open('parley');
  open.onerror = () => resolve();
  open.onupgradeneeded = () => open.result.createObjectStore('files');
  open.onsuccess = () => {
    const request = use(open.result.transaction('files', 'readwrite').objectStore('files'));
    request.onsuccess = request.onerror = () => resolve(request.result);
    open.result.close();
  };
});

// hold keeps a file, and returns the fields of its message.
export function hold(file) {
  const held = String(Math.random());
  waiting.set(held, file);
  shelf(files => files.put(file, held));
  return { held, about: { 'file-name': file.name, 'file-size': file.size, 'file-type': file.type } };
}

export function release({ held }) {
  waiting.delete(held);
  if (held) shelf(files => files.delete(held));
}

const heldBy = async ({ held }) => waiting.get(held) ?? shelf(files => files.get(held));

// upload returns the ID for a waiting message. Without the file, only the cluster knows whether it was sent.
export async function upload(entry, signal) {
  const file = await heldBy(entry), bytes = await file?.arrayBuffer().catch(() => {});
  if (!bytes) return 'gone';
  const preview = await previewOf(file).catch(() => {}) ?? new Blob(), view = showFile(entry), bar = make('progress', { ariaLabel: 'Sent so far' });
  const body = new Blob([preview, ...stripLocation(new Uint8Array(bytes))]), progress = ({ loaded, total }) => { bar.value = loaded / total || 0; };
  view.append(bar);
  const answer = await transfer(`?${new URLSearchParams({ name: file.name, preview: preview.size })}`, { body, signal, progress }).finally(() => bar.remove());
  const { id } = JSON.parse(await answer.text());
  views.set(id, view);
  return id;
}

/* Showing */

// image returns an img, unless a few bytes would need gigabytes of memory.
export const image = (blob, alt) => new Promise(resolve => {
  if (!isImage(blob?.type)) return resolve('');
  const img = make('img', { alt, src: link(blob), onerror: () => resolve(''), onload: () => resolve(img.width * img.height < 65e6 ? img : '') });
  unused.register(img, img.src);
});
const link = URL.createObjectURL, unused = new FinalizationRegistry(URL.revokeObjectURL);

// Images load when they come near, one at a time: calls need the other connections.
let loading = Promise.resolve();
const near = new IntersectionObserver(changes => changes.reverse().forEach(({ isIntersecting, target }) => {
  if (!isIntersecting) return;
  near.unobserve(target);
  loading = loading.then(target.load);
}), { root: $('.log'), rootMargin: '600px' });

const views = new Map(); // rows are drawn again and again

// showFile returns the file of a message.
export function showFile(message, conversation) {
  const { held, about = message.attributes ?? {} } = message, key = held ?? message.id;
  if (!about['file-name']) return;
  if (views.has(key)) return views.get(key);
  const { 'file-name': name, 'file-type': type, 'file-size': bytes } = about, facts = `${size(bytes)} · ${type || 'file'}`, note = make('small', {}, facts);
  const get = async (query = '') => {
    const progress = ({ loaded }) => { note.textContent = `${size(loaded)} of ${facts}`; };
    try {
      const blob = await transfer(`/${encodeURIComponent(conversation)}/${key}${query}`, { progress });
      note.textContent = facts;
      return blob;
    } catch ({ message }) {
      note.textContent = `${capital(message)}.`;
    }
  };
  const view = button(make('span', {}, make('bdi', {}, name), ' ', note), async () => held || open(await get(), name), 'file');
  const add = async blob => view.prepend(await image(await blob, '')), own = views.get(about.file)?.querySelector('img');
  view.load = () => add(get(about['file-preview'] && '?preview'));
  if (held) add(heldBy(message));
  else if (own) view.prepend(own);
  else if (about['file-preview'] || isImage(type) && bytes < 10e6) near.observe(view);
  while (views.size > 200) views.delete(views.keys().next().value);
  views.set(key, view);
  return view;
}

// open shows a file in full, or saves it. The node has chosen the type.
async function open(blob, name) {
  if (!blob) return;
  const src = link(blob), save = make('a', { href: src, download: name }, 'Save');
  const content = blob.type === 'video/mp4' ? make('video', { src, controls: true })
    : blob.type.startsWith('text/plain') && blob.size < 1e6 ? make('pre', { tabIndex: 0 }, clean(await blob.text())) : await image(blob, name);
  unused.register(save, src);
  if (!content) return save.click();
  const close = () => full.close(), full = make('dialog', { className: 'full', ariaLabel: name, onclose: () => full.remove(), onclick: ({ target }) => target === full && close() },
    make('p', {}, make('b', {}, name), save, Object.assign(button(icon('close'), close, 'icon'), { ariaLabel: 'Close', autofocus: true })), content);
  document.body.append(full);
  full.showModal();
}
