// The URLs of the views. They are in the fragment, so that a bookmark and the back button work at any node.

/** @import {Query} from "./api.js" */
import { queryText } from "./api.js";
import { make } from "./dom.js";

/** @param {string} view @param {Query} query */
export function addressOf(view, query = {}) {
  return `#/${view}${queryText(query)}`;
}

/** The view and the parameters in the URL. */
export function currentAddress() {
  const [, view, query] = /^#\/([a-z]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { view: view || "keys", parameters: new URLSearchParams(query) };
}

/** @param {string} key @param {string} text */
export function keyLink(key, text = key) {
  return make("a", { href: addressOf("key", { key }), title: key }, text);
}

/** @param {string} topic @param {string} section @param {string} text */
export function helpLink(topic, section, text) {
  return make("a", { href: addressOf("help", { topic, section }) }, text);
}

/** The heading of a folder or a key, with a link to each folder above it. @param {string} name */
export function pathHeading(name) {
  const parts = name.match(/[^/]*\/|[^/]+$/g) ?? [];
  if (parts.length === 0) {
    return make("h1", { tabindex: -1 }, "Keys");
  }

  const folders = parts.slice(0, -1).map((part, depth) => {
    return make("a", { href: addressOf("keys", { prefix: parts.slice(0, depth + 1).join("") }) }, part);
  });
  const root = make("a", { href: addressOf("keys", { prefix: "" }), class: "root" }, "Keys");
  return make("h1", { tabindex: -1 }, root, " ", make("span", { class: "path" }, ...folders, parts.at(-1)));
}
