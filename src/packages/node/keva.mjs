// keva.mjs: a client for Keva, with fail-over, watches and locks. Its manual is "keva help clients".
// SPDX-License-Identifier: Apache-2.0
import { randomUUID, X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { hostname } from "node:os";
import { resolve as resolvePath } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext, rootCertificates } from "node:tls";
import { urlToHttpOptions } from "node:url";

const NODE_TIMEOUT = "5s"; // After this time, a node gives up and says so.
const SILENCE_MS = 7000;
const UPLOAD_BYTES_PER_MS = 16; // The slowest link over which a large value still gets through.
const HEDGE_MS = 500; // After this time, a read or a renewal also asks the next node.
const PAUSE_MS = 100;
const LONG_PAUSE_MS = 1000;
const QUICK_RETRIES_MAX = 100; // Further retries in a row have the long pause.
const OPEN_PER_NODE_MAX = 2;
const TICK_MS = 50; // A timer stands still during a suspend, so each wait looks at the clock this often.
const AGENT_OPTIONS = { keepAlive: true, timeout: 5000, maxFreeSockets: 16 };
const TRY_NEXT = [0, 408, 502, 503, 504, 507]; // 0 stands for no answer.
const OUTCOME_UNKNOWN = [0, 500, 502, 504];

const WAIT_MS_MAX = 300_000; // The longest wait that a node allows.
const RESEND_MS = 40_000; // A waiting request is sent again before a proxy's usual timeout of a minute.
const PROBE_MS = 1000; // It checks its node this often, and leaves one that is silent for 1.5 times as long.
const HEARTBEAT_SILENCE_MS = 3000;
const WATCH_SILENCE_MS = 30_000; // For older nodes, which send no heartbeats.
const RENEWAL_MS_MAX = 1000; // A holder notices within this time that its key was deleted.
const RELEASE_MS = 5000;
const TTL_SECONDS_MIN = 1;

const ANSWER_BYTES_MAX = 256 << 20; // Also for one event of a watch.
const ACCESS_FILE_BYTES_MAX = 1 << 20;
const OWN_CA_NAME = /^CN=Keva cluster [0-9a-f]{8}$/;
const DEFAULT_PORT = 8380;
const KEYS_PATH = "/v1/storage/keys";
const TRANSACTION_PATH = "/v1/storage/txn";

// All clients share their idle connections, because a program may create a client for each request.
const PLAIN_AGENT = new http.Agent(AGENT_OPTIONS);
const DEFAULT_TLS_AGENT = tlsAgent({});

/** @typedef {{status: number, value: Buffer, revision: number}} Answer */
/** @typedef {Record<string, string | number>} Query */
/** @typedef {{key: string, value: Buffer, revision: number}} Item */
/** @typedef {Record<string, string | number | bigint | boolean | Uint8Array | undefined>} Step */
/** @typedef {{succeeded: boolean, revision: number, results: Record<string, any>[]}} Outcome */
/** @typedef {{ttl?: number, wait?: number | null, signal?: AbortSignal}} LockOptions Times are in seconds. */

/**
 * @typedef {object} WatchEvent
 * @property {"reset" | "put" | "delete" | "sync"} kind
 * @property {string} key Empty for "reset" and "sync".
 * @property {Buffer} value Empty except for "put".
 * @property {number} revision
 * @property {boolean} more More events of this revision, or of this reset, follow.
 */

/**
 * @typedef {object} Lock It counts as lost after two thirds of its TTL without a renewal.
 * @property {string} name
 * @property {string} value
 * @property {Step} condition True in a transaction while the key is this holder's.
 * @property {number} fencingNumber
 * @property {AbortSignal} signal Aborts when the lock counts as lost, or when the caller's signal aborts.
 * @property {() => boolean} isHeld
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

/** A client for one cluster. */
export class Keva {
  #session = new Session(this);

