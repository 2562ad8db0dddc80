// Keeps a key alive for service discovery, by the rules of "keva hold".
//
// Other clients may write the same value, so this client recognizes its own write by the key's revision. Only
// the first write is unconditional. So among several holders of one key, the one that began last wins.

import { setTimeout as sleep } from "node:timers/promises";
import { Call } from "./call.mjs";
import { duration, now } from "./clock.mjs";
import { keyPath } from "./encoding.mjs";
import { KevaError, Trouble } from "./errors.mjs";
import { LONG_PAUSE_MS, RELEASE_MS } from "./limits.mjs";

/** @import { HeldKey } from "../keva.mjs" */
/** @import { Session } from "./session.mjs" */

/** Writes a key, renews it, writes it again if it is gone, and deletes it at the end. */
export class KeyKeeper {
  /** @type {number | undefined} Of this client's write. Undefined if the key has changed since. */ revision;
  /** @type {Call | undefined} A write that the release has interrupted. */ unanswered;
  /** @type {Promise<void> | undefined} */ renewals;
  since = now(); // Before the last successful write or renewal was sent.
  released = new AbortController();

  /** @param {Session} session @param {string} key @param {Buffer} value @param {number} ttlMs */
  constructor(session, key, value, ttlMs) {
    this.session = session;
    this.key = key;
    this.value = value;
    this.ttlMs = ttlMs;
    this.outage = new Trouble(`the hold of ${key}`);
  }

  /** @returns {Promise<HeldKey>} */
  async start() {
    await this.send({ ...this.put({}), timeoutMs: this.session.keva.timeoutMs });
    this.renewals = this.keep();
    return { key: this.key, isHeld: () => this.isHeld() };
  }

  isHeld() {
    return !this.isOver() && this.revision !== undefined && now() < this.since + this.ttlMs;
  }

  isOver() {
    return this.released.signal.aborted;
  }

  async keep() {
    const refusals = new Trouble(this.outage.subject);
    let dueAt = this.since + this.ttlMs / 3;
    while (!this.isOver()) {
      if (now() < dueAt) {
        // A timer stands still during a suspend.
        const pauseMs = Math.min(Math.max(dueAt - now(), 1), LONG_PAUSE_MS);
        await sleep(pauseMs, null, { signal: this.released.signal }).catch(() => {});
        continue;
      }
      dueAt = now() + this.ttlMs / 3;
      try {
        await this.refresh();
        refusals.clear();
      } catch (error) {
        if (!this.isOver()) {
          refusals.note(/** @type {Error} */ (error));
        }
      }
    }
  }

  async refresh() {
    const path = keyPath(this.key);
    if (this.revision !== undefined) {
      const renewal = new Call("POST", path, { renew: "", ttl: duration(this.ttlMs), if_rev: this.revision });
      await this.send(this.inBackground({ ...renewal, accepts: [412] }));
    }
    if (this.revision !== undefined) {
      return;
    }

    // Even a write that is refused costs a log entry, so an older holder reads first.
    const { reply } = await this.session.send(this.inBackground(new Call("GET", path, {})));
    if (reply.answer.status !== 204) {
      return;
    }
    const write = { ...this.put({ if_absent: "" }), accepts: [412] };
    try {
      await this.send(this.inBackground(write));
    } catch (error) {
      if (error instanceof KevaError && error.maybeApplied && this.isOver()) {
        this.unanswered = write;
      }
      throw error;
    }
  }

  /** @param {Record<string, string>} condition */
  put(condition) {
    return new Call("PUT", keyPath(this.key), { ...condition, ttl: duration(this.ttlMs) }, this.value);
  }

  /** The call, to be retried until the release. @param {Call} call @returns {Call} */
  inBackground(call) {
    return { ...call, hedges: true, isCancelled: () => this.isOver(), trouble: this.outage };
  }

  /** Sends a write or a renewal, and records whether the key is now this client's. @param {Call} call */
  async send(call) {
    const sentAt = now();
    const { reply } = await this.session.send(call);
    if (reply.answer.status === 412) {
      this.revision = undefined;
      return;
    }
    this.since = sentAt;
    this.revision = reply.answer.revision;
  }

  async release() {
    this.released.abort();
    await this.renewals;
    const giveUpAt = now() + RELEASE_MS;
    const limited = { hedges: true, isCancelled: () => now() >= giveUpAt };
    try {
      if (this.unanswered !== undefined) {
        await this.send({ ...this.unanswered, ...limited }); // Only its answer has the revision.
      }
      if (this.revision !== undefined) {
        const deletion = new Call("DELETE", keyPath(this.key), { if_rev: this.revision });
        await this.session.send({ ...deletion, ...limited, accepts: [412] });
      }
    } catch {
      // The key expires.
    }
  }
}
