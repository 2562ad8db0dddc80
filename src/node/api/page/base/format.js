// Numbers, times and names as people read them.

import { connection } from "./api.js";
import { make } from "./dom.js";

/** @type {[string, number][]} */
const SIZE_UNITS = [
  ["GiB", 2 ** 30],
  ["MiB", 2 ** 20],
  ["KiB", 2 ** 10],
];
/** @type {[string, number][]} */
const TIME_UNITS = [
  ["d", 86400],
  ["h", 3600],
  ["m", 60],
];

/** @param {number} count @param {string} noun */
export function counted(count, noun) {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
}

/** @param {number} bytes */
export function sizeText(bytes) {
  for (const [name, unit] of SIZE_UNITS) {
    if (bytes >= unit) {
      return `${(bytes / unit).toFixed(1)} ${name}`;
    }
  }
  return `${bytes} B`;
}

/** A rough duration in the format of the node's own texts, such as `90m`. @param {number} seconds */
export function durationText(seconds, round = Math.round) {
  for (const [name, unit] of TIME_UNITS) {
    if (seconds >= 2 * unit) {
      return `${round(seconds / unit)}${name}`;
    }
  }
  return `${seconds}s`;
}

/** A duration in the largest unit that needs no fraction, such as `49h`. @param {number} seconds */
export function exactDurationText(seconds) {
  const [name, unit] = TIME_UNITS.find(([, length]) => seconds % length === 0) ?? ["s", 1];
  return `${seconds / unit}${name}`;
}

/** A duration in its two largest units, such as `2d11h`. @param {number} seconds */
export function fineDurationText(seconds) {
  const position = TIME_UNITS.findIndex(([, length]) => seconds >= length);
  if (position < 0) {
    return `${Math.max(seconds, 1)}s`;
  }
  const [name, unit] = TIME_UNITS[position];
  const [smallName, smallUnit] = TIME_UNITS[position + 1] ?? ["s", 1];
  const rounded = Math.round(seconds / smallUnit) * smallUnit;
  const rest = (rounded % unit) / smallUnit;
  const large = `${Math.floor(rounded / unit)}${name}`;
  return rest === 0 ? large : `${large}${rest}${smallName}`;
}

/** The spellings of a search: an accented letter is one character, or a letter and its accent. @param {string} search */
export function spellingsOf(search) {
  return [...new Set([search, search.normalize("NFC"), search.normalize("NFD")])];
}

/** Whether a name has the text of a search, in any case and spelling. @param {string} name @param {string} search */
export function nameContains(name, search) {
  const lowerName = name.toLowerCase();
  return spellingsOf(search.toLowerCase()).some((spelling) => lowerName.includes(spelling));
}

/** How long ago a write was, by the node's clock. @param {string | undefined} written */
export function age(written) {
  if (!written) {
    return "";
  }
  const seconds = Math.round((Date.now() + connection.clockOffsetMs - Date.parse(written)) / 1000);
  // The node rounds its ages down, and Services shows both side by side.
  const text = seconds < 2 ? "just now" : `${durationText(seconds, Math.floor)} ago`;
  return make("time", { datetime: written, title: new Date(written).toLocaleString() }, text);
}

/** The part of a key up to its last slash. @param {string} key */
export function folderOf(key) {
  return key.slice(0, key.lastIndexOf("/") + 1);
}

/** The longest prefix of all keys that ends with a slash. @param {string[]} keys */
export function commonFolder(keys) {
  let folder = folderOf(keys[0]);
  for (const key of keys) {
    while (!key.startsWith(folder)) {
      folder = folderOf(folder.slice(0, -1));
    }
  }
  return folder;
}

/** A remaining time to live, as a write takes it. @param {number | undefined} seconds */
export function ttlText(seconds) {
  return seconds === undefined ? undefined : `${Math.max(seconds, 1)}s`;
}
