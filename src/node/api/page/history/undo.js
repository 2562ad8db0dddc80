// Takes back one write, by the rules of `keva undo`: a key is written only if it is still as that write left it.

/** @import {Action} from "../base/actions.js" */
/** @import {Change, Previous} from "../base/api.js" */
import { act, Refusal, reasonOf, UnknownOutcome } from "../base/actions.js";
import {
  conditionOn,
  historyPages,
  isConflict,
  KEYS_PATH,
  keyPages,
  keyPath,
  TRANSACTION_OPERATIONS_MAX,
  TRANSACTION_PATH,
} from "../base/api.js";
import { button, code, make } from "../base/dom.js";
import { commonFolder, counted, nameContains, ttlText } from "../base/format.js";
import { confirmAction } from "../base/notices.js";
import { serviceOf } from "../base/overview.js";
import { HELD_VALUE, MARK_TYPE_START, ROLLOUT_FOLDER, ROLLOUT_KEY } from "../base/own_keys.js";
import { readableParts } from "../base/session.js";
import { write } from "../base/write.js";
import { looksSecret } from "../keys/previews.js";
import { mayBeUsedByTool } from "../keys/tools.js";
import { bytesOf } from "../keys/value.js";
import { countRestored } from "./restored.js";

/** @typedef {{total: number, done: number}} UndoProgress The numbers of keys to write, and of written ones. */

/** A character takes at most three bytes, so a batch stays below the 1 MiB of transaction that every node takes. */
const BATCH_CHARACTERS_MAX = 250_000;
const NAMES_SHOWN_MAX = 8;
const VALUE_SHOWN_LENGTH_MAX = 80;

/** Whether this is the key that stops a rollout. Hosts write and delete it for each trial. @param {string} key */
export function isRolloutStop(key) {
  return key.startsWith(ROLLOUT_FOLDER) && key.endsWith("/stop");
}

/**
 * Whether the key has the status of a service or a rollout. The console never writes an earlier value there: an old ping
 * would count as new, and an old stop would block the rollout.
 * @param {string} key
 */
export function isStatusKey(key) {
  return serviceOf(key) !== undefined || isRolloutStop(key);
}

/** Whether the key was the mark of a large change, a lock or a report. Only its writer may bring it back. @param {Change} change */
function wasTransient({ key, previous }) {
  if (previous?.expiring) {
    return ROLLOUT_KEY.test(key) || HELD_VALUE.test(previous.expiring.value ?? "");
  }
  return key.endsWith("/") && (previous?.content_type ?? "").startsWith(MARK_TYPE_START);
}

/** Whether an undo should write the key, if the history has its value. @param {Change} change */
function isToUndo(change) {
  return change.latest && !isStatusKey(change.key) && !wasTransient(change);
}

/** @param {Change} change */
function hasOldValue({ previous }) {
  return previous === null || previous?.kept === true || previous?.expiring !== undefined;
}

/** @param {Change} change */
export function canUndo(change) {
  return isToUndo(change) && hasOldValue(change);
}

/** What a step writes. `undefined` if it deletes its key. @param {Change} step */
function oldValueOf({ previous }) {
  return previous?.expiring ?? previous ?? undefined;
}

/** @param {Change[]} changes */
async function keysWithTtl(changes) {
  const keys = changes.map((change) => change.key);
  const found = new Set();
  for (const prefix of readableParts(keys.length === 1 ? keys[0] : commonFolder(keys))) {
    for await (const page of keyPages({ prefix, has_ttl: "" }, null)) {
      for (const { key } of page.keys) {
        found.add(key);
      }
    }
  }
  return found;
}

/** Reads what a write has changed, and what of it can be undone. @param {number} revision @param {Scope} scope */
async function planUndo(revision, { key, prefix, search = "" }) {
  /** @type {Change[]} */
  const changes = [];
  let dropped = 0;
  let unselected = 0;
  const path = key === undefined ? KEYS_PATH : keyPath(key);
  for await (const page of historyPages(path, { prefix, rev: revision, values: "" }, null)) {
    const selected = page.changes.filter((change) => nameContains(change.key, search));
    changes.push(...selected);
    unselected += page.changes.length - selected.length;
    dropped = Math.max(dropped, page.dropped ?? 0);
  }

  const withTtl = changes.length > 0 ? await keysWithTtl(changes) : new Set();
  const steps = changes.filter((change) => canUndo(change) && !withTtl.has(change.key));
  // A dropped change of that write cannot be of a key whose change was found.
  dropped = key === undefined ? dropped : 0;
  const lacking = dropped + changes.filter((change) => isToUndo(change) && !hasOldValue(change)).length;
  return { changes, steps, lacking, unselected };
}

