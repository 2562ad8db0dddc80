// Reads the verdicts on the services that the viewer may see. Only the node judges them.

import { ask, connection, keyPages, messageOf } from "./api.js";
import { mayRead, readableParts } from "./session.js";

/**
 * @typedef {object} HostVerdict
 * @property {string} name
 * @property {string} state
 * @property {string | null} since
 * @property {{reason: string, code?: number} | null} last_end
 * @property {string} summary
 * @property {string} [rank] "drained", "preferred" or "chosen". An ordinary host has none.
 * @property {string} [drained_since] When the host was drained. Only a drained host has it.
 * @property {number} [limit_seconds] The time after which a job or a ping is late. Other services have none.
 */
/**
 * @typedef {object} Verdict
 * @property {string} name
 * @property {string | null} kind The command that reports the service. Pings have none.
 * @property {string} state
 * @property {boolean} survives
 * @property {HostVerdict[]} hosts
 * @property {{state: string, text: string}[]} problems
 * @property {{by: string, until: string}} [pause] Only a paused service has it.
 */
/**
 * @typedef {object} Overview
 * @property {Verdict[]} services
 * @property {string} [failure] Why there are no verdicts.
 */

export const SERVICES_FOLDER = "_services/";
const SERVICE_KEY = /^_services\/([\w.-]{1,64})\//;
/** A right that can cover the whole folder of a service. */
const SERVICE_RIGHT = /^_services\/(?:[\w.-]{1,64}\/?)?$/;
const NAMES_PER_REQUEST = 50;
const OVERVIEW_TIMEOUT_MS = 5000;

export function servicePrefixes() {
  return readableParts(SERVICES_FOLDER).filter((prefix) => SERVICE_RIGHT.test(prefix));
}

/** The name of the service that has this key or folder, if any. @param {string} key */
export function serviceOf(key) {
  return SERVICE_KEY.exec(key)?.[1];
}

/** Whether the operator must act. @param {Verdict} service */
export function needsAttention({ state }) {
  return state !== "ok" && state !== "paused";
}

/** @param {{state: string}} verdict Of a service, or one of its problems. */
export function serviceGrade({ state }) {
  if (state === "paused") {
    return "";
  }
  if (state === "ok") {
    return "good";
  }
  return state === "degraded" ? "warn" : "bad";
}

/** A right does not prove that its service exists, and the node calls a missing one unknown. @param {AbortSignal} signal */
async function findServiceNames(signal) {
  const names = [];
  for (const prefix of servicePrefixes()) {
    const name = serviceOf(prefix);
    if (name) {
      const { value: page } = await keyPages({ prefix, limit: 1 }, signal).next();
      if (page.keys.length > 0) {
        names.push(name);
      }
    } else {
      for await (const { folders = [] } of keyPages({ prefix, folders: "" }, signal)) {
        names.push(...folders.flatMap(({ folder }) => serviceOf(folder) ?? []));
      }
    }
  }
  return names;
}

/** @param {string[] | null} names @param {AbortSignal} signal @returns {Promise<Verdict[]>} */
async function askVerdicts(names, signal) {
  const query = { format: "json", name: names?.join(","), timeout: "2s" };
  const response = await ask("/v1/services", query, { signal });
  const { services } = await response.json();
  return services;
}

/** @param {AbortSignal} signal */
async function readableVerdicts(signal) {
  if (mayRead(SERVICES_FOLDER)) {
    return askVerdicts(null, signal);
  }

  const names = await findServiceNames(signal);
  const services = [];
  for (let first = 0; first < names.length; first += NAMES_PER_REQUEST) {
    const batch = await askVerdicts(names.slice(first, first + NAMES_PER_REQUEST), signal);
    services.push(...batch);
  }
  return services;
}

/** It never throws. @returns {Promise<Overview>} */
export async function readOverview() {
  if (connection.isCutOff) {
    return { services: [], failure: "this node reaches no majority" };
  }

  try {
    return { services: await readableVerdicts(AbortSignal.timeout(OVERVIEW_TIMEOUT_MS)) };
  } catch (error) {
    return { services: [], failure: messageOf(error) };
  }
}
