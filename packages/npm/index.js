// The kinds of deployment. Each method is one request to `balas cluster control`. index.d.ts describes them.
"use strict";

const { BalasError, Control, binaryPath } = require("./control.js");

/** @import * as api from "./index.d.ts" */
/** @typedef {InstanceType<typeof Control>} Control */
/** @typedef {{ host: string, port: number, url: string }} Address */
/**
 * @typedef {object} Description The first reply.
 * @property {Address[]} nodes
 * @property {Address[]} sentinels
 * @property {string} master_name
 * @property {string | null} password
 * @property {string | null} ca_file
 * @property {string} directory
 * @property {string[]} [notes]
 */

/**
 * @param {api.ClusterOptions & api.SentinelOptions & { standalone?: boolean, group?: boolean }} options
 * @returns {Promise<[Control, Description]>}
 */
async function start({ settings = {}, password, data = [], sentinelPort, startTime, ...options }) {
  const args = Object.entries(settings).flatMap(([name, given]) =>
    [given].flat().map((value) => `--set=${name}=${typeof value === "boolean" ? (value ? "yes" : "no") : value}`),
  );
  args.push(...[data].flat().map((path) => `--data=${path}`));
  if (startTime !== undefined && startTime !== null) args.push(`--start-time=${new Date(startTime).getTime() / 1000}`);
  const flags = { pass: password || false, "sentinel-port": sentinelPort, ...options };
  for (const [name, value = false] of Object.entries(flags)) {
    if (value !== false) args.push(value === true ? `--${name}` : `--${name}=${value}`);
  }
  const control = new Control(args);
  return [control, await control.reply()];
}

/** @param {api.SlotOrKey} slot */
function encode(slot) {
  return ArrayBuffer.isView(slot) ? Array.from(slot) : slot;
}

/**
 * @param {Deployment} deployment
 * @param {number} port
 */
function nodeAt(deployment, port) {
  return deployment.nodes.filter((node) => node.port === port)[0];
}

/** @implements {api.Node} */
class Node {
  #request;
  #change;

  /**
   * @param {Control} control
   * @param {Address} address
   */
  constructor(control, { host, port, url }) {
    this.#request = (/** @type {string} */ command) => control.request(command, { port });
    this.#change = (/** @type {string} */ command) => control.change(command, { port });
    this.host = host;
    this.port = port;
    this.url = url;
  }

  async state() {
    return (await this.#request("process")).state;
  }

  async pid() {
    return (await this.#request("process")).pid ?? undefined;
  }

  async kill() {
    await this.#change("kill");
  }

  async pause() {
    await this.#change("pause");
  }

  async resume() {
    await this.#change("resume");
  }

  async restart() {
    await this.#change("restart");
  }

  async isolate() {
    await this.#change("isolate");
  }

  async pauseReplication() {
    await this.#change("pause_replication");
  }

  async heal() {
    await this.#change("heal");
  }
}

/** @implements {api.Deployment} */
class Deployment {
  /** @param {[Control, Description]} started */
  constructor([control, facts]) {
    /** @protected */
    this._control = control;
    this.nodes = facts.nodes.map((address) => new Node(control, address));
    this.host = facts.nodes[0].host;
    this.port = facts.nodes[0].port;
    this.url = facts.nodes[0].url;
    this.password = facts.password ?? undefined;
    this.caFile = facts.ca_file ?? undefined;
    this.directory = facts.directory;
    facts.notes?.forEach((note) => process.emitWarning(note, "BalasWarning"));
    control.onEntry = (entry) => {
      const { host, port, url } = nodeAt(this, entry);
      Object.assign(this, { host, port, url });
    };
  }

  masters() {
    return this.#nodesByMaster((master) => master === null);
  }

  /** @param {api.Node} [of] */
  replicas(of) {
    return this.#nodesByMaster((master) => (of ? master === of.port : master !== null));
  }

  /** @param {(master: number | null) => boolean} isWanted */
  async #nodesByMaster(isWanted) {
    /** @type {{ port: number, master: number | null }[]} */
    const roles = await this._control.request("roles");
    return roles.filter(({ master }) => isWanted(master)).map(({ port }) => nodeAt(this, port));
  }

  /** @param {number} [timeoutMs] */
  async waitReady(timeoutMs) {
    await this._control.change("wait_ready", { timeout_ms: timeoutMs });
  }

  async heal() {
    await this._control.change("heal");
  }

  /** @param {number} ms */
  async advanceTime(ms) {
    if (!Number.isFinite(ms)) throw new BalasError("the time must be a finite number of milliseconds");
    await this._control.request("advance_time", { ms });
  }

  /** @param {{ dataOnly?: boolean }} [options] */
  async reset(options = {}) {
    if (options?.dataOnly) {
      await this._control.change("reset", { data_only: true });
      return;
    }
    await this._control.request("reset");
    this._control.onEntry(this.nodes[0].port);
  }

  logs() {
    return this._control.request("logs");
  }

  stop() {
    return this._control.stop();
  }

  [Symbol.asyncDispose]() {
    return this.stop();
  }
}

/** @implements {api.Server} */
class Server extends Deployment {
  node = this.nodes[0];

  /** @param {api.Options} options */
  static async start(options = {}) {
    return new Server(await start({ ...options, standalone: true }));
  }
}

/** @implements {api.Cluster} */
class Cluster extends Deployment {
  /** @param {api.ClusterOptions} options */
  static async start(options = {}) {
    return new Cluster(await start(options));
  }

  /** @param {api.SlotOrKey} slot */
  async masterOf(slot) {
    return nodeAt(this, await this._control.request("master_of", { slot: encode(slot) }));
  }

  /** @param {api.Node} node */
  async failover(node) {
    return nodeAt(this, await this._control.change("failover", { port: node?.port }));
  }

  /**
   * @param {api.SlotOrKey} slot
   * @param {api.Node} [to]
   */
  async moveSlot(slot, to) {
    return nodeAt(this, await this._control.request("move_slot", { slot: encode(slot), port: to?.port }));
  }
}

/** @implements {api.MonitoredDeployment} */
class MonitoredDeployment extends Deployment {
  /** @param {[Control, Description]} started */
  constructor([control, facts]) {
    super([control, facts]);
    this.sentinels = facts.sentinels.map((address) => new Node(control, address));
    this.masterName = facts.master_name;
  }

  async master() {
    return nodeAt(this, await this._control.request("master_of", { slot: 0 }));
  }

  async failover() {
    return nodeAt(this, await this._control.change("failover"));
  }
}

/** @implements {api.SentinelGroup} */
class SentinelGroup extends MonitoredDeployment {
  /** @param {api.SentinelOptions} options */
  static async start({ sentinels = 3, ...options } = {}) {
    return new SentinelGroup(await start({ ...options, sentinels }));
  }
}

/** @implements {api.Group} */
class Group extends MonitoredDeployment {
  /** @param {api.GroupOptions} options */
  static async start(options = {}) {
    return new Group(await start({ ...options, group: true }));
  }
}

module.exports = { BalasError, Cluster, Deployment, Group, MonitoredDeployment, SentinelGroup, Server, binaryPath };
