// The view of one key, and the form for a new one.

/** @import {Item} from "./editor.js" */
import { conditionOn, isConflict, keyPages, keyPath, read } from "../base/api.js";
import { button, code, emptyState, focusHeading, make, renew } from "../base/dom.js";
import { saveFile } from "../base/download.js";
import { age, durationText, sizeText } from "../base/format.js";
import { addressOf, pathHeading } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { confirmAction, tell } from "../base/notices.js";
import { mayRead, mayWrite } from "../base/session.js";
import { act, write } from "../base/write.js";
import { readVersions, versionList } from "../history/versions.js";
import { Editor, isEditable, LOCK_WARNING, missingItem, strandedDraft, TEXT_BYTES_MAX } from "./editor.js";
import { putFile, uploadButton } from "./upload.js";
import { hexDump, lineEndOf, textOf } from "./value.js";

const DUMP_BYTES_MAX = 4096;

/**
 * The content type that the key's writer gave. A read of the key would guess one. If the key has changed since that read,
 * a save fails anyway.
 * @param {string} key @param {AbortSignal} signal
 */
async function readStoredType(key, signal) {
  const { value: page } = await keyPages({ prefix: key, preview: "", limit: 1 }, signal).next();
  const [listed] = page.keys;
  return listed?.key === key ? (listed.content_type ?? null) : null;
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

/** Runs a write that needs the key unchanged. @param {string} key @param {string} outcome @param {Promise<unknown>} writing */
async function unlessChanged(key, outcome, writing) {
  try {
    await writing;
    return `Key ${outcome}: ${key}`;
  } catch (error) {
    if (!isConflict(error)) {
      throw error;
    }
    tell(`Not ${outcome}: the key was changed meanwhile. Check its new value.`, "bad");
  }
}

/** @param {Item} item @param {() => void} refresh */
function deleteKey({ key, revision, ttl }, refresh) {
  return act("deleted", async () => {
    const agrees = await confirmAction(
      `Delete ${key}?`,
      "Delete",
      ttl !== null && `${LOCK_WARNING} This cannot be undone.`,
    );
    if (agrees) {
      const deletion = write(keyPath(key), {}, { method: "DELETE", headers: conditionOn(revision) });
      return unlessChanged(key, "deleted", deletion.finally(refresh));
    }
  });
}

/** @param {Item} item @param {File} file @param {() => void} refresh */
function replaceValue(item, file, refresh) {
  const { key, revision, ttl } = item;
  return act("replaced", async () => {
    const question = `Replace the value of ${key}?`;
    const agrees = await confirmAction(
      question,
      "Replace",
      `It becomes ${file.name}, ${sizeText(file.size)}, with that file's content type.`,
      ttl !== null && ` ${LOCK_WARNING}`,
    );
    if (agrees) {
      return unlessChanged(key, "replaced", putFile(key, file, revision, "keep").finally(refresh));
    }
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

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showKey(view, parameters, viewSignal) {
  const key = parameters.get("key") ?? "";
  const obstacle = obstacleTo(key);
  if (obstacle) {
    view.append(make("div", { class: "heading" }, pathHeading(key)), strandedDraft(key) || "", obstacle);
    return;
  }

  let item = missingItem(key);
  /** @type {Editor | null} */
  let editor = null;
  // The editor knows of its own save before the next read does.
  const newestItem = () => editor?.current ?? item;
  const facts = make("ul", { class: "facts" });
  const stranded = make("div");
  const value = make("div");
  const versions = make("section", { "aria-label": "Versions" });

  const download = button("Download", () => saveFile(key.split("/").at(-1) || "value", newestItem().bytes));
  const upload =
    mayWrite(key) && uploadButton("Upload", false, ([file]) => replaceValue(newestItem(), file, refresh));
  const remove =
    mayWrite(key) && button("Delete", () => deleteKey(newestItem(), refresh), { class: "danger" });
  const tools = make("div", { class: "toolbar", hidden: true }, download, upload, remove);

  const showValue = () => {
    if (isEditable(item) && !editor) {
      editor = new Editor(item, refresh);
      stranded.replaceChildren();
      value.replaceChildren(editor.form);
    }
    editor?.follow(item);
    if (!isEditable(item) && !editor?.isEdited) {
      editor = null;
      if (!stranded.hasChildNodes()) {
        stranded.append(strandedDraft(key) || "");
      }
      renew(value, item.revision > 0 && valueView(item), lineEndNote(item));
    }
  };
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
    showValue();
    renew(
      versions,
      ...(changes.length > 0 ? [make("h2", {}, "Versions"), versionList(changes, item, refresh)] : []),
    );
    return { prefix: key, revision: latest.revision };
  });

  view.append(make("div", { class: "heading" }, pathHeading(key), tools), facts, stranded, value, versions);
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showNewKey(view, parameters, viewSignal) {
  const editor = new Editor(missingItem(""), (key) => {
    // A save can take minutes, and the viewer may have gone to another view.
    if (!viewSignal.aborted) {
      location.replace(addressOf("key", { key }));
    }
  });
  if (!editor.isEdited) {
    editor.name.value = parameters.get("prefix") ?? "";
  }

  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "New key")), editor.form);
  editor.name.focus();
}
