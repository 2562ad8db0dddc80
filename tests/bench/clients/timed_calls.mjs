// Does the same as timed_calls.py, with the client for Node.js.
import { Socket } from "node:net";
import { createInterface } from "node:readline";
import { Keva, KevaError } from "./keva.mjs";

const KEY = "bench/key";
const keva = Keva.fromEnvironment();

/** @type {Socket[]} */
const sockets = [];
let peak = 0;
Socket.prototype.connect = new Proxy(Socket.prototype.connect, {
  apply(connect, socket, parameters) {
    sockets.push(socket);
    peak = Math.max(peak, sockets.filter((each) => !each.destroyed).length);
    return Reflect.apply(connect, socket, parameters);
  },
});

/** @param {{method: string, count: number, timeout: number}} order */
async function measure({ method, count, timeout }) {
  const started = performance.now();
  let failures = 0;
  const call = async () => {
    try {
      await (method === "put" ? keva.put(KEY, "value", { timeout }) : keva.get(KEY, { timeout }));
    } catch (error) {
      if (!(error instanceof KevaError)) throw error;
      failures += 1;
    }
  };
  await Promise.all(Array.from({ length: count }, call));
  return { seconds: (performance.now() - started) / 1000, failures };
}

for await (const line of createInterface({ input: process.stdin })) {
  const order = JSON.parse(line);
  /** @param {import("./keva.mjs").Lock} lock */
  const holding = async (lock) => ({ ...(await measure(order)), held: lock.isHeld() });
  const result = await (order.ttl ? keva.lock("bench/lock", { ttl: order.ttl }, holding) : measure(order));
  console.log(JSON.stringify({ ...result, total: sockets.length, peak }));
}
