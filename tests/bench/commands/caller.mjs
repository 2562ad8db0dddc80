// Does the same as caller.py, with the client for Node.js.
import assert from "node:assert";
import { createInterface } from "node:readline";
import { Keva } from "./keva.mjs";

/** @typedef {{method: string, port: number, prefix: string, keys: string[], value: string, revision: number}} Order */

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
/** @type {import("./keva.mjs").LiveMapping | undefined} */
let openMapping;

/** @param {Order} order */
async function call({ method, port, prefix, keys, value, revision }) {
  openMapping?.close();
  const keva = new Keva([`http://127.0.0.1:${port}`]);
  await keva.get("missing");
  openMapping = method === "mapping change" ? await keva.mapping(prefix) : undefined;
  const [key] = keys;
  let read = 0;
  console.log("ready");
  await lines.next();
  switch (method) {
    case "get":
      read = (await keva.get(key))?.value.length ?? 0;
      break;
    case "put":
      await keva.put(key, value);
      break;
    case "delete":
      await keva.delete(key);
      break;
    case "add":
      await keva.add(key, 1);
      break;
    case "list":
      for await (const item of keva.list(prefix)) read += item.value.length;
      break;
    case "transaction": {
      const steps = keys.map((put) => ({ put, value }));
      await keva.transaction([], steps);
      break;
    }
    case "watch": {
      let missing = keys.length;
      for await (const event of keva.watch({ prefix, since: revision })) {
        read += event.value.length;
        missing -= 1;
        if (missing === 0) break;
      }
      break;
    }
    case "mapping": {
      const mapping = await keva.mapping(prefix);
      for (const each of mapping.values()) read += each.length;
      mapping.close();
      break;
    }
    case "mapping change": {
      assert(openMapping);
      const before = openMapping.revision;
      await keva.put(key, value);
      await openMapping.waitForChange(before);
      assert.equal(openMapping.get(key.slice(prefix.length))?.toString(), value);
      break;
    }
    case "lock":
      await keva.lock(key, {}, (lock) => assert(lock.isHeld()));
      break;
  }
  return read;
}

for (let line = await lines.next(); !line.done; line = await lines.next()) {
  console.log(String(await call(JSON.parse(line.value))));
}
