// The errors of calls: those that are final, and those that are worth a retry.

/** A Refusal is a final answer: a retry would be refused again. Its message is for people. */
export class Refusal extends Error {
  /** @param {CallError} error */
  constructor(error) {
    super(error.message);
    /** The group of causes, such as PERMISSION_DENIED. docs/reasons.md lists classes and reasons. */
    this.class = error.class ?? '';
    /** The exact cause, such as DISK_FULL. */
    this.reason = error.reason ?? '';
  }
}

/** A TransientError is a node's reply that it has no answer. A retry, there or elsewhere, can succeed. */
export class TransientError extends Error {
  /** @param {CallError} error */
  constructor(error) {
    super(error.message);
    this.class = error.class ?? '';
    /** The command certainly had no effect. */
    this.notApplied = error.applied === 'no';
  }
}

const TRANSIENT_CLASSES = ['NOT_LEADER', 'NO_QUORUM', 'SHUTTING_DOWN', 'INTERRUPTED', 'OVERLOADED', 'OUT_OF_ORDER'];

/** @param {CallError} error */
export function toError(error) {
  // Each retry of credentials that a node cannot confirm would count as a failed login.
  const isFinal = error.class && !TRANSIENT_CLASSES.includes(error.class) || error.reason === 'CREDENTIALS_UNCONFIRMED';
  return isFinal ? new Refusal(error) : new TransientError(error);
}

/**
 * Returns error if it is a Refusal, and otherwise throws it.
 * @param {unknown} error
 */
export function asRefusal(error) {
  if (error instanceof Refusal) return error;
  throw error;
}
