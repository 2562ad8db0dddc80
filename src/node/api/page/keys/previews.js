// The beginning of a value in a list. One that looks like a secret is hidden from bystanders until the viewer asks for it.

/** @import {Listed} from "../base/api.js" */
import { button, make } from "../base/dom.js";

/** Parts of a name that mark a secret. The short ones must end a word. */
const SECRET_WORDS =
  "passw|passphrase|secret|token|credential|private|authoriz|(?:pass|pwd?|keys?|auth)(?![a-z])";
const SECRET_NAME = new RegExp(SECRET_WORDS);
/** A setting with such a name, a URL with a user, or a private key. */
const SECRET_CONTENT = new RegExp(`(?:${SECRET_WORDS})\\w*["']?\\s*[:=]|://[^/\\s]*@|private key`);
/** A URL with a password, which may be cut off before its "@". A port is no password. */
const URL_PASSWORD = /:\/\/[^/\s:[]*:(?!\d+(?:[/,?"'\s]|$))\S/;

/** The keys whose values the viewer has asked for, in this view. @type {Set<string>} */
const revealed = new Set();
addEventListener("hashchange", () => revealed.clear());

/** "dbPass" becomes "db_pass". @param {string} text */
function inLowerCase(text) {
  return text.replace(/([a-z])([A-Z])/g, "$1_$2").toLowerCase();
}

/** @param {string} key @param {string} value */
export function looksSecret(key, value) {
  const hasSecretName = SECRET_NAME.test(inLowerCase(key));
  return hasSecretName || SECRET_CONTENT.test(inLowerCase(value)) || URL_PASSWORD.test(value);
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
  const text = isRevealed ? preview : make("i", { class: "extra" }, "hidden");
  return make("td", { class: "value" }, control, " ", text);
}