  /** @param {string[]} nodes @param {{token?: string, caFile?: string, timeout?: number}} options */
  constructor(nodes, { token, caFile, timeout = 30 } = {}) {
    if (nodes.length === 0 || !nodes.every((node) => /^https?:\/\//.test(node))) {
      throw new TypeError('give a list of nodes, such as ["https://host1:8380"]');
    }
    this.nodes = nodes;
    this.current = 0;
    /** @type {Record<string, string>} */
    this.headers = token ? authorization(token) : {};
    Object.defineProperty(this, "headers", { enumerable: false }); // console.log must not show the token.
    this.ca = caFile ? readFileSync(caFile) : undefined;
    this.timeoutMs = timeout * 1000;
  }

  /**
   * The client follows later changes of the file. `nodes` replace those that the file names.
   * @param {string} path @param {{nodes?: string[], timeout?: number}} options
   */
  static fromAccessFile(path, { nodes = [], timeout } = {}) {
    const keva = new Keva([`http://127.0.0.1:${DEFAULT_PORT}`], { timeout });
    keva.#session.accessFile = new AccessFile(path, nodes);
    keva.#session.accessFile.loadInto(keva.#session);
    return keva;
  }

  /**
   * Uses KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does.
   * @param {{timeout?: number}} options
   */
  static fromEnvironment({ timeout } = {}) {
    const nodes = splitList(process.env.KEVA_ENDPOINT ?? "");
    if (process.env.KEVA_ACCESS_FILE) {
      return Keva.fromAccessFile(process.env.KEVA_ACCESS_FILE, { nodes, timeout });
    }
    const urls = (nodes.length > 0 ? nodes : ["127.0.0.1"]).map((node) => nodeUrl(node, "http"));
    return new Keva(urls, { timeout });
  }

  /** @param {string} key @param {Query} parameters */
  async get(key, parameters = {}) {
    const answer = await this.request("GET", keyPath(key), "", parameters);
    return answer.status === 204 ? null : answer;
  }

  /** @param {string} key @param {string | Uint8Array} value @param {Query} parameters */
  async put(key, value, parameters = {}) {
    if (["boolean", "number", "bigint"].includes(typeof value)) {
      throw new TypeError("a value is text or bytes; convert it, for example with JSON.stringify");
    }
    const answer = await this.request("PUT", keyPath(key), value, parameters);
    return answer.revision;
  }

  /** @param {string} key @param {Query} parameters */
  async delete(key, parameters = {}) {
    await this.request("DELETE", keyPath(key), "", parameters);
  }

  /** @param {string} key @param {number | bigint} amount */
  async add(key, amount) {
    const answer = await this.request("POST", keyPath(key), "", { add: String(amount) });
    return BigInt(answer.value.toString());
  }

  /**
   * @param {string} method @param {string} path @param {string | Uint8Array} body
   * @param {Query} parameters
   */
  async request(method, path, body = "", parameters = {}) {
    const [route, ...queryText] = path.split("?");
    /** @type {Query} */
    const query = { ...Object.fromEntries(new URLSearchParams(queryText.join("?"))), ...parameters };
    const call = new Call(method, route, query, body);
    call.timeoutMs = this.timeoutMs;
    call.hedges = method === "GET" || "renew" in query;
    const wait = milliseconds(String(query.wait));
    // The node explains what is wrong with any other wait.
    if (wait > 0 && wait <= WAIT_MS_MAX) {
      call.waitUntil = now() + wait;
    }
    const reply = await this.#session.send(call);
    return reply.answer;
  }

  /**
   * The keys that begin with `prefix`, sorted. Each page is read at its own revision.
   * @returns {AsyncGenerator<Item, void, void>}
   */
  async *list(prefix = "") {
    /** @type {Query} */
    const query = { prefix, values: "" };
    do {
      const answer = await this.request("GET", KEYS_PATH, "", query);
      const page = JSON.parse(answer.value.toString());
      for (const item of page.keys) {
        yield { key: item.key, value: decodeValue(item), revision: item.revision };
      }
      query.after = page.next;
    } while (query.after);
  }

  /**
   * Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes.
   * @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @returns {Promise<Outcome>}
   */
  async transaction(conditions, then, otherwise = []) {
    const call = transactionCall(conditions, then, otherwise);
    const { answer } = await this.#session.send({ ...call, timeoutMs: this.timeoutMs });
    if (answer.status === 412) {
      return { succeeded: false, revision: answer.revision, results: [] };
    }
    // A sum has 64 bits, which JSON.parse would round.
    const outcome = JSON.parse(answer.value.toString().replace(/"value":\s*(-?\d+)/g, '"value":"$1"'));
    for (const result of outcome.results) {
      if ("add" in result) {
        result.value = BigInt(result.value);
      } else if (typeof (result.value ?? result.value_base64) === "string") {
        result.value = decodeValue(result);
        delete result.value_base64;
      }
    }
    return { succeeded: outcome.succeeded, revision: outcome.revision, results: outcome.results };
  }

  /**
   * The changes after the revision `since`. By default: "reset", all keys, "sync", and the changes.
   * @param {({key: string, prefix?: undefined} | {prefix: string, key?: undefined})
   *   & {since?: number, signal?: AbortSignal}} options
   * @returns {AsyncGenerator<WatchEvent, void, void>}
   */
  watch({ key, prefix, since = 0, signal }) {
    if (key !== undefined && prefix === undefined) {
      return new Watch(this.#session, keyPath(key), {}, since, signal).events();
    }
    if (prefix !== undefined && key === undefined) {
      return new Watch(this.#session, KEYS_PATH, { prefix }, since, signal).events();
    }
    throw new TypeError("give either {key} or {prefix}");
  }

  /**
   * Reads the keys that begin with `prefix`, and keeps them up to date until it is closed.
   * @param {string} prefix @param {{signal?: AbortSignal}} options @returns {Promise<LiveMapping>}
   */
  async mapping(prefix, { signal } = {}) {
    signal?.throwIfAborted();
    const follower = new Follower(this.#session, prefix, signal);
    await follower.start();
    return follower.view();
  }

  /**
   * Waits in line for up to `wait` seconds, and holds the lock until `work` has ended.
   * @template T
   * @param {string} name @param {LockOptions} options @param {(lock: Lock) => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  async lock(name, { ttl = 30, wait, signal }, work) {
    if (!Number.isFinite(ttl) || ttl < TTL_SECONDS_MIN || typeof (wait ?? 0) !== "number") {
      throw new RangeError(`ttl and wait are in seconds, and ttl must be at least ${TTL_SECONDS_MIN}`);
    }
    if (typeof work !== "function") {
      throw new TypeError("give a name, options, and the function that needs the lock");
    }
    const deadline = now() + (wait ?? Infinity) * 1000;
    if (!this.#session.wasServed) {
      // A wrong address fails here. Once a node has answered, the wait outlasts an outage.
      const read = new Call("GET", keyPath(name), {});
      await this.#session.send({ ...read, timeoutMs: this.timeoutMs, hedges: true, signal });
    }
    while (true) {
      // Each try has its own value, so a late grant of an earlier try is never taken for this one.
      const holder = new Holder(this.#session, name, ttl * 1000, signal);
      try {
        if (await holder.take(deadline)) {
          return await work(holder.keep());
        }
      } finally {
        await holder.release();
      }
      if (now() >= deadline) {
        throw new LockTimeout(new Map([[name, "another client holds the lock"]]), 412, false, "lock-timeout");
      }
      await sleep(Math.min(HEDGE_MS, Math.max(deadline - now(), 0)));
    }
  }
}

/** @typedef {{node: string, cluster: string | undefined}} Origin */

/** One try to take a lock, and the time in which it is held. */
class Holder {
  /** @type {Origin | undefined} Where the last grant or renewal came from. */ origin;
  /** @type {Call | undefined} */ unanswered;
  /** @type {NodeJS.Timeout | undefined} */ ticker;
  since = now(); // Before the last successful write or renewal was sent. The TTL began later.
  fencingNumber = 0;
  revision = 0;
  isLost = false;
  isReleased = false;
  controller = new AbortController();
  forwardAbort = () => this.controller.abort(this.signal?.reason);

  /** @param {Session} session @param {string} name @param {number} ttlMs @param {AbortSignal} [signal] */
  constructor(session, name, ttlMs, signal) {
    const host = hostname().replace(/[^\w.-]/g, "-");
    this.session = session;
    this.name = name;
    // The form that "keva lock" shows.
    this.value = `${host}:${process.pid}:${randomUUID().replaceAll("-", "")}`;
    this.condition = { key: name, value: this.value };
    this.ttlMs = ttlMs;
    this.ttl = `${Math.ceil(ttlMs)}ms`;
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
    this.origin = { node: reply.node, cluster: reply.clusters[0] };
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
    const call = new Call("PUT", keyPath(this.name), { if_absent: "", ttl: this.ttl }, this.value);
    const giveUpAt = Math.max(deadline, now()) + SILENCE_MS;
    call.accepts = [412];
    call.isHarmlessTwice = true;
    this.unanswered = call;
    try {
      const isCancelled = () => now() >= giveUpAt;
      const reply = await this.joinLine({ ...call, signal: this.signal, isCancelled }, deadline);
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
  async joinLine(call, deadline) {
    if (now() >= deadline) {
      return this.session.send({ ...call, hedges: true });
    }
    try {
      return await this.session.send({ ...call, waitUntil: deadline });
    } catch (error) {
      if (!(error instanceof KevaError && [400, 409].includes(error.status) && error.code)) {
        throw error;
      }
    }
    // The line is full, or the nodes are too old to have one. A wrong request is refused here again.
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
    const { name, value, condition, fencingNumber } = this;
    return {
      name,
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
    const options = { hedges: true, staysWith: this.origin, signal, isCancelled: () => !this.isHeld() };
    const renewal = new Call("POST", keyPath(this.name), { renew: "", ttl: this.ttl, if_rev: this.revision });
    let reply;
    try {
      reply = await this.session.send({ ...renewal, ...options, accepts: [400, 409, 412] });
      if (reply.answer.status !== 200) {
        // Older nodes have no renewals. And the revision may be that of our own unanswered write.
        const put = { put: this.name, value: this.value, ttl: this.ttl };
        reply = await this.session.send({ ...transactionCall([this.condition], [put]), ...options });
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
      this.lose("another client deleted or overwrote the key");
      return false;
    }
    this.since = sentAt;
    this.revision = reply.answer.revision;
    this.origin = { node: reply.node, cluster: reply.clusters[0] };
    return true;
  }

  async release() {
    clearInterval(this.ticker);
    this.signal?.removeEventListener("abort", this.forwardAbort);
    if (this.origin === undefined && this.unanswered === undefined) {
      return;
    }
    this.isHeld(); // It aborts the signal if the work has outlasted the lock.
    this.isReleased = true;
    const giveUpAt = now() + RELEASE_MS;
    if (this.unanswered !== undefined) {
      // The same write without a wait leaves the line, and a late copy of it then has no effect.
      await this.cleanUp(this.unanswered, giveUpAt);
    }
    const status = await this.cleanUp(transactionCall([this.condition], [{ delete: this.name }]), giveUpAt);
    if (status === 412) {
      this.lose("another client deleted or overwrote the key");
    }
  }

  /** @param {Call} call @param {number} giveUpAt */
  async cleanUp(call, giveUpAt) {
    const isCancelled = () => now() >= giveUpAt;
    try {
      const reply = await this.session.send({
        ...call,
        hedges: true,
        staysWith: this.origin,
        isCancelled,
      });
      return reply.answer.status;
    } catch {
      return 0; // The key expires.
    }
  }
}

/** Events without a gap or a duplicate. Once a node has answered, it outlasts any outage. */
class Watch {
  /** @type {Attempt | undefined} */ stream;
  delivered = 0; // Events after `since`. The next stream repeats them in the same order.
  isListing = false;
  currentUntil = 0;

  /**
   * @param {Session} session @param {string} path @param {Query} query @param {number} since
   * @param {AbortSignal} [signal]
   */
  constructor(session, path, query, since, signal) {
    this.session = session;
    this.since = since;
    this.call = { ...new Call("GET", path, { ...query, watch: "" }), hedges: true, streams: true, signal };
    this.call.timeoutMs = session.keva.timeoutMs;
  }

  /** @returns {AsyncGenerator<WatchEvent, void, void>} */
  async *events() {
    let stalls = 0;
    while (true) {
      const stream = await this.open();
      const abort = () => stream.abort();
      let silenceMs = WATCH_SILENCE_MS;
      if ("keva-heartbeat" in stream.headers) {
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

  async open() {
    while (true) {
      const query = { ...this.call.query, since: this.since };
      const stream = await this.session.send({ ...this.call, query });
      this.call.timeoutMs = Infinity;
      const cluster = this.stream?.clusters[0];
      this.stream = stream;
      const isReplaced = cluster && stream.clusters.length > 0 && !stream.clusters.includes(cluster);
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

      if (isChange || kind === "reset" || kind === "sync") {
        const more = line.more === true || this.isListing;
        yield { kind, key: line.key ?? "", value: decodeValue(line), revision: line.revision, more };
      }
    }
  }
}

/**
 * @typedef {object} LiveMappingState
 * @property {number} revision
 * @property {Error | undefined} error Why the cluster refuses the watch, such as a removed token.
 * @property {() => ReadonlyMap<string, Buffer>} snapshot All keys at one revision. It never changes.
 * @property {() => boolean} isCurrent Whether a node has confirmed the keys in the last few seconds.
 * @property {(revision: number) => Promise<boolean>} waitForChange False if it is closed first.
 * @property {() => void} close
 */

/**
 * The keys below a prefix, without the prefix. In an outage, it keeps their last values.
 * @typedef {ReadonlyMap<string, Buffer> & Readonly<LiveMappingState>} LiveMapping
 */

/** The watch behind a LiveMapping. It keeps the process alive only while the program waits for a change. */
class Follower {
  /** @type {Map<string, Buffer>} Replaced and never changed, so a loop over it sees one revision. */
  items = new Map();
  /** @type {Error | undefined} */ error;
  /** @type {Watch | undefined} */ watch;
  /** @type {Set<() => void>} */ waiters = new Set();
  revision = -1;
  controller = new AbortController();

  /** @param {Session} session @param {string} prefix @param {AbortSignal} [signal] */
  constructor(session, prefix, signal) {
    this.session = session;
    this.prefix = prefix;
    this.mayLackSlash = /[^/]$/.test(prefix);
    this.signal = signal;
    signal?.addEventListener("abort", this.close);
  }

  close = () => {
    this.signal?.removeEventListener("abort", this.close);
    this.controller.abort();
    this.wake();
  };

  async start() {
    this.follow();
    if (!(await this.waitForChange(-1))) {
      throw this.error ?? this.signal?.reason;
    }
  }

  async follow() {
    while (!this.controller.signal.aborted) {
      this.watch = new Watch(this.session, KEYS_PATH, { prefix: this.prefix }, 0, this.controller.signal);
      this.watch.call.isBackground = true;
      try {
        await this.apply(this.watch.events());
      } catch (error) {
        if (!this.controller.signal.aborted) {
          this.error = /** @type {Error} */ (error);
        }
      }
      if (this.revision < 0) {
        this.close();
      }
      await sleep(LONG_PAUSE_MS, null, { ref: false });
    }
  }

  /** @param {AsyncIterable<WatchEvent>} events */
  async apply(events) {
    let items;
    for await (const event of events) {
      items ??= new Map(this.items);
      const key = event.key.slice(this.prefix.length);
      if (this.mayLackSlash && key.startsWith("/")) {
        this.mayLackSlash = false; // One warning is enough.
        const advice = `use the prefix "${this.prefix}/"`;
        process.emitWarning(`the mapping of "${this.prefix}" has the key "${key}"; ${advice}`, "KevaWarning");
      }
      if (event.kind === "reset") {
        items.clear();
      } else if (event.kind === "put") {
        items.set(key, event.value);
      } else if (event.kind === "delete") {
        items.delete(key);
      }
      if (!event.more) {
        this.items = items;
        this.revision = event.revision;
        this.error = undefined;
        items = undefined;
        this.wake();
      }
    }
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
      await new Promise((resolve) => this.waiters.add(() => resolve(null)));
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
        return follower.error;
      },
      get: (key) => this.items.get(key),
      has: (key) => this.items.has(key),
      keys: () => this.items.keys(),
      values: () => this.items.values(),
      entries: () => this.items.entries(),
      forEach: (visit, self) => this.items.forEach(visit, self),
      [Symbol.iterator]: () => this.items.entries(),
      snapshot: () => new Map(this.items),
      isCurrent: () => !this.controller.signal.aborted && now() < (this.watch?.currentUntil ?? 0),
      waitForChange: (revision) => this.waitForChange(revision),
      close: this.close,
    };
  }
}

/** What the requests of one client share. */
class Session {
  /** @type {AccessFile | undefined} */ accessFile;
  /** @type {Set<string>} Proxies that remove Keva's headers. */ trusted = new Set();
  cluster = "";
  wasServed = false;
  tlsAgent = DEFAULT_TLS_AGENT;

  /** @param {Keva} keva */
  constructor(keva) {
    this.keva = keva;
  }

  /** @param {Call} call */
  send(call) {
    return new Exchange(this, call).run();
  }

  reload() {
    try {
      this.accessFile?.loadInto(this);
    } catch {
      // The file may be missing or incomplete while it is replaced. Its last content stays in use.
    }
  }

  /** @param {string} node */
  leave(node) {
    const { nodes, current } = this.keva;
    if (nodes[current % nodes.length] === node) {
      this.keva.current = (current + 1) % nodes.length;
    }
  }
}

/** A request, and how to retry it. A copy has the same idempotency key. */
class Call {
  /** @type {number[]} Refusals that are answers, not errors. */ accepts = [];
  /** @type {number | undefined} */ waitUntil;
  /** @type {Origin | undefined} Only the cluster of that reply may answer. */ staysWith;
  /** @type {AbortSignal | undefined} */ signal;
  isCancelled = () => false;
  timeoutMs = Infinity;
  hedges = false;
  isHarmlessTwice = false; // So is every call that hedges.
  streams = false;
  isCheck = false; // It asks about the address itself, so its answer needs no proof.
  isBackground = false; // It does not keep the process alive.
  idempotencyKey = randomUUID();

  /** @param {string} method @param {string} path @param {Query} query @param {string | Uint8Array} body */
  constructor(method, path, query, body = "") {
    this.method = method;
    this.path = path;
    this.query = query;
    this.body = Buffer.from(body); // A value of another type fails here, before a connection is open.
  }
}

/** Sends a call to one node after the other. */
class Exchange {
  /** @type {Set<Attempt>} */ open = new Set();
  /** @type {Attempt[]} */ finished = [];
  /** @type {Attempt | undefined} */ latest;
  /** @type {Attempt | undefined} */ probe;
  /** @type {Map<string, string>} */ errors = new Map();
  /** @type {Set<string>} Addresses at which no node accepts the request. */ refusing = new Set();
  /** @type {Set<string>} */ inOtherCluster = new Set();
  dueAt = 0;
  probeAt = Infinity;
  failures = 0;
  status = 0;
  code = "";
  maybeApplied = false;
  wake = () => {};

  /** @param {Session} session @param {Call} call */
  constructor(session, call) {
    this.session = session;
    this.keva = session.keva;
    this.call = call;
    this.cluster = call.staysWith ? call.staysWith.cluster : session.cluster;
    this.index = this.keva.current;
    this.deadline = now() + call.timeoutMs;
  }

  async run() {
    const ticker = setInterval(() => this.wake(), TICK_MS);
    if (this.call.isBackground) {
      ticker.unref();
    }
    try {
      while (!this.call.isCancelled()) {
        this.call.signal?.throwIfAborted();
        const attempt = this.finished.shift();
        if (attempt === undefined) {
          this.startWhatIsDue();
          await new Promise((resolve) => {
            this.wake = () => resolve(null);
          });
        } else if (attempt === this.probe) {
          this.onProbe(attempt);
        } else if (this.open.delete(attempt) && this.isAnswer(attempt)) {
          return attempt;
        }
      }
      throw this.error();
    } finally {
      clearInterval(ticker);
      for (const attempt of [...this.open, this.probe]) {
        attempt?.abort();
      }
    }
  }

  startWhatIsDue() {
    if (this.latest !== undefined && now() >= this.deadline) {
      if (this.open.size === 0) {
        throw this.error();
      }
    } else if (now() >= this.dueAt && ![...this.open].some((attempt) => attempt.isReceiving)) {
      this.startAttempt();
    }
    // A node is silent while a request waits, so only another request shows that it is alive.
    if (this.latest !== undefined && this.probe === undefined && now() >= this.probeAt) {
      const call = { ...new Call("GET", "/readyz", {}), isCheck: true };
      this.probeAt = now() + PROBE_MS;
      this.probe = new Attempt(this.session, this.latest.node, call, 1.5 * PROBE_MS);
      this.start(this.probe, {}, {});
    }
  }

  startAttempt() {
    const call = this.call;
    this.session.reload();
    if (this.couldApplyTwice()) {
      this.errors.set("the access file", "it has another token now, so the write was not repeated");
      throw this.error();
    }
    const node = this.keva.nodes[this.index % this.keva.nodes.length];
    this.index += 1;
    const atNode = [...this.open].filter((attempt) => attempt.node === node);
    if (atNode.length >= OPEN_PER_NODE_MAX) {
      if (call.waitUntil === undefined) {
        return;
      }
      atNode[0].abort();
      this.open.delete(atNode[0]);
      this.maybeApplied = true;
    }

    /** @type {Query} */
    const query = { ...call.query, timeout: NODE_TIMEOUT };
    let waitMs = 0;
    this.dueAt = now() + (call.hedges ? HEDGE_MS : Infinity);
    if (call.waitUntil !== undefined) {
      // Earlier attempts stay open: closing one would give up its place in line before this one has it.
      waitMs = Math.ceil(Math.min(Math.max(call.waitUntil - now(), 1), WAIT_MS_MAX));
      query.wait = `${waitMs}ms`;
      this.dueAt = now() + RESEND_MS;
      this.probeAt = now() + HEDGE_MS;
    }
    /** @type {Record<string, string>} */
    const headers = { ...this.keva.headers, "Keva-Cluster": this.cluster || "?1" };
    if (call.method !== "GET") {
      headers["Idempotency-Key"] = call.idempotencyKey;
    }
    if ("values" in query) {
      headers.Accept = "application/json"; // Older nodes insist on it.
    }
    if (call.streams) {
      Object.assign(headers, { Accept: "application/x-ndjson", "Keva-Heartbeat": "?1" });
    }
    this.latest = new Attempt(this.session, node, call, waitMs + SILENCE_MS);
    this.open.add(this.latest);
    this.start(this.latest, query, headers);
  }

  /** The cluster remembers an idempotency key under the name of the token. */
  couldApplyTwice() {
    if (this.latest === undefined || this.call.hedges || this.call.isHarmlessTwice) {
      return false;
    }
    return this.isInDoubt() && this.latest.authorization !== this.keva.headers.Authorization;
  }

  isInDoubt() {
    return this.maybeApplied || this.open.size > 0;
  }

  /** @param {Attempt} attempt @param {Query} query @param {Record<string, string>} headers */
  start(attempt, query, headers) {
    attempt.start(query, headers).then(() => {
      this.finished.push(attempt);
      this.wake();
    });
  }

  /** @param {Attempt} probe */
  onProbe(probe) {
    this.probe = undefined;
    if (this.latest?.node !== probe.node || !this.open.has(this.latest)) {
      return;
    }
    if (TRY_NEXT.includes(probe.response?.statusCode ?? 0)) {
      this.errors.set(probe.node, probe.reason);
      this.dueAt = 0;
      if (now() >= this.deadline) {
        throw this.error();
      }
    } else if (now() < (this.call.waitUntil ?? 0)) {
      this.deadline = now() + this.call.timeoutMs;
      this.failures = 0;
    }
  }

  /** Throws an error that no other node can mend. @param {Attempt} attempt */
  isAnswer(attempt) {
    const status = attempt.answer.status;
    if (attempt.isFromKeva && (isSuccess(status) || this.call.accepts.includes(status))) {
      attempt.isInDoubt = this.isInDoubt();
      this.session.wasServed = true;
      this.keva.current = Math.max(this.keva.nodes.indexOf(attempt.node), 0);
      if (attempt.clusters.length > 0 && this.call.staysWith === undefined) {
        this.session.cluster = attempt.clusters[0];
      }
      return true;
    }

    this.status = status;
    // A lock acts on other codes, such as "other-cluster", so those count only if they end the call.
    this.code = TRY_NEXT.includes(status) ? attempt.code : "";
    this.errors.set(attempt.node, attempt.reason);
    // A proxy may have passed the request on before it failed.
    if (OUTCOME_UNKNOWN.includes(status) || (status >= 500 && !attempt.isFromKeva)) {
      this.maybeApplied = true;
    }
    if (!this.mayRetry(attempt)) {
      throw this.error(attempt.code);
    }
    this.session.leave(attempt.node);
    if (attempt === this.latest) {
      this.failures += 1;
      this.dueAt = now() + (this.failures <= QUICK_RETRIES_MAX ? PAUSE_MS : LONG_PAUSE_MS);
      this.probeAt = Infinity;
    }
    return false;
  }

  /** @param {Attempt} attempt */
  mayRetry(attempt) {
    const status = attempt.answer.status;
    const nodes = this.keva.nodes;
    if (attempt.code === "other-cluster") {
      this.inOtherCluster.add(attempt.node);
      const isEverywhere = nodes.every((node) => this.inOtherCluster.has(node) || this.refusing.has(node));
      if (this.call.staysWith !== undefined) {
        return !isEverywhere && attempt.node !== this.call.staysWith.node;
      }
      // Another cluster is right after a restore. But it may be a mere copy, so it is the last resort.
      const isLate = now() >= this.deadline - this.call.timeoutMs / 2;
      if (isEverywhere || isLate || this.failures > QUICK_RETRIES_MAX) {
        this.cluster = "";
        this.session.cluster = "";
      }
      return true;
    }
    if (!attempt.isFromKeva || status === 421) {
      if (isRefusal(status)) {
        this.refusing.add(attempt.node);
      }
      return !nodes.every((node) => this.refusing.has(node));
    }
    if (status === 401) {
      this.session.reload();
      return attempt.authorization !== this.keva.headers.Authorization;
    }
    return attempt.code === "taken-over" || (TRY_NEXT.includes(status) && attempt.code !== "answer-gone");
  }

  error(code = this.code) {
    const errors = new Map(this.errors);
    for (const { node } of this.open) {
      errors.set(node, errors.get(node) ?? "no answer");
    }
    return new KevaError(errors, this.status, this.isInDoubt(), code);
  }
}

/** One request to one node. */
class Attempt {
  /** @type {http.ClientRequest | undefined} */ request;
  /** @type {http.IncomingMessage | undefined} */ response;
  /** @type {http.IncomingHttpHeaders} */ headers = {};
  /** @type {string[]} The cluster's ID, and after a recovery also the one before. */ clusters = [];
  /** @type {Answer} */ answer = { status: 0, value: Buffer.alloc(0), revision: 0 };
  /** @type {NodeJS.Timeout | undefined} */ timer;
  /** @type {string | undefined} */ authorization;
  /** @type {Attempt | undefined} */ proof;
  code = "";
  reason = "";
  isFromKeva = false;
  isReceiving = false;
  isInDoubt = false; // Another attempt of the same call may have taken effect.
  isAborted = false;

  /** @param {Session} session @param {string} node @param {Call} call @param {number} silenceMs */
  constructor(session, node, call, silenceMs) {
    this.session = session;
    this.node = node;
    this.call = call;
    this.silenceMs = silenceMs;
  }

  /**
   * Throws for a wrong argument. The promise never fails.
   * @param {Query} query @param {Record<string, string>} headers
   */
  start(query, headers) {
    const { method, body, isBackground } = this.call;
    this.authorization = headers.Authorization;
    let url;
    try {
      url = new URL(this.node);
    } catch {
      this.reason = "the address is malformed";
      return Promise.resolve();
    }
    const { protocol, hostname, port } = urlToHttpOptions(url);
    const search = new URLSearchParams(/** @type {Record<string, string>} */ (query));
    const options = { hostname, port, method, path: `${this.call.path}?${search}`, headers };
    const request =
      protocol === "https:"
        ? https.request({ ...options, agent: this.session.tlsAgent, ca: this.session.keva.ca })
        : http.request({ ...options, agent: PLAIN_AGENT });
    this.request = request;
    if (isBackground) {
      request.on("socket", (socket) => socket.unref());
    }
    this.expectWithin(this.silenceMs + body.length / UPLOAD_BYTES_PER_MS);
    /** @type {Promise<http.IncomingMessage>} */
    const responded = new Promise((resolve, reject) => request.on("response", resolve).on("error", reject));
    request.end(body);
    return this.receive(responded);
  }

  /** @param {number} silenceMs */
  expectWithin(silenceMs) {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.request?.destroy(new Error("timed out")), silenceMs).unref();
  }

  /** @param {Promise<http.IncomingMessage>} responded */
  async receive(responded) {
    try {
      this.response = await responded;
      const status = this.response.statusCode ?? 0;
      this.headers = this.response.headers;
      this.clusters = splitList(String(this.headers["keva-cluster"] ?? ""));
      this.isFromKeva = this.hasKevaHeader();
      if (!this.isFromKeva && (isSuccess(status) || status === 304)) {
        this.isFromKeva = !this.call.isCheck && (await this.isKevaBehindProxy());
      }
      this.isReceiving = this.isFromKeva;
      const staysOpen = this.call.streams && this.isFromKeva && status === 200;
      this.judge(status, staysOpen ? Buffer.alloc(0) : await this.readBody());
    } catch (error) {
      this.reason = String(error instanceof AggregateError ? error.errors : error);
      this.isFromKeva = false;
      this.abort();
    }
    clearTimeout(this.timer);
  }

  hasKevaHeader() {
    return Object.keys(this.headers).some((name) => name.startsWith("keva-"));
  }

  /** Any web server says 200. Without Keva's headers, that counts only if the address proves itself. */
  async isKevaBehindProxy() {
    if (!this.session.trusted.has(this.node)) {
      const call = {
        ...new Call("GET", "/v1/cluster", {}),
        isCheck: true,
        isBackground: this.call.isBackground,
      };
      this.proof = new Attempt(this.session, this.node, call, SILENCE_MS);
      await this.proof.start({}, this.session.keva.headers);
      if (!this.proof.hasKevaHeader() && this.proof.isFromKeva) {
        this.session.trusted.add(this.node);
      }
    }
    return this.session.trusted.has(this.node);
  }

  /** @param {number} status @param {Buffer} value */
  judge(status, value) {
    const fields = status >= 400 || !this.isFromKeva ? parseFields(value) : {};
    this.reason = `status ${status}`;
    if (status >= 400 && "code" in fields && "detail" in fields && "applied" in fields) {
      this.isFromKeva = true;
      this.code = String(fields.code);
      this.reason = `${fields.detail} (${status} ${this.code})`;
    } else if (this.call.isCheck && "summary" in fields && "members" in fields) {
      this.isFromKeva = true;
    } else if (!this.isFromKeva) {
      this.reason += " from a server that is not Keva; check the address, and any proxy there";
    }
    if (this.authorization) {
      this.reason = this.reason.replaceAll(this.authorization.replace("Bearer ", ""), "TOKEN");
    }
    const revision = Number(
      String(this.headers.etag ?? this.headers["keva-revision"]).match(/\d+/)?.[0] ?? 0,
    );
    this.answer = { status: this.isFromKeva || status >= 400 ? status : 0, value, revision };
  }

  /** Time in which the caller is busy does not count as silence. @param {number} silenceMs */
  async *chunks(silenceMs) {
    this.expectWithin(silenceMs);
    for await (const chunk of this.response ?? []) {
      clearTimeout(this.timer);
      yield/** @type {Buffer} */ (chunk);
      this.expectWithin(silenceMs);
    }
  }

  async readBody() {
    const body = new Pieces();
    for await (const chunk of this.chunks(SILENCE_MS)) {
      body.add(chunk);
    }
    return body.take();
  }

  /** The complete events of a stream, until it ends or is silent. @param {number} silenceMs */
  async *lines(silenceMs) {
    const line = new Pieces();
    try {
      for await (let rest of this.chunks(silenceMs)) {
        while (rest.includes("\n")) {
          const end = rest.indexOf("\n");
          line.add(rest.subarray(0, end));
          rest = rest.subarray(end + 1);
          const event = parseFields(line.take());
          if (this.isAborted || !("event" in event)) {
            return;
          }
          yield event;
        }
        line.add(rest);
      }
    } catch {
      // The watch resumes on the next node.
    }
  }

  abort() {
    this.isAborted = true;
    clearTimeout(this.timer);
    this.proof?.abort();
    this.request?.destroy();
  }
}

/** Bytes that arrive in pieces. */
class Pieces {
  /** @type {Buffer[]} */ pieces = [];
  length = 0;

  /** @param {Buffer} piece */
  add(piece) {
    this.length += piece.length;
    if (this.length > ANSWER_BYTES_MAX) {
      throw new Error(`the answer has more than ${ANSWER_BYTES_MAX} bytes`);
    }
    this.pieces.push(piece);
  }

  take() {
    this.length = 0;
    return Buffer.concat(this.pieces.splice(0));
  }
}

/** A configuration file of curl. Its comments name the nodes, and hold the cluster's CA. */
class AccessFile {
  /** @type {Buffer | undefined} */ content;

  /** @param {string} path @param {string[]} nodes */
  constructor(path, nodes) {
    if (/\n|bearer /i.test(path)) {
      throw new TypeError("give the path of the access file, not its content");
    }
    this.path = resolvePath(path);
    this.nodes = nodes;
  }

  /** @param {Session} session */
  loadInto(session) {
    const file = statSync(this.path);
    if (this.content !== undefined && !file.isFile()) {
      return; // A pipe can be read only once.
    }
    if (file.size > ACCESS_FILE_BYTES_MAX || file.isCharacterDevice()) {
      throw new Error(`${this.path}: this is not an access file`);
    }
    const content = readFileSync(this.path);
    if (this.content?.equals(content)) {
      return;
    }
    const encoding = { fffe: "utf-16le", feff: "utf-16be" }[content.toString("hex", 0, 2)] ?? "utf-8";
    const text = new TextDecoder(encoding).decode(content).replace(/^[ \t]+|[ \t]+$/gm, "");
    const headers = authorization(this.token(text));
    const pins = options(text, "pinnedpubkey").at(-1)?.split(";");
    const agent = this.agent(text, pins);
    const listed = notes(text, "endpoint").at(-1) ?? notes(text, "nodes").at(-1);
    const fallback = this.content === undefined ? ["127.0.0.1"] : session.keva.nodes;
    const nodes = [this.nodes, splitList(listed ?? "")].find((list) => list.length > 0) ?? fallback;
    // Without a pinned key, a node on this host may have no certificate.
    session.keva.nodes = nodes.map((node) => nodeUrl(node, !pins && isLoopback(node) ? "http" : "https"));
    Object.assign(session.keva.headers, headers);
    session.tlsAgent = agent;
    this.content = content;
  }

  /** @param {string} text */
  token(text) {
    for (const header of options(text, "header|H")) {
      const bearer = header.match(/^authorization:\s*bearer\s+(\S+)\s*$/i);
      if (bearer) {
        return bearer[1];
      }
    }
    const token =
      options(text, "oauth2-bearer").at(-1) ?? options(text, "user|u").at(-1)?.match(/:(.+)/)?.[1];
    if (!token) {
      throw new Error(`${this.path}: there is no token in it; create the file with keva access add`);
    }
    return token;
  }

  /** @param {string} text @param {string[] | undefined} pins */
  agent(text, pins) {
    const authorities = [];
    for (const note of notes(text, "ca")) {
      const [pin, certificate] = note.split(" ");
      try {
        if (!pins || pins.includes(`sha256//${pin}`)) {
          authorities.push(new X509Certificate(Buffer.from(certificate, "base64")));
        }
      } catch {
        // A damaged CA counts as missing.
      }
    }
    if (pins && authorities.length === 0) {
      const advice = "update the file with keva access add";
      throw new Error(`${this.path}: the line '# keva-ca' is missing or damaged; ${advice}`);
    }
    if (authorities.length === 0) {
      return DEFAULT_TLS_AGENT;
    }

    // With a pinned key, only that key's CA counts. Without one, the CAs of Node.js count too.
    const ca = authorities.map(String);
    if (!pins) {
      const extra = process.env.NODE_EXTRA_CA_CERTS;
      ca.push(...rootCertificates, ...(extra ? [readFileSync(extra, "utf8")] : []));
    }
    const secureContext = createSecureContext({ ca });
    // The cluster's own CA signs only its nodes, so their names add nothing. Any other CA signs strangers.
    if (pins && authorities.every((authority) => OWN_CA_NAME.test(authority.subject))) {
      return tlsAgent({ secureContext, checkServerIdentity: () => undefined });
    }
    return tlsAgent({ secureContext });
  }
}

/** It verifies even with NODE_TLS_REJECT_UNAUTHORIZED=0. @param {https.AgentOptions} settings */
function tlsAgent(settings) {
  return new https.Agent({ ...AGENT_OPTIONS, ...settings, rejectUnauthorized: true });
}

/** @param {string} text @param {string} names */
function options(text, names) {
  const pattern = new RegExp(`^-*(?:${names})[ \\t=:]+(?:"([^"\\n]*)"|([^"\\r\\n]+?)(?:[ \\t]+#.*)?$)`, "gm");
  return [...text.matchAll(pattern)].map((found) => found[1] ?? found[2]);
}

/** @param {string} text @param {string} name */
function notes(text, name) {
  const pattern = new RegExp(`^#[ \\t]*keva-${name}[ \\t]*[:=][ \\t]*(.+)$`, "gm");
  return [...text.matchAll(pattern)].map((found) => found[1]);
}

/** @param {string} text */
function splitList(text) {
  return text.split(/[,\s]+/).filter((word) => word !== "");
}

/** @param {string} node */
function isLoopback(node) {
  return /^(localhost|127(\.\d+){3}|\[::1\])(:\d+)?\/?$/.test(node);
}

/** @param {string} node @param {string} scheme */
function nodeUrl(node, scheme) {
  const parts = node.match(/^(?:(https?):\/\/)?([\w.-]+|\[[\w:.%]+\])(?::(\d{1,5}))?\/?$/);
  if (parts === null || Number(parts[3]) > 0xffff) {
    throw new TypeError("a node must be HOST, HOST:PORT, http://HOST:PORT or https://HOST:PORT");
  }
  return `${parts[1] ?? scheme}://${parts[2]}:${parts[3] ?? DEFAULT_PORT}`;
}

/** @param {string} token */
function authorization(token) {
  if (!/^[ -~]*$/.test(token.trim())) {
    throw new TypeError("a token is one line of ASCII; for an access file, use Keva.fromAccessFile");
  }
  return { Authorization: `Bearer ${token.trim()}` };
}

/** @param {string} key */
function keyPath(key) {
  return `/v1/storage/key/${encodeURIComponent(key)}`;
}

/** @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @returns {Call} */
function transactionCall(conditions, then, otherwise = []) {
  const lists = [`"if":${encodeSteps(conditions)}`, `"then":${encodeSteps(then)}`];
  if (otherwise.length > 0) {
    lists.push(`"else":${encodeSteps(otherwise)}`);
  }
  return { ...new Call("POST", TRANSACTION_PATH, {}, `{${lists.join(",")}}`), accepts: [412] };
}

/** @param {Step[]} steps */
function encodeSteps(steps) {
  const encoded = steps.map(({ value, ...step }) => {
    if (value instanceof Uint8Array) {
      return { ...step, value_base64: Buffer.from(value).toString("base64") };
    }
    return { ...step, value };
  });
  // JSON.stringify has no form for a bigint, so it gets one as text, and the quotes are removed.
  const text = JSON.stringify(encoded, (_, value) => (typeof value === "bigint" ? String(value) : value));
  return text.replace(/"(by|rev)":"(-?\d+)"/g, '"$1":$2');
}

/** @param {Record<string, any>} fields */
function decodeValue(fields) {
  return "value_base64" in fields
    ? Buffer.from(fields.value_base64, "base64")
    : Buffer.from(fields.value ?? "");
}

/** @param {Buffer} body @returns {Record<string, any>} */
function parseFields(body) {
  try {
    return Object(JSON.parse(body.toString()));
  } catch {
    return {};
  }
}

/** @param {number} status */
function isSuccess(status) {
  return status >= 200 && status < 300;
}

/** Whether a later retry would get the same status. @param {number} status */
function isRefusal(status) {
  return status >= 400 && status < 500 && ![408, 429].includes(status);
}

/** 0 for anything but a duration such as "60s". @param {string} duration */
function milliseconds(duration) {
  const [, number = "0", unit = "ms"] = duration.match(/^(\d+)(ms|s|m)$/) ?? [];
  return Number(number) * ({ s: 1000, m: 60_000 }[unit] ?? 1);
}

const clock = { offset: Date.now() - performance.now(), suspended: 0 };

/**
 * Milliseconds on a clock that never goes back, and keeps running during a suspend. Only the time of day
 * shows a suspend, so setting that forward looks like one. This costs a lock at worst, and never prolongs it.
 */
function now() {
  const steady = performance.now();
  const offset = Date.now() - steady;
  if (offset > clock.offset + TICK_MS) {
    clock.suspended += offset - clock.offset;
  }
  clock.offset = offset;
  return steady + clock.suspended;
}
