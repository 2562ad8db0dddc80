// keva.mjs: a client for Keva, with fail-over, watches and locks. Its manual is "keva help clients".
// SPDX-License-Identifier: Apache-2.0
//
// The main classes, from the API down to the socket:
//   Keva              the client; it turns each request into a Call
//   Holder            acquires a lock, renews it, and releases it
//   Watch, Follower   a stream of changes, and the local copy of the keys behind a LiveMapping
//   Session, Shared   send a client's calls, and keep the state that those calls share
//   CallQueue         limits how many short calls run at once
//   Exchange          runs one Call, with retries, failover and hedged requests
//   Attempt, Reply    one request to one node, and its result
//   Transfer, Host    HTTP on one connection, and cached name lookups
//   AccessFile        reads the token, the nodes and the CA from a file, and again when it changes
//
// The client starts no threads. Timers renew the locks, so a program that blocks the event loop can lose one.
import { randomUUID, X509Certificate } from "node:crypto";
import dns from "node:dns";
import { readFileSync, statSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { Socket } from "node:net";
import { hostname } from "node:os";
import { resolve as resolvePath } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext, rootCertificates } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { promisify, types } from "node:util";

// The types come before a private item. Before an export, TypeScript would copy them as its comment.
/**
 * The response to a request: its HTTP status, its body, and its revision (0 if it has none).
 * @typedef {{status: number, value: Buffer, revision: number}} Answer
 */

/**
 * A value to write: text or bytes.
 * @typedef {string | Uint8Array | ArrayBuffer | DataView} Value
 */

/**
 * The time limit of one call. A number is in seconds.
 * @typedef {{timeout?: number | string | null}} CallOptions
 */

/**
 * One key from `list`, with its value and the revision of its last change.
 * @typedef {{key: string, value: Buffer, revision: number}} Item
 */

/**
 * A condition or an operation of a transaction, with the fields of the API.
 * @typedef {Record<string, Value | number | bigint | boolean | undefined>} Step
 */

/**
 * The result of a transaction: whether all conditions were true, and a result for each operation that ran.
 * @typedef {{succeeded: boolean, revision: number, results: Record<string, any>[]}} Outcome
 */

/**
 * A lock's time to live, and the longest wait for it, both in seconds.
 * @typedef {{ttl?: number, wait?: number | null, signal?: AbortSignal}} LockOptions
 */

/**
 * Parameters of the API. True sets a flag, and false omits it. A number for a time is in seconds.
 * @typedef {Record<string, string | number | bigint | boolean | null | undefined>} RequestParameters
 */

/**
 * The parameters of a query string.
 * @typedef {Record<string, string | number>} Query
 */

/**
 * The address of a node, and the ID of its cluster.
 * @typedef {{node: string, cluster: string | undefined}} Origin
 */

/**
 * One event of a watch. "put" and "delete" report a change; an expiry is a "delete". After "reset", forget
 * all keys: a "put" follows for each existing key, and then "sync".
 * @typedef {object} WatchEvent
 * @property {"reset" | "put" | "delete" | "sync"} kind
 * @property {string} key Empty for "reset" and "sync".
 * @property {Buffer} value Empty except for "put".
 * @property {number} revision
 * @property {boolean} more More events of this revision, or of this reset, follow.
 */

/**
 * @typedef {object} Lock A held lock. It counts as lost after two thirds of its TTL without a renewal.
 * @property {string} name
 * @property {string} value
 * @property {Step} condition True in a transaction while the key is this holder's.
 * @property {number} fencingNumber The fencing token: the revision at which the lock was granted.
 * @property {AbortSignal} signal Aborts when the lock counts as lost, or when the caller's signal aborts.
 * @property {() => boolean} isHeld
 */

const NODE_TIMEOUT_MS = 5000; // After this time, a node gives up and says so.
const SILENCE_MS = 7000;
const HEDGE_MS = 500; // After this time, a read or a renewal also asks the next node.
const PAUSE_MS = 100;
const LONG_PAUSE_MS = 1000;
const QUICK_RETRIES_MAX = 100; // Further retries in a row have the long pause.
const OPEN_PER_NODE_MAX = 2;
const TICK_MS = 50; // A timer stands still during a suspend, so each wait looks at the clock this often.
const TIMER_MS_MAX = 2 ** 31 - 1; // A longer timer fires at once.
const TRY_NEXT = [0, 408, 502, 503, 504, 507]; // 0 stands for no answer.
const OUTCOME_UNKNOWN = [0, 500, 502, 504];
const GRACE_MS = 250; // A node gives up at the call's deadline, and its reason may arrive within this time.
const RETRY_WINDOW_MS = 300_000; // Later, the cluster may have forgotten a write's idempotency key.
const RESTORED_REVISION_MIN = 10 ** 12; // Only a cluster that was restored or recovered has such revisions.
const LASTING_MS = 10_000; // A watch or a waiter that fails for this time gives a warning.

const CALLS_AT_ONCE_MAX = 20; // Further calls of a client queue, except those of locks, waits and watches.
const IDLE_CONNECTIONS_MAX = 24; // For each node.
const IDLE_MS_MAX = 30_000; // A router may have forgotten an older connection.
const AGENT_OPTIONS = { keepAlive: true, timeout: IDLE_MS_MAX, maxFreeSockets: IDLE_CONNECTIONS_MAX };
const LOOKUP_MS = 250; // After this time, the last addresses of a name are used.
const CACHE_ENTRIES_MAX = 256;
const SEND_BYTES = 1 << 13; // An idle connection takes so much at once. A larger request is an upload.
const HEDGE_BYTES_PER_MS = 64; // On a slower link, an upload may be sent twice.
const UPLOAD_BYTES_PER_MS = 16; // The slowest link over which a large value still gets through.

