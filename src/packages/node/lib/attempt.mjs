// Transport: one request to one node.

import { urlToHttpOptions } from "node:url";
import { now } from "./clock.mjs";
import { parseFields } from "./encoding.mjs";
import { SILENCE_MS } from "./limits.mjs";
import { Reply } from "./reply.mjs";
import { PLAIN_AGENT } from "./shared.mjs";
import { Pieces, Transfer } from "./transfer.mjs";

/** @import { Call } from "./call.mjs" */
/** @import { Session } from "./session.mjs" */

/** One request to one node. */
export class Attempt {
  /**
   * It is "sent" from its first byte on. It is "withdrawn" if it was aborted before that.
   * @type {"connecting" | "withdrawn" | "sent" | "receiving" | "aborted"}
   */
  stage = "connecting";
  /** @type {Transfer | undefined} */ transfer;
  beganAt = now();
  onConnected = () => {};

  /**
   * @param {Session} session @param {string} node @param {Call} call
   * @param {Record<string, string>} headers @param {number} silenceMs
   */
  constructor(session, node, call, headers, silenceMs) {
    this.session = session;
    this.node = node;
    this.call = call;
    this.headers = headers;
    this.silenceMs = silenceMs;
    this.reply = new Reply(node, "no answer");
  }

  wasSent() {
    return this.stage !== "connecting" && this.stage !== "withdrawn";
  }

  progressAt() {
    return this.transfer?.progressAt ?? -Infinity;
  }

  /** Sends the request. Throws for a wrong argument, but the returned promise never rejects. */
  start() {
    let url;
    try {
      url = new URL(this.node);
    } catch {
      this.reply.reason = "the address is malformed";
      return Promise.resolve();
    }
    const { protocol, hostname, port } = urlToHttpOptions(url);
    const { method, path, query } = this.call;
    const target = `${path}?${new URLSearchParams(/** @type {Record<string, string>} */ (query))}`;
    const agent = protocol === "https:" ? this.session.shared.tlsAgent : PLAIN_AGENT;
    const address = { protocol, hostname, port, agent, ca: this.session.keva.ca };
    return this.run(this.connect({ ...address, method, path: target, headers: this.headers }));
  }

  /** @param {Transfer["options"]} options */
  connect(options) {
    const transfer = new Transfer(options, this.call.isBackground);
    this.transfer = transfer;
    transfer.expectWithin(Math.min(this.silenceMs, SILENCE_MS));
    transfer.whenConnected(() => {
      if (this.stage === "connecting") {
        this.stage = "sent";
        this.onConnected();
      }
      if (this.stage === "sent") {
        transfer.send(this.call.body, this.silenceMs);
      }
    });
    return transfer;
  }

  /** @param {Transfer} transfer */
  async run(transfer) {
    try {
      this.reply = await this.receive(transfer);
      transfer.finish();
      return;
    } catch (error) {
      this.reply = new Reply(this.node, String(error instanceof AggregateError ? error.errors : error));
      transfer.abort();
    }
    if (this.stage === "sent" && transfer.request.reusedSocket) {
      // The node may have closed the connection a moment before. Or it has failed with the request.
      transfer.closeIdleConnections();
      if (!transfer.hasTimedOut && now() < this.beganAt + SILENCE_MS) {
        await this.run(this.connect(transfer.options));
        this.reply.isInDoubt = true;
      }
    }
  }

  /** @param {Transfer} transfer */
  async receive(transfer) {
    const response = await transfer.response;
    const reply = new Reply(this.node, `status ${response.statusCode}`, response);
    const status = reply.httpStatus;
    if (reply.isFromKeva && this.stage === "sent") {
      this.stage = "receiving";
    }
    const staysOpen = this.call.streams && reply.isFromKeva && status === 200;
    const body = staysOpen ? Buffer.alloc(0) : await transfer.readBody({ isProgress: reply.isFromKeva });
    reply.judge(body, this.headers.Authorization);
    return reply;
  }

  /** The complete events of a stream, until it ends or is silent. @param {number} silenceMs */
  async *lines(silenceMs) {
    const line = new Pieces();
    try {
      for await (let rest of this.transfer?.chunks(silenceMs) ?? []) {
        while (rest.includes("\n")) {
          const end = rest.indexOf("\n");
          line.add(rest.subarray(0, end));
          rest = rest.subarray(end + 1);
          const event = parseFields(line.take());
          if (this.stage === "aborted" || !("event" in event)) {
            return;
          }
          yield event;
        }
        line.add(rest);
      }
    } catch {
      // The watch resumes on the next node.
    }
  }

  abort() {
    this.stage = this.wasSent() ? "aborted" : "withdrawn";
    this.transfer?.abort();
  }
}
