// The question before an action, and the notice after it.

/** @import {Child} from "./dom.js" */
import { button, byId, make } from "./dom.js";

const SUCCESS_SHOWN_MS = 6000;

let noticeTimer = 0;

export function clearNotice() {
  byId("notice").replaceChildren();
}

/** "Saved" must not stand beside a newer edit. */
export function clearSuccess() {
  byId("notice").querySelector(".good")?.remove();
}

/**
 * A failure stays until it is closed. `extras` are buttons, or a list.
 * @param {string} text @param {"good" | "warn" | "bad" | "busy"} kind @param {Child[]} extras
 */
export function tell(text, kind = "good", ...extras) {
  const close = kind === "bad" && button("Close", clearNotice);
  byId("notice").replaceChildren(make("div", { class: kind }, make("span", {}, text), ...extras, close));

  clearTimeout(noticeTimer);
  if (kind === "good") {
    noticeTimer = setTimeout(clearNotice, SUCCESS_SHOWN_MS);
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
  // After Back, the question would seem to be about another view.
  const cancelOnLeaving = () => dialog.close();
  addEventListener("hashchange", cancelOnLeaving);
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      removeEventListener("hashchange", cancelOnLeaving);
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    });
  });
}
