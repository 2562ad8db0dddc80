// Deletes all keys of a folder in one write, so that one undo brings them back.

/** @import {Action} from "../base/actions.js" */
import { act } from "../base/actions.js";
import { ask, CONDITION_KEYS_MAX, isConflict, KEYS_PATH, keyPages, TRANSACTION_PATH } from "../base/api.js";
import { button, code, make } from "../base/dom.js";
import { counted } from "../base/format.js";
import { health } from "../base/health.js";
import { confirmAction } from "../base/notices.js";
import { SERVICES_FOLDER } from "../base/overview.js";
import { mayWrite } from "../base/session.js";
import { write } from "../base/write.js";
import { isStatusKey, undoWrite } from "../history/undo.js";
import { mayBeUsedByTool } from "./tools.js";

/** @typedef {{count: number, revision: number}} FolderDeletion */

/** What a version takes besides its key and its value, with room for a content type. */
const VERSION_OVERHEAD_BYTES = 350;
/** The versions of other keys may keep the rest of the history's budget. */
const BUDGET_SHARE = 3 / 4;
const FOLDER_NAMES_SHOWN_MAX = 5;
const WITHOUT_CONDITION = "This deletes all keys that the folder has when you agree, even newer ones.";

/** Without its slash, `app` would also delete `apple/`. @param {string} prefix */
export function mayDeleteFolder(prefix) {
  return prefix.endsWith("/") && mayWrite(prefix);
}

/** Never from a node's own copy, which may be out of date. @param {string} prefix */
async function countKeys(prefix) {
  const response = await ask(KEYS_PATH, { prefix, count: "" });
  return { count: Number(await response.text()), revision: Number(response.headers.get("Keva-Revision")) };
}

/** Reads names until the history could not keep their values. @param {string} prefix @param {number} bytesMax */
async function surveyFolder(prefix, bytesMax) {
  const names = [];
  let bytes = 0;
  for await (const page of keyPages({ prefix }, null)) {
    for (const { key, size } of page.keys) {
      names.push(key);
      bytes += VERSION_OVERHEAD_BYTES + 2 * new TextEncoder().encode(key).length + size;
    }
    if (bytes > bytesMax) {
      return { names, fitsHistory: false };
    }
  }
  return { names, fitsHistory: true };
}

/** @param {string} prefix */
async function hasKeyWithTtl(prefix) {
  for await (const page of keyPages({ prefix, has_ttl: "", limit: 1 }, null)) {
    if (page.keys.length > 0) {
      return true;
    }
  }
  return false;
}

/** @param {string} prefix @param {number} count */
async function describeFolder(prefix, count) {
  const budget = health.cluster?.history?.budget ?? 0;
  const { names, fitsHistory } = await surveyFolder(prefix, BUDGET_SHARE * budget);
  const warnings = [];
  if (budget === 0) {
    warnings.push("This cluster keeps no history, so this cannot be undone.");
  } else if (!fitsHistory) {
    warnings.push(
      "The folder may be too large for the history, so an undo may bring back only a part. Make a backup first.",
    );
  }
  if (await hasKeyWithTtl(prefix)) {
    warnings.push(
      "Some keys have a time to live, as locks do. Their clients lose them, and no undo brings a lock back.",
    );
  }
  if (names.some(isStatusKey)) {
    warnings.push("Some keys store the status of a service or a rollout. Undo does not bring those back.");
  }
  if (await mayBeUsedByTool(names)) {
    warnings.push(
      "Terraform or Patroni may be using these keys. Only the command keva undo brings them back.",
    );
  }

  const items = names.slice(0, FOLDER_NAMES_SHOWN_MAX).map((name) => make("li", {}, code(name)));
  const rest = count - items.length;
  return [
    make("ul", {}, ...items, rest > 0 && make("li", {}, `and ${counted(rest, "more key")}`)),
    ...warnings.map((warning) => make("p", { class: "card warn" }, warning)),
    warnings.length === 0 && make("p", {}, "You can undo this afterwards, here or in Changes."),
  ];
}

/** @param {string} prefix @param {number} count @param {string} news */
async function confirmDeletion(prefix, count, news = "") {
  const details = await describeFolder(prefix, count);
  const keys = counted(count, "key");
  return confirmAction(
    `Delete ${prefix} with ${keys}?`,
    `Delete ${keys}`,
    news && make("p", {}, news),
    ...details,
  );
}

/** `null` if the folder has changed since it was counted. @param {Action} action @param {string} prefix @param {{count: number, revision: number}} shown */
async function deleteIfUnchanged(action, prefix, { count, revision }) {
  const transaction = `{"if":[${JSON.stringify({ prefix, rev: revision, count })}],"then":[${JSON.stringify({ delete_prefix: prefix })}]}`;
  try {
    const deletion = await write(action, TRANSACTION_PATH, {}, { method: "POST", body: transaction });
    return { count, revision: deletion.revision };
  } catch (error) {
    if (!isConflict(error)) {
      throw error;
    }
    return null;
  }
}

/**
 * Asks, and deletes the keys that the question has shown. A second question is without that condition, because a queue
 * changes all the time. Returns `null` if the viewer cancels.
 * @param {Action} action @param {string} prefix @param {{count: number, revision: number}} shown @returns {Promise<FolderDeletion | null>}
 */
async function askAndDelete(action, prefix, shown) {
  let { count } = shown;
  let news = WITHOUT_CONDITION;
  if (count <= CONDITION_KEYS_MAX) {
    if (!(await confirmDeletion(prefix, count))) {
      return null;
    }
    const deletion = await deleteIfUnchanged(action, prefix, shown);
    if (deletion) {
      return deletion;
    }
    ({ count } = await countKeys(prefix));
    news = `The folder has changed meanwhile, so nothing was deleted. ${WITHOUT_CONDITION}`;
  }

  if (!(await confirmDeletion(prefix, count, news))) {
    return null;
  }
  const { revision, text } = await write(action, KEYS_PATH, { prefix }, { method: "DELETE" });
  return { count: JSON.parse(text).deleted, revision };
}

/** @param {string} prefix @param {(deletion: FolderDeletion) => void} onDeleted */
export function deleteFolder(prefix, onDeleted) {
  return act("deleted", prefix, async (action) => {
    const shown = await countKeys(prefix);
    if (shown.count === 0) {
      return "The folder is empty already.";
    }
    const deletion = await askAndDelete(action, prefix, shown);
    if (!deletion) {
      return undefined;
    }
    onDeleted(deletion);
    return `Deleted ${counted(deletion.count, "key")}.`;
  });
}

/** Offers the undo where the keys were. @param {string} prefix @param {FolderDeletion} deletion @param {() => void} refresh */
export function deletedFolder(prefix, { count, revision }, refresh) {
  const undo = button("Undo", () => undoWrite(revision, { prefix }, refresh), { class: "primary" });
  return make(
    "div",
    { class: "card empty" },
    make("h2", {}, "This folder was deleted"),
    make("p", {}, `Revision ${revision} deleted ${counted(count, "key")}.`),
    Boolean(health.cluster?.history?.budget) && !prefix.startsWith(SERVICES_FOLDER) && undo,
  );
}
