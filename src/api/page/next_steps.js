// What the operator should do about each problem of the cluster.

/** @import {Child} from "./dom.js" */
/** @import {Cluster, Problem} from "./health.js" */
import { code, make } from "./dom.js";
import { helpLink } from "./links.js";
import { isUp } from "./picture.js";

/** By the code of a problem. The others say it in their own text. @param {Problem} problem @returns {Child[]} */
function nextStep({ code: problem, node }) {
  const host = node ?? "the leader";
  switch (problem) {
    case "node-down":
      return [
        `Start Keva on ${host}, or repair its network. If the host is permanently lost, `,
        helpLink("members", "replace-a-host", "replace it"),
        ".",
      ];
    case "connection-refused":
      return [
        `Read the log of ${host}, and check that it has `,
        helpLink("security", "", "the same secret"),
        " as this node.",
      ];
    case "node-silent":
    case "disk-hangs":
      return [`Check the disk, the load and the network of ${host}. If it is frozen, restart it.`];
    case "node-behind":
    case "no-vote-yet":
      return [`Wait: ${host} catches up by itself. If that lasts, read its log.`];
    case "cannot-join":
      return [
        `Read the log of ${host}, and see `,
        helpLink("members", "add-a-host", "how to add a host"),
        ".",
      ];
    case "disk-full":
    case "leader-disk-full":
      return [
        `Free space on the disk of ${host}, or delete keys. It continues by itself: see `,
        helpLink("disks", "", "disks"),
        ".",
      ];
    case "out-of-memory":
      return [
        "Find large folders under ",
        make("a", { href: "#/keys" }, "Keys"),
        ", or see ",
        helpLink("api", "memory", "memory"),
        ".",
      ];
    case "certificate-invalid":
      return [
        `Renew the certificate of ${host}, or correct its clock: see `,
        helpLink("security", "", "security"),
        ".",
      ];
    default:
      return [
        "See ",
        helpLink("members", "two-clusters-after-a-recovery", "two clusters after a recovery"),
        ".",
      ];
  }
}

/** @param {Cluster} cluster */
function recoverySteps(cluster) {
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

  return make(
    "section",
    { class: "card bad", "data-id": "recovery" },
    make("h2", {}, "This node reaches no majority"),
    make(
      "p",
      {},
      `It needs ${cluster.quorum} of ${voters.length} voters. Start ${missing.join(" or ")}, or repair the network: the cluster then continues by itself. Other nodes may still have a majority, so check them first.`,
    ),
    make("p", {}, "Only if more than half of the voters are permanently lost:"),
    make(
      "ol",
      {},
      make("li", {}, "Stop all remaining nodes. Keep hosts that have lost their data switched off."),
      make("li", {}, "Run ", code("keva recover"), " on each remaining node. It changes nothing."),
      make(
        "li",
        {},
        "On the node with the highest term, and then the highest entry, run ",
        code("keva recover --yes"),
        ", and start it.",
      ),
      make(
        "li",
        {},
        "Empty the working directory on all other hosts, and start them with ",
        code("--join"),
        " and that host.",
      ),
    ),
    make(
      "p",
      {},
      "The last writes may be missing afterwards. Read ",
      helpLink("members", "recover-from-a-lost-majority", "the whole procedure"),
      " first.",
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
  return [recoverySteps(cluster), ...cards, ...notes];
}
