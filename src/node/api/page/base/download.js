// Saves data as a file of the viewer's computer. A plain link to the node would hide a failure.

import { make } from "./dom.js";

/** The browser needs the URL until it has begun to save the file. */
const URL_KEPT_MS = 60_000;

/** @param {string} name @param {BlobPart} content */
export function saveFile(name, content) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  make("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_KEPT_MS);
}
