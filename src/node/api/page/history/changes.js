// The view "Changes": the latest writes, newest first. All that one write has changed is one row.

/** @import {Change} from "../base/api.js" */
/** @import {ChangeFilter} from "./filter.js" */
import { historyPages, KEYS_PATH } from "../base/api.js";
import {
  button,
  code,
  emptyState,
  field,
  make,
  nameInput,
  renew,
  suggestionsOf,
  table,
} from "../base/dom.js";
import { age, commonFolder, counted } from "../base/format.js";
import { health } from "../base/health.js";
import { addressOf, currentAddress, keyLink } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { rowsWanted, wantMoreRows } from "../base/position.js";
import { viewer } from "../base/session.js";
import { isRecent, isSelected, matchesFilter, nodeTimeMs, parseSince, routineFolderOf } from "./filter.js";
import { canUndo, undoWrite } from "./undo.js";
import { verbOf } from "./versions.js";

/** @typedef {{changes: Change[], isComplete: boolean}} Write */

/** @typedef {Record<"search" | "writer" | "since", HTMLInputElement>} FilterFields Named as in the URL. */

const SINCE_EXAMPLES = ["10m", "1h", "1d", "7d"];
/** The leader's clock may be a little ahead of this node's. */
const CLOCK_DIFFERENCE_MS_MAX = 5000;
const KEY_VERSIONS_MAX = 55;
const KEY_VERSIONS_MAX_BELOW_LEVEL_6 = 10;
const KEYS_NAMED_MAX = 3;
/** A history with this share of its budget may have dropped changes that are newer than its oldest. */
const FULL_SHARE = 0.9;
const WRITE_ROWS = 100;
/** For each `WRITE_ROWS`. One deletion of a prefix can fill the whole history. */
const HISTORY_PAGES_MAX = 6;
/** @type {[string, string][]} */
const CHANGE_COLUMNS = [
  ["When", "when first"],
  ["Writer", "who"],
  ["Change", "verb"],
  ["Key", "name rest"],
  ["Revision", "number extra"],
  ["Undo", "action"],
];

/** Adds all recent changes to `seen`, selected or not. @param {ChangeFilter} filter @param {number} rowsMax @param {Change[]} seen @param {AbortSignal} signal */
async function findWrites(filter, rowsMax, seen, signal) {
  /** @type {Write[]} */
  const writes = [];
  let pagesLeft = (HISTORY_PAGES_MAX * rowsMax) / WRITE_ROWS;
  let revision = 0;
  for await (const page of historyPages(KEYS_PATH, { limit: 1000 }, signal)) {
    revision ||= page.revision;
    const recent = page.changes.filter((change) => isRecent(change, filter));
    // One older change may only show a wrong clock, but a whole page of them is the end.
    if (recent.length === 0 && page.changes.length > 0) {
      break;
    }
    seen.push(...recent);

    for (const change of recent.filter((change) => isSelected(change, filter))) {
      const last = writes.at(-1);
      if (last?.changes[0].revision === change.revision) {
        last.changes.push(change);
      } else if (writes.length === rowsMax) {
        return { writes, revision, hasMore: true };
      } else {
        writes.push({ changes: [change], isComplete: true });
      }
    }

    pagesLeft -= 1;
    if (page.next !== null && pagesLeft <= 0) {
      const cut = writes.find(({ changes }) => changes[0].revision === page.changes.at(-1)?.revision);
      Object.assign(cut ?? {}, { isComplete: false });
      return { writes, revision, hasMore: true };
    }
  }
  return { writes, revision, hasMore: false };
}

