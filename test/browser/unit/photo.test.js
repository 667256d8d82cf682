import { stripLocation } from '../web/lib/photo.js';
import { equal, listFiles, ok, readBytes, test } from './testing.js';

/** @param {Uint8Array} bytes */
async function strip(bytes) {
  const shifted = Uint8Array.of(0, ...bytes).subarray(1); // a copy that does not begin where its buffer does
  const { parts, found } = await stripLocation(shifted);
  return { bytes: Uint8Array.from(parts.flatMap(part => [...part])), found };
}

for (const file of await listFiles('cmd/parley/cli/internal/photo/testdata', /^place\./)) {
  const name = file.split('/').at(-1);
  const image = await readBytes(file);

  test(`${name} gives the same bytes as in Go`, async () => {
    equal(await strip(image), { bytes: await readBytes(file.replace('place.', 'without.')), found: true });
  });

  test(`${name} in an archive stays as it is`, async () => {
    const archive = Uint8Array.of(...new TextEncoder().encode('PK'), ...image);
    equal(await strip(archive), { bytes: archive, found: false });
  });

  test(`${name} may be cut off anywhere`, async () => {
    // Decompressing takes several turns of the event loop, so the lengths are tried side by side.
    await Promise.all(Array.from(image, (_, length) => stripLocation(image.slice(0, length))));
  });
}

for (const file of await listFiles('cmd/parley/cli/internal/photo/testdata', /^(without|unplaced)\./)) {
  test(`${file.split('/').at(-1)} stays as it is`, async () => {
    const bytes = await readBytes(file);
    equal(await strip(bytes), { bytes, found: false });
  });
}

test('a location is found at the end of a long video', async () => {
  const video = await readBytes('cmd/parley/cli/internal/photo/testdata/place.mov');
  const bytes = new Uint8Array(65 << 20);
  bytes.set(video.subarray(0, 12));
  bytes.set(video, bytes.length - video.length);
  const { parts } = await stripLocation(bytes);
  equal(parts[0].slice(-video.length), await readBytes('cmd/parley/cli/internal/photo/testdata/without.mov'));
});

// In quadratic time, each of these would exceed the time limit of a test.
test('hostile files take linear time', async () => {
  const size = 4 << 20;
  for (const text of [
    'II*\0'.repeat(size / 4), // each four bytes begin a directory with 10,825 entries
    `II*\0${'<rdf:RDF'.repeat(size / 8)}`,
    `II*\0<rdf:RDF${'a'.repeat(size)}</rdf:RDF>`,
  ]) {
    const { parts } = await stripLocation(new TextEncoder().encode(text));
    ok(new TextDecoder().decode(parts[0]) === text, 'the file has changed');
  }
});
