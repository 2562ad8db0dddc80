// Writes files of the viewer's computer as keys.

/** @import {Action} from "../base/actions.js" */
import { act, reasonOf, UnknownOutcome } from "../base/actions.js";
import { ApiError, conditionOn, isConflict, keyPath } from "../base/api.js";
import { button, make } from "../base/dom.js";
import { counted, sizeText } from "../base/format.js";
import { write } from "../base/write.js";

/** No node accepts a larger value. It may close the connection, which would look like a lost answer. */
const VALUE_BYTES_MAX = 16 << 20;

/** A button that lets the viewer choose files. @param {string} label @param {boolean} multiple @param {(files: File[]) => void} take */
export function uploadButton(label, multiple, take) {
  const input = make("input", { type: "file", multiple, hidden: true });
  input.addEventListener("change", () => {
    const files = [...(input.files ?? [])];
    // Otherwise the same file could not be chosen again.
    input.value = "";
    if (files.length > 0) {
      take(files);
    }
  });
  return make(
    "span",
    {},
    button(label, () => input.click()),
    input,
  );
}

/**
 * Stores a file with its type.
 * @param {Action} action @param {string} key @param {File} file @param {number} revision 0 for a new key. @param {string} [ttl]
 */
export async function putFile(action, key, file, revision, ttl) {
  if (file.size > VALUE_BYTES_MAX) {
    const detail = `a value can have at most ${sizeText(VALUE_BYTES_MAX)}`;
    throw new ApiError(new Response(null, { status: 413 }), { detail });
  }
  const headers = conditionOn(revision);
  if (file.type) {
    headers["Content-Type"] = file.type;
  }
  // A retry must send the same bytes, even if the file changes.
  const body = new Uint8Array(await file.arrayBuffer());
  return write(action, keyPath(key), { ttl }, { method: "PUT", headers, body });
}

/** @param {unknown} error */
function uploadFailure(error) {
  if (error instanceof UnknownOutcome) {
    return `possibly uploaded: ${error.message}`;
  }
  return `not uploaded: ${isConflict(error) ? "the key exists; open it to replace its value" : reasonOf(error)}`;
}

/** Stores each file as a new key, and tells the result of each. @param {File[]} files @param {string} folder @param {() => void} refresh */
export function uploadNew(files, folder, refresh) {
  const others = files.length > 1 ? ` and ${counted(files.length - 1, "other file")}` : "";
  return act("uploaded", folder + files[0].name + others, async (action) => {
    const results = [];
    let uploaded = 0;
    let isStopped = false;
    for (const file of files) {
      action.progress = `The file is ${file.name}.`;
      let result = "not tried";
      try {
        if (!isStopped) {
          await putFile(action, folder + file.name, file, 0).finally(refresh);
          uploaded += 1;
          result = "uploaded";
        }
      } catch (error) {
        result = uploadFailure(error);
        // In an outage, each further file would wait as long.
        isStopped = error instanceof UnknownOutcome || (error instanceof ApiError && error.status === 503);
      }
      results.push(make("li", {}, `${file.name}: ${result}`));
    }

    if (uploaded === files.length) {
      return `Uploaded ${counted(uploaded, "file")}.`;
    }
    action.tell(
      `Uploaded ${uploaded} of ${counted(files.length, "file")}.`,
      "bad",
      make("ul", { tabindex: 0 }, ...results),
    );
    return undefined;
  });
}
