// Runs steps of cases.toml with the client for Node.js, as case_driver.py does with that for Python.
// Each line of standard input is a step in JSON. Steps run side by side, and each prints its result.
import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import http from "node:http";
import { Socket } from "node:net";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { Keva, KevaError } from "./keva.mjs";

const POLL_MS = 20;

/** @type {Keva} */
let keva;
/** @type {AsyncGenerator<import("./keva.mjs").WatchEvent, void, void>} */
let events;
/** @type {import("./keva.mjs").LiveMapping} */
let flags;
/** @type {Map<string, {lock: import("./keva.mjs").Lock, end: () => void, ended: Promise<unknown>}>} */
const locks = new Map();
/** @type {Map<string, {held: import("./keva.mjs").HeldKey, end: () => Promise<unknown>}>} */
const holds = new Map();
/** @type {string[]} */
const warnings = [];
/** @type {string[]} */
let lookups = [];
const cancellation = new AbortController();
process.on("warning", (warning) => warnings.push(warning.message));

/** In Node.js, `request` is the method that a subclass overrides. */
class Subclass extends Keva {
  /** @param {Parameters<Keva["request"]>} request */
  request(...request) {
    this.headers.Via = "subclass";
    return super.request(...request);
  }
}

/** @param {any} value */
function toBytes(value) {
  return typeof value === "string" && value.startsWith("hex:") ? Buffer.from(value.slice(4), "hex") : value;
}

/** @param {any} value @returns {any} */
function toJson(value) {
  if (Buffer.isBuffer(value)) {
    return Buffer.from(value.toString()).equals(value) ? value.toString() : `hex:${value.toString("hex")}`;
  }
  if (Array.isArray(value)) {
    return value.map(toJson);
  }
  if (typeof value === "object" && value !== null) {
    return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, toJson(field)]));
  }
  if (typeof value === "bigint") {
    return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
  }
  return value ?? null;
}

/** @param {any[]} steps */
function withBytes(steps) {
  return steps.map((step) => ("value" in step ? { ...step, value: toBytes(step.value) } : step));
}

/** @param {string} holder */
function heldBy(holder = "a") {
  const held = locks.get(holder);
  if (held === undefined) {
    throw new Error(`${holder} has no lock`);
  }
  return held;
}

/** Also wraps the objects in it, as a reactive framework does. @param {any} target @returns {any} */
function behindProxy(target) {
  if (typeof target !== "object" || target === null) {
    return target;
  }
  return new Proxy(target, { get: (...access) => behindProxy(Reflect.get(...access)) });
}

/** @param {import("./keva.mjs").LiveMapping} mapping @param {number} revision */
async function reach(mapping, revision) {
  while (mapping.revision < revision) {
    await mapping.waitForChange(mapping.revision);
  }
}

/** How often `work` copies a Map. @param {() => Promise<void>} work */
async function countCopies(work) {
  const original = Map;
  let copies = 0;
  globalThis.Map = new Proxy(original, {
    construct(_, [entries]) {
      if (entries instanceof original) {
        copies += 1;
      }
      return new original(entries);
    },
  });
  await work();
  globalThis.Map = original;
  return copies;
}

