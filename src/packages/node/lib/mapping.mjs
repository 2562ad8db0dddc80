// A local copy of the keys below a prefix, which a watch updates.

import { setTimeout as sleep } from "node:timers/promises";
import { CacheFile, Keys } from "./cache.mjs";
import { now } from "./clock.mjs";
import { Trouble, warn } from "./errors.mjs";
import { Fallback } from "./fallback.mjs";
import { KEYS_PATH, LONG_PAUSE_MS, TICK_MS, WAIT_MS_MAX } from "./limits.mjs";
import { typedReads } from "./typed-reads.mjs";
import { Watch } from "./watch.mjs";

/** @import { LiveMapping, WatchEvent } from "../keva.mjs" */
/** @import { Session } from "./session.mjs" */

const SAVE_PAUSE_MS = 1000; // Changes within this time are saved to the cache together.
const SAVE_RETRY_MS = 5000;

/** @type {Set<Follower>} The open mappings that have a cache. */
const cachedFollowers = new Set();

function closeCachedFollowers() {
  for (const follower of cachedFollowers) {
    follower.close();
  }
}

/** The watch behind a LiveMapping. It keeps the process alive only while the program waits for a change. */
export class Follower {
  /** @type {Map<string, Buffer>} */ items = new Map();
  isLent = false; // A loop may be reading `items`, and must see one revision.
  /** @type {Watch | undefined} */ watch;
  /** @type {Set<() => void>} */ waiters = new Set();
  /** @type {Error | undefined} What has ended the last watch. */ failure;
  /** @type {CacheFile | undefined} */ file;
  revision = -1;
  isStale = false;
  mayFallBack = false;
  controller = new AbortController();

  /** @param {Session} session @param {string} prefix @param {AbortSignal} [signal] */
  constructor(session, prefix, signal) {
    this.session = session;
    this.prefix = prefix;
    this.trouble = new Trouble(`the mapping of ${prefix}`);
    this.mayLackSlash = /[^/]$/.test(prefix);
    this.signal = signal;
    signal?.addEventListener("abort", this.close);
  }

  close = () => {
    this.signal?.removeEventListener("abort", this.close);
    this.controller.abort();
    this.wake();
    this.file?.close(this.keys());
    if (cachedFollowers.delete(this) && cachedFollowers.size === 0) {
      process.off("exit", closeCachedFollowers);
    }
  };

  async start() {
    this.follow();
    if (!(await this.waitForChange(-1))) {
      this.signal?.throwIfAborted();
      throw this.trouble.error;
    }
  }

  /** @param {{stale: boolean, cache: string | undefined, afterMs: number}} options */
  async startOrFallBack({ stale, cache, afterMs }) {
    try {
      const file = cache === undefined ? undefined : new CacheFile(cache, this.prefix);
      const cached = await file?.load();
      this.mayFallBack = true;
      this.follow();
      await this.waitForKeys(new Fallback(this.session, this.prefix, { takesStale: stale, cached, afterMs }));
      if (file !== undefined) {
        this.saveAtClose(file);
        await file.save(this.keys());
        this.keepSaving(file);
      }
    } catch (error) {
      this.close();
      throw error;
    }
  }

  /** @param {Fallback} fallback */
  async waitForKeys(fallback) {
    // After the event loop was blocked, answers that have arrived come before the fallback.
    const ticker = setInterval(() => setImmediate(() => this.wake()), TICK_MS);
    try {
      while (this.revision < 0) {
        await this.woken();
        this.signal?.throwIfAborted();
        // A long listing on a slow link is no outage.
        if (this.revision < 0 && !this.watch?.isReceivingKeys()) {
          this.consider(fallback);
        }
      }
    } finally {
      clearInterval(ticker);
      fallback.close();
    }
  }

  /** @param {Fallback} fallback */
  consider(fallback) {
    const keys = fallback.choose(this.failure);
    if (keys !== undefined) {
      fallback.warn(keys, this.trouble.error);
      this.items = new Map(keys.values);
      this.revision = keys.revision;
      this.isStale = true;
    }
  }

  /** The exit of the program closes the mapping too. @param {CacheFile} file */
  saveAtClose(file) {
    this.file = file;
    if (cachedFollowers.size === 0) {
      process.on("exit", closeCachedFollowers);
    }
    cachedFollowers.add(this);
  }

