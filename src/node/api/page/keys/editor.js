// The editor of a value. It saves only over the revision that the edit began with, and otherwise shows the conflict.

import { ask, conditionOn, isConflict, keyPath } from "../base/api.js";
import { button, field, make, nameInput, renew } from "../base/dom.js";
import { act, confirmAction, tell } from "../base/notices.js";
import { diffView } from "../history/diff.js";
import { indented, jsonProblem, lineEndOf, textOf } from "./value.js";

/**
 * @typedef {object} Item A key as it was read.
 * @property {string} key
 * @property {number} revision 0 if it does not exist.
 * @property {Uint8Array} bytes
 * @property {string | null} type
 * @property {number | null} ttl
 * @property {string | null} writer
 * @property {string | null} written
 */

/** @typedef {{base: Item, name: string, text: string, ttl: string | null}} Draft `ttl` is `null` unless it was typed. */

const EDITOR_LINES_MIN = 6;
const EDITOR_LINES_MAX = 28;
const TTL_PATTERN = "(?=.*[1-9])([0-9]+([.][0-9]+)?(ms|s|m|h|d))+";
const DRAFTS_MAX = 50;
/** For each question before a change of such a key. */
export const LOCK_WARNING = "It has a time to live, as locks do. If a client holds it, that client loses it.";

/** The edits that are not saved, by key and oldest first. They survive a visit to another view. @type {Map<string, Draft>} */
const drafts = new Map();

addEventListener("beforeunload", (event) => {
  if (drafts.size > 0) {
    event.preventDefault();
  }
});