/** @type {Record<string, (key: string) => Promise<void>>} */
const habits = {
  async proxy(key) {
    /** @type {Keva} */
    const client = behindProxy(keva);
    const mapping = behindProxy(await client.mapping(`${key}/`));
    await client.lock(key, {}, async (lock) => {
      const outcome = await client.transaction(
        [behindProxy(lock).condition],
        [{ put: `${key}/a`, value: "1" }],
      );
      await reach(mapping, outcome.revision);
      assert.ok(behindProxy(lock).isHeld());
    });
    assert.deepEqual(toJson([...mapping]), [["a", "1"]]);
    const stranger = Object.create(keva, { headers: { value: { Authorization: "Bearer unknown" } } });
    await assert.rejects(stranger.get(key, { timeout: 0 }), { status: 401 });
  },
  async snapshots(key) {
    await keva.put(key, "1");
    const mapping = await keva.mapping(key);
    const snapshot = mapping.snapshot();
    const loop = mapping.entries();
    await reach(mapping, await keva.put(key, "2"));
    assert.equal(await countCopies(async () => reach(mapping, await keva.put(key, "3"))), 0);
    const values = [...snapshot, ...loop, ...mapping].map(([, value]) => String(value));
    assert.deepEqual(values, ["1", "1", "3"]);
  },
  async last_saves(key) {
    for (const ending of ["close", "exit"]) {
      const mapping = await keva.mapping(`${key}/`, { cache: "cache" });
      await reach(mapping, await keva.put(`${key}/${ending}`, ""));
      if (ending === "close") {
        mapping.close();
      } else {
        process.emit("exit", 0);
      }
      assert.ok(readFileSync("cache", "utf8").includes(`"${ending}"`), ending);
    }
  },
  /** A slice of Node's pool of buffers would keep a whole block in memory. */
  async own_memory(key) {
    const mapping = await keva.mapping(key);
    const names = ["get", "list", "transaction", "watch", "mapping"];
    for (const value of [Buffer.from("off"), Buffer.from("00ff80", "hex")]) {
      const revision = await keva.put(key, value);
      await reach(mapping, revision);
      const watch = keva.watch({ key, since: revision - 1 });
      const found = [
        (await keva.get(key))?.value,
        (await keva.list(key).next()).value?.value,
        (await keva.transaction([], [{ get: key }])).results[0].value,
        (await watch.next()).value?.value,
        mapping.get(""),
      ];
      await watch.return();
      assert.deepEqual(
        found.map((bytes, index) => [names[index], bytes, bytes.buffer.byteLength]),
        names.map((name) => [name, value, value.length]),
      );
    }
  },
  async values(key) {
    const bytes = new Uint8Array([0, 97, 98]);
    /** @type {any[]} */
    const stored = [bytes.subarray(1), bytes.buffer.slice(1), new DataView(bytes.buffer, 1), [97, 98]];
    for (const value of [...stored, Object("ab"), Buffer.from("ab").toJSON()]) {
      await keva.put(key, value);
      assert.equal(String((await keva.get(key))?.value), "ab");
    }
    /** @type {any[]} */
    const refused = [undefined, [256], [bytes], new Float64Array([0.5]), { length: 2 }, Promise.resolve("")];
    for (const value of refused) {
      await assert.rejects(keva.put(key, value), /text or bytes/);
    }
    await assert.rejects(keva.delete(key, { if_rev: undefined }), /if_rev cannot be undefined/);
    await assert.rejects(keva.transaction([{ key, rev: undefined }], [{ delete: key }]), TypeError);
    for (const value of ["ab", "other"]) {
      const outcome = await keva.transaction([{ key, value, rev: undefined }], [{ get: key }]);
      assert.equal(outcome.succeeded, value === "ab");
    }
    await assert.rejects(keva.transaction([], [{ put: key, value: undefined }]));
    assert.equal(String((await keva.get(key))?.value), "ab");
  },
  /** The sockets are like those of an HTTP mock: they take a request without having connected. */
  async substitute_sockets(key) {
    const written = new Set();
    let answer = "HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    class Substitute extends Socket {
      connecting = true;
      _read() {}
      write() {
        if (!written.has(this)) {
          written.add(this);
          setImmediate(() => this.push(answer));
        }
        return true;
      }
    }
    Object.assign(http.Agent.prototype, { createConnection: () => new Substitute() });
    const client = new Keva(["http://127.0.0.1:1"], { timeout: 0 });
    assert.equal(await client.put(key, "1"), 7);
    answer = "";
    await assert.rejects(client.put(key, "2", { timeout: 0.1 }), { maybeApplied: true });
  },
  async encoding_subclass(key) {
    class JsonKeva extends Keva {
      /** @param {string} method @param {string} path @param {unknown} body */
      request(method, path, body) {
        return keva.request(method, path, JSON.stringify(body));
      }
    }
    await new JsonKeva(keva.nodes).put(key, /** @type {any} */ (["a"]));
  },
  /** A renewal finds the first loss, and the release finds the second. */
  async reason_of_loss(key) {
    for (const awaitsRenewal of [true, false]) {
      const { reason } = await keva.lock(key, { ttl: 3600 }, async ({ signal }) => {
        await keva.delete(key);
        if (awaitsRenewal && !signal.aborted) {
          await once(signal, "abort");
        }
        return signal;
      });
      assert.equal(reason.code, "lock-lost");
      assert.match(reason.message, /its key was deleted or overwritten, or has expired$/);
    }
  },
};

