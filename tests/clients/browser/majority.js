// Watches the dashboard of a local cluster during a slot migration, and while the masters lack a majority.
"use strict";

const assert = require("node:assert/strict");
const { ports } = require("../common.js");
const { call } = require("./common.js");
const { at, card, inBrowser, localTool, status, total } = require("./page.js");

const [first, http] = ports;
const [killed, isolated, last] = [0, 1, 2].map((n) => first + n);
const replicas = [3, 4, 5].map((n) => first + n);

/** @param {string} value */
const forbidFailovers = (value) => Promise.all(replicas.map((port) => call(port, "", "CONFIG", "SET", "cluster-replica-no-failover", value)));

async function aRunningMigrationIsNoProblem(page) {
  await call(last, "", "CONFIG", "SET", "http-port", `${http}`);
  await page.goto(`http://${at(http)}/`);
  await status("No problems");
  await call(killed, "", "SET", "{06S}key", "in slot 0");
  await call(killed, "", "CONFIG", "SET", "rdb-key-save-delay", "2000000000");
  await call(killed, "", "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "8", "NODE", String(await call(last, "", "CLUSTER", "MYID")));
  const bar = page.getByRole("progressbar", { name: `9 slots from ${at(killed)} to ${at(last)}` });
  await bar.waitFor();
  await page.locator("#migrations", { hasText: "snapshotting" }).waitFor();
  assert.equal(await page.locator("#status .is-critical").count(), 0);
  await call(killed, "", "CONFIG", "SET", "rdb-key-save-delay", "0");
  await bar.waitFor({ state: "hidden" });
  await page.locator("#shards header", { hasText: /slots 0–8, \d+–16383/ }).waitFor();
  await status("No problems");
}

async function aKillAndAPartitionAreOneIncident(page) {
  const tool = await localTool("cluster", first);
  // Otherwise, a replica could be elected between the two faults.
  await forbidFailovers("yes");
  await tool("kill", killed);
  await tool("isolate", isolated);
  await status(`Master ${at(isolated)} is partitioned`);
  await forbidFailovers("no");
  // A poll that is under way may still add a warning about the changed setting.
  for (let poll = 0; poll < 3; poll++) await page.waitForResponse("**/overview");
  await status(/^!1 problem.*With 1 of 3 masters left to vote.*No node serves slots 9-1092\d, so the whole cluster.*Check the network/);
  const notice = await page.locator("#status").innerText();
  assert.ok(notice.includes(`Master ${at(killed)} is down`) && !notice.includes("recover"), notice);
  await card(isolated).getByText("partitioned").waitFor();
  await total(/^Nodes up4 of 6/);
  assert.equal(await page.locator("#slot-bar .is-down").count(), 2);
  assert.equal(await page.getByRole("button", { name: /^Fail over/ }).count(), 0);

  const announcements = new Set();
  for (let poll = 0; poll < 3; poll++) {
    await page.waitForResponse("**/overview");
    announcements.add(await page.locator("#announcement").textContent());
  }
  assert.equal(announcements.size, 1, [...announcements].join("\n"));

  await tool("heal", isolated);
  await page.locator("#status .notice.is-warning", { hasText: `Former master ${at(killed)} is down` }).waitFor();
}

inBrowser([aRunningMigrationIsNoProblem, aKillAndAPartitionAreOneIncident]);