/** @param {Write} write */
function changedKeys({ changes, isComplete }) {
  const keys = changes.map(({ key }) => key);
  if (keys.length === 1 && isComplete) {
    return [keyLink(keys[0])];
  }

  const folder = commonFolder(keys);
  const number = `${isComplete ? "" : "over "}${counted(keys.length, "key")}`;
  const count = make("span", { class: "count" }, number, folder ? " in " : ": ");
  if (folder) {
    return [count, make("a", { href: addressOf("keys", { prefix: folder }) }, folder)];
  }
  const links = keys
    .sort()
    .slice(0, KEYS_NAMED_MAX)
    .flatMap((key) => [", ", keyLink(key)]);
  return [count, ...links.slice(1), keys.length > KEYS_NAMED_MAX && ", …"];
}

/** Its Undo takes back only the keys that the row shows. @param {Write} write @param {string} search @param {() => void} refresh */
function writeRow(write, search, refresh) {
  const [{ revision, writer, written }] = write.changes;
  const verbs = new Set(write.changes.map(verbOf));
  const verb = verbs.size === 1 ? [...verbs][0] : "changed";
  const undo = button("Undo", () => undoWrite(revision, { search }, refresh), {
    "aria-label": `Undo revision ${revision}`,
  });
  return make(
    "tr",
    { "data-id": revision },
    make("td", { class: "when first" }, age(written)),
    make("td", { class: "who" }, writer),
    make("td", { class: "verb" }, make("span", { class: `badge ${verb}` }, verb)),
    make("td", { class: "name rest" }, ...changedKeys(write)),
    make("td", { class: "number extra" }, String(revision)),
    make("td", { class: "action" }, write.changes.some(canUndo) && undo),
  );
}

/** @param {ChangeFilter} filter @param {boolean} hasMore */
function noChanges({ search, writer, sinceMs }, hasMore) {
  if (!search && !writer && sinceMs === null) {
    return emptyState(
      hasMore ? "No recent changes" : "No changes yet",
      "Writes and deletions appear here, except those of keys with a time to live.",
    );
  }
  return emptyState(
    "No change matches",
    "No recent change",
    ...(search ? [" has ", code(search), " in its key"] : [" was made"]),
    ...(writer ? [search ? " and is by " : " by ", code(writer)] : []),
    sinceMs !== null && ` since ${new Date(sinceMs).toLocaleString()}`,
    hasMore ? ". Show more searches older changes." : ".",
  );
}

/** Why no list can be shown, or `null`. @param {ChangeFilter} filter */
function obstacleToChanges({ sinceMs }) {
  if (Number.isNaN(sinceMs)) {
    const ago = ["Write how long ago, as in ", code("10m"), " or ", code("1d")];
    return emptyState(
      "Since needs a time",
      ...ago,
      ", or a time with its zone, as in ",
      code("2026-12-26T08:00Z"),
      ".",
    );
  }
  if (sinceMs !== null && sinceMs > nodeTimeMs() + CLOCK_DIFFERENCE_MS_MAX) {
    return emptyState("That time is in the future", "Check the date and the time zone.");
  }
  return null;
}

/** Says why changes that match a filter may be missing. @param {ChangeFilter} filter @param {Change[]} seen */
function historyGaps(filter, seen) {
  const status = health.cluster?.history;
  if (status?.budget === 0) {
    return make("p", { class: "card warn", "data-id": "gaps" }, "This cluster keeps no history.");
  }
  if (!filter.search && !filter.writer && filter.sinceMs === null) {
    return null;
  }

  const gaps = [];
  const oldest = status?.oldest_written;
  if (oldest && Date.parse(oldest) > (filter.sinceMs ?? 0)) {
    gaps.push(`The history reaches back only to ${new Date(oldest).toLocaleString()}.`);
  }
  if (status && status.bytes > FULL_SHARE * status.budget) {
    gaps.push("It is full, so it has dropped changes, and may lack newer ones too.");
  }

  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { key } of seen.filter((change) => isSelected(change, { ...filter, writer: "" }))) {
    counts.set(key, (counts.get(key) ?? 0) + 1);
  }
  const versionsMax = (health.cluster?.level ?? 0) >= 6 ? KEY_VERSIONS_MAX : KEY_VERSIONS_MAX_BELOW_LEVEL_6;
  const busy = [...counts.values()].filter((count) => count >= versionsMax).length;
  if (busy > 0) {
    gaps.push(
      `Only the last ${versionsMax} changes of a key are kept, so earlier ones of ${counted(busy, "key")} may be missing.`,
    );
  }
  return gaps.length > 0 && make("p", { class: "card warn", "data-id": "gaps" }, gaps.join(" "));
}

