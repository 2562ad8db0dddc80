// A program that uses the client for Node.js: it contends for the lock, watches, maps and counts.
// worker.py does the same with the Python client, and makes the same records.
import { existsSync, openSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Keva, KevaError } from "./keva.mjs";

// As in workload.py.
const LOCK = "lock/only";
const LOCK_TTL_SECONDS = 3;
const WORK_MS = 30;
const PREFIX = "data/";
const COUNTERS = "counters/";
const TIMEOUT_SECONDS = 8;
const ACCESS_FILE = "worker.access";

const PAUSE_MS = 200;
const HOST = process.argv[2];
const PROCESS = `${HOST}.${process.hrtime.bigint()}`;
const KEEP_FILE = `workers/${HOST}/keep`;
const RECORDS = openSync("records.jsonl", "a");

/** The clock of Python's time.monotonic(). */
function seconds() {
  return Number(process.hrtime.bigint()) / 1e9;
}

/** @param {string} kind @param {object} fields */
function record(kind, fields = {}) {
  const line = JSON.stringify({ kind, time: seconds(), host: HOST, process: PROCESS, ...fields });
  writeSync(RECORDS, `\n${line}\n`);
}

function connect() {
  return Keva.fromAccessFile(ACCESS_FILE, { timeout: TIMEOUT_SECONDS });
}

/**
 * A lock, a watch or a mapping may fail at its start, if that is in an outage.
 * @template T @param {() => Promise<T>} begin
 */
async function untilServed(begin) {
  while (true) {
    try {
      return await begin();
    } catch (error) {
      if (!(error instanceof KevaError)) {
        throw error;
      }
      console.error(error.message);
      await sleep(PAUSE_MS);
    }
  }
}

/** @param {import("./keva.mjs").Lock} lock */
async function work(lock) {
  const hold = { hold: `${HOST}.${process.hrtime.bigint()}`, fencing_number: lock.fencingNumber };
  const doneAt = seconds() + 0.1 + 0.4 * Math.random();
  // Asking would itself abort the signal. So half of the holders ask only at their start.
  const keepsAsking = Math.random() < 0.5;
  let asks = true;
  while (seconds() < doneAt || existsSync(KEEP_FILE)) {
    // Taken before the questions, so that a delay cannot make the work seem later than it was allowed.
    const time = seconds();
    const isHeld = asks && lock.isHeld();
    if (lock.signal.aborted) {
      record("lost", hold);
      return;
    }
    record("work", { time, is_held: isHeld, ...hold });
    asks = keepsAsking;
    await sleep(WORK_MS);
  }
}

/** @param {Keva} keva */
async function contend(keva) {
  while (true) {
    await untilServed(() => keva.lock(LOCK, { ttl: LOCK_TTL_SECONDS }, work));
  }
}

/** @param {import("./keva.mjs").WatchEvent} event */
function recordEvent(event) {
  const value = event.kind === "put" ? event.value.toString() : null;
  record("event", { event: event.kind, key: event.key, value, revision: event.revision });
}

/** @param {Keva} keva */
async function watch(keva) {
  const events = await untilServed(async () => {
    const begun = keva.watch({ prefix: PREFIX });
    const first = await begun.next();
    if (!first.done) {
      recordEvent(first.value);
    }
    return begun;
  });
  for await (const event of events) {
    recordEvent(event);
  }
}

/** @param {Keva} keva */
async function copyMapping(keva) {
  const mapping = await untilServed(() => keva.mapping(PREFIX));
  while (true) {
    const entries = [...mapping].map(([key, value]) => [PREFIX + key, value.toString()]);
    record("mapping", { keys: Object.fromEntries(entries) });
    await sleep(PAUSE_MS);
  }
}

/** @param {Keva} keva */
async function count(keva) {
  let number = 0;
  while (true) {
    const key = `${COUNTERS}${PROCESS}/${number}`;
    record("addition", { key, outcome: "adding" });
    try {
      const sum = await keva.add(key, 1);
      record("addition", { key, outcome: "added", sum: Number(sum) });
    } catch (error) {
      if (!(error instanceof KevaError)) {
        throw error;
      }
      record("addition", { key, outcome: error.maybeApplied ? "uncertain" : "refused" });
      number += 1;
    }
    await sleep(PAUSE_MS);
  }
}

record("start");
const shared = connect();
// A client of its own stays with the first node until that fails, so a schedule can aim at it.
await Promise.race([contend(shared), watch(shared), copyMapping(shared), count(connect())]);
// No job ends by itself. If one does, so does the process, and the trial sees that.
process.exit(1);
