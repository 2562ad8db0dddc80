// Reads the token, the nodes and the CA from an access file, and again when it changes.

import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { resolve as resolvePath } from "node:path";
import { createSecureContext, rootCertificates } from "node:tls";
import { splitList, unpooled } from "./encoding.mjs";
import { DEFAULT_PORT } from "./limits.mjs";
import { cached, DEFAULT_TLS_AGENT, TLS_AGENTS, tlsAgent } from "./shared.mjs";

/** @import { Session } from "./session.mjs" */

const ACCESS_FILE_BYTES_MAX = 1 << 20;
const OWN_CA_NAME = /^CN=Keva cluster [0-9a-f]{8}$/;

/** The credentials, as a configuration file of curl. Its comments hold the nodes and the cluster's CA. */
export class AccessFile {
  /** @type {Buffer | undefined} */ content;

  /** @param {Session} session @param {string} path @param {string[]} nodes */
  constructor(session, path, nodes) {
    if (/\n|bearer /i.test(path)) {
      throw new TypeError("give the path of the access file, not its content");
    }
    this.session = session;
    this.path = resolvePath(path);
    this.nodes = nodes;
  }

  load() {
    const session = this.session;
    const file = statSync(this.path);
    if (this.content !== undefined && !file.isFile()) {
      return; // A pipe can be read only once.
    }
    if (file.size > ACCESS_FILE_BYTES_MAX || file.isCharacterDevice()) {
      throw new Error(`${this.path}: this is not an access file`);
    }
    const content = readFileSync(this.path);
    if (this.content?.equals(content)) {
      return;
    }
    const encoding = { fffe: "utf-16le", feff: "utf-16be" }[content.toString("hex", 0, 2)] ?? "utf-8";
    const text = new TextDecoder(encoding).decode(content).replace(/^[ \t]+|[ \t]+$/gm, "");
    const headers = authorization(this.token(text));
    const pins = options(text, "pinnedpubkey").at(-1)?.split(";");
    const trust = JSON.stringify([pins, notes(text, "ca"), process.env.NODE_EXTRA_CA_CERTS]);
    const agent = cached(TLS_AGENTS, trust, () => this.agent(text, pins));
    const listed = notes(text, "endpoint").at(-1) ?? notes(text, "nodes").at(-1);
    const fallback = this.content === undefined ? ["127.0.0.1"] : session.keva.nodes;
    const nodes = [this.nodes, splitList(listed ?? "")].find((list) => list.length > 0) ?? fallback;
    // Without a pinned key, a node on this host may have no certificate.
    session.keva.nodes = nodes.map((node) => nodeUrl(node, !pins && isLoopback(node) ? "http" : "https"));
    Object.assign(session.keva.headers, headers);
    session.shared.tlsAgent = agent;
    this.content = unpooled(content);
  }

  /** @param {string} text */
  token(text) {
    for (const header of options(text, "header|H")) {
      const bearer = header.match(/^authorization:\s*bearer\s+(\S+)\s*$/i);
      if (bearer) {
        return bearer[1];
      }
    }
    const token =
      options(text, "oauth2-bearer").at(-1) ?? options(text, "user|u").at(-1)?.match(/:(.+)/)?.[1];
    if (!token) {
      throw new Error(`${this.path}: there is no token in it; create the file with keva access add`);
    }
    return token;
  }

  /** @param {string} text @param {string[] | undefined} pins */
  agent(text, pins) {
    const authorities = [];
    for (const note of notes(text, "ca")) {
      const [pin, certificate] = note.split(" ");
      try {
        if (!pins || pins.includes(`sha256//${pin}`)) {
          authorities.push(new X509Certificate(Buffer.from(certificate, "base64")));
        }
      } catch {
        // A damaged CA counts as missing.
      }
    }
    if (pins && authorities.length === 0) {
      const advice = "update the file with keva access add";
      throw new Error(`${this.path}: the line '# keva-ca' is missing or damaged; ${advice}`);
    }
    if (authorities.length === 0) {
      return DEFAULT_TLS_AGENT;
    }

    // With a pinned key, only that key's CA counts. Without one, the CAs of Node.js count too.
    const ca = authorities.map(String);
    if (!pins) {
      const extra = process.env.NODE_EXTRA_CA_CERTS;
      ca.push(...rootCertificates, ...(extra ? [readFileSync(extra, "utf8")] : []));
    }
    const secureContext = createSecureContext({ ca });
    // The cluster's own CA signs only its nodes, so their names add nothing. Any other CA signs strangers.
    if (pins && authorities.every((authority) => OWN_CA_NAME.test(authority.subject))) {
      return tlsAgent({ secureContext, checkServerIdentity: () => undefined });
    }
    return tlsAgent({ secureContext });
  }
}

/** @param {string} text @param {string} names */
function options(text, names) {
  const pattern = new RegExp(`^-*(?:${names})[ \\t=:]+(?:"([^"\\n]*)"|([^"\\r\\n]+?)(?:[ \\t]+#.*)?$)`, "gm");
  return [...text.matchAll(pattern)].map((found) => found[1] ?? found[2]);
}

/** @param {string} text @param {string} name */
function notes(text, name) {
  const pattern = new RegExp(`^#[ \\t]*keva-${name}[ \\t]*[:=][ \\t]*(.+)$`, "gm");
  return [...text.matchAll(pattern)].map((found) => found[1]);
}

/** @param {string} node */
function isLoopback(node) {
  return /^(localhost|127(\.\d+){3}|\[::1\])(:\d+)?\/?$/.test(node);
}

/** @param {string} node @param {string} scheme */
export function nodeUrl(node, scheme) {
  const parts = node.match(/^(?:(https?):\/\/)?([\w.-]+|\[[\w:.%]+\])(?::(\d{1,5}))?\/?$/);
  if (parts === null || Number(parts[3]) > 0xffff) {
    throw new TypeError("a node must be HOST, HOST:PORT, http://HOST:PORT or https://HOST:PORT");
  }
  return `${parts[1] ?? scheme}://${parts[2]}:${parts[3] ?? DEFAULT_PORT}`;
}

/** @param {string} token */
export function authorization(token) {
  if (!/^[ -~]*$/.test(token.trim())) {
    throw new TypeError("a token is one line of ASCII; for an access file, use Keva.fromAccessFile");
  }
  return { Authorization: `Bearer ${token.trim()}` };
}
