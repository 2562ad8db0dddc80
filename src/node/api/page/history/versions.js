// The versions of one key: who has changed it, when, and how.

/** @import {Change} from "../base/api.js" */
/** @import {Item} from "../keys/drafts.js" */
import { historyPages, keyPath } from "../base/api.js";
import { button, make } from "../base/dom.js";
import { age } from "../base/format.js";
import { bytesOf } from "../keys/value.js";
import { diffView } from "./diff.js";
import { canUndo, isStatusKey, restoreVersion, undoWrite } from "./undo.js";

/** @param {Change} change */
export function verbOf({ event, previous }) {
  if (event === "delete") {
    return "deleted";
  }
  return previous === null ? "created" : "changed";
}

/** Newest first. @param {string} key @param {AbortSignal} signal */
export async function readVersions(key, signal) {
  /** @type {Change[]} */
  const changes = [];
  for await (const page of historyPages(keyPath(key), { values: "" }, signal)) {
    changes.push(...page.changes);
  }
  return changes;
}

/** `null` if the value is not kept. @param {Change} change @param {Change[]} changes @param {Item} item */
function valueAfter(change, changes, item) {
  if (change.event === "delete") {
    return new Uint8Array();
  }
  if (change.revision === item.revision) {
    return item.bytes;
  }
  const replaced = replacedValue(change, changes);
  return bytesOf(replaced?.expiring ?? replaced ?? {});
}

/** What a change has written, if a later one has replaced it. @param {Change} change @param {Change[]} changes */
function replacedValue(change, changes) {
  return changes.find(({ previous }) => previous?.revision === change.revision)?.previous;
}

/** @param {Change["previous"]} value @param {Item} item @param {() => void} refresh */
function restoreButton(value, item, refresh) {
  if (!value?.kept || item.ttl !== null || isStatusKey(item.key)) {
    return false;
  }
  return button("Restore", () => restoreVersion(item, value, refresh), {
    "aria-label": `Restore revision ${value.revision}`,
  });
}

/** What a change did, as far as its values are kept. @param {Change} change @param {Change[]} changes @param {Item} item */
function changeView(change, changes, item) {
  const before =
    change.previous === null ? new Uint8Array() : bytesOf(change.previous?.expiring ?? change.previous ?? {});
  const after = valueAfter(change, changes, item);
  if (before && after) {
    return [diffView(before, after)];
  }
  const absence = "is not kept, or was gone before this token got its right.";
  if (after && change.event === "put") {
    return [
      make("p", { class: "quiet" }, `The value before this one ${absence}`),
      diffView(new Uint8Array(), after),
    ];
  }
  return [make("p", { class: "quiet" }, `This value ${absence}`)];
}

/** Whether changes are missing between one and the next older one in the list. @param {Change} change @param {Change | undefined} older */
function hasGap({ previous }, older) {
  if (previous === null) {
    return older?.event === "put";
  }
  return older === undefined || previous?.revision !== older.revision;
}

/** @param {Change} change @param {Change[]} changes @param {Item} item @param {() => void} refresh */
function versionCard(change, changes, item, refresh) {
  const { key, revision, writer, written } = change;
  const who = make(
    "span",
    {},
    make("b", {}, writer ?? "An unknown client"),
    ` ${verbOf(change)} it `,
    age(written),
  );
  const undo =
    canUndo(change) && item.ttl === null && button("Undo", () => undoWrite(revision, { key }, refresh));
  const head = make(
    "div",
    { class: "toolbar" },
    who,
    make("span", { class: "quiet" }, `revision ${revision}`),
    undo,
    restoreButton(replacedValue(change, changes), item, refresh),
  );
  return make("li", { class: "card", "data-id": revision }, head, ...changeView(change, changes, item));
}

/** @param {Change[]} changes @param {Item} item @param {() => void} refresh */
export function versionList(changes, item, refresh) {
  if (item.ttl !== null && changes.length === 1 && changes[0].previous === undefined) {
    return make("p", { class: "quiet" }, "Locks and most other keys with a time to live have no history.");
  }

  const entries = [];
  for (const [position, change] of changes.entries()) {
    entries.push(versionCard(change, changes, item, refresh));
    if (hasGap(change, changes[position + 1])) {
      const attributes = { class: "quiet gap", "data-id": `before ${change.revision}` };
      entries.push(make("li", attributes, "Changes may be missing here: the history does not have them."));
    }
  }
  return make("ol", { class: "versions" }, ...entries);
}
