// Asks before an action, and tells its outcome.

/** @import {Child} from "./dom.js" */
import { ApiError, messageOf } from "./api.js";
import { button, byId, make } from "./dom.js";

const SUCCESS_SHOWN_MS = 6000;

/** The body's class while an action is in progress. A second click must not start it again. */
const ACTING = "acting";

let noticeTimer = 0;

export function clearNotice() {
  byId("notice").replaceChildren();
}

/** A failure stays until it is closed. @param {string} text @param {"good" | "bad" | "busy"} kind */
export function tell(text, kind = "good") {
  byId("notice").replaceChildren(
    make("p", { class: kind }, make("span", {}, text), kind === "bad" && button("Close", clearNotice)),
  );

  clearTimeout(noticeTimer);
  if (kind === "good") {
    noticeTimer = setTimeout(clearNotice, SUCCESS_SHOWN_MS);
  }
}

/**
 * Runs one action at a time. `action` returns what to tell, or nothing. `outcome` is a word such as "saved".
 * @param {string} outcome @param {() => Promise<string | undefined>} action
 */
export async function act(outcome, action) {
  if (document.body.classList.contains(ACTING)) {
    return;
  }

  document.body.classList.add(ACTING);
  clearNotice();
  try {
    const text = await action();
    if (text) {
      tell(text);
    }
  } catch (error) {
    const hadNoEffect = error instanceof ApiError && error.hadNoEffect;
    tell(`${hadNoEffect ? "Not" : "Possibly"} ${outcome}: ${messageOf(error)}`, "bad");
  } finally {
    document.body.classList.remove(ACTING);
  }
}

/**
 * Resolves to whether the viewer has chosen `label`.
 * @param {string} question @param {string} label @param {Child[]} details
 * @returns {Promise<boolean>}
 */
export function confirmAction(question, label, ...details) {
  const dialog = make("dialog", { "aria-labelledby": "question" });
  const cancel = button("Cancel", () => dialog.close(), { autofocus: true });
  const agree = button(label, () => dialog.close("yes"), { class: "primary" });
  const choices = make("div", { class: "toolbar end" }, cancel, agree);
  dialog.append(make("h2", { id: "question" }, question), make("div", {}, ...details), choices);

  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    });
  });
}
