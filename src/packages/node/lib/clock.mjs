// The client's clock, and durations as text.

import { TICK_MS } from "./limits.mjs";

const clock = { offset: Date.now() - performance.now(), suspended: 0 };

/**
 * Milliseconds on a clock that never goes back, and keeps running during a suspend. Only the time of day
 * shows a suspend, so setting that forward looks like one. This costs a lock at worst, and never prolongs it.
 */
export function now() {
  const steady = performance.now();
  const offset = Date.now() - steady;
  if (offset > clock.offset + TICK_MS) {
    clock.suspended += offset - clock.offset;
  }
  clock.offset = offset;
  return steady + clock.suspended;
}

/** @param {number} ms */
export function duration(ms) {
  return `${Math.ceil(Math.min(ms, Number.MAX_SAFE_INTEGER))}ms`;
}

/** Parses a duration such as "60s" or "1m0.5s". Returns undefined for any other text. */
export function milliseconds(text = "") {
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
