// node-redis on Sentinels: the master is killed while a client writes.
//
// Usage: node_redis_sentinel.js SENTINEL_PORT …
"use strict";

const { createClient, createSentinel } = require("redis");
const { main, ports, sentinelFailover } = require("./common.js");

async function failoverDuringWrites() {
  const master = createSentinel({
    name: "m",
    sentinelRootNodes: ports.map((port) => ({ host: "127.0.0.1", port })),
    // Commands wait for each scan, and a scan takes much CPU time.
    scanInterval: 1000,
  });
  master.on("error", () => {});
  await master.connect();
  // WAIT is about the writes of its connection. Each lease takes much CPU time, so there is only one.
  const client = await master.acquire();
  const sentinel = await createClient({ url: `redis://127.0.0.1:${ports[0]}` }).connect();
  await sentinelFailover({
    masterPort: async () =>
      Number((await sentinel.sendCommand(["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "m"]))[1]),
    write: async (key, text) => {
      await client.set(key, text);
      return (await client.wait(1, 500)) >= 1;
    },
    read: (key) => client.get(key),
  });
}

main([failoverDuringWrites]);
