// The geometry of a treemap: rectangles whose areas are in proportion to their values, and as square as possible.

/** @typedef {{x: number, y: number, width: number, height: number}} Box */

/**
 * Fills `box` row by row. A row takes items for as long as that makes its narrowest one more square.
 * @template Item
 * @param {Item[]} items
 * @param {(item: Item) => number} valueOf
 * @param {Box} box
 * @returns {{item: Item, box: Box}[]} The largest comes first.
 */
export function layOut(items, valueOf, { x, y, width, height }) {
  const sum = (/** @type {Item[]} */ some) => some.reduce((total, item) => total + valueOf(item), 0);
  const left = items.filter((item) => valueOf(item) > 0).sort((a, b) => valueOf(b) - valueOf(a));
  const scale = (width * height) / sum(left);
  const placed = [];
  while (left.length > 0 && width > 0 && height > 0) {
    const [side, isColumn] = [Math.min(width, height), width >= height];
    const thicknessOf = (/** @type {number} */ count) => (sum(left.slice(0, count)) * scale) / side;
    const worstRatio = (/** @type {number} */ count) => {
      const square = thicknessOf(count) ** 2 / scale;
      return Math.max(valueOf(left[0]) / square, square / valueOf(left[count - 1]));
    };
    let count = 1;
    while (count < left.length && worstRatio(count + 1) <= worstRatio(count)) count++;
    const thickness = thicknessOf(count);
    let offset = 0;
    for (const item of left.splice(0, count)) {
      const length = (valueOf(item) * scale) / thickness;
      const box = isColumn
        ? { x, y: y + offset, width: thickness, height: length }
        : { x: x + offset, y, width: length, height: thickness };
      placed.push({ item, box });
      offset += length;
    }
    if (isColumn) [x, width] = [x + thickness, width - thickness];
    else [y, height] = [y + thickness, height - thickness];
  }
  return placed;
}

/**
 * Returns the nearest sibling of a tile in the direction of an arrow key.
 * @param {Element} tile
 * @param {string} key
 */
export function neighbour(tile, key) {
  const from = tile.getBoundingClientRect();
  const distance = (/** @type {Element} */ other) => {
    const to = other.getBoundingClientRect();
    const gaps = { ArrowRight: to.left - from.right, ArrowLeft: from.left - to.right, ArrowDown: to.top - from.bottom, ArrowUp: from.top - to.bottom };
    const isAhead = Object.entries(gaps).some(([arrow, gap]) => arrow === key && gap > -1);
    // A tile that touches only a corner is further away than one that shares an edge.
    return isAhead ? Object.values(gaps).reduce((sum, gap) => sum + Math.max(Math.round(gap) + 1, 0), 0) : Infinity;
  };
  const ahead = [...(tile.parentElement?.children ?? [])].filter((other) => distance(other) < Infinity);
  return ahead.sort((a, b) => distance(a) - distance(b)).at(0);
}