/** @param {Change[]} steps */
function transactionOf(steps) {
  const conditions = steps.map(({ key, event, revision }) => {
    return event === "put" ? { key, rev: revision } : { key, absent: true };
  });
  const operations = steps.map((step) => {
    const old = oldValueOf(step);
    if (!old) {
      return { delete: step.key };
    }
    const { value, value_base64, content_type } = old;
    return { put: step.key, value, value_base64, content_type, ttl: ttlText(old.ttl) };
  });
  return `{"if":${JSON.stringify(conditions)},"then":${JSON.stringify(operations)}}`;
}

/** A value that is too large for a transaction. @param {Action} action @param {Change} step */
function putPrevious(action, step) {
  const old = oldValueOf(step) ?? {};
  const headers = conditionOn(step.event === "put" ? step.revision : 0);
  if (old.content_type) {
    headers["Content-Type"] = old.content_type;
  }
  const options = { method: "PUT", headers, body: bytesOf(old) ?? undefined };
  return write(action, keyPath(step.key), { ttl: ttlText(old.ttl) }, options);
}

/** @param {UndoProgress} progress */
function progressText({ total, done }) {
  return `Undone for ${done.toLocaleString("en")} of ${counted(total, "key")}.`;
}

/** Halves the steps until they fit, and until a key that has changed is alone. @param {Action} action @param {Change[]} steps @param {UndoProgress} progress */
async function writeSteps(action, steps, progress) {
  if (steps.length === 0) {
    return;
  }

  const body = steps.length <= TRANSACTION_OPERATIONS_MAX ? transactionOf(steps) : null;
  const fits = body !== null && body.length <= BATCH_CHARACTERS_MAX;
  if (fits || steps.length === 1) {
    try {
      action.progress = progress.total > 1 ? progressText(progress) : "";
      await (fits
        ? write(action, TRANSACTION_PATH, {}, { method: "POST", body })
        : putPrevious(action, steps[0]));
      progress.done += steps.length;
      return;
    } catch (error) {
      if (!isConflict(error)) {
        throw error;
      }
    }
  }

  if (steps.length > 1) {
    const half = Math.ceil(steps.length / 2);
    await writeSteps(action, steps.slice(0, half), progress);
    await writeSteps(action, steps.slice(half), progress);
  }
}

/** @param {string} key @param {Change["previous"]} previous */
function outcomeOf(key, previous) {
  if (!previous) {
    return [" is deleted"];
  }
  const { value } = previous;
  if (!value || looksSecret(key, value.slice(0, VALUE_SHOWN_LENGTH_MAX))) {
    return [" gets its earlier value"];
  }
  const shown = value.length > VALUE_SHOWN_LENGTH_MAX ? `${value.slice(0, VALUE_SHOWN_LENGTH_MAX)} …` : value;
  return [" gets its earlier value: ", code(shown)];
}

/** @param {Change[]} steps */
function stepList(steps) {
  const items = steps.slice(0, NAMES_SHOWN_MAX).map(({ key, previous }) => {
    return make("li", {}, code(key), ...outcomeOf(key, previous));
  });
  const rest = steps.length - items.length;
  return make("ul", {}, ...items, rest > 0 && make("li", {}, `and ${counted(rest, "more key")}`));
}

/** Says why an undo does not write some keys. @param {number} count */
function leftAloneText(count) {
  const reasons = "changed since, a lock, with a time to live, or of a service or rollout";
  return `Left alone: ${counted(count, "key")} (${reasons}).`;
}

/**
 * @typedef {object} Scope The keys of a write that an undo covers. Without any field: all that the viewer may write.
 * @property {string} [key]
 * @property {string} [prefix]
 * @property {string} [search] A part of their names.
 */

/** Throws if the history lacks some values. @param {number} lacking @param {number} revision */
function refuseIncomplete(lacking, revision) {
  if (lacking > 0) {
    throw new Refusal(
      `the history lacks the old values of ${counted(lacking, "key")}. To take back only the others, run keva undo --rev ${revision} --force`,
    );
  }
}

/** Throws if an undo cannot run. @param {{steps: Change[], lacking: number}} plan @param {number} revision */
async function checkUndo({ steps, lacking }, revision) {
  if (steps.length === 0) {
    throw new Refusal(
      "its keys were changed again, have a time to live, belong to a service or rollout, or their old values are not kept or were gone before this token got its right",
    );
  }
  refuseIncomplete(lacking, revision);
  if (await mayBeUsedByTool(steps.map(({ key }) => key))) {
    throw new Refusal(
      `Terraform or Patroni may be using these keys. Run keva undo --rev ${revision}, which checks that`,
    );
  }
}

/**
 * If a write has created a key and deleted another, as a rename does, the undo of only the new key leaves neither.
 * @param {number} revision @param {Change} step @returns {Promise<string | false>}
 */
