// The view of what fills the memory: a treemap of the prefixes, and tables. It measures when it is first opened, and on request.

import * as api from "./api.js";
import { byId, element, joined, patch, seriesColor, totalTile } from "./dom.js";
import * as format from "./format.js";
import { layOut, neighbour } from "./treemap.js";

/**
 * @import { Measurement, MemoryReport, Part, Prefix } from "./api.js"
 * @import { Box } from "./treemap.js"
 */

const POLL_MS = 300;
/** The types that have the colours of the shards, in their order. */
const COMMON_TYPES = ["string", "hash", "zset", "list", "stream", "set", "ReJSON-RL"];
/** The number of variables `--type-N`, for the other known types. */
const TYPE_COLORS = 10;
const HINT = "Click a tile to open it. With the keyboard, use the arrow keys, Enter and Escape.";

/** Sizes in pixels. Smaller tiles are only in the table. */
const [TILE_MIN, LINE_HEIGHT, LABEL_WIDTH_MIN, FRAME_MIN] = [5, 24, 44, 80];

/** @type {Map<string, string>} The name for people of each known type, by its reply to TYPE. */
let typeTitles = new Map();

export class MemoryView {
  /** @type {MemoryReport | undefined} */
  #report;
  /** @type {Prefix[]} All keys, and then the prefixes that the user has opened. */
  #path = [];
  /** The number of the last call of `#follow`. Earlier ones end. */
  #turn = 0;
  #isRunning = false;
  #map = byId("treemap");
  #area = byId("memory-area", HTMLSelectElement);

