import { toMarkdown } from '../web/lib/export.js';
import { equal, listFiles, readJSON, readText, test } from './testing.js';

for (const file of await listFiles('internal/transcript/testdata', /\.json$/)) {
  test(`${file.split('/').at(-1)} gives the same document as in Go`, async () => {
    const { title, messages } = await readJSON(file);
    equal(toMarkdown(title, messages), await readText(file.replace(/json$/, 'txt')));
    equal(messages, (await readJSON(file)).messages, 'the messages have changed');
  });
}
