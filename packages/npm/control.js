// Finds the binary, and exchanges lines of JSON with `balas cluster control`.
"use strict";

const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");

class BalasError extends Error {
  name = "BalasError";
}

function binaryPath() {
  const name = `balas-${process.platform}-${process.arch}`;
  try {
    return process.env.BALAS_BINARY || require.resolve(`${name}/balas`);
  } catch {
    const problem = ["balas-linux-x64", "balas-linux-arm64"].includes(name)
      ? `The package ${name} with the binary is not installed. Install it, or`
      : `Balas has no binary for ${process.platform} on ${process.arch}, only for Linux on x64 and arm64. Instead,`;
    throw new BalasError(`${problem} use the container image \`balas\` (see docs/tasks/containers.md).`);
  }
}

/** The process that owns the nodes. It removes them when this process ends, however that happens. */
class Control {
  #child;
  #lines;
  /** @type {Promise<string>} The error message for requests after the end of the process. */
  #stopReason;
  #waits = 0;
  /** @type {(port: number) => void} Gets the port that a new client should use. */
  onEntry = () => {};

  /** @param {string[]} args */
  constructor(args) {
    const child = spawn(binaryPath(), ["cluster", "control", ...args], { detached: true });
    let errors = "";
    child.stderr.setEncoding("utf8").on("data", (text) => (errors += text));
    child.on("error", (error) => (errors += error.message));
    // The missing reply reports a failed write.
    child.stdin.on("error", () => {});
    this.#stopReason = new Promise((resolve) => {
      child.on("close", () => resolve(errors.trim() || "the deployment has been stopped"));
    });
    this.#lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    this.#child = child;
  }

  /** @param {string} command */
  request(command, args = {}) {
    this.#child.stdin.write(`${JSON.stringify({ command, ...args })}\n`);
    return this.reply();
  }

  /**
   * Sends a request after which another node can be the entry.
   * @param {string} command
   */
  async change(command, args = {}) {
    const [result, entry] = await Promise.all([this.request(command, args), this.request("entry")]);
    this.onEntry(entry);
    return result;
  }

  async reply() {
    const line = await this.#waitFor(this.#lines.next());
    const reply = line.done ? { error: await this.#waitFor(this.#stopReason) } : JSON.parse(line.value);
    if ("error" in reply) throw new BalasError(reply.error);
    return reply.result;
  }

  async stop() {
    this.#child.kill();
    await this.#waitFor(this.#stopReason);
  }

  /**
   * Keeps Node.js running only during a wait, so that a program without `stop` still ends.
   * @template T
   * @param {Promise<T>} promise
   */
  async #waitFor(promise) {
    const pipes = /** @type {import("node:net").Socket[]} */ ([this.#child.stdout, this.#child.stderr]);
    const handles = () => [this.#child, ...pipes.filter((pipe) => !pipe.destroyed)];
    if (this.#waits++ === 0) handles().forEach((handle) => handle.ref());
    try {
      return await promise;
    } finally {
      if (--this.#waits === 0) handles().forEach((handle) => handle.unref());
    }
  }
}

module.exports = { BalasError, Control, binaryPath };
