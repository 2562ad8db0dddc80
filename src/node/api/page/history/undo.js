// Takes back one write, by the rules of `keva undo`: a key is written only if it is still as that write left it.

/** @import {Change, Previous} from "../base/api.js" */
import {
  conditionOn,
  historyPages,
  isConflict,
  KEYS_PATH,
  keyPages,
  keyPath,
  TRANSACTION_PATH,
} from "../base/api.js";
import { button, code, make } from "../base/dom.js";
import { commonFolder, counted } from "../base/format.js";
import { confirmAction, tell } from "../base/notices.js";
import { serviceOf } from "../base/overview.js";
import { readableParts } from "../base/session.js";
import { act, noteProgress, reasonOf, UnknownOutcome, write } from "../base/write.js";
import { looksSecret } from "../keys/previews.js";
import { mayBeUsedByTool } from "../keys/tools.js";
import { bytesOf } from "../keys/value.js";

/** @typedef {{total: number, done: number}} UndoProgress The numbers of keys to write, and of written ones. */

export const ROLLOUT_FOLDER = "rollout/";
const BATCH_KEYS_MAX = 1000;
/** A character takes at most three bytes, so a batch stays below the 1 MiB of transaction that every node takes. */
const BATCH_CHARACTERS_MAX = 250_000;
const MARK_TYPE_START = "application/x-keva-mark;";
/** The value of a lock begins with the name of its process. */
const HELD_VALUE = /^[^/: ]*:\d+:[\da-f]{32}(?: |$)/i;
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
    return key.startsWith(ROLLOUT_FOLDER) || HELD_VALUE.test(previous.expiring.value ?? "");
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

