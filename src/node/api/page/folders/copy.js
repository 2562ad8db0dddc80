// Copies a key or a folder, by the rules of `keva copy`.

/** @import {Action} from "../base/actions.js" */
/** @import {Contents, Stored} from "./contents.js" */
/** @import {Exclusion} from "./exclude.js" */
/** @import {Plan, PlanStep} from "./plan.js" */
import { Refusal } from "../base/actions.js";
import { counted, folderOf } from "../base/format.js";
import { hasSameValue } from "../keys/value.js";
import { heldKeys, isFolderName, isSetting, readContents, renewedKeys, settingsByName } from "./contents.js";
import { isExcluded } from "./exclude.js";
import {
  checkTwoNames,
  commandLine,
  confirmPlan,
  putOperation,
  refuseToolKeys,
  unchangedCondition,
  writePlan,
} from "./plan.js";

/** @typedef {{from: string, to: string, overwrites: boolean, deletes: boolean, exclusions: Exclusion[]}} CopyRequest */

/** @param {CopyRequest} request */
function copyCommandOf({ from, to, overwrites, deletes, exclusions }) {
  const words = ["copy", from, to];
  if (overwrites) {
    words.push("--overwrite");
  }
  if (deletes) {
    words.push("--delete");
  }
  return commandLine(...words, ...exclusions.flatMap(({ text }) => ["--exclude", text]));
}

/** @param {CopyRequest} request */
function checkCopyNames({ from, to, deletes }) {
  checkTwoNames(from, to);
  if (isFolderName(from) && to.startsWith(from)) {
    throw new Refusal(
      `${to} is in ${from}, so each copy would copy the last one; choose a folder outside it`,
    );
  }
  if (deletes && from.startsWith(to)) {
    throw new Refusal(`${from} is in ${to}, so the copy would delete its source`);
  }
}

/** The settings of the source. Throws if it has none. @param {Contents} source */
function settingsToCopy(source) {
  const settings = settingsByName(source);
  if (settings.size > 0) {
    return settings;
  }
  if (source.keys.length > 0) {
    throw new Refusal(`${source.name} belongs to a lock or a job, and its copy would have no holder`);
  }
  throw new Refusal(
    isFolderName(source.name) ? `there is no key in ${source.name}` : `there is no key ${source.name}`,
  );
}

/** A pattern that matches nothing is probably mistyped, and would protect no key. @param {Exclusion[]} exclusions @param {string[]} names */
function refuseIdlePatterns(exclusions, names) {
  for (const exclusion of exclusions) {
    if (!names.some((name) => isExcluded([exclusion], name))) {
      throw new Refusal(`the pattern ${exclusion.text} matches no key; correct it, or remove it`);
    }
  }
}

/** What a copy does to one key, or `null`. @param {Stored | undefined} wanted @param {Stored | undefined} found @param {boolean} deletes */
function copyVerb(wanted, found, deletes) {
  if (!found) {
    return "create";
  }
  if (!wanted) {
    return deletes && isSetting(found) ? "delete" : null;
  }
  const isPermanent = wanted.ttl === undefined && found.ttl === undefined;
  const isEqual = hasSameValue(wanted, found) && wanted.content_type === found.content_type;
  return isEqual && isPermanent ? null : "overwrite";
}

/** @param {PlanStep[]} steps */
function refuseOverwriting(steps) {
  const existing = steps.filter(({ verb }) => verb === "overwrite");
  if (existing.length > 0) {
    const others = existing.length > 1 ? `, besides ${counted(existing.length - 1, "other key")}` : "";
    throw new Refusal(`${existing[0].key} exists already${others}; choose Overwrite, or another name`);
  }
}

/**
 * If the target has none of the new keys and would lose a folder, it is probably one level too high.
 * @param {string} to @param {string[]} names Those that the copy writes. @param {Map<string, Stored>} found @param {PlanStep[]} steps
 */
function refuseLostFolders(to, names, found, steps) {
  if (names.some((name) => found.has(name))) {
    return;
  }
  for (const { verb, key } of steps) {
    const folder = folderOf(key);
    if (verb === "delete" && folder !== to && !names.some((name) => (to + name).startsWith(folder))) {
      throw new Refusal(
        `${to} has none of the new keys, and the copy would empty ${folder}; check the target`,
      );
    }
  }
}

/** @param {CopyRequest} request @returns {Promise<Plan>} */
async function planCopy(request) {
  const { from, to, exclusions } = request;
  const command = copyCommandOf(request);
  const source = await readContents(from, command);
  const wanted = settingsToCopy(source);
  const sourceNames = new Set(source.keys.map(({ key }) => key.slice(from.length)));
  const target = await readContents(to, command);
  const found = new Map(target.keys.map((stored) => [stored.key.slice(to.length), stored]));
  const names = [...new Set([...wanted.keys(), ...found.keys()])].sort();
  refuseIdlePatterns(exclusions, names);
  const inUse = new Set([...(await heldKeys(target)), ...(await renewedKeys(target))]);

  /** @type {PlanStep[]} */
  const steps = [];
  const operations = [];
  for (const name of names.filter((name) => !isExcluded(exclusions, name))) {
    const key = to + name;
    const original = wanted.get(name);
    if (original && isFolderName(from) && key.startsWith(from)) {
      throw new Refusal(`the copy ${key} would be in the source; choose another target`);
    }
    const verb = copyVerb(original, found.get(name), request.deletes && !sourceNames.has(name));
    if (verb && inUse.has(key)) {
      steps.push({ verb: "skip", key, revisions: [] });
    } else if (verb) {
      steps.push({ verb, key, revisions: [original?.revision, found.get(name)?.revision] });
      operations.push(original ? putOperation(key, original) : { delete: key });
    }
  }
  const written = [...wanted.keys()].filter((name) => !isExcluded(exclusions, name));
  refuseLostFolders(to, written, found, steps);
  if (!request.overwrites) {
    refuseOverwriting(steps);
  }
  await refuseToolKeys(
    steps.map(({ key }) => key),
    command,
  );
  const tooLarge = new Refusal(`it does not fit one transaction; run ${command}`);
  return { steps, conditions: [unchangedCondition(target)], operations, tooLarge };
}

/** Returns the text for its success, or nothing if the viewer cancels. @param {Action} action @param {CopyRequest} request */
export async function copyKeys(action, request) {
  const { from, to } = request;
  checkCopyNames(request);
  const plan = await planCopy(request);
  if (plan.operations.length === 0 && plan.steps.length > 0) {
    throw new Refusal(`a client holds or renews ${plan.steps[0].key}, and no other key can be written`);
  }
  if (plan.operations.length === 0) {
    return "Nothing to copy: no key differs.";
  }
  const keys = counted(plan.operations.length, "key");
  if (!(await confirmPlan(plan, `Copy ${from} to ${to}?`, `Change ${keys}`))) {
    return undefined;
  }
  const { revision } = await writePlan(action, plan, () => planCopy(request));
  return `Changed ${keys} at revision ${revision}.`;
}
