// Transport: HTTP on one connection.

import http from "node:http";
import https from "node:https";
import { Socket } from "node:net";
import { now } from "./clock.mjs";
import { unpooled } from "./encoding.mjs";
import { GRACE_MS, SILENCE_MS } from "./limits.mjs";
import { cached, HOSTS, Host } from "./shared.mjs";

const SEND_BYTES = 1 << 13; // An idle connection takes so much at once. A larger request is an upload.
const UPLOAD_BYTES_PER_MS = 16; // The slowest link over which a large value still gets through.
const ANSWER_BYTES_MAX = 256 << 20; // Also for a whole listing, and for one event of a watch.

/** A request and its response on one connection, which is new or kept. */
export class Transfer {
  /** @type {NodeJS.Timeout | undefined} */ timer;
  progressAt = -Infinity; // When an upload or an answer's body last progressed.
  hasTimedOut = false;
  onUnreachable = () => {};

  /** @param {https.RequestOptions & {agent: http.Agent}} options @param {boolean} isBackground */
  constructor(options, isBackground) {
    const request = (options.protocol === "https:" ? https : http).request({
      ...options,
      lookup: this.lookUp,
    });
    if (isBackground) {
      request.on("socket", (socket) => socket.unref());
    }
    this.options = options;
    this.request = request;
    /** @type {Promise<http.IncomingMessage>} */
    this.response = new Promise((resolve, reject) => request.on("response", resolve).on("error", reject));
  }

  /** @type {import("node:net").LookupFunction} */
  lookUp = (name, options, done) => {
    const host = cached(HOSTS, name, () => new Host(name));
    host.lookUp(options).then((addresses) => {
      if (addresses.length === 0) {
        done(host.failure, []);
        return;
      }
      const { address, family } = addresses[0];
      this.onUnreachable = () => host.tryLast(address);
      done(null, options.all ? addresses : address, family);
    });
  };

  /**
   * Calls `proceed` when the request may be written. A socket of Node.js must first connect, and verify its
   * server. A substitute, as in an HTTP mock or in Bun, connects only after a write, so it is ready at once.
   * @param {() => void} proceed
   */
  whenConnected(proceed) {
    if (this.request.reusedSocket) {
      proceed();
      return;
    }
    const event = this.options.protocol === "https:" ? "secureConnect" : "connect";
    this.request.on("socket", (socket) => {
      if (socket.connecting && socket.write === Socket.prototype.write) {
        socket.once(event, proceed);
      } else if (!socket.destroyed) {
        proceed();
      }
    });
  }

  /** @param {Buffer} body @param {number} silenceMs */
  send(body, silenceMs) {
    this.onUnreachable = () => {};
    // Node.js cannot limit the system's buffer, so the whole body may still be in there.
    this.expectWithin(silenceMs + body.length / UPLOAD_BYTES_PER_MS);
    if (body.length > 0 && !this.request.headersSent) {
      this.request.setHeader("Content-Length", body.length);
    }
    this.upload(body, now() + GRACE_MS);
  }

  /**
   * Sends the body in pieces. Before `bufferedAt`, a piece is no progress: it may only have reached a buffer.
   * @param {Buffer} rest @param {number} bufferedAt
   */
  upload(rest, bufferedAt) {
    if (rest.length <= SEND_BYTES) {
      this.request.end(rest);
      return;
    }
    this.request.write(rest.subarray(0, SEND_BYTES), (error) => {
      if (!error) {
        if (now() > bufferedAt) {
          this.progressAt = now();
        }
        // A node may refuse early, and that answer must be read before a write fails.
        setImmediate(() => this.upload(rest.subarray(SEND_BYTES), bufferedAt));
      }
    });
  }

  /** @param {number} silenceMs */
  expectWithin(silenceMs) {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => {
      this.hasTimedOut = true;
      this.request.destroy(new Error("timed out"));
    }, silenceMs).unref();
  }

  /**
   * Yields the body as it arrives. Time in which the caller is busy does not count as silence.
   * @param {number} silenceMs
   */
  async *chunks(silenceMs) {
    this.expectWithin(silenceMs);
    for await (const chunk of await this.response) {
      clearTimeout(this.timer);
      yield/** @type {Buffer} */ (chunk);
      this.expectWithin(silenceMs);
    }
  }

  /** @param {{isProgress: boolean}} options */
  async readBody({ isProgress }) {
    const body = new Pieces();
    for await (const chunk of this.chunks(SILENCE_MS)) {
      body.add(chunk);
      if (isProgress) {
        this.progressAt = now();
      }
    }
    return unpooled(body.take());
  }

  /** Closes the idle connections to this node. An agent opens a new one only if it has no idle one. */
  closeIdleConnections() {
    const { agent, protocol, hostname, port } = this.options;
    const prefix = `${hostname}:${port || (protocol === "https:" ? 443 : 80)}:`;
    const pools = Object.entries(agent.freeSockets).filter(([name]) => name.startsWith(prefix));
    for (const socket of pools.flatMap(([, sockets]) => sockets ?? [])) {
      socket.destroy();
    }
  }

  finish() {
    clearTimeout(this.timer);
    if (!this.request.writableEnded) {
      this.abort(); // The node has answered before the end of the upload.
    }
  }

  abort() {
    clearTimeout(this.timer);
    this.onUnreachable();
    this.request.destroy();
  }
}

/** Bytes that arrive in pieces. */
export class Pieces {
  /** @type {Buffer[]} */ pieces = [];
  length = 0;

  /** @param {Buffer} piece */
  add(piece) {
    this.length += piece.length;
    if (this.length > ANSWER_BYTES_MAX) {
      throw new Error(`the answer has more than ${ANSWER_BYTES_MAX} bytes; read fewer keys at once`);
    }
    this.pieces.push(piece);
  }

  take() {
    this.length = 0;
    return Buffer.concat(this.pieces.splice(0));
  }
}
