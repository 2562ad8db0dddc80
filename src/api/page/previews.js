// The beginning of a value in a list. One that looks like a secret is hidden from bystanders until the viewer asks for it.

/** @import {Listed} from "./api.js" */
import { button, make } from "./dom.js";

/** Parts of a name that mark a secret. The short ones must be whole words. */
const SECRET_WORDS =
  "passw|passphrase|secret|token|credential|private|apikey|(?<![a-z])(?:pass|pwd?|key|pin|auth)(?![a-z])";
const SECRET_NAME = new RegExp(SECRET_WORDS);
/** A setting with such a name, a URL with a password, or a private key. */
const SECRET_CONTENT = new RegExp(`(?:${SECRET_WORDS})\\w*["']?\\s*[:=]|://[^/\\s:]*:[^/\\s]+@|private key`);

/** The keys whose values the viewer has asked for, in this view. @type {Set<string>} */
const revealed = new Set();
addEventListener("hashchange", () => revealed.clear());

/** "dbPass" becomes "db_pass". @param {string} text */
function inLowerCase(text) {
  return text.replace(/([a-z])([A-Z])/g, "$1_$2").toLowerCase();
}

/** @param {string} key @param {string} value */
export function looksSecret(key, value) {
  return SECRET_NAME.test(inLowerCase(key)) || SECRET_CONTENT.test(inLowerCase(value));
}

/** @param {Listed} listed @param {() => void} refresh */
export function previewCell({ key, preview }, refresh) {
  if (!preview) {
    return make("td", { class: "value" }, make("i", {}, preview === "" ? "empty" : "binary"));
  }
  if (!looksSecret(key, preview)) {
    return make("td", { class: "value" }, preview);
  }

  const isRevealed = revealed.has(key);
  const toggle = () => {
    if (!revealed.delete(key)) {
      revealed.add(key);
    }
    refresh();
  };
  const verb = isRevealed ? "Hide" : "Show";
  const control = button(verb, toggle, { "aria-label": `${verb} the value of ${key}` });
  return make("td", { class: "value" }, control, " ", isRevealed ? preview : make("i", { class: "extra" }, "hidden"));
}
