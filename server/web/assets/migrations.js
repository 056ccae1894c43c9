// The running slot migrations, with their progress and speed.

import { byId, element, patch } from "./dom.js";
import { bytes, count, plural, shortCount } from "./format.js";

/** @import { Migration, Overview } from "./api.js" */

/** @param {Overview} overview */
export function showMigrations({ migrations }) {
  byId("migrations-section").hidden = migrations.length === 0;
  patch(byId("migrations"), migrations.map(row));
}

/** @param {Migration} migration */
function row({ source, target, slots, state, keys, keys_total, keys_per_s, bytes_per_s }) {
  const title = `${plural(slots, "slot")} from ${source} to ${target}`;
  // Without a value, the bar shows only that something happens.
  const bar = element("progress");
  bar.setAttribute("aria-label", title);
  const figures = [state];
  if (keys !== null && keys_total !== null) {
    bar.value = Math.min(keys / keys_total, 1);
    figures.push(`${count(keys)} of ${plural(keys_total, "key")}`);
  } else if (keys !== null) {
    figures.push(plural(keys, "key"));
  }
  if (keys_per_s !== null) figures.push(`${shortCount(keys_per_s)} keys/s`, `${bytes(bytes_per_s)}/s`);
  return element("li", "", element("strong", "", title), element("span", "muted", figures.join(" · ")), bar);
}
