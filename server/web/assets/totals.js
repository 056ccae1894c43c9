// The figures of the whole deployment, at the top of the overview.

import { byId, definition, patch } from "./dom.js";
import { bytes, count, microseconds, percent, rate } from "./format.js";
import { isSilent, memoryShare, nodesOf, serversOf, worstProblem } from "./shards.js";

/** @import { Figures, Overview, ServerNode, Totals } from "./api.js" */

/** As in tools/survey/src/rules/node.rs. */
const NEARLY_FULL = 0.9;

/** @param {Overview} overview */
export function showTotals(overview) {
  const { totals } = overview;
  const nodes = nodesOf(overview);
  // A sum over no figures is unknown, and not 0.
  const sum = (/** @type {keyof Figures & keyof Totals} */ name) =>
    serversOf(overview).some((node) => node.figures[name] !== null) ? totals[name] : null;
  const atLeast = totals.is_partial && sum("keys") !== null ? "≥ " : "";
  /**
   * A figure has the colour of a problem only if it is high on a node that has one.
   * @param {string} name
   * @param {string} value
   * @param {(node: ServerNode) => unknown} isHigh
   */
  const tile = (name, value, isHigh = () => false) =>
    definition(name, value, `card has-${worstProblem(overview, nodes.filter(isHigh)) ?? "none"}`);
  const share = totals.memory_share === null && sum("keys") !== null ? "no limit" : percent(totals.memory_share);
  patch(byId("totals"), [
    tile("Nodes up", `${nodes.filter((node) => !isSilent(node)).length} of ${nodes.length}`, isSilent),
    tile("Commands/s", count(sum("ops_per_s"))),
    // A lost shard causes errors on the other nodes.
    tile("Errors/s", rate(sum("errors_per_s")), (node) => node.figures.errors_per_s || (isSilent(node) && totals.errors_per_s)),
    tile("Highest p99 latency", microseconds(totals.p99_us)),
    tile("Highest CPU", percent(totals.cpu)),
    tile("Highest replica lag", bytes(totals.lag_bytes)),
    tile("Keys", atLeast + count(sum("keys"))),
    tile("Memory", atLeast + bytes(sum("memory_bytes"))),
    tile("Highest memory use", share, ({ role, figures }) => role === "master" && (memoryShare(figures) ?? 0) >= NEARLY_FULL),
    tile("Evictions/s", rate(sum("evictions_per_s")), ({ figures }) => figures.evictions_per_s),
    tile("Hit rate", percent(totals.hit_rate)),
    tile("Clients", count(sum("clients"))),
  ]);
}
