// The client, which turns each request into a call.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { AccessFile, authorization, nodeUrl } from "./access-file.mjs";
import { Call, transactionCall } from "./call.mjs";
import { milliseconds, now } from "./clock.mjs";
import {
  decodeItem,
  decodeListing,
  decodeValue,
  encodeQuery,
  keyPath,
  splitList,
  toBytes,
  unpooled,
  valueError,
} from "./encoding.mjs";
import { KevaError, LockTimeout, refuseUnknown } from "./errors.mjs";
import { FALLBACK_SECONDS } from "./fallback.mjs";
import { KeyKeeper } from "./hold.mjs";
import { DEFAULT_PORT, HEDGE_MS, KEYS_PATH, TTL_SECONDS_MIN, WAIT_MS_MAX } from "./limits.mjs";
import { checkLockOptions, Holder } from "./lock.mjs";
import { Follower } from "./mapping.mjs";
import { Session, SHARED_PROPERTY, Shared } from "./session.mjs";
import { Watch } from "./watch.mjs";

/** @import { CallOptions, HeldKey, Item, LiveMapping, Lock, LockOptions } from "../keva.mjs" */
/** @import { MappingOptions, Outcome, RequestParameters, Step, Value, WatchEvent } from "../keva.mjs" */

const LISTING_ATTEMPTS_MAX = 3; // Behind a proxy, a listing that has ended early can look like a whole answer.

/**
 * A client for one cluster, which retries and fails over between its nodes. `timeout` is in seconds for each
 * call, and 30 by default. An unknown option of a method is a TypeError.
 *
 * The client keeps its connections, and runs 20 calls at a time. Further calls wait in its queue, and do not
 * time out while that moves. A call's own `timeout` includes its time in the queue. Locks, watches and calls
 * with `wait` bypass the queue.
 *
 * Certificates are always verified. With `caFile`, the client accepts only that CA, and checks the host name.
 * For a cluster without tokens, give http:// addresses, and neither a token nor a CA.
 */
