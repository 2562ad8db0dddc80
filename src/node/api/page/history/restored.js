// Tells the keys that already have their earlier value, as after an interrupted undo, from those that have another.

/** @import {EncodedValue, OldValue} from "../base/api.js" */
import { keyPages } from "../base/api.js";
import { commonFolder } from "../base/format.js";
import { readableParts } from "../base/session.js";
import { hasSameValue } from "../keys/value.js";

/** A text that JavaScript sorts as the node sorts the key. They differ for surrogates. @param {string} key */
function inListingOrder(key) {
  return key.replace(/[\u{10000}-\u{10ffff}]/gu, (character) => `\uffff${character}`);
}

/** Reads the values of some keys. Each page begins at the first of them that is still unread. @param {string} prefix @param {string[]} keys */
async function readValues(prefix, keys) {
  /** @type {Map<string, EncodedValue>} */
  const values = new Map();
  const wanted = new Set(keys);
  const sorted = [...keys].sort((one, other) => (inListingOrder(one) < inListingOrder(other) ? -1 : 1));
  let readUpTo = "";
  for (const start of sorted) {
    if (inListingOrder(start) <= readUpTo) {
      continue;
    }
    const { value: page } = await keyPages({ prefix, start, values: "" }, null).next();
    for (const listed of page.keys) {
      if (wanted.has(listed.key)) {
        values.set(listed.key, listed);
      }
    }
    if (page.next === null) {
      break;
    }
    readUpTo = inListingOrder(page.next);
  }
  return values;
}

/** @param {[string, OldValue | undefined][]} earlier Each key with its earlier value, or `undefined` if it did not exist. */
export async function countRestored(earlier) {
  if (earlier.length === 0) {
    return 0;
  }
  const keys = earlier.map(([key]) => key);
  let count = 0;
  for (const prefix of readableParts(keys.length === 1 ? keys[0] : commonFolder(keys))) {
    const part = earlier.filter(([key]) => key.startsWith(prefix));
    const names = part.map(([key]) => key);
    const values = await readValues(prefix, names);
    count += part.filter(([key, old]) => hasSameValue(values.get(key), old)).length;
  }
  return count;
}
