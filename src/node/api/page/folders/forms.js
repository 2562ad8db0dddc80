// The views Rename and Copy, and the form that they share with Compare. Its fields are kept in the URL.

/** @import {Action} from "../base/actions.js" */
/** @import {Child} from "../base/dom.js" */
import { act } from "../base/actions.js";
import { emptyState, field, make, nameInput } from "../base/dom.js";
import { addressOf, currentAddress } from "../base/links.js";
import { clearRefusals } from "../base/notices.js";
import { mayRead, mayWrite, viewer } from "../base/session.js";
import { isFolderName } from "./contents.js";
import { copyKeys } from "./copy.js";
import { parseExclusions } from "./exclude.js";
import { renameKeys } from "./rename.js";

/** The links to those of these views that the viewer can use for a key or a folder. @param {string} from */
export function folderLinks(from) {
  const link = (/** @type {string} */ view, /** @type {string} */ label) => {
    return make("a", { href: addressOf(view, { from }), class: "button" }, label);
  };
  return [
    mayRead(from) && isFolderName(from) && link("compare", "Compare"),
    mayRead(from) && viewer.write.length > 0 && link("copy", "Copy"),
    mayWrite(from) && link("rename", "Rename"),
  ];
}

/** @param {string} name @param {string} value */
export function pathInput(name, value) {
  const input = nameInput({ name, required: true, maxlength: 1024, class: "wide" });
  input.value = value;
  return input;
}

/** @param {URLSearchParams} parameters */
export function exclusionsField(parameters) {
  const attributes = {
    rows: 2,
    placeholder: "for example *_URL, or db/url",
    autocapitalize: "none",
    spellcheck: "false",
  };
  const input = make("textarea", { name: "exclude", ...attributes });
  input.value = parameters.get("exclude") ?? "";
  return { input, element: field("Exclude (one pattern on each line)", input) };
}

/** A checkbox that is not kept in the URL, so that no link can choose to destroy keys. @param {string} label */
function riskyChoice(label) {
  const input = make("input", { type: "checkbox" });
  return { input, element: make("label", {}, input, ` ${label}`) };
}

/** @param {string} title The view's name, and that of its button. @param {() => void} submit @param {Child[]} fields */
export function folderForm(title, submit, ...fields) {
  const send = make("div", {}, make("button", { class: "primary" }, title));
  const form = make("form", { class: "card stack folders" }, ...fields, send);
  form.addEventListener("input", () => {
    const entries = [...new FormData(form)].map(([name, value]) => [name, String(value)]);
    history.replaceState(null, "", addressOf(currentAddress().view, Object.fromEntries(entries)));
  });
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
  return [make("div", { class: "heading" }, make("h1", { tabindex: -1 }, title)), form];
}

/**
 * Runs a rename or a copy, and then opens its target.
 * @param {string} outcome @param {{from: string, to: string}} names @param {AbortSignal} viewSignal
 * @param {(action: Action) => Promise<string | undefined>} work
 */
function actAndOpen(outcome, { from, to }, viewSignal, work) {
  clearRefusals();
  act(outcome, `${from} → ${to}`, async (action) => {
    const text = await work(action);
    if (text && !viewSignal.aborted) {
      location.assign(isFolderName(to) ? addressOf("keys", { prefix: to }) : addressOf("key", { key: to }));
    }
    return text;
  });
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showRename(view, parameters, viewSignal) {
  const from = parameters.get("from") ?? "";
  if (!mayWrite(from) || from === "") {
    view.append(
      emptyState("Nothing to rename", "Open a key or a folder that you may write, and choose Rename."),
    );
    return;
  }

  const source = pathInput("from", from);
  source.readOnly = true;
  const target = pathInput("to", parameters.get("to") ?? from);
  const submit = () => {
    const to = target.value;
    actAndOpen("renamed", { from, to }, viewSignal, (action) => renameKeys(action, from, to));
  };
  view.append(...folderForm("Rename", submit, field("Old name", source), field("New name", target)));
  target.focus();
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showCopy(view, parameters, viewSignal) {
  const from = parameters.get("from") ?? "";
  if (viewer.write.length === 0 || from === "") {
    view.append(
      emptyState("Nothing to copy", "With a token that may write, open a key or a folder, and choose Copy."),
    );
    return;
  }

  const source = pathInput("from", from);
  source.readOnly = true;
  const target = pathInput("to", parameters.get("to") ?? "");
  const exclude = exclusionsField(isFolderName(from) ? parameters : new URLSearchParams());
  const overwrite = riskyChoice("Overwrite keys that exist");
  const deletion = riskyChoice("Delete keys that the source lacks");
  const submit = () => {
    const names = { from, to: target.value };
    const choices = { overwrites: overwrite.input.checked, deletes: deletion.input.checked };
    actAndOpen("copied", names, viewSignal, (action) => {
      return copyKeys(action, { ...names, ...choices, exclusions: parseExclusions(exclude.input.value) });
    });
  };
  const options = isFolderName(from) ? [exclude, overwrite, deletion] : [overwrite];
  const fields = [field("Source", source), field("Target", target), ...options.map(({ element }) => element)];
  view.append(...folderForm("Copy", submit, ...fields));
  target.focus();
}
