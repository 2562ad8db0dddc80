// example.mjs
import { readFileSync } from "node:fs";
import { Keva } from "./keva.mjs";

const nodes = ["https://host1:8380", "https://host2:8380", "https://host3:8380"];
const keva = new Keva(nodes, { token: readFileSync("web.token", "utf8"), caFile: "ca.pem" });
await keva.put("app/visits/last", "anna", { ttl: "1h" });
console.log(String(await keva.add("app/visits/today", 1)));
