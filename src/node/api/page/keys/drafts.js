// What the viewer has typed and not saved. This model decides what a save writes, and the editor only shows it.
//
// A draft stays based on the revision at which its edit began. Only a save or a discard ends it, or a key that already has
// all of it.

import { Action, Refusal, UnknownOutcome } from "../base/actions.js";
import { conditionOn, keyPath } from "../base/api.js";
import { fineDurationText } from "../base/format.js";
import { explainConflict, write } from "../base/write.js";
import { lineEndOf, textOf } from "./value.js";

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

/** Longer text is shown in part, and cannot be edited here. */
export const TEXT_BYTES_MAX = 1 << 20;
/** With this many drafts, no further edit can begin. */
export const DRAFTS_MAX = 50;

/** The drafts that are edited, oldest first. They survive a visit to another view. @type {Set<Draft>} */
export const drafts = new Set();
/** The source of the event "change" after each change of a draft. */
export const draftEvents = new EventTarget();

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

/** The value as a text field has it. `null` if a text field would damage it. @param {Item} item */
export function fieldText({ bytes }) {
  const text = bytes.length <= TEXT_BYTES_MAX ? textOf(bytes) : null;
  if (text === null || lineEndOf(text) === null) {
    return null;
  }
  return text.replaceAll("\r\n", "\n");
}

/** The edited draft of a key, if there is one. @param {string} key */
export function draftOfKey(key) {
  return [...drafts].find((draft) => !draft.isNew && draft.key === key);
}

/** The draft that New key has begun in this folder, or else an empty one. @param {string} folder */
export function draftOfNewKey(folder) {
  const begun = [...drafts].find((draft) => draft.isNew && draft.folder === folder);
  return begun ?? new Draft(missingItem(""), folder);
}

export class Draft {
  /** @param {Item} item A new key has an empty name. @param {string} folder Where the name of a new key begins. */
  constructor(item, folder = "") {
    /** The key as it was when the edit began. */
    this.base = item;
    /** The key as the cluster has it now. */
    this.current = item;
    this.folder = folder;
    this.key = item.key || folder;
    /** `null` while the viewer has not changed the value. @type {string | null} */
    this.typedText = null;
    /** `null` while the viewer has not changed the time to live. @type {string | null} */
    this.typedTtl = null;
    /** What the field of the time to live showed before its edit. */
    this.ttlBeforeEdit = "";
    this.isSaving = false;
    /** Whether a save may have replaced `current`, and no read has shown that yet. */
    this.isInDoubt = false;
    /** The revision of this draft's last save. An older read must not take that save back. */
    this.savedRevision = 0;
  }

  get isNew() {
    return this.base.key === "";
  }

  get isEdited() {
    const isNamed = this.isNew && this.key !== this.folder;
    return isNamed || this.typedText !== null || this.typedTtl !== null;
  }

  /** Whether this edit cannot begin, because there are too many drafts. */
  get isOverLimit() {
    return !drafts.has(this) && drafts.size >= DRAFTS_MAX;
  }

  /** During a save, the newer revision may be that of the save. */
  get hasConflict() {
    return this.current.revision !== this.base.revision && !this.isSaving;
  }

  /** The version whose value stays if the viewer changes only the time to live. */
  get keptVersion() {
    return this.current.revision > 0 ? this.current : this.base;
  }

  get text() {
    return this.typedText ?? fieldText(this.keptVersion) ?? "";
  }

  get ttl() {
    if (this.typedTtl !== null) {
      return this.typedTtl;
    }
    return this.current.ttl === null ? "" : fineDurationText(this.current.ttl);
  }

  /** The value that a save writes. */
  get bytes() {
    if (this.typedText === null) {
      return this.keptVersion.bytes;
    }
    const lineEnd = lineEndOf(textOf(this.base.bytes) ?? "") ?? "\n";
    return new TextEncoder().encode(this.typedText.replaceAll("\n", lineEnd));
  }

