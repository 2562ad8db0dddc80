// The line of health on top of every view, and the state of the cluster and its services behind it.

/** @import {Overview} from "./overview.js" */
import { ApiError, ask, connection, messageOf } from "./api.js";
import { byId, renew } from "./dom.js";
import { counted } from "./format.js";
import { needsAttention, readOverview, serviceGrade } from "./overview.js";
import { forgetViewer, loadViewer } from "./session.js";

/**
 * @typedef {object} Member
 * @property {string} identity
 * @property {string} number
 * @property {boolean} votes
 * @property {boolean} [leads]
 * @property {"voter" | "joining" | "copy" | "lost"} state
 * @property {string} address
 * @property {number} user_port
 * @property {boolean} connected
 * @property {string | null} version
 * @property {{role: string | null, behind: number | null, disk_full: boolean | null, reaches: string[] | null}} seen
 */
/** @typedef {{code: string, node: string | null, text: string}} Problem */
/**
 * @typedef {object} Cluster
 * @property {string} summary
 * @property {boolean} works
 * @property {number} failures_tolerated
 * @property {number} quorum
 * @property {Problem[]} problem_details
 * @property {string[]} notes
 * @property {string} node
 * @property {string | null} leader
 * @property {string | null} cluster
 * @property {string} [cluster_name]
 * @property {number} term
 * @property {number} keys
 * @property {number} level
 * @property {{versions: number, bytes: number, budget: number, oldest_written: string | null} | null} history
 * @property {Member[]} members
 */

const STATUS_TIMEOUT_MS = 5000;
const SHORT_ID_LENGTH = 6;

/** It sends the event "change" after each attempt to read the state. */
export const health = Object.assign(new EventTarget(), {
  /** The last known state. @type {Cluster | null} */
  cluster: null,
  /** The services, from the last attempt only: an old verdict proves nothing. @type {Overview | null} */
  overview: null,
  /** Since when the node does not answer. @type {Date | null} */
  lostAt: null,
  /** The node has refused the viewer's token. */
  isRefused: false,
  /** The worst problem in a few words, for the title of the browser's tab. Empty if there is none. */
  headline: "",
});

/** @param {Cluster} cluster */
function gradeOf(cluster) {
  const voters = cluster.members.filter((member) => member.votes).length;
  if (!cluster.works) {
    return "bad";
  }
  return cluster.problem_details.length > 0 || (cluster.failures_tolerated === 0 && voters > 1)
    ? "warn"
    : "good";
}

/** @param {string[]} grades */
function worstGrade(grades) {
  return ["bad", "warn"].find((grade) => grades.includes(grade)) ?? "good";
}

/** @param {Overview} overview */
function summarizeServices({ services, failure }) {
  if (failure) {
    return { grade: "warn", text: "Services unknown" };
  }

  const broken = services.filter(needsAttention);
  if (broken.length === 0) {
    const paused = services.filter(({ pause }) => pause).length;
    const working = services.length - paused;
    const parts = [
      working && `${counted(working, "service")} ok`,
      paused && `${counted(paused, "service")} paused`,
    ];
    return { grade: "good", text: parts.filter(Boolean).join(", ") };
  }
  const count = broken.reduce((sum, { problems }) => sum + Math.max(problems.length, 1), 0);
  const text = `${counted(count, "problem")} in ${counted(broken.length, "service")}`;
  return { grade: worstGrade(broken.map(serviceGrade)), text };
}

/** @param {string} clusterGrade @param {{grade: string, text: string}} services */
function headlineOf(clusterGrade, services) {
  if (health.lostAt) {
    return health.isRefused ? "Token refused" : "Node unavailable";
  }
  if (clusterGrade === "bad") {
    return "Cluster not working";
  }
  if (services.grade !== "good") {
    return services.text;
  }
  return clusterGrade === "warn" ? "Cluster warning" : "";
}

/** @param {string} grade @param {string} text Both are about the cluster. @param {Overview} overview */
function showHealth(grade, text, overview) {
  const services = summarizeServices(overview);
  // An outage explains why the services are unknown, and a narrow screen needs the space for it.
  const isExplained = grade === "bad" && overview.failure !== undefined;
  renew(byId("service-summary"), !isExplained && services.text);
  byId("service-summary").className = services.grade;
  byId("health").className = grade;
  health.headline = headlineOf(grade, services);
  byId("summary").title = text;

  // Beside a broken service, "healthy" needs its subject.
  const needsSubject = services.text !== "" && grade !== "bad";
  renew(byId("summary"), needsSubject ? `cluster ${text}` : text);
}

/** A cluster without a name goes by the beginning of its ID. @param {Cluster} cluster */
function showClusterName({ cluster, cluster_name }) {
  const shortId = cluster && `cluster ${cluster.slice(0, SHORT_ID_LENGTH)}`;
  renew(byId("cluster-name"), cluster_name ?? shortId);
  byId("cluster-name").title = cluster ? `The cluster with the ID ${cluster}` : "";
}

export async function refreshHealth() {
  try {
    const signal = AbortSignal.timeout(STATUS_TIMEOUT_MS);
    await loadViewer(signal);
    const response = await ask("/v1/cluster", {}, { signal });
    /** @type {Cluster} */
    const cluster = await response.json();
    health.cluster = cluster;
    health.lostAt = null;
    health.isRefused = false;
    const hasRecovered = connection.isCutOff && cluster.leader !== null;
    connection.isCutOff = cluster.leader === null;
    if (hasRecovered) {
      dispatchEvent(new Event("majority"));
    }
    showClusterName(cluster);
    health.overview = await readOverview();

    const [problem] = cluster.works ? cluster.problem_details : [];
    const text = problem ? `${cluster.summary}; ${problem.text}` : cluster.summary;
    showHealth(gradeOf(cluster), text, health.overview);
  } catch (error) {
    health.lostAt ??= new Date();
    health.isRefused = error instanceof ApiError && error.status === 401;
    if (health.isRefused) {
      forgetViewer();
    }
    health.overview = { services: [], failure: messageOf(error) };
    const silence = `this node has not answered since ${health.lostAt.toLocaleTimeString()}: try another node`;
    const refusal = health.isRefused
      ? "this node no longer knows your token: choose Log in"
      : messageOf(error);
    showHealth("bad", error instanceof ApiError ? refusal : silence, health.overview);
  }
  health.dispatchEvent(new Event("change"));
}

// The viewer may now see more services.
addEventListener("login", () => {
  health.overview = null;
  byId("health").classList.replace("good", "pending");
  byId("service-summary").classList.replace("good", "pending");
  refreshHealth();
});