  constructor() {
    byId("memory-sample").addEventListener("click", () => this.#isRunning || this.#follow("sample"));
    byId("memory-full").addEventListener("click", () => this.#isRunning || this.#follow("full"));
    byId("memory-stop").addEventListener("click", () => this.#follow("stop"));
    this.#area.addEventListener("change", () => this.#drawMap());
    this.#map.addEventListener("keydown", (event) => this.#onKey(event));
    this.#map.addEventListener("pointerleave", () => (byId("memory-detail").textContent = HINT));
    new ResizeObserver(() => this.#drawMap()).observe(this.#map);
  }

  open() {
    if (this.#turn === 0) this.#follow("sample");
  }

  /**
   * Sends an action, and shows the measurement until it has ended.
   * @param {"sample" | "full" | "stop"} action
   */
  async #follow(action) {
    const turn = ++this.#turn;
    /** @type {(error: unknown) => Measurement} */
    const failed = (error) => ({ state: "failed", reason: api.explain(error) });
    this.#showState({ state: "running", progress: 0 });
    let measurement = await api.memory(action).catch(failed);
    // The login form removes the view.
    while (turn === this.#turn && this.#map.isConnected) {
      this.#showState(measurement);
      if (measurement.state !== "running") return;
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      measurement = await api.memory().catch(failed);
    }
  }

  /** @param {Measurement} now */
  #showState(now) {
    this.#isRunning = now.state === "running";
    if (!this.#isRunning && document.activeElement === byId("memory-stop")) byId("memory-sample").focus();
    for (const id of ["memory-stop", "memory-progress"]) byId(id).hidden = !this.#isRunning;
    for (const id of ["memory-sample", "memory-full"]) byId(id).ariaDisabled = `${this.#isRunning}`;
    const text = now.state === "done" ? `Measured at ${format.time(now.unix_ms)}.` : { idle: "Stopped.", running: "Measuring…", failed: "" }[now.state];
    patch(byId("memory-state"), [new Text(text)]);
    if (now.state === "running") {
      byId("memory-progress", HTMLProgressElement).value = now.progress;
    } else if (now.state === "failed") {
      byId("memory-report").hidden = true;
      showErrors("Nothing was measured.", [now.reason]);
    } else if (now.state === "done") {
      typeTitles = new Map(now.type_titles);
      this.#showReport(now.report);
    }
  }

  /** @param {MemoryReport} report */
  #showReport(report) {
    const { total, balance, types, prefixes } = report;
    this.#report = report;
    this.#path = [{ ...total, name: "All keys", types, prefixes }];
    // A prefix of all keys would be the only tile.
    if (prefixes.length === 1 && prefixes[0].prefixes.length > 0) this.#path.push(prefixes[0]);
    showErrors("The result is incomplete.", report.errors);
    byId("memory-report").hidden = false;
    byId("memory-map").hidden = byId("memory-tables").hidden = prefixes.length === 0;
    byId("memory-notes").textContent = report.notes.join(" ");
    const margin = report.is_exact ? "exact" : `±${share(total.margin_bytes, total.bytes)}`;
    const rest = `key lookup and expiry tables, allocator rounding, statistics${report.is_exact ? "" : ", sampling error"}`;
    patch(byId("memory-totals"), [
      totalTile("Used memory", format.bytes(balance?.used_bytes ?? null), "one node per shard"),
      totalTile("Keys and values", format.bytes(total.bytes), margin),
      totalTile("Server overhead", format.bytes(balance?.overhead_bytes ?? null), "startup memory, buffers, scripts, search indexes"),
      totalTile("Tables and other", format.bytes(balance?.unexplained_bytes ?? null), rest),
      totalTile("Keys", format.count(total.keys), ""),
      totalTile("Without expiry", share(total.bytes_without_expiry, total.bytes), "of key and value memory"),
    ]);
    this.#draw();
  }

  /**
   * Opens the last prefix of a path. The focus goes to the tile from which the user returns, or else to the largest.
   * @param {Prefix[]} path
   */
  #go(path) {
    const left = this.#path.at(path.length);
    this.#path = path;
    this.#draw();
    this.#focus(left?.name);
  }

  /** @param {string} [name] */
  #focus(name) {
    const tiles = [...this.#map.querySelectorAll("button")];
    (tiles.find((tile) => tile.dataset.key === name) ?? tiles.at(0))?.focus();
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    if (event.key === "Escape" && this.#path.length > 1) this.#go(this.#path.slice(0, -1));
    if (!event.key.startsWith("Arrow") || !(event.target instanceof Element)) return;
    event.preventDefault();
    const next = neighbour(event.target, event.key);
    if (next instanceof HTMLElement) next.focus();
  }

  /** @param {Prefix[]} path */
  #opener(path) {
    const button = element("button", "prefix", path[path.length - 1].name);
    button.addEventListener("click", () => this.#go(path));
    if (path.length === this.#path.length) button.ariaCurrent = "location";
    return button;
  }

  #draw() {
    const [report, path, opened] = [this.#report, this.#path, this.#path.at(-1)];
    if (!report || !opened) return;
    byId("memory-path").replaceChildren(...joined(path.map((_, depth) => this.#opener(path.slice(0, depth + 1))), " › "));
    const legend = opened.types.map(({ name }) => element("li", "", colored(element("span", "dot"), name), titleOf(name)));
    patch(byId("memory-legend"), [...legend, element("li", "", element("span", "lasting"), "share without expiry")]);
    byId("memory-detail").textContent = HINT;
    const nameOf = (/** @type {Prefix} */ prefix) => (prefix.prefixes.length > 0 ? this.#opener([...path, prefix]) : format.keyName(prefix.name));
    const columns = ["Memory", "Margin", "Share of total", "Keys", "Without expiry"];
    const databases = report.databases.map((part) => [part.name, ...figures(part, "", report)]);
    const largest = report.largest_keys.map((key) => [format.keyName(key.name), format.bytes(key.bytes), titleOf(key.type), key.has_expiry ? "yes" : "no", `${key.database}`, key.source]);
    byId("memory-tables").replaceChildren(
      table(["Prefixes", ...columns], opened.prefixes.map((prefix) => [nameOf(prefix), ...figures(prefix, prefix.types[0].name, report)])),
      element("p", "muted", "A * stands for any text. Many small prefixes are merged under one, so *:* has the keys that fit no other row."),
      table([path.length > 1 ? "Types in this prefix" : "Types", ...columns], opened.types.map((part) => [titleOf(part.name), ...figures(part, part.name, report)])),
      ...(databases.some(([name]) => name !== "0") ? [table(["Databases", ...columns], databases)] : []),
      table([report.is_exact ? "Largest keys" : "Largest keys in the sample", "Memory", "Type", "Expires", "Database", "Node"], largest),
    );
    this.#drawMap();
  }

  #drawMap() {
    const focused = [...this.#map.querySelectorAll("button")].find((tile) => tile === document.activeElement);
    const whole = { x: 0, y: 0, width: this.#map.clientWidth, height: this.#map.clientHeight };
    const tiles = this.#place(this.#path.at(-1)?.prefixes ?? [], whole).map(({ item, box }, index) => {
      const tile = this.#tile("button", item, box);
      Object.assign(tile, { ariaLabel: `${format.keyName(item.name)}: ${this.#describe(item)}`, tabIndex: index === 0 ? 0 : -1 });
      tile.dataset.key = item.name;
      tile.addEventListener("focus", () => {
        // The treemap is one stop of the Tab key.
        for (const other of this.#map.querySelectorAll("button")) other.tabIndex = other === tile ? 0 : -1;
        this.#showDetail(item);
      });
      if (item.prefixes.length > 0) {
        tile.classList.add("can-open");
        tile.addEventListener("click", () => this.#go([...this.#path, item]));
      }
      return tile;
    });
    this.#map.replaceChildren(...tiles);
    if (focused) this.#focus(focused.dataset.key);
  }

  /**
   * @param {Prefix[]} prefixes
   * @param {Box} whole
   */
  #place(prefixes, whole) {
    const placed = layOut(prefixes, (prefix) => (this.#area.value === "keys" ? prefix.keys : prefix.bytes), whole);
    return placed.filter(({ box }) => Math.min(box.width, box.height) >= TILE_MIN);
  }

  /**
   * A button with enough room is a frame around the tiles of its own prefixes.
   * @param {"button" | "span"} tag
   * @param {Prefix} prefix
   * @param {Box} box
   * @returns {HTMLElement}
   */
  #tile(tag, prefix, { x, y, width, height }, label = format.keyName(prefix.name)) {
    const tile = element(tag, "tile");
    Object.assign(tile.style, { left: `${x}px`, top: `${y}px`, width: `${width}px`, height: `${height}px` });
    tile.addEventListener("pointermove", (event) => {
      event.stopPropagation();
      this.#showDetail(prefix);
    });
    const lines = [element("bdi", "", label), element("small", "", format.bytes(prefix.bytes)), element("small", "", format.plural(prefix.keys, "key"))];
    if (width >= LABEL_WIDTH_MIN) tile.append(...lines.slice(0, Math.floor(height / LINE_HEIGHT)));
    if (tag === "button" && prefix.prefixes.length > 0 && Math.min(width, height) >= FRAME_MIN) {
      const inside = { x: 3, y: LINE_HEIGHT, width: width - 10, height: height - LINE_HEIGHT - 7 };
      const ownPart = (/** @type {Prefix} */ { name }) => name.slice(prefix.name.length - "*".length);
      tile.classList.add("is-frame");
      lines[2].remove();
      tile.append(...this.#place(prefix.prefixes, inside).map(({ item, box }) => this.#tile("span", item, box, ownPart(item))));
      return tile;
    }
    tile.appendChild(element("span", "lasting")).style.width = share(prefix.bytes_without_expiry, prefix.bytes);
    return colored(tile, prefix.types[0].name);
  }

  /** @param {Prefix} prefix */
  #describe({ bytes, margin_bytes, keys, bytes_without_expiry, types }) {
    return [
      format.bytes(bytes) + (margin_bytes > 0 ? ` ±${share(margin_bytes, bytes)}` : ""),
      `${share(bytes, this.#path[0].bytes)} of total`,
      format.plural(keys, "key"),
      `${share(bytes_without_expiry, bytes)} without expiry`,
      ...types.map(({ name }) => titleOf(name)),
    ].join(", ");
  }

  /** @param {Prefix} prefix */
  #showDetail(prefix) {
    patch(byId("memory-detail"), [element("bdi", "address", format.keyName(prefix.name)), new Text(` ${this.#describe(prefix)}`)]);
  }
}

/** @param {string} type */
const titleOf = (type) => typeTitles.get(type) ?? type;

/**
 * Gives an element the colour of a type. Unknown types are gray.
 * @param {HTMLElement} target
 * @param {string} type
 */
function colored(target, type) {
  const other = [...typeTitles.keys()].filter((name) => !COMMON_TYPES.includes(name)).indexOf(type);
  const series = COMMON_TYPES.includes(type) ? COMMON_TYPES.indexOf(type) : COMMON_TYPES.length;
  target.style.setProperty("--color", `var(${other < 0 ? seriesColor(series) : `--type-${other % TYPE_COLORS}`})`);
  return target;
}

/**
 * @param {number} part
 * @param {number} all
 */
const share = (part, all) => format.percent(part / Math.max(all, 1));

/**
 * @param {string} title
 * @param {string[]} errors
 */
function showErrors(title, errors) {
  const notice = element("div", "notice is-warning", element("p", "", element("strong", "", title), ` ${errors.join("; ")}`));
  patch(byId("memory-errors"), errors.length > 0 ? [notice] : []);
}

/**
 * Returns the cells that follow the name of a prefix, a type or a database.
 * @param {Part} part
 * @param {string} type Gives the bar its colour.
 * @param {MemoryReport} report
 */
function figures({ bytes, margin_bytes, keys, bytes_without_expiry }, type, { total }) {
  const bar = colored(element("span", "share"), type);
  bar.style.setProperty("--share", share(bytes, total.bytes));
  const margin = margin_bytes > 0 ? `±${share(margin_bytes, bytes)}` : "–";
  return [format.bytes(bytes), margin, element("span", "", share(bytes, total.bytes), bar), format.count(keys), share(bytes_without_expiry, bytes)];
}

/**
 * @param {string[]} titles
 * @param {(Node | string)[][]} rows
 */
function table(titles, rows) {
  const row = (/** @type {"th" | "td"} */ tag, /** @type {(Node | string)[]} */ cells) =>
    element("tr", "", ...cells.map((cell, index) => element(tag, index === 0 ? "is-text" : "is-number", cell)));
  const body = element("tbody", "", ...rows.map((cells) => row("td", cells)));
  const frame = element("div", "card table", element("table", "", element("thead", "", row("th", titles)), body));
  // The keyboard can scroll it.
  return Object.assign(frame, { tabIndex: 0, role: "region", ariaLabel: titles[0] });
}