const WAIT_MS_MAX = 300_000; // The longest wait that a node allows.
const RESEND_MS = 40_000; // A waiting request is sent again before a proxy's usual timeout of a minute.
const PROBE_MS = 1000; // It checks its node this often, and leaves one that is silent for 1.5 times as long.
const HEARTBEAT_SILENCE_MS = 3000;
const WATCH_SILENCE_MS = 30_000; // The longest silence, and the limit for a stream without heartbeats.
const RENEWAL_MS_MAX = 1000; // A holder notices within this time that its key was deleted.
const RELEASE_MS = 5000;
const TTL_SECONDS_MIN = 1;

const ANSWER_BYTES_MAX = 256 << 20; // Also for a whole listing, and for one event of a watch.
const LISTING_ATTEMPTS_MAX = 3; // Behind a proxy, a listing that has ended early can look like a whole answer.
const REASON_LENGTH_MAX = 4096;
const ACCESS_FILE_BYTES_MAX = 1 << 20;
const OWN_CA_NAME = /^CN=Keva cluster [0-9a-f]{8}$/;
const DEFAULT_PORT = 8380;
const KEYS_PATH = "/v1/storage/keys";
const TRANSACTION_PATH = "/v1/storage/txn";
const TIME_PARAMETERS = ["ttl", "wait", "timeout"];
const NUMBER_PARAMETERS = ["if_rev", "add", "rev", "slots"]; // Without one, a request means something else.
const SHARED_PROPERTY = "keva shared"; // A private field would throw behind a Proxy.

// All clients share their idle connections, because a program may create a client for each request.
const PLAIN_AGENT = new http.Agent(AGENT_OPTIONS);
const DEFAULT_TLS_AGENT = tlsAgent({});
/** @type {Map<string, https.Agent>} Those of access files, by what they trust. */
const TLS_AGENTS = new Map();
/** @type {Map<string, Host>} */
const HOSTS = new Map();

