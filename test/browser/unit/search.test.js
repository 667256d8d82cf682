import { foldText, ignoringAccents, searchWords, splitAtWords } from '../web/lib/search.js';
import { equal, ok, readJSON, test } from './testing.js';

test('texts fold as they do in the cluster', async () => {
  const { same, different } = await readJSON('internal/fold/testdata/texts.json');
  for (const row of same) equal(row.map(foldText), row.map(() => row[0]));
  equal(different.filter(([text, word]) => foldText(text).includes(foldText(word))), []);
});

test('filters and wildcards are not highlighted', () => {
  equal(searchWords('From: ann hostna* «\u00a0No route\u00a0» ‘can’t go’ in:ops * after: x'),
    ['hostna', 'no route', "can't go", '*', 'after:', 'x']);
});

test('a match is marked as it was written', () => {
  const mark = (text, query) => splitAtWords(text, searchWords(query)).map((p, i) => i % 2 ? `<${p}>` : p).join('');
  equal(mark('😀 ﬁx Zu\u0308rich, Straße', 'zurich strasse'), '😀 ﬁx <Zu\u0308rich>, <Straße>');
  equal(mark('a *no*\u00a0\n route', '"no route"'), 'a *<no*\u00a0\n route>');
  equal(mark('cafe\u0301 db-21', 'café db db-2'), '<cafe\u0301> <db-2>1');
  equal(mark('Maß', 's'), 'Ma<ß><>');
  equal(mark('text', 'from:ann'), 'text');
});

test('a name is found without its accents', () => {
  ok(new RegExp(ignoringAccents('zurich-1')).test('#zürich-1'));
  ok(new RegExp(ignoringAccents('zürich')).test('#zurich'));
});
