// The application of tests/compare/maintenance and tests/compare/failovers.
// For each hash tag, it adds numbers to a set, adds jobs, and waits for them in BLPOP.
//
// Usage: PORTS=PORT,… maintenance.js node-redis|ioredis
"use strict";

const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { hasSentinels, ioredisOptions, nodeRedisOptions, nodes } = require("./sentinels.js");

// A cluster gets two in each third of the slots.
const TAGS = hasSentinels ? ["a"] : ["b", "f", "c", "g", "a", "d"];
const PAUSE_MS = 20;
const library = process.argv[2];
const errors = [];
let stallMs = 0;

/** Connects, and returns a function that sends a command whose first argument is its key. */
async function connect() {
  if (library === "ioredis") {
    const { Cluster, Redis } = require("ioredis");
    const client = (hasSentinels ? new Redis(ioredisOptions) : new Cluster(nodes)).on("error", () => {});
    return (name, ...args) => client[name.toLowerCase()](...args);
  }
  if (hasSentinels) {
    const client = await require("redis").createSentinel(nodeRedisOptions).on("error", () => {}).connect();
    return (...args) => client.sendCommand(false, args);
  }
  const rootNodes = nodes.map((socket) => ({ socket }));
  const client = await require("redis").createCluster({ rootNodes }).on("error", () => {}).connect();
  return (...args) => client.sendCommand(args[1], false, args);
}

/** Repeats a command until it succeeds, and records its errors. */
async function retry(send, ...command) {
  for (;;) {
    try {
      return await send(...command);
    } catch (error) {
      errors.push(`${command[0]}: ${error.message || error.constructor.name}`);
      await sleep(PAUSE_MS);
    }
  }
}

/** Returns how many acknowledged numbers are lost. */
async function produce(send, key) {
  let count = 0;
  while (!fs.existsSync("stop")) {
    const began = Date.now();
    await retry(send, "SADD", `${key}:numbers`, `${count}`);
    count++;
    await retry(send, "RPUSH", `${key}:jobs`, `${began}`);
    stallMs = Math.max(stallMs, Date.now() - began);
    await sleep(PAUSE_MS);
  }
  await retry(send, "RPUSH", `${key}:jobs`, "end");
  return count - Number(await retry(send, "SCARD", `${key}:numbers`));
}

async function work(send, key) {
  for (;;) {
    const job = (await retry(send, "BLPOP", `${key}:jobs`, "2"))?.[1];
    if (job === "end" || (!job && fs.existsSync("stop"))) return;
    if (job) stallMs = Math.max(stallMs, Date.now() - Number(job));
  }
}

async function main() {
  const keys = TAGS.map((tag) => `{${tag}}${library}`);
  // A blocking command needs a client of its own.
  const [shared, ...own] = await Promise.all([null, ...keys].map(connect));
  for (const send of [shared, ...own]) await Promise.all(keys.map((key) => send("GET", key)));
  const workers = keys.map((key, n) => work(own[n], key));
  const producers = keys.map((key) => produce(shared, key));
  fs.writeFileSync("ready", "");
  const lost = (await Promise.all(producers)).reduce((sum, count) => sum + count);
  await Promise.all(workers);
  fs.writeFileSync("report", JSON.stringify({ errors, lost, stall: stallMs / 1000 }));
  process.exit(0);
}

main();