/** Says that routine changes are hidden, with links to them. @param {ChangeFilter} filter @param {Change[]} seen */
function routineNote(filter, seen) {
  const hidden = seen.filter((change) => matchesFilter(change, filter) && !isSelected(change, filter));
  if (hidden.length === 0) {
    return null;
  }

  const query = Object.fromEntries(currentAddress().parameters);
  const [first, second] = [...new Set(hidden.map(routineFolderOf))].sort().map((search) => {
    return make("a", { href: addressOf("changes", { ...query, search }) }, search);
  });
  const text = ["Routine changes are hidden. Show those in ", first, second && " or ", second, "."];
  return make("p", { class: "quiet", "data-id": "routine" }, ...text);
}

/** @param {URLSearchParams} parameters @returns {FilterFields} */
function filterFields(parameters) {
  const fields = {
    search: nameInput({ type: "search", "aria-label": "Search names", placeholder: "Search names" }),
    writer: nameInput({ list: "writers", placeholder: "any" }),
    since: nameInput({ list: "times", placeholder: "as in 1d" }),
  };
  for (const [name, input] of Object.entries(fields)) {
    input.value = parameters.get(name) ?? "";
  }
  return fields;
}

/** A time such as `1h` moves with the clock, so each refresh reads it again. @param {FilterFields} fields @returns {ChangeFilter} */
function filterOf({ search, writer, since }) {
  const time = since.value.trim();
  return { search: search.value, writer: writer.value.trim(), sinceMs: time ? parseSince(time) : null };
}

/** @param {FilterFields} fields */
function keepInAddress(fields) {
  const query = Object.entries(fields).map(([name, input]) => [name, input.value || undefined]);
  history.replaceState(null, "", addressOf("changes", Object.fromEntries(query)));
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showChanges(view, parameters, viewSignal) {
  const list = make("div", { class: "changes" });
  const tools = make("div", { class: "toolbar" });
  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "Changes"), tools), list);
  if (viewer.write.length === 0) {
    list.append(emptyState("You may not see changes", "The history of a key needs the right to write it."));
    return;
  }

  const fields = filterFields(parameters);
  const writers = make("datalist", { id: "writers" });
  const times = make("datalist", { id: "times" }, ...suggestionsOf(SINCE_EXAMPLES));
  tools.append(fields.search, field("Writer", fields.writer), field("Since", fields.since), writers, times);

  const showMore = () => {
    wantMoreRows(WRITE_ROWS);
    refresh();
  };
  const refresh = keepCurrent(viewSignal, async (signal) => {
    const filter = filterOf(fields);
    const obstacle = obstacleToChanges(filter);
    if (obstacle) {
      renew(list, obstacle);
      return undefined;
    }

    /** @type {Change[]} */
    const seen = [];
    const { writes, revision, hasMore } = await findWrites(filter, rowsWanted(WRITE_ROWS), seen, signal);
    const rows = writes.map((write) => writeRow(write, filter.search, refresh));
    const content = rows.length > 0 ? table(CHANGE_COLUMNS, rows) : noChanges(filter, hasMore);
    renew(
      list,
      historyGaps(filter, seen),
      routineNote(filter, seen),
      content,
      hasMore && button("Show more", showMore, { class: "more" }),
      rows.length > 0 &&
        make("p", { class: "quiet" }, "Locks and most other keys with a time to live are left out."),
    );
    renew(writers, ...suggestionsOf(seen.map(({ writer }) => writer).sort()));
    return { prefix: "", revision };
  });
  tools.addEventListener("input", () => {
    keepInAddress(fields);
    refresh();
  });
}
