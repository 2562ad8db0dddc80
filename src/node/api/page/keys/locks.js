// The view "Locks": the keys with a time to live, such as locks and registered services, the locks of Terraform, and
// the clients in their queues.

/** @import {Listed} from "../base/api.js" */
import { KEYS_PATH, keyPages, listKey, pages } from "../base/api.js";
import { button, code, emptyState, make, nameInput, renew, table } from "../base/dom.js";
import { age, durationText, nameContains } from "../base/format.js";
import { addressOf, keyLink } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { SERVICES_FOLDER, serviceOf } from "../base/overview.js";
import { rowsWanted, wantMoreRows } from "../base/position.js";
import { readableParts } from "../base/session.js";
import { looksSecret, previewCell } from "./previews.js";
import { searchPages } from "./search.js";
import { terraformLocks } from "./tools.js";

/** @typedef {{place: number, value?: string, writer?: string, node?: string}} Waiter */
/** @typedef {{line: string, waiters: Waiter[]}} Queue `line` is a lock, or the prefix of slots. */

const LOCK_ROWS = 200;
const WAITERS_SHOWN_MAX = 50;
const HOLDERS_SHOWN_MAX = 200;
/** The value of a lock: HOST:PID:RANDOM. The key of a job's run has "once " before it. */
const HOLDER_NAME = /^(?:once )?([\w.-]+):(\d+):[\da-f]{32}$/i;
/** @type {[string, string][]} */
const LOCK_COLUMNS = [
  ["Key", "name"],
  ["Holder or value", "value"],
  ["Client", "who extra"],
  ["Since", "when extra"],
  ["Expires in", "when"],
];

/** @param {string} search @param {number} rowsMax @param {AbortSignal} signal */
async function findHeld(search, rowsMax, signal) {
  /** @type {Listed[]} */
  const held = [];
  for await (const lock of terraformLocks(signal)) {
    if (nameContains(lock.key, search)) {
      held.push(lock);
    }
    if (held.length >= rowsMax) {
      return { held, hasMore: true };
    }
  }
  // The reports of services have their own view, and would bury the locks.
  const showsReports = search.startsWith(SERVICES_FOLDER);
  for (const prefix of readableParts("")) {
    const query = { prefix, has_ttl: "", preview: "", limit: LOCK_ROWS };
    for await (const page of searchPages(query, search, signal)) {
      held.push(...page.keys.filter(({ key }) => showsReports || !serviceOf(key)));
      if (page.next !== null && held.length >= rowsMax) {
        return { held, hasMore: true };
      }
    }
  }
  return { held, hasMore: false };
}

/** @param {string} search @param {number} rowsMax @param {AbortSignal} signal */
async function findQueues(search, rowsMax, signal) {
  /** @type {Queue[]} */
  const queues = [];
  for (const prefix of readableParts("")) {
    /** @type {AsyncGenerator<{lines: Queue[], next: string | null}>} */
    const queuePages = pages(KEYS_PATH, { prefix, waiters: "" }, signal);
    for await (const page of queuePages) {
      queues.push(...page.lines.filter(({ line }) => nameContains(line, search)));
      if (queues.length >= rowsMax) {
        return queues;
      }
    }
  }
  return queues;
}

/** The keys for which a queue waits. They need not expire, or be among the listed keys. @param {Queue} queue @param {Listed[]} held @param {AbortSignal} signal */
async function findHolders({ line }, held, signal) {
  if (line.endsWith("/")) {
    const slots = keyPages({ prefix: line, preview: "", limit: HOLDERS_SHOWN_MAX }, signal);
    const { value: page } = await slots.next();
    return page.keys;
  }
  const holder = held.find(({ key }) => key === line) ?? (await listKey(line, { preview: "" }, signal));
  return holder ? [holder] : [];
}

/** `null` for any other value. A holder's name is no secret, whatever its key is. @param {string | null | undefined} value */
function holderOf(value) {
  const match = HOLDER_NAME.exec(value ?? "");
  return match && { host: match[1], process: `process ${match[2]}` };
}

/** @param {Listed} listed @param {() => void} refresh */
function holderCell(listed, refresh) {
  const holder = holderOf(listed.preview);
  if (!holder) {
    return previewCell(listed, refresh);
  }
  return make("td", {}, holder.host, " ", make("span", { class: "quiet extra" }, holder.process));
}

