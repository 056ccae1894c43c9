// ioredis increments counters in all parts of a cluster until the key `stop` exists. It must see no error.
//
// Usage: ioredis_resizing.js PORT …
"use strict";

const assert = require("node:assert/strict");
const { Cluster } = require("ioredis");
const { main, ports } = require("./common.js");

async function count() {
  const client = new Cluster(ports.map((port) => ({ host: "127.0.0.1", port })), { slotsRefreshTimeout: 10_000 });
  const errors = [];
  client.on("error", (error) => errors.push(error));
  const keys = Array.from({ length: 50 }, (_, n) => `node:${n}`);
  for (let rounds = 1; !(await client.exists("stop")); rounds++) {
    await Promise.all(keys.map(async (key) => {
      assert.equal(await client.incr(key), rounds);
      assert.deepEqual(await client.mget(`{${key}}:absent`, key), [null, `${rounds}`]);
    }));
    await client.set("rounds:node", rounds);
  }
  assert.deepEqual(errors, []);
}

main([count]);
