// Calls each method of the npm package. test_nodes.py tests their effects.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { test } from "node:test";
import { BalasError, Cluster, SentinelGroup, Server } from "balas";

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
  await assert.rejects(cluster.masterOf(16384), /there is no slot 16384/);
  await cluster.stop();
});

test("a Sentinel group, which does not keep Node.js running", async () => {
  const group = await SentinelGroup.start({ replicas: 1 });
  assert.deepEqual([group.masterName, group.sentinels.length], ["mymaster", 3]);
  assert.equal(await group.failover(), group.nodes[1]);
  assert.equal(group.url, group.nodes[1].url);
  assert.equal(await group.master(), group.nodes[1]);
});
