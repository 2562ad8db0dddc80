// Selects changes by key, writer and time, as `keva history --writer --since` does.

/** @import {Change} from "../base/api.js" */
import { connection } from "../base/api.js";
import { nameContains } from "../base/format.js";
import { SERVICES_FOLDER, serviceOf } from "../base/overview.js";
import { ROLLOUT_FOLDER } from "../base/own_keys.js";
import { isRolloutStop } from "./undo.js";

/** @typedef {{search: string, writer: string, sinceMs: number | null}} ChangeFilter An empty text selects all. */

/** @type {Record<string, number>} */
const UNIT_MS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const HOW_LONG_AGO = /^(\d+(\.\d+)? *(ms|s|m|h|d) *)+$/;
const DURATION_PART = /([\d.]+) *([a-z]+)/g;
const TIME_WITH_ZONE = /^(\d{4}-\d\d-\d\d)[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)$/i;

/** Milliseconds since 1970, by the node's clock. */
export function nodeTimeMs() {
  return Date.now() + connection.clockOffsetMs;
}

/** The start of the second that a text names. `NaN` if it is no time. @param {string} text */
export function parseSince(text) {
  const timeMs = HOW_LONG_AGO.test(text) ? nodeTimeMs() - durationMs(text) : parseTimeWithZone(text);
  return Math.floor(timeMs / 1000) * 1000;
}

/** The sum of the parts of a duration such as "1h30m". @param {string} text */
function durationMs(text) {
  let sum = 0;
  for (const [, number, unit] of text.matchAll(DURATION_PART)) {
    sum += Number(number) * UNIT_MS[unit];
  }
  return sum;
}

/** `Date.parse` alone accepts far more, such as "10" and the 30th of February. @param {string} text */
function parseTimeWithZone(text) {
  const [, day] = TIME_WITH_ZONE.exec(text) ?? [];
  const isRealDay = day !== undefined && new Date(day).toJSON()?.startsWith(day);
  return isRealDay ? Date.parse(text.toUpperCase().replace(" ", "T")) : Number.NaN;
}

/** A change without a time counts as older. @param {Change} change @param {ChangeFilter} filter */
export function isRecent({ written }, { sinceMs }) {
  return sinceMs === null || Date.parse(written ?? "") >= sinceMs;
}

/**
 * The folder of a routine change, which hosts make all day, or "" for any other change. The deletion of a service's key is
 * not routine: an operator has retired a host.
 * @param {Change} change
 */
export function routineFolderOf({ key, event }) {
  if (isRolloutStop(key)) {
    return ROLLOUT_FOLDER;
  }
  return event === "put" && serviceOf(key) ? SERVICES_FOLDER : "";
}

/** Whether the list shows a change. Routine changes need a search for their folder. @param {Change} change @param {ChangeFilter} filter */
export function isSelected(change, filter) {
  return matchesFilter(change, filter) && filter.search.toLowerCase().startsWith(routineFolderOf(change));
}

/** @param {Change} change @param {ChangeFilter} filter */
export function matchesFilter(change, filter) {
  if (filter.writer && change.writer !== filter.writer) {
    return false;
  }
  return isRecent(change, filter) && nameContains(change.key, filter.search);
}
