// What the operator should do about each problem of the cluster.

/** @import {Child} from "../base/dom.js" */
/** @import {Cluster, Problem} from "../base/health.js" */
import { code, make } from "../base/dom.js";
import { helpLink } from "../base/links.js";
import { isUp } from "./picture.js";

/** By the code of a problem. The others say it in their own text. @param {Problem} problem @returns {Child[]} */
function nextStep({ code: problem, node }) {
  const host = node ?? "the leader";
  switch (problem) {
    case "node-down":
      return [
        `Start Keva on ${host}, or repair its network. If the host is permanently lost, `,
        helpLink("cluster", "replace-a-host", "replace it"),
        ".",
      ];
    case "connection-refused":
      return [
        `Read the log of ${host}, and check that it has `,
        helpLink("cluster", "", "the same secret"),
        " as this node.",
      ];
    case "link-down":
      return ["Check the firewalls and the routes between the two hosts. Each node must reach all others."];
    case "node-silent":
    case "disk-hangs":
      return [`Check the disk, the load and the network of ${host}. If it is frozen, restart it.`];
    case "node-behind":
    case "no-vote-yet":
      return [`Wait: ${host} catches up by itself. If that lasts, read its log.`];
    case "cannot-join":
      return [
        `Read the log of ${host}, and see `,
        helpLink("cluster", "add-hosts", "how to add a host"),
        ".",
      ];
    case "disk-full":
    case "leader-disk-full":
      return [
        `Free space on the disk of ${host}, or delete keys. It continues by itself: see `,
        helpLink("recovery", "full-disk", "recovery"),
        ".",
      ];
    case "files-lost":
      return [
        "Take a backup before you stop any node: see ",
        helpLink("recovery", "deleted-files", "recovery"),
        ".",
      ];
    case "runs-twice":
      return [
        `Stop the clone before you restart ${host}: see `,
        helpLink("recovery", "cloned-host", "recovery"),
        ".",
      ];
    case "directory-replaced":
      return [
        `Take a backup before you stop ${host}: see `,
        helpLink("cluster", "move-the-working-directory", "cluster"),
        ".",
      ];
    case "writes-lost":
      return ["Start all nodes: see ", helpLink("recovery", "lost-end-of-the-log", "recovery"), "."];
    case "out-of-memory":
      return [
        "Find large folders under ",
        make("a", { href: "#/keys" }, "Keys"),
        ", or see ",
        helpLink("limits", "memory", "memory"),
        ".",
      ];
    case "certificate-unusable":
      return [
        `Repair the files before you restart ${host}: see `,
        helpLink("security", "your-own-certificate", "certificates"),
        ".",
      ];
    case "certificate-invalid":
      return [
        `Renew the certificate of ${host}, or correct its clock: see `,
        helpLink("security", "tls-certificates-for-https", "certificates"),
        ".",
      ];
    default:
      return [
        "See ",
        helpLink("recovery", "two-clusters-after-a-recovery", "two clusters after a recovery"),
        ".",
      ];
  }
}

/** As in "host2 or host3", and "2 of host2, host3, host4". @param {number} needed @param {string[]} names */
function choiceOf(needed, names) {
  return needed === 1 ? names.join(" or ") : `${needed} of ${names.join(", ")}`;
}

/** @param {Cluster} cluster */
function outageCard(cluster) {
  const voters = cluster.members.filter((member) => member.votes);
  const missing = voters.filter((member) => !isUp(member, cluster)).map((member) => member.identity);
  if (cluster.leader !== null || cluster.cluster === null) {
    return null;
  }
  if (voters.length - missing.length >= cluster.quorum) {
    const advice =
      "An election takes seconds. If this lasts, a node may be frozen although its links are up: check each host.";
    return make(
      "section",
      { class: "card bad" },
      make("h2", {}, "The nodes have no leader"),
      make("p", {}, advice),
    );
  }

  const needed = cluster.quorum - (voters.length - missing.length);
  return make(
    "section",
    { class: "card bad", "data-id": "recovery" },
    make("h2", {}, "This node reaches no majority"),
    make(
      "p",
      {},
      `It needs ${cluster.quorum} of ${voters.length} voters. Start ${choiceOf(needed, missing)}, or repair the network: the cluster then continues by itself. Other nodes may still have a majority, so check them first.`,
    ),
    make(
      "p",
      {},
      "Only if more than half of the voters are permanently lost, ",
      helpLink("recovery", "", "make a new cluster from the remaining data"),
      ".",
    ),
  );
}

/** @param {Cluster} cluster @returns {Child[]} */
export function problemCards(cluster) {
  const cards = cluster.problem_details.map((problem) => {
    const identity = `${problem.code} ${problem.node}`;
    return make(
      "section",
      { class: "card warn", "data-id": identity },
      make("h2", {}, problem.text),
      make("p", {}, ...nextStep(problem)),
    );
  });
  const notes = cluster.notes.map((note) => {
    // A command stands between backticks.
    const parts = note.split("`").map((part, position) => (position % 2 === 1 ? code(part) : part));
    return make("p", { class: "card note" }, ...parts, ".");
  });
  return [outageCard(cluster), ...cards, ...notes];
}
