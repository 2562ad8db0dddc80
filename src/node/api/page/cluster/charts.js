// The load of this node in the last minutes, from its metrics.

import { ask } from "../base/api.js";
import { make, shape } from "../base/dom.js";

/** @typedef {{seconds: number, values: Map<string, number>}} Sample Metrics by name and labels. */
/** @typedef {(increase: (name: string) => number, seconds: number) => number | null} Measure `null`: no value. */

const SAMPLES_MAX = 61;
const METRICS_TIMEOUT_MS = 5000;
const REQUEST_TIMES = "keva_key_request_duration_seconds";
const threeDigits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** Oldest first. @type {Sample[]} */
const samples = [];

/** @param {string} work @returns {Measure} */
function requestRate(work) {
  return (increase, seconds) => increase(`${REQUEST_TIMES}_count{work="${work}"}`) / seconds;
}

/** @param {string} work @returns {Measure} */
function meanMilliseconds(work) {
  return (increase) => {
    const count = increase(`${REQUEST_TIMES}_count{work="${work}"}`);
    return count > 0 ? (1000 * increase(`${REQUEST_TIMES}_sum{work="${work}"}`)) / count : null;
  };
}

/** @type {{title: string, unit: string, measure: Measure}[]} */
const CHARTS = [
  { title: "Write requests", unit: "per second", measure: requestRate("write") },
  { title: "Mean time of a write", unit: "ms", measure: meanMilliseconds("write") },
  {
    title: "Failed requests (5xx)",
    unit: "per second",
    measure: (increase, seconds) => increase("failures") / seconds,
  },
  { title: "Read requests", unit: "per second", measure: requestRate("read") },
  { title: "Mean time of a read", unit: "ms", measure: meanMilliseconds("read") },
  {
    title: "Processor",
    unit: "% of a core",
    measure: (increase, seconds) => (100 * increase("process_cpu_seconds_total")) / seconds,
  },
];

export async function takeSample() {
  const response = await ask("/metrics", {}, { signal: AbortSignal.timeout(METRICS_TIMEOUT_MS) });
  const values = new Map();
  let failures = 0;
  for (const [, name, number] of (await response.text()).matchAll(/^([^#].*) (\S+)$/gm)) {
    values.set(name, Number(number));
    if (/^keva_http_requests_total\{.*"5/.test(name)) {
      failures += Number(number);
    }
  }

  values.set("failures", failures);
  samples.push({ seconds: performance.now() / 1000, values });
  samples.splice(0, samples.length - SAMPLES_MAX);
}

/** @param {string} name */
export function latestMetric(name) {
  return samples.at(-1)?.values.get(name);
}

/** @param {Measure} measure */
function pointsOf(measure) {
  return samples.slice(1).map((after, position) => {
    const before = samples[position];
    /** @param {string} name */
    const increase = (name) => (after.values.get(name) ?? 0) - (before.values.get(name) ?? 0);
    const value = measure(increase, after.seconds - before.seconds);
    // The counters of a node that has restarted begin at 0 again.
    return value !== null && value >= 0 ? value : null;
  });
}

/** The newest point is at the right edge. @param {(number | null)[]} points @param {number} highest */
function barsOf(points, highest) {
  const first = SAMPLES_MAX - 1 - points.length;
  const bars = points.map((point, position) =>
    point ? `M${first + position + 0.5} 100v${(-98 * point) / highest}` : "",
  );
  const frame = { viewBox: `0 0 ${SAMPLES_MAX - 1} 100`, preserveAspectRatio: "none", "aria-hidden": "true" };
  return shape("svg", frame, shape("path", { d: bars.join("") }));
}

export function chartFigures() {
  const span = Math.round((samples.at(-1)?.seconds ?? 0) - (samples.at(0)?.seconds ?? 0));
  return CHARTS.map(({ title, unit, measure }) => {
    const points = pointsOf(measure);
    const highest = Math.max(0, ...points.map((point) => point ?? 0));
    const latest = points.at(-1) ?? null;
    const now =
      latest === null ? [make("b", {}, "none")] : [make("b", {}, threeDigits.format(latest)), ` ${unit}`];
    const scale =
      highest > 0 ? `highest in ${span} s: ${threeDigits.format(highest)} ${unit}` : `none in ${span} s`;
    const caption = make("figcaption", {}, make("span", { class: "quiet" }, title), make("span", {}, ...now));
    return make(
      "figure",
      { class: "card" },
      caption,
      barsOf(points, highest),
      make("p", { class: "quiet" }, scale),
    );
  });
}
