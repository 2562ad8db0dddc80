// The view Compare: the keys that differ between two folders, by the rules of `keva diff`.

/** @import {Contents, Stored} from "./contents.js" */
import { Refusal } from "../base/actions.js";
import { ApiError, ask, KEYS_PATH } from "../base/api.js";
import { button, emptyState, field, make, renew } from "../base/dom.js";
import { counted } from "../base/format.js";
import { addressOf, keyLink } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { rowsWanted, wantMoreRows } from "../base/position.js";
import { mayWrite } from "../base/session.js";
import { diffView } from "../history/diff.js";
import { bytesOf, hasSameValue } from "../keys/value.js";
import { FolderTooLarge, isFolderName, readContents, settingsByName } from "./contents.js";
import { isExcluded, parseExclusions } from "./exclude.js";
import { exclusionsField, folderForm, pathInput } from "./forms.js";
import { checkTwoNames, commandLine } from "./plan.js";

/** @typedef {{name: string, first: Stored | undefined, second: Stored | undefined}} Difference */

/** The rows at first, and those that "Show more" adds. */
const DIFFERENCE_ROWS = 200;

/**
 * Reads a folder, unless it is unchanged since `known` was read.
 * @param {string} name @param {Contents | undefined} known @param {string} command @param {AbortSignal} signal
 */
async function readIfChanged(name, known, command, signal) {
  if (known) {
    const response = await ask(KEYS_PATH, { prefix: name, since: known.revision, wait: "1ms", limit: 1 });
    if (response.status === 304) {
      return known;
    }
  }
  return readContents(name, command, signal);
}

/** @param {Stored | undefined} stored */
function bytesOrNone(stored) {
  return bytesOf(stored ?? {}) ?? new Uint8Array();
}

/** The comparison that the viewer has asked for. */
class Comparison {
  /** @param {string} from @param {string} to @param {string} exclude */
  constructor(from, to, exclude) {
    this.from = from;
    this.to = to;
    this.exclude = exclude;
    /** The two folders, as they were last read. @type {Contents[]} */
    this.sides = [];
    /** The names whose values the viewer has asked for. @type {Set<string>} */
    this.opened = new Set();
    /** Each further attempt would read as much in vain. */
    this.isTooLarge = false;
  }

  /** @param {AbortSignal} signal */
  async read(signal) {
    const { from, to, sides } = this;
    if (!isFolderName(from) || !isFolderName(to)) {
      throw new Refusal("end both names with a slash");
    }
    checkTwoNames(from, to);
    const exclusions = parseExclusions(this.exclude);
    const command = commandLine("diff", from, to);
    sides[0] = await readIfChanged(from, sides[0], command, signal);
    sides[1] = await readIfChanged(to, sides[1], command, signal);

    const [first, second] = sides.map(settingsByName);
    const all = [...new Set([...first.keys(), ...second.keys()])].sort();
    const names = all.filter((name) => !isExcluded(exclusions, name));
    if (names.length === 0) {
      throw new Refusal(`neither ${from} nor ${to} has a key to compare`);
    }
    const pairs = names.map((name) => ({ name, first: first.get(name), second: second.get(name) }));
    return {
      count: names.length,
      differences: pairs.filter((pair) => !hasSameValue(pair.first, pair.second)),
    };
  }

  /** @param {Difference} difference @param {() => void} refresh */
  card({ name, first, second }, refresh) {
    const isOpen = this.opened.has(name);
    const toggle = () => {
      if (!this.opened.delete(name)) {
        this.opened.add(name);
      }
      refresh();
    };
    const label = isOpen ? "Hide values" : "Show values";
    const folder = first ? this.from : this.to;
    const head = make(
      "div",
      { class: "toolbar" },
      make("span", { class: "name" }, keyLink(folder + name, name)),
      make("span", { class: "quiet" }, first && second ? "differs" : `only in ${folder}`),
      button(label, toggle, { "aria-label": `${label} of ${name}` }),
    );
    const values = isOpen && diffView(bytesOrNone(first), bytesOrNone(second));
    return make("li", { class: "card", "data-id": name }, head, values);
  }

  /** @param {() => void} refresh @param {AbortSignal} signal @returns {Promise<(HTMLElement | false)[]>} */
  async result(refresh, signal) {
    const { from, to, exclude } = this;
    const { count, differences } = await this.read(signal);
    if (differences.length === 0) {
      return [
        emptyState("No differences", `${from} and ${to} have the same values in ${counted(count, "key")}.`),
      ];
    }

    const shown = differences.slice(0, rowsWanted(DIFFERENCE_ROWS));
    const showMore = () => {
      wantMoreRows(DIFFERENCE_ROWS);
      refresh();
    };
    const href = addressOf("copy", { from, to, exclude: exclude || undefined });
    const copy = mayWrite(to) && make("a", { href }, `Copy ${from} to ${to}`);
    return [
      make("h2", {}, `${counted(differences.length, "difference")} in ${counted(count, "key")}`),
      make("p", { class: "quiet" }, `In values, - marks ${from} and + marks ${to}. `, copy),
      make("ol", { class: "versions" }, ...shown.map((difference) => this.card(difference, refresh))),
      differences.length > shown.length && button("Show more", showMore, { class: "more" }),
    ];
  }
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showCompare(view, parameters, viewSignal) {
  const first = pathInput("from", parameters.get("from") ?? "");
  const second = pathInput("to", parameters.get("to") ?? "");
  const exclude = exclusionsField(parameters);
  const results = make("div", { class: "differences" });
  const comparisonOfForm = () => new Comparison(first.value, second.value, exclude.input.value);
  let comparison = comparisonOfForm();

  const refresh = keepCurrent(viewSignal, async (signal) => {
    if (comparison.from === "" || comparison.to === "" || comparison.isTooLarge) {
      return undefined;
    }
    const asked = comparison;
    const content = await asked
      .result(() => refresh(), signal)
      .catch((error) => {
        const isRefused = error instanceof Refusal || (error instanceof ApiError && error.status === 403);
        if (!isRefused) {
          throw error;
        }
        asked.isTooLarge = error instanceof FolderTooLarge;
        return [make("p", { class: "card bad", role: "alert" }, `Not compared: ${error.message}.`)];
      });
    signal.throwIfAborted();
    renew(results, ...content);
    return undefined;
  });
  const submit = () => {
    comparison = comparisonOfForm();
    results.replaceChildren();
    refresh();
  };
  const fields = [field("First folder", first), field("Second folder", second), exclude.element];
  view.append(...folderForm("Compare", submit, ...fields), results);
  if (second.value === "") {
    second.focus();
  }
}
