// Renames a key or a folder, by the rules of `keva rename`.

/** @import {Action} from "../base/actions.js" */
/** @import {Plan} from "./plan.js" */
import { Refusal } from "../base/actions.js";
import { TRANSACTION_OPERATIONS_MAX } from "../base/api.js";
import { counted } from "../base/format.js";
import { heldKeys, isFolderName, readContents } from "./contents.js";
import {
  checkTwoNames,
  commandLine,
  confirmPlan,
  putOperation,
  refuseToolKeys,
  unchangedCondition,
  writePlan,
} from "./plan.js";

/** @param {string} from @param {string} to @returns {Promise<Plan>} */
async function planRename(from, to) {
  const copyCommand = commandLine("copy", from, to);
  const source = await readContents(from, copyCommand);
  if (source.keys.length === 0) {
    throw new Refusal(isFolderName(from) ? `there is no key in ${from}` : `there is no key ${from}`);
  }
  const target = await readContents(to, copyCommand);
  // A folder that moves up is in its new folder already.
  const moving = new Set(source.keys.map(({ key }) => key));
  if (target.keys.some(({ key }) => !from.startsWith(to) || !moving.has(key))) {
    const obstacle = isFolderName(to) ? "has keys; delete those" : "exists; delete it";
    throw new Refusal(`${to} ${obstacle} first, or choose another name`);
  }

  const [held] = await heldKeys(source);
  if (held !== undefined) {
    throw new Refusal(
      `${held} is a held lock. Without that key, a second holder can start; stop its holder first`,
    );
  }
  const puts = source.keys.map((stored) => putOperation(to + stored.key.slice(from.length), stored));
  await refuseToolKeys([...moving, ...puts.map(({ put }) => put)], commandLine("rename", from, to));

  const limits = `that has at most ${TRANSACTION_OPERATIONS_MAX - 1} keys and 4 MiB`;
  return {
    steps: source.keys.map(({ key }) => ({ verb: "move", key, revisions: [] })),
    conditions: [unchangedCondition(source), unchangedCondition(target)],
    operations: [isFolderName(from) ? { delete_prefix: from } : { delete: from }, ...puts],
    tooLarge: new Refusal(
      `it does not fit one transaction: ${limits}. Rename it in parts, or stop its writers and run ${copyCommand}`,
    ),
  };
}

/** Returns the text for its success, or nothing if the viewer cancels. @param {Action} action @param {string} from @param {string} to */
export async function renameKeys(action, from, to) {
  checkTwoNames(from, to);
  const plan = await planRename(from, to);
  const keys = counted(plan.steps.length, "key");
  if (!(await confirmPlan(plan, `Rename ${from} to ${to}?`, `Rename ${keys}`))) {
    return undefined;
  }
  const { revision } = await writePlan(action, plan, () => planRename(from, to));
  return `Renamed ${keys} at revision ${revision}.`;
}
