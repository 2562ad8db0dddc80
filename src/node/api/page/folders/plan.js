// What a rename and a copy share: a plan is shown, and then written as one transaction, or not at all.

/** @import {Action} from "../base/actions.js" */
/** @import {Contents, Stored} from "./contents.js" */
import { Refusal } from "../base/actions.js";
import { ApiError, isConflict, TRANSACTION_OPERATIONS_MAX, TRANSACTION_PATH } from "../base/api.js";
import { code, make } from "../base/dom.js";
import { counted, ttlText } from "../base/format.js";
import { confirmAction } from "../base/notices.js";
import { write } from "../base/write.js";
import { mayBeUsedByTool } from "../keys/tools.js";
import { isFolderName } from "./contents.js";

/**
 * @typedef {object} PlanStep
 * @property {"create" | "overwrite" | "delete" | "skip" | "move"} verb
 * @property {string} key
 * @property {(number | undefined)[]} revisions The versions of its source and its target that the viewer has agreed to.
 */
/** @typedef {{steps: PlanStep[], conditions: object[], operations: object[], tooLarge: Refusal}} Plan */

const TRANSACTION_BYTES_MAX = 4 << 20;
const KEY_BYTES_MAX = 1024;
/** A key that is not in the plan, such as a lock, can also fail its condition. */
const PLAN_ATTEMPTS_MAX = 5;

/** A command for a shell, with the words quoted that need it. @param {string[]} words */
export function commandLine(...words) {
  const quoted = words.map((word) => (/^[\w./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`));
  return ["keva", ...quoted].join(" ");
}

/** Both names must be keys, or both folders, and they must differ. @param {string} one @param {string} other */
export function checkTwoNames(one, other) {
  if (isFolderName(one) !== isFolderName(other)) {
    throw new Refusal("only one name ends with a slash; end both with one for folders, or neither for keys");
  }
  if (one === other) {
    throw new Refusal("both names are the same");
  }
}

/** The operation that writes a key under another name, with its type and its time to live. @param {string} key @param {Stored} stored */
export function putOperation(key, { value, value_base64, content_type, ttl }) {
  if (new TextEncoder().encode(key).length > KEY_BYTES_MAX) {
    throw new Refusal(`a new name would have more than ${KEY_BYTES_MAX} bytes; choose a shorter one`);
  }
  return { put: key, value, value_base64, content_type, ttl: ttlText(ttl) };
}

/** The condition that a folder or a key is as it was read. @param {Contents} contents */
export function unchangedCondition({ name, revision, keys }) {
  if (isFolderName(name)) {
    return { prefix: name, rev: revision, count: keys.length };
  }
  return keys.length > 0 ? { key: name, rev: keys[0].revision } : { key: name, absent: true };
}

/** @param {string[]} keys Those that a plan writes or deletes. @param {string} command */
export async function refuseToolKeys(keys, command) {
  if (await mayBeUsedByTool(keys)) {
    throw new Refusal(`Terraform or Patroni may be using these keys. Run ${command}, which checks that`);
  }
}

/** Throws if the plan does not fit one transaction. @param {Plan} plan */
function transactionBody({ conditions, operations, tooLarge }) {
  const json = `{"if":${JSON.stringify(conditions)},"then":${JSON.stringify(operations)}}`;
  const body = new TextEncoder().encode(json);
  if (operations.length > TRANSACTION_OPERATIONS_MAX || body.length > TRANSACTION_BYTES_MAX) {
    throw tooLarge;
  }
  return body;
}

/** Names each key of the plan, but no value. @param {Plan} plan @param {string} question @param {string} label */
export function confirmPlan(plan, question, label) {
  // No question is asked about a plan that cannot be written.
  transactionBody(plan);
  const items = plan.steps.map(({ verb, key }) => make("li", {}, `${verb} `, code(key)));
  const list = make("ul", { class: "steps", tabindex: 0, "aria-label": "Changes" }, ...items);
  const hasSkipped = plan.steps.some(({ verb }) => verb === "skip");
  const note =
    hasSkipped && make("p", {}, "A skipped key is held or renewed by a client, and stays as it is.");
  const deletions = plan.steps.filter(({ verb }) => verb === "delete").length;
  const warning = deletions > 0 && make("p", {}, `This deletes ${counted(deletions, "key")}.`);
  return confirmAction(question, label, warning, list, note);
}

/**
 * Plans again, because times to live have run on during the question. Writes only the steps that the viewer has seen.
 * @param {Action} action @param {Plan} confirmed @param {() => Promise<Plan>} makePlan
 */
export async function writePlan(action, confirmed, makePlan) {
  for (let attempt = 0; attempt < PLAN_ATTEMPTS_MAX; attempt += 1) {
    const plan = await makePlan();
    if (JSON.stringify(plan.steps) !== JSON.stringify(confirmed.steps)) {
      throw new Refusal("the keys were changed meanwhile; try again to see the new list");
    }
    try {
      return await write(action, TRANSACTION_PATH, {}, { method: "POST", body: transactionBody(plan) });
    } catch (error) {
      if (error instanceof ApiError && error.status === 413) {
        throw plan.tooLarge;
      }
      if (!isConflict(error)) {
        throw error;
      }
    }
  }
  throw new Refusal("other clients keep changing these keys; stop them, or try again");
}