async function renameWarning(revision, { previous }) {
  if (previous !== null) {
    return false;
  }
  for await (const page of historyPages(KEYS_PATH, { rev: revision }, null)) {
    const deletion = page.changes.find(({ event }) => event === "delete");
    if (deletion) {
      return `That write has also deleted ${deletion.key}, which stays deleted. To take back a rename, cancel, and choose Undo in the view Changes.`;
    }
  }
  return false;
}

/**
 * @param {number} revision @param {{steps: Change[], unselected: number}} plan @param {UndoProgress} progress
 * @param {string | false} warning
 */
function confirmUndo(revision, { steps, unselected }, { total, done }, warning) {
  const leftAlone = total - done - steps.length;
  const notes = [
    warning,
    done > 0 && `Already back: ${counted(done, "key")}.`,
    leftAlone > 0 && leftAloneText(leftAlone),
    unselected > 0 &&
      `Your search hides ${counted(unselected, "other key")} of this write. Undo leaves those as they are.`,
  ];
  const paragraphs = notes.map((note) => note && make("p", {}, note));
  return confirmAction(`Undo revision ${revision}?`, "Undo", stepList(steps), ...paragraphs);
}

/** @param {number} revision @param {Scope} scope @param {() => void} refresh */
export function undoWrite(revision, scope, refresh) {
  const part = scope.key ?? scope.prefix ?? scope.search;
  const subject = part ? `Revision ${revision} (${part})` : `Revision ${revision}`;
  return act("undone", subject, async (action) => {
    const plan = await planUndo(revision, scope);
    const changedSince = plan.changes.filter((change) => !change.latest && hasOldValue(change));
    const restored = await countRestored(changedSince.map((change) => [change.key, oldValueOf(change)]));
    const progress = { total: plan.changes.length, done: restored };
    if (restored > 0 && restored === progress.total && plan.lacking === 0) {
      return `Already back: ${counted(restored, "key")}.`;
    }
    await checkUndo(plan, revision);
    const warning = scope.key !== undefined && (await renameWarning(revision, plan.steps[0]));
    if (!(await confirmUndo(revision, plan, progress, warning))) {
      return undefined;
    }

    // A value may have been forgotten while the dialog was open.
    const confirmed = new Set(plan.steps.map(({ key }) => key));
    const current = await planUndo(revision, scope);
    refuseIncomplete(current.lacking, revision);
    const stillPossible = current.steps.filter(({ key }) => confirmed.has(key));
    try {
      await writeSteps(action, stillPossible, progress).finally(refresh);
    } catch (error) {
      const rest = counted(restored + plan.steps.length - progress.done, "more key");
      const state = error instanceof UnknownOutcome ? "Not confirmed" : "Not undone";
      const text = `${progressText(progress)} ${state}: ${rest}, because ${reasonOf(error)}. Continue here, or run keva undo --rev ${revision}.`;
      const resume = button("Continue", () => undoWrite(revision, scope, refresh));
      action.tell(text, "unknown", resume);
      return undefined;
    }

    if (progress.done === progress.total) {
      return `Undone for ${counted(progress.done, "key")}.`;
    }
    action.tell(`${progressText(progress)} ${leftAloneText(progress.total - progress.done)}`, "bad");
    return undefined;
  });
}

/** Forgetting the value of a deleted key changes no revision. @param {string} key @param {Previous} value */
async function isStillKept(key, value) {
  for await (const page of historyPages(keyPath(key), {}, null)) {
    if (page.changes.some(({ previous }) => previous?.revision === value.revision && previous.kept)) {
      return true;
    }
  }
  return false;
}

/**
 * Writes an earlier value, if the key is still as the viewer sees it.
 * @param {{key: string, revision: number}} item @param {Previous} previous @param {() => void} refresh
 */
export function restoreVersion({ key, revision }, previous, refresh) {
  return act("restored", key, async (action) => {
    if (await mayBeUsedByTool([key])) {
      const advice = `Run keva undo KEY --to-rev ${previous.revision}, which checks that`;
      throw new Refusal(`Terraform or Patroni may be using this key. ${advice}`);
    }

    /** @type {Change[]} */
    const steps = [{ key, revision, event: revision ? "put" : "delete", latest: true, previous }];
    const question = `Restore revision ${previous.revision}?`;
    const agrees = await confirmAction(question, "Restore", stepList(steps));
    if (!agrees) {
      return;
    }
    if (!(await isStillKept(key, previous))) {
      refresh();
      throw new Refusal("the history no longer has that value");
    }

    const progress = { total: 1, done: 0 };
    await writeSteps(action, steps, progress).finally(refresh);
    if (progress.done === 0) {
      throw new Refusal("the key was changed meanwhile");
    }
    return "Restored.";
  });
}
