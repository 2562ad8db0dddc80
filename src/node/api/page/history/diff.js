// Shows each difference between two values, with the lines around it.

import { make } from "../base/dom.js";
import { counted, sizeText } from "../base/format.js";
import { textOf } from "../keys/value.js";

/** @typedef {{mark: " " | "-" | "+", text: string}} DiffLine */

/** With more removed and added lines than this, all lines between the first and the last change count as replaced. */
const EDITS_MAX = 1000;
const CONTEXT_LINES = 3;
const DIFF_LINES_MAX = 500;
const LINE_LENGTH_MAX = 1000;
/** How much of a long line is shown before and after what differs in it. */
const CONTEXT_LENGTH = 60;

/** @param {DiffLine["mark"]} mark @param {string[]} texts @returns {DiffLine[]} */
function marked(mark, texts) {
  return texts.map((text) => ({ mark, text }));
}

/** The lengths of the equal beginning and of the equal end, which do not overlap. @param {ArrayLike<string>} one @param {ArrayLike<string>} other */
function equalEnds(one, other) {
  const shorter = Math.min(one.length, other.length);
  let head = 0;
  while (head < shorter && one[head] === other[head]) {
    head += 1;
  }
  let tail = 0;
  while (tail < shorter - head && one[one.length - 1 - tail] === other[other.length - 1 - tail]) {
    tail += 1;
  }
  return { head, tail };
}

/**
 * A path of edits. It has used `row` old lines and `column` new ones. Its last edit has `mark`, and `equal` lines follow.
 * @typedef {{row: number, column: number, mark: "-" | "+", equal: number, earlier: EditPath | null}} EditPath
 */

/**
 * Finds the fewest edits with Myers' algorithm: for each number of edits, the furthest path on each diagonal. `null` if
 * there are too many.
 * @param {string[]} before @param {string[]} after
 */
function shortestPath(before, after) {
  /** @type {EditPath[]} */
  let paths = [{ row: 0, column: 0, mark: "-", equal: 0, earlier: null }];
  for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
    for (const path of paths) {
      while (path.row < before.length && before[path.row] === after[path.column]) {
        path.row += 1;
        path.column += 1;
        path.equal += 1;
      }
      if (path.row === before.length && path.column === after.length) {
        return path;
      }
    }
    paths = [...paths, undefined].map((toAdd, diagonal) => extendedPath(paths[diagonal - 1], toAdd));
  }
  return null;
}

/** Of a removal after one path and an addition after another, the one that gets further. @param {EditPath | undefined} toRemove @param {EditPath | undefined} toAdd @returns {EditPath} */
function extendedPath(toRemove, toAdd) {
  if (toAdd && (!toRemove || toRemove.row < toAdd.row)) {
    return { row: toAdd.row, column: toAdd.column + 1, mark: "+", equal: 0, earlier: toAdd };
  }
  const earlier = /** @type {EditPath} */ (toRemove);
  return { row: earlier.row + 1, column: earlier.column, mark: "-", equal: 0, earlier };
}

/** @param {string[]} before @param {string[]} after @returns {DiffLine[]} */
function compareLines(before, after) {
  const last = shortestPath(before, after);
  if (!last) {
    return [...marked("-", before), ...marked("+", after)];
  }

  const parts = [];
  for (let /** @type {EditPath | null} */ path = last; path; path = path.earlier) {
    const { row, column, mark, equal, earlier } = path;
    parts.push(marked(" ", before.slice(row - equal, row)));
    if (earlier) {
      parts.push(marked(mark, [mark === "-" ? before[row - equal - 1] : after[column - equal - 1]]));
    }
  }
  return parts.reverse().flat();
}

/** @param {string} beforeText @param {string} afterText */
function diffLines(beforeText, afterText) {
  const before = beforeText.match(/[^\n]*\n|[^\n]+$/g) ?? [];
  const after = afterText.match(/[^\n]*\n|[^\n]+$/g) ?? [];
  const { head, tail } = equalEnds(before, after);
  const changed = compareLines(
    before.slice(head, before.length - tail),
    after.slice(head, after.length - tail),
  );
  return [
    ...marked(" ", before.slice(0, head)),
    ...changed,
    ...marked(" ", before.slice(before.length - tail)),
  ];
}

