// The question before an action, and the notices after it. Each action has its own notice, which names its subject.

/** @import {Child} from "./dom.js" */
import { button, byId, make } from "./dom.js";

/** @typedef {keyof typeof NOTICE_CLASSES} NoticeKind */

/** A notice with the class "ended" has the button Close. */
const NOTICE_CLASSES = {
  busy: "busy",
  waiting: "warn",
  good: "good",
  bad: "bad ended",
  unknown: "warn ended",
};
const SUCCESS_SHOWN_MS = 6000;
/** A further failure replaces the oldest one. */
const FAILURES_SHOWN_MAX = 5;

/** Gives each question its own ID, because several actions can ask at once. */
let questionCount = 0;

/** @param {string} selector */
function noticesWith(selector) {
  return [...byId("notice").children].filter((notice) => notice.matches(selector));
}

/** @param {string} id @param {string} selector Only a notice that matches it is removed. */
export function clearNotice(id, selector = "*") {
  const own = noticesWith(selector).find((notice) => notice.getAttribute("data-id") === id);
  own?.remove();
}

export function clearSuccesses() {
  for (const notice of noticesWith(".good")) {
    notice.remove();
  }
}

/** The notice of an unknown outcome is no refusal, and stays. */
export function clearRefusals() {
  for (const notice of noticesWith(".bad")) {
    notice.remove();
  }
}

/**
 * Replaces the notice that has the ID of `source`. `extras` are buttons, or a list.
 * @param {{id: string, subject: string}} source @param {string} text @param {NoticeKind} kind @param {Child[]} extras
 */
export function tell({ id, subject }, text, kind, ...extras) {
  const sentence = make("span", {}, make("b", {}, subject), " ", text);
  const notice = make("div", { class: NOTICE_CLASSES[kind], "data-id": id }, sentence, ...extras);
  if (notice.matches(".ended")) {
    notice.append(button("Close", () => notice.remove()));
  }
  if (kind === "good") {
    setTimeout(() => notice.remove(), SUCCESS_SHOWN_MS);
  }

  clearNotice(id);
  byId("notice").prepend(notice);
  for (const old of noticesWith(".ended").slice(FAILURES_SHOWN_MAX)) {
    old.remove();
  }
}

/**
 * Resolves to whether the viewer has chosen `label`.
 * @param {string} question @param {string} label @param {Child[]} details
 * @returns {Promise<boolean>}
 */
export function confirmAction(question, label, ...details) {
  questionCount += 1;
  const id = `question-${questionCount}`;
  const dialog = make("dialog", { "aria-labelledby": id });
  const cancel = button("Cancel", () => dialog.close(), { autofocus: true });
  const agree = button(label, () => dialog.close("yes"), { class: "primary" });
  const choices = make("div", { class: "toolbar end" }, cancel, agree);
  dialog.append(make("h2", { id }, question), make("div", {}, ...details), choices);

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