/** @param {number | undefined} seconds */
function ttlText(seconds) {
  return seconds === undefined ? undefined : `${Math.max(seconds, 1)}s`;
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
async function planUndo(revision, { key, prefix }) {
  /** @type {Change[]} */
  const changes = [];
  let dropped = 0;
  const path = key === undefined ? KEYS_PATH : keyPath(key);
  for await (const page of historyPages(path, { prefix, rev: revision, values: "" }, null)) {
    changes.push(...page.changes);
    dropped = Math.max(dropped, page.dropped ?? 0);
  }

  const withTtl = changes.length > 0 ? await keysWithTtl(changes) : new Set();
  const steps = changes.filter((change) => canUndo(change) && !withTtl.has(change.key));
  // A dropped change of that write cannot be of a key whose change was found.
  dropped = key === undefined ? dropped : 0;
  const lacking = dropped + changes.filter((change) => isToUndo(change) && !hasOldValue(change)).length;
  return { steps, leftAlone: changes.length - steps.length, lacking };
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

/** A value that is too large for a transaction. @param {Change} step */
function putPrevious(step) {
  const old = oldValueOf(step) ?? {};
  const headers = conditionOn(step.event === "put" ? step.revision : 0);
  if (old.content_type) {
    headers["Content-Type"] = old.content_type;
  }
  const options = { method: "PUT", headers, body: bytesOf(old) ?? undefined };
  return write(keyPath(step.key), { ttl: ttlText(old.ttl) }, options);
}

/** @param {UndoProgress} progress */
function progressText({ total, done }) {
  return `Undone for ${done.toLocaleString("en")} of ${counted(total, "key")}.`;
}

/** Halves the steps until they fit, and until a key that has changed is alone. @param {Change[]} steps @param {UndoProgress} progress */
async function writeSteps(steps, progress) {
  if (steps.length === 0) {
    return;
  }

  const body = steps.length <= BATCH_KEYS_MAX ? transactionOf(steps) : null;
  const fits = body !== null && body.length <= BATCH_CHARACTERS_MAX;
  if (fits || steps.length === 1) {
    try {
      noteProgress(progress.total > 1 ? progressText(progress) : "");
      await (fits ? write(TRANSACTION_PATH, {}, { method: "POST", body }) : putPrevious(steps[0]));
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
    await writeSteps(steps.slice(0, half), progress);
    await writeSteps(steps.slice(half), progress);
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
  const reasons = "changed or undone since, a lock, with a time to live, or of a service or rollout";
  return `Left alone: ${counted(count, "key")} (${reasons}).`;
}

/** @typedef {{key?: string, prefix?: string}} Scope Without both: all keys that the viewer may write. */

/** Why an undo cannot run, or `null`. @param {{steps: Change[], lacking: number}} plan @param {number} revision */
async function obstacleToUndo({ steps, lacking }, revision) {
  if (steps.length === 0) {
    return "its keys were changed again, have a time to live, belong to a service or rollout, or their old values are not kept or were gone before this token got its right.";
  }
  if (lacking > 0) {
    return `the history lacks the old values of ${counted(lacking, "key")}. To take back only the others, run keva undo --rev ${revision} --force.`;
  }
  if (await mayBeUsedByTool(steps.map(({ key }) => key))) {
    return `Terraform or Patroni may be using these keys. Run keva undo --rev ${revision}, which checks that.`;
  }
  return null;
}

/** @param {number} revision @param {Scope} scope @param {() => void} refresh */
export function undoWrite(revision, scope, refresh) {
  return act("undone", async () => {
    const plan = await planUndo(revision, scope);
    const obstacle = await obstacleToUndo(plan, revision);
    if (obstacle) {
      tell(`Not undone: ${obstacle}`, "bad");
      return;
    }
    const notes = plan.leftAlone > 0 ? [make("p", {}, leftAloneText(plan.leftAlone))] : [];
    if (!(await confirmAction(`Undo revision ${revision}?`, "Undo", stepList(plan.steps), ...notes))) {
      return;
    }

    // A value may have been forgotten while the dialog was open.
    const confirmed = new Set(plan.steps.map(({ key }) => key));
    const current = await planUndo(revision, scope);
    if (current.lacking > 0) {
      tell(`Not undone: ${await obstacleToUndo(current, revision)}`, "bad");
      return;
    }
    const stillPossible = current.steps.filter(({ key }) => confirmed.has(key));
    const progress = { total: plan.steps.length + plan.leftAlone, done: 0 };
    try {
      await writeSteps(stillPossible, progress).finally(refresh);
    } catch (error) {
      const rest = counted(plan.steps.length - progress.done, "more key");
      const state = error instanceof UnknownOutcome ? "Not confirmed" : "Not undone";
      const text = `${progressText(progress)} ${state}: ${rest}, because ${reasonOf(error)}. Continue here, or run keva undo --rev ${revision}.`;
      tell(
        text,
        "bad",
        button("Continue", () => undoWrite(revision, scope, refresh)),
      );
      return;
    }

    if (progress.done === progress.total) {
      return `Undone for ${counted(progress.done, "key")}.`;
    }
    tell(`${progressText(progress)} ${leftAloneText(progress.total - progress.done)}`, "bad");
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
  return act("restored", async () => {
    if (await mayBeUsedByTool([key])) {
      const advice = `Run keva undo KEY --to-rev ${previous.revision}, which checks that.`;
      tell(`Not restored: Terraform or Patroni may be using this key. ${advice}`, "bad");
      return;
    }

    /** @type {Change[]} */
    const steps = [{ key, revision, event: revision ? "put" : "delete", latest: true, previous }];
    const question = `Restore revision ${previous.revision}?`;
    const agrees = await confirmAction(question, "Restore", stepList(steps));
    if (!agrees) {
      return;
    }
    if (!(await isStillKept(key, previous))) {
      tell("Not restored: the history no longer has that value.", "bad");
      refresh();
      return;
    }

    const progress = { total: 1, done: 0 };
    await writeSteps(steps, progress).finally(refresh);
    if (progress.done === 0) {
      tell("Not restored: the key was changed meanwhile.", "bad");
      return;
    }
    return "Restored.";
  });
}
