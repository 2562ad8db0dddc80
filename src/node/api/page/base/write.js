// The one way to write. An action runs once, and ends with "done", "not done" or "not known", and with what to do next.
//
// A write has an idempotency key. If its answer is lost, it is sent again until the cluster tells its outcome.

/** @import {Query} from "./api.js" */
import { ApiError, ask, messageOf } from "./api.js";
import { button } from "./dom.js";
import { clearNotice, tell } from "./notices.js";

/** @typedef {{method: string, headers?: Record<string, string>, body?: string | Uint8Array<ArrayBuffer>}} WriteOptions */

/** How long the node may work on one attempt. */
const NODE_TIMEOUT_MS = 5000;
/** The browser waits this much longer, and gives a large body the time that a slow link needs. */
const NETWORK_TIMEOUT_MS = 2000;
const UPLOAD_BYTES_PER_MS_MIN = 20;
const RETRY_PAUSE_MS = 1000;
/** The cluster knows an idempotency key for ten minutes. A later attempt could be applied a second time. */
const RETRY_MS_MAX = 9 * 60_000;
/** These answers to a retry are the outcome of the write. Any other refusal says nothing about an earlier attempt. */
const FINAL_STATUSES = [400, 404, 409, 412, 413];

/** The body's class while an action is in progress. A second click must not start it again. */
const ACTING = "acting";

/** The action in progress: a word such as "saved", and a sentence on how far it has got. */
const currentAction = { outcome: "", progress: "" };

/** A write that may have been applied. */
export class UnknownOutcome extends Error {}

/** Says why a request has failed. The node's own text for an outage gives advice to programs. @param {unknown} error */
export function reasonOf(error) {
  if (error instanceof UnknownOutcome) {
    return error.message;
  }
  if (error instanceof ApiError && error.status === 504) {
    return "no majority of the nodes has confirmed it";
  }
  if (error instanceof ApiError && error.code === "no-leader") {
    return "this node reached no majority; try again when the cluster works, or at another node";
  }
  return messageOf(error);
}

/** Sets the sentence that a notice of an unknown outcome adds. @param {string} progress */
export function noteProgress(progress) {
  currentAction.progress = progress;
}

/**
 * Runs one action at a time. `action` returns what to tell, or nothing. `outcome` is a word such as "saved".
 * @param {string} outcome @param {() => Promise<string | undefined>} action
 */
export async function act(outcome, action) {
  if (document.body.classList.contains(ACTING)) {
    return;
  }

  document.body.classList.add(ACTING);
  Object.assign(currentAction, { outcome, progress: "" });
  clearNotice();
  try {
    const text = await action();
    if (text) {
      tell(text);
    }
  } catch (error) {
    if (error instanceof UnknownOutcome) {
      tell(`Possibly ${outcome}: ${error.message}. Look at the present state before you try again.`, "bad");
    } else {
      tell(`Not ${outcome}: ${reasonOf(error)}.`, "bad");
    }
  } finally {
    document.body.classList.remove(ACTING);
  }
}

/** @param {string} path @param {Query} query @param {WriteOptions} options @param {AbortSignal[]} signals */
async function attemptWrite(path, query, options, ...signals) {
  const uploadMs = Math.ceil((options.body?.length ?? 0) / UPLOAD_BYTES_PER_MS_MIN);
  const timeout = AbortSignal.timeout(NODE_TIMEOUT_MS + NETWORK_TIMEOUT_MS + uploadMs);
  const signal = AbortSignal.any([timeout, ...signals]);
  const response = await ask(path, { ...query, timeout: `${NODE_TIMEOUT_MS}ms` }, { ...options, signal });
  // An answer can also be lost after its head.
  return { revision: Number(response.headers.get("Keva-Revision")), text: await response.text() };
}

/** @param {unknown} error */
function hadNoEffect(error) {
  return error instanceof ApiError && error.hadNoEffect;
}

/**
 * Sends a request that must not be repeated, such as the removal of a node. Throws like `write`.
 * @param {string} path @param {Query} query @param {WriteOptions} options
 */
export async function writeOnce(path, query, options) {
  try {
    await attemptWrite(path, query, options);
  } catch (error) {
    throw hadNoEffect(error) ? error : new UnknownOutcome(reasonOf(error));
  }
}

/**
 * Sends a write, and returns its revision and its answer. Throws an `ApiError` if it had no effect, and otherwise an
 * `UnknownOutcome`.
 * @param {string} path @param {Query} query @param {WriteOptions} options
 */
export async function write(path, query, options) {
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  // A person's change of a key with a time to live belongs in the history, unlike that of a lock.
  const keyed = { ...options, headers: { ...options.headers, "Idempotency-Key": key, "Keva-Record": "?1" } };
  // The wall clock also counts the time in which the computer sleeps.
  const lastAttemptAt = Date.now() + RETRY_MS_MAX;
  try {
    return await attemptWrite(path, query, keyed);
  } catch (error) {
    if (hadNoEffect(error)) {
      throw error;
    }
    return learnOutcome((signal) => attemptWrite(path, query, keyed, signal), reasonOf(error), lastAttemptAt);
  }
}

/**
 * Repeats a write whose outcome is unknown, until the cluster tells it, the time is up, or the viewer stops that.
 * @template T @param {(signal: AbortSignal) => Promise<T>} retry @param {string} reason @param {number} lastAttemptAt
 */
async function learnOutcome(retry, reason, lastAttemptAt) {
  const asking = new AbortController();
  const { outcome, progress } = currentAction;
  const text = `Not known yet whether it was ${outcome}: ${reason}. This page keeps asking. ${progress}`;
  tell(
    text.trim(),
    "warn",
    button("Stop asking", () => asking.abort()),
  );
  try {
    for (;;) {
      await new Promise((resolve) => setTimeout(resolve, RETRY_PAUSE_MS));
      if (asking.signal.aborted || Date.now() > lastAttemptAt) {
        throw new UnknownOutcome(reason);
      }
      try {
        return await retry(asking.signal);
      } catch (error) {
        throwIfFinal(error, reason);
      }
    }
  } finally {
    clearNotice();
  }
}

/** Throws if another retry cannot tell more than this failure. @param {unknown} error @param {string} reason */
function throwIfFinal(error, reason) {
  if (!(error instanceof ApiError)) {
    return;
  }
  if (error.code === "answer-gone") {
    throw new UnknownOutcome("the cluster has applied it, but no longer has its answer");
  }
  if (FINAL_STATUSES.includes(error.status)) {
    throw error;
  }
  if (error.status < 500 || error.code === "over-quota") {
    throw new UnknownOutcome(`${reason}, and then ${error.message}`);
  }
}
