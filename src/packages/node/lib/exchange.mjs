// Transport: runs one call, with retries, failover and hedged requests.

import { Attempt } from "./attempt.mjs";
import { Call } from "./call.mjs";
import { duration, now } from "./clock.mjs";
import { KevaError } from "./errors.mjs";
import {
  GRACE_MS,
  HEDGE_MS,
  LONG_PAUSE_MS,
  PAUSE_MS,
  SILENCE_MS,
  TICK_MS,
  TRY_NEXT,
  WAIT_MS_MAX,
} from "./limits.mjs";
import { Failures, isSuccess } from "./reply.mjs";

/** @import { Reply } from "./reply.mjs" */
/** @import { Session } from "./session.mjs" */

const NODE_TIMEOUT_MS = 5000; // After this time, a node gives up and says so.
const QUICK_RETRIES_MAX = 100; // Further retries in a row have the long pause.
const OPEN_PER_NODE_MAX = 2;
const RETRY_WINDOW_MS = 300_000; // Later, the cluster may have forgotten a write's idempotency key.
const RESTORED_REVISION_MIN = 10 ** 12; // Only a cluster that was restored or recovered has such revisions.
const HEDGE_BYTES_PER_MS = 64; // On a slower link, an upload may be sent twice.
const RESEND_MS = 40_000; // A waiting request is sent again before a proxy's usual timeout of a minute.
const PROBE_MS = 1000; // It checks its node this often, and leaves one that is silent for 1.5 times as long.

/** The state of an exchange between two attempts. The next one starts at `until`. */
class Pausing {
  /** @param {number} until */
  constructor(until) {
    this.until = until;
  }

  dueAt() {
    return this.until;
  }
}

/** The state of an exchange that awaits an answer. After `patienceMs` of silence, it sends again. */
class Asking {
  /** @type {Attempt | undefined} */ probe;

  /** @param {Attempt} attempt @param {number} patienceMs */
  constructor(attempt, patienceMs, probeAt = Infinity) {
    this.attempt = attempt;
    this.patienceMs = patienceMs;
    this.probeAt = probeAt;
  }

  dueAt() {
    if (this.attempt.stage === "connecting") {
      return this.attempt.beganAt + Math.min(HEDGE_MS, this.patienceMs);
    }
    return Math.max(this.attempt.beganAt, this.attempt.progressAt()) + this.patienceMs;
  }
}

/** The state of an exchange that starts no further attempt. */
class Ending {
  /** @param {Record<string, string>} reasons */
  constructor(reasons) {
    this.reasons = reasons;
  }
}

/** Sends a call to one node after the other. */
export class Exchange {
  /** @type {Pausing | Asking | Ending} */ state = new Pausing(0);
  /** @type {Set<Attempt>} */ open = new Set();
  /** @type {Attempt[]} */ finished = [];
  failures = new Failures();
  wake = () => {};

  /** @param {Session} session @param {Call} call @param {number} deadline */
  constructor(session, call, deadline) {
    this.session = session;
    this.call = call;
    this.cluster = call.staysWith ? call.staysWith.clusters[0] : session.shared.cluster;
    this.index = this.keva.current;
    this.deadline = deadline;
  }

  get keva() {
    return this.session.keva;
  }

  get nodes() {
    return this.call.onlyNode === undefined ? this.keva.nodes : [this.call.onlyNode];
  }

  async run() {
    // After the event loop was blocked, answers that have arrived come before the timeouts.
    const ticker = setInterval(() => setImmediate(() => this.wake()), TICK_MS);
    if (this.call.isBackground) {
      ticker.unref();
    }
    try {
      this.throwIfCancelled();
      this.startAttempt({ isFirst: true });
      while (true) {
        const { promise: woken, resolve } = Promise.withResolvers();
        this.wake = () => resolve(null);
        await woken;
        this.throwIfCancelled();
        for (const attempt of this.finished.splice(0)) {
          if (this.state instanceof Asking && attempt === this.state.probe) {
            this.onProbe(this.state, attempt.reply);
          } else if (this.open.delete(attempt) && this.isAnswer(attempt)) {
            return attempt;
          }
        }
        this.advance();
      }
    } finally {
      clearInterval(ticker);
      this.enter(new Ending({}));
      for (const attempt of this.open) {
        attempt.abort();
      }
    }
  }

  throwIfCancelled() {
    if (this.call.isCancelled()) {
      throw this.error();
    }
    this.call.signal?.throwIfAborted();
  }

