// The view of one key, and the form for a new one.

/** @import {Item} from "./drafts.js" */
import { act } from "../base/actions.js";
import { conditionOn, keyPath, listKey, read } from "../base/api.js";
import { button, code, emptyState, focusHeading, make, renew } from "../base/dom.js";
import { saveFile } from "../base/download.js";
import { age, durationText, sizeText } from "../base/format.js";
import { addressOf, pathHeading } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { confirmAction } from "../base/notices.js";
import { mayRead, mayWrite, viewer } from "../base/session.js";
import { explainConflict, write } from "../base/write.js";
import { folderLinks } from "../folders/forms.js";
import { readVersions, versionList } from "../history/versions.js";
import {
  Draft,
  draftEvents,
  draftOfKey,
  draftOfNewKey,
  fieldText,
  missingItem,
  TEXT_BYTES_MAX,
} from "./drafts.js";
import { Editor, LOCK_WARNING, strandedDraft } from "./editor.js";
import { putFile, uploadButton } from "./upload.js";
import { hexDump, lineEndOf, textOf } from "./value.js";

const DUMP_BYTES_MAX = 4096;
const CHANGED_MEANWHILE = "the key was changed meanwhile. Check its new value";

/** See `resumeTyping`. @type {number | null} */
let caretOfNewKey = null;

/**
 * The content type that the key's writer gave. A read of the key would guess one. If the key has changed since that read,
 * a save fails anyway.
 * @param {string} key @param {AbortSignal} signal
 */
async function readStoredType(key, signal) {
  const listed = await listKey(key, { preview: "" }, signal);
  return listed?.content_type ?? null;
}

/** A value is fetched again only if it has changed. @param {Item} known @param {AbortSignal} signal */
async function readItem(known, signal) {
  let response = await read(keyPath(known.key), {}, { method: known.revision ? "HEAD" : "GET", signal });
  const revisionOf = () => Number(/\d+/.exec(response.headers.get("ETag") ?? "0")?.[0]);
  const isKnown = known.revision > 0 && revisionOf() === known.revision;
  if (known.revision && !isKnown) {
    response = await read(keyPath(known.key), {}, { signal });
  }

  const { headers } = response;
  const writer = headers.get("Keva-Writer");
  /** @type {Item} */
  const item = {
    key: known.key,
    revision: response.status === 204 ? 0 : revisionOf(),
    bytes: isKnown ? known.bytes : new Uint8Array(await response.arrayBuffer()),
    type: headers.get("Content-Type"),
    storedType: isKnown ? known.storedType : await readStoredType(known.key, signal),
    ttl: headers.has("Keva-TTL") ? Number(headers.get("Keva-TTL")) : null,
    writer,
    written: headers.get("Keva-Written"),
  };
  return { item, revision: Number(headers.get("Keva-Revision")) };
}

/** @param {Item} item */
function factsOf({ revision, bytes, type, ttl, writer, written }) {
  if (!revision) {
    return [make("li", {}, "This key does not exist.")];
  }
  return [
    written && make("li", {}, "written ", age(written), writer && " by ", writer && make("b", {}, writer)),
    ttl !== null && make("li", {}, `expires in ${durationText(ttl)}`),
    make("li", {}, sizeText(bytes.length)),
    make("li", {}, type),
    make("li", {}, `revision ${revision}`),
  ];
}

/** @param {Item} item */
function valueView({ bytes }) {
  const text = textOf(bytes);
  const limit = text === null ? DUMP_BYTES_MAX : TEXT_BYTES_MAX;
  const shown = text === null ? hexDump(bytes.subarray(0, limit)) : text.slice(0, limit);
  const rest = bytes.length > limit ? "\n… Download the value to see the rest." : "";
  const attributes = {
    class: text === null ? "card dump" : "card",
    tabindex: 0,
    role: "region",
    "aria-label": "Value",
  };
  return make("pre", attributes, shown + rest);
}

/** Explains why a text has no editor. @param {Item} item */
function lineEndNote({ key, bytes }) {
  const text = textOf(bytes);
  const isMixed = mayWrite(key) && text !== null && lineEndOf(text) === null;
  const note = "This text has mixed line ends, which a browser would change. To replace it, upload a file.";
  return isMixed && make("p", { class: "quiet" }, note);
}

/** @param {Item} item @param {() => void} refresh */
function deleteKey({ key, revision, ttl }, refresh) {
  return act("deleted", key, async (action) => {
    const warning = ttl !== null && `${LOCK_WARNING} This cannot be undone.`;
    const agrees = await confirmAction(`Delete ${key}?`, "Delete", warning);
    if (!agrees) {
      return undefined;
    }
    const deletion = write(action, keyPath(key), {}, { method: "DELETE", headers: conditionOn(revision) });
    await explainConflict(deletion, CHANGED_MEANWHILE).finally(refresh);
    return "Deleted.";
  });
}

