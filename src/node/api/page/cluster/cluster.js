// The view "Cluster": problems, nodes, the load of this node, and a backup.

/** @import {Child} from "../base/dom.js" */
/** @import {Cluster, Member} from "../base/health.js" */
import { act, Refusal } from "../base/actions.js";
import { button, make, renew, table } from "../base/dom.js";
import { age, counted, sizeText } from "../base/format.js";
import { health, refreshHealth } from "../base/health.js";
import { confirmAction } from "../base/notices.js";
import { mayRead, mayWrite } from "../base/session.js";
import { writeOnce } from "../base/write.js";
import { downloadBackup } from "./backup.js";
import { chartFigures, latestMetric } from "./charts.js";
import { problemCards } from "./next_steps.js";
import { clusterPicture, isUp, roleOf } from "./picture.js";
import { drainCards } from "./services.js";

/** @typedef {{node: string, label: string, outcome: string, question: string, details: string, send: () => Promise<string>}} Offer */

/** @type {[string, string][]} */
const MEMBER_COLUMNS = [
  ["Node", "member"],
  ["Role", "role"],
  ["Behind", "number extra"],
  ["Disk", "verb extra"],
  ["Version", "version extra"],
  ["Action", "action wide"],
];

/** @param {string} name @param {string} leader @returns {Offer} */
function transferOffer(name, leader) {
  return {
    node: name,
    label: "Make leader",
    outcome: "transferred",
    question: `Make ${name} the leader instead of ${leader}?`,
    details: `Writes pause until ${name} has taken over.`,
    send: () =>
      writeOnce("/v1/cluster/leader", { to: name }, { method: "POST" }).then(
        () => `${name} is now the leader.`,
      ),
  };
}

/** @param {Member} member @param {Cluster} cluster @returns {Offer} */
function removalOffer({ identity: name, votes }, cluster) {
  const left = cluster.members.filter((member) => member.votes).length - 1;
  const majority = `Unless a spare gets its vote, ${Math.floor(left / 2) + 1} of the ${left} remaining voters must then run.`;
  const path = `/v1/cluster/members/${encodeURIComponent(name)}`;
  return {
    node: name,
    label: "Remove",
    outcome: "removed",
    question: `Remove ${name} from the cluster?`,
    details: `${votes ? majority : "It has no vote."} To join again, ${name} must start with an empty working directory.`,
    send: () => writeOnce(path, {}, { method: "DELETE" }).then(() => `${name} was removed.`),
  };
}

/** What an administrator can do with a member now. @param {Member} member @param {Cluster} cluster */
function offerFor(member, cluster) {
  const name = member.identity;
  // A removal goes by name, so it would also remove the node that is replacing a lost one.
  const hasNamesake = cluster.members.some((other) => other !== member && other.identity === name);
  const canAct = mayWrite("") && health.lostAt === null;
  if (!canAct || cluster.leader === null || name === cluster.leader || hasNamesake) {
    return null;
  }

  const problems = cluster.problem_details.filter(({ node }) => node === name);
  if (member.votes && member.leads !== false && isUp(member, cluster) && problems.length === 0) {
    return transferOffer(name, cluster.leader);
  }
  // A node that only this node cannot reach is not dead.
  const isDead = !isUp(member, cluster) || problems.some(({ code }) => code === "node-silent");
  return isDead && name !== cluster.node ? removalOffer(member, cluster) : null;
}

/** @param {Offer} offer */
function accept(offer) {
  return act(offer.outcome, offer.node, async () => {
    const agrees = await confirmAction(offer.question, offer.label, offer.details);
    if (!agrees) {
      return;
    }

    // The question may have been open for long, and the node may be back.
    await refreshHealth();
    const { cluster } = health;
    if (!cluster?.members.some((member) => offerFor(member, cluster)?.question === offer.question)) {
      throw new Refusal("the cluster has changed meanwhile. Check its nodes");
    }
    return offer.send().finally(refreshHealth);
  });
}

