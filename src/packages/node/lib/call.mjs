// Transport: a request of the client, with the rules for its retries.

import { randomUUID } from "node:crypto";
import { encodeSteps, parameterError, toBytes, unpooled } from "./encoding.mjs";

/** @import { RequestParameters, Step, Value } from "../keva.mjs" */
/** @import { Trouble } from "./errors.mjs" */
/** @import { Reply } from "./reply.mjs" */

const TRANSACTION_PATH = "/v1/storage/txn";

/** A request, and how to retry it. A copy has the same idempotency key. */
export class Call {
  /** @type {number[]} Refusals that are answers, not errors. */ accepts = [];
  /** @type {number | undefined} */ waitUntil;
  /** @type {Reply | undefined} Only the cluster that gave this reply may answer. */ staysWith;
  /** @type {string | undefined} No other node is asked, and the client learns nothing from it. */ onlyNode;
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

/** @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @returns {Call} */
export function transactionCall(conditions, then, otherwise = []) {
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