/** @param {Item} item @param {File} file @param {() => void} refresh */
function replaceValue({ key, revision, ttl }, file, refresh) {
  return act("replaced", key, async (action) => {
    const agrees = await confirmAction(
      `Replace the value of ${key}?`,
      "Replace",
      `It becomes ${file.name}, ${sizeText(file.size)}, with that file's content type.`,
      ttl !== null && ` ${LOCK_WARNING}`,
    );
    if (!agrees) {
      return undefined;
    }
    await explainConflict(putFile(action, key, file, revision, "keep"), CHANGED_MEANWHILE).finally(refresh);
    return "Replaced.";
  });
}

/** Why the key cannot be shown, or `null`. @param {string} key */
function obstacleTo(key) {
  if (!mayRead(key)) {
    return emptyState("You may not read this key", "Access shows your rights.");
  }
  if (key === "" || key === "." || key === "..") {
    return emptyState(
      "A browser cannot put this key into a URL",
      "Use ",
      code("keva get"),
      " and ",
      code("keva put"),
      ".",
    );
  }
  return null;
}

/** The buttons beside the name of a key. @param {Draft} draft @param {() => void} refresh */
function itemTools(draft, refresh) {
  const { key } = draft;
  // These views would take a key that ends with a slash for a folder.
  const links = key.endsWith("/") ? [] : folderLinks(key);
  const download = button("Download", () => saveFile(key.split("/").at(-1) || "value", draft.current.bytes));
  const tools = make("div", { class: "toolbar", hidden: true }, download, ...links);
  if (mayWrite(key)) {
    tools.append(
      uploadButton("Upload", false, ([file]) => replaceValue(draft.current, file, refresh)),
      button("Delete", () => deleteKey(draft.current, refresh), { class: "danger" }),
    );
  }
  return tools;
}

/** Shows the editor if the viewer can use it, and otherwise only the value. @param {HTMLElement} place @param {Editor} editor */
function showValue(place, { draft, form }) {
  const item = draft.current;
  const isEditable = mayWrite(item.key) && (draft.isEdited || fieldText(item) !== null);
  if (!isEditable) {
    form.remove();
    renew(place, item.revision > 0 && valueView(item), lineEndNote(item));
  } else if (!form.isConnected) {
    place.replaceChildren(form);
  }
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showKey(view, parameters, viewSignal) {
  const key = parameters.get("key") ?? "";
  const stranded = mayWrite(key) ? "" : strandedDraft(draftOfKey(key));
  const obstacle = obstacleTo(key);
  if (obstacle) {
    view.append(make("div", { class: "heading" }, pathHeading(key)), stranded, obstacle);
    return;
  }

  const draft = draftOfKey(key) ?? new Draft(missingItem(key));
  const editor = new Editor(draft, () => refresh(), viewSignal);
  const tools = itemTools(draft, () => refresh());
  const facts = make("ul", { class: "facts" });
  const value = make("div");
  const versions = make("section", { "aria-label": "Versions" });
  view.append(make("div", { class: "heading" }, pathHeading(key), tools), facts, stranded, value, versions);
  // A draft needs no answer from the node.
  if (draft.isEdited) {
    showValue(value, editor);
    resumeTyping(editor);
  }

  let item = missingItem(key);
  const refresh = keepCurrent(viewSignal, async (signal) => {
    const latest = await readItem(item, signal);
    // The versions come second, so that they are never older than the revision that is watched.
    const changes = mayWrite(key) ? await readVersions(key, signal) : [];
    item = latest.item;

    if (!item.revision && tools.contains(document.activeElement)) {
      focusHeading();
    }
    tools.hidden = !item.revision;
    renew(facts, ...factsOf(item));
    draft.observe(item, latest.revision);
    showValue(value, editor);
    const list = changes.length > 0 && versionList(changes, item, refresh);
    renew(versions, list && make("h2", {}, "Versions"), list);
    return { prefix: key, revision: latest.revision };
  });
  const showAfterDiscard = () => editor.form.isConnected && showValue(value, editor);
  draftEvents.addEventListener("change", showAfterDiscard, { signal: viewSignal });
}

/** Puts the caret where it was in the form New key, if the viewer was typing when that save ended. @param {Editor} editor */
function resumeTyping({ text }) {
  if (caretOfNewKey !== null) {
    text.focus();
    text.setSelectionRange(caretOfNewKey, caretOfNewKey);
  }
  caretOfNewKey = null;
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showNewKey(view, parameters, viewSignal) {
  const draft = draftOfNewKey(parameters.get("prefix") ?? "");
  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "New key")));
  if (viewer.write.length === 0) {
    view.append(strandedDraft(draft), emptyState("You may not write keys", "Access shows your rights."));
    return;
  }

  const editor = new Editor(draft, () => {}, viewSignal);
  const openSavedKey = () => {
    if (!draft.isNew) {
      const isTyping = draft.isEdited && document.activeElement === editor.text;
      caretOfNewKey = isTyping ? editor.text.selectionStart : null;
      location.replace(addressOf("key", { key: draft.key }));
    }
  };
  draftEvents.addEventListener("change", openSavedKey, { signal: viewSignal });
  view.append(editor.form);
  editor.name.focus();
}
