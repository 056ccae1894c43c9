// The bar of slots, and the shards with their nodes.

import { byId, colored, definition, element, patch } from "./dom.js";
import { bytes, count, microseconds, percent, plural, rate, sentence } from "./format.js";
import { nodeLink } from "./route.js";
import { isSilent, masterOf, memoryShare, serversOf, shardName, worstProblem } from "./shards.js";

/** @import { InSync, Protection, ServerNode, Shard, SlotRange, Overview } from "./api.js" */

const SLOT_COUNT = 16_384;
const MOVE_MS = 700;
const FULL_SHARDS_MAX = 6;
const STATES = {
  up: "",
  connecting: "",
  syncing: "syncing",
  loading: "loading",
  no_link: "no link",
  busy: "busy",
  refused: "no access",
  no_answer: "no answer",
  down: "down",
  partitioned: "partitioned",
  failed: "failed",
};
const IN_SYNC_STATES = {
  off: "",
  replicated: "",
  alone: "alone",
  "too-few": "too few replicas",
  waiting: "waiting",
  member: "",
  outside: "not in sync",
};
const PROTECTION_LEVELS = {
  full: "Protected: no single failure loses an acknowledged write",
  crash: "Protected only against a crash",
  none: "Not protected",
};
const TITLES = { unknown: "Nodes", cluster: "Shards", standalone: "Nodes", sentinel: "Monitored masters" };

/**
 * Shows the shards in a fixed order. Of many shards, only those with problems get a full card, and come first.
 * @param {Overview} overview
 * @param {boolean} mayFailOver
 */
export function showDiagram(overview, mayFailOver) {
  showSlots(overview);
  const servers = serversOf(overview);
  const masters = servers.filter((node) => node.role === "master").length;
  patch(byId("shards-title"), [new Text(TITLES[overview.kind])]);
  patch(byId("summary"), [new Text(`${plural(masters, "master")}, ${plural(servers.length - masters, "replica")}`)]);
  const { shards } = overview;
  const withProblem = (/** @type {string | undefined} */ severity) =>
    shards.filter((shard) => worstProblem(overview, shard.nodes) === severity);
  const troubled = [...withProblem("critical"), ...withProblem("warning")];
  const full = shards.length > FULL_SHARDS_MAX ? troubled.slice(0, FULL_SHARDS_MAX) : shards;
  const compact = [...troubled, ...withProblem(undefined)].filter((shard) => !full.includes(shard));
  withMovingNodes(() => patch(byId("shards"), full.map((shard) => shardCard(overview, shard, mayFailOver))));
  patch(byId("compact-shards"), compact.map((shard) => compactCard(overview, shard)));
  byId("sentinels-section").hidden = overview.sentinels.length === 0;
  patch(byId("sentinels"), overview.sentinels.map((sentinel) => nodeCard(overview, sentinel)));
}

/**
 * A user may have no right to see the slots.
 * @param {Overview} overview
 */
function hasSlots(overview) {
  return overview.shards.some((shard) => shard.slots.length > 0);
}

/** @param {Shard} shard */
function slotCount(shard) {
  return shard.slots.reduce((total, { first, last }) => total + last + 1 - first, 0);
}

/** @param {Shard} shard */
function isServed(shard) {
  const master = masterOf(shard);
  return master !== undefined && !isSilent(master) && !["busy", "loading"].includes(master.state);
}

/** @param {SlotRange} range */
function rangeText({ first, last }) {
  return first === last ? `${first}` : `${first}–${last}`;
}

