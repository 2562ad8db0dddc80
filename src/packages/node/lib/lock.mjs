// Acquires a lock, renews it, and releases it.

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { Call, transactionCall } from "./call.mjs";
import { duration, now } from "./clock.mjs";
import { keyPath } from "./encoding.mjs";
import { KevaError, Trouble } from "./errors.mjs";
import { RELEASE_MS, SILENCE_MS, TICK_MS, TTL_SECONDS_MIN } from "./limits.mjs";

/** @import { Lock, LockOptions } from "../keva.mjs" */
/** @import { Reply } from "./reply.mjs" */
/** @import { Session } from "./session.mjs" */

const RENEWAL_MS_MAX = 1000; // A holder notices within this time that its key was deleted.

/** @param {string} name @param {LockOptions & {ttl: number}} options */
export function checkLockOptions(name, { ttl, wait, slots, value }) {
  if (!Number.isFinite(ttl) || ttl < TTL_SECONDS_MIN || typeof (wait ?? 0) !== "number") {
    throw new RangeError(
      `ttl and wait are in seconds; give numbers, and ttl must be at least ${TTL_SECONDS_MIN}`,
    );
  }
  if (slots !== undefined && slots !== null && (!Number.isInteger(slots) || !name)) {
    throw new TypeError("slots is a whole number, such as 2, for a lock that has a name");
  }
  if (typeof value !== "string") {
    throw new TypeError("the value of a lock is text");
  }
}

/** Makes one try to acquire a lock, and then renews and releases it. */
export class Holder {
  /** @type {Reply | undefined} The last grant or renewal. */ lastReply;
  /** @type {Call | undefined} */ unanswered;
  /** @type {NodeJS.Timeout | undefined} */ ticker;
  since = now(); // Before the last successful write or renewal was sent. The TTL began later.
  fencingNumber = 0;
  revision = 0;
  isLost = false;
  isReleased = false;
  controller = new AbortController();
  forwardAbort = () => this.controller.abort(this.signal?.reason);

  /**
   * @param {Session} session @param {string} name
   * @param {{ttlMs: number, slots?: number | null, value: string, signal?: AbortSignal}} options
   */
  constructor(session, name, { ttlMs, slots, value, signal }) {
    const host = hostname().replace(/[^\w.-]/g, "-");
    // The form that "keva lock" shows.
    const holder = `${host}:${process.pid}:${randomUUID().replaceAll("-", "")}`;
    const hasSlots = typeof slots === "number";
    this.session = session;
    this.name = name;
    this.key = hasSlots ? `${name.replace(/\/$/, "")}/${holder}` : name;
    // The holder's name keeps the value unique, and shows the commands that the key is held.
    this.value = value === "" ? holder : `${holder} ${value}`;
    this.condition = { key: this.key, value: this.value };
    this.ifFree = hasSlots ? { slots } : { if_absent: "" };
    this.ttlMs = ttlMs;
    this.ttl = duration(ttlMs);
    this.intervalMs = Math.min(ttlMs / 6, RENEWAL_MS_MAX);
    this.signal = signal;
  }

  isHeld() {
    if (!this.isReleased && now() >= this.since + (this.ttlMs * 2) / 3) {
      this.lose("no node renewed it in time");
    }
    return !this.isLost && !this.isReleased;
  }

  /** @param {string} cause */
  lose(cause) {
    const errors = new Map([[this.name, `lost the lock: ${cause}`]]);
    this.isLost = true;
    this.controller.abort(new KevaError(errors, 0, false, "lock-lost"));
  }

  /** @param {number} deadline */
  async take(deadline) {
    this.signal?.throwIfAborted();
    const reply = await this.write(deadline);
    if (reply === undefined || reply.answer.status === 412) {
      return false;
    }
    this.fencingNumber = reply.answer.revision;
    this.revision = reply.answer.revision;
    this.lastReply = reply;
    let isHeld = now() < this.since + this.intervalMs;
    if (!isHeld) {
      // The TTL began at the grant, whose time is unknown. Only a renewal shows that the key is still ours.
      this.since = now();
      isHeld = await this.renew(this.signal);
    }
    this.signal?.throwIfAborted();
    return isHeld;
  }

