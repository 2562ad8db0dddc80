// The keys of Terraform and Patroni, which those tools may be using.

import { keyPages } from "../base/api.js";
import { byId } from "../base/dom.js";
import { mayRead, readableParts } from "../base/session.js";

const { terraformPrefix = "", patroniPrefix = "" } = byId("view").dataset;
/** A key of this form with a time to live shows that Patroni runs in the directory before it. */
const PATRONI_MEMBER = /^(.*\/)members\/[^/]+$/s;
const PATRONI_FIELD = /"(conn_url|api_url)"\s*:/;

/** The locks of Terraform never expire. @param {AbortSignal} signal */
export async function* terraformLocks(signal) {
  for (const prefix of readableParts(terraformPrefix)) {
    for await (const page of keyPages({ prefix, contains: "/lock", preview: "" }, signal)) {
      yield* page.keys.filter(({ key, ttl }) => key.endsWith("/lock") && ttl === undefined);
    }
  }
}

/** Outside its usual folder, only the value tells a member of Patroni from a user's key. @param {{key: string, value?: string}} member */
function isOfPatroni({ key, value = "" }) {
  return key.startsWith(patroniPrefix) || PATRONI_FIELD.test(value);
}

async function patroniDirectories() {
  const directories = [];
  for (const prefix of readableParts("")) {
    for await (const page of keyPages({ prefix, contains: "members/", has_ttl: "", values: "" }, null)) {
      const members = page.keys.filter(isOfPatroni);
      directories.push(...members.flatMap(({ key }) => PATRONI_MEMBER.exec(key)?.[1] ?? []));
    }
  }
  return directories;
}

/** Whether the key is in Patroni's usual folder, and the viewer may not read its members. @param {string} key */
function hidesMembers(key) {
  const topDirectory = key.slice(0, key.indexOf("/", patroniPrefix.length) + 1);
  return key.startsWith(patroniPrefix) && topDirectory !== "" && !mayRead(topDirectory);
}

/** If so, the console leaves an undo to `keva undo`, which also checks Terraform's lock. @param {string[]} keys */
export async function mayBeUsedByTool(keys) {
  if (keys.some((key) => key.startsWith(terraformPrefix))) {
    return true;
  }
  const directories = await patroniDirectories();
  return keys.some((key) => hidesMembers(key) || directories.some((directory) => key.startsWith(directory)));
}
