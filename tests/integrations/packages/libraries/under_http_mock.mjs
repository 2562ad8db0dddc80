// Uses the client under nock or msw, which the argument names: with mocked answers, and with real servers.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { createServer } from "node:tls";
import { Keva } from "./keva.mjs";

// The type check runs without these libraries, so they are not imported.
const load = createRequire(import.meta.url);
const HEADERS = { "Keva-Revision": "7" };
const LARGE_VALUE = "x".repeat(200_000);
const SLOW_MS = 1200; // By then, a write that is still connecting has tried the next node.

const keva = Keva.fromEnvironment();
const mockedNodes = [1, 2].map((port) => `${new URL(keva.nodes[0]).protocol}//127.0.0.1:${port}`);
/** @type {string[]} The bodies that the mocked nodes have got. */
const bodies = [];

/** The answer of a mocked node. @param {string} body */
async function answer(body) {
  bodies.push(body);
  if (body === "slow") {
    await sleep(SLOW_MS);
  }
  return "mocked";
}

function startNock() {
  /** @param {Request} request */
  const reply = async (request) => [200, await answer(await request.text()), HEADERS];
  for (const node of mockedNodes) {
    load("nock").default(node).persist().get(/./).reply(reply).put(/./).reply(reply);
  }
}

function startMsw() {
  /** @param {{request: Request}} call */
  const reply = async ({ request }) => new Response(await answer(await request.text()), { headers: HEADERS });
  const handlers = mockedNodes.map((node) => load("msw").http.all(`${node}/*`, reply));
  const server = load("msw/node").setupServer(...handlers);
  server.listen({ onUnhandledFrame: "bypass" });
}

async function checkMockedNodes() {
  const client = new Keva(mockedNodes);
  const values = ["", "small", LARGE_VALUE, "slow"];
  for (const value of values) {
    assert.equal(await client.put("k", value), 7);
  }
  assert.deepEqual(bodies, values, "each write is sent once");
  assert.equal(String((await client.get("k"))?.value), "mocked");
  await assert.rejects(client.put("k", "slow", { timeout: 0.1 }), { maybeApplied: true });
}

async function checkRealNodes() {
  const key = randomUUID();
  const flags = await keva.mapping(key);
  const revision = flags.revision;
  await keva.lock(`lock-${key}`, {}, () => keva.put(key, LARGE_VALUE));
  await flags.waitForChange(revision);
  assert.equal(String(flags.get("")), LARGE_VALUE);
  assert.equal(String((await keva.get(key))?.value), LARGE_VALUE);
  flags.close();
}

/** The server has an unknown CA for the first client, and a wrong name for the second. */
async function checkUnverifiedServer() {
  const newKey = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout other.key";
  execFileSync("openssl", `req -x509 ${newKey} -subj /CN=other -out other.pem`.split(" "), { stdio: "pipe" });
  /** @type {(Buffer | string)[]} */
  const received = [];
  const server = createServer(
    { key: readFileSync("other.key"), cert: readFileSync("other.pem") },
    (socket) => {
      socket.on("data", (bytes) => received.push(bytes)).on("error", () => {});
    },
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  for (const caFile of [undefined, "other.pem"]) {
    const client = new Keva([`https://127.0.0.1:${port}`], { token: "secret", caFile, timeout: 0 });
    await assert.rejects(client.put("k", "1"), /cert/i);
  }
  await once(server.close(), "close");
  assert.deepEqual(received, []);
}

if (process.argv[2] === "nock") {
  startNock();
} else {
  startMsw();
}
await checkMockedNodes();
await checkRealNodes();
await checkUnverifiedServer();
console.log("done");
