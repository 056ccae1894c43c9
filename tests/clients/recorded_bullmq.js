// The BullMQ traffic of tests/compare/replay: jobs with priorities, delays and retries.
//
// Usage: recorded_bullmq.js server|cluster COUNT     REDIS_URL names the server.
"use strict";

const { Queue, Worker } = require("bullmq");
const { Cluster, Redis } = require("ioredis");
const { main, until } = require("./common.js");

const url = new URL(process.env.REDIS_URL);
const count = Number(process.argv[3]);

function connect() {
  const options = { password: url.password, maxRetriesPerRequest: null };
  const node = { host: url.hostname, port: Number(url.port) };
  return process.argv[2] === "cluster" ? new Cluster([node], { redisOptions: options }) : new Redis({ ...node, ...options });
}

async function work(job) {
  await job.updateProgress(50);
  if (job.data.number % 10 === 9 && job.attemptsMade === 0) throw new Error("the first attempt fails");
  return job.data.number * 2;
}

async function runQueue(name) {
  const queue = new Queue(name, { connection: connect() });
  let completed = 0;
  const worker = new Worker(name, work, { connection: connect(), concurrency: 3 }).on("completed", () => completed++);
  for (let number = 0; number < count; number++) {
    const options = { attempts: 2, priority: number % 3, delay: number % 7 === 0 ? 20 : 0, removeOnComplete: 10 };
    await queue.add("double", { number }, options);
  }
  await until("all jobs are completed", () => completed === count);
  await queue.getJobCounts();
  await queue.getCompleted();
  await worker.close();
}

main([() => Promise.all(["{a}", "{b}", "{c}"].map(runQueue))]);
