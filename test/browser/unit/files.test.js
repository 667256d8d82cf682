import { upload } from '../web/api/files.js';
import { answerWith } from './node.js';
import { equal, test } from './testing.js';

/** The stall timers that have been started so far. */
let stallTimers = 0;
const realSetTimeout = setTimeout;

/** Answers each upload with status 202, three newlines and the next of the results. */
function answerUploadsWith(...results) {
  answerWith({});
  stallTimers = 0;
  globalThis.setTimeout = (run, ms, ...args) => {
    if (ms === 20_000) stallTimers++;
    return realSetTimeout(run, ms, ...args);
  };
  globalThis.XMLHttpRequest = class extends EventTarget {
    upload = new EventTarget();
    open(_, url) { this.asked = new URL(url).searchParams.has('progress'); }
    setRequestHeader() {}
    send() {
      for (let newlines = 0; this.asked && newlines < 3; newlines++) this.dispatchEvent(new ProgressEvent('progress'));
      this.status = 202;
      this.response = new Blob(['\n\n\n', JSON.stringify(results.shift())]);
      this.onloadend();
    }
  };
}

const uploadNote = () => upload(new File(['text'], 'note.txt'), { onProgress() {} });

test('an upload waits anew whenever the node says that it still copies', async () => {
  answerUploadsWith({ id: 'stored' });
  equal(await uploadNote(), 'stored');
  equal(stallTimers, 4);
});

test('an upload that fails after status 202 is repeated', async () => {
  answerUploadsWith({ class: 'NO_QUORUM', message: 'no majority' }, { id: 'second' });
  equal(await uploadNote(), 'second');
});

test('a refusal after status 202 is no success', async () => {
  answerUploadsWith({ class: 'BODY_TOO_LARGE', message: 'too large' });
  equal(await uploadNote().catch(error => error.class), 'BODY_TOO_LARGE');
});
