// The keys of Terraform and Patroni, which those tools may be using.

import { keyPages } from "../base/api.js";
import { byId } from "../base/dom.js";
import { mayRead, readableParts } from "../base/session.js";

const { terraformPrefix = "", patroniPrefix = "" } = byId("view").dataset;
/** A key of this form with a time to live shows that Patroni runs in the directory before it. */
const PATRONI_MEMBER = /^(.*\/)members\/[^/]+$/s;

/** The locks of Terraform never expire. @param {AbortSignal} signal */
export async function* terraformLocks(signal) {
  for (const prefix of readableParts(terraformPrefix)) {
    for await (const page of keyPages({ prefix, contains: "/lock", preview: "" }, signal)) {
      yield* page.keys.filter(({ key, ttl }) => key.endsWith("/lock") && ttl === undefined);
    }
  }
}

async function patroniDirectories() {
  const directories = [];
  for (const prefix of readableParts(patroniPrefix)) {
    for await (const page of keyPages({ prefix, contains: "members/", has_ttl: "" }, null)) {
      directories.push(...page.keys.flatMap(({ key }) => PATRONI_MEMBER.exec(key)?.[1] ?? []));
    }
  }
  return directories;
}

/** If so, the console leaves an undo to `keva undo`, which also checks Terraform's lock. @param {string[]} keys */
export async function mayBeUsedByTool(keys) {
  if (keys.some((key) => key.startsWith(terraformPrefix))) {
    return true;
  }
  const candidates = keys.filter((key) => key.startsWith(patroniPrefix));
  if (candidates.length === 0) {
    return false;
  }

  const directories = await patroniDirectories();
  return candidates.some((key) => {
    const topDirectory = key.slice(0, key.indexOf("/", patroniPrefix.length) + 1);
    const seesMembers = topDirectory === "" || mayRead(topDirectory);
    return !seesMembers || directories.some((directory) => key.startsWith(directory));
  });
}
