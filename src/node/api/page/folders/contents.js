// Reads a folder or a key for a rename, a copy or a comparison, and tells its settings from the keys of running processes.

/** @import {EncodedValue, Listed} from "../base/api.js" */
import { Refusal } from "../base/actions.js";
import { ask, CONDITION_KEYS_MAX, chunksOf, KEYS_PATH, keyPages, listKey, pages } from "../base/api.js";
import { folderOf, sizeText } from "../base/format.js";
import { serviceOf } from "../base/overview.js";
import { HELD_VALUE, MARK_TYPE_START, ROLLOUT_KEY } from "../base/own_keys.js";
import { mayRead } from "../base/session.js";

/** @typedef {Listed & EncodedValue} Stored */
/** @typedef {{name: string, revision: number, keys: Stored[]}} Contents The keys of a folder, or one key, at one revision. */

const FOLDER_BYTES_MAX = 32 << 20;
const RUN_VALUE_START = "once ";

export class FolderTooLarge extends Refusal {}

/** @param {string} name */
export function isFolderName(name) {
  return name.endsWith("/");
}

/** @param {Listed} listed */
function refuseMark({ key, content_type }) {
  if (isFolderName(key) && content_type?.startsWith(MARK_TYPE_START)) {
    throw new Refusal(`${key} is in the middle of a large change; try again when that has ended`);
  }
}

/** Throws if a folder that contains this name is half changed. @param {string} name */
async function refuseMarksAbove(name) {
  for (let folder = folderOf(name.slice(0, -1)); folder !== ""; folder = folderOf(folder.slice(0, -1))) {
    const listed = mayRead(folder) && (await listKey(folder, { preview: "" }, null));
    if (listed) {
      refuseMark(listed);
    }
  }
}

/**
 * All keys at one revision, which pages would not give.
 * @param {string} prefix @param {string} command @param {AbortSignal | null} signal
 */
async function streamFolder(prefix, command, signal) {
  const limits = `${CONDITION_KEYS_MAX.toLocaleString("en")} keys and ${sizeText(FOLDER_BYTES_MAX)}`;
  const tooLarge = new FolderTooLarge(`the console reads at most ${limits} of ${prefix}; run ${command}`);
  const response = await ask(KEYS_PATH, { prefix, values: "", limit: "all" }, { signal });
  const chunks = [];
  let bytes = 0;
  for await (const chunk of chunksOf(response)) {
    chunks.push(chunk);
    bytes += chunk.length;
    if (bytes > FOLDER_BYTES_MAX) {
      throw tooLarge;
    }
  }

  const text = await new Blob(chunks).text();
  const lines = text.split("\n").slice(0, -1);
  const keys = lines.map((line) => JSON.parse(line));
  const end = keys.pop();
  if (end?.count !== keys.length) {
    throw new Refusal(`the listing of ${prefix} ended early; try again`);
  }
  if (keys.length > CONDITION_KEYS_MAX) {
    throw tooLarge;
  }
  return { revision: end.revision, keys };
}

/** @param {string} key */
async function readOneKey(key) {
  const response = await ask(KEYS_PATH, { prefix: key, values: "", limit: 1 });
  /** @type {{revision: number, keys: Stored[]}} */
  const page = await response.json();
  return { revision: page.revision, keys: page.keys.filter((stored) => stored.key === key) };
}

/**
 * Never reads a node's own copy, which may be out of date.
 * @param {string} name A folder or a key. @param {string} command What to run for a folder that is too large.
 * @param {AbortSignal | null} signal @returns {Promise<Contents>}
 */
export async function readContents(name, command, signal = null) {
  await refuseMarksAbove(name);
  const { revision, keys } = isFolderName(name)
    ? await streamFolder(name, command, signal)
    : await readOneKey(name);
  keys.forEach(refuseMark);
  await refuseMarksAbove(name);
  return { name, revision, keys };
}

/** Whether a key is data of a user, and no lock, report or note of a job. @param {Stored} stored */
export function isSetting({ key, value = "", size, ttl }) {
  if (isFolderName(key) && size === 0) {
    return false;
  }
  if (value.startsWith(RUN_VALUE_START) && HELD_VALUE.test(value.slice(RUN_VALUE_START.length))) {
    return false;
  }
  if (HELD_VALUE.test(value)) {
    return ttl === undefined && !key.endsWith(".running") && !key.includes(".mounted/");
  }
  return ttl === undefined || (serviceOf(key) === undefined && !ROLLOUT_KEY.test(key));
}

/** The settings by their names below the folder. @param {Contents} contents */
export function settingsByName({ name, keys }) {
  return new Map(keys.filter(isSetting).map((stored) => [stored.key.slice(name.length), stored]));
}

/** The keys that a client holds: they name its process, or others wait for them. @param {Contents} contents */
export async function heldKeys({ name, keys }) {
  const queues = new Set();
  const prefix = mayRead(folderOf(name)) ? folderOf(name) : name;
  /** @type {AsyncGenerator<{lines: {line: string}[], next: string | null}>} */
  const queuePages = pages(KEYS_PATH, { prefix, waiters: "" }, null);
  for await (const page of queuePages) {
    for (const { line } of page.lines) {
      queues.add(line);
    }
  }

  const held = keys.filter(({ key, value = "", ttl }) => {
    const isAwaited = queues.has(key) || queues.has(folderOf(key));
    return isAwaited || (ttl !== undefined && HELD_VALUE.test(value));
  });
  return held.map(({ key }) => key);
}

/** The keys whose time to live a client has renewed. @param {Contents} contents */
export async function renewedKeys({ name, keys }) {
  if (keys.every(({ ttl }) => ttl === undefined)) {
    return [];
  }
  const renewed = [];
  for await (const page of keyPages({ prefix: name, has_ttl: "", preview: "" }, null)) {
    renewed.push(...page.keys.filter((listed) => listed.renewed).map(({ key }) => key));
  }
  return renewed;
}
