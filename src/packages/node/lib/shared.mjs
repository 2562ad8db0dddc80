// The state that all clients of a process share: idle connections, and cached name lookups.

import dns from "node:dns";
import http from "node:http";
import https from "node:https";
import { promisify } from "node:util";

const LOOKUP_MS = 250; // After this time, the last addresses of a name are used.
const CACHE_ENTRIES_MAX = 256;
const IDLE_CONNECTIONS_MAX = 24; // For each node.
const IDLE_MS_MAX = 30_000; // A router may have forgotten an older connection.
const AGENT_OPTIONS = { keepAlive: true, timeout: IDLE_MS_MAX, maxFreeSockets: IDLE_CONNECTIONS_MAX };

// All clients share their idle connections, because a program may create a client for each request.
export const PLAIN_AGENT = new http.Agent(AGENT_OPTIONS);
export const DEFAULT_TLS_AGENT = tlsAgent({});
/** @type {Map<string, https.Agent>} Those of access files, by what they trust. */
export const TLS_AGENTS = new Map();
/** @type {Map<string, Host>} */
export const HOSTS = new Map();

/** Resolves one host name, with one lookup at a time, and keeps its last addresses. */
export class Host {
  /** @type {dns.LookupAddress[]} */ addresses = [];
  /** @type {string[]} A connect to them has failed, the latest last. */ doubtful = [];
  /** @type {Promise<void> | undefined} */ lookup;
  failure = new Error("the name server does not answer");

  /** @param {string} name */
  constructor(name) {
    this.name = name;
  }

  /** @param {dns.LookupOptions} options */
  async lookUp(options) {
    this.lookup ??= new Promise((proceed) => {
      if (this.addresses.length > 0) {
        setTimeout(proceed, LOOKUP_MS).unref();
      }
      this.resolve(options).then(() => {
        this.lookup = undefined;
        proceed();
      });
    });
    await this.lookup;
    return this.addresses.toSorted(
      (a, b) => this.doubtful.indexOf(a.address) - this.doubtful.indexOf(b.address),
    );
  }

  /** @param {dns.LookupOptions} options */
  async resolve(options) {
    try {
      this.addresses = await promisify(dns.lookup)(this.name, { ...options, all: true });
      this.doubtful = this.doubtful.filter((old) => this.addresses.some(({ address }) => address === old));
    } catch (error) {
      this.failure = /** @type {Error} */ (error);
    }
  }

  /**
   * Moves an address to the end of the order, so that the next connection does not wait for it.
   * @param {string} address
   */
  tryLast(address) {
    this.doubtful = [...this.doubtful.filter((other) => other !== address), address];
  }
}

/**
 * Returns the entry for `key`, or creates it. A full cache drops the least recently used entry.
 * @template T
 * @param {Map<string, T>} cache @param {string} key @param {() => T} create
 */
export function cached(cache, key, create) {
  const entry = cache.get(key) ?? create();
  cache.delete(key);
  cache.set(key, entry);
  if (cache.size > CACHE_ENTRIES_MAX) {
    const [oldest] = cache.keys();
    cache.delete(oldest);
  }
  return entry;
}

/**
 * Creates an agent that verifies certificates even with NODE_TLS_REJECT_UNAUTHORIZED=0.
 * @param {https.AgentOptions} settings
 */
export function tlsAgent(settings) {
  return new https.Agent({ ...AGENT_OPTIONS, ...settings, rejectUnauthorized: true });
}
