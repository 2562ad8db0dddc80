// Writes files of the viewer's computer as keys.

import { ask, conditionOn, keyPath } from "../base/api.js";
import { button, make } from "../base/dom.js";

/** A button that lets the viewer choose files. @param {string} label @param {boolean} multiple @param {(files: File[]) => void} take */
export function uploadButton(label, multiple, take) {
  const input = make("input", { type: "file", multiple, hidden: true });
  input.addEventListener("change", () => {
    const files = [...(input.files ?? [])];
    // Otherwise the same file could not be chosen again.
    input.value = "";
    if (files.length > 0) {
      take(files);
    }
  });
  return make(
    "span",
    {},
    button(label, () => input.click()),
    input,
  );
}

/** The browser sends the type of the file. @param {string} key @param {File} file @param {number} revision 0 for a new key. */
export function putFile(key, file, revision) {
  return ask(keyPath(key), {}, { method: "PUT", headers: conditionOn(revision), body: file });
}
