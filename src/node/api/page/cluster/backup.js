// Downloads a backup. It may take long, but it must make progress, and the viewer can cancel it.

import { act, Refusal } from "../base/actions.js";
import { ANSWER_TIMEOUT_MS, ask, chunksOf } from "../base/api.js";
import { button } from "../base/dom.js";
import { saveFile } from "../base/download.js";
import { sizeText } from "../base/format.js";

/** @param {boolean} isStale @param {AbortController} download */
async function readBackup(isStale, download) {
  const giveUp = () =>
    download.abort(new Refusal(`this node has sent nothing for ${ANSWER_TIMEOUT_MS / 1000} seconds`));
  let timer = setTimeout(giveUp, ANSWER_TIMEOUT_MS);
  try {
    const query = { consistency: isStale ? "stale" : undefined };
    const response = await ask("/v1/snapshot", query, { signal: download.signal });
    // Unlike an array of bytes, a blob can be moved to the disk by the browser.
    const parts = [];
    for await (const chunk of chunksOf(response)) {
      parts.push(new Blob([chunk]));
      clearTimeout(timer);
      timer = setTimeout(giveUp, ANSWER_TIMEOUT_MS);
    }
    return new Blob(parts);
  } catch (error) {
    throw download.signal.aborted ? download.signal.reason : error;
  } finally {
    clearTimeout(timer);
  }
}

/** Saves the file only if all of it has arrived. @param {boolean} isStale */
export function downloadBackup(isStale) {
  return act("downloaded", "Backup", async (action) => {
    const download = new AbortController();
    const cancel = button("Cancel", () => download.abort(new Refusal("you have cancelled it")));
    action.tell("Downloading …", "busy", cancel);
    const content = await readBackup(isStale, download);
    const time = new Date().toISOString().slice(0, 16).replace(":", "");
    saveFile(`keva-${time}Z.backup`, content);
    return `Downloaded ${sizeText(content.size)}.`;
  });
}
