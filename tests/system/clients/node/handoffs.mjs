// node-redis during migrations and failovers: node handoffs.mjs PORT RUN node|cluster. Writes and reads until stdin closes.
// Prints "ready", then the request count every hundred requests, and exits on an error. On a standalone server, a write
// that arrives during the failover is rejected and retried once.
import { createClient, createCluster } from "redis";
import { port, prefix, sleep } from "./checks.mjs";

const url = `redis://127.0.0.1:${port}`;
const client = process.argv[4] === "cluster" ? createCluster({ rootNodes: [{ url }], RESP: 3 }) : createClient({ url, RESP: 3 });
client.on("error", (error) => {
  throw error;
});
await client.connect();
let goesOn = true;
process.stdin.on("end", () => (goesOn = false)).resume();
console.log("ready");

async function set(key, value) {
  try {
    await client.set(key, value);
  } catch (error) {
    if (process.argv[4] === "cluster" || !error.message.startsWith("READONLY")) throw error;
    await sleep(10);
    await set(key, value);
  }
}

for (let turn = 1; goesOn; turn++) {
  const key = `handoff:${prefix}:${turn % 100}`;
  await set(key, String(turn));
  const found = await client.get(key);
  if (found !== String(turn)) throw new Error(`${key} is ${found}, not ${turn}`);
  if (turn % 100 === 0) console.log(turn);
}
client.destroy();