/** @param {Member} member @param {Cluster} cluster */
function memberRow(member, cluster) {
  const { identity, address, user_port, seen, version } = member;
  const host = address.includes(":") ? `[${address}]` : address;
  const isThisNode = identity === cluster.node;
  const name = isThisNode
    ? make("b", {}, identity)
    : make("a", { href: `//${host}:${user_port}/#/cluster` }, identity);
  const role = roleOf(member, cluster);
  const offer = offerFor(member, cluster);
  const disk = seen.disk_full ? make("span", { class: "badge deleted" }, "full") : "has space";
  return make(
    "tr",
    { "data-id": member.number },
    make("td", { class: "member" }, name, isThisNode && make("span", { class: "quiet extra" }, " this node")),
    make("td", { class: "role" }, make("span", { class: `badge ${role}` }, role)),
    make("td", { class: "number extra" }, seen.behind === null ? "" : seen.behind.toLocaleString("en")),
    make("td", { class: "verb extra" }, seen.disk_full !== null && disk),
    make("td", { class: "quiet version extra", title: version ?? undefined }, version),
    make(
      "td",
      { class: "action wide" },
      offer && button(offer.label, () => accept(offer), { "aria-label": `${offer.label}: ${identity}` }),
    ),
  );
}

/** @param {string} title @param {Child[]} value */
function figureOf(title, ...value) {
  return make("div", {}, make("dt", {}, title), make("dd", {}, ...value));
}

/** @param {string} title @param {number | undefined} used @param {number | undefined} limit */
function gaugeOf(title, used, limit) {
  if (used === undefined || !limit) {
    return null;
  }
  const meter = make("meter", { value: used, high: 0.9 * limit, max: limit, "aria-hidden": "true" });
  return figureOf(title, `${sizeText(used)} of ${sizeText(limit)}`, meter);
}

/** @param {Cluster} cluster */
function figuresOf({ cluster, cluster_name, keys, history, node }) {
  const disk = latestMetric("keva_disk_bytes");
  const free = latestMetric("keva_disk_free_bytes") ?? 0;
  const oldest = history?.oldest_written;
  return make(
    "dl",
    { class: "card figures" },
    cluster && figureOf(cluster_name ? `ID of ${cluster_name}` : "ID of the cluster", cluster),
    figureOf("Data", `${counted(keys, "key")}, ${sizeText(latestMetric("keva_data_bytes") ?? 0)}`),
    history &&
      figureOf("History", counted(history.versions, "change"), oldest && ", from ", oldest && age(oldest)),
    gaugeOf(
      `Memory for keys on ${node}`,
      latestMetric("keva_data_memory_bytes"),
      latestMetric("keva_data_memory_limit_bytes"),
    ),
    gaugeOf(
      `Memory of ${node}`,
      latestMetric("process_resident_memory_bytes"),
      latestMetric("keva_memory_limit_bytes"),
    ),
    disk !== undefined && figureOf(`Disk of ${node}`, `${sizeText(free)} free of ${sizeText(disk)}`),
  );
}

/** @param {Cluster} cluster */
function backupButton(cluster) {
  const isStale = cluster.leader === null;
  return button(isStale ? "Download this node's copy" : "Download a backup", () => downloadBackup(isStale));
}

/** @param {HTMLElement} view @param {URLSearchParams} _parameters @param {AbortSignal} viewSignal */
export function showCluster(view, _parameters, viewSignal) {
  const tools = make("div", { class: "toolbar" });
  const content = make("div", { class: "stack" });
  const render = () => {
    const { cluster, lostAt } = health;
    if (!cluster) {
      return;
    }

    const rows = cluster.members.map((member) => memberRow(member, cluster));
    const nodes = make("div", { class: "stack" }, table(MEMBER_COLUMNS, rows), figuresOf(cluster));
    renew(tools, mayRead("") && !lostAt && backupButton(cluster));
    renew(
      content,
      lostAt &&
        make(
          "p",
          { class: "card bad", "data-id": "lost" },
          "This is the last known state. Open another node below.",
        ),
      ...problemCards(cluster),
      ...drainCards(health.overview?.services ?? []),
      make(
        "div",
        { class: "nodes", "data-id": "nodes" },
        make("div", { class: "card" }, clusterPicture(cluster)),
        nodes,
      ),
      make("h2", { "data-id": "load" }, `Load of ${cluster.node}`),
      make("div", { class: "charts", "data-id": "charts" }, ...chartFigures()),
    );
  };

  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "Cluster"), tools), content);
  health.addEventListener("change", render, { signal: viewSignal });
  render();
}
