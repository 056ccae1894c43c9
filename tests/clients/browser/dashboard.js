// Uses the dashboard in Chromium. tests/tests/dashboard/browser.rs starts the nodes.
"use strict";

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { ports, until } = require("../common.js");
const { call } = require("./common.js");
const { PASSWORD, at, button, card, cell, inBrowser, logIn, openView, repeatUntil, status, total } = require("./page.js");

// The first three nodes are masters, and the others their replicas. The last one is a stock server.
const nodes = ports.slice(0, 6);
const [firstHttp, secondHttp, serverHttp, sentinelHttp, monitoredMaster, monitoredReplica] = ports.slice(6);

/** Names of clients and users cannot contain spaces. */
const HTML = "<img/src=x/onerror=alert(1)><b>bold</b>";

/** @param {string[]} words */
const onAllNodes = (...words) => Promise.all(nodes.map((port) => call(port, PASSWORD, ...words)));

async function withoutPasswordThereIsNoLogin(page) {
  await page.goto(`http://${at(firstHttp)}/`);
  await status("No problems");
  assert.equal(await page.locator("#login").isVisible(), false);
  const shards = [0, 1, 2].map((n) => [nodes[n], nodes[n + 3]]);
  assert.deepEqual(await page.locator(".node .address").allTextContents(), shards.flat().map(at));
  await page.getByRole("img", { name: "16,384 of 16,384 slots have an owner" }).waitFor();
  // The last shard has a Redis replica.
  await page.locator(".protection", { hasText: "Protected: no single failure loses an acknowledged write" }).nth(1).waitFor();
  await page.locator(".protection", { hasText: /^Not protected\. \S/ }).waitFor();
  await page.getByRole("figure", { name: /^Memory/ }).getByRole("img", { name: /between .*iB and/ }).waitFor();
  await page.locator("#charts-note", { hasText: at(nodes[5]) }).waitFor();
  assert.ok(!(await page.locator("#charts-note").innerText()).includes(at(nodes[1])), "another node has a history");
}

async function theTotalsAgreeWithTheDetails(page) {
  await page.route("**/overview", async (route) => {
    const overview = await (await route.fetch()).json();
    for (const node of overview.shards.flatMap((shard) => shard.nodes)) node.figures.ops_per_s = node.role === "master" ? 100 : 40;
    overview.shards[1].nodes[0].figures.replica_lag_bytes = 5 << 20;
    overview.shards[1].nodes[1].figures.lag_bytes = 2 << 20;
    await route.fulfill({ json: overview });
  });
  await total(/^Commands\/s300plus 120 on replicas$/);
  await total(/^Replication lag2 MiB/);
  await card(nodes[4]).getByText("2 MiB", { exact: true }).first().waitFor();
  await page.unrouteAll({ behavior: "wait" });

  const client = new Redis({ host: "127.0.0.1", port: nodes[0] });
  const top = new Redis({ host: "127.0.0.1", port: nodes[1], connectionName: "balas-survey" });
  await top.ping();
  await client.ping();
  await total(/^Clients1\D/);
  await openView("Clients");
  await page.getByText("1 client and 3 replication links.", { exact: true }).waitFor();
  await page.getByRole("checkbox", { name: "Show monitoring" }).check();
  await page.getByRole("cell", { name: "balas-survey" }).waitFor();
  top.disconnect();
  client.disconnect();
  await openView("Overview");
}

async function theCommandsOpenWithRates(page) {
  let replies = 0;
  await page.route("**/commands", (route) => {
    const rate = replies++ === 0 ? null : 7;
    const row = { name: "get", calls: 9, calls_per_s: rate, errors_per_s: rate, cpu: rate, mean_us: rate, p99_us: rate };
    return route.fulfill({ json: { commands: { rows: [row], notes: [] } } });
  });
  await openView("Commands");
  assert.equal(await page.locator("#commands-view td").nth(1).textContent(), "7");
  await openView("Overview");
  await page.unrouteAll({ behavior: "wait" });
}

async function aRedirectIsNoError(page) {
  await openView("Commands");
  const client = new Redis({ host: "127.0.0.1", port: nodes[0] });
  const getBoth = async () => {
    await assert.rejects(client.get("a"), /MOVED/);
    await client.get("b");
  };
  await repeatUntil(page.getByRole("row", { name: /^get (?!0 )[\d.]+ 0 / }), getBoth);
  client.disconnect();
  await openView("Overview");
}

