import { stripLocation } from '../page/lib/exif.js';
import { equal, listFiles, ok, readBytes, test } from './testing.js';

/** @param {Uint8Array} bytes */
function stripped(bytes) {
  const shifted = Uint8Array.of(0, ...bytes).subarray(1); // a copy that does not begin where its buffer does
  return Uint8Array.from(stripLocation(shifted).flatMap(part => [...part]));
}

for (const file of await listFiles('internal/photo/testdata', /^place\./)) {
  const name = file.split('/').at(-1);
  const image = await readBytes(file);

  test(`${name} gives the same bytes as in Go`, async () => {
    const want = await readBytes(file.replace('place.', 'without.'));
    equal(stripped(image), want);
    equal(stripped(want), want, 'an image without a location has changed');
  });

  test(`${name} in an archive stays as it is`, () => {
    const archive = Uint8Array.of(...new TextEncoder().encode('PK'), ...image);
    equal(stripped(archive), archive);
  });

  test(`${name} may be cut off anywhere`, () => {
    for (let length = 0; length < image.length; length++) stripLocation(image.slice(0, length));
  });
}

// In quadratic time, each of these would exceed the time limit of a test.
test('hostile files take linear time', () => {
  const size = 4 << 20;
  for (const text of [
    'II*\0'.repeat(size / 4), // each four bytes begin a directory with 10,825 entries
    `II*\0${'<rdf:RDF'.repeat(size / 8)}`,
    `II*\0<rdf:RDF${'a'.repeat(size)}</rdf:RDF>`,
  ]) {
    const bytes = new TextEncoder().encode(text);
    ok(new TextDecoder().decode(stripLocation(bytes)[0]) === text, 'the file has changed');
  }
});
