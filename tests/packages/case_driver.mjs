// Runs steps of cases.toml with the client for Node.js, as case_driver.py does with that for Python.
// Each line of standard input is a step in JSON. Steps run side by side, and each prints its result.
import { once } from "node:events";
import { readdirSync } from "node:fs";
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
/** @type {string[]} */
const warnings = [];
const cancellation = new AbortController();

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

/** @type {Record<string, (step: any) => unknown>} */
const steps = {
  connect({ nodes, token, ca, timeout }) {
    keva = new Keva(nodes, { token, caFile: ca, timeout });
    return inspect(keva, { depth: null }) + JSON.stringify(keva);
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
  request: ({ method, path }) => keva.request(method, path),
  async list({ prefix }) {
    const items = [];
    for await (const item of keva.list(prefix)) {
      items.push(item);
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
  async mapping({ prefix }) {
    flags = await keva.mapping(prefix);
    return steps.flags({});
  },
  async flags({ revision = 0, current, refused }) {
    while (flags.revision < revision) {
      await flags.waitForChange(flags.revision);
    }
    while (current === !flags.isCurrent() || (refused && flags.error === undefined)) {
      await sleep(POLL_MS);
    }
    return [...flags].map(([key, value]) => `${key}=${toJson(value)}`).sort();
  },
  record_warnings() {
    process.on("warning", (warning) => warnings.push(warning.message));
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
  held({ holder, suspend }) {
    if (suspend) {
      const clock = Date.now;
      Date.now = () => clock() + suspend * 1000;
    }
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
