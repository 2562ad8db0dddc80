// The errors that the client throws, and the warning about a failure that lasts.

import { now } from "./clock.mjs";

const LASTING_MS = 10_000; // A watch or a waiter that fails for this time gives a warning.

/**
 * A call has failed: the cluster refused it, or no node answered in time. `status` is the HTTP status, or 0
 * without an answer. `code` is the name of the error, or empty. If `maybeApplied` is true, the write may have
 * taken effect despite the error. After a timeout, the message has the last error of each node, and `status`
 * is that of the last attempt.
 *
 * `postMessage` drops these fields, so a worker thread must send `maybeApplied` separately.
 */
export class KevaError extends Error {
  /** @param {Map<string, string>} errors @param {number} status @param {boolean} maybeApplied */
  constructor(errors, status, maybeApplied, code = "") {
    super([...errors].map(([node, error]) => `${node}: ${error}`).join("; "));
    this.status = status;
    this.maybeApplied = maybeApplied;
    this.code = code;
  }
}

/** Another client still holds the lock at the end of the wait. */
export class LockTimeout extends KevaError {}

// A stack trace takes the name from the prototype, before the constructor could set it.
Object.assign(KevaError.prototype, { name: "KevaError" });
Object.assign(LockTimeout.prototype, { name: "LockTimeout" });

/** The last error of a watch or a wait that keeps retrying. It warns once, if the failure lasts. */
export class Trouble {
  /** @type {Error | undefined} */ error;
  /** @type {number | undefined} */ warnAt;

  /** @param {string} subject */
  constructor(subject) {
    this.subject = subject;
  }

  clear() {
    this.error = undefined;
    this.warnAt = undefined;
  }

  /** @param {Error} error */
  note(error) {
    this.error = error;
    if (this.warnAt === undefined) {
      this.warnAt = now() + LASTING_MS;
    } else if (now() >= this.warnAt) {
      this.warnAt = Infinity;
      warn(`${this.subject} fails, and keeps trying: ${error.message}`);
    }
  }
}

/** @param {string} message */
export function warn(message) {
  process.emitWarning(message, "KevaWarning");
}

/** @param {string} method @param {object} unknown The options that the method has not taken. */
export function refuseUnknown(method, unknown) {
  const [name] = Object.keys(unknown);
  if (name !== undefined) {
    throw new TypeError(`${method}() has no option "${name}"; see keva help clients`);
  }
}
