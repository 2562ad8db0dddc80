// Shows the lines that differ between two values.

import { make } from "../base/dom.js";
import { counted, sizeText } from "../base/format.js";
import { textOf } from "../keys/value.js";

/** @typedef {{mark: " " | "-" | "+", text: string}} DiffLine */

/** Above this product of the numbers of changed lines, all of them count as replaced. */
const COMPARISONS_MAX = 4_000_000;
const CONTEXT_LINES = 3;
const DIFF_LINES_MAX = 500;
const DIFF_LINE_LENGTH_MAX = 2000;

/** Finds a longest common subsequence. @param {string[]} before @param {string[]} after @returns {DiffLine[]} */
function compareLines(before, after) {
  const width = after.length + 1;
  const isFeasible = before.length * after.length <= COMPARISONS_MAX;
  const common = new Uint16Array(isFeasible ? (before.length + 1) * width : 0);
  for (let row = isFeasible ? before.length - 1 : -1; row >= 0; row -= 1) {
    for (let column = after.length - 1; column >= 0; column -= 1) {
      const cell = row * width + column;
      const isSame = before[row] === after[column];
      common[cell] = isSame ? common[cell + width + 1] + 1 : Math.max(common[cell + width], common[cell + 1]);
    }
  }

  /** @type {DiffLine[]} */
  const lines = [];
  let row = 0;
  let column = 0;
  while (row < before.length || column < after.length) {
    const cell = row * width + column;
    const prefersRemoval = !isFeasible || column === after.length || common[cell + width] >= common[cell + 1];
    if (isFeasible && before[row] === after[column]) {
      lines.push({ mark: " ", text: before[row] });
      row += 1;
      column += 1;
    } else if (row < before.length && prefersRemoval) {
      lines.push({ mark: "-", text: before[row] });
      row += 1;
    } else {
      lines.push({ mark: "+", text: after[column] });
      column += 1;
    }
  }
  return lines;
}

/** Leaves out the equal lines at both ends, except for the context. @param {string} beforeText @param {string} afterText */
function diffLines(beforeText, afterText) {
  const before = beforeText.match(/[^\n]*\n|[^\n]+$/g) ?? [];
  const after = afterText.match(/[^\n]*\n|[^\n]+$/g) ?? [];
  const shorter = Math.min(before.length, after.length);
  let head = 0;
  while (head < shorter && before[head] === after[head]) {
    head += 1;
  }
  let tail = 0;
  while (tail < shorter - head && before.at(-1 - tail) === after.at(-1 - tail)) {
    tail += 1;
  }

  const start = Math.max(0, head - CONTEXT_LINES);
  const cut = Math.max(0, tail - CONTEXT_LINES);
  return compareLines(before.slice(start, before.length - cut), after.slice(start, after.length - cut));
}

/** @param {DiffLine} line */
function diffLine({ mark, text }) {
  const tag = mark === "+" ? "ins" : mark === "-" ? "del" : "span";
  const shown = text.length > DIFF_LINE_LENGTH_MAX ? `${text.slice(0, DIFF_LINE_LENGTH_MAX)} …` : text;
  return make(tag, {}, `${mark} ${shown.replace(/\n$/, "")}`);
}

/** @param {Uint8Array} before @param {Uint8Array} after */
export function diffView(before, after) {
  const beforeText = textOf(before);
  const afterText = textOf(after);
  if (beforeText === null || afterText === null) {
    return make(
      "p",
      { class: "quiet" },
      `Binary: ${sizeText(before.length)} before, ${sizeText(after.length)} after.`,
    );
  }
  if (beforeText === afterText) {
    return make("p", { class: "quiet" }, "The value is the same.");
  }

  const lines = diffLines(beforeText, afterText);
  const rest = lines.length - DIFF_LINES_MAX;
  const more = rest > 0 && make("span", { class: "quiet" }, `… and ${counted(rest, "more line")}`);
  return make("div", { class: "diff" }, ...lines.slice(0, DIFF_LINES_MAX).map(diffLine), more);
}
