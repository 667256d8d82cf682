// A stand-in for the cluster, for the tests of api/ and model/.

import { login } from '../web/api/cluster.js';

login.user = 'Mara';

/** The calls so far, oldest first: {method, request}. */
export const calls = [];

/**
 * Answers the web client's calls from now on. A handler gets the request, and returns or resolves to the answer. To
 * refuse, it throws {class, reason}. A method without a handler answers {}.
 */
export function answerWith(handlers) {
  calls.length = 0;
  globalThis.fetch = async (url, { body }) => {
    const method = url.split('/').at(-1);
    const request = JSON.parse(body);
    calls.push({ method, request });
    try {
      return Response.json(await handlers[method]?.(request) ?? {});
    } catch (error) {
      return Response.json({ message: 'refused', ...error }, { status: 400 });
    }
  };
}

/** Returns the requests of one method. */
export const requestsOf = method => calls.filter(call => call.method === method).map(call => call.request);

/** Returns the nth ID. */
export const id = n => String(n + 10).padStart(13, '0');

/** Returns a message of Jonas in #ops. */
export const message = (n, fields = {}) =>
  ({ id: id(n), from: 'Jonas', to: '#ops', body: `line ${n}`, time: '2026-01-05T12:00:00Z', ...fields });

/** Returns a message that is about another one, such as a reaction. */
export const annotation = (n, kind, about, fields = {}) =>
  message(n, { kind, ...fields, attributes: { re: id(about), ...fields.attributes } });

/** Returns the messages with the numbers from first to last. */
export const messages = (first, last) => Array.from({ length: last - first + 1 }, (_, i) => message(first + i));

/** Waits until condition returns true. The test's time limit ends the wait. */
export async function until(condition) {
  while (!condition()) await new Promise(resolve => setTimeout(resolve, 5));
}