  /** @param {Pausing | Asking | Ending} state */
  enter(state) {
    if (this.state instanceof Asking) {
      this.state.probe?.abort();
    }
    this.state = state;
  }

  advance() {
    const state = this.state;
    const open = [...this.open];
    if (state instanceof Ending || now() >= this.deadline) {
      if (open.every((attempt) => now() >= this.cutOffAt(attempt))) {
        throw this.error();
      }
    } else if (this.isDue(state) && open.every((attempt) => attempt.stage !== "receiving")) {
      this.startAttempt({ isFirst: false });
      return;
    }
    // A node is silent while a request waits, so only another request shows that it is alive.
    if (state instanceof Asking && state.probe === undefined && now() >= state.probeAt) {
      const call = new Call("GET", "/readyz", {});
      state.probeAt = now() + PROBE_MS;
      state.probe = new Attempt(this.session, state.attempt.node, call, {}, 1.5 * PROBE_MS);
      this.start(state.probe);
    }
  }

  /** @param {Pausing | Asking} state */
  isDue(state) {
    const isInBurst = state instanceof Asking && this.call.queues && this.session.shared.queue.isBusy();
    return now() >= state.dueAt() && !isInBurst;
  }

  /**
   * When to give an attempt up. Only a wait, or a transfer that progresses, outlasts the deadline.
   * @param {Attempt} attempt
   */
  cutOffAt(attempt) {
    const { timeoutMs, waitUntil } = this.call;
    if (timeoutMs <= 0 || waitUntil !== undefined) {
      return Infinity;
    }
    return Math.max(this.deadline + GRACE_MS, attempt.progressAt() + Math.min(timeoutMs, SILENCE_MS));
  }

  /** @param {{isFirst: boolean}} options */
  startAttempt({ isFirst }) {
    const call = this.call;
    this.session.reload();
    const headers = this.headers();
    const reasons = this.reasonsNotToRepeat(headers.Authorization);
    if (reasons !== undefined) {
      this.enter(new Ending(reasons));
      return;
    }
    const node = this.nodes[this.index % this.nodes.length];
    this.index += 1;
    if (!this.makeRoomAt(node)) {
      return;
    }

    const asking = this.plan(node, headers);
    const attempt = asking.attempt;
    if (!call.hedges) {
      attempt.onConnected = () => this.onConnected(attempt);
    }
    this.enter(asking);
    this.open.add(attempt);
    this.start(attempt);
    const isKept = attempt.transfer?.request.reusedSocket;
    if (isFirst && isKept && call.waitUntil === undefined && call.path.startsWith("/v1/storage/")) {
      // Unlike a new connection, a kept one does not show that its host is still on.
      asking.patienceMs = Math.min(asking.patienceMs, HEDGE_MS + call.body.length / HEDGE_BYTES_PER_MS);
    }
  }

  /** The next attempt, with its times. @param {string} node @param {Record<string, string>} headers */
  plan(node, headers) {
    /** @type {Call} */
    const call = { ...this.call, query: { ...this.call.query, timeout: `${NODE_TIMEOUT_MS / 1000}s` } };
    const attempt = new Attempt(this.session, node, call, headers, SILENCE_MS);
    if (call.waitUntil !== undefined) {
      // Earlier attempts stay open: closing one would lose its queue position before this one has it.
      const waitMs = Math.min(Math.max(call.waitUntil - now(), 1), WAIT_MS_MAX);
      call.query.wait = duration(waitMs);
      attempt.silenceMs += waitMs;
      return new Asking(attempt, RESEND_MS, now() + HEDGE_MS);
    }
    const leftMs = call.timeoutMs > 0 ? this.deadline - now() : Infinity;
    if (leftMs < NODE_TIMEOUT_MS) {
      call.query.timeout = duration(Math.max(leftMs, PAUSE_MS));
    }
    return new Asking(attempt, Math.min(call.hedges ? HEDGE_MS : Infinity, Math.max(leftMs / 2, PAUSE_MS)));
  }

  headers() {
    const call = this.call;
    /** @type {Record<string, string>} */
    const headers = { ...this.keva.headers, "Keva-Cluster": this.cluster || "?1" };
    if (call.method !== "GET") {
      headers["Idempotency-Key"] = call.idempotencyKey;
    }
    if (call.streams) {
      Object.assign(headers, { Accept: "application/x-ndjson", "Keva-Heartbeat": "?1" });
    }
    return headers;
  }

