// Takes back one write, by the rules of `keva undo`: a key is written only if it is still as that write left it.

/** @import {Change, Previous} from "../base/api.js" */
import { ask, conditionOn, historyPages, isConflict, KEYS_PATH, keyPages, keyPath } from "../base/api.js";
import { code, make } from "../base/dom.js";
import { commonFolder, counted } from "../base/format.js";
import { act, confirmAction, tell } from "../base/notices.js";
import { serviceOf } from "../base/overview.js";
import { readableParts } from "../base/session.js";
import { looksSecret } from "../keys/previews.js";
import { mayBeUsedByTool } from "../keys/tools.js";
import { bytesOf } from "../keys/value.js";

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
  return { steps, leftAlone: changes.length - steps.length + dropped };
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
  return ask(keyPath(key), {}, { method: "PUT", headers, body: bytesOf(previous ?? {}) });
}

/** Halves the steps until they fit, and until a key that has changed is alone. @param {Change[]} steps @param {{done: number}} progress */
async function writeSteps(steps, progress) {
  if (steps.length === 0) {
    return;
  }

  const body = steps.length <= BATCH_KEYS_MAX ? transactionOf(steps) : null;
  const fits = body !== null && body.length <= BATCH_CHARACTERS_MAX;
  if (fits || steps.length === 1) {
    try {
      await (fits ? ask("/v1/storage/txn", {}, { method: "POST", body }) : putPrevious(steps[0]));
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

/** @param {Change[]} steps @param {number} leftAlone */
function describePlan(steps, leftAlone) {
  const items = steps.slice(0, NAMES_SHOWN_MAX).map(({ key, previous }) => {
    return make("li", {}, code(key), ...outcomeOf(key, previous));
  });
  const rest = steps.length - items.length;
  const reasons = "changed again, with a time to live, without a kept value, or of a service or rollout";
  return [
    make("ul", {}, ...items, rest > 0 && make("li", {}, `and ${counted(rest, "more key")}`)),
    leftAlone > 0 && make("p", {}, `Left alone: ${counted(leftAlone, "key")} (${reasons}).`),
  ];
}

/** @typedef {{key?: string, prefix?: string}} Scope Without both: all keys that the viewer may write. */

/** @param {number} revision @param {Scope} scope @param {() => void} refresh */
export function undoWrite(revision, scope, refresh) {
  const progress = { done: 0 };
  return act("completely undone", async () => {
    const { steps, leftAlone } = await planUndo(revision, scope);
    if (steps.length === 0) {
      tell(
        "Not undone: its keys were changed again, have a time to live, belong to a service or rollout, or their old values are not kept or were gone before this token was added.",
        "bad",
      );
      return;
    }
    if (await mayBeUsedByTool(steps.map(({ key }) => key))) {
      tell(
        `Not undone: Terraform or Patroni may be using these keys. Run keva undo --rev ${revision}, which checks that.`,
        "bad",
      );
      return;
    }
    const agrees = await confirmAction(
      `Undo revision ${revision}?`,
      "Undo",
      ...describePlan(steps, leftAlone),
    );
    if (!agrees) {
      return;
    }

    // A value may have been forgotten while the dialog was open.
    const confirmed = new Set(steps.map(({ key }) => key));
    const current = await planUndo(revision, scope);
    const stillPossible = current.steps.filter(({ key }) => confirmed.has(key));
    await writeSteps(stillPossible, progress).finally(refresh);
    const changed = steps.length - progress.done;
    if (changed > 0) {
      tell(
        `Undone for ${counted(progress.done, "key")}. Left alone: ${counted(changed, "key")} changed meanwhile.`,
        "bad",
      );
      return;
    }
    return `Undone for ${counted(progress.done, "key")}.`;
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
    const agrees = await confirmAction(question, "Restore", ...describePlan(steps, 0));
    if (!agrees) {
      return;
    }
    if (!(await isStillKept(key, previous))) {
      tell("Not restored: the history no longer has that value.", "bad");
      refresh();
      return;
    }

    const progress = { done: 0 };
    await writeSteps(steps, progress).finally(refresh);
    if (progress.done === 0) {
      tell("Not restored: the key was changed meanwhile.", "bad");
      return;
    }
    return "Restored.";
  });
}