/**
 * A call has failed: the cluster refused it, or no node answered in time. `status` is the HTTP status, or 0
 * without an answer. `code` is the name of the error, or empty. If `maybeApplied` is true, the write may have
 * taken effect despite the error.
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

/** A client for one cluster, which retries and fails over between its nodes. */
export class Keva {
  /** @param {string[]} nodes @param {{token?: string | null, caFile?: string, timeout?: number}} options */
  constructor(nodes, { token, caFile, timeout = 30 } = {}) {
    if (nodes.length === 0 || !nodes.every((node) => /^https?:\/\//.test(node))) {
      throw new TypeError('give a list of nodes, such as ["https://host1:8380"]');
    }
    this.nodes = nodes;
    this.current = 0;
    /** @type {Record<string, string>} */
    this.headers = token ? authorization(token) : {};
    Object.defineProperty(this, "headers", { enumerable: false }); // console.log must not show the token.
    /** @type {Buffer | undefined} */
    this.ca = caFile ? unpooled(readFileSync(caFile)) : undefined;
    this.timeoutMs = timeout * 1000;
    Object.defineProperty(this, SHARED_PROPERTY, { value: new Shared(), configurable: true });
  }

  /**
   * Creates a client from an access file, and follows later changes of that file. The option `nodes` replaces
   * the nodes that the file names.
   * @param {string} path @param {{nodes?: string[], timeout?: number}} options
   */
  static fromAccessFile(path, { nodes = [], timeout } = {}) {
    const keva = new Keva([`http://127.0.0.1:${DEFAULT_PORT}`], { timeout });
    const session = new Session(keva);
    session.shared.accessFile = new AccessFile(session, path, nodes);
    session.shared.accessFile.load();
    return keva;
  }

  /**
   * Creates a client from KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does.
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

  /**
   * Reads the key's value, with its revision. Returns null if the key does not exist.
   * @param {string} key @param {RequestParameters} parameters
   */
  async get(key, parameters = {}) {
    const answer = await this.request("GET", keyPath(key), "", parameters);
    return answer.status === 204 ? null : answer;
  }

  /**
   * Writes the key, and returns the new revision.
   * @param {string} key @param {Value} value @param {RequestParameters} parameters
   */
  async put(key, value, parameters = {}) {
    if (value === undefined || value === null) {
      throw valueError(); // For a request, these mean that it has no body.
    }
    const answer = await this.request("PUT", keyPath(key), value, parameters);
    return answer.revision;
  }

  /**
   * Deletes the key.
   * @param {string} key @param {RequestParameters} parameters
   */
  async delete(key, parameters = {}) {
    await this.request("DELETE", keyPath(key), "", parameters);
  }

  /**
   * Adds to the number in the key, and returns the sum. A missing key counts as 0.
   * @param {string} key @param {number | bigint} amount @param {RequestParameters} parameters
   */
  async add(key, amount, parameters = {}) {
    const answer = await this.request("POST", keyPath(key), "", { ...parameters, add: String(amount) });
    return BigInt(answer.value.toString());
  }

  /**
   * Sends any request of the API except a watch. It tries the next node if one fails.
   * @param {string} method @param {string} path @param {Value | null} body @param {RequestParameters} parameters
   */
  async request(method, path, body = "", parameters = {}) {
    const session = new Session(this);
    const [route, ...queryText] = path.split("?");
    const { timeout, ...query } = encodeQuery(queryText.join("?"), parameters);
    const call = new Call(method, route, query, body ?? "");
    session.setTimeLimit(call, timeout);
    call.hedges = method === "GET" || "renew" in query;
    call.queues = !("wait" in query || "renew" in query);
    const wait = milliseconds(query.wait) ?? 0;
    // The node explains what is wrong with any other wait.
    if (wait > 0 && wait <= WAIT_MS_MAX) {
      call.waitUntil = now() + wait;
    }
    const { reply } = await session.send(call);
    return reply.answer;
  }

  /**
   * The keys that begin with `prefix`, sorted, as they were at one revision.
   * @param {string} prefix @param {CallOptions} options @returns {AsyncGenerator<Item, void, void>}
   */
  async *list(prefix = "", { timeout } = {}) {
    /** @type {RequestParameters} */
    const query = { prefix, values: "" };
    if (timeout !== undefined) {
      query.timeout = timeout;
    }
    const first = await this.request("GET", KEYS_PATH, "", query);
    const page = JSON.parse(first.value.toString());
    if (!page.next) {
      yield* page.keys.map(decodeItem);
      return;
    }

    // A further page would have its own revision, so a long listing is a stream.
    for (let attempt = 0; attempt < LISTING_ATTEMPTS_MAX; attempt += 1) {
      const answer = await this.request("GET", KEYS_PATH, "", { ...query, limit: "all" });
      const items = decodeListing(answer.value);
      if (items !== undefined) {
        yield* items;
        return;
      }
    }
    const reason = `it ended early ${LISTING_ATTEMPTS_MAX} times; see keva status, and check any proxy`;
    throw new KevaError(new Map([["the listing", reason]]), 0, false);
  }

  /**
   * Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes.
   * @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @param {CallOptions} options
   * @returns {Promise<Outcome>}
   */
  async transaction(conditions, then, otherwise = [], { timeout } = {}) {
    const session = new Session(this);
    const call = transactionCall(conditions, then, otherwise);
    session.setTimeLimit(call, timeout);
    const { reply } = await session.send({ ...call, queues: true });
    const answer = reply.answer;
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
   * Watches a key or a prefix for the changes after the revision `since`. Without `since`, the events are
   * "reset", a "put" for each key, "sync", and then the changes.
   * @param {({key: string, prefix?: undefined} | {prefix: string, key?: undefined})
   *   & {since?: number, signal?: AbortSignal}} options
   * @returns {AsyncGenerator<WatchEvent, void, void>}
   */
  watch({ key, prefix, since = 0, signal }) {
    if (key !== undefined && prefix === undefined) {
      return new Watch(new Session(this), keyPath(key), {}, since, signal).events();
    }
    if (prefix !== undefined && key === undefined) {
      return new Watch(new Session(this), KEYS_PATH, { prefix }, since, signal).events();
    }
    throw new TypeError("give either {key} or {prefix}");
  }

  /**
   * Reads the keys that begin with `prefix`, and keeps them up to date until it is closed.
   * @param {string} prefix @param {{signal?: AbortSignal}} options @returns {Promise<LiveMapping>}
   */
  async mapping(prefix, { signal } = {}) {
    signal?.throwIfAborted();
    const follower = new Follower(new Session(this), prefix, signal);
    await follower.start();
    return follower.view();
  }

  /**
   * Waits in the lock's queue for up to `wait` seconds, and holds the lock until `work` has ended.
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
    const session = new Session(this);
    if (!session.shared.wasServed) {
      // A wrong address fails here. Once a node has answered, the wait outlasts an outage.
      const read = new Call("GET", keyPath(name), {});
      await session.send({ ...read, timeoutMs: this.timeoutMs, hedges: true, signal });
    }
    while (true) {
      // Each try has its own value, so a late grant of an earlier try is never taken for this one.
      const holder = new Holder(session, name, ttl * 1000, signal);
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

/** Makes one try to acquire a lock, and then renews and releases it. */
class Holder {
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

  /** @param {Session} session @param {string} name @param {number} ttlMs @param {AbortSignal} [signal] */
  constructor(session, name, ttlMs, signal) {
    const host = hostname().replace(/[^\w.-]/g, "-");
    this.session = session;
    this.name = name;
    // The form that "keva lock" shows.
    this.value = `${host}:${process.pid}:${randomUUID().replaceAll("-", "")}`;
    this.condition = { key: name, value: this.value };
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
    const call = new Call("PUT", keyPath(this.name), { if_absent: "", ttl: this.ttl }, this.value);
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
    const renewal = new Call("POST", keyPath(this.name), { renew: "", ttl: this.ttl, if_rev: this.revision });
    let reply;
    try {
      reply = await this.ask({ ...renewal, signal, accepts: [412] });
      if (reply.answer.status !== 200) {
        // The key may have the revision of our own unanswered write.
        const put = { put: this.name, value: this.value, ttl: this.ttl };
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
    const status = await this.cleanUp(transactionCall([this.condition], [{ delete: this.name }]), giveUpAt);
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

/**
 * A stream of changes without a gap or a duplicate. Once a node has answered, it resumes after any outage.
 */
class Watch {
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

/**
 * @typedef {object} LiveMappingState What a LiveMapping offers besides the methods of a Map.
 * @property {number} revision
 * @property {Error | undefined} error Why the keys get no updates, such as an outage or a removed token.
 * @property {() => ReadonlyMap<string, Buffer>} snapshot All keys at one revision. It never changes.
 * @property {() => boolean} isCurrent Whether a node has confirmed the keys in the last few seconds.
 * @property {(revision: number) => Promise<boolean>} waitForChange Waits until the mapping has another
 * revision. Returns false if the mapping is closed first.
 * @property {() => void} close
 */

/**
 * A local, read-only copy of the keys below a prefix, which a watch keeps up to date. Its keys do not include
 * the prefix. In an outage or during a large push, it keeps their last values.
 * @typedef {ReadonlyMap<string, Buffer> & Readonly<LiveMappingState>} LiveMapping
 */

/** The watch behind a LiveMapping. It keeps the process alive only while the program waits for a change. */
class Follower {
  /** @type {Map<string, Buffer>} */ items = new Map();
  isLent = false; // A loop may be reading `items`, and must see one revision.
  /** @type {Watch | undefined} */ watch;
  /** @type {Set<() => void>} */ waiters = new Set();
  revision = -1;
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
  };

  async start() {
    this.follow();
    if (!(await this.waitForChange(-1))) {
      this.signal?.throwIfAborted();
      throw this.trouble.error;
    }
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
          this.trouble.note(/** @type {Error} */ (error));
        }
      }
      if (this.revision < 0) {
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
        process.emitWarning(`the mapping of "${this.prefix}" has the key "${key}"; ${advice}`, "KevaWarning");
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
        return follower.trouble.error;
      },
      get: (key) => this.items.get(key),
      has: (key) => this.items.has(key),
      keys: () => this.lend().keys(),
      values: () => this.lend().values(),
      entries: () => this.lend().entries(),
      forEach: (visit, self) => this.lend().forEach(visit, self),
      [Symbol.iterator]: () => this.lend().entries(),
      snapshot: () => new Map(this.items),
      isCurrent: () => this.isCurrent(),
      waitForChange: (revision) => this.waitForChange(revision),
      close: this.close,
    };
  }
}

/** The last error of a watch or a wait that keeps retrying. It warns once, if the failure lasts. */
class Trouble {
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
      process.emitWarning(`${this.subject} fails, and keeps trying: ${error.message}`, "KevaWarning");
    }
  }
}

/** What the requests of one client share. */
class Shared {
  /** @type {AccessFile | undefined} */ accessFile;
  cluster = "";
  firstCluster = ""; // The client may return to it from a restored copy.
  wasServed = false;
  tlsAgent = DEFAULT_TLS_AGENT;
  queue = new CallQueue();
  unwrap = () => this; // A Proxy around the client may also wrap this object.
}

/** Sends the calls of a client, which may be behind a Proxy that changes its settings. */
class Session {
  /** @param {Keva} keva */
  constructor(keva) {
    this.keva = keva;
    /** @type {Shared} */
    this.shared = Reflect.get(keva, SHARED_PROPERTY).unwrap();
  }

  /** @param {Call} call */
  send(call) {
    if (!call.queues) {
      return new Exchange(this, call, now() + call.timeoutMs).run();
    }
    return this.shared.queue.run(call, (deadline) => new Exchange(this, call, deadline).run());
  }

  /**
   * Gives the call its own timeout, or else that of the client.
   * @param {Call} call @param {RequestParameters[string]} timeout
   */
  setTimeLimit(call, timeout) {
    const text = parameterText("timeout", timeout);
    // A negative timeout comes from a deadline that has passed.
    const ownMs = text?.startsWith("-") ? TICK_MS : milliseconds(text);
    call.hasOwnTimeout = ownMs !== undefined;
    call.timeoutMs = ownMs ?? this.keva.timeoutMs;
  }

  reload() {
    try {
      this.shared.accessFile?.load();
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

/** Admits the short calls of a client in their order. */
class CallQueue {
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

/** A request, and how to retry it. A copy has the same idempotency key. */
class Call {
  /** @type {number[]} Refusals that are answers, not errors. */ accepts = [];
  /** @type {number | undefined} */ waitUntil;
  /** @type {Reply | undefined} Only the cluster that gave this reply may answer. */ staysWith;
  /** @type {AbortSignal | undefined} */ signal;
  /** @type {Trouble | undefined} */ trouble;
  isCancelled = () => false;
  timeoutMs = Infinity; // With 0, it has one attempt, with the usual times.
  hasOwnTimeout = false; // The timeout was given to this call, so all its time in the queue counts.
  queues = false;
  hedges = false;
  isHarmlessTwice = false; // A repeat does no harm. Hedged calls need not set this.
  streams = false;
  isBackground = false; // It does not keep the process alive.
  idempotencyKey = randomUUID();

  /** @param {string} method @param {string} path @param {RequestParameters} query @param {Value} body */
  constructor(method, path, query, body = "") {
    this.method = method;
    this.path = path;
    this.query = query;
    this.body = unpooled(toBytes(body));
  }
}

/** The result of an attempt. If the node has not answered, the status is 0. */
class Reply {
  /** @type {Answer} */ answer = { status: 0, value: Buffer.alloc(0), revision: 0 };
  code = "";
  isInDoubt = false; // Another copy of the same request may have taken effect.

  /** @param {string} node @param {string} reason @param {http.IncomingMessage} [response] */
  constructor(node, reason, response) {
    this.node = node;
    this.reason = reason;
    this.httpStatus = response?.statusCode ?? 0;
    this.headers = response?.headers ?? {};
    this.isFromKeva = Object.keys(this.headers).some((name) => name.startsWith("keva-"));
    // The cluster's ID, and after a recovery also the one before.
    this.clusters = splitList(String(this.headers["keva-cluster"] ?? ""));
  }

  /** @param {Buffer} value @param {string | undefined} authorization */
  judge(value, authorization) {
    const status = this.httpStatus;
    const problem = status >= 400 ? parseFields(value) : {};
    if ("code" in problem && "detail" in problem && "applied" in problem) {
      this.isFromKeva = true;
      this.code = String(problem.code);
      this.reason = `${problem.detail} (${status} ${this.code})`;
    } else if (!this.isFromKeva) {
      this.reason +=
        " from a server that is not Keva; check the address, and that a proxy keeps Keva- headers";
    } else if (value.length > 0 && !isSuccess(status)) {
      this.reason += `: ${value}`; // Such as the holder of a Terraform lock.
    }
    const token = authorization?.trim().split(" ").at(-1);
    if (token) {
      this.reason = this.reason.replaceAll(token, "TOKEN");
    }
    this.reason = this.reason.slice(0, REASON_LENGTH_MAX);
    const digits = String(this.headers.etag ?? this.headers["keva-revision"]).match(/\d+/);
    const revision = Number(digits?.[0] ?? 0);
    this.answer = { status: this.isFromKeva || status >= 400 ? status : 0, value, revision };
  }

  /** What the reply says about its address. A success is "final". */
  fault() {
    const status = this.answer.status;
    if (this.code === "other-cluster") {
      return "other-cluster";
    }
    if (!this.isFromKeva || status === 421) {
      return isRefusal(status) ? "refuses" : "unavailable";
    }
    if (status === 401) {
      return "denies"; // That node does not know the token.
    }
    const isLasting = this.code === "answer-gone" || this.code === "over-quota";
    if (this.code === "taken-over" || (TRY_NEXT.includes(status) && !isLasting)) {
      return "unavailable";
    }
    return "final"; // Every node would say the same.
  }

  leavesDoubt() {
    // A proxy may have passed the request on before it failed.
    const status = this.answer.status;
    return this.isInDoubt || OUTCOME_UNKNOWN.includes(status) || (status >= 500 && !this.isFromKeva);
  }
}

/** What the failed attempts of a call have shown. */
class Failures {
  /** @type {Map<string, Reply>} The last of each node, the newest last. */ replies = new Map();
  inARow = 0;
  deniedAt = Infinity;

  /** @param {Attempt} [inDoubt] The first that may have taken effect. */
  constructor(inDoubt) {
    this.inDoubt = inDoubt;
  }

  /** @param {Reply} reply */
  add(reply) {
    this.replies.delete(reply.node);
    this.replies.set(reply.node, reply);
  }

  /** @param {string[]} nodes */
  includeAll(nodes) {
    return nodes.every((node) => this.replies.has(node));
  }

  /** @param {string[]} nodes @param {ReturnType<Reply["fault"]>[]} faults */
  areAll(nodes, ...faults) {
    return nodes.every((node) => faults.some((fault) => fault === this.replies.get(node)?.fault()));
  }

  /** The status and the code of a call that gives up. */
  verdict() {
    const replies = [...this.replies.values()];
    const last = replies.filter((reply) => reply.fault() === "denies").at(-1) ?? replies.at(-1);
    if (last === undefined) {
      return { status: 0, code: "" };
    }
    // A lock acts on other codes, such as "other-cluster", so those count only if they end the call.
    const status = last.answer.status;
    return { status, code: [...TRY_NEXT, 401].includes(status) ? last.code : "" };
  }
}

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
class Exchange {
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
    } else if (now() >= state.dueAt() && open.every((attempt) => attempt.stage !== "receiving")) {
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
    const node = this.keva.nodes[this.index % this.keva.nodes.length];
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
    this.session.shared.wasServed = true;
    const index = this.keva.nodes.indexOf(reply.node);
    if (index >= 0 && index !== this.keva.current) {
      this.keva.current = index;
    }
    if (reply.clusters.length > 0 && this.call.staysWith === undefined) {
      this.session.shared.cluster = reply.clusters[0];
      this.session.shared.firstCluster ||= reply.clusters[0];
    }
    this.call.trouble?.clear();
  }

  /** @param {Reply} reply */
  noteFailure(reply) {
    this.failures.add(reply);
    if (this.failures.includeAll(this.keva.nodes)) {
      this.call.trouble?.note(this.error());
    }
  }

  pauseMs() {
    if (this.failures.inARow > QUICK_RETRIES_MAX) {
      return LONG_PAUSE_MS;
    }
    return this.failures.areAll(this.keva.nodes, "denies") ? HEDGE_MS : PAUSE_MS;
  }

  /** @param {Attempt} attempt */
  considerGivingUp(attempt) {
    const fault = attempt.reply.fault();
    if (fault === "final" || this.failures.areAll(this.keva.nodes, "refuses")) {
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
    const isEverywhere = this.failures.areAll(this.keva.nodes, "other-cluster", "refuses");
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
    if (this.failures.verdict().status !== 401 || !this.failures.includeAll(keva.nodes)) {
      return false;
    }
    const hasWaited = this.call.timeoutMs === Infinity && now() >= this.failures.deniedAt + keva.timeoutMs;
    if (!shared.wasServed || hasWaited) {
      return true;
    }
    return shared.accessFile === undefined && this.failures.areAll(keva.nodes, "denies", "refuses");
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

/** One request to one node. */
class Attempt {
  /**
   * It is "sent" from its first byte on. It is "withdrawn" if it was aborted before that.
   * @type {"connecting" | "withdrawn" | "sent" | "receiving" | "aborted"}
   */
  stage = "connecting";
  /** @type {Transfer | undefined} */ transfer;
  beganAt = now();
  onConnected = () => {};

  /**
   * @param {Session} session @param {string} node @param {Call} call
   * @param {Record<string, string>} headers @param {number} silenceMs
   */
  constructor(session, node, call, headers, silenceMs) {
    this.session = session;
    this.node = node;
    this.call = call;
    this.headers = headers;
    this.silenceMs = silenceMs;
    this.reply = new Reply(node, "no answer");
  }

  wasSent() {
    return this.stage !== "connecting" && this.stage !== "withdrawn";
  }

  progressAt() {
    return this.transfer?.progressAt ?? -Infinity;
  }

  /** Sends the request. Throws for a wrong argument, but the returned promise never rejects. */
  start() {
    let url;
    try {
      url = new URL(this.node);
    } catch {
      this.reply.reason = "the address is malformed";
      return Promise.resolve();
    }
    const { protocol, hostname, port } = urlToHttpOptions(url);
    const { method, path, query } = this.call;
    const target = `${path}?${new URLSearchParams(/** @type {Record<string, string>} */ (query))}`;
    const agent = protocol === "https:" ? this.session.shared.tlsAgent : PLAIN_AGENT;
    const address = { protocol, hostname, port, agent, ca: this.session.keva.ca };
    return this.run(this.connect({ ...address, method, path: target, headers: this.headers }));
  }

  /** @param {Transfer["options"]} options */
  connect(options) {
    const transfer = new Transfer(options, this.call.isBackground);
    this.transfer = transfer;
    transfer.expectWithin(Math.min(this.silenceMs, SILENCE_MS));
    transfer.whenConnected(() => {
      if (this.stage === "connecting") {
        this.stage = "sent";
        this.onConnected();
      }
      if (this.stage === "sent") {
        transfer.send(this.call.body, this.silenceMs);
      }
    });
    return transfer;
  }

  /** @param {Transfer} transfer */
  async run(transfer) {
    try {
      this.reply = await this.receive(transfer);
      transfer.finish();
      return;
    } catch (error) {
      this.reply = new Reply(this.node, String(error instanceof AggregateError ? error.errors : error));
      transfer.abort();
    }
    if (this.stage === "sent" && transfer.request.reusedSocket) {
      // The node may have closed the connection a moment before. Or it has failed with the request.
      transfer.closeIdleConnections();
      if (!transfer.hasTimedOut && now() < this.beganAt + SILENCE_MS) {
        await this.run(this.connect(transfer.options));
        this.reply.isInDoubt = true;
      }
    }
  }

  /** @param {Transfer} transfer */
  async receive(transfer) {
    const response = await transfer.response;
    const reply = new Reply(this.node, `status ${response.statusCode}`, response);
    const status = reply.httpStatus;
    if (reply.isFromKeva && this.stage === "sent") {
      this.stage = "receiving";
    }
    const staysOpen = this.call.streams && reply.isFromKeva && status === 200;
    const body = staysOpen ? Buffer.alloc(0) : await transfer.readBody({ isProgress: reply.isFromKeva });
    reply.judge(body, this.headers.Authorization);
    return reply;
  }

  /** The complete events of a stream, until it ends or is silent. @param {number} silenceMs */
  async *lines(silenceMs) {
    const line = new Pieces();
    try {
      for await (let rest of this.transfer?.chunks(silenceMs) ?? []) {
        while (rest.includes("\n")) {
          const end = rest.indexOf("\n");
          line.add(rest.subarray(0, end));
          rest = rest.subarray(end + 1);
          const event = parseFields(line.take());
          if (this.stage === "aborted" || !("event" in event)) {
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
    this.stage = this.wasSent() ? "aborted" : "withdrawn";
    this.transfer?.abort();
  }
}

/** A request and its response on one connection, which is new or kept. */
class Transfer {
  /** @type {NodeJS.Timeout | undefined} */ timer;
  progressAt = -Infinity; // When an upload or an answer's body last progressed.
  hasTimedOut = false;
  onUnreachable = () => {};

  /** @param {https.RequestOptions & {agent: http.Agent}} options @param {boolean} isBackground */
  constructor(options, isBackground) {
    const request = (options.protocol === "https:" ? https : http).request({
      ...options,
      lookup: this.lookUp,
    });
    if (isBackground) {
      request.on("socket", (socket) => socket.unref());
    }
    this.options = options;
    this.request = request;
    /** @type {Promise<http.IncomingMessage>} */
    this.response = new Promise((resolve, reject) => request.on("response", resolve).on("error", reject));
  }

  /** @type {import("node:net").LookupFunction} */
  lookUp = (name, options, done) => {
    const host = cached(HOSTS, name, () => new Host(name));
    host.lookUp(options).then((addresses) => {
      if (addresses.length === 0) {
        done(host.failure, []);
        return;
      }
      const { address, family } = addresses[0];
      this.onUnreachable = () => host.tryLast(address);
      done(null, options.all ? addresses : address, family);
    });
  };

  /**
   * Calls `proceed` when the request may be written. A socket of Node.js must first connect, and verify its
   * server. A substitute, as in an HTTP mock or in Bun, connects only after a write, so it is ready at once.
   * @param {() => void} proceed
   */
  whenConnected(proceed) {
    if (this.request.reusedSocket) {
      proceed();
      return;
    }
    const event = this.options.protocol === "https:" ? "secureConnect" : "connect";
    this.request.on("socket", (socket) => {
      if (socket.connecting && socket.write === Socket.prototype.write) {
        socket.once(event, proceed);
      } else if (!socket.destroyed) {
        proceed();
      }
    });
  }

  /** @param {Buffer} body @param {number} silenceMs */
  send(body, silenceMs) {
    this.onUnreachable = () => {};
    // Node.js cannot limit the system's buffer, so the whole body may still be in there.
    this.expectWithin(silenceMs + body.length / UPLOAD_BYTES_PER_MS);
    if (body.length > 0 && !this.request.headersSent) {
      this.request.setHeader("Content-Length", body.length);
    }
    this.upload(body, now() + GRACE_MS);
  }

  /**
   * Sends the body in pieces. Before `bufferedAt`, a piece is no progress: it may only have reached a buffer.
   * @param {Buffer} rest @param {number} bufferedAt
   */
  upload(rest, bufferedAt) {
    if (rest.length <= SEND_BYTES) {
      this.request.end(rest);
      return;
    }
    this.request.write(rest.subarray(0, SEND_BYTES), (error) => {
      if (!error) {
        if (now() > bufferedAt) {
          this.progressAt = now();
        }
        // A node may refuse early, and that answer must be read before a write fails.
        setImmediate(() => this.upload(rest.subarray(SEND_BYTES), bufferedAt));
      }
    });
  }

  /** @param {number} silenceMs */
  expectWithin(silenceMs) {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => {
      this.hasTimedOut = true;
      this.request.destroy(new Error("timed out"));
    }, silenceMs).unref();
  }

  /**
   * Yields the body as it arrives. Time in which the caller is busy does not count as silence.
   * @param {number} silenceMs
   */
  async *chunks(silenceMs) {
    this.expectWithin(silenceMs);
    for await (const chunk of await this.response) {
      clearTimeout(this.timer);
      yield/** @type {Buffer} */ (chunk);
      this.expectWithin(silenceMs);
    }
  }

  /** @param {{isProgress: boolean}} options */
  async readBody({ isProgress }) {
    const body = new Pieces();
    for await (const chunk of this.chunks(SILENCE_MS)) {
      body.add(chunk);
      if (isProgress) {
        this.progressAt = now();
      }
    }
    return unpooled(body.take());
  }

  /** Closes the idle connections to this node. An agent opens a new one only if it has no idle one. */
  closeIdleConnections() {
    const { agent, protocol, hostname, port } = this.options;
    const prefix = `${hostname}:${port || (protocol === "https:" ? 443 : 80)}:`;
    const pools = Object.entries(agent.freeSockets).filter(([name]) => name.startsWith(prefix));
    for (const socket of pools.flatMap(([, sockets]) => sockets ?? [])) {
      socket.destroy();
    }
  }

  finish() {
    clearTimeout(this.timer);
    if (!this.request.writableEnded) {
      this.abort(); // The node has answered before the end of the upload.
    }
  }

  abort() {
    clearTimeout(this.timer);
    this.onUnreachable();
    this.request.destroy();
  }
}

/** Resolves one host name, with one lookup at a time, and keeps its last addresses. */
class Host {
  /** @type {dns.LookupAddress[]} */ addresses = [];
  /** @type {string[]} A connect to them has failed, the latest last. */ doubtful = [];
  /** @type {Promise<void> | undefined} */ lookup;
  failure = new Error("the name server does not answer");

  /** @param {string} name */
  constructor(name) {
    this.name = name;
  }

  /** @param {dns.LookupOptions} options */
  async lookUp(options) {
    this.lookup ??= new Promise((proceed) => {
      if (this.addresses.length > 0) {
        setTimeout(proceed, LOOKUP_MS).unref();
      }
      this.resolve(options).then(() => {
        this.lookup = undefined;
        proceed();
      });
    });
    await this.lookup;
    return this.addresses.toSorted(
      (a, b) => this.doubtful.indexOf(a.address) - this.doubtful.indexOf(b.address),
    );
  }

  /** @param {dns.LookupOptions} options */
  async resolve(options) {
    try {
      this.addresses = await promisify(dns.lookup)(this.name, { ...options, all: true });
      this.doubtful = this.doubtful.filter((old) => this.addresses.some(({ address }) => address === old));
    } catch (error) {
      this.failure = /** @type {Error} */ (error);
    }
  }

  /**
   * Moves an address to the end of the order, so that the next connection does not wait for it.
   * @param {string} address
   */
  tryLast(address) {
    this.doubtful = [...this.doubtful.filter((other) => other !== address), address];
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
      throw new Error(`the answer has more than ${ANSWER_BYTES_MAX} bytes; read fewer keys at once`);
    }
    this.pieces.push(piece);
  }

  take() {
    this.length = 0;
    return Buffer.concat(this.pieces.splice(0));
  }
}

/** The credentials, as a configuration file of curl. Its comments hold the nodes and the cluster's CA. */
class AccessFile {
  /** @type {Buffer | undefined} */ content;

  /** @param {Session} session @param {string} path @param {string[]} nodes */
  constructor(session, path, nodes) {
    if (/\n|bearer /i.test(path)) {
      throw new TypeError("give the path of the access file, not its content");
    }
    this.session = session;
    this.path = resolvePath(path);
    this.nodes = nodes;
  }

  load() {
    const session = this.session;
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
    const trust = JSON.stringify([pins, notes(text, "ca"), process.env.NODE_EXTRA_CA_CERTS]);
    const agent = cached(TLS_AGENTS, trust, () => this.agent(text, pins));
    const listed = notes(text, "endpoint").at(-1) ?? notes(text, "nodes").at(-1);
    const fallback = this.content === undefined ? ["127.0.0.1"] : session.keva.nodes;
    const nodes = [this.nodes, splitList(listed ?? "")].find((list) => list.length > 0) ?? fallback;
    // Without a pinned key, a node on this host may have no certificate.
    session.keva.nodes = nodes.map((node) => nodeUrl(node, !pins && isLoopback(node) ? "http" : "https"));
    Object.assign(session.keva.headers, headers);
    session.shared.tlsAgent = agent;
    this.content = unpooled(content);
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

/**
 * Returns the entry for `key`, or creates it. A full cache drops the least recently used entry.
 * @template T
 * @param {Map<string, T>} cache @param {string} key @param {() => T} create
 */
function cached(cache, key, create) {
  const entry = cache.get(key) ?? create();
  cache.delete(key);
  cache.set(key, entry);
  if (cache.size > CACHE_ENTRIES_MAX) {
    const [oldest] = cache.keys();
    cache.delete(oldest);
  }
  return entry;
}

/**
 * Creates an agent that verifies certificates even with NODE_TLS_REJECT_UNAUTHORIZED=0.
 * @param {https.AgentOptions} settings
 */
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

/**
 * Copies a value into a Buffer, so that a retry sends the same bytes.
 * @param {any} value @returns {Buffer}
 */
function toBytes(value) {
  if (types.isAnyArrayBuffer(value)) {
    return Buffer.from(new Uint8Array(value));
  }
  if (types.isDataView(value) || (types.isTypedArray(value) && value.BYTES_PER_ELEMENT === 1)) {
    return Buffer.from(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  }
  const text = value[Symbol.toPrimitive]?.("string") ?? value.valueOf?.();
  if (typeof text === "string") {
    return Buffer.from(text);
  }
  // Buffer.from makes a byte of any item in a list, so it must give the same items back.
  const list = value.type === "Buffer" ? value.data : value;
  const isEmptyList = Array.isArray(value) && value.length === 0;
  if ((Array.isArray(list) || types.isTypedArray(list)) && !isEmptyList) {
    const bytes = Buffer.from(/** @type {number[]} */ (list));
    if (bytes.every((byte, index) => byte === list[index])) {
      return bytes;
    }
  }
  throw valueError();
}

function valueError() {
  return new TypeError("a value is text or bytes; convert it, for example with JSON.stringify");
}

/** @param {string} name @param {unknown} value */
function parameterError(name, value) {
  return new TypeError(`${name} cannot be ${value}; give its value, or leave it out`);
}

/** @param {string} queryText @param {RequestParameters} parameters */
function encodeQuery(queryText, parameters) {
  const query = Object.fromEntries(new URLSearchParams(queryText));
  for (const [name, value] of Object.entries(parameters ?? {})) {
    const text = parameterText(name, value);
    if (text !== undefined) {
      query[name] = text;
    }
  }
  return query;
}

/**
 * Formats a parameter for the query. Returns undefined if the parameter is to be left out.
 * @param {string} name @param {RequestParameters[string]} value
 */
function parameterText(name, value) {
  const isMissing = value === undefined || value === null;
  if (TIME_PARAMETERS.includes(name)) {
    if (isMissing || (name === "wait" && value === 0)) {
      return undefined;
    }
    if (typeof value === "number" || typeof value === "bigint") {
      return duration(Number(value) * 1000);
    }
  }
  if (isMissing || (typeof value === "boolean" && NUMBER_PARAMETERS.includes(name))) {
    throw parameterError(name, value);
  }
  if (typeof value === "boolean") {
    return value ? "" : undefined;
  }
  return String(value);
}

/** @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @returns {Call} */
function transactionCall(conditions, then, otherwise = []) {
  for (const { key, prefix, ...tests } of conditions) {
    if (key === undefined && prefix === undefined) {
      throw parameterError("key", key);
    }
    // JSON.stringify omits an undefined test, so another one must remain.
    const names = Object.keys(tests);
    if (names.length > 0 && names.every((name) => tests[name] === undefined)) {
      throw parameterError(names[0], undefined);
    }
  }
  const lists = [`"if":${encodeSteps(conditions)}`, `"then":${encodeSteps(then)}`];
  if (otherwise.length > 0) {
    lists.push(`"else":${encodeSteps(otherwise)}`);
  }
  return { ...new Call("POST", TRANSACTION_PATH, {}, `{${lists.join(",")}}`), accepts: [412] };
}

/** @param {Step[]} steps */
function encodeSteps(steps) {
  const encoded = steps.map(({ value, ...step }) => {
    if (typeof step.ttl === "number" || typeof step.ttl === "bigint") {
      step.ttl = parameterText("ttl", step.ttl);
    }
    if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value)) {
      return { ...step, value_base64: toBytes(value).toString("base64") };
    }
    return { ...step, value };
  });
  // JSON.stringify has no form for a bigint, so it gets one as text, and the quotes are removed.
  const text = JSON.stringify(encoded, (_, value) => (typeof value === "bigint" ? String(value) : value));
  return text.replace(/"(by|rev|count)":"(-?\d+)"/g, '"$1":$2');
}

/** @param {Record<string, any>} fields */
function decodeValue(fields) {
  if ("value_base64" in fields) {
    return unpooled(Buffer.from(fields.value_base64, "base64"));
  }
  return unpooled(Buffer.from(fields.value ?? ""));
}

/**
 * Returns the bytes in memory of their own. A small Buffer is a slice of Node's pool, and would keep a whole
 * block of 8 KiB alive.
 * @param {Buffer} bytes @returns {Buffer}
 */
function unpooled(bytes) {
  if (bytes.length === bytes.buffer.byteLength) {
    return bytes;
  }
  const copy = Buffer.alloc(bytes.length);
  copy.set(bytes);
  return copy;
}

/** @param {Buffer} body @returns {Record<string, any>} */
function parseFields(body) {
  try {
    return Object(JSON.parse(body.toString()));
  } catch {
    return {};
  }
}

/** @param {Record<string, any>} fields @returns {Item} */
function decodeItem(fields) {
  return { key: fields.key, value: decodeValue(fields), revision: fields.revision };
}

/**
 * The keys of a streamed listing. Undefined if its last line, which has their number, is missing.
 * @param {Buffer} body
 */
function decodeListing(body) {
  /** @type {Item[]} */
  const items = [];
  let start = 0;
  for (let end = body.indexOf("\n"); end !== -1; end = body.indexOf("\n", start)) {
    const fields = parseFields(body.subarray(start, end));
    if (!("key" in fields)) {
      return fields.count === items.length ? items : undefined;
    }
    items.push(decodeItem(fields));
    start = end + 1;
  }
  return undefined;
}

/** @param {number} status */
function isSuccess(status) {
  return status >= 200 && status < 300;
}

/** Whether a later retry would get the same status. @param {number} status */
function isRefusal(status) {
  return status >= 400 && status < 500 && ![408, 429].includes(status);
}

/** @param {number} ms */
function duration(ms) {
  return `${Math.ceil(Math.min(ms, Number.MAX_SAFE_INTEGER))}ms`;
}

/** Parses a duration such as "60s" or "1m0.5s". Returns undefined for any other text. */
function milliseconds(text = "") {
  const part = /(\d+(?:\.\d+)?)(ms|s|m|h)/g;
  if (text === "" || text.replace(part, "") !== "") {
    return undefined;
  }
  let sum = 0;
  for (const [, number, unit] of text.matchAll(part)) {
    sum += Number(number) * ({ s: 1000, m: 60_000, h: 3_600_000 }[unit] ?? 1);
  }
  return Math.ceil(sum);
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