async function theHotSlotsSayFirstHowToEnableThem(page) {
  await call(nodes[0], PASSWORD, "SET", "b", "x");
  await openView("Hot slots");
  await cell("3300").waitFor();
  const hint = page.locator("#slots-view .notice", { hasText: "CONFIG SET cluster-slot-stats-enabled yes" });
  assert.ok((await hint.boundingBox()).y < (await cell("3300").boundingBox()).y);
  assert.deepEqual(await page.locator("#slots-view th").allTextContents(), ["Slot", "Node", "Keys"]);
  await call(nodes[0], PASSWORD, "DEL", "b");
  await openView("Overview");
}

/** The migration is added to the replies, so that its figures are known. majority.js shows a real one. */
async function aMigrationIsShownWhileItRuns(page) {
  const figures = { keys: 1500, keys_total: 2000, keys_per_s: 500, bytes_per_s: 2048 };
  const migration = { source: "a:1", target: "b:2", slots: 9, state: "snapshotting", ...figures };
  await page.route("**/overview", async (route) => {
    const overview = await (await route.fetch()).json();
    assert.deepEqual(overview.migrations, []);
    await route.fulfill({ json: { ...overview, migrations: [migration] } });
  });
  const bar = page.getByRole("progressbar", { name: "9 slots from a:1 to b:2" });
  assert.equal(await bar.getAttribute("value"), "0.75");
  await page.getByText("snapshotting · 1,500 of 2,000 keys · 500 keys/s · 2 KiB/s").waitFor();
  await page.unrouteAll({ behavior: "wait" });
  await bar.waitFor({ state: "hidden" });
}

async function refusedWritesLeadToTheirNode(page) {
  const onThird = (/** @type {string[]} */ ...words) => call(nodes[2], PASSWORD, ...words);
  await page.locator(".node .address").first().waitFor();
  const order = await page.locator(".node .address").allTextContents();
  await onThird("CONFIG", "SET", "maxmemory", "1");
  await status(`Writes are rejected on ${at(nodes[2])}: maxmemory is reached`);
  assert.deepEqual(await page.locator(".node .address").allTextContents(), order);
  assert.deepEqual(await page.locator(".node:not(.has-none) .address").allTextContents(), [at(nodes[2])]);
  // The periodic comparison of settings may have added warnings that name the same node.
  await page.locator("#status li", { hasText: "Writes are rejected" }).getByRole("link", { name: at(nodes[2]) }).click();
  await page.locator(".facts div", { hasText: "maxmemory1 B" }).waitFor();
  await page.getByRole("figure", { name: "Share of maxmemory" }).getByRole("img", { name: /between/ }).waitFor();
  await onThird("CONFIG", "SET", "maxmemory", "0");

  await page.locator("#node-links").getByRole("link", { name: "Hot keys" }).click();
  await button("Track keys").click();
  await repeatUntil(page.getByRole("row", { name: new RegExp(`^a .* ${at(nodes[2])}$`) }), () => onThird("GET", "a"));
  await openView("Commands");
  await page.getByRole("cell", { name: "config|set" }).waitFor();
  await openView("Overview");
}

/** Thirty nodes take too long to start, so the replies of the node get more shards. */
async function ofManyShardsTheFailedOneComesFirst(page) {
  await page.route("**/overview", async (route) => {
    const overview = await (await route.fetch()).json();
    for (let number = 4; number <= 15; number++) {
      const copies = overview.shards[0].nodes.map((node, n) => ({ ...node, id: `n${number}:${n}`, address: `n${number}:${n}` }));
      overview.shards.push({ number, name: null, slots: [], nodes: copies });
    }
    await route.fulfill({ json: { ...overview, problems: [{ severity: "critical", text: "n14:0 is down", nodes: ["n14:0"] }] } });
  });
  await status("n14:0 is down");
  assert.deepEqual(await page.locator("#shards h3").allTextContents(), ["Shard 14"]);
  assert.equal(await page.locator("#compact-shards .shard.has-none").count(), 14);
  await page.unrouteAll({ behavior: "wait" });
  await status("No problems");
}

