// The figures of the whole deployment, at the top of the overview.

import { byId, patch, totalTile } from "./dom.js";
import { bytes, count, microseconds, percent, rate } from "./format.js";
import { highestLag, isSilent, memoryShare, nodesOf, serversOf, worstProblem } from "./shards.js";

/** @import { Figures, Overview, ServerNode, Totals } from "./api.js" */

/** As in tools/survey/src/rules/node.rs. */
const NEARLY_FULL = 0.9;

/**
 * Returns null if no node has a value.
 * @param {ServerNode[]} nodes
 * @param {(node: ServerNode) => number | null} valueOf
 */
function sumOf(nodes, valueOf) {
  const values = nodes.flatMap((node) => valueOf(node) ?? []);
  return values.length > 0 ? values.reduce((a, b) => a + b) : null;
}

/** @param {Overview} overview */
export function showTotals(overview) {
  const { totals } = overview;
  const nodes = nodesOf(overview);
  // A sum over no figures is unknown, and not 0.
  const sum = (/** @type {keyof Figures & keyof Totals} */ name) =>
    serversOf(overview).some((node) => node.figures[name] !== null) ? totals[name] : null;
  const [onMasters, onReplicas] = ["master", "replica"].map((role) =>
    sumOf(nodes.filter((node) => node.role === role), (node) => node.figures.ops_per_s));
  const atLeast = totals.is_partial && sum("keys") !== null ? "≥ " : "";
  /**
   * A figure has the colour of a problem only if it is high on a node that has one.
   * @param {string} name
   * @param {string} value
   * @param {string} scope
   * @param {(node: ServerNode) => unknown} isHigh
   */
  const tile = (name, value, scope, isHigh = () => false) =>
    totalTile(name, value, scope, worstProblem(overview, nodes.filter(isHigh)));
  const hasNoLimit = totals.memory_share === null && sum("keys") !== null && !totals.is_partial;
  const share = hasNoLimit ? "no limit" : percent(totals.memory_share);
  patch(byId("totals"), [
    tile("Nodes up", `${nodes.filter((node) => !isSilent(node)).length} of ${nodes.length}`, overview.sentinels.length > 0 ? "including Sentinels" : "", isSilent),
    tile("Commands/s", count(onMasters), onReplicas === null ? "on masters" : `plus ${count(onReplicas)} on replicas`),
    // A lost shard causes errors on the other nodes.
    tile("Errors/s", rate(sum("errors_per_s")), "on all nodes", (node) => node.figures.errors_per_s || (isSilent(node) && totals.errors_per_s)),
    tile("p99 latency", microseconds(totals.p99_us), "slowest node"),
    tile("CPU", percent(totals.cpu), "busiest node"),
    tile("Replication lag", bytes(highestLag(nodes)), "slowest replica"),
    tile("Keys", atLeast + count(sum("keys")), "on masters"),
    tile("Memory", atLeast + bytes(sum("memory_bytes")), "on masters"),
    tile("Share of maxmemory", share, "fullest master", ({ role, figures }) => role === "master" && (memoryShare(figures) ?? 0) >= NEARLY_FULL),
    tile("Evictions/s", rate(sum("evictions_per_s")), "on all nodes", ({ figures }) => figures.evictions_per_s),
    tile("Hit rate", percent(totals.hit_rate), "on all nodes"),
    tile("Clients", count(sumOf(serversOf(overview), (node) => node.figures.application_clients)), "of applications"),
  ]);
}