  /**
   * Returns why a retry could apply the write twice, or undefined if a retry is safe. The cluster remembers
   * an idempotency key only for some time, and under the name of the token.
   * @param {string | undefined} authorization @returns {Record<string, string> | undefined}
   */
  reasonsNotToRepeat(authorization) {
    if (this.call.hedges || this.call.isHarmlessTwice) {
      return undefined;
    }
    this.withdraw((attempt) => attempt.headers.Authorization !== authorization);
    const earlier = [this.failures.inDoubt, ...this.open].filter((attempt) => attempt !== undefined);
    if (earlier.some((attempt) => attempt.headers.Authorization !== authorization)) {
      return { "the access file": "it has another token now, so the write was not repeated" };
    }
    if (earlier.some((attempt) => attempt.wasSent() && now() >= attempt.beganAt + RETRY_WINDOW_MS)) {
      return { "the client": "the cluster may have forgotten the write, so it was not repeated" };
    }
    return undefined;
  }

  /** Ends attempts that have sent nothing. @param {(attempt: Attempt) => boolean} isUnwanted */
  withdraw(isUnwanted) {
    for (const attempt of this.open) {
      if (!attempt.wasSent() && isUnwanted(attempt)) {
        attempt.abort();
        this.open.delete(attempt);
      }
    }
  }

  /** @param {string} node */
  makeRoomAt(node) {
    const atNode = [...this.open].filter((attempt) => attempt.node === node);
    atNode[0]?.transfer?.closeIdleConnections(); // A router may have forgotten all of them.
    if (atNode.length < OPEN_PER_NODE_MAX) {
      return true;
    }
    if (this.call.waitUntil === undefined || atNode[0].stage === "connecting") {
      return false;
    }
    atNode[0].abort();
    this.open.delete(atNode[0]);
    this.failures.inDoubt ??= atNode[0];
    return true;
  }

  /** @param {Attempt} attempt */
  start(attempt) {
    attempt.start().then(() => {
      this.finished.push(attempt);
      this.wake();
    });
  }

  /** Withdraws the attempts that have lost the race to connect. @param {Attempt} winner */
  onConnected(winner) {
    // A node that connects quickly and then fails must not always beat a healthy node that is farther away.
    // Both send the write then, as a retry would, with the same idempotency key.
    const isWinnerSuspect = this.isSuspect(winner);
    this.withdraw((attempt) => !isWinnerSuspect || this.isSuspect(attempt));
    if (this.state instanceof Asking && this.state.attempt.stage === "withdrawn") {
      this.state.attempt = winner;
    }
  }

  /** Whether the attempt's node has failed in this call, or still owes an answer. @param {Attempt} attempt */
  isSuspect(attempt) {
    const failure = this.failures.replies.get(attempt.node);
    if (failure !== undefined) {
      return failure.code !== "taken-over";
    }
    if (this.call.waitUntil !== undefined) {
      return false; // A healthy node is silent while a request waits.
    }
    return [...this.open].some(
      (other) => other !== attempt && other.node === attempt.node && other.wasSent(),
    );
  }

  /** @param {Asking} state @param {Reply} reply */
  onProbe(state, reply) {
    state.probe = undefined;
    if (reply.node !== state.attempt.node) {
      return;
    }
    if (TRY_NEXT.includes(reply.httpStatus)) {
      reply.code = "";
      this.noteFailure(reply);
      this.enter(new Pausing(now()));
      if (now() >= this.deadline) {
        throw this.error();
      }
    } else if (now() < (this.call.waitUntil ?? 0)) {
      this.deadline = now() + this.call.timeoutMs;
      this.failures = new Failures(this.failures.inDoubt);
      this.call.trouble?.clear();
    }
  }

  /**
   * Handles a finished attempt, and returns whether it answers the call. Throws a final error.
   * @param {Attempt} attempt
   */
  isAnswer(attempt) {
    const reply = attempt.reply;
    const status = reply.answer.status;
    if (this.call.queues && reply.fault() === "final") {
      this.session.shared.queue.answeredAt = now();
    }
    if (reply.isFromKeva && (isSuccess(status) || this.call.accepts.includes(status))) {
      this.onServed(reply);
      return true;
    }

    if (attempt.wasSent() && reply.leavesDoubt()) {
      this.failures.inDoubt ??= attempt;
    }
    this.noteFailure(reply);
    this.considerGivingUp(attempt);
    this.session.leave(attempt.node);
    if (this.state instanceof Asking && attempt === this.state.attempt) {
      this.failures.inARow += 1;
      this.enter(new Pausing(now() + this.pauseMs()));
    }
    return false;
  }