/** @param {Listed} listed @param {() => void} refresh */
function heldRow(listed, refresh) {
  const { key, writer, written, ttl } = listed;
  return make(
    "tr",
    { "data-id": `key ${key}` },
    make("td", { class: "name" }, keyLink(key)),
    holderCell(listed, refresh),
    make("td", { class: "who extra" }, writer),
    make("td", { class: "when extra" }, age(written)),
    make("td", { class: "when" }, ttl === undefined ? "never" : durationText(ttl)),
  );
}

/** @param {string} queue @param {string | null | undefined} value @param {string} [writer] @param {string} [node] */
function clientText(queue, value, writer, node) {
  const holder = holderOf(value);
  const details = [holder?.process, writer && `client ${writer}`, node && `via node ${node}`];
  const shown = value && !looksSecret(queue, value) ? value : "a client";
  const name = make("span", { class: "value", title: shown }, holder?.host ?? shown);
  return [name, " ", make("span", { class: "quiet" }, details.filter(Boolean).join(", "))];
}

/** @param {Queue} queue @param {Listed[]} holders */
function queueCard({ line: queue, waiters }, holders) {
  const isSlots = queue.endsWith("/");
  const link = isSlots ? make("a", { href: addressOf("keys", { prefix: queue }) }, queue) : keyLink(queue);
  const heldBy = holders.map(({ preview, writer }) =>
    make("p", {}, "Held by ", ...clientText(queue, preview, writer)),
  );
  const places = waiters
    .slice(0, WAITERS_SHOWN_MAX)
    .map(({ value, writer, node }) => make("li", {}, ...clientText(queue, value, writer, node)));
  const rest = waiters.length - places.length;
  return make(
    "section",
    { class: "card queue", "data-id": queue },
    make("h3", { class: "name" }, link),
    ...heldBy,
    make("p", {}, "Waiting, in this order:"),
    make("ol", {}, ...places),
    rest > 0 && make("p", { class: "quiet" }, `and ${rest} more`),
  );
}

/** @param {string} search */
function noLocks(search) {
  if (search) {
    return emptyState("No lock matches", "No key with a time to live has ", code(search), " in its name.");
  }
  const examples = [code("keva lock"), " and ", code("keva hold")];
  return emptyState(
    "Nothing is held",
    "Keys with a time to live appear here, such as those of ",
    ...examples,
    ".",
  );
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showLocks(view, parameters, viewSignal) {
  const search = nameInput({
    type: "search",
    "aria-label": "Search names",
    placeholder: "Search names",
    maxlength: 256,
  });
  search.value = parameters.get("search") ?? "";
  const list = make("div");

  const showMore = () => {
    wantMoreRows(LOCK_ROWS);
    refresh();
  };
  // Neither a renewal nor a new waiter is a change of a key, so this view polls.
  const refresh = keepCurrent(viewSignal, async (signal) => {
    const rowsMax = rowsWanted(LOCK_ROWS);
    const found = await Promise.all([
      findHeld(search.value, rowsMax, signal),
      findQueues(search.value, rowsMax, signal),
    ]);
    const [{ held, hasMore }, queues] = found;
    const waiting = make("div", { class: "queues" });
    for (const queue of queues) {
      waiting.append(queueCard(queue, await findHolders(queue, held, signal)));
    }
    const rows = held.map((listed) => heldRow(listed, refresh));
    renew(
      list,
      queues.length > 0 && make("div", { "data-id": "queues" }, make("h2", {}, "Queues"), waiting),
      queues.length > 0 && held.length > 0 && make("h2", { "data-id": "title" }, "Held or registered"),
      held.length > 0 && table(LOCK_COLUMNS, rows),
      held.length + queues.length === 0 && noLocks(search.value),
      hasMore && button("Show more", showMore, { class: "more" }),
    );
    return undefined;
  });
  search.addEventListener("input", () => {
    history.replaceState(null, "", addressOf("locks", { search: search.value || undefined }));
    refresh();
  });

  const tools = make("div", { class: "toolbar" }, search);
  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "Locks"), tools), list);
}
