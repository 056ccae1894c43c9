// Makes the screenshots in docs/images/ from a real cluster under load. docs/internals/contributing.md has the command.
//
// Arguments: the binary, the first port of the cluster, and the seconds of load before the screenshots.
"use strict";

const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { launch } = require("./common.js");
const { terminalPage } = require("./terminal.js");

/** @import { Browser, BrowserContextOptions } from "playwright-core" */

const [binary = "target/release/balas", port = "7000", loadSeconds = "300"] = process.argv.slice(2);
const IMAGES = path.join(__dirname, "../../../docs/images");
const TICK_MS = 50;
const TERMINAL = { columns: 120, lines: 24 };

/** @param {string[]} args */
const balas = (...args) => execFileSync(binary, args, { encoding: "utf8" });

/**
 * Reads and fills a cache, with a load that rises and falls, until the signal ends it.
 * @param {AbortSignal} signal
 */
async function load(signal) {
  const connect = (/** @type {string} */ connectionName) =>
    new Redis.Cluster([{ host: "127.0.0.1", port: Number(port) }], {
      enableAutoPipelining: true,
      redisOptions: { connectionName },
    });
  const clients = ["web-1", "web-2", "web-3", "worker-1"].map(connect);
  const visit = async (/** @type {Redis.Cluster} */ client) => {
    // Hash tags make the shards differ.
    const prefix = ["page", "page", "page", "page", "{eu}", "{eu}", "{us}"][Math.floor(7 * Math.random())];
    const key = `${prefix}:${Math.floor(100_000 * Math.random() ** 8)}`;
    if ((await client.get(key)) === null) await client.set(key, "x".repeat(400), "EX", 3600);
  };
  const startMs = Date.now();
  for (let tick = 0; !signal.aborted; tick++) {
    const seconds = (tick * TICK_MS) / 1000;
    const wave = 1 + 0.3 * Math.sin(seconds / 25) + 0.1 * Math.sin(seconds / 7);
    const visits = Array.from({ length: Math.round(90 * wave) }, (_, n) => visit(clients[n % 3]));
    const counts = Array.from({ length: Math.round(10 * wave) }, () => clients[3].incr("jobs"));
    await Promise.all([...visits, ...counts, sleep(Math.max(0, startMs + (tick + 1) * TICK_MS - Date.now()))]);
  }
  clients.forEach((client) => client.disconnect());
}

/**
 * Opens the dashboard, and waits until it has rates and charts.
 * @param {Browser} browser
 * @param {string} url
 * @param {BrowserContextOptions} options
 */
async function open(browser, url, options) {
  const page = await browser.newPage(options);
  await page.goto(url);
  await page.locator("#totals div", { hasText: /Commands\/s[1-9]/ }).waitFor();
  await sleep(3000);
  return page;
}

/**
 * @param {Browser} browser
 * @param {string} url
 */
async function shootDashboard(browser, url) {
  const desktop = await open(browser, url, { viewport: { width: 1280, height: 800 }, deviceScaleFactor: 1.5 });
  save("dashboard.png", await desktop.screenshot({ fullPage: true }));
  await desktop.close();

  const viewport = { width: 390, height: 690 };
  const phone = await open(browser, url, { viewport, colorScheme: "dark", isMobile: true, deviceScaleFactor: 1.5 });
  balas("cli", "-p", `${Number(port) + 3}`, "shutdown", "nosave", "now");
  await phone.locator(".is-silent").waitFor();
  save("dashboard-phone.png", await phone.screenshot());
}

/** Writes the keys of a small shop. */
async function fillShop() {
  const client = new Redis.Cluster([{ host: "127.0.0.1", port: Number(port) }], { enableAutoPipelining: true });
  await client.ping();
  await Promise.all(client.nodes("master").map((node) => node.flushall()));
  const text = (/** @type {number} */ bytes) => "x".repeat(bytes);
  for (let id = 0; id < 2000; id++) {
    await Promise.all([
      client.set(`cache:page:${id}`, text(6000), ...(id % 3 ? ["EX", 3600] : [])),
      client.set(`cache:search:${id}`, text(2500), "EX", 3600),
      client.set(`session:${crypto.randomUUID()}`, text(3000), "EX", 3600),
      client.hset(`user:${id}:profile`, "about", text(2800)),
      client.rpush(`user:${id}:cart`, text(1400)),
      client.sadd(`user:${id}:likes`, text(600)),
      client.xadd("events:orders", "*", "order", text(2000)),
      client.zadd(`ranking:${id % 3 ? "all" : "week"}`, id, id + text(1200)),
      client.rpush("queue:mail", text(500)),
    ]);
  }
  client.disconnect();
}

/**
 * @param {Browser} browser
 * @param {string} url
 */
async function shootMemory(browser, url) {
  await fillShop();
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, deviceScaleFactor: 1.5 });
  await page.goto(`${url}#memory`);
  await page.locator(".tile").first().hover();
  save("memory.png", await page.locator("#memory-map").screenshot());
}

/**
 * Runs `balas top` in a terminal for the time of the load, and returns its last screen.
 * @param {string} folder
 * @param {AbortSignal} signal
 */
async function runTop(folder, signal) {
  const tmux = (/** @type {string[]} */ ...args) =>
    execFileSync("tmux", ["-u", "-f", "/dev/null", "-S", path.join(folder, "tmux"), ...args], { encoding: "utf8" });
  const size = ["-x", `${TERMINAL.columns}`, "-y", `${TERMINAL.lines}`];
  tmux("new-session", "-d", ...size, "env", "LANG=C.UTF-8", path.resolve(binary), "top", `127.0.0.1:${port}`);
  try {
    await sleep(Number(loadSeconds) * 1000, undefined, { signal });
    return tmux("capture-pane", "-p", "-e", "-N");
  } finally {
    tmux("kill-session");
  }
}

/**
 * Writes an image with a palette of 256 colours, which takes a third of the space.
 * @param {string} name
 * @param {Buffer} png
 */
function save(name, png) {
  fs.writeFileSync(path.join(IMAGES, name), execFileSync("pngquant", ["--nofs", "--speed", "1", "-"], { input: png }));
}

/**
 * @param {Browser} browser
 * @param {string} screen
 */
async function shootTerminal(browser, screen) {
  const page = await browser.newPage({ deviceScaleFactor: 2 });
  await page.setContent(terminalPage(screen));
  save("top.png", await page.locator("pre").screenshot({ omitBackground: true }));
}

async function main() {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "balas-screenshots-"));
  const cluster = path.join(folder, "cluster");
  const stop = new AbortController();
  process.on("SIGINT", () => stop.abort());
  const url = balas("cluster", "up", "--detach", "--dir", cluster, "--port", port).match(/Dashboard: (\S+)/)?.[1];
  const loading = load(stop.signal).catch((error) => stop.abort(error));
  let browser;
  try {
    if (!url) throw new Error("the cluster has no dashboard");
    const screen = await runTop(folder, stop.signal);
    browser = await launch();
    await shootTerminal(browser, screen);
    await shootDashboard(browser, url);
    stop.abort();
    await loading;
    await shootMemory(browser, url);
  } finally {
    stop.abort();
    await Promise.allSettled([loading, browser?.close()]);
    balas("cluster", "down", "--dir", cluster);
    fs.rmSync(folder, { recursive: true });
  }
}

main();
