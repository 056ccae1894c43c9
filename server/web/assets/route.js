// The part of the address after `#`, which names a view, and may limit it to one node: `#clients?node=ID`.

import { element } from "./dom.js";

/** @import { ServerNode } from "./api.js" */

export const VIEWS = /** @type {const} */ (["overview", "node", "commands", "memory", "keys", "slots", "slowlog", "clients"]);

/** @typedef {(typeof VIEWS)[number]} View */

/** @returns {{view: View, node?: string}} */
export function currentRoute() {
  const [name, query] = location.hash.slice(1).split("?");
  const view = VIEWS.find((view) => view === name) ?? "overview";
  return { view, node: new URLSearchParams(query).get("node") ?? undefined };
}

/**
 * @param {View} view
 * @param {string} [node] An ID.
 */
export function hashOf(view, node) {
  return node ? `#${view}?${new URLSearchParams({ node })}` : `#${view}`;
}

/**
 * @param {string} href
 * @param {string} text
 */
export function link(href, text, className = "") {
  return Object.assign(element("a", className, text), { href });
}

/**
 * Returns the address of a node, as a link to its page.
 * @param {ServerNode} node
 */
export function nodeLink(node, className = "") {
  return link(hashOf("node", node.id), node.address, className);
}