  /** @param {number} deadline */
  async write(deadline) {
    const call = new Call("PUT", keyPath(this.key), { ...this.ifFree, ttl: this.ttl }, this.value);
    const giveUpAt = Math.max(deadline, now()) + SILENCE_MS;
    call.accepts = [412];
    call.isHarmlessTwice = true;
    this.unanswered = call;
    try {
      const isCancelled = () => now() >= giveUpAt;
      const trouble = new Trouble(`the wait for the lock ${this.name}`);
      const waitingCall = { ...call, signal: this.signal, isCancelled, trouble };
      const { reply } = await this.joinQueue(waitingCall, deadline);
      if (reply.answer.status !== 412 || !reply.isInDoubt) {
        this.unanswered = undefined;
      }
      return reply;
    } catch (error) {
      if (error instanceof KevaError && error.code === "answer-gone") {
        return undefined;
      }
      throw error;
    }
  }

  /** @param {Call} call @param {number} deadline */
  async joinQueue(call, deadline) {
    if (now() >= deadline) {
      return this.session.send({ ...call, hedges: true });
    }
    try {
      return await this.session.send({ ...call, waitUntil: deadline });
    } catch (error) {
      if (!(error instanceof KevaError && error.code === "line-full")) {
        throw error;
      }
    }
    // The queue is full, so this client races for the lock.
    return this.session.send(call);
  }

  /** Starts the renewals. @returns {Lock} */
  keep() {
    let dueAt = this.since + this.intervalMs;
    this.ticker = setInterval(async () => {
      if (this.isHeld() && now() >= dueAt) {
        const nextAt = now() + this.intervalMs;
        dueAt = Infinity;
        await this.renew();
        dueAt = nextAt;
      }
    }, TICK_MS);
    this.signal?.addEventListener("abort", this.forwardAbort);
    const { name, key, value, condition, fencingNumber } = this;
    return {
      name,
      key,
      value,
      condition,
      fencingNumber,
      signal: this.controller.signal,
      isHeld: () => this.isHeld(),
    };
  }

  /** @param {AbortSignal} [signal] */
  async renew(signal) {
    const sentAt = now();
    const renewal = new Call("POST", keyPath(this.key), { renew: "", ttl: this.ttl, if_rev: this.revision });
    let reply;
    try {
      reply = await this.ask({ ...renewal, signal, accepts: [412] });
      if (reply.answer.status !== 200) {
        // The key may have the revision of our own unanswered write.
        const put = { put: this.key, value: this.value, ttl: this.ttl };
        reply = await this.ask({ ...transactionCall([this.condition], [put]), signal });
      }
    } catch (error) {
      if (error instanceof KevaError && error.code === "other-cluster") {
        this.lose("another cluster has replaced the one that granted it");
      }
      return false;
    }

    if (!this.isHeld()) {
      return false;
    }
    if (reply.answer.status !== 200) {
      this.lose("its key was deleted or overwritten, or has expired");
      return false;
    }
    this.since = sentAt;
    this.revision = reply.answer.revision;
    this.lastReply = reply;
    return true;
  }

  /** @param {Call} call */
  async ask(call) {
    const options = { hedges: true, staysWith: this.lastReply, isCancelled: () => !this.isHeld() };
    const { reply } = await this.session.send({ ...call, ...options });
    return reply;
  }

  async release() {
    clearInterval(this.ticker);
    this.signal?.removeEventListener("abort", this.forwardAbort);
    if (this.lastReply === undefined && this.unanswered === undefined) {
      return;
    }
    this.isHeld(); // It aborts the signal if the work has outlasted the lock.
    this.isReleased = true;
    const giveUpAt = now() + RELEASE_MS;
    if (this.unanswered !== undefined) {
      // The same write without a wait leaves the queue, and a late copy of it then has no effect.
      await this.cleanUp(this.unanswered, giveUpAt);
    }
    const status = await this.cleanUp(transactionCall([this.condition], [{ delete: this.key }]), giveUpAt);
    if (status === 412) {
      this.lose("its key was deleted or overwritten, or has expired");
    }
  }

  /** @param {Call} call @param {number} giveUpAt */
  async cleanUp(call, giveUpAt) {
    const isCancelled = () => now() >= giveUpAt;
    try {
      const { reply } = await this.session.send({
        ...call,
        hedges: true,
        staysWith: this.lastReply,
        isCancelled,
      });
      return reply.answer.status;
    } catch {
      return 0; // The key expires.
    }
  }
}