  /** The content type that a save writes. A type belongs to its value, so a typed text never gets that of another value. */
  get storedType() {
    const isOtherValue = this.typedText !== null && fieldText(this.keptVersion) !== fieldText(this.base);
    return isOtherValue ? this.base.storedType : this.keptVersion.storedType;
  }

  /** @param {string} name */
  typeName(name) {
    this.key = name;
    this.update();
  }

  /** @param {string} text */
  typeText(text) {
    this.typedText = text;
    this.update();
  }

  /** @param {string} ttl */
  typeTtl(ttl) {
    if (this.typedTtl === null) {
      this.ttlBeforeEdit = this.ttl;
    }
    this.typedTtl = ttl;
    this.update();
  }

  discard() {
    this.key = this.base.key || this.folder;
    this.typedText = null;
    this.typedTtl = null;
    this.isInDoubt = false;
    this.update();
  }

  /** Takes the key as a read has found it. @param {Item} item @param {number} readRevision The cluster's revision at that read. */
  observe(item, readRevision) {
    if (readRevision < this.savedRevision) {
      return;
    }
    const wasEdited = this.isEdited;
    if (item.revision !== this.current.revision) {
      this.isInDoubt = false;
    }
    this.current = item;
    this.update();
    // A save with an unknown outcome has turned out to be applied.
    if (wasEdited && !this.isEdited) {
      new Action("saved", this.key).settle();
    }
  }

  /** Forgets each edit that changes nothing, and tells the views. */
  update() {
    // During a save, a return to the old text is an edit of the text that is being saved.
    if (!this.isSaving && !this.isInDoubt) {
      const wasDeleted = this.current.revision === 0 && this.base.revision > 0;
      if (this.typedText === fieldText(this.current) && !wasDeleted) {
        this.typedText = null;
      }
      if (this.typedTtl === this.ttlBeforeEdit) {
        this.typedTtl = null;
      }
    }

    if (this.isEdited || this.isSaving) {
      drafts.add(this);
    } else {
      drafts.delete(this);
      this.base = this.current;
    }
    draftEvents.dispatchEvent(new Event("change"));
  }

  /** Writes the draft. What the viewer types meanwhile stays a draft. @param {Action} action @param {number} revision The one to replace. */
  async save(action, revision) {
    const { key, bytes, storedType, typedText, typedTtl } = this;
    if (this.isNew && draftOfKey(key)) {
      throw new Refusal("you have another draft of this key; save or discard that first");
    }
    const headers = conditionOn(revision);
    if (storedType) {
      headers["Content-Type"] = storedType;
    }
    const ttl = typedTtl === null ? "keep" : typedTtl || undefined;
    const conflict = revision ? "the key was changed meanwhile" : "this key exists already";

    this.isSaving = true;
    this.update();
    try {
      const writing = write(action, keyPath(key), { ttl }, { method: "PUT", headers, body: bytes });
      const answer = await explainConflict(writing, conflict);
      this.isInDoubt = false;
      this.takeSaved(
        { ...this.current, key, bytes, storedType, revision: answer.revision },
        typedText,
        typedTtl,
      );
    } catch (error) {
      if (error instanceof UnknownOutcome && this.current.revision === revision) {
        this.isInDoubt = true;
      }
      throw error;
    } finally {
      this.isSaving = false;
      this.update();
    }
  }

  /** Bases the draft on what it has saved. @param {Item} saved @param {string | null} savedText @param {string | null} savedTtl */
  takeSaved(saved, savedText, savedTtl) {
    // With another name, the form has become the draft of one more new key.
    if (this.key !== saved.key) {
      return;
    }
    if (savedTtl !== null) {
      this.ttlBeforeEdit = savedTtl;
    }
    this.savedRevision = saved.revision;
    this.base = saved;
    if (this.current.revision < saved.revision) {
      this.current = saved;
    }
    if (this.typedText === savedText) {
      this.typedText = null;
    }
  }
}
