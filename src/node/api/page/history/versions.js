// The versions of one key: who has changed it, when, and how.

/** @import {Change} from "../base/api.js" */
/** @import {Item} from "../keys/editor.js" */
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
  return bytesOf(replacedValue(change, changes) ?? {});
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

/** @param {Change[]} changes @param {Item} item @param {() => void} refresh */
export function versionList(changes, item, refresh) {
  const entries = changes.map((change) => {
    const { key, revision, writer, written, previous } = change;
    const before = previous === null ? new Uint8Array() : bytesOf(previous ?? {});
    const after = valueAfter(change, changes, item);
    const absence = "This value is not kept, or was gone before this token was added.";
    const diff = before && after ? diffView(before, after) : make("p", { class: "quiet" }, absence);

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
    return make("li", { class: "card", "data-id": revision }, head, diff);
  });
  return make("ol", { class: "versions" }, ...entries);
}
