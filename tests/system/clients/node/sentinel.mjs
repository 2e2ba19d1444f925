// For each line on stdin, increments a key through ioredis's Sentinel support, and prints the result and the primary's port.
import { createInterface } from "node:readline";
import { Redis } from "ioredis";

const sentinels = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const redis = new Redis({ sentinels, name: "mymaster", failoverDetector: true });
redis.on("error", () => {}); // It reconnects by itself.
for await (const _ of createInterface({ input: process.stdin })) {
  // ioredis gives up for good if +switch-master arrives while it is already asking the sentinels for the primary.
  await redis.ping().catch((error) => (redis.status === "end" ? redis.connect() : Promise.reject(error)));
  console.log(await redis.incr("a"), redis.stream.remotePort);
}
redis.disconnect();
