// The picture of the nodes and the links between them.

/** @import {Cluster, Member} from "../base/health.js" */
import { shape } from "../base/dom.js";

const PICTURE_WIDTH = 420;
const PICTURE_HEIGHT = 290;
const NODE_WIDTH = 116;
const NODE_HEIGHT = 50;
const NAME_LENGTH_MAX = 12;
/** With more nodes, the boxes are drawn smaller. */
const FULL_SIZE_NODES_MAX = 5;

/** Whether any node has a link to this one. @param {Member} member @param {Cluster} cluster */
export function isUp(member, cluster) {
  return member.connected || cluster.members.some(({ seen }) => seen.reaches?.includes(member.identity));
}

/** @param {Member} member @param {Cluster} cluster */
export function roleOf(member, cluster) {
  if (!isUp(member, cluster)) {
    return "down";
  }
  if (member.identity === cluster.leader) {
    return "leader";
  }
  const voter = cluster.leader !== null && member.seen.role === "follower" ? "follower" : "voter";
  const roles = { voter, joining: "joining", copy: "no vote", lost: "lost its data" };
  return roles[member.state];
}

/** @param {Member} one @param {Member} other */
function linkState(one, other) {
  const reports = [one.seen.reaches?.includes(other.identity), other.seen.reaches?.includes(one.identity)];
  if (reports.includes(false)) {
    return "broken";
  }
  return reports.includes(true) ? "working" : "unknown";
}

/** On an ellipse, with the first node on top. @param {number} position @param {number} count */
function centreOf(position, count) {
  const angle = (2 * Math.PI * position) / count - (count === 2 ? Math.PI / 2 : 0);
  const radius = count === 1 ? 0 : 1;
  // A triangle is lower than its circle, so it is stretched to the full height.
  const stretch = count === 3 ? 4 / 3 : 1;
  const across = (PICTURE_WIDTH - NODE_WIDTH) / 2 - 4;
  const down = (PICTURE_HEIGHT - NODE_HEIGHT) / 2 - 4;
  return {
    x: PICTURE_WIDTH / 2 + radius * across * Math.sin(angle),
    y: PICTURE_HEIGHT / 2 + radius * down * (stretch * (1 - Math.cos(angle)) - 1),
  };
}

/** @param {Member} member @param {number} position @param {Cluster} cluster */
function nodeBox(member, position, cluster) {
  const { identity } = member;
  const { x, y } = centreOf(position, cluster.members.length);
  const scale = cluster.members.length > FULL_SIZE_NODES_MAX ? 0.7 : 1;
  const role = roleOf(member, cluster);
  const hasProblem = cluster.problem_details.some(({ node }) => node === identity);
  const grade = role === "down" ? "bad" : hasProblem ? "warn" : "good";
  const name = identity.length > NAME_LENGTH_MAX ? `${identity.slice(0, NAME_LENGTH_MAX - 1)}…` : identity;

  return shape(
    "g",
    {
      class: `node ${grade} ${role === "leader" ? "leader" : ""}`,
      transform: `translate(${x} ${y}) scale(${scale})`,
    },
    shape("rect", {
      x: -NODE_WIDTH / 2,
      y: -NODE_HEIGHT / 2,
      width: NODE_WIDTH,
      height: NODE_HEIGHT,
      rx: 10,
    }),
    shape("text", { y: -3, class: "identity" }, name),
    shape("text", { y: 15 }, role),
  );
}

/** @param {Cluster} cluster */
export function clusterPicture(cluster) {
  const { members } = cluster;
  const lines = [];
  const faults = [];
  for (const [position, one] of members.entries()) {
    for (const [otherPosition, other] of members.slice(0, position).entries()) {
      const from = centreOf(position, members.length);
      const to = centreOf(otherPosition, members.length);
      const state = linkState(one, other);
      lines.push(shape("line", { x1: from.x, y1: from.y, x2: to.x, y2: to.y, class: state }));
      if (state !== "working") {
        faults.push(`the link between ${other.identity} and ${one.identity} is ${state}`);
      }
    }
  }

  const label = `The nodes and their links: ${faults.join(", ") || "all links work"}`;
  const boxes = members.map((member, position) => nodeBox(member, position, cluster));
  const frame = {
    viewBox: `0 0 ${PICTURE_WIDTH} ${PICTURE_HEIGHT}`,
    class: "picture",
    role: "img",
    "aria-label": label,
  };
  return shape("svg", frame, ...lines, ...boxes);
}