async function aPasswordBringsTheLoginForm(page) {
  await onAllNodes("CONFIG", "SET", "masterauth", PASSWORD, "requirepass", PASSWORD);
  await logIn("", "wrong");
  await page.getByRole("alert").getByText("password is wrong").waitFor();
  assert.equal(await page.locator(".node").count(), 0);
}

async function aUserSeesOnlyWhatItsRulesAllow(page) {
  await onAllNodes("ACL", "SETUSER", HTML, "on", `>${PASSWORD}`);
  await logIn(HTML);
  await status("no permission to run INFO");
  assert.equal(await page.locator("#user").textContent(), HTML);
  assert.equal(await page.locator(".node").count(), 0);

  await onAllNodes("ACL", "SETUSER", HTML, "+info", "+cluster|info", "+cluster|nodes");
  await card(nodes[5]).waitFor();
  assert.equal(await page.getByRole("button", { name: /Fail over/ }).count(), 0);
  await openView("Clients");
  await page.getByText("no permission to run CLIENT LIST").waitFor();

  await onAllNodes("ACL", "DELUSER", HTML);
  await logIn("default");
}

async function namesStayText(page) {
  const client = new Redis({ host: "127.0.0.1", port: nodes[1], password: PASSWORD, connectionName: HTML });
  await client.config("SET", "slowlog-log-slower-than", "0");
  await client.echo(`<script>alert(2)</script>`);
  await client.config("SET", "slowlog-log-slower-than", "-1");
  await openView("Slow log");
  await page.getByRole("cell", { name: "echo <script>alert(2)</script>", exact: true }).waitFor();
  await openView("Clients");
  await page.getByRole("searchbox").fill("onerror");
  await page.getByText(/^Showing 1 of \d+ clients?/).waitFor();
  await page.getByRole("cell", { name: HTML, exact: true }).waitFor();
  assert.equal(await page.locator("td *").count(), 0);
  client.disconnect();
}

async function theTreemapShowsWhatFillsTheMemory(page) {
  const client = new Redis.Cluster([{ host: "127.0.0.1", port: nodes[0] }], { redisOptions: { password: PASSWORD } });
  const sizes = { "shop:cart": 40_000, "shop:<b>x": 20_000, log: 20_000 };
  for (const [prefix, size] of Object.entries(sizes)) {
    await Promise.all([1, 2, 3].map((id) => client.set(`${prefix}:${id}`, "x".repeat(size))));
  }
  client.disconnect();
  await openView("Memory");
  const tile = (/** @type {string} */ name) => page.locator(`#treemap > [data-key="${name}"]`);
  const [shop, log] = [await tile("shop:*").boundingBox(), await tile("log:*").boundingBox()];
  assert.equal(Math.round((shop.width * shop.height) / (log.width * log.height)), 3);
  await tile("log:*").focus();
  for (const [key, name] of [["ArrowLeft", "shop:*"], ["Enter", "shop:cart:*"], ["ArrowRight", "shop:<b>x:*"], ["Escape", "shop:*"]]) {
    await page.keyboard.press(key);
    await tile(name).and(page.locator(":focus")).waitFor();
  }
  await page.getByRole("cell", { name: "shop:<b>x:1" }).waitFor();
  assert.equal(await page.locator("#memory-view b").count(), 0);

  // Only the first node serves the page, but each one applies its own rules.
  await call(nodes[1], PASSWORD, "ACL", "SETUSER", "default", "-scan");
  await button("Count every key").click();
  await page.getByRole("alert").getByText(`The result is incomplete. ${at(nodes[1])}: the user may not measure memory`).waitFor();
  await call(nodes[1], PASSWORD, "ACL", "SETUSER", "default", "+@all");
  await openView("Overview");
}

/** Writes keys until the returned function is called, which checks that they all exist. */
async function startWriting() {
  const seeds = nodes.map((port) => ({ host: "127.0.0.1", port }));
  const cluster = new Redis.Cluster(seeds, { redisOptions: { password: PASSWORD } });
  let [written, hasEnded] = [0, false];
  const writer = (async () => {
    // The first master has this slot.
    for (; !hasEnded; written++) await Promise.all([cluster.set(`{b}:${written}`, "x"), sleep(2)]);
  })();
  const waitForWrites = (least = written + 20) => until("keys are written", () => written >= least);
  await waitForWrites();
  return async () => {
    await waitForWrites();
    hasEnded = true;
    await writer;
    assert.equal(await cluster.exists(Array.from({ length: written }, (_, n) => `{b}:${n}`)), written);
    cluster.disconnect();
  };
}

