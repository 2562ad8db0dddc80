// The rights of a token: how they are shown, entered and checked.

import { code, field, make } from "../base/dom.js";
import { confirmAction } from "../base/notices.js";

/** @typedef {{read: string[], write: string[]}} Rights */

/** @param {string[]} prefixes */
export function rightsCell(prefixes) {
  const parts = prefixes.map((prefix) =>
    prefix ? code(prefix) : make("span", { class: "badge" }, "all keys"),
  );
  return make("td", { class: "rights" }, ...parts);
}

/** Says what a token may do, as in "read app/, and write and read all keys". @param {Rights} rights */
export function describeRights({ read, write }) {
  const named = (/** @type {string[]} */ prefixes) =>
    prefixes.includes("") ? "all keys" : prefixes.join(", ");
  const parts = [];
  if (read.length > 0) {
    parts.push(`read ${named(read)}`);
  }
  if (write.length > 0) {
    parts.push(`write and read ${named(write)}`);
  }
  return parts.join(", and ") || "use no keys";
}

/**
 * A text with one prefix on each line, and a choice of all keys.
 * @param {string} label @param {string} example @param {string[]} initial
 */
export function prefixesField(label, example, initial = []) {
  const text = make("textarea", {
    rows: 2,
    placeholder: example,
    autocapitalize: "none",
    spellcheck: "false",
  });
  const all = make("input", { type: "checkbox", "aria-label": `${label}: all keys` });
  all.checked = initial.includes("");
  text.disabled = all.checked;
  all.addEventListener("change", () => {
    text.disabled = all.checked;
  });

  const named = initial.filter((prefix) => prefix !== "");
  text.value = named.join("\n");
  const initialText = text.value;
  // A prefix that had spaces at its end must not become a wider one.
  const trimmed = (/** @type {string} */ line) => (named.includes(line) ? line : line.trim());
  const lines = () => (text.value === initialText ? named : text.value.split("\n").map(trimmed));
  return {
    element: make(
      "div",
      {},
      field(`${label} (one prefix on each line)`, text),
      make("label", {}, all, " all keys"),
    ),
    prefixes: () => (all.checked ? [""] : lines().filter((line) => line !== "")),
  };
}

/** What is probably wrong with a prefix, or `null`. @param {string} prefix */
function doubtAbout(prefix) {
  if (prefix.endsWith("*")) {
    return "has a star, which is an ordinary character. Leave it out.";
  }
  if (/,\s|\/,/.test(prefix)) {
    return "is one prefix with a comma in it. Put each prefix on its own line.";
  }
  return /[\p{L}\p{N}]$/u.test(prefix)
    ? "also covers all longer names. For a folder, end it with a slash."
    : null;
}

/** Asks before new prefixes that are probably a mistake. @param {Rights} rights @param {string[]} oldPrefixes */
export async function confirmPrefixes({ read, write }, oldPrefixes = []) {
  const doubtful = [...read, ...write].filter(
    (prefix) => !oldPrefixes.includes(prefix) && doubtAbout(prefix),
  );
  const items = doubtful.map((prefix) => make("li", {}, code(prefix), " ", doubtAbout(prefix)));
  return (
    items.length === 0 ||
    confirmAction("Use these prefixes as they are?", "Use them", make("ul", {}, ...items))
  );
}