/** @param {Overview} overview */
function showSlots(overview) {
  byId("slot-map").hidden = !hasSlots(overview);
  const parts = overview.shards.flatMap((shard) =>
    shard.slots.map(({ first, last }) => {
      const part = colored(element("span", isServed(shard) ? "" : "is-down"), shard.number - 1);
      part.style.left = `${(100 * first) / SLOT_COUNT}%`;
      part.style.width = `${(100 * (last + 1 - first)) / SLOT_COUNT}%`;
      part.title = `${shardName(overview, shard)}: ${rangeText({ first, last })}`;
      return part;
    }),
  );
  const covered = overview.shards.reduce((total, shard) => total + slotCount(shard), 0);
  byId("slot-bar").setAttribute("aria-label", `${count(covered)} of ${count(SLOT_COUNT)} slots have an owner`);
  byId("slot-bar").classList.toggle("has-gaps", covered < SLOT_COUNT);
  patch(byId("slot-bar"), parts);
}

/** @param {Shard} shard */
function slotsText(shard) {
  if (shard.slots.length === 0) return "no slots";
  if (shard.slots.length > 2) return `${count(slotCount(shard))} slots in ${count(shard.slots.length)} ranges`;
  return `slots ${shard.slots.map(rangeText).join(", ")}`;
}

/**
 * @param {Overview} overview
 * @param {Shard} shard
 * @param {boolean} mayFailOver
 */
export function shardCard(overview, shard, mayFailOver) {
  const master = masterOf(shard);
  const header = element("header", "", element("span", "dot"), element("h3", "", shardName(overview, shard)));
  header.append(element("span", "muted", hasSlots(overview) ? slotsText(shard) : ""));
  if (mayFailOver && master && overview.kind === "sentinel" && shard.can_fail_over) {
    header.append(failoverButton(`Fail over ${shard.name}`, master));
  }
  const cards = shard.nodes.map((node) => {
    const canTakeOver = overview.kind === "cluster" && node.role === "replica" && node.state === "up" && shard.can_fail_over;
    const hasButton = mayFailOver && master && canTakeOver && node.in_sync?.status !== "outside" && shard.slots.length > 0;
    return nodeCard(overview, node, hasButton ? failoverButton(`Fail over to ${node.address}`, master, node) : undefined);
  });
  const card = frame(overview, shard, "card shard", header, cards);
  const hasData = overview.kind === "cluster" ? shard.slots.length > 0 : shard.nodes.length > 1;
  if (master?.protection && hasData) card.append(protectionLine(master.protection));
  return card;
}

/** @param {Protection} protection */
function protectionLine({ level, warning }) {
  return element("p", "protection muted", `${PROTECTION_LEVELS[level]}. `, warning === null ? "" : sentence(warning));
}

/**
 * Returns a card with one line for each node.
 * @param {Overview} overview
 * @param {Shard} shard
 */
function compactCard(overview, shard) {
  const header = element("header", "", element("span", "dot"), element("h3", "", shardName(overview, shard)));
  header.append(element("span", "muted", hasSlots(overview) ? plural(slotCount(shard), "slot") : ""));
  const line = (/** @type {ServerNode} */ node) => {
    const { ops_per_s: ops } = node.figures;
    const text = stateOf(node) || (node.role === "master" ? `${count(ops)} commands/s` : node.role);
    const className = `has-${worstProblem(overview, [node]) ?? "none"}`;
    return element("li", className, nodeLink(node, node.role === "master" ? "address" : ""), element("span", "", text));
  };
  const card = frame(overview, shard, "card shard is-compact", header, shard.nodes.map(line));
  const protection = masterOf(shard)?.protection;
  const hasData = overview.kind !== "cluster" || shard.slots.length > 0;
  if (protection && protection.level !== "full" && hasData) card.append(protectionLine({ ...protection, warning: null }));
  return card;
}

/**
 * @param {Overview} overview
 * @param {Shard} shard
 * @param {string} className
 * @param {HTMLElement} header
 * @param {HTMLElement[]} nodes
 */
function frame(overview, shard, className, header, nodes) {
  const card = element("div", `${className} has-${worstProblem(overview, shard.nodes) ?? "none"}`, header, element("ul", "", ...nodes));
  card.dataset.key = `${shard.number}`;
  return colored(card, shard.number - 1);
}

/**
 * Returns the state in words, or nothing if the node is up.
 * @param {ServerNode} node
 */
