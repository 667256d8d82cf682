// Strips the GPS location from photos and videos, with the same results as Go's package photo. It changes nothing
// else, so an image keeps its quality and orientation.

import { bytesToText, locationProperty, viewOf, wipeLocation } from './exif.js';

// The starts of JPEG, TIFF, WebP and ISO base media files (HEIF, AVIF, MP4, QuickTime). They have no checksums.
const mediaMagic = /^(?:\xff\xd8\xff|II\*\0|MM\0\*|RIFF.{4}WEBP|\0\0.{2}ftyp)/s;
const pngMagic = '\x89PNG\r\n\x1a\n';

/**
 * stripLocation removes the GPS location from a file's metadata. It may change bytes in place.
 * @param {Uint8Array} bytes any file; without a location, it stays as it is
 * @returns {Promise<{parts: Uint8Array[], found: boolean}>} the resulting file, and whether it had a location
 */
export async function stripLocation(bytes) {
  const start = String.fromCharCode(...bytes.subarray(0, 12));
  if (start.startsWith(pngMagic)) return stripPNG(bytes);
  return { parts: [bytes], found: mediaMagic.test(start) && wipeLocation(bytes) };
}

const chunkOverhead = 12; // a chunk's length, type and checksum
const maxInflated = 32 << 20; // bytes of metadata that are decompressed for one file
const xmpKeyword = 'XML:com.adobe.xmp';
const rawProfileKeyword = 'Raw profile type '; // ImageMagick and GIMP add "exif", "APP1" or "xmp"
const locationKeyword = new RegExp(`^${locationProperty}$`, 'i');
const noChunk = new Uint8Array();

/** @typedef {{bytes: number}} Budget what is left of maxInflated */

/** @param {Uint8Array} bytes */
async function stripPNG(bytes) {
  const parts = [bytes.subarray(0, pngMagic.length)];
  const budget = { bytes: maxInflated };
  let rest = bytes.subarray(pngMagic.length);
  let found = false;
  while (rest.length >= chunkOverhead) {
    const size = chunkOverhead + viewOf(rest).getUint32(0);
    if (size > rest.length) break;
    const replacement = await stripChunk(bytesToText(rest.subarray(4, 8)), rest.subarray(8, size - 4), budget);
    if (replacement) found = true;
    parts.push(replacement ?? rest.subarray(0, size));
    rest = rest.subarray(size);
  }
  // What is left is a chunk that was cut off, or something that was appended to the image.
  if (wipeLocation(rest)) found = true;
  return { parts: [...parts, rest], found };
}

/**
 * @param {string} type
 * @param {Uint8Array} data
 * @param {Budget} budget
 * @returns {Promise<Uint8Array | undefined>} what replaces the whole chunk, or undefined if it stays
 */
async function stripChunk(type, data, budget) {
  if (type === 'IDAT' || type === 'fdAT') return undefined; // pixels
  const keywordEnd = ['tEXt', 'zTXt', 'iTXt'].includes(type) ? data.indexOf(0) : -1;
  const keyword = keywordEnd < 0 ? '' : bytesToText(data.subarray(0, keywordEnd));
  if (locationKeyword.test(keyword)) return noChunk;
  if (keyword !== xmpKeyword && !keyword.startsWith(rawProfileKeyword)) {
    return wipeLocation(data) ? encodeChunk(type, data) : undefined;
  }

  const text = await readText(type, data.subarray(keywordEnd + 1), budget).catch(() => undefined);
  if (!text) return noChunk; // it may have a location that a more lenient reader finds
  // The replacement is not compressed, so that it is the same in Go and in every browser.
  const head = data.subarray(0, keywordEnd + 1);
  if (keyword !== xmpKeyword) return wipeRawProfile(text) ? encodeChunk('tEXt', head, text) : undefined;
  const emptyHeader = new Uint8Array(4); // not compressed, no method, no language, no translated keyword
  return wipeLocation(text) ? encodeChunk('iTXt', head, emptyHeader, text) : undefined;
}

/**
 * readText returns the text of a text chunk. It throws if the chunk is damaged, or exceeds the budget.
 * @param {string} type
 * @param {Uint8Array} afterKeyword
 * @param {Budget} budget
 */
async function readText(type, afterKeyword, budget) {
  if (type === 'tEXt') return afterKeyword;
  if (type === 'zTXt') return inflate(afterKeyword.subarray(1), budget); // after the compression method
  // An iTXt has a compression flag and method. Then come its language, translated keyword and text.
  const languageEnd = afterKeyword.indexOf(0, 2);
  const headerEnd = afterKeyword.indexOf(0, languageEnd + 1);
  if (languageEnd < 0 || headerEnd < 0) throw new Error('the chunk has no text');
  const text = afterKeyword.subarray(headerEnd + 1);
  return afterKeyword[0] === 0 ? text : inflate(text, budget);
}

/**
 * @param {Uint8Array} compressed
 * @param {Budget} budget
 */
async function inflate(compressed, budget) {
  const reader = new Blob([compressed]).stream().pipeThrough(new DecompressionStream('deflate')).getReader();
  const pieces = [];
  for (let piece; (piece = (await reader.read()).value);) {
    budget.bytes -= piece.length;
    if (budget.bytes < 0) throw new Error('too much metadata');
    pieces.push(piece);
  }
  return concatBytes(pieces);
}

/**
 * wipeRawProfile is wipeLocation for a raw profile: lines with its name and size, and then of hexadecimal digits.
 * @param {Uint8Array} bytes
 */
function wipeRawProfile(bytes) {
  const text = bytesToText(bytes);
  const headerSize = text.match(/^\n[^\n]*\n *\d+\n/)?.[0].length ?? 0;
  const offsets = Array.from(text.slice(headerSize).matchAll(/[0-9a-f]/gi), ({ index = 0 }) => headerSize + index);
  const profile = new Uint8Array(Math.floor(offsets.length / 2))
    .map((_, i) => parseInt(text[offsets[2 * i]] + text[offsets[2 * i + 1]], 16));
  if (!wipeLocation(profile)) return false;
  profile.forEach((byte, i) => {
    const digits = byte.toString(16).padStart(2, '0');
    bytes[offsets[2 * i]] = digits.charCodeAt(0);
    bytes[offsets[2 * i + 1]] = digits.charCodeAt(1);
  });
  return true;
}

/**
 * @param {string} type
 * @param {Uint8Array[]} data
 */
function encodeChunk(type, ...data) {
  const placeholder = new Uint8Array(4);
  const chunk = concatBytes([placeholder, new TextEncoder().encode(type), ...data, placeholder]);
  viewOf(chunk).setUint32(0, chunk.length - chunkOverhead);
  viewOf(chunk).setUint32(chunk.length - 4, crc32(chunk.subarray(4, -4)));
  return chunk;
}

/** @param {Uint8Array[]} pieces */
function concatBytes(pieces) {
  const whole = new Uint8Array(pieces.reduce((size, piece) => size + piece.length, 0));
  let at = 0;
  for (const piece of pieces) {
    whole.set(piece, at);
    at += piece.length;
  }
  return whole;
}

/**
 * crc32 returns the checksum of a PNG chunk (CRC-32, IEEE).
 * @param {Uint8Array} bytes
 */
function crc32(bytes) {
  const polynomial = 0xedb88320;
  let crc = ~0;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ polynomial : crc >>> 1;
  }
  return ~crc >>> 0;
}
