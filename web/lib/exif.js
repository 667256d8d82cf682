// Blanks the GPS location in Exif, XMP and the tags of videos. It is a copy of Go's package photo, whose comments
// describe the formats.

/** The name of an XMP property with location data. Older drones omit the "GPS" prefix. */
export const locationProperty = /(?<![\w-])[\w-]+:(?:GPS\w+|L\w+itude)/.source;
const xmpLocation = new RegExp(`<${locationProperty}>[^<]*</[^>]*>|${locationProperty}=(?:"[^"]*"|'[^']*')`, 'gi');
/** A video can be longer than the longest string. So it is searched in windows, which overlap by this many bytes. */
const windowStep = 32 << 20;

/**
 * wipeLocation blanks all location data in place, and reports whether it found any. It scans the raw bytes rather than
 * parsing the container, because a file can hold several images and videos, and each format nests them differently.
 * @param {Uint8Array} bytes
 */
export function wipeLocation(bytes) {
  let found = false;
  for (let at = 0; at < bytes.length; at += windowStep) {
    const rest = bytes.subarray(at);
    const text = bytesToText(rest.subarray(0, 2 * windowStep));
    if ([wipeXMP(rest, text), wipeExif(rest, text), wipeVideo(rest, text)].includes(true)) found = true;
  }
  return found;
}

/**
 * wipeXMP overwrites location properties with spaces, and reports whether there were any.
 * @param {Uint8Array} bytes
 * @param {string} text the start of the bytes, as text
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

const boxHeaderSize = 8; // its size and its type
const maxTagSize = 1024; // any four bytes occur in compressed video by chance, but hardly ever after so small a number
// From its type on: a box that holds only a location, or a text value that is a location in ISO 6709.
const locationBox = /\xa9xyz|@xyz|loci|data\0\0\0\x01.{4}[+-]\d[\d.]*[+-]\d/gs;

/**
 * wipeVideo blanks the location tags of MP4 and QuickTime videos, and reports whether there were any.
 * @param {Uint8Array} bytes
 * @param {string} text the start of the bytes, as text
 */
function wipeVideo(bytes, text) {
  let found = false;
  for (const { 0: match, index = 0 } of text.matchAll(locationBox)) {
    const start = index - 4 - (match.startsWith('data') ? boxHeaderSize : 0); // a value goes with the tag around it
    const size = start < 0 ? 0 : viewOf(bytes).getUint32(start);
    if (size <= boxHeaderSize || size > maxTagSize || start + size > bytes.length) continue;
    bytes.set(new TextEncoder().encode('free'), start + 4); // a box that readers skip
    bytes.fill(0, start + boxHeaderSize, start + size);
    found = true;
  }
  return found;
}

/**
 * wipeExif empties the GPS directories of all Exif data, and reports whether there were any.
 * @param {Uint8Array} bytes
 * @param {string} text the start of the bytes, as text
 */
function wipeExif(bytes, text) {
  let found = false;
  for (const { 0: magic, index } of text.matchAll(/II\*\0|MM\0\*/g)) {
    const tiff = new Tiff(bytes.subarray(index), magic.startsWith('II'));
    if (tiff.wipe()) found = true;
  }
  return found;
}

const tagGPS = 0x8825;
const tagGPSVersion = 0;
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
      if (this.short(pointer) !== tagGPS || gps < tiffHeaderSize) continue;
      const entries = this.entries(gps);
      // A camera without a position still writes the directory, with only its version.
      if (entries.every(entry => this.short(entry) === tagGPSVersion)) continue;
      for (const entry of entries) {
        const size = valueSizes[this.short(entry + 2) % valueSizes.length] * this.long(entry + 4);
        if (size > 4) this.clear(this.long(entry + 8), size);
        this.clear(entry, entrySize);
      }
      this.clear(gps, 2);
      found = true;
    }
    return found;
  }
}

/** @param {Uint8Array} bytes */
export const viewOf = bytes => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);

/**
 * bytesToText returns one character for each byte, so that ASCII can be searched for.
 * @param {Uint8Array} bytes
 */
export const bytesToText = bytes => new TextDecoder('latin1').decode(bytes);
