// The editor of a value. It saves only over the revision that the edit began with, and otherwise shows the conflict.
// What the viewer has not touched stays as the cluster has it.

import { conditionOn, isConflict, keyPath } from "../base/api.js";
import { button, field, focusHeading, make, nameInput, renew } from "../base/dom.js";
import { durationText } from "../base/format.js";
import { clearSuccess, confirmAction, tell } from "../base/notices.js";
import { mayWrite } from "../base/session.js";
import { act, write } from "../base/write.js";
import { diffView } from "../history/diff.js";
import { indented, jsonProblem, lineEndOf, textOf } from "./value.js";

/**
 * @typedef {object} Item A key as it was read.
 * @property {string} key
 * @property {number} revision 0 if it does not exist.
 * @property {Uint8Array<ArrayBuffer>} bytes
 * @property {string | null} type The one that the writer gave, or else the node's guess.
 * @property {string | null} storedType The one that the writer gave.
 * @property {number | null} ttl
 * @property {string | null} writer
 * @property {string | null} written
 */

/** @typedef {{base: Item, name: string, text: string, ttl: string | null}} Draft `ttl` is `null` unless it was typed. */

/** Longer text is shown in part, and cannot be edited here. */
export const TEXT_BYTES_MAX = 1 << 20;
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

/** @param {string} key @returns {Item} */
export function missingItem(key) {
  const unknown = { type: null, storedType: null, ttl: null, writer: null, written: null };
  return { key, revision: 0, bytes: new Uint8Array(), ...unknown };
}

/** Whether the viewer may change the key in a text field, which would damage other values. @param {Item} item */
export function isEditable({ key, bytes }) {
  const text = bytes.length <= TEXT_BYTES_MAX ? textOf(bytes) : null;
  return mayWrite(key) && text !== null && lineEndOf(text) !== null;
}

/** The value as a text field has it. @param {Item} item */
function fieldText({ bytes }) {
  return (textOf(bytes) ?? "").replaceAll("\r\n", "\n");
}

/** A badge for a key that has a draft. @param {string} key */
export function draftBadge(key) {
  return drafts.has(key) && make("span", { class: "badge warn" }, "Unsaved");
}

