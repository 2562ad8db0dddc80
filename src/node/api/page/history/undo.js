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
/** A character takes at most three bytes, so a batch stays below the 1 MiB of a transaction. */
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

/** @param {Change} change */
export function canUndo({ key, latest, previous }) {
  return latest && !isStatusKey(key) && (previous === null || previous?.kept === true);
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
  return { steps, leftAlone: changes.length - steps.length, dropped };
}

/** @param {Change[]} steps */
function transactionOf(steps) {
  const conditions = steps.map(({ key, event, revision }) => {
    return event === "put" ? { key, rev: revision } : { key, absent: true };
  });
  const operations = steps.map(({ key, previous }) => {
    if (!previous) {
      return { delete: key };
    }
    const { value, value_base64, content_type } = previous;
    return { put: key, value, value_base64, content_type };
  });
  return `{"if":${JSON.stringify(conditions)},"then":${JSON.stringify(operations)}}`;
}

/** A value that is too large for a transaction. @param {Change} step */
function putPrevious({ key, event, revision, previous }) {
  const headers = conditionOn(event === "put" ? revision : 0);
  if (previous?.content_type) {
    headers["Content-Type"] = previous.content_type;
  }
  return write(keyPath(key), {}, { method: "PUT", headers, body: bytesOf(previous ?? {}) ?? undefined });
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

/** One sentence for each kind of key that an undo does not write. @param {{leftAlone: number, dropped: number}} plan */
function omissions({ leftAlone, dropped }) {
  const sentences = [];
  if (leftAlone > 0) {
    const reasons =
      "changed or undone since, with a time to live, without a kept value, or of a service or rollout";
    sentences.push(`Left alone: ${counted(leftAlone, "key")} (${reasons}).`);
  }
  if (dropped > 0) {
    sentences.push(
      `Missing: ${counted(dropped, "key")} that the history has dropped. Only a backup has those.`,
    );
  }
  return sentences;
}

/** @typedef {{key?: string, prefix?: string}} Scope Without both: all keys that the viewer may write. */

/** Why these steps of an undo cannot run, or `null`. @param {Change[]} steps @param {number} revision */
async function obstacleToUndo(steps, revision) {
  if (steps.length === 0) {
    return "its keys were changed again, have a time to live, belong to a service or rollout, or their old values are not kept or were gone before this token got its right.";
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
    const obstacle = await obstacleToUndo(plan.steps, revision);
    if (obstacle) {
      tell(`Not undone: ${obstacle}`, "bad");
      return;
    }
    const notes = omissions(plan).map((sentence) => make("p", {}, sentence));
    if (!(await confirmAction(`Undo revision ${revision}?`, "Undo", stepList(plan.steps), ...notes))) {
      return;
    }

    // A value may have been forgotten while the dialog was open.
    const confirmed = new Set(plan.steps.map(({ key }) => key));
    const current = await planUndo(revision, scope);
    const stillPossible = current.steps.filter(({ key }) => confirmed.has(key));
    const progress = { total: plan.steps.length + plan.leftAlone + plan.dropped, done: 0 };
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
    const leftAlone = progress.total - progress.done - plan.dropped;
    tell([progressText(progress), ...omissions({ ...plan, leftAlone })].join(" "), "bad");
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
