// Keeps a view current. A view sends no requests while the page is hidden.

import { ApiError, ask, connection, KEYS_PATH, messageOf } from "./api.js";
import { byId, renew } from "./dom.js";
import { resumeScrolling } from "./position.js";
import { mayRead } from "./session.js";

/** @typedef {{prefix: string, revision: number}} Watched The keys that a view shows, and their revision. */

export const POLL_MS = 2000;
const REFRESH_PAUSE_MS_MIN = 500;
const REFRESH_PAUSE_MS_MAX = 5000;
/** A pause is this many times as long as the refresh before it, so that a view stays a small load for its node. */
const PAUSE_FACTOR = 10;
/** Ages and times to live change without a write. */
const WAIT = "10s";

/** @param {number} ms @returns {Promise<void>} */
export async function pause(ms) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

/** @param {Watched | undefined} watched @param {AbortSignal} signal */
async function waitForChange(watched, signal) {
  if (!watched || connection.isCutOff || !mayRead(watched.prefix)) {
    return pause(POLL_MS);
  }

  const query = { prefix: watched.prefix, since: watched.revision, wait: WAIT, timeout: "2s", limit: 1 };
  // All tabs of a browser share six connections to a node, so a hidden one must give its own back.
  const wait = new AbortController();
  document.addEventListener("visibilitychange", () => wait.abort(), { signal: wait.signal });
  try {
    await ask(KEYS_PATH, query, { signal: AbortSignal.any([signal, wait.signal]) });
  } catch {
    // The next refresh reports a failure.
    await pause(wait.signal.aborted ? 0 : POLL_MS);
  } finally {
    wait.abort();
  }
}

/** @param {(signal: AbortSignal) => Promise<Watched | undefined>} refresh @param {AbortSignal} signal */
async function repeat(refresh, signal) {
  while (!signal.aborted) {
    const began = performance.now();
    try {
      const watched = await refresh(signal);
      showFailure("");
      byId("stale").hidden = !connection.isCutOff;
      const pauseMs = PAUSE_FACTOR * (performance.now() - began);
      await pause(Math.min(Math.max(pauseMs, REFRESH_PAUSE_MS_MIN), REFRESH_PAUSE_MS_MAX));
      await waitForChange(watched, signal);
    } catch (error) {
      if (signal.aborted) {
        return;
      }
      byId("stale").hidden = true;
      showFailure(`This view is not current: ${messageOf(error)}`);
      // The browser would ask for a token at each attempt.
      if (error instanceof ApiError && error.status === 401) {
        return;
      }
      await pause(POLL_MS);
    }
  }
}

/** @param {string} text Empty if there is none. */
export function showFailure(text) {
  renew(byId("failure"), text);
}

/**
 * Calls `refresh` now, and again after each change of the keys that it returns, or else every few seconds. Ends with
 * `viewSignal`. Returns a function that drops the refresh in progress, and starts the next one at once.
 * @param {AbortSignal} viewSignal @param {(signal: AbortSignal) => Promise<Watched | undefined>} refresh
 */
export function keepCurrent(viewSignal, refresh) {
  let hasContent = false;
  const refreshInPlace = async (/** @type {AbortSignal} */ signal) => {
    const watched = await refresh(signal);
    if (!hasContent && !signal.aborted) {
      hasContent = true;
      resumeScrolling(viewSignal);
    }
    return watched;
  };

  let round = new AbortController();
  const restart = () => {
    round.abort();
    round = new AbortController();
    if (!viewSignal.aborted) {
      repeat(refreshInPlace, round.signal);
    }
  };

  viewSignal.addEventListener("abort", () => round.abort());
  addEventListener("majority", restart, { signal: viewSignal });
  restart();
  return restart;
}
