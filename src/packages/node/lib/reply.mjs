// Transport: the result of an attempt, and what a failure says about its node.

import { parseFields, splitList } from "./encoding.mjs";
import { TRY_NEXT } from "./limits.mjs";

/** @import http from "node:http" */
/** @import { Answer } from "../keva.mjs" */
/** @import { Attempt } from "./attempt.mjs" */

const OUTCOME_UNKNOWN = [0, 500, 502, 504];
const REASON_LENGTH_MAX = 4096;

/** The result of an attempt. If the node has not answered, the status is 0. */
export class Reply {
  /** @type {Answer} */ answer = { status: 0, value: Buffer.alloc(0), revision: 0 };
  code = "";
  isInDoubt = false; // Another copy of the same request may have taken effect.

  /** @param {string} node @param {string} reason @param {http.IncomingMessage} [response] */
  constructor(node, reason, response) {
    this.node = node;
    this.reason = reason;
    this.httpStatus = response?.statusCode ?? 0;
    this.headers = response?.headers ?? {};
    this.isFromKeva = Object.keys(this.headers).some((name) => name.startsWith("keva-"));
    // The cluster's ID, and after a recovery also the one before.
    this.clusters = splitList(String(this.headers["keva-cluster"] ?? ""));
  }

  /** @param {Buffer} value @param {string | undefined} authorization */
  judge(value, authorization) {
    const status = this.httpStatus;
    const problem = status >= 400 ? parseFields(value) : {};
    if ("code" in problem && "detail" in problem && "applied" in problem) {
      this.isFromKeva = true;
      this.code = String(problem.code);
      this.reason = `${problem.detail} (${status} ${this.code})`;
    } else if (!this.isFromKeva) {
      this.reason +=
        " from a server that is not Keva; check the address, and that a proxy keeps Keva- headers";
    } else if (value.length > 0 && !isSuccess(status)) {
      this.reason += `: ${value}`; // Such as the holder of a Terraform lock.
    }
    const token = authorization?.trim().split(" ").at(-1);
    if (token) {
      this.reason = this.reason.replaceAll(token, "TOKEN");
    }
    this.reason = this.reason.slice(0, REASON_LENGTH_MAX);
    const digits = String(this.headers.etag ?? this.headers["keva-revision"]).match(/\d+/);
    const revision = Number(digits?.[0] ?? 0);
    this.answer = { status: this.isFromKeva || status >= 400 ? status : 0, value, revision };
  }

  /** What the reply says about its address. A success is "final". */
  fault() {
    const status = this.answer.status;
    if (this.code === "other-cluster") {
      return "other-cluster";
    }
    if (!this.isFromKeva || status === 421) {
      return isRefusal(status) ? "refuses" : "unavailable";
    }
    if (status === 401) {
      return "denies"; // That node does not know the token.
    }
    const isLasting = this.code === "answer-gone" || this.code === "over-quota";
    if (this.code === "taken-over" || (TRY_NEXT.includes(status) && !isLasting)) {
      return "unavailable";
    }
    return "final"; // Every node would say the same.
  }

  leavesDoubt() {
    // A proxy may have passed the request on before it failed.
    const status = this.answer.status;
    return this.isInDoubt || OUTCOME_UNKNOWN.includes(status) || (status >= 500 && !this.isFromKeva);
  }
}

/** What the failed attempts of a call have shown. */
export class Failures {
  /** @type {Map<string, Reply>} The last of each node, the newest last. */ replies = new Map();
  inARow = 0;
  deniedAt = Infinity;

  /** @param {Attempt} [inDoubt] The first that may have taken effect. */
  constructor(inDoubt) {
    this.inDoubt = inDoubt;
  }

  /** @param {Reply} reply */
  add(reply) {
    this.replies.delete(reply.node);
    this.replies.set(reply.node, reply);
  }

  /** @param {string[]} nodes */
  includeAll(nodes) {
    return nodes.every((node) => this.replies.has(node));
  }

  /** @param {string[]} nodes @param {ReturnType<Reply["fault"]>[]} faults */
  areAll(nodes, ...faults) {
    return nodes.every((node) => faults.some((fault) => fault === this.replies.get(node)?.fault()));
  }

  /** The status and the code of a call that gives up. */
  verdict() {
    const replies = [...this.replies.values()];
    const last = replies.filter((reply) => reply.fault() === "denies").at(-1) ?? replies.at(-1);
    if (last === undefined) {
      return { status: 0, code: "" };
    }
    // A lock acts on other codes, such as "other-cluster", so those count only if they end the call.
    const status = last.answer.status;
    return { status, code: [...TRY_NEXT, 401].includes(status) ? last.code : "" };
  }
}

/** @param {number} status */
export function isSuccess(status) {
  return status >= 200 && status < 300;
}

/** Whether a later retry would get the same status. @param {number} status */
export function isRefusal(status) {
  return status >= 400 && status < 500 && ![408, 429].includes(status);
}
