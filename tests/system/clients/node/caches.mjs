// node-redis with its client-side cache: node caches.mjs PORT RUN node|cluster. Prints "ok NAME" for each check.
import assert from "node:assert/strict";
import { BasicClientSideCache, BasicPooledClientSideCache, createClient, createCluster } from "redis";
import { check, finish, port, prefix, sleep } from "./checks.mjs";

const url = `redis://127.0.0.1:${port}`;
const whole = process.argv[4] === "cluster";
const cache = whole ? new BasicPooledClientSideCache() : new BasicClientSideCache();
const connect = async (options) => {
  const client = whole ? createCluster({ rootNodes: [{ url }], RESP: 3, ...options }) : createClient({ url, RESP: 3, ...options });
  client.on("error", (error) => {
    throw error;
  });
  return await client.connect();
};
const cached = await connect({ clientSideCache: cache });
const other = await connect({});
const names = Array.from({ length: 50 }, (_, number) => `node-redis:cache:${prefix}:${process.argv[4]}:${number}`);
const values = async (client) => {
  const found = [];
  for (const name of names) found.push(await client.get(name));
  return found;
};

await check("reads", async () => {
  for (const name of names) await other.set(name, name);
  assert.deepEqual(await values(cached), names);
});

await check("what was read is not asked for again", async () => {
  const before = cache.stats().hitCount;
  assert.deepEqual(await values(cached), names);
  assert.equal(cache.stats().hitCount, before + names.length);
});

await check("changes invalidate the cache", async () => {
  for (const name of names) await other.set(name, `${name}!`);
  for (let turn = 0; turn < 200 && cache.size() > 0; turn++) await sleep(10);
  assert.equal(cache.size(), 0);
  assert.deepEqual(await values(cached), names.map((name) => `${name}!`));
});

await check("own changes too", async () => {
  await cached.set(names[0], "mine");
  assert.equal(await cached.get(names[0]), "mine");
});

await cached.close();
await other.close();
finish();