export class Keva {
  /** @param {string[]} nodes @param {{token?: string | null, caFile?: string, timeout?: number}} options */
  constructor(nodes, { token, caFile, timeout = 30, ...unknown } = {}) {
    refuseUnknown("Keva", unknown);
    if (nodes.length === 0 || !nodes.every((node) => /^https?:\/\//.test(node))) {
      throw new TypeError(
        'give a list of nodes that begin with http:// or https://, such as ["https://host1:8380"]',
      );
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
   *
   * If the file has a pinned key, the client accepts only the cluster's CA from the file, under any host
   * name. Otherwise it also accepts the system's CAs, and checks the name. Name your own CA in
   * NODE_EXTRA_CA_CERTS.
   *
   * If all nodes refuse a token that has worked before, a call waits up to `timeout` for the file to get a
   * new one. A write that may have been applied is not repeated with a new token: it fails.
   * @param {string} path @param {{nodes?: string[], timeout?: number}} options
   */
  static fromAccessFile(path, { nodes = [], timeout, ...unknown } = {}) {
    refuseUnknown("fromAccessFile", unknown);
    const keva = new Keva([`http://127.0.0.1:${DEFAULT_PORT}`], { timeout });
    const session = new Session(keva);
    session.shared.accessFile = new AccessFile(session, path, nodes);
    session.shared.accessFile.load();
    return keva;
  }

  /**
   * Creates a client from KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does.
   *
   * With neither variable, the client tries 127.0.0.1:8380.
   * @param {{timeout?: number}} options
   */
  static fromEnvironment({ timeout, ...unknown } = {}) {
    refuseUnknown("fromEnvironment", unknown);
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
   *
   * Text is stored as UTF-8. Parameters are those of the API, such as `ttl` or `if_absent`: see `request`.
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
   *
   * `ttl`, `wait` and `timeout` are seconds, or text such as "1h". `ttl` can also be "keep". `timeout`
   * replaces that of the client. True sets a flag, and false leaves it out. A condition that is null or
   * undefined is an error, so a write never loses its condition. The node refuses an unknown parameter.
   *
   * The next node is tried after no answer, after an answer without Keva's headers, and after a status such
   * as 401 or 503. A read waits for a silent node for half a second, and a write for at most 7 seconds. A
   * refusal that every node would repeat is a KevaError at once: for example 412, 304 after a wait, or the
   * code "over-quota".
   *
   * Each retry of a write has the same Idempotency-Key, so the cluster applies it once. The retries of a
   * write with an unknown outcome end after 5 minutes. A call outlasts `timeout` only while it waits, is
   * queued, or transfers data. With a `timeout` of 0, it makes one attempt of up to 7 seconds.
   *
   * The client switches to another cluster only if its own does not answer, and never to one that began
   * empty. A held lock never switches.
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
   *
   * It reads all of them first, up to 256 MiB of JSON.
   * @param {string} prefix @param {CallOptions} options @returns {AsyncGenerator<Item, void, void>}
   */
  async *list(prefix = "", { timeout, ...unknown } = {}) {
    refuseUnknown("list", unknown);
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
   *
   * A false condition is no error. To require that the items of a `list` are unchanged, give a condition with
   * `prefix`, their highest revision (or 0) as `rev`, and their number as `count`.
   *
   * A field of a condition is ignored if it is undefined. If that leaves nothing to test, the call fails.
   * @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @param {CallOptions} options
   * @returns {Promise<Outcome>}
   */
  async transaction(conditions, then, otherwise = [], { timeout, ...unknown } = {}) {
    refuseUnknown("transaction", unknown);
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
   *
   * The watch fails if no node answers at its start, or if the cluster refuses it. It outlasts any later
   * outage, and warns once after 10 seconds.
   *
   * It connects only when the loop asks for the first event. To end it, leave the loop, or abort `signal`:
   * the loop then throws.
   * @param {({key: string, prefix?: undefined} | {prefix: string, key?: undefined})
   *   & {since?: number, signal?: AbortSignal}} options
   * @returns {AsyncGenerator<WatchEvent, void, void>}
   */
  watch({ key, prefix, since = 0, signal, ...unknown }) {
    refuseUnknown("watch", unknown);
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
   *
   * End the prefix of a folder with a slash: with "app/flags", the key "app/flags/dark" is called "/dark".
   * The changes of one write, or of one large change, become visible together. A new mapping waits for the
   * end of a large change, and fails after `timeout` with the code "unfinished-change". An open mapping does
   * not keep the program from exiting.
   *
   * With `stale` and `cache`, the higher revision wins. A refused token is no outage, so the mapping then
   * fails.
   *
   * Give each prefix and cluster its own cache, in a folder that exists. It cannot be the cache of "keva
   * env". Changes are saved at most once a second, and at the end. A problem with the file is only a warning.
   * The file is not encrypted. It is no backup: the current keys replace it, even if there are none.
   * @param {string} prefix @param {MappingOptions} options @returns {Promise<LiveMapping>}
   */
  async mapping(prefix, { stale = false, cache, fallbackAfter = FALLBACK_SECONDS, signal, ...unknown } = {}) {
    refuseUnknown("mapping", unknown);
    if (!Number.isFinite(fallbackAfter) || fallbackAfter <= 0) {
      throw new RangeError("the time before a fallback is in seconds, and must be above 0");
    }
    signal?.throwIfAborted();
    const follower = new Follower(new Session(this), prefix, signal);
    const path = cache ?? undefined;
    if (stale || path !== undefined) {
      const afterMs = Math.min(fallbackAfter * 1000, this.timeoutMs);
      await follower.startOrFallBack({ stale, cache: path, afterMs });
    } else {
      await follower.start();
    }
    return follower.view();
  }

  /**
   * Waits in the lock's queue for up to `wait` seconds, and holds the lock until `work` has ended.
   *
   * It is the same lock as that of "keva lock", and is not reentrant. The lock of a dead holder expires after
   * `ttl` seconds, at least 1. Make that longer than ten round trips to a node plus one leader election. The
   * lock counts as lost after two thirds of `ttl` without a renewal. A loss throws no error, and does not
   * stop your code. It aborts `lock.signal`. A forward step of the system's clock counts as time without a
   * renewal.
   *
   * After `wait`, the call fails with LockTimeout, or with KevaError during an outage. Without `wait`, it
   * outlasts any outage once it has reached a node. A frozen waiter stays in the queue. If it gets the lock,
   * the next waiter must wait for `ttl`.
   *
   * Give all clients the same `slots`: the client does not check that, and a holder without slots does not
   * exclude one with them. Fencing numbers do not work with slots.
   *
   * The client installs no signal handler, so SIGTERM and Ctrl-C end a program without a release, unless you
   * handle them.
   * @template T
   * @param {string} name @param {LockOptions} options @param {(lock: Lock) => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  async lock(name, { ttl = 30, wait, slots, value = "", signal, ...unknown }, work) {
    refuseUnknown("lock", unknown);
    checkLockOptions(name, { ttl, wait, slots, value });
    if (typeof work !== "function") {
      throw new TypeError("give a name, options, and the function that needs the lock");
    }
    const deadline = now() + (wait ?? Infinity) * 1000;
    const session = new Session(this);
    const newHolder = () => new Holder(session, name, { ttlMs: ttl * 1000, slots, value, signal });
    if (!session.shared.wasServed) {
      // A wrong address fails here. Once a node has answered, the wait outlasts an outage.
      const read = new Call("GET", keyPath(newHolder().key), {});
      await session.send({ ...read, timeoutMs: this.timeoutMs, hedges: true, signal });
    }
    while (true) {
      // Each try has its own value, so a late grant of an earlier try is never taken for this one.
      const holder = newHolder();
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

  /**
   * Writes the key, keeps it alive until `work` has ended, and deletes it.
   *
   * After a crash, the key expires within `ttl` seconds, at least 1. Only the first write can fail. Later,
   * the client outlasts any outage, and writes the key again if it is gone. This is not a lock: it replaces
   * any value, and the client that began last wins.
   * @template T
   * @param {string} key @param {Value} value @param {{ttl?: number}} options
   * @param {(held: HeldKey) => T | Promise<T>} work @returns {Promise<T>}
   */
  async hold(key, value, { ttl = 30, ...unknown }, work) {
    refuseUnknown("hold", unknown);
    if (!Number.isFinite(ttl) || ttl < TTL_SECONDS_MIN) {
      throw new RangeError(`ttl is in seconds; give a number of at least ${TTL_SECONDS_MIN}`);
    }
    if (value === undefined || value === null) {
      throw valueError();
    }
    if (typeof work !== "function") {
      throw new TypeError("give a key, a value, options, and the function during which the key exists");
    }
    const keeper = new KeyKeeper(new Session(this), key, toBytes(value), ttl * 1000);
    const held = await keeper.start();
    try {
      return await work(held);
    } finally {
      await keeper.release();
    }
  }
}