  /** @param {CacheFile} file */
  async keepSaving(file) {
    const closed = this.controller.signal;
    while (!closed.aborted) {
      const keys = this.keys();
      const isSaved = await file.save(keys);
      const pauseMs = isSaved ? SAVE_PAUSE_MS : SAVE_RETRY_MS;
      await sleep(pauseMs, null, { ref: false, signal: closed }).catch(() => {});
      while (isSaved && this.items === keys.values && !closed.aborted) {
        await this.woken();
      }
    }
  }

  keys() {
    return new Keys(this.revision, this.lend());
  }

  async follow() {
    while (!this.controller.signal.aborted) {
      this.watch = new Watch(this.session, KEYS_PATH, { prefix: this.prefix }, 0, this.controller.signal);
      this.watch.call.isBackground = true;
      this.watch.call.trouble = this.trouble;
      this.watch.marksDeadline = this.revision < 0 ? now() + this.session.keva.timeoutMs : Infinity;
      try {
        await this.apply(this.watch);
      } catch (error) {
        if (!this.controller.signal.aborted) {
          this.failure = /** @type {Error} */ (error);
          this.trouble.note(this.failure);
        }
      }
      if (this.revision < 0 && !this.mayFallBack) {
        this.close();
      }
      await sleep(LONG_PAUSE_MS, null, { ref: false });
    }
  }

  /** @param {Watch} watch */
  async apply(watch) {
    /** @type {Map<string | null, WatchEvent>} A reset, and then the last event of each key. */
    const pending = new Map();
    for await (const event of watch.events()) {
      if (event.kind === "reset") {
        pending.clear();
        pending.set(null, event);
      } else {
        pending.set(event.key, event);
      }
      if (!event.more && watch.marks.size === 0) {
        watch.marksDeadline = Infinity;
        this.commit([...pending.values()]);
        pending.clear();
        this.revision = event.revision;
        this.isStale = false;
        this.wake();
      }
    }
  }

  /**
   * Applies the events of one revision. It never awaits, so they become visible together.
   * @param {WatchEvent[]} events
   */
  commit(events) {
    if (this.isLent) {
      this.items = new Map(this.items);
      this.isLent = false;
    }
    const items = this.items;
    for (const event of events) {
      const key = event.key.slice(this.prefix.length);
      if (this.mayLackSlash && key.startsWith("/")) {
        this.mayLackSlash = false; // One warning is enough.
        const advice = `use the prefix "${this.prefix}/"`;
        warn(`the mapping of "${this.prefix}" has the key "${key}"; ${advice}`);
      }
      if (event.kind === "reset") {
        items.clear();
      } else if (event.kind === "put") {
        items.set(key, event.value);
      } else if (event.kind === "delete") {
        items.delete(key);
      }
    }
  }

  isCurrent() {
    return !this.controller.signal.aborted && this.watch?.marks.size === 0 && now() < this.watch.currentUntil;
  }

  lend() {
    this.isLent = true;
    return this.items;
  }

  woken() {
    return new Promise((resolve) => this.waiters.add(() => resolve(null)));
  }

  wake() {
    for (const waiter of this.waiters) {
      waiter();
    }
    this.waiters.clear();
  }

  /** @param {number} revision */
  async waitForChange(revision) {
    const keepAlive = setInterval(() => {}, WAIT_MS_MAX);
    while (this.revision === revision && !this.controller.signal.aborted) {
      await this.woken();
    }
    clearInterval(keepAlive);
    return this.revision !== revision;
  }

  /** @returns {LiveMapping} */
  view() {
    const follower = this;
    return {
      get size() {
        return follower.items.size;
      },
      get revision() {
        return follower.revision;
      },
      get error() {
        return follower.trouble.error;
      },
      get: (key) => this.items.get(key),
      has: (key) => this.items.has(key),
      keys: () => this.lend().keys(),
      values: () => this.lend().values(),
      entries: () => this.lend().entries(),
      forEach: (visit, self) => this.lend().forEach(visit, self),
      [Symbol.iterator]: () => this.lend().entries(),
      ...typedReads(this.prefix, (key) => this.items.get(key)),
      snapshot: () => new Map(this.items),
      isCurrent: () => this.isCurrent(),
      isStale: () => this.isStale,
      waitForChange: (revision) => this.waitForChange(revision),
      close: this.close,
    };
  }
}