/** @param {string} text */
function withoutLineEnd(text) {
  return text.replace(/\r?\n$/, "");
}

/**
 * The text of a line. A long one is cut to the part that differs from its `counterpart`. If only its end differs, that is
 * named.
 * @param {string} text @param {string} counterpart The line that it replaces, or by which it is replaced.
 */
function lineText(text, counterpart = "") {
  let shown = withoutLineEnd(text);
  if (shown.length > LINE_LENGTH_MAX) {
    const { head, tail } = equalEnds(shown, withoutLineEnd(counterpart));
    const start = Math.max(0, head - CONTEXT_LENGTH);
    const end = shown.length - Math.max(0, tail - CONTEXT_LENGTH);
    shown = `${start > 0 ? "… " : ""}${shown.slice(start, end)}${end < shown.length ? " …" : ""}`;
  }
  if (shown.length > LINE_LENGTH_MAX) {
    const left = counted(shown.length - LINE_LENGTH_MAX, "character");
    shown = `${shown.slice(0, LINE_LENGTH_MAX / 2)} … ${left} … ${shown.slice(-LINE_LENGTH_MAX / 2)}`;
  }

  if (counterpart === "" || withoutLineEnd(text) !== withoutLineEnd(counterpart)) {
    return shown;
  }
  const ending = text.endsWith("\r\n") ? "CRLF" : "LF";
  return `${shown} [${text.endsWith("\n") ? ending : "no line end"}]`;
}

/** The rows for lines that follow one another, and are all removed or added. @param {DiffLine[]} block */
function changedRows(block) {
  const removed = block.filter(({ mark }) => mark === "-").map(({ text }) => text);
  const added = block.filter(({ mark }) => mark === "+").map(({ text }) => text);
  /** @param {"del" | "ins"} tag @param {string} mark @param {string[]} texts @param {string[]} others */
  const rows = (tag, mark, texts, others) => {
    const shown = texts.slice(0, DIFF_LINES_MAX / 2);
    const rest = texts.length - shown.length;
    const lines = shown.map((text, position) => make(tag, {}, `${mark} ${lineText(text, others[position])}`));
    return rest > 0 ? [...lines, make(tag, {}, `${mark} … and ${counted(rest, "more line")}`)] : lines;
  };
  return [...rows("del", "-", removed, added), ...rows("ins", "+", added, removed)];
}

/** The rows for equal lines: only those near a change. @param {DiffLine[]} block @param {boolean} isFirst @param {boolean} isLast */
function contextRows(block, isFirst, isLast) {
  const leading = block.slice(0, isFirst ? 0 : CONTEXT_LINES);
  const trailing = isLast ? [] : block.slice(leading.length).slice(-CONTEXT_LINES);
  const skipped = block.length - leading.length - trailing.length;
  const row = (/** @type {DiffLine} */ { text }) => make("span", {}, `  ${lineText(text)}`);
  const gap = skipped > 0 ? [make("span", { class: "quiet" }, `… ${counted(skipped, "equal line")}`)] : [];
  return [...leading.map(row), ...gap, ...trailing.map(row)];
}

/** Splits the lines into runs of equal lines, and runs of changed ones. @param {DiffLine[]} lines */
function blocksOf(lines) {
  /** @type {DiffLine[][]} */
  const blocks = [];
  for (const line of lines) {
    const last = blocks.at(-1);
    if (last && (last[0].mark === " ") === (line.mark === " ")) {
      last.push(line);
    } else {
      blocks.push([line]);
    }
  }
  return blocks;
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

  const blocks = blocksOf(diffLines(beforeText, afterText));
  /** @type {(HTMLElement | false)[]} */
  const rows = [];
  for (const [position, block] of blocks.entries()) {
    if (rows.length >= DIFF_LINES_MAX) {
      const rest = blocks
        .slice(position)
        .flat()
        .filter(({ mark }) => mark !== " ");
      rows.push(
        rest.length > 0 &&
          make("span", { class: "quiet" }, `… and ${counted(rest.length, "more changed line")}`),
      );
      break;
    }
    const isEqual = block[0].mark === " ";
    rows.push(
      ...(isEqual ? contextRows(block, position === 0, position === blocks.length - 1) : changedRows(block)),
    );
  }
  return make("div", { class: "diff" }, ...rows);
}
