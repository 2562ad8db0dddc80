// The view "Changes": the latest writes, newest first. All that one write has changed is one row.

/** @import {Change} from "../base/api.js" */
import { historyPages, KEYS_PATH } from "../base/api.js";
import { button, code, emptyState, make, nameInput, renew, table } from "../base/dom.js";
import { age, commonFolder, counted } from "../base/format.js";
import { health } from "../base/health.js";
import { addressOf, keyLink } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { viewer } from "../base/session.js";
import { canUndo, undoWrite } from "./undo.js";
import { verbOf } from "./versions.js";

/** @typedef {{changes: Change[], isComplete: boolean}} Write */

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

/** @param {string} search @param {number} rowsMax @param {AbortSignal} signal */
async function findWrites(search, rowsMax, signal) {
  /** @type {Write[]} */
  const writes = [];
  let pagesLeft = (HISTORY_PAGES_MAX * rowsMax) / WRITE_ROWS;
  let revision = 0;
  for await (const page of historyPages(KEYS_PATH, { limit: 1000 }, signal)) {
    revision ||= page.revision;
    for (const change of page.changes.filter(({ key }) => key.toLowerCase().includes(search.toLowerCase()))) {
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
  const count = make(
    "span",
    { class: "count" },
    `${isComplete ? "" : "over "}${counted(keys.length, "key")}`,
    folder && " in ",
  );
  return [count, folder && make("a", { href: addressOf("keys", { prefix: folder }) }, folder)];
}

/** @param {Write} write @param {() => void} refresh */
function writeRow(write, refresh) {
  const [{ revision, writer, written }] = write.changes;
  const verbs = new Set(write.changes.map(verbOf));
  const verb = verbs.size === 1 ? [...verbs][0] : "changed";
  const undo = button("Undo", () => undoWrite(revision, {}, refresh), {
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

/** @param {string} search */
function noChanges(search) {
  if (search) {
    return emptyState("No change matches", "No recent change has ", code(search), " in its key.");
  }
  return emptyState(
    "No changes yet",
    "Writes and deletions appear here, except those of keys with a time to live.",
  );
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showChanges(view, parameters, viewSignal) {
  const search = nameInput({ type: "search", "aria-label": "Search names", placeholder: "Search names" });
  search.value = parameters.get("search") ?? "";
  const list = make("div", { class: "changes" });
  const tools = make("div", { class: "toolbar" }, viewer.write.length > 0 && search);
  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "Changes"), tools), list);
  if (viewer.write.length === 0) {
    list.append(emptyState("You may not see changes", "The history of a key needs the right to write it."));
    return;
  }

  let rowsMax = WRITE_ROWS;
  const showMore = () => {
    rowsMax += WRITE_ROWS;
    refresh();
  };
  const refresh = keepCurrent(viewSignal, async (signal) => {
    if (health.cluster?.history === null) {
      renew(
        list,
        emptyState("This cluster keeps no history yet", "It begins after ", code("keva upgrade"), "."),
      );
      return undefined;
    }

    const { writes, revision, hasMore } = await findWrites(search.value, rowsMax, signal);
    const rows = writes.map((write) => writeRow(write, refresh));
    const more = hasMore && button("Show more", showMore, { class: "more" });
    renew(list, rows.length > 0 ? table(CHANGE_COLUMNS, rows) : noChanges(search.value), more);
    return { prefix: "", revision };
  });
  search.addEventListener("input", () => {
    history.replaceState(null, "", addressOf("changes", { search: search.value || undefined }));
    refresh();
  });
}
