// The box at the top of the page, with the problems in words, and the list of changes.

import { byId, element, joined, patch } from "./dom.js";
import { plural, sentence, time } from "./format.js";
import { link, nodeLink } from "./route.js";
import { nodesOf } from "./shards.js";

/** @import { Overview, Problem } from "./api.js" */

/** Further problems are folded away. */
const OPEN_PROBLEMS_MAX = 5;
const EVENTS_MAX = 10;
const OTHER_DASHBOARDS_MAX = 8;
const SIGNS = { good: "✓", warning: "!", bad: "!", neutral: "i" };

const HEALTHY = {
  cluster: "All slots are served, all nodes agree, and none is rejecting clients.",
  standalone: "All nodes are up, and none is rejecting clients.",
  sentinel: "All nodes are reachable, and the Sentinels can fail over.",
};

/**
 * @param {keyof typeof SIGNS} level
 * @param {string} title
 * @param {(Node | string)[]} details
 */
export function showNotice(level, title, ...details) {
  const sign = element("span", "sign", SIGNS[level]);
  sign.setAttribute("aria-hidden", "true");
  const text = element("div", "", element("strong", "", title), " ", ...details);
  patch(byId("status"), [element("div", `notice is-${level}`, sign, text)]);
  document.title = level === "bad" ? "(!) Balas" : "Balas";
  announce(byId("status").querySelector(".sign + div"));
}

/**
 * Lets a screen reader say the notice, unless only a figure in it has changed, such as the seconds since an answer.
 * @param {HTMLElement | null} notice
 */
function announce(notice) {
  const [region, text] = [byId("announcement"), notice?.innerText ?? ""];
  const withoutFigures = (/** @type {string} */ words) => words.replace(/[ (][\d.]+[ %]/g, " ");
  if (withoutFigures(text) !== withoutFigures(region.textContent ?? "")) region.textContent = text;
}

export function hideNotice() {
  patch(byId("status"), []);
  announce(null);
  document.title = "Balas";
}

/** @param {Overview} overview */
export function showProblems(overview) {
  const { kind, problems } = overview;
  const items = (/** @type {boolean} */ areNotes) =>
    problems.filter(({ severity }) => (severity === "note") === areNotes).map((problem) => item(overview, problem));
  const [urgent, notes] = [items(false), items(true)];
  const more = urgent.slice(OPEN_PROBLEMS_MAX);
  const details = [...folded(`${more.length} more`, more), ...folded(plural(notes.length, "note"), notes)];
  if (urgent.length > 0) {
    const level = problems[0].severity === "critical" ? "bad" : "warning";
    showNotice(level, plural(urgent.length, "problem"), element("ul", "", ...urgent.slice(0, OPEN_PROBLEMS_MAX)), ...details);
  } else if (kind === "unknown") {
    showNotice("neutral", "Connecting…", ...details);
  } else {
    showNotice("good", "No problems.", HEALTHY[kind], ...details);
  }
}

/**
 * Returns a problem in which each address is a link to the page of its node.
 * @param {Overview} overview
 * @param {Problem} problem
 */
function item(overview, { severity, text }) {
  const nodes = nodesOf(overview);
  const parts = sentence(text).split(/(\S+:\d+)/).map((part) => {
    const node = nodes.find(({ address }) => address === part);
    return node ? nodeLink(node) : part;
  });
  const level = severity === "note" ? [] : [element("span", `level is-${severity}`, severity), " "];
  return element("li", "", ...level, element("span", "", ...parts));
}

/**
 * @param {string} summary
 * @param {HTMLElement[]} items
 */
function folded(summary, items) {
  return items.length > 0 ? [element("details", "", element("summary", "", summary), element("ul", "", ...items))] : [];
}

/**
 * Returns links to the dashboards of the nodes, for the time in which this one is gone.
 * @param {Overview | undefined} overview
 */
export function otherDashboards(overview) {
  const urls = (overview ? nodesOf(overview) : []).flatMap(({ dashboard }) => (dashboard ? [new URL(dashboard)] : []));
  const others = urls.filter(({ host }) => host !== location.host).slice(0, OTHER_DASHBOARDS_MAX);
  const links = others.map(({ href, host }) => link(href, host));
  return links.length > 0 ? [element("p", "", "Open the dashboard on another node: ", ...joined(links, ", "))] : [];
}

/**
 * Shows the latest failovers and other changes. Old entries stay untouched, so a screen reader announces only new ones.
 * @param {Overview} overview
 */
export function showEvents({ events }) {
  const shown = byId("events");
  const old = new Map([...shown.querySelectorAll("li")].map((entry) => [entry.dataset.key, entry]));
  /** @type {HTMLElement | undefined} */
  let older;
  for (const { unix_ms, text } of events.slice(0, EVENTS_MAX).reverse()) {
    const key = `${unix_ms} ${text}`;
    const entry = old.get(key) ?? element("li", "", element("time", "", time(unix_ms)), " ", text);
    entry.dataset.key = key;
    if (!old.delete(key)) shown.insertBefore(entry, older ?? null);
    older = entry;
  }
  old.forEach((entry) => entry.remove());
}
