// Transport: limits how many short calls run at once.

import { now } from "./clock.mjs";
import { KevaError } from "./errors.mjs";

/** @import { Attempt } from "./attempt.mjs" */
/** @import { Call } from "./call.mjs" */

const TIMER_MS_MAX = 2 ** 31 - 1; // A longer timer fires at once.
const CALLS_AT_ONCE_MAX = 20; // Further calls of a client queue, except those of locks, waits and watches.
const BUSY_MS = 1000; // Under load, the answers of a burst can be this far apart.

/** Admits the short calls of a client in their order. */
export class CallQueue {
  /** @type {Set<() => boolean>} */ waiting = new Set();
  oldest = this.waiting.values(); // A new iterator would have to pass all deleted entries.
  running = 0;
  answeredAt = -Infinity; // When a node last gave one of these calls its final answer.

  /** @param {Call} call @param {(deadline: number) => Promise<Attempt>} work */
  async run(call, work) {
    const queuedAt = now();
    if (this.running < CALLS_AT_ONCE_MAX) {
      this.running += 1;
    } else if (!(await this.waitForTurn(call, queuedAt))) {
      throw new KevaError(new Map([["the client", "the time ran out behind its earlier calls"]]), 0, false);
    }
    try {
      return await work(this.deadline(call, queuedAt));
    } finally {
      this.passTurn();
    }
  }

  /**
   * When a queued call times out. An answer to a call ahead is progress, and restarts the client's timeout.
   * @param {Call} call @param {number} queuedAt
   */
  deadline(call, queuedAt) {
    if (call.hasOwnTimeout) {
      return queuedAt + call.timeoutMs;
    }
    return Math.max(queuedAt, this.answeredAt) + call.timeoutMs;
  }

  /**
   * Waits until the call is admitted. Returns false if it times out first.
   * @param {Call} call @param {number} queuedAt @returns {Promise<boolean>}
   */
  waitForTurn(call, queuedAt) {
    const leftMs = () => (call.timeoutMs > 0 ? this.deadline(call, queuedAt) - now() : Infinity);
    return new Promise((resolve) => {
      /** @type {NodeJS.Timeout | undefined} */
      let timer;
      const end = () => {
        const isAdmitted = leftMs() > 0;
        clearTimeout(timer);
        this.waiting.delete(end);
        resolve(isAdmitted);
        return isAdmitted;
      };
      const expireWhenDue = () => {
        const delayMs = Math.min(leftMs(), TIMER_MS_MAX);
        if (delayMs > 0) {
          timer = setTimeout(expireWhenDue, delayMs);
        } else {
          end();
        }
      };
      this.waiting.add(end);
      expireWhenDue();
    });
  }

  /** Whether a burst of calls is getting answers. Further attempts would then only add to the load. */
  isBusy() {
    return this.running > CALLS_AT_ONCE_MAX / 2 && now() < this.answeredAt + BUSY_MS;
  }

  passTurn() {
    while (this.waiting.size > 0) {
      const admit = this.oldest.next().value;
      if (admit?.()) {
        return;
      }
    }
    this.oldest = this.waiting.values(); // An unused iterator keeps the set's earlier tables in memory.
    this.running -= 1;
  }
}
