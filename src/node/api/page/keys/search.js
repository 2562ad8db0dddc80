// Finds keys by a part of their name. The node ignores case, but compares accented letters as they are spelled.

/** @import {Query} from "../base/api.js" */
import { keyPages } from "../base/api.js";
import { spellingsOf } from "../base/format.js";

/** The pages of a listing for each spelling of `search`, with no key twice. @param {Query} query @param {string} search @param {AbortSignal} signal */
export async function* searchPages(query, search, signal) {
  const seen = new Set();
  for (const spelling of spellingsOf(search)) {
    for await (const page of keyPages({ ...query, contains: spelling || undefined }, signal)) {
      const keys = page.keys.filter(({ key }) => !seen.has(key));
      for (const { key } of keys) {
        seen.add(key);
      }
      yield { ...page, keys };
    }
  }
}
