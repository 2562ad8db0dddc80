// A stream of changes that resumes after an outage.

import { setTimeout as sleep } from "node:timers/promises";
import { Call } from "./call.mjs";
import { now } from "./clock.mjs";
import { decodeValue, keyPath } from "./encoding.mjs";
import { KevaError, Trouble } from "./errors.mjs";
import { PAUSE_MS } from "./limits.mjs";

/** @import { RequestParameters, WatchEvent } from "../keva.mjs" */
/** @import { Attempt } from "./attempt.mjs" */
/** @import { Session } from "./session.mjs" */

const HEARTBEAT_SILENCE_MS = 3000;
const WATCH_SILENCE_MS = 30_000; // The longest silence, and the limit for a stream without heartbeats.

/**
 * A stream of changes without a gap or a duplicate. Once a node has answered, it resumes after any outage.
 */
export class Watch {
  /** @type {Attempt | undefined} */ stream;
  delivered = 0; // Events after `since`. The next stream repeats them in the same order.
  isListing = false;
  currentUntil = 0;
  /** @type {Set<string>} */ marks = new Set(); // The folders that are in the middle of a large change.
  marksDeadline = Infinity; // After this time, such a folder is an error.

  /**
   * @param {Session} session @param {string} path @param {RequestParameters} query @param {number} since
   * @param {AbortSignal} [signal]
   */
  constructor(session, path, query, since, signal) {
    this.session = session;
    this.since = since;
    this.call = { ...new Call("GET", path, { ...query, watch: "" }), hedges: true, streams: true, signal };
    this.call.timeoutMs = session.keva.timeoutMs;
    this.call.trouble = new Trouble(`the watch of ${query.prefix ?? path.slice(keyPath("").length)}`);
  }

  /** @returns {AsyncGenerator<WatchEvent, void, void>} */
  async *events() {
    let stalls = 0;
    while (true) {
      const stream = await this.open();
      const abort = () => stream.abort();
      let silenceMs = WATCH_SILENCE_MS;
      if ("keva-heartbeat" in stream.reply.headers) {
        // On a link that loses packets, a long listing must still get through in the end.
        silenceMs = Math.min(silenceMs, HEARTBEAT_SILENCE_MS * 2 ** stalls);
      }
      this.call.signal?.addEventListener("abort", abort);
      try {
        this.call.signal?.throwIfAborted();
        yield* this.read(stream, silenceMs);
      } finally {
        this.call.signal?.removeEventListener("abort", abort);
        this.currentUntil = 0;
        stream.abort();
      }
      this.call.signal?.throwIfAborted();
      stalls = this.isListing || this.delivered > 0 ? stalls + 1 : 0;
      this.session.leave(stream.node);
      await sleep(PAUSE_MS, null, { ref: !this.call.isBackground });
    }
  }

  /** Whether a stream is open, and in the middle of the keys after a reset. */
  isReceivingKeys() {
    return this.isListing && this.stream?.stage === "receiving";
  }

  async open() {
    while (true) {
      const query = { ...this.call.query, since: this.since };
      const stream = await this.session.send({ ...this.call, query });
      this.call.timeoutMs = Infinity;
      const cluster = this.stream?.reply.clusters[0];
      this.stream = stream;
      const clusters = stream.reply.clusters;
      const isReplaced = cluster && clusters.length > 0 && !clusters.includes(cluster);
      if (!isReplaced || this.since === 0) {
        return stream;
      }
      // The revisions of another cluster mean something else.
      stream.abort();
      this.since = 0;
    }
  }

  /** @param {Attempt} stream @param {number} silenceMs @returns {AsyncGenerator<WatchEvent, void, void>} */
  async *read(stream, silenceMs) {
    let repeated = this.delivered;
    for await (const line of stream.lines(silenceMs)) {
      const kind = line.event === "expire" ? "delete" : line.event;
      const isChange = kind === "put" || kind === "delete";
      if (kind === "reset") {
        // A listing cannot be resumed, so a broken one starts again.
        this.since = 0;
        this.delivered = 0;
        this.isListing = true;
        repeated = 0;
      } else if (isChange && repeated > 0) {
        repeated -= 1;
        continue;
      } else if (isChange && line.more && !this.isListing) {
        this.delivered += 1;
      } else if (kind === "bookmark" && !this.isListing) {
        this.currentUntil = now() + silenceMs;
        if (line.revision > this.since) {
          this.since = line.revision;
          this.delivered = 0;
        }
      } else if (kind === "sync" || (isChange && !this.isListing)) {
        this.since = line.revision;
        this.delivered = 0;
        this.isListing = false;
        this.currentUntil = now() + silenceMs;
      }

      this.followMarks(line, stream);
      if (isChange || kind === "reset" || kind === "sync") {
        const more = line.more === true || this.isListing;
        yield { kind, key: line.key ?? "", value: decodeValue(line), revision: line.revision, more };
      }
    }
  }

  /** @param {{event?: string, key?: string, mark?: boolean}} line @param {Attempt} stream */
  followMarks({ event, key, mark }, stream) {
    if (event === "reset") {
      this.marks.clear();
    } else if (key !== undefined && mark) {
      this.marks.add(key);
    } else if (key !== undefined) {
      this.marks.delete(key);
    } else if (this.marks.size > 0 && now() >= this.marksDeadline) {
      const [folder] = this.marks;
      const advice = "if the push, import, restore or undo has stopped, run it again";
      const reason = `${folder} is in the middle of a large change; ${advice}`;
      throw new KevaError(new Map([[stream.node, reason]]), 0, false, "unfinished-change");
    }
  }
}
