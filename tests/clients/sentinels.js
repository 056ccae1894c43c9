// The Sentinels of tests/compare/failovers, from the variables PORTS, MASTER_NAME, PASSWORD and PROTOCOL.
"use strict";

const name = process.env.MASTER_NAME;
const password = process.env.PASSWORD || undefined;
const protocol = Number(process.env.PROTOCOL) || undefined;
const nodes = process.env.PORTS?.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));

module.exports = {
  hasSentinels: Boolean(name),
  nodes,
  ioredisOptions: { name, sentinels: nodes, password, sentinelPassword: password, ...(protocol && { protocol }) },
  nodeRedisOptions: {
    name,
    sentinelRootNodes: nodes,
    nodeClientOptions: { password },
    sentinelClientOptions: { password },
    RESP: protocol,
  },
};
