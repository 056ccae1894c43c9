// The BullMQ worker of tests/compare/queues, or its producer, which adds jobs while the file `on` exists.
//
// Usage: bullmq_jobs.js work|produce
"use strict";

const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const connection = { url: process.env.REDIS_URL };
const report = (error) => console.log(error.message);

function work() {
  // A job whose delivery was cut off is stalled. By default, it would take a minute to return.
  const options = { connection, lockDuration: 3000, stalledInterval: 1000 };
  new Worker("jobs", async (job) => fs.appendFileSync("done", `${job.data.number}\n`), options).on("error", report);
}

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", report);
  for (let number = Date.now(); ; number++) {
    await sleep(20);
    if (fs.existsSync("on")) {
      await queue.add("record", { number }).then(() => fs.appendFileSync("added", `${number}\n`), report);
    }
  }
}

({ work, produce })[process.argv[2]]();
