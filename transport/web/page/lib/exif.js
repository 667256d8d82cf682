// Strips the GPS location from images, with the same results as Go's internal/photo. It changes nothing else, so an
// image keeps its quality and orientation.

// The starts of JPEG, TIFF, WebP, HEIF and AVIF files. They have no checksums.
const imageMagic = /^(?:\xff\xd8\xff|II\*\0|MM\0\*|RIFF.{4}WEBP|.{4}ftyp(?:hei|mif|avi))/s;
const pngMagic = '\x89PNG\r\n\x1a\n';
const tiffMagic = /II\*\0|MM\0\*/g;

// The name of an XMP property with location data. Older drones omit the "GPS" prefix.
const field = /(?<![\w-])[\w-]+:(?:GPS\w+|L\w+itude)/.source;
const xmpLocation = new RegExp(`<${field}>[^<]*</[^>]*>|${field}=(?:"[^"]*"|'[^']*')`, 'gi');

// The PNG text chunks whose location cannot be blanked in place, because they are compressed or in ImageMagick's
// formats. They are dropped.
const packedChunks = [
  /^...tRaw profile type (?:exif|APP1|xmp)|^zTXtXML:|^iTXtXML:com.adobe.xmp\0\x01/,
  /^...t[\w-]+:(?:GPS\w|L\w+itude)/i,
];

/**
 * stripLocation removes the GPS data from an image's Exif and XMP metadata. It may change bytes in place.
 * @param {Uint8Array} bytes any file; if it is not an image, it stays as it is
 * @returns {Uint8Array[]} the parts of the resulting file
 */
export function stripLocation(bytes) {
  const start = String.fromCharCode(...bytes.subarray(0, 12));
  if (start.startsWith(pngMagic)) return stripPNG(bytes);
  if (imageMagic.test(start)) wipe(bytes);
  return [bytes];
}

const chunkOverhead = 12; // a chunk has its length, type, data and checksum
const chunkHead = 99; // enough for the type and the keyword of a text chunk

/** @param {Uint8Array} bytes */
function stripPNG(bytes) {
  const view = viewOf(bytes);
  const parts = [bytes.subarray(0, pngMagic.length)];
  let at = pngMagic.length;
  while (at + chunkOverhead <= bytes.length) {
    const end = Math.min(at + chunkOverhead + view.getUint32(at), bytes.length);
    const chunk = bytes.subarray(at + 4, end - 4); // the type and the data
    const isPixels = toText(chunk.subarray(0, 1)) === 'I'; // IDAT
    if (!isPixels && wipe(chunk)) view.setUint32(end - 4, crc32(chunk));
    const head = toText(chunk.subarray(0, chunkHead));
    if (!packedChunks.some(pattern => pattern.test(head))) parts.push(bytes.subarray(at, end));
    at = end;
  }
  return [...parts, bytes.subarray(at)];
}

/**
 * wipe blanks all location data, and reports whether it found any. It scans the raw bytes rather than parsing the
 * container, because a file can hold several images and each format nests them differently.
 * @param {Uint8Array} bytes
 */
function wipe(bytes) {
  const text = toText(bytes);
  let found = wipeXMP(bytes, text);
  for (const { 0: magic, index } of text.matchAll(tiffMagic)) {
    const tiff = new Tiff(bytes.subarray(index), magic.startsWith('II'));
    if (tiff.wipe()) found = true;
  }
  return found;
}

/**
 * wipeXMP overwrites location properties with spaces, and reports whether there were any.
 * @param {Uint8Array} bytes
 * @param {string} text the same bytes as text
 */
function wipeXMP(bytes, text) {
  const space = 0x20;
  let found = false;
  let end = 0;
  for (;;) {
    const start = text.indexOf('<rdf:RDF', end);
    end = text.indexOf('</rdf:RDF>', start);
    if (start < 0 || end < 0) return found;
    for (const { 0: location, index = 0 } of text.slice(start, end).matchAll(xmpLocation)) {
      bytes.fill(space, start + index, start + index + location.length);
      found = true;
    }
  }
}

const tagGPS = 0x8825;
const tiffHeaderSize = 8;
const entrySize = 12; // an entry has its tag, type, count, and the value or its offset
const valueSizes = [0, 1, 1, 2, 4, 8, 1, 1, 2, 4, 8, 4, 8, 0, 0, 0]; // by type
// Larger directories are ignored. Pixels can look like the start of Exif, and many huge directories would take hours.
const maxEntries = 200;

/** Tiff is the structure that Exif uses. Beyond its end, reads return 0 and writes do nothing. */
class Tiff {
  /**
   * @param {Uint8Array} bytes
   * @param {boolean} littleEndian
   */
  constructor(bytes, littleEndian) {
    this.bytes = bytes;
    this.view = viewOf(bytes);
    this.littleEndian = littleEndian;
  }

  /** @param {number} at */
  short(at) {
    return at + 2 > this.bytes.length ? 0 : this.view.getUint16(at, this.littleEndian);
  }

  /** @param {number} at */
  long(at) {
    return at + 4 > this.bytes.length ? 0 : this.view.getUint32(at, this.littleEndian);
  }

  /**
   * @param {number} at
   * @param {number} size
   */
  clear(at, size) {
    if (at + size <= this.bytes.length) this.bytes.fill(0, at, at + size);
  }

  /**
   * entries returns the offsets of the entries of an image file directory (IFD).
   * @param {number} directory
   */
  entries(directory) {
    const length = this.short(directory);
    return length > maxEntries ? [] : Array.from({ length }, (_, i) => directory + 2 + entrySize * i);
  }

  /** wipe empties the GPS directory and zeroes its values. It reports whether there were any. */
  wipe() {
    let found = false;
    for (const pointer of this.entries(this.long(4))) {
      const gps = this.long(pointer + 8);
      if (this.short(pointer) !== tagGPS || gps < tiffHeaderSize || this.short(gps) > maxEntries) continue;
      for (const entry of this.entries(gps)) {
        const size = valueSizes[this.short(entry + 2) % valueSizes.length] * this.long(entry + 4);
        if (size > 4) this.clear(this.long(entry + 8), size);
        this.clear(entry, entrySize);
        found = true;
      }
      this.clear(gps, 2);
    }
    return found;
  }
}

/** @param {Uint8Array} bytes */
const viewOf = bytes => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);

/**
 * toText returns one character for each byte, so that ASCII can be searched for.
 * @param {Uint8Array} bytes
 */
const toText = bytes => new TextDecoder('latin1').decode(bytes);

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
