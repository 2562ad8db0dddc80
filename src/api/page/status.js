"use strict";
// The cluster's status is in the HTML and needs no script. This part refreshes it and draws the node's load.

const REFRESH_MS = 2000;
/** Points of a graph. */
const POINTS_MAX = 60;

const byId = (id) => document.getElementById(id);
/** Uses an absolute URL, because browsers refuse relative ones if the page's URL contains a password. */
const request = (path, options) => fetch(location.origin + path, options);

/** Creates an element. String children become text nodes and are never parsed as HTML. */
function make(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

/** Updates only the nodes that differ, so that the focus stays and screen readers announce little. */
function renew(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  const isSameFrame = old.cloneNode(false).isEqualNode(fresh.cloneNode(false));
  if (!isSameFrame || old.childNodes.length !== fresh.childNodes.length) return old.replaceWith(fresh);
  const parts = [...fresh.childNodes];
  [...old.childNodes].forEach((part, position) => renew(part, parts[position]));
}

async function refreshStatus() {
  try {
    const answer = await request("/", { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(5000) });
    if (!answer.ok) return showFailure(`refused this page (${answer.status})`);
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    addButtons(page);
    renew(byId("node"), page.getElementById("node"));
    // A click is lost if its target moves between press and release.
    if (!byId("cluster").matches(":active")) renew(byId("cluster"), page.getElementById("cluster"));
    byId("gone").hidden = true;
  } catch {
    showFailure("not answered");
  }
}

/** Only the first of several failures in a row is shown, so that the time says when they began. */
function showFailure(what) {
  if (!byId("gone").hidden) return;
  const time = new Date().toLocaleTimeString();
  byId("gone").textContent = `This node has ${what} since ${time}. Its last known status is shown below; try another node.`;
  byId("gone").hidden = false;
}

const KINDS = [["write", "Writes", "Write time"], ["read", "Reads", "Read time"]];
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
let lastCounts = null;

async function refreshLoad() {
  const answer = await request("/metrics", { signal: AbortSignal.timeout(5000) });
  const text = await answer.text();
  const value = (name, kind) => {
    const start = `\nkeva_key_request_duration_seconds_${name}{work="${kind}"} `;
    return parseFloat(text.slice(text.indexOf(start) + start.length));
  };
  const counts = { at: performance.now() };
  for (const [kind] of KINDS) counts[kind] = { count: value("count", kind), sum: value("sum", kind) };
  if (lastCounts) KINDS.forEach(([kind], position) => addPoints(position, kind, lastCounts, counts));
  lastCounts = counts;
  byId("load").hidden = false;
}

/** Adds the difference between two readings of the counters. After a restart of the node, they start from 0 again. */
function addPoints(position, kind, before, after) {
  const count = after[kind].count - before[kind].count;
  const perSecond = count < 0 ? null : (count * 1000) / (after.at - before.at);
  const millis = count > 0 ? ((after[kind].sum - before[kind].sum) * 1000) / count : null;
  graphs[2 * position].add(perSecond);
  graphs[2 * position + 1].add(millis);
}

class Graph {
  constructor(title, unit) {
    this.unit = unit;
    this.points = [];
    const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
    svg.setAttribute("viewBox", `0 0 ${POINTS_MAX - 1} 100`);
    svg.setAttribute("preserveAspectRatio", "none");
    svg.setAttribute("aria-hidden", "true");
    this.path = svg.appendChild(document.createElementNS(svg.namespaceURI, "path"));
    this.now = make("b", {}, "…");
    this.most = make("span", {});
    byId("graphs").append(make("figure", {}, make("figcaption", {}, `${title}: `, this.now, this.most), svg));
  }

  /** `null`: there is no value for this time, and the line skips the point. */
  add(value) {
    this.points = [...this.points, value].slice(-POINTS_MAX);
    const most = Math.max(...this.points);
    const start = POINTS_MAX - this.points.length;
    const places = this.points.map((point, position) => `${start + position} ${97 - (94 * point) / (most || 1)}`);
    const line = places.filter((_, position) => this.points[position] !== null).join("L");
    // A single point is a dash.
    this.path.setAttribute("d", line && `M${line}${line.includes("L") ? "" : "h-1"}`);
    this.now.textContent = value === null ? "none" : rounded.format(value) + this.unit;
    this.most.textContent = `at most ${rounded.format(most)}`;
  }
}

const graphs = KINDS.flatMap(([, rate, time]) => [new Graph(rate, "/s"), new Graph(time, " ms")]);

/** A hidden page sends no requests. */
async function refresh() {
  if (document.hidden) return;
  await Promise.allSettled([refreshStatus(), refreshLoad()]);
}

(async () => {
  for (;;) {
    await refresh();
    await new Promise((done) => setTimeout(done, REFRESH_MS));
  }
})();