/** Shows the draft of a key that can no longer be edited. @param {string} key */
export function strandedDraft(key) {
  const draft = drafts.get(key);
  if (!draft || key === "") {
    return false;
  }
  const discard = button("Discard my text", () => {
    drafts.delete(key);
    panel.remove();
    focusHeading();
  });
  const panel = make(
    "div",
    { class: "card warn conflict" },
    make("h2", {}, "Your text is not saved, and you can no longer edit this key"),
    make("pre", { tabindex: 0, role: "region", "aria-label": "Your text" }, draft.text),
    make("div", { class: "toolbar" }, discard),
  );
  return panel;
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
    this.isSaving = false;

    const title = "A name that does not end with a slash";
    this.name = nameInput({ required: true, maxlength: 1024, pattern: ".*[^\\/]", title, class: "wide" });
    this.text = make("textarea", { "aria-label": "Value", autocapitalize: "none", spellcheck: "false" });
    this.ttl = nameInput({ pattern: TTL_PATTERN, placeholder: "none", title: "As in 30s, 5m or 7d" });
    this.conflict = make("div", { role: "alert" });
    this.check = make("p", { class: "check", role: "status" });
    this.indent = button("Indent JSON", () => this.replaceText(indented(this.text.value)));
    this.unsaved = make(
      "span",
      { class: "toolbar" },
      make("span", { class: "badge warn" }, "Unsaved"),
      button("Discard", () => this.load(this.current)),
    );
    const save = make("button", { class: "primary" }, "Save");
    const tools = make(
      "div",
      { class: "toolbar" },
      save,
      this.unsaved,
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
      clearSuccess();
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
    this.text.value = fieldText(item);
    this.render();
  }

  /** @param {string} text */
  replaceText(text) {
    if (text !== this.text.value) {
      this.text.value = text;
    }

    const { base } = this;
    drafts.delete(base.key);
    const ttl = this.isTtlEdited ? this.ttl.value : null;
    if (text !== fieldText(base) || ttl !== null || base.key === "") {
      drafts.set(base.key, { base, name: this.name.value, text, ttl });
    }
    for (const key of [...drafts.keys()].slice(0, -DRAFTS_MAX)) {
      drafts.delete(key);
    }
    this.render();
  }

  /** Takes the key as it is now. An edited text is never replaced. @param {Item} item */
  follow(item) {
    this.current = item;
    const isUntouched = this.text.value === fieldText(this.base);
    // After a save with an unknown outcome, the key may have the text already.
    const isStored = item.revision > 0 && textOf(item.bytes) !== null && this.text.value === fieldText(item);
    const canFollow = !this.isEdited || isStored || (isUntouched && item.revision > 0 && isEditable(item));
    if (item.revision === this.base.revision) {
      this.base = item;
    } else if (canFollow && !this.isSaving) {
      this.base = item;
      this.replaceText(fieldText(item));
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
      this.ttl.value = ttl === null ? "" : durationText(Math.max(1, ttl));
    }

    const isJson = this.text.value !== "" && this.isMeantAsJson();
    const problem = isJson ? jsonProblem(this.text.value) : null;
    this.check.className = `check ${problem ? "bad" : "good"}`;
    renew(this.check, isJson && (problem ? `Not valid JSON: ${problem}` : "Valid JSON"));
    this.indent.hidden = !isJson || problem !== null;

    // During a save, the newer revision may be its own.
    const hasConflict = this.current.revision !== this.base.revision && !this.isSaving;
    renew(this.conflict, hasConflict && this.conflictPanel());
    this.unsaved.hidden = !this.isEdited || hasConflict || this.isSaving;
  }

  /** What a save over the current key would change besides the value. */
  otherChanges() {
    const { base, current } = this;
    if (this.isTtlEdited) {
      return this.ttl.value
        ? `Its time to live would be ${this.ttl.value}.`
        : "It would have no time to live.";
    }
    if (current.revision === 0 && base.ttl !== null) {
      return "It had a time to live, and would have none. To give it one, fill in that field first.";
    }
    return null;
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
      make("p", {}, this.otherChanges()),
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
    // The second click of a double click may come after the save.
    if (!this.isEdited && this.base.revision > 0) {
      return;
    }
    act("saved", async () => {
      const agrees = await this.confirmDoubts();
      if (!agrees) {
        return;
      }

      const { key } = this;
      try {
        this.isSaving = true;
        this.render();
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
      } finally {
        this.isSaving = false;
        this.follow(this.current);
      }
      this.afterSave(key);
      return `Saved: ${key}`;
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

  /** Whether the viewer has left this editor, and has changed its draft in a later one. */
  isSuperseded() {
    const draft = drafts.get(this.base.key);
    const ttl = this.isTtlEdited ? this.ttl.value : null;
    const isOwn = draft?.name === this.name.value && draft.text === this.text.value && draft.ttl === ttl;
    return draft !== undefined && !isOwn;
  }

  /** @param {string} key @param {number} revision */
  async put(key, revision) {
    const headers = conditionOn(revision);
    // A key that was deleted meanwhile gets the type that it had.
    const { storedType } = revision ? this.current : this.base;
    if (storedType) {
      headers["Content-Type"] = storedType;
    }

    const typedTtl = this.isTtlEdited ? this.ttl.value : null;
    const body = this.bytes();
    const ttl = typedTtl === null ? "keep" : typedTtl || undefined;
    const saved = await write(keyPath(key), { ttl }, { method: "PUT", headers, body });
    if (this.isSuperseded()) {
      return;
    }

    this.base = { ...this.current, bytes: body, revision: saved.revision, storedType };
    if (this.current.revision <= saved.revision) {
      this.current = this.base;
    }

    // The viewer may have typed on while the cluster stored the value.
    this.isTtlEdited &&= this.ttl.value !== typedTtl;
    this.replaceText(this.text.value);
    if (this.base.key === "") {
      drafts.delete("");
    }
  }
}
