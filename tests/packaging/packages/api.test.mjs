// Calls each method of the npm package. test_nodes.py tests their effects.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { test } from "node:test";
import { BalasError, Cluster, Group, SentinelGroup, Server } from "balas";
import { FlowProducer, QueueEvents, Worker } from "bullmq";
import Redis from "ioredis";

test("a server", async () => {
  await assert.rejects(Server.start({ settings: { maxmemory: "much" } }), /maxmemory/);
  const settings = { appendonly: false, user: ["ada on", "bob on"] };
  const server = await Server.start({ password: "se@cret", tls: true, settings });
  assert.equal(server.url, `rediss://:se%40cret@${server.host}:${server.port}`);
  assert.ok(existsSync(server.caFile));
  const { node } = server;
  const replies = await Promise.all([node.pause(), node.state(), node.resume(), node.state(), node.kill(), node.pid()]);
  assert.deepEqual(replies.filter(Boolean), ["paused", "running"]);
  await assert.rejects(server.waitReady(0), /not running/);
  await node.restart();
  await server.reset();
  assert.match(await server.logs(), /Ready to accept connections/);
  await server[Symbol.asyncDispose]();
  assert.ok(!existsSync(server.directory));
  await assert.rejects(server.reset(), BalasError);
});

test("a cluster", async () => {
  const cluster = await Cluster.start();
  const [first, second] = await cluster.masters();
  const [replica] = await cluster.replicas(first);
  assert.equal(await cluster.failover(replica), replica);
  assert.equal(await cluster.moveSlot(Buffer.from("b"), second), second);
  assert.equal(await cluster.masterOf("b"), second);
  await first.pauseReplication();
  await first.isolate();
  assert.deepEqual(await cluster.replicas(replica), []);
  await first.heal();
  await cluster.heal();
  assert.deepEqual(await cluster.replicas(replica), [first]);
  await assert.rejects(cluster.masterOf(16384), /there is no slot 16384/);
  await cluster.stop();
});

test("a group, whose members fail with their voters", async (t) => {
  const group = await Group.start();
  const sentinels = group.sentinels.map(({ host, port }) => ({ host, port }));
  const client = new Redis({ sentinels, name: group.masterName }).on("error", () => {});
  t.after(() => client.disconnect());
  t.after(() => group.stop());
  await client.set("key", "kept");
  await (await group.master()).kill();
  await group.waitReady();
  assert.equal(await client.get("key"), "kept");
  assert.equal(await group.sentinels[0].state(), "stopped");
});

test("a Sentinel deployment, which does not keep Node.js running", async () => {
  const group = await SentinelGroup.start({ replicas: 1 });
  assert.deepEqual([group.masterName, group.sentinels.length], ["mymaster", 3]);
  assert.equal(await group.failover(), group.nodes[1]);
  assert.equal(group.url, group.nodes[1].url);
  assert.equal(await group.master(), group.nodes[1]);
});

test("advancing time", async (t) => {
  const hour = 3_600_000;
  const oncePerHour = `
    local now = tonumber(redis.call('TIME')[1])
    if now < tonumber(redis.call('GET', KEYS[1]) or 0) then return 0 end
    redis.call('SET', KEYS[1], now + 3600)
    return 1`;
  const cluster = await Cluster.start();
  const client = new Redis.Cluster([cluster.url]);
  t.after(() => client.disconnect());
  t.after(() => cluster.stop());
  const masters = await cluster.masters();
  await client.set("session", "ada", "PX", hour);
  assert.equal(await client.eval(oncePerHour, 1, "limit"), 1);
  const job = await client.xadd("jobs", "*", "n", 1);
  await client.xgroup("CREATE", "jobs", "workers", 0);
  await client.xreadgroup("GROUP", "workers", "first", "STREAMS", "jobs", ">");

  for (const expected of [["ada", 0, []], [null, 1, [job]]]) {
    await cluster.advanceTime(hour / 2);
    const [, claimed] = await client.xautoclaim("jobs", "workers", "second", hour, 0, "JUSTID");
    assert.deepEqual([await client.get("session"), await client.eval(oncePerHour, 1, "limit"), claimed], expected);
  }
  await cluster.advanceTime(365 * 24 * hour);
  await cluster.waitReady();
  assert.deepEqual(await cluster.masters(), masters);
  await assert.rejects(cluster.advanceTime(-1), /backward/);
  await assert.rejects(cluster.advanceTime(NaN), /finite/);
});

test("a start time", async (t) => {
  const server = await Server.start({ startTime: new Date("2024-03-01") });
  const client = new Redis(server.url);
  t.after(() => client.disconnect());
  t.after(() => server.stop());
  const [seconds] = await client.time();
  assert.match(new Date(seconds * 1000).toISOString(), /^2024-03-01T00/);
});

test("a start time of null means real time", async (t) => {
  const server = await Server.start({ startTime: null });
  const client = new Redis(server.url);
  t.after(() => client.disconnect());
  t.after(() => server.stop());
  assert.match(await client.info("server"), /test_clock_offset_ms:0\r/);
});

test("shared BullMQ clients survive data-only resets", async (t) => {
  const server = await Server.start();
  const options = { connection: { host: server.host, port: server.port } };
  const addChildren = async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, job.data.n);
  const events = new QueueEvents("sums", { ...options, lastEventId: "0" });
  const flows = new FlowProducer(options);
  const clients = [new Worker("sums", addChildren, options), events, flows];
  const errors = [];
  clients.forEach((client) => client.on("error", (error) => errors.push(error)));
  t.after(() => Promise.all(clients.map((client) => client.close())));
  t.after(() => server.stop());
  await Promise.all(clients.map((client) => client.waitUntilReady()));

  for (const n of [3, 2, 1]) {
    // If a reset moved the clock back, each round would get lower stream IDs than the last.
    await server.advanceTime(n * 3_600_000);
    // Unlike waitUntilFinished, this cannot succeed without the event.
    const result = new Promise((resolve) => events.once(`completed:parent-${n}`, resolve));
    const job = { name: "add", queueName: "sums", data: { n } };
    await flows.add({ ...job, opts: { jobId: `parent-${n}` }, children: [job, job] });
    assert.equal((await result).returnvalue, 3 * n);
    await server.reset({ dataOnly: true });
  }
  assert.deepEqual(errors, []);
});
