#!/usr/bin/env node
// `npx balas`: runs the binary, and passes signals and the exit code on.
"use strict";

const { spawn } = require("node:child_process");
const { signals } = require("node:os").constants;
const { binaryPath } = require("./control.js");

/** @param {unknown} error */
function fail(error) {
  console.error(String(error));
  process.exitCode = 1;
}

try {
  const child = spawn(binaryPath(), process.argv.slice(2), { stdio: "inherit" });
  process.on("SIGTERM", () => child.kill("SIGTERM"));
  process.on("SIGHUP", () => child.kill("SIGHUP"));
  // A terminal sends Ctrl-C to the binary, too. A second one would end it before it has saved its data.
  process.on("SIGINT", () => process.stderr.isTTY || child.kill("SIGINT"));
  child.on("error", fail);
  child.on("exit", (code, signal) => (process.exitCode = signal ? 128 + signals[signal] : (code ?? 1)));
} catch (error) {
  fail(error);
}
