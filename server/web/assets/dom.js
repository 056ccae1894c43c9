// Builds and changes the page. Texts become text nodes and are never parsed as HTML.

export const SERIES_COLORS = 8;

/**
 * Creates an element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string} className
 * @param {(Node | string)[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function element(tag, className = "", ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children);
  return created;
}

/**
 * Returns an element of index.html.
 * @template {HTMLElement} [Found=HTMLElement]
 * @param {string} id
 * @param {new () => Found} [type]
 * @returns {Found}
 */
export function byId(id, type) {
  const found = document.getElementById(id);
  if (!(found instanceof (type ?? HTMLElement))) throw new Error(`the page has no element ${id} of this type`);
  return /** @type {Found} */ (found);
}

/**
 * Gives `parent` children that equal `wanted`, and keeps the nodes that need no change. So focus, selected text and
 * the position of a screen reader survive an update. Listeners of `wanted` can be lost: set them on `parent`.
 * @param {Node} parent
 * @param {Node[]} wanted
 */
export function patch(parent, wanted) {
  const present = [...parent.childNodes];
  wanted.forEach((node, index) => {
    const old = present[index];
    if (!old) {
      parent.appendChild(node);
    } else if (old instanceof Text && node instanceof Text) {
      if (old.data !== node.data) old.data = node.data;
    } else if (old instanceof HTMLElement && node instanceof HTMLElement && isSameThing(old, node)) {
      copyAttributes(node, old);
      patch(old, [...node.childNodes]);
    } else {
      old.replaceWith(node);
    }
  });
  present.slice(wanted.length).forEach((old) => old.remove());
}

/**
 * An element with `data-key` never becomes that of another key, so a focused button keeps its meaning.
 * @param {HTMLElement} a
 * @param {HTMLElement} b
 */
function isSameThing(a, b) {
  return a.tagName === b.tagName && a.dataset.key === b.dataset.key;
}

/**
 * @param {HTMLElement} from
 * @param {HTMLElement} to
 */
function copyAttributes(from, to) {
  // The user opens and closes <details>.
  const removed = to.getAttributeNames().filter((name) => name !== "open" && !from.hasAttribute(name));
  removed.forEach((name) => to.removeAttribute(name));
  for (const { name, value } of from.attributes) {
    if (to.getAttribute(name) === value) continue;
    // The content security policy forbids setting `style` as an attribute.
    if (name === "style") to.style.cssText = value;
    else to.setAttribute(name, value);
  }
}

/**
 * Returns the name of the CSS variable with the colour of a shard or a line.
 * @param {number} index
 */
export function seriesColor(index) {
  return `--series-${index % SERIES_COLORS}`;
}

/**
 * Gives an element and its children the colour of a shard or a line.
 * @template {HTMLElement} Colored
 * @param {Colored} target
 * @param {number} index
 */
export function colored(target, index) {
  target.style.setProperty("--color", `var(${seriesColor(index)})`);
  return target;
}

/**
 * Returns the items with a separator between them.
 * @param {Node[]} items
 * @param {string} separator
 */
export function joined(items, separator) {
  return items.flatMap((item, index) => (index > 0 ? [new Text(separator), item] : [item]));
}

/**
 * Returns a name and its value, for a <dl>.
 * @param {string} name
 * @param {string} value
 */
export function definition(name, value, className = "") {
  return element("div", className, element("dt", "", name), element("dd", "", value));
}

/**
 * Returns a tile for a row of totals.
 * @param {string} name
 * @param {string} value
 * @param {string} scope What the value includes.
 */
export function totalTile(name, value, scope, problem = "none") {
  const tile = definition(name, value, `card has-${problem}`);
  tile.append(element("dd", "scope", scope));
  return tile;
}