function stateOf(node) {
  return node.is_up_for_others ? "unreachable from here" : STATES[node.state] || IN_SYNC_STATES[node.in_sync?.status ?? "off"];
}

/**
 * failover.js listens to these buttons.
 * @param {string} label
 * @param {ServerNode} master
 * @param {ServerNode} [replica]
 */
function failoverButton(label, master, replica) {
  const button = element("button", "", "Fail over");
  button.setAttribute("aria-label", label);
  button.dataset.key = label;
  button.dataset.master = master.address;
  if (replica) button.dataset.replica = replica.address;
  return button;
}

/**
 * @param {Overview} overview
 * @param {ServerNode} node
 * @param {HTMLElement} [button]
 */
export function nodeCard(overview, node, button) {
  const header = element("header", "", nodeLink(node, "address"), " ", element("span", "role", node.role));
  if (stateOf(node)) header.append(" ", element("span", "state", stateOf(node)));
  if (button) header.append(" ", button);
  const card = element("li", `node is-${node.role} has-${worstProblem(overview, [node]) ?? "none"}`, header);
  card.dataset.key = node.address;
  card.classList.toggle("is-silent", isSilent(node));
  card.classList.toggle("is-unlinked", isSilent(node) || node.state === "no_link");
  if (node.role !== "sentinel" && (node.figures.memory_bytes ?? node.figures.lag_bytes) !== null) card.append(figuresList(node));
  else if (node.reason !== null) card.append(element("p", "muted", sentence(node.reason)));
  if (node.in_sync && node.figures.keys !== null) card.append(inSyncList(node, node.in_sync));
  return card;
}

/**
 * @param {ServerNode} node
 * @param {InSync} inSync
 */
function inSyncList({ role }, { mode, status, set, uncommitted_clients, uncommitted_bytes }) {
  const list = element("dl", "", definition("mode", mode));
  if (status === "off") return list;
  if (role === "replica") {
    list.append(definition("in-sync set", status));
  } else {
    list.append(
      definition("in sync", plural(set.length, "replica")),
      definition("waiting", plural(uncommitted_clients, "client")),
      definition("uncommitted", bytes(uncommitted_bytes)),
    );
  }
  return list;
}

/** @param {ServerNode} node */
function figuresList({ role, figures, version }) {
  const share = memoryShare(figures);
  return element(
    "dl",
    "",
    definition("commands/s", count(figures.ops_per_s)),
    definition("errors/s", rate(figures.errors_per_s), figures.errors_per_s ? "is-high" : ""),
    definition("CPU", percent(figures.cpu)),
    role === "replica" ? definition("lag", bytes(figures.lag_bytes)) : definition("p99", microseconds(figures.p99_us)),
    definition("memory", bytes(figures.memory_bytes)),
    ...(share === null ? [] : [definition("of maxmemory", percent(share))]),
    definition("evictions/s", rate(figures.evictions_per_s), figures.evictions_per_s ? "is-high" : ""),
    definition("keys", count(figures.keys)),
    definition("version", version ?? "–"),
  );
}

/**
 * Runs `change`, and lets each node whose role it changes glide to its new place.
 * @param {() => void} change
 */
function withMovingNodes(change) {
  const cards = () => [...byId("shards").querySelectorAll("li")];
  const place = (/** @type {HTMLElement} */ card) => ({
    box: card.getBoundingClientRect(),
    isMaster: card.classList.contains("is-master"),
  });
  const before = new Map(cards().map((card) => [card.dataset.key, place(card)]));
  change();
  if (matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  for (const card of cards()) {
    const [old, now] = [before.get(card.dataset.key), place(card)];
    if (!old || old.isMaster === now.isMaster) continue;
    const from = `${old.box.x - now.box.x}px ${old.box.y - now.box.y}px`;
    card.animate({ translate: [from, "0 0"], zIndex: now.isMaster ? 2 : 1 }, { duration: MOVE_MS, easing: "ease-in-out" });
  }
}