/** @type {Record<string, (step: any) => unknown>} */
const steps = {
  connect({ nodes, token, ca, timeout }) {
    keva = new Keva(nodes, { token, caFile: ca, timeout });
    return inspect(keva, { depth: null }) + JSON.stringify(keva);
  },
  subclass({ nodes }) {
    keva = new Subclass(nodes, { token: null });
  },
  async habit({ name, key }) {
    await habits[name](key);
    return true;
  },
  /** The number of reads that have found the key. */
  async burst({ key, count }) {
    const answers = await Promise.all(Array.from({ length: count }, () => keva.get(key)));
    return answers.filter((answer) => answer !== null).length;
  },
  /** The different statuses of so many reads at once. */
  async burst_statuses({ count, timeout }) {
    const reads = Array.from({ length: count }, () => keva.get("k", { timeout }).catch((error) => error));
    const answers = await Promise.all(reads);
    return [...new Set(answers.map((answer) => answer.status))].sort();
  },
  /** The first result that is no error, while a mock cuts its reply after more and more bytes. */
  async shortest_answer() {
    for (let cut = 0; ; cut += 1) {
      try {
        return await keva.get("k", { cut, timeout: 0 });
      } catch (error) {
        assert.ok(error instanceof KevaError);
      }
    }
  },
  /** From now on, these names get no answer, and all others are this host. */
  names({ silent }) {
    lookups = [];
    /** @type {import("node:net").LookupFunction} */
    const lookup = (name, options, done) => {
      lookups.push(name);
      if (!silent.includes(name)) {
        setImmediate(() => done(null, options.all ? [{ address: "127.0.0.1", family: 4 }] : "127.0.0.1", 4));
      }
    };
    Object.assign(dns, { lookup });
  },
  lookups: ({ name }) => lookups.filter((other) => other === name).length,
  suspend({ seconds }) {
    const clock = Date.now;
    Date.now = () => clock() + seconds * 1000;
  },
  async many_clients({ node, token, count }) {
    const before = readdirSync("/dev/fd").length;
    for (let made = 0; made < count; made += 1) {
      await new Keva([node], { token }).get("k");
    }
    return readdirSync("/dev/fd").length - before;
  },
  open({ file, ...options }) {
    keva = Keva.fromAccessFile(file, options);
    return keva.nodes;
  },
  environment({ variables }) {
    Object.assign(process.env, variables);
    keva = Keva.fromEnvironment();
    return keva.nodes;
  },
  get: async ({ key, ...parameters }) => (await keva.get(key, parameters)) ?? "missing",
  put({ key, value, repeat, ...parameters }) {
    return keva.put(key, repeat ? value.repeat(repeat) : toBytes(value), parameters);
  },
  delete: ({ key }) => keva.delete(key),
  add: ({ key, amount }) => keva.add(key, BigInt(amount)),
  request: ({ method, path, body }) => keva.request(method, path, body),
  async list({ prefix }) {
    const items = [];
    for await (const item of keva.list(prefix)) {
      items.push(item);
    }
    return items;
  },
  /** Runs the transaction after the first key of the listing. */
  async list_while_writing({ prefix, operations }) {
    const items = [];
    for await (const item of keva.list(prefix)) {
      items.push(item);
      if (items.length === 1) {
        await keva.transaction([], operations);
      }
    }
    return items;
  },
  transaction({ conditions, operations, otherwise = [], lock }) {
    const tests = lock ? [heldBy(lock).lock.condition] : withBytes(conditions);
    return keva.transaction(tests, withBytes(operations), withBytes(otherwise));
  },
  watch(options) {
    events = keva.watch({ ...options, signal: cancellation.signal });
  },
  async events({ count }) {
    const lines = [];
    while (lines.length < count) {
      const { value: event } = await events.next();
      lines.push(event && `${event.kind} ${event.key} ${toJson(event.value)}`.trim());
    }
    return lines;
  },
  async unwatch() {
    await events.return();
  },
  async mapping({ prefix, fallback_after, ...options }) {
    flags = await keva.mapping(prefix, { ...options, fallbackAfter: fallback_after });
    return steps.flags({});
  },
  close_mapping: () => flags.close(),
  is_stale: () => flags.isStale(),
  /**
   * Each value, or else the code and the text of its error. The default is the text "default".
   * @param {{kind: "bool" | "int" | "float" | "json", keys: string[]}} step
   */
  typed({ kind, keys }) {
    const read = { bool: flags.getBool, int: flags.getInt, float: flags.getFloat, json: flags.getJson }[kind];
    return keys.map((key) => {
      try {
        return read(key, "default");
      } catch (error) {
        assert.ok(error instanceof KevaError);
        return `${error.code} ${error.message}`;
      }
    });
  },
  async flags({ revision = 0, current, refused }) {
    await reach(flags, revision);
    while (current === !flags.isCurrent() || (refused && flags.error === undefined)) {
      await sleep(POLL_MS);
    }
    return [...flags].map(([key, value]) => `${key}=${toJson(value)}`).sort();
  },
  mapping_error: () => flags.error?.message ?? "",
  /** Waits for so many warnings about a failure that lasts. */
  async logged({ count }) {
    const lasting = () => warnings.filter((warning) => warning.includes("keeps trying"));
    while (lasting().length < count) {
      await sleep(POLL_MS);
    }
    return lasting();
  },
  async warned({ pattern }) {
    while (!warnings.some((warning) => warning.match(pattern))) {
      await sleep(POLL_MS);
    }
  },
  /** The calls that accept an unknown option. */
  async misspelled({ key }) {
    /** @type {any} */
    const unknown = { timeOut: 1 };
    const calls = {
      constructor: () => new Keva(keva.nodes, unknown),
      "access file": () => Keva.fromAccessFile("missing", unknown),
      environment: () => Keva.fromEnvironment(unknown),
      list: () => keva.list(key, unknown).next(),
      transaction: () => keva.transaction([], [{ put: key, value: "" }], [], unknown),
      watch: () => keva.watch({ key, ...unknown }),
      mapping: () => keva.mapping(key, unknown),
      lock: () => keva.lock(key, unknown, () => {}),
      hold: () => keva.hold(key, "", unknown, () => {}),
    };
    const accepting = [];
    for (const [name, call] of Object.entries(calls)) {
      try {
        await call();
        accepting.push(name);
      } catch (error) {
        assert.match(String(error), /^TypeError: .*timeOut/);
      }
    }
    return accepting;
  },
  record_warnings() {
    warnings.length = 0;
  },
  warnings: () => warnings,
  lock({ name, holder = "a", ...options }) {
    return new Promise((resolve, reject) => {
      /** @type {Promise<unknown>} */
      const ended = keva.lock(name, { ...options, signal: cancellation.signal }, (lock) => {
        resolve(lock.fencingNumber);
        return new Promise((end) => locks.set(holder, { lock, end: () => end(null), ended }));
      });
      ended.catch(reject);
    });
  },
  held({ holder, suspend = 0 }) {
    steps.suspend({ seconds: suspend });
    return heldBy(holder).lock.isHeld();
  },
  async lost({ holder }) {
    const { signal } = heldBy(holder).lock;
    if (!signal.aborted) {
      await once(signal, "abort");
    }
  },
  async unlock({ holder }) {
    const { lock, end, ended } = heldBy(holder);
    end();
    await ended;
    return !lock.signal.aborted;
  },
  hold({ key, value, holder = "a", ...options }) {
    return new Promise((resolve, reject) => {
      const work = Promise.withResolvers();
      const end = () => {
        work.resolve(null);
        return ended;
      };
      /** @type {Promise<unknown>} */
      const ended = keva.hold(key, toBytes(value), options, (held) => {
        holds.set(holder, { held, end });
        resolve(null);
        return work.promise;
      });
      ended.catch(reject);
    });
  },
  async holding({ until, holder = "a" }) {
    while (holds.get(holder)?.held.isHeld() !== until) {
      await sleep(POLL_MS);
    }
  },
  unhold: ({ holder = "a" }) => holds.get(holder)?.end(),
  cancel: () => cancellation.abort(),
};

/** @param {any} step */
async function run({ id, do: name, cancellable: _, ...step }) {
  try {
    return { id, result: toJson(await steps[name](step)) };
  } catch (error) {
    if (error === cancellation.signal.reason) {
      return { id, result: "cancelled" };
    }
    const message = inspect(error, { depth: null });
    if (error instanceof KevaError) {
      const fields = { status: error.status, code: error.code, maybe_applied: error.maybeApplied };
      return { id, error: { type: error.name, message, ...fields } };
    }
    return { id, error: { type: "other", message } };
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  run(JSON.parse(line)).then((reply) => console.log(JSON.stringify(reply)));
}
