// The tables of commands, hot keys and slots, the slow log and the clients, which the user can sort and filter.

import * as api from "./api.js";
import { byId, element, patch } from "./dom.js";
import * as format from "./format.js";
import { currentRoute, hashOf } from "./route.js";
import { serversOf } from "./shards.js";

/**
 * @import { Client, Command, HotKey, HotSlot, Listing, Loader, Overview, SlowCommand } from "./api.js"
 * @import { View } from "./route.js"
 */

const PERIOD_MS = 2000;
/** CLIENT LIST delays the commands of a node with many clients, and the slow log can be large. */
const LONG_PERIOD_MS = 5000;
/** Longer than the time for which the node reuses a poll. */
const SECOND_SAMPLE_MS = 1000;

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => string} text
 * @property {(row: Row) => number} [order] Without it, the column is sorted by its text.
 * @property {"is-number" | "is-text"} [style]
 * @property {(row: Row) => boolean} [isKnown] The column is hidden unless this holds for a row.
 */

/** @template Row */
class Table {
  /** @type {Listing<Row> | undefined} */
  #listing;
  #isDescending = true;
  #isNodeUnknown = false;
  #filter = element("input");
  #node = element("select");
  #showsMonitoring = Object.assign(element("input"), { type: "checkbox" });
  #head = element("tr");
  #body = element("tbody");
  #frame = element("div", "card table", element("table", "", element("thead", "", this.#head), this.#body));
  /** What is missing, and why. It stands above the rows, which can be many. */
  #notes = element("div", "notes");
  #summary = element("p", "muted note", "Loading…");

