// Transport: sends a client's calls, and keeps the state that those calls share.

import { milliseconds, now } from "./clock.mjs";
import { parameterText } from "./encoding.mjs";
import { Exchange } from "./exchange.mjs";
import { TICK_MS } from "./limits.mjs";
import { CallQueue } from "./queue.mjs";
import { DEFAULT_TLS_AGENT } from "./shared.mjs";

/** @import { RequestParameters } from "../keva.mjs" */
/** @import { AccessFile } from "./access-file.mjs" */
/** @import { Call } from "./call.mjs" */
/** @import { Keva } from "./client.mjs" */

export const SHARED_PROPERTY = "keva shared"; // A private field would throw behind a Proxy.

/** What the requests of one client share. */
export class Shared {
  /** @type {AccessFile | undefined} */ accessFile;
  cluster = "";
  firstCluster = ""; // The client may return to it from a restored copy.
  wasServed = false;
  tlsAgent = DEFAULT_TLS_AGENT;
  queue = new CallQueue();
  unwrap = () => this; // A Proxy around the client may also wrap this object.
}

/** Sends the calls of a client, which may be behind a Proxy that changes its settings. */
export class Session {
  /** @param {Keva} keva */
  constructor(keva) {
    this.keva = keva;
    /** @type {Shared} */
    this.shared = Reflect.get(keva, SHARED_PROPERTY).unwrap();
  }

  /** @param {Call} call */
  send(call) {
    if (!call.queues) {
      return new Exchange(this, call, now() + call.timeoutMs).run();
    }
    return this.shared.queue.run(call, (deadline) => new Exchange(this, call, deadline).run());
  }

  /**
   * Gives the call its own timeout, or else that of the client.
   * @param {Call} call @param {RequestParameters[string]} timeout
   */
  setTimeLimit(call, timeout) {
    const text = parameterText("timeout", timeout);
    // A negative timeout comes from a deadline that has passed.
    const ownMs = text?.startsWith("-") ? TICK_MS : milliseconds(text);
    call.hasOwnTimeout = ownMs !== undefined;
    call.timeoutMs = ownMs ?? this.keva.timeoutMs;
  }

  reload() {
    try {
      this.shared.accessFile?.load();
    } catch {
      // The file may be missing or incomplete while it is replaced. Its last content stays in use.
    }
  }

  /** @param {string} node */
  leave(node) {
    const { nodes, current } = this.keva;
    if (nodes[current % nodes.length] === node) {
      this.keva.current = (current + 1) % nodes.length;
    }
  }
}
