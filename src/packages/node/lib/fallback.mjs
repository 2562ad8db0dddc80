// Chooses the keys with which a mapping starts during an outage, by the rules of "keva env".
//
// The current keys always win. While no majority answers, the highest revision decides between the stale reads
// from single nodes and the cache.

import { Keys } from "./cache.mjs";
import { now } from "./clock.mjs";
import { KevaError, Trouble, warn } from "./errors.mjs";
import { KEYS_PATH } from "./limits.mjs";
import { isRefusal } from "./reply.mjs";
import { Watch } from "./watch.mjs";

/** @import { Session } from "./session.mjs" */

// It is longer than a leader election, so that an election does not count as an outage.
export const FALLBACK_SECONDS = 2;
const DENIED = [401, 403];

/** Reads the keys that one node has. */
class StaleRead {
  /** @type {Keys | undefined} */ keys;
  controller = new AbortController();

  /** @param {Session} session @param {string} prefix @param {string} node */
  constructor(session, prefix, node) {
    this.prefix = prefix;
    this.trouble = new Trouble(node);
    this.trouble.warnAt = Infinity; // The mapping's own watch warns.
    this.watch = new Watch(session, KEYS_PATH, { prefix, consistency: "stale" }, 0, this.controller.signal);
    this.watch.call.onlyNode = node;
    this.watch.call.isBackground = true;
    this.watch.call.trouble = this.trouble;
    this.read().catch((error) => this.trouble.note(error));
  }

  /** Leaves `keys` undefined if the node is in the middle of a large change. */
  async read() {
    const values = new Map();
    for await (const event of this.watch.events()) {
      if (event.kind === "reset") {
        values.clear();
      } else if (event.kind === "put") {
        values.set(event.key.slice(this.prefix.length), event.value);
      } else if (event.kind === "sync") {
        this.keys = this.watch.marks.size > 0 ? undefined : new Keys(event.revision, values);
        return;
      }
    }
  }
}

/** The decision to start without the current keys. The mapping asks it until it has keys. */
export class Fallback {
  /** @type {StaleRead[]} */ reads = [];
  beganAt = now();

  /**
   * @param {Session} session @param {string} prefix
   * @param {{takesStale: boolean, cached: Keys | undefined, afterMs: number}} rules
   */
  constructor(session, prefix, { takesStale, cached, afterMs }) {
    this.session = session;
    this.prefix = prefix;
    this.takesStale = takesStale;
    this.cached = cached;
    this.afterMs = afterMs;
  }

  /**
   * Returns undefined to keep waiting.
   * @param {Error | undefined} failure What has ended the read of the current keys.
   */
  choose(failure) {
    if (failure !== undefined && !isOutage(failure)) {
      throw failure;
    }
    // A healthy cluster has answered by then. With only a cache, these reads still show a refused token.
    if (this.reads.length === 0 && now() >= this.beganAt + this.afterMs / 4) {
      this.reads = this.session.keva.nodes.map((node) => new StaleRead(this.session, this.prefix, node));
    }
    const stale = this.reads.map((read) => read.keys).filter((keys) => keys !== undefined);
    // A node that was just cut off first tries to confirm the token. So if no single node has answered,
    // the wait is longer by half: 3 seconds by default.
    const extraMs = stale.length > 0 ? 0 : this.afterMs / 2;
    if (now() < this.beganAt + this.afterMs + extraMs) {
      return undefined;
    }

    this.throwDenial();
    const candidates = this.cached === undefined ? [] : [this.cached];
    if (this.takesStale) {
      candidates.push(...stale);
    }
    if (candidates.length === 0 && failure !== undefined) {
      throw failure;
    }
    return candidates.toSorted((first, second) => second.revision - first.revision).at(0);
  }

  /** One refusal counts, because the other nodes may have missed the removal of the token. */
  throwDenial() {
    for (const read of this.reads) {
      const error = read.trouble.error;
      if (error instanceof KevaError && error.code !== "" && DENIED.includes(error.status)) {
        throw error;
      }
    }
  }

  /** @param {Keys} keys @param {Error | undefined} cause */
  warn(keys, cause) {
    const source = keys === this.cached ? "the cached values" : "the values of one node";
    const reason = cause?.message ?? "the current ones have not arrived";
    const start = `the mapping of ${this.prefix} starts with ${source}`;
    warn(`${start}, which may be old (revision ${keys.revision}): ${reason}`);
  }

  close() {
    for (const read of this.reads) {
      read.controller.abort();
    }
  }
}

/** Whether the error is anything but a mistake of the program, or a refusal by a node. @param {Error} error */
function isOutage(error) {
  return error instanceof KevaError && !(error.code !== "" && isRefusal(error.status));
}