  /**
   * @param {object} table
   * @param {View} table.view
   * @param {string} table.noun What a row is.
   * @param {Loader<Row>} table.load
   * @param {Column<Row>[]} table.columns
   * @param {string} table.sortedBy The title of a column.
   * @param {number} [table.periodMs] The time between two loads.
   * @param {(rows: Row[]) => string} [table.count] Describes the number of rows.
   * @param {(row: Row) => boolean} [table.isMonitoring] Such rows are hidden by default.
   */
  constructor({ view, noun, load, columns, sortedBy, isMonitoring, periodMs = PERIOD_MS, count = (rows) => format.plural(rows.length, noun) }) {
    this.count = count;
    this.isMonitoring = isMonitoring;
    this.periodMs = periodMs;
    this.noun = noun;
    this.load = load;
    this.columns = columns;
    this.sortedBy = sortedBy;
    Object.assign(this.#filter, { type: "search", placeholder: "Filter", ariaLabel: "Filter" });
    this.#filter.addEventListener("input", () => this.#draw());
    // The keyboard can scroll it.
    Object.assign(this.#frame, { tabIndex: 0, role: "region", ariaLabel: `Table of ${noun}s`, hidden: true });
    this.#head.addEventListener("click", ({ target }) => {
      if (target instanceof HTMLButtonElement) this.#sortBy(target.textContent ?? "");
    });
    this.#node.ariaLabel = "Node";
    this.#node.addEventListener("change", () => (location.hash = hashOf(view, this.#node.value)));
    this.#showsMonitoring.addEventListener("change", () => this.#draw());
    const toggles = isMonitoring ? [element("label", "toggle", this.#showsMonitoring, "Show monitoring")] : [];
    byId(`${view}-view`).querySelector(".heading")?.append(element("div", "controls", ...toggles, this.#node, this.#filter));
    byId(`${view}-view`).append(this.#notes, this.#frame, this.#summary);
  }

  /**
   * Updates the list from which the user chooses a node.
   * @param {Overview} overview
   */
  showNodes(overview) {
    const options = serversOf(overview).map(({ id, address, role }) => new Option(`${address}, ${role}`, id));
    const chosen = currentRoute().node ?? "";
    this.#isNodeUnknown = chosen !== "" && !options.some(({ value }) => value === chosen);
    if (this.#isNodeUnknown) options.push(new Option("Unknown node", chosen));
    patch(this.#node, [new Option("All nodes", ""), ...options]);
    if (this.#node.value !== chosen) this.#node.value = chosen;
    this.#node.hidden = options.length < 2;
  }

  /** Loads the rows, or shows why there are none. */
  async refresh() {
    try {
      const { node } = currentRoute();
      const listing = await this.load(node);
      if (node !== currentRoute().node) return;
      this.#listing = listing;
      this.#draw();
    } catch (error) {
      this.#listing = undefined;
      this.#frame.hidden = true;
      patch(this.#body, []);
      patch(this.#summary, []);
      patch(this.#notes, [element("p", "notice is-neutral", api.explain(error))]);
    }
  }

  /** @param {string} title */
  #sortBy(title) {
    const isNumber = this.columns.some((column) => column.title === title && column.order);
    this.#isDescending = title === this.sortedBy ? !this.#isDescending : isNumber;
    this.sortedBy = title;
    this.#draw();
  }

  /** @param {Row[]} rows */
  #matching(rows) {
    const wanted = this.#filter.value.toLowerCase();
    const matches = (/** @type {Row} */ row) => this.columns.some(({ text }) => text(row).toLowerCase().includes(wanted));
    const { text, order } = this.columns.find(({ title }) => title === this.sortedBy) ?? this.columns[0];
    const sign = this.#isDescending ? -1 : 1;
    return rows.filter(matches).sort((a, b) => sign * (order ? order(a) - order(b) : text(a).localeCompare(text(b))));
  }

  #draw() {
    if (!this.#listing) return;
    const { notes } = this.#listing;
    const rows = this.#listing.rows.filter((row) => this.#showsMonitoring.checked || !this.isMonitoring?.(row));
    const shown = this.#matching(rows);
    const columns = this.columns.filter(({ isKnown }) => !isKnown || rows.some(isKnown));
    const cells = (/** @type {Row} */ row) => columns.map(({ text, style }) => element("td", style, text(row)));
    this.#frame.hidden = shown.length === 0;
    patch(this.#head, columns.map((column) => this.#header(column)));
    patch(this.#body, shown.map((row) => element("tr", "", ...cells(row))));
    const counted = `${shown.length < rows.length ? `Showing ${shown.length} of ` : ""}${this.count(rows)}.`;
    const summary = rows.length > 0 ? counted : this.#isNodeUnknown ? "Node not found." : `No ${this.noun}s.`;
    patch(this.#summary, [new Text(summary)]);
    patch(this.#notes, notes.map((text) => element("p", "notice is-neutral", format.sentence(text))));
  }

  /** @param {Column<Row>} column */
  #header({ title, style }) {
    const header = element("th", style, element("button", "", title));
    header.scope = "col";
    if (title === this.sortedBy) header.setAttribute("aria-sort", this.#isDescending ? "descending" : "ascending");
    return header;
  }
}

/**
 * @template {string} Name
 * @param {string} title
 * @param {Name} name
 * @param {(value: number | null) => string} text
 * @returns {Column<Record<Name, number | null>>}
 */
function numberColumn(title, name, text) {
  return { title, text: (row) => text(row[name]), order: (row) => row[name] ?? -1, style: "is-number" };
}

/**
 * Returns a column for a metric that a node may not collect.
 * @template {string} Name
 * @param {string} title
 * @param {Name} name
 * @param {(value: number | null) => string} text
 * @returns {Column<Record<Name, number | null>>}
 */
function optionalColumn(title, name, text) {
  return { ...numberColumn(title, name, text), isKnown: (row) => row[name] !== null };
}

/**
 * Rates need two samples, so a first reply without them is not shown.
 * @type {Loader<Command>}
 */
async function loadCommands(node) {
  const first = await api.commands(node);
  if (first.rows.some((row) => row.calls_per_s !== null)) return first;
  await new Promise((resolve) => setTimeout(resolve, SECOND_SAMPLE_MS));
  return api.commands(node);
}

/** @param {Command[]} rows */
const countCommands = (rows) => `${format.plural(rows.length, "command")}. The counts include replicated writes`;

/** @type {Column<Command>[]} */
const COMMAND_COLUMNS = [
  { title: "Command", text: (row) => row.name, style: "is-text" },
  numberColumn("Calls/s", "calls_per_s", format.rate),
  numberColumn("Errors/s", "errors_per_s", format.rate),
  numberColumn("CPU", "cpu", format.percent),
  numberColumn("Mean", "mean_us", format.microseconds),
  numberColumn("p99", "p99_us", format.microseconds),
  numberColumn("Total calls", "calls", format.count),
];

/** @type {Column<HotKey>[]} */
const KEY_COLUMNS = [
  { title: "Key", text: (row) => format.keyName(row.key), style: "is-text" },
  numberColumn("CPU time", "cpu_us", format.microseconds),
  numberColumn("Network", "net_bytes", format.bytes),
  optionalColumn("Tracked at", "started_unix_ms", (unixMs) => format.time(unixMs ?? NaN)),
  { title: "Node", text: (row) => row.node },
];

/** @type {Column<HotSlot>[]} */
const SLOT_COLUMNS = [
  numberColumn("Slot", "slot", String),
  { title: "Node", text: (row) => row.node },
  optionalColumn("CPU", "cpu", format.percent),
  optionalColumn("Received/s", "net_in_bytes_per_s", format.bytes),
  optionalColumn("Sent/s", "net_out_bytes_per_s", format.bytes),
  numberColumn("Keys", "keys", format.count),
];

/** @type {Column<SlowCommand>[]} */
const SLOWLOG_COLUMNS = [
  { title: "Time", text: (row) => format.time(row.unix_s * 1000), order: (row) => row.unix_s },
  numberColumn("Duration", "duration_us", format.microseconds),
  { title: "Command", text: (row) => row.command, style: "is-text" },
  { title: "Node", text: (row) => row.node },
  { title: "Client", text: (row) => row.client_address },
  { title: "Name", text: (row) => row.client_name, style: "is-text" },
];

/** @param {Client} client */
function clientType({ flags, name, is_monitoring }) {
  if (/[MS]/.test(flags)) return "replication";
  if (/^sentinel-\w+-(cmd|pubsub)$/.test(name)) return "Sentinel";
  return is_monitoring ? "monitoring" : "application";
}

/** @param {Client[]} rows */
function countClients(rows) {
  const ends = rows.filter((row) => clientType(row) === "replication");
  // A link has a row on the master and one on the replica, but the table may show only one of these nodes.
  const onMasters = ends.filter(({ flags }) => flags.includes("S")).length;
  const links = Math.max(onMasters, ends.length - onMasters);
  return format.plural(rows.length - ends.length, "client") + (links > 0 ? ` and ${format.plural(links, "replication link")}` : "");
}

/** @type {Column<Client>[]} */
const CLIENT_COLUMNS = [
  { title: "Client", text: (row) => row.address },
  { title: "Type", text: clientType },
  { title: "Name", text: (row) => row.name, style: "is-text" },
  { title: "User", text: (row) => row.user, style: "is-text" },
  { title: "Node", text: (row) => row.node },
  { title: "Last command", text: (row) => row.last_command },
  numberColumn("Age", "age_s", format.seconds),
  numberColumn("Idle", "idle_s", format.seconds),
  numberColumn("Memory", "memory_bytes", format.bytes),
];

/** Returns the tables by the names of their views. */
export function createTables() {
  const periodMs = LONG_PERIOD_MS;
  const keys = new Table({ view: "keys", noun: "hot key", load: api.hotKeys, columns: KEY_COLUMNS, sortedBy: "CPU time" });
  byId("track-keys").addEventListener("click", () => trackKeys(keys));
  return {
    commands: new Table({ view: "commands", noun: "command", load: loadCommands, count: countCommands, isMonitoring: (row) => row.is_monitoring, columns: COMMAND_COLUMNS, sortedBy: "Calls/s" }),
    keys,
    slots: new Table({ view: "slots", noun: "slot", load: api.hotSlots, columns: SLOT_COLUMNS, sortedBy: "CPU" }),
    slowlog: new Table({ view: "slowlog", noun: "slow command", load: api.slowlog, columns: SLOWLOG_COLUMNS, sortedBy: "Time", periodMs }),
    clients: new Table({ view: "clients", noun: "client", load: api.clients, count: countClients, isMonitoring: (row) => row.is_monitoring, columns: CLIENT_COLUMNS, sortedBy: "Memory", periodMs }),
  };
}

/**
 * Asks the nodes to track keys. The table says whether they do, because a node that is already tracking ignores the request.
 * @param {Table<HotKey>} table
 */
async function trackKeys(table) {
  byId("tracking-error").textContent = await api.trackKeys(currentRoute().node).then(() => "", api.explain);
  await table.refresh();
}
