// Uses the dashboards of a Sentinel and a server that `balas sentinel up` has started.
"use strict";

const assert = require("node:assert/strict");
const { ports } = require("../common.js");
const { call } = require("./common.js");
const { at, button, card, cell, inBrowser, localTool, openView, repeatUntil, status } = require("./page.js");

const [master, sentinel, sentinelHttp, replicaHttp] = ports;

let tool;

const read = () => call(master, "", "GET", "hot");

async function everyTabOfASentinelShowsTheServers(page) {
  tool = await localTool("sentinel", master);
  await call(master, "", "CONFIG", "SET", "slowlog-log-slower-than", "0");
  await call(master, "", "SET", "hot", "x");
  await call(master, "", "CONFIG", "SET", "slowlog-log-slower-than", "-1");
  await call(master, "", "CONFIG", "REWRITE");
  await page.goto(`http://${at(sentinelHttp)}/`);
  await status("No problems");
  await repeatUntil(page.locator("#totals > div", { hasText: /^p99 latency\d/ }), read);
  const tabs = {
    Commands: () => cell("get").waitFor(),
    Memory: () => cell("hot").waitFor(),
    "Hot keys": () => repeatUntil(cell("hot"), () => button("Track keys").click().then(read)),
    "Slow log": () => cell("SET hot x").waitFor(),
    Clients: () => cell("replication").waitFor(),
    Overview: () => card(sentinel).waitFor(),
  };
  assert.deepEqual((await page.locator("#tabs a:visible").allTextContents()).sort(), Object.keys(tabs).sort());
  for (const [name, showsData] of Object.entries(tabs)) {
    await openView(name);
    await showsData();
  }
}

async function aServerShowsOneMasterAfterAFailover(page) {
  await call(master + 1, "", "CONFIG", "SET", "http-port", `${replicaHttp}`);
  await page.goto(`http://${at(replicaHttp)}/`);
  await page.getByText("1 master, 2 replicas").waitFor();
  await status("No problems");
  await tool("kill", master);
  await page.locator("#status .is-warning", { hasText: `1 problem warning Former master ${at(master)} is down` }).waitFor();
  await page.getByText("1 master, 2 replicas").waitFor();
}

async function bothPagesNoticeThatTheQuorumIsLost(page) {
  await tool("kill", sentinel + 1);
  await tool("kill", sentinel + 2);
  await status("The Sentinels have no quorum: a failover needs 2, but 1 can reach");
  await page.goto(`http://${at(sentinelHttp)}/`);
  await status(`no failover is possible. Restart ${at(sentinel + 1)} and ${at(sentinel + 2)}`);
  await status(/^!2 problems/);
  assert.doesNotMatch(await page.locator("#status").innerText(), /NOQUORUM|RESET/);
  assert.equal(await page.getByRole("button", { name: /^Fail over/ }).count(), 0);
}

inBrowser([everyTabOfASentinelShowsTheServers, aServerShowsOneMasterAfterAFailover, bothPagesNoticeThatTheQuorumIsLost]);