async function aFailoverUnderLoadLosesNothing(page) {
  const stopWriting = await startWriting();
  await openView("Overview");
  const failOver = button(`Fail over to ${at(nodes[3])}`);
  await failOver.press("Enter");
  // The focus is on the button that cancels, and returns.
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  assert.doesNotMatch(String(await call(nodes[3], PASSWORD, "CLUSTER", "INFO")), /mfstart_sent/);
  await page.keyboard.press("Enter");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.getByText(`Done: ${at(nodes[3])} is the master.`).waitFor();
  await page.keyboard.press("Escape");
  await page.locator("#shards-title:focus").waitFor();
  await card(nodes[3]).getByText("master").waitFor();
  await card(nodes[0]).getByText("replica", { exact: true }).waitFor();
  await page.getByRole("log").getByText(`${at(nodes[3])} has become master`).waitFor();
  await stopWriting();
}

async function aKilledMasterIsShownAndReplaced(page) {
  console.log(`> kill ${nodes[2]}`);
  await status(new RegExp(`${at(nodes[2])} is down`));
  await page.locator(".is-silent", { hasText: at(nodes[2]) }).waitFor();
  await page.locator(".is-master", { hasText: at(nodes[5]) }).waitFor();
}

async function itFitsAPhone(page) {
  await page.setViewportSize({ width: 360, height: 700 });
  await page.emulateMedia({ colorScheme: "dark" });
  for (const name of ["Commands", "Memory", "Hot slots", "Slow log", "Clients", "Overview"]) {
    await openView(name);
    for (const size of ["200%", ""]) {
      await page.locator("html").evaluate((html, fontSize) => Object.assign(html.style, { fontSize }), size);
      assert.equal(await page.locator("html").evaluate((html) => html.scrollWidth), 360, `${name} ${size}`);
    }
  }
}

async function withoutItsNodeThePageLinksToOthers(page) {
  await page.route("**/api/*", (route) => route.abort());
  const other = page.locator("#status").getByRole("link", { name: at(secondHttp) });
  assert.equal(await other.getAttribute("href"), `http://${at(secondHttp)}/`);
  await page.unrouteAll({ behavior: "wait" });
}

async function aMasterIsShownWithItsReplica(page) {
  await page.goto(`http://${at(serverHttp)}/`);
  await page.locator(".is-master", { hasText: at(monitoredMaster) }).waitFor();
  await page.locator(".is-replica", { hasText: at(monitoredReplica) }).waitFor();
  assert.equal(await page.getByRole("button", { name: /Fail over/ }).count(), 0);
}

async function aSentinelFailsOver(page) {
  await page.goto(`http://${at(sentinelHttp)}/`);
  await page.locator(".is-sentinel").waitFor();
  await openView("Memory");
  await page.getByText("Every key was counted.").waitFor();
  await openView("Overview");
  await button("Fail over m").click();
  await button("Start failover").dblclick();
  await page.getByText(`Done: ${at(monitoredReplica)} is the master.`).waitFor();
}

inBrowser([
  withoutPasswordThereIsNoLogin,
  theTotalsAgreeWithTheDetails,
  theCommandsOpenWithRates,
  aRedirectIsNoError,
  theHotSlotsSayFirstHowToEnableThem,
  aMigrationIsShownWhileItRuns,
  refusedWritesLeadToTheirNode,
  ofManyShardsTheFailedOneComesFirst,
  aPasswordBringsTheLoginForm,
  aUserSeesOnlyWhatItsRulesAllow,
  namesStayText,
  theTreemapShowsWhatFillsTheMemory,
  aFailoverUnderLoadLosesNothing,
  aKilledMasterIsShownAndReplaced,
  itFitsAPhone,
  withoutItsNodeThePageLinksToOthers,
  aMasterIsShownWithItsReplica,
  aSentinelFailsOver,
]);
