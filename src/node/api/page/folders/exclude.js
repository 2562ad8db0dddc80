// The patterns of `--exclude`. As in `.gitignore`, a plain name matches at any depth, and a pattern with a slash before
// its end matches a path from the top of the folder.

import { Refusal } from "../base/actions.js";

/** @typedef {{text: string, expression: RegExp}} Exclusion */

/** Any number of folders, a set of characters, or one character. */
const GLOB_PART = /\*\*\/?|\[!.[^\]]*\]|\[[^!][^\]]*\]|./gsu;

/** @param {string} character */
function literalOf(character) {
  return `\\u{${character.codePointAt(0)?.toString(16)}}`;
}

/** The expression for a set such as `[a-c]` or `[!x]`. @param {string} set */
function setExpression(set) {
  const isNegated = set.startsWith("[!");
  const members = set.slice(isNegated ? 2 : 1, -1).replace(/(.)-(.)|./gsu, (member, first, last) => {
    if (first === undefined) {
      return literalOf(member);
    }
    return first <= last ? `${literalOf(first)}-${literalOf(last)}` : "";
  });
  return `(?!/)[${isNegated ? "^" : ""}${members}]`;
}

/** @param {string} part @param {string} pattern */
function partExpression(part, pattern) {
  if (part === "[") {
    throw new Refusal(`the pattern ${pattern} has a [ without its ]`);
  }
  if (part.startsWith("[")) {
    return setExpression(part);
  }
  const wildcards = new Map([
    ["**/", "(?:.*/)?"],
    ["**", ".*"],
    ["*", "[^/]*"],
    ["?", "[^/]"],
  ]);
  return wildcards.get(part) ?? literalOf(part);
}

/** @param {string} text @returns {Exclusion} */
function parseExclusion(text) {
  const name = text.replace(/\/+$/, "");
  if (name === "" || /[^/]\*\*|\*\*[^/]/.test(name)) {
    throw new Refusal(`the pattern ${text} is empty, or has ** beside other characters`);
  }
  const path = name.includes("/") ? name.replace(/^(\.\/)*\/*/, "") : `**/${name}`;
  const source = path.replace(GLOB_PART, (part) => partExpression(part, text));
  // A pattern that matches a folder also matches all keys in it.
  return { text, expression: new RegExp(`^${source}(?:/|$)`, "su") };
}

/** @param {string} lines One pattern on each. */
export function parseExclusions(lines) {
  const texts = lines.split("\n").map((line) => line.trim());
  return texts.filter((text) => text !== "").map(parseExclusion);
}

/** @param {Exclusion[]} exclusions @param {string} name The name of a key below its folder. */
export function isExcluded(exclusions, name) {
  return exclusions.some(({ expression }) => expression.test(name));
}
