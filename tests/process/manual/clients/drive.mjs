// Uses the client of `keva help clients`, as drive.py does. The arguments are the nodes.
// After its checks, it adds 1 to a counter for each line of standard input, and prints the sum.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Keva } from "./keva.mjs";

const PATIENCE_SECONDS = 240;
const ODD_KEY = "app/../a b+c%2F?d#é";

/** @param {Keva} keva */
async function checkKeys(keva) {
  const value = Buffer.from([...Array(256).keys()]);
  assert.equal(await keva.get(ODD_KEY), null);
  const revision = await keva.put(ODD_KEY, value, { if_absent: "" });
  await keva.put("app/empty", "");
  assert.deepEqual(await keva.get(ODD_KEY), { status: 200, value, revision });
  const listing = await keva.request("GET", "/v1/storage/keys?values", "", { prefix: "app/.." });
  assert.equal(JSON.parse(listing.value.toString()).keys[0].key, ODD_KEY);

  await assert.rejects(keva.put(ODD_KEY, "other", { if_rev: revision - 1 }), { status: 412 });
  await keva.delete(ODD_KEY, { if_rev: revision });
  assert.equal(await keva.get(ODD_KEY), null);

  const answer = await keva.request("POST", "/v1/storage/txn", '{"then": [{"get": "app/empty"}]}');
  assert.ok(JSON.parse(answer.value.toString()).succeeded);
  assert.equal(await keva.add("app/large", 2n ** 62n + 1n), 2n ** 62n + 1n);
}

/** @param {Keva} keva @param {string} token */
async function checkFailures(keva, token) {
  const closed = keva.nodes[0].replace(/\d+$/, "1");
  const second = new Keva([closed, ...keva.nodes], { token, caFile: "ca.pem", timeout: PATIENCE_SECONDS });
  await assert.rejects(second.put("other", ""), { status: 403, message: /ECONNREFUSED.*may not write/s });

  // A request that is left open would end this process later.
  // @ts-expect-error: the value is a number
  await assert.rejects(keva.put("app/never", 5), TypeError);

  const unverified = new Keva(keva.nodes, { token, timeout: 0 });
  await assert.rejects(unverified.put("app/never", ""), { status: 0, maybeApplied: false });
  assert.equal(await keva.get("app/never"), null);
}

const nodes = process.argv.slice(2);
const token = readFileSync("web.token", "utf8");
const options = { token, caFile: "ca.pem", timeout: PATIENCE_SECONDS };
const checker = new Keva(nodes, options);
await checkKeys(checker);
await checkFailures(checker, token);

const keva = new Keva(nodes, options);
for await (const _ of createInterface({ input: process.stdin })) {
  console.log(String(await keva.add("app/counter", 1)));
}