  /** @param {Reply} reply */
  onServed(reply) {
    if (this.isInDoubt()) {
      reply.isInDoubt = true;
    }
    this.call.trouble?.clear();
    if (this.call.onlyNode !== undefined) {
      return;
    }
    this.session.shared.wasServed = true;
    const index = this.keva.nodes.indexOf(reply.node);
    if (index >= 0 && index !== this.keva.current) {
      this.keva.current = index;
    }
    if (reply.clusters.length > 0 && this.call.staysWith === undefined) {
      this.session.shared.cluster = reply.clusters[0];
      this.session.shared.firstCluster ||= reply.clusters[0];
    }
  }

  /** @param {Reply} reply */
  noteFailure(reply) {
    this.failures.add(reply);
    if (this.failures.includeAll(this.nodes)) {
      this.call.trouble?.note(this.error());
    }
  }

  pauseMs() {
    if (this.failures.inARow > QUICK_RETRIES_MAX) {
      return LONG_PAUSE_MS;
    }
    return this.failures.areAll(this.nodes, "denies") ? HEDGE_MS : PAUSE_MS;
  }

  /** @param {Attempt} attempt */
  considerGivingUp(attempt) {
    const fault = attempt.reply.fault();
    if (fault === "final" || this.failures.areAll(this.nodes, "refuses")) {
      throw this.error(attempt.reply);
    }
    if (fault === "other-cluster") {
      this.onOtherCluster(attempt.reply);
    }
    if (fault === "denies") {
      this.session.reload();
      if (attempt.headers.Authorization !== this.keva.headers.Authorization) {
        this.failures = new Failures(this.failures.inDoubt);
      } else {
        this.failures.deniedAt = Math.min(this.failures.deniedAt, now());
      }
    }
    if (this.isDenied()) {
      throw this.error();
    }
  }

  /** @param {Reply} reply */
  onOtherCluster(reply) {
    if (this.call.onlyNode !== undefined) {
      throw this.error(reply);
    }
    const isEverywhere = this.failures.areAll(this.nodes, "other-cluster", "refuses");
    if (this.call.staysWith !== undefined) {
      if (isEverywhere || reply.node === this.call.staysWith.node) {
        throw this.error(reply);
      }
      return;
    }
    const [other = ""] = reply.clusters;
    // A cluster that began empty lacks the keys and the locks.
    const beganEmpty = Number(reply.headers["keva-revision"]) < RESTORED_REVISION_MIN;
    if (beganEmpty && other !== this.session.shared.firstCluster) {
      return;
    }
    // After a restore, the other cluster is the right one. But it may be a copy, so it comes last.
    const isLate = now() >= this.deadline - this.call.timeoutMs / 2;
    if (isEverywhere || isLate || this.failures.inARow > QUICK_RETRIES_MAX) {
      this.cluster = other;
      this.session.shared.cluster = other;
    }
  }

  /**
   * Whether to give up because the token is refused. A 401 speaks for only one node. And a client that was
   * accepted may be about to get a new access file.
   */
  isDenied() {
    const { keva, shared } = this.session;
    if (this.failures.verdict().status !== 401 || !this.failures.includeAll(this.nodes)) {
      return false;
    }
    const hasWaited = this.call.timeoutMs === Infinity && now() >= this.failures.deniedAt + keva.timeoutMs;
    if (!shared.wasServed || hasWaited) {
      return true;
    }
    return shared.accessFile === undefined && this.failures.areAll(this.nodes, "denies", "refuses");
  }

  isInDoubt() {
    if (["GET", "HEAD"].includes(this.call.method)) {
      return false;
    }
    return this.failures.inDoubt !== undefined || [...this.open].some((attempt) => attempt.wasSent());
  }

  /** @param {Reply} [final] */
  error(final) {
    const errors = new Map([...this.open].map(({ node }) => [node, "no answer"]));
    for (const [node, reply] of this.failures.replies) {
      errors.set(node, reply.reason);
    }
    if (this.state instanceof Ending) {
      for (const [subject, reason] of Object.entries(this.state.reasons)) {
        errors.set(subject, reason);
      }
    }
    if (final !== undefined) {
      return new KevaError(errors, final.answer.status, this.isInDoubt(), final.code);
    }
    const { status, code } = this.failures.verdict();
    return new KevaError(errors, status, this.isInDoubt(), code);
  }
}
