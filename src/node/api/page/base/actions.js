// An action is one thing that the viewer has asked for, such as the save of one key. Each has its own state and its own
// notice, and ends with "done", "not done" or "possibly done".

/** @import {Child} from "./dom.js" */
/** @import {NoticeKind} from "./notices.js" */
import { ApiError, messageOf } from "./api.js";
import { clearNotice, clearSuccesses, tell } from "./notices.js";

/** A browser has six connections to a node. The view and the line of health need one each. */
const RUNNING_ACTIONS_MAX = 4;
/** For how long a write with an unknown outcome is mentioned when its action fails again. */
const DOUBT_MS = 10 * 60_000;

/** The IDs of the actions in progress. @type {Set<string>} */
const runningActions = new Set();
/** For each action whose last write has an unknown outcome, the time at which the doubt ends. @type {Map<string, number>} */
const doubtEnds = new Map();

/** A write that may have been applied. */
export class UnknownOutcome extends Error {}

/** The console's own reason for writing nothing. */
export class Refusal extends Error {}

/** Says why an action has failed. The node's own text for an outage gives advice to programs. @param {unknown} error */
export function reasonOf(error) {
  if (error instanceof UnknownOutcome || error instanceof Refusal) {
    return error.message;
  }
  if (error instanceof ApiError && error.status === 504) {
    return "no majority of the nodes has confirmed it";
  }
  if (error instanceof ApiError && error.code === "no-leader") {
    return "this node reached no majority; try again when the cluster works, or at another node";
  }
  return messageOf(error);
}

export class Action {
  /** @param {string} outcome A word such as "saved". @param {string} subject The name of the key, token or node. */
  constructor(outcome, subject) {
    this.outcome = outcome;
    this.subject = subject;
    this.id = `${outcome} ${subject}`;
    /** A sentence on how far the action has got, for the notice of an unknown outcome. */
    this.progress = "";
    this.isShownAsBusy = false;
  }

  /** Replaces the notice of this action. @param {string} text @param {NoticeKind} kind @param {Child[]} extras */
  tell(text, kind, ...extras) {
    this.isShownAsBusy = kind === "busy";
    tell(this, text, kind, ...extras);
  }

  tellBusy() {
    this.tell("In progress …", "busy");
  }

  /** @param {unknown} error */
  tellFailure(error) {
    const reason = reasonOf(error);
    const advice = "Look at the present state before you try again.";
    if (error instanceof UnknownOutcome) {
      doubtEnds.set(this.id, Date.now() + DOUBT_MS);
      this.tell(`Possibly ${this.outcome}: ${reason}. ${advice}`, "unknown");
    } else if (doubtEnds.has(this.id)) {
      const doubt = "an earlier attempt may have been applied";
      this.tell(`Possibly ${this.outcome}: ${doubt}. This attempt was not: ${reason}. ${advice}`, "unknown");
    } else {
      this.tell(`Not ${this.outcome}: ${reason}.`, "bad");
    }
  }

  /** Withdraws the notice of an earlier failure, because the cluster now has what the viewer wanted. */
  settle() {
    doubtEnds.delete(this.id);
    clearNotice(this.id);
  }
}

function dropOldDoubts() {
  for (const [id, end] of doubtEnds) {
    if (end < Date.now()) {
      doubtEnds.delete(id);
    }
  }
}

/**
 * Runs an action, unless the same one is in progress. `work` returns the text for its success, or nothing.
 * @param {string} outcome @param {string} subject @param {(action: Action) => Promise<string | undefined>} work
 */
export async function act(outcome, subject, work) {
  const action = new Action(outcome, subject);
  if (runningActions.has(action.id)) {
    return;
  }
  dropOldDoubts();
  clearSuccesses();
  if (runningActions.size >= RUNNING_ACTIONS_MAX) {
    action.tellFailure(
      new Refusal(`${RUNNING_ACTIONS_MAX} other actions are in progress; wait, or stop one`),
    );
    return;
  }

  runningActions.add(action.id);
  action.tellBusy();
  try {
    const text = await work(action);
    if (text) {
      action.settle();
      action.tell(text, "good");
    } else if (action.isShownAsBusy && doubtEnds.has(action.id)) {
      action.tellFailure(new Refusal("you have cancelled it"));
    }
  } catch (error) {
    action.tellFailure(error);
  } finally {
    runningActions.delete(action.id);
    clearNotice(action.id, ".busy");
  }
}
