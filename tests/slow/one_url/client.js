// node-redis. mod.rs describes the arguments and the output.
const assert = require("assert");
const fs = require("fs");
const readline = require("readline");
const { createClient, createCluster } = require("redis");

const [mode, port, authority] = process.argv.slice(3);
const url = `${authority ? "rediss" : "redis"}://127.0.0.1:${port}`;
const socket = { connectTimeout: 90000 };
if (authority) Object.assign(socket, { tls: true, ca: fs.readFileSync(authority) });
const keys = Array.from({ length: 100 }, (_, number) => `key:${number}`);

async function main() {
  const isCluster = mode === "cluster";
  const client = isCluster
    ? createCluster({ rootNodes: [{ url, socket }], defaults: { socket } })
    : createClient({ url, socket });
  await client.connect();
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    for (const key of keys) {
      await client.set(key, key);
      assert.equal(await client.get(key), key);
    }
    if (!isCluster) assert.deepEqual(await client.mGet(keys), keys);
    let [counted, listed] = [0, 0];
    for (const node of isCluster ? client.getMasters().map((it) => it.client) : [client]) {
      counted += await node.dbSize();
      for await (const _ of node.scanIterator({ COUNT: 1000 })) listed++;
    }
    console.log(`${counted} ${listed}`);
  }
  process.exit(0);
}
main();
