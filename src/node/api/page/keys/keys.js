// The view "Keys": one folder, or the keys below it that have a text in their name.

/** @import {Folder, Listed} from "../base/api.js" */
/** @import {FolderDeletion} from "./delete_folder.js" */
import { KEYS_PATH, read } from "../base/api.js";
import { button, code, emptyState, focusHeading, make, nameInput, renew, table } from "../base/dom.js";
import { age, counted, durationText, folderOf, sizeText } from "../base/format.js";
import { addressOf, keyLink, pathHeading } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { rowsWanted, wantMoreRows } from "../base/position.js";
import { mayWrite, readableParts, viewer } from "../base/session.js";
import { folderLinks } from "../folders/forms.js";
import { deletedFolder, deleteFolder, mayDeleteFolder } from "./delete_folder.js";
import { draftBadge, draftList } from "./editor.js";
import { previewCell } from "./previews.js";
import { searchPages } from "./search.js";
import { uploadButton, uploadNew } from "./upload.js";

/** @typedef {{folders: Folder[], keys: Listed[], hasMore: boolean, revision: number}} Found */

/** "Show more" adds as many. */
const KEY_ROWS = 200;
/** @type {[string, string][]} */
const KEY_COLUMNS = [
  ["Name", "name"],
  ["Value", "value"],
  ["Size", "number extra"],
  ["TTL", "number extra"],
  ["Writer", "who extra"],
  ["Changed", "when"],
];

/** @param {string} prefix @param {string} search @param {number} rowsMax @param {AbortSignal} signal */
async function findKeys(prefix, search, rowsMax, signal) {
  /** @type {Found} */
  const found = { folders: [], keys: [], hasMore: false, revision: 0 };
  for (const part of readableParts(prefix)) {
    if (part !== prefix && !search) {
      const response = await read(KEYS_PATH, { prefix: part, count: "" }, { signal });
      found.folders.push({ folder: part, count: Number(await response.text()) });
      continue;
    }

    const query = { prefix: part, preview: "", limit: KEY_ROWS, folders: search ? undefined : "" };
    for await (const page of searchPages(query, search, signal)) {
      found.revision ||= page.revision;
      found.folders.push(...(page.folders ?? []));
      found.keys.push(...page.keys);
      if (page.next !== null && found.folders.length + found.keys.length >= rowsMax) {
        return { ...found, hasMore: true };
      }
    }
  }
  return found;
}

/** @param {Folder} folder @param {string} base */
function folderRow({ folder, count }, base) {
  const link = make(
    "a",
    { href: addressOf("keys", { prefix: folder }), class: "folder" },
    folder.slice(base.length),
  );
  const keys = make("td", { class: "quiet" }, counted(count, "key"));
  const others = KEY_COLUMNS.slice(2).map(([, kind]) => make("td", { class: kind }));
  return make("tr", { "data-id": `folder ${folder}` }, make("td", { class: "name" }, link), keys, ...others);
}

/** @param {Listed} listed @param {string} base @param {() => void} refresh */
function keyRow(listed, base, refresh) {
  const { key, size, ttl, writer, written } = listed;
  return make(
    "tr",
    { "data-id": `key ${key}` },
    make("td", { class: "name" }, keyLink(key, key.slice(base.length) || key), draftBadge(key)),
    previewCell(listed, refresh),
    make("td", { class: "number extra" }, sizeText(size)),
    make("td", { class: "number extra" }, ttl !== undefined && durationText(ttl)),
    make("td", { class: "who extra" }, writer),
    make("td", { class: "when" }, age(written)),
  );
}

/** @param {string} prefix @param {string} search */
function noKeys(prefix, search) {
  if (readableParts(prefix).length === 0) {
    const advice =
      viewer.name === null ? "Log in with a token to see them." : "Access shows what your token allows.";
    return emptyState("You may not read these keys", advice);
  }
  if (search) {
    return emptyState(
      "No key matches",
      "No name ",
      prefix && "in this folder ",
      "contains ",
      code(search),
      ".",
    );
  }
  if (!mayWrite(prefix)) {
    return emptyState("No keys here", "They appear as soon as a client writes them.");
  }
  const command = code(`keva put ${prefix}greeting hello`);
  return emptyState("No keys here yet", "Choose New key, upload a file, or run ", command, ".");
}

/** A viewer who may read only one folder begins there. */
function homeFolder() {
  const parts = readableParts("");
  return parts.length === 1 && parts[0].endsWith("/") ? parts[0] : "";
}

/** @param {string} prefix @param {HTMLElement} search @param {HTMLElement} remove @param {() => void} refresh */
function keyTools(prefix, search, remove, refresh) {
  const base = folderOf(prefix);
  const writable = mayWrite(prefix) ? prefix : viewer.write.find((part) => part.startsWith(prefix));
  const create = make(
    "a",
    { href: addressOf("new", { prefix: writable }), class: "button primary" },
    "New key",
  );
  const upload = mayWrite(base) && uploadButton("Upload", true, (files) => uploadNew(files, base, refresh));
  const canSearch = readableParts(prefix).length > 0;
  return make(
    "div",
    { class: "toolbar" },
    canSearch && search,
    upload,
    ...(prefix.endsWith("/") ? folderLinks(prefix) : []),
    remove,
    writable !== undefined && create,
  );
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showKeys(view, parameters, viewSignal) {
  const prefix = parameters.get("prefix") ?? homeFolder();
  const base = folderOf(prefix);
  const label = prefix ? "Search names in this folder" : "Search names";
  const search = nameInput({
    type: "search",
    "aria-label": label,
    placeholder: "Search names",
    maxlength: 256,
  });
  search.value = parameters.get("search") ?? "";
  const list = make("div");
  /** @type {FolderDeletion | null} */
  let deletion = null;

  const onDeleted = (/** @type {FolderDeletion} */ done) => {
    deletion = done;
    focusHeading();
    refresh();
  };
  const remove = button("Delete folder", () => deleteFolder(prefix, onDeleted), {
    class: "danger",
    hidden: true,
  });
  const showMore = () => {
    wantMoreRows(KEY_ROWS);
    refresh();
  };
  const refresh = keepCurrent(viewSignal, async (signal) => {
    const rowsMax = rowsWanted(KEY_ROWS);
    const { folders, keys, hasMore, revision } = await findKeys(prefix, search.value, rowsMax, signal);
    const rows = [
      ...folders.map((folder) => folderRow(folder, base)),
      ...keys.map((key) => keyRow(key, base, refresh)),
    ];
    const more = hasMore && button("Show more", showMore, { class: "more" });
    // Beside the results of a search, the button would seem to delete only those.
    remove.hidden = !mayDeleteFolder(prefix) || rows.length === 0 || search.value !== "";
    if (rows.length > 0) {
      deletion = null;
      renew(list, table(KEY_COLUMNS, rows), more);
    } else {
      renew(list, deletion ? deletedFolder(prefix, deletion, refresh) : noKeys(prefix, search.value), more);
    }
    return { prefix, revision };
  });
  search.addEventListener("input", () => {
    history.replaceState(null, "", addressOf("keys", { prefix, search: search.value || undefined }));
    refresh();
  });

  const tools = keyTools(prefix, search, remove, refresh);
  view.append(make("div", { class: "heading" }, pathHeading(prefix), tools), draftList(viewSignal), list);
}
