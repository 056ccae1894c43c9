// The BullMQ worker of tests/compare/queues and failovers, or its producer, which adds jobs while the file `on` exists.
//
// Usage: bullmq_jobs.js work|produce
"use strict";

const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const { hasSentinels, ioredisOptions } = require("./sentinels.js");

const connection = hasSentinels ? ioredisOptions : { url: process.env.REDIS_URL };
const record = (file, number) => fs.appendFileSync(file, `${number} ${Date.now() / 1000}\n`);
const report = (source) => (error) => fs.appendFileSync("errors", `${source}: ${error.message.split("\n")[0]}\n`);

function work() {
  // A job whose delivery was cut off is stalled. By default, it would take a minute to return.
  const options = hasSentinels ? { connection } : { connection, lockDuration: 3000, stalledInterval: 1000 };
  new Worker("jobs", async (job) => record("done", job.data.number), options).on("error", report("worker event"));
}

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", report("producer event"));
  for (let number = Date.now(); ; number++) {
    await sleep(20);
    if (fs.existsSync("on")) {
      await queue.add("record", { number }).then(() => record("added", number), report("producer"));
    }
  }
}

({ work, produce })[process.argv[2]]();