/** The type that a node reports for this value if it was stored without one. @param {Uint8Array} bytes */
function guessedType(bytes) {
  const text = textOf(bytes);
  if (text === null) {
    return "application/octet-stream";
  }
  const isJson = /^\s*[[{]/.test(text) && jsonProblem(text) === null;
  return `${isJson ? "application/json" : "text/plain"}; charset=utf-8`;
}

/** @param {string} key @returns {Item} */
export function missingItem(key) {
  return { key, revision: 0, bytes: new Uint8Array(), type: null, ttl: null, writer: null, written: null };
}

export class Editor {
  /** @param {Item} item A new key has an empty name. @param {(key: string) => void} afterSave It also runs after a conflict. */
  constructor(item, afterSave) {
    this.afterSave = afterSave;
    /** What the text is based on. */
    this.base = item;
    /** What the cluster has now. */
    this.current = item;
    this.isTtlEdited = false;

    const title = "A name that does not end with a slash";
    this.name = nameInput({ required: true, maxlength: 1024, pattern: ".*[^\\/]", title, class: "wide" });
    this.text = make("textarea", { "aria-label": "Value", autocapitalize: "none", spellcheck: "false" });
    this.ttl = nameInput({ pattern: TTL_PATTERN, placeholder: "none, or 30s, 5m, 7d" });
    this.conflict = make("div", { role: "alert" });
    this.check = make("p", { class: "check", role: "status" });
    this.indent = button("Indent JSON", () => this.replaceText(indented(this.text.value)));
    const save = make("button", { class: "primary" }, "Save");
    const tools = make(
      "div",
      { class: "toolbar" },
      save,
      this.indent,
      this.check,
      field("Time to live", this.ttl),
    );
    const name = item.key === "" && field("Key", this.name);
    this.form = make("form", { class: "editor" }, name, this.conflict, this.text, tools);

    this.listen();
    const draft = drafts.get(item.key);
    this.load(draft?.base ?? item);
    if (draft) {
      this.name.value = draft.name;
      this.isTtlEdited = draft.ttl !== null;
      this.ttl.value = draft.ttl ?? this.ttl.value;
      this.replaceText(draft.text);
    }
  }

  get isEdited() {
    return drafts.has(this.base.key);
  }

  get key() {
    return this.base.key || this.name.value;
  }

  listen() {
    this.form.addEventListener("input", ({ target }) => {
      this.isTtlEdited ||= target === this.ttl;
      this.replaceText(this.text.value);
    });
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.save(this.base.revision);
    });
    this.text.addEventListener("keydown", (event) => {
      if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
        this.form.requestSubmit();
      }
    });
  }

  /** Drops the edit. @param {Item} item */
  load(item) {
    drafts.delete(item.key);
    this.base = item;
    this.isTtlEdited = false;
    this.text.value = textOf(item.bytes) ?? "";
    this.render();
  }

  /** @param {string} text */
  replaceText(text) {
    if (text !== this.text.value) {
      this.text.value = text;
    }

    const { base } = this;
    drafts.delete(base.key);
    drafts.set(base.key, {
      base,
      name: this.name.value,
      text,
      ttl: this.isTtlEdited ? this.ttl.value : null,
    });
    for (const key of [...drafts.keys()].slice(0, -DRAFTS_MAX)) {
      drafts.delete(key);
    }
    this.render();
  }

  /** Takes the key as it is now. An edit is never replaced. @param {Item} item */
  follow(item) {
    this.current = item;
    if (!this.isEdited && item.revision !== this.base.revision) {
      this.load(item);
    }
    this.render();
  }

  bytes() {
    const lineEnd = lineEndOf(textOf(this.base.bytes) ?? "") ?? "\n";
    return new TextEncoder().encode(this.text.value.replaceAll("\n", lineEnd));
  }

  isMeantAsJson() {
    const { type, bytes } = this.base;
    const wasJson = bytes.length > 0 && type?.includes("json");
    return wasJson || this.key.endsWith(".json") || /^\s*(\{|\[\s*[[{"])/.test(this.text.value);
  }

  render() {
    const lines = this.text.value.split("\n", EDITOR_LINES_MAX).length;
    this.text.rows = Math.max(EDITOR_LINES_MIN, lines + 1);

    if (!this.isTtlEdited) {
      const { ttl } = this.current;
      this.ttl.value = ttl === null ? "" : `${Math.max(1, ttl)}s`;
    }

    const isJson = this.text.value !== "" && this.isMeantAsJson();
    const problem = isJson ? jsonProblem(this.text.value) : null;
    this.check.className = `check ${problem ? "bad" : "good"}`;
    renew(this.check, isJson && (problem ? `Not valid JSON: ${problem}` : "Valid JSON"));
    this.indent.hidden = !isJson || problem !== null;

    renew(this.conflict, this.current.revision !== this.base.revision && this.conflictPanel());
  }

  conflictPanel() {
    const { revision, writer, bytes } = this.current;
    const event = revision ? `changed${writer ? ` by ${writer}` : ""}` : "deleted";
    return make(
      "div",
      { class: "card warn conflict" },
      make("h2", {}, `This key was ${event} while you were editing`),
      make("p", {}, "Your text is not saved. Saving it would change the current value like this:"),
      diffView(bytes, this.bytes()),
      make(
        "div",
        { class: "toolbar" },
        button("Save my text anyway", () => this.save(revision)),
        button("Discard my text", () => this.load(this.current)),
      ),
    );
  }

  /** @param {number} revision The one to replace. */
  save(revision) {
    return act("saved", async () => {
      const agrees = await this.confirmDoubts();
      if (!agrees) {
        return;
      }

      const { key } = this;
      try {
        await this.put(key, revision);
      } catch (error) {
        if (!isConflict(error)) {
          throw error;
        }
        tell(
          revision ? "Not saved: the key was changed meanwhile." : "Not saved: this key exists already.",
          "bad",
        );
        // A new key stays in its form, so that the viewer can choose another name.
        if (key === this.base.key) {
          this.afterSave(key);
        }
        return;
      }
      this.afterSave(key);
      return "Saved.";
    });
  }

  /** Asks before a save that is probably a mistake. */
  async confirmDoubts() {
    const problem = this.isMeantAsJson() ? jsonProblem(this.text.value) : null;
    if (problem && !(await confirmAction("This is not valid JSON. Save it anyway?", "Save", problem))) {
      return false;
    }
    return this.current.ttl === null || confirmAction(`Change ${this.key}?`, "Save", LOCK_WARNING);
  }

  /** @param {string} key @param {number} revision */
  async put(key, revision) {
    const headers = conditionOn(revision);
    const { type, bytes } = this.current;
    if (revision && type && type !== guessedType(bytes)) {
      headers["Content-Type"] = type;
    }

    const text = this.text.value;
    const body = this.bytes();
    const query = { ttl: this.ttl.value || undefined };
    const response = await ask(keyPath(key), query, { method: "PUT", headers, body });
    const saved = { bytes: body, revision: Number(response.headers.get("Keva-Revision")) };
    this.base = { ...this.current, ...saved, type: headers["Content-Type"] ?? guessedType(body) };
    this.current = this.base;

    drafts.delete(this.base.key);
    // The viewer may have typed on while a slow disk stored the value.
    if (this.text.value !== text) {
      this.replaceText(this.text.value);
    }
  }
}
