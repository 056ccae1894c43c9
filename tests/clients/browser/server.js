// Uses the dashboard of a single server: its keys, its memory and its sessions.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { ports } = require("../common.js");
const { call } = require("./common.js");
const { PASSWORD, at, button, cell, inBrowser, logIn, openView, status } = require("./page.js");

const [port, httpPort] = ports;

const REVERSED = "a\u202ebc";
const ESCAPED = String.raw`a\u{202e}bc`;
const JOINED_EMOJI = "\u{1f469}\u200d\u{1f4bb}";

const send = (/** @type {string[]} */ ...words) => call(port, PASSWORD, ...words);

async function theShareOfMaxmemoryIsWhatTheLimitCounts(page) {
  await page.goto(`http://${at(httpPort)}/`);
  await status("No problems");
  const overview = await (await page.waitForResponse("**/overview")).json();
  const { figures } = overview.shards[0].nodes[0];
  const { counted_memory_bytes, memory_bytes, maxmemory_bytes } = figures;
  assert.ok(counted_memory_bytes < memory_bytes, "the dashboard's own memory does not count");
  assert.equal(overview.totals.memory_share, counted_memory_bytes / maxmemory_bytes);
  // A real limit that is so close would make the server reject writes at random.
  figures.maxmemory_bytes = 2 * counted_memory_bytes;
  await page.route("**/overview", (route) => route.fulfill({ json: overview }));
  await page.locator(".node dl div", { hasText: "of maxmemory50%" }).waitFor();
  await page.unrouteAll({ behavior: "wait" });
}

async function eachTypeHasANameAndAColor(page) {
  const commands = `SET k0 v; HSET k1 f v; ZADD k2 1 m; LPUSH k3 v; XADD k4 * f v; SADD k5 m; JSON.SET k6 $ 1; BF.ADD k7 m; CF.ADD k8 m;
    CMS.INITBYDIM k9 9 2; TOPK.RESERVE k10 3; TDIGEST.CREATE k11; ARSET k12 0 v; VADD k13 VALUES 2 1 2 m; TS.CREATE k14`.split(/;\s+/);
  for (const command of commands) await send(...command.split(" "));
  await send("MSET", "", "v", REVERSED, "v", JOINED_EMOJI, "v", "\0", "v", String.raw`\x00`, "v");
  await openView("Memory");
  for (const name of ["time series", "Bloom filters", "JSON documents", '""', ESCAPED, JOINED_EMOJI, String.raw`\x00`, String.raw`\x5cx00`]) await cell(name).waitFor();
  const text = await page.locator("#memory-view").textContent();
  assert.doesNotMatch(text, /-TYPE|MBbloom|ReJSON|\u202e/);
  const dots = page.locator("#memory-legend .dot");
  const colors = await dots.evaluateAll((all) => all.map((dot) => dot.computedStyleMap().get("background-color").toString()));
  assert.equal(new Set(colors).size, commands.length);
}

async function hotKeysShowTheStateOfTheNodeAndTheirTime(page) {
  const note = (/** @type {string} */ text) => page.locator("#keys-view .notice", { hasText: text }).waitFor();
  await openView("Hot keys");
  await note("no keys have been tracked");
  // This run has no time limit, and makes the node ignore the button.
  await send("HOTKEYS", "START", "METRICS", "1", "CPU");
  await send("MGET", "", REVERSED);
  await button("Track keys").dblclick();
  await note("keys are being tracked");
  await send("HOTKEYS", "STOP");
  await page.reload();
  await note("tracking has ended");
  await cell(ESCAPED).waitFor();
  await page.getByRole("row", { name: /^"" .* \d\d:\d\d:\d\d / }).waitFor();
}

async function aLinkToARemovedNodeSaysSo(page) {
  await page.goto(`http://${at(httpPort)}/#clients?node=gone`);
  await page.locator("#clients-view").getByText("Node not found.").waitFor();
}

async function theViewerOfTheManualLearnsWhatItLacks(page) {
  const manual = fs.readFileSync(`${__dirname}/../../../docs/tasks/monitoring.md`, "utf8");
  await send(...manual.match(/ACL SETUSER viewer .*/)[0].split(" "));
  await button("Log in").click();
  await logIn("viewer", "PASSWORD");
  await button("Log out").waitFor();
  await openView("Memory");
  await page.getByRole("alert").getByText("The user has no permission to run SCAN.").waitFor();
}

async function anEndedSessionGivesAReason(page) {
  await send("ACL", "DELUSER", "viewer");
  await page.getByRole("alert").getByText("Your session has ended.").waitFor();
  await button("Cancel").click();
  await status("No problems");
  await send("CONFIG", "SET", "requirepass", PASSWORD);
  await page.getByRole("alert").getByText("This node has begun to require a login.").waitFor();
}

inBrowser([
  theShareOfMaxmemoryIsWhatTheLimitCounts,
  eachTypeHasANameAndAColor,
  hotKeysShowTheStateOfTheNodeAndTheirTime,
  aLinkToARemovedNodeSaysSo,
  theViewerOfTheManualLearnsWhatItLacks,
  anEndedSessionGivesAReason,
]);
