// node-redis as a cluster client that reads from replicas. Usage: replicas_app.js PORT
const assert = require("assert");
const { setTimeout: sleep } = require("timers/promises");
const { createCluster } = require("redis");

const PATIENCE_MS = 60000;
const port = process.argv[2];
const keys = Array.from({ length: 50 }, (_, number) => `node-redis:${number}`);

async function main() {
  const cluster = createCluster({
    rootNodes: [{ url: `redis://127.0.0.1:${port}` }],
    defaults: { socket: { connectTimeout: PATIENCE_MS } },
    useReplicas: true,
  });
  await cluster.connect();
  for (const key of keys) await cluster.set(key, key);
  // Reads alternate between a master and its replica.
  for (const key of keys.flatMap((key) => [key, key])) {
    while ((await cluster.get(key)) !== key) await sleep(50);
  }
  await cluster.disconnect();
}

setTimeout(() => assert.fail("node-redis did not finish"), PATIENCE_MS).unref();
main();
