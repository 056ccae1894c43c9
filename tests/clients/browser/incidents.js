// Watches the dashboard during the faults of a local cluster.
"use strict";

const assert = require("node:assert/strict");
const { ports, until } = require("../common.js");
const { call } = require("./common.js");
const { at, card, inBrowser, localTool, status } = require("./page.js");

const [first, firstHttp, otherHttp] = ports;
// The first three nodes are masters, and the others their replicas.
const nodes = [0, 1, 2, 3, 4, 5].map((n) => first + n);

let tool;
/** A page that the fifth node serves. */
let otherPage;

const event = (page, text) => page.getByRole("log").getByText(text).first().waitFor();
const shardTitles = (page) => page.locator("#shards > .shard > header").allTextContents();

/** Returns the number of the fifth node's connections from dashboards. */
const pollerCount = async () => String(await call(nodes[4], "", "CLIENT", "LIST")).split("name=balas-survey").length - 1;

async function open(page) {
  tool = await localTool("cluster", first);
  await call(nodes[0], "", "CONFIG", "SET", "http-port", `${firstHttp}`);
  await call(nodes[4], "", "CONFIG", "SET", "http-port", `${otherHttp}`);
  otherPage = await page.context().newPage();
  await otherPage.goto(`http://${at(otherHttp)}/`);
  await otherPage.getByText("No problems").first().waitFor();
  // Without a timeout, no failed request can be what marks the data as stale.
  await page.addInitScript(() => (AbortSignal.timeout = () => new AbortController().signal));
  await page.goto(`http://${at(firstHttp)}/`);
  await status("No problems");
}

async function aHungNodeLeavesStaleDataAndTheSameShards(page) {
  const before = await shardTitles(page);
  assert.match(before.join(), /^Shard 1slots 0–.*Shard 3slots \d+–16383$/);
  await tool("pause", nodes[0]);
  await status("The node that serves this page is not responding.");
  await page.locator("body.is-stale").waitFor();
  await event(otherPage, `${at(nodes[3])} has become master in place of ${at(nodes[0])}`);
  await otherPage.getByRole("button", { name: "Pause" }).click();
  await tool("resume", nodes[0]);
  await card(nodes[0]).getByText("replica", { exact: true }).waitFor();
  await status("No problems");
  assert.deepEqual(await shardTitles(page), before);
}

async function anIsolatedMasterIsRunning(page) {
  await tool("isolate", nodes[1]);
  await status(new RegExp(`Former master ${at(nodes[1])} is partitioned: it is running, but cannot reach the other nodes\\..* Check the network`));
  await card(nodes[1]).getByText("partitioned").waitFor();
  await event(page, `${at(nodes[1])} has lost contact with the other nodes`);
  await page.locator("#status", { hasText: /^!1 problem/ }).waitFor();
}

async function aLossComesWithTheNextStep() {
  await tool("kill", nodes[5]);
  await status(`has no replica. Restart ${at(nodes[5])}, or add a replica with 'balas cluster add-node --replica'`);
  await tool("kill", nodes[2]);
  await status(/No node serves slots .* Restart .* Only if .* are gone for good, .*'balas restore'/);
}

async function theEventsOutlastAPause(page) {
  await page.goto("about:blank");
  // The other page was paused first, so its poller is the first to disconnect.
  await until("a poller disconnects", async () => (await pollerCount()) < 2);
  await otherPage.getByRole("button", { name: "Resume" }).click();
  await otherPage.locator("#status", { hasText: "No node serves slots" }).waitFor();
  await event(otherPage, `${at(nodes[3])} has become master in place of ${at(nodes[0])}`);
  await event(otherPage, `${at(nodes[4])} has become master in place of ${at(nodes[1])} (within the preceding`);
}

inBrowser([open, aHungNodeLeavesStaleDataAndTheSameShards, anIsolatedMasterIsRunning, aLossComesWithTheNextStep, theEventsOutlastAPause]);
