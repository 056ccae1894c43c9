// The requests of the page, and the types of their replies. server/web/src/dashboard/ answers them.

/**
 * @typedef {object} Account
 * @property {string} user
 * @property {boolean} has_session False for the default user if it needs no password.
 * @property {boolean} may_fail_over
 * @property {boolean} may_track_keys
 *
 * @typedef {object} Figures The load of a node.
 * @property {number | null} ops_per_s
 * @property {number | null} hits_per_s
 * @property {number | null} misses_per_s
 * @property {number | null} net_in_bytes_per_s
 * @property {number | null} net_out_bytes_per_s
 * @property {number | null} memory_bytes
 * @property {number | null} counted_memory_bytes The part that counts toward maxmemory.
 * @property {number | null} keys
 * @property {number | null} clients
 * @property {number | null} application_clients Without monitoring and replication.
 * @property {number | null} maxmemory_bytes
 * @property {number | null} errors_per_s Without redirects.
 * @property {number | null} evictions_per_s
 * @property {number | null} cpu 1 is one core.
 * @property {number | null} p99_us
 * @property {number | null} lag_bytes Of a replica.
 * @property {number | null} replica_lag_bytes The most that a replica of this node has not acknowledged.
 *
 * @typedef {object} Facts The figures of a node that have no chart.
 * @property {number | null} uptime_s
 * @property {string | null} maxmemory_policy
 * @property {number | null} compression_saved_bytes
 * @property {number | null} blocked_clients
 * @property {number | null} last_save_age_s
 * @property {number | null} expirations_per_s
 * @property {number | null} hit_rate
 * @property {Record<string, number>} errors_per_s_by_code
 *
 * @typedef {Partial<Figures> & {age_ms: number, master: 0 | 1}} PastFigures
 *
 * @typedef {"up" | "connecting" | "syncing" | "loading" | "no_link" | "busy" | "refused" | "no_answer" | "down"
 *   | "partitioned" | "failed"} NodeState
 *
 * @typedef {object} InSync The state of synchronous replication.
 * @property {"async" | "auto" | "sync"} mode The setting of this node.
 * @property {"off" | "replicated" | "alone" | "too-few" | "waiting" | "member" | "outside"} status
 * @property {string[]} set The IDs of the replicas in the in-sync set.
 * @property {number} uncommitted_bytes
 * @property {number} uncommitted_clients
 *
 * @typedef {object} Protection Which single failures lose no write that a master acknowledges.
 * @property {"full" | "crash" | "none"} level
 * @property {string | null} cause
 * @property {string | null} warning Why the level is not full, with the remedy.
 *
 * @typedef {object} ServerNode
 * @property {string} id
 * @property {string} address
 * @property {"master" | "replica" | "sentinel"} role
 * @property {NodeState} state
 * @property {string | null} reason Why the node is not up, or has no figures.
 * @property {boolean} is_up_for_others It has never answered here, but its cluster sees no failure.
 * @property {string | null} version
 * @property {string | null} dashboard The URL of its own page.
 * @property {Figures & Facts} figures
 * @property {InSync | null} in_sync Null unless the node or its shard is synchronous.
 * @property {Protection | null} protection Null unless the node is a master that reports it.
 *
 * @typedef {{first: number, last: number}} SlotRange
 *
 * @typedef {object} Shard A master with its replicas.
 * @property {number} number Its position in the overview, from 1.
 * @property {string | null} name The name under which Sentinels monitor it.
 * @property {SlotRange[]} slots
 * @property {ServerNode[]} nodes The master comes first, if it is known.
 * @property {boolean} can_fail_over The master, a replica and enough voters are available.
 *
 * @typedef {object} Migration A running atomic migration. Only Balas reports keys and bytes.
 * @property {string} source
 * @property {string} target
 * @property {number} slots
 * @property {string} state
 * @property {number | null} keys
 * @property {number | null} keys_total
 * @property {number | null} keys_per_s
 * @property {number | null} bytes_per_s
 *
 * @typedef {object} Command The sums of one command. The recent figures are null at first.
 * @property {string} name
 * @property {boolean} is_monitoring
 * @property {number} calls
 * @property {number | null} calls_per_s
 * @property {number | null} errors_per_s
 * @property {number | null} cpu
 * @property {number | null} mean_us
 * @property {number | null} p99_us
 *
 * @typedef {{node: string, key: string} & Record<"cpu_us" | "net_bytes" | "started_unix_ms", number | null>} HotKey
 *
 * @typedef {object} HotSlot
 * @property {string} node
 * @property {number} slot
 * @property {number} keys
 * @property {number | null} cpu
 * @property {number | null} net_in_bytes_per_s
 * @property {number | null} net_out_bytes_per_s
 *
 * @typedef {object} Problem
 * @property {"critical" | "warning" | "note"} severity
 * @property {string} text
 * @property {string[]} nodes The addresses of the nodes that have it.
 *
 * @typedef {Record<"ops_per_s" | "errors_per_s" | "evictions_per_s" | "keys" | "memory_bytes" | "clients", number>
 *   & Record<"hit_rate" | "p99_us" | "memory_share" | "cpu" | "lag_bytes", number | null> & {is_partial: boolean}} Totals
 *
 * @typedef {object} SlowCommand
 * @property {string} node
 * @property {number} unix_s
 * @property {number} duration_us
 * @property {string} command
 * @property {string} client_address
 * @property {string} client_name
 *
 * @typedef {object} Client
 * @property {string} node
 * @property {string} address
 * @property {string} name
 * @property {string} user
 * @property {boolean} is_monitoring
 * @property {string} flags As in CLIENT LIST.
 * @property {string} last_command
 * @property {number} age_s
 * @property {number} idle_s
 * @property {number} memory_bytes
 *
 * @typedef {object} Overview The parts of `DeploymentOverview` in tools/survey/src/overview.rs that the page uses.
 * @property {"unknown" | "standalone" | "cluster" | "sentinel"} kind
 * @property {Shard[]} shards
 * @property {ServerNode[]} sentinels
 * @property {Migration[]} migrations
 * @property {Totals} totals
 * @property {Problem[]} problems The most severe come first.
 * @property {{unix_ms: number, text: string}[]} events The latest come first.
 */

/**
 * @typedef {Record<"bytes" | "margin_bytes" | "keys" | "bytes_without_expiry" | "keys_without_expiry", number>} Amount
 * @typedef {Amount & {name: string}} Part
 * @typedef {Part & {types: Part[], prefixes: Prefix[]}} Prefix
 * @typedef {{name: string, type: string, bytes: number, has_expiry: boolean, database: number, source: string}} LargeKey
 *
 * @typedef {object} MemoryReport The parts of `MemoryReport` in tools/survey/src/usage/report.rs that the page uses.
 * @property {boolean} is_exact
 * @property {Amount} total
 * @property {Prefix[]} prefixes
 * @property {Part[]} types
 * @property {Part[]} databases
 * @property {LargeKey[]} largest_keys
 * @property {Record<"used_bytes" | "overhead_bytes" | "unexplained_bytes", number> | null} balance
 * @property {string[]} notes
 * @property {string[]} errors
 *
 * @typedef {{state: "idle"} | {state: "running", progress: number} | {state: "failed", reason: string}
 *   | {state: "done", unix_ms: number, report: MemoryReport, type_titles: [string, string][]}} Measurement
 */

/**
 * @template Row
 * @typedef {object} Listing The rows of all nodes.
 * @property {Row[]} rows
 * @property {string[]} notes Sentences that say what is missing, and why.
 */

/**
 * @template Row
 * @typedef {(node?: string) => Promise<Listing<Row>>} Loader Asks the node with this ID, or all.
 */

const TIMEOUT_MS = 20_000;

export const NO_ANSWER = "The node that serves this page is not responding.";

/** Characters that are invisible, or change the direction of the text around them, as in tools/top/src/format.rs. */
const INVISIBLE = /[\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/;
/** Matches an emoji as a whole, because the joiners within one have a visible effect. */
const EMOJI_OR_INVISIBLE = new RegExp(`(\\p{RGI_Emoji})|${INVISIBLE.source}`, "gv");

/** A proxy can serve several nodes under one origin. */
const KEY_NAME = `balas-key ${location.pathname}`;

/** The node has answered with an error. The message is a sentence for the user. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * The key of the session. Browsers send a cookie to all ports of a host, so the cookie alone is not a login.
 * @type {Pick<Storage, "getItem" | "setItem">}
 */
const storage = (() => {
  try {
    return localStorage;
  } catch {
    // The user has forbidden storage.
    const items = new Map();
    return { getItem: (name) => items.get(name), setItem: (name, value) => void items.set(name, value) };
  }
})();

/**
 * Escapes the invisible characters in each text of a reply, so that no name can look like another.
 * @param {string} _
 * @param {unknown} value
 */
function visible(_, value) {
  if (typeof value !== "string" || !INVISIBLE.test(value)) return value;
  return value.replace(EMOJI_OR_INVISIBLE, (char, emoji) => emoji ?? `\\u{${char.charCodeAt(0).toString(16)}}`);
}

/**
 * @param {string} path
 * @param {object} [body] Makes the request a POST.
 */
async function request(path, body) {
  const response = await fetch(`api/${path}`, {
    method: body ? "POST" : "GET",
    headers: { "Content-Type": "application/json", "Balas-Key": storage.getItem(KEY_NAME) ?? "none" },
    body: body && JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  if (response.ok) return JSON.parse(await response.text(), visible);
  // The error page of a proxy is HTML.
  const isOurs = response.headers.get("Content-Type")?.startsWith("text/plain");
  const message = isOurs ? await response.text() : `The node is not responding (HTTP status ${response.status}).`;
  throw new Refusal(response.status, message.trim());
}

/**
 * Returns a sentence for the user about a request that has failed.
 * @param {unknown} error
 */
export function explain(error) {
  return error instanceof Refusal ? error.message : NO_ANSWER;
}

/**
 * Limits a request to one node, if there is one.
 * @param {string} path
 * @param {string} [node]
 */
const about = (path, node) => (node === undefined ? path : `${path}?node=${encodeURIComponent(node)}`);

/** @returns {Promise<Account>} */
export const account = () => request("account");

/** @returns {Promise<Overview>} */
export const overview = () => request("overview");

/**
 * Returns the samples that a node keeps, oldest first. Stock nodes keep none.
 * @param {string} address
 * @returns {Promise<PastFigures[]>}
 */
export const history = (address) => request(about("history", address));

/** @type {Loader<Command>} */
export const commands = async (node) => (await request(about("commands", node))).commands;

/** @type {Loader<HotKey>} */
export const hotKeys = async (node) => (await request(about("keys", node))).hot_keys;

/** @type {Loader<HotSlot>} */
export const hotSlots = async (node) => (await request(about("slots", node))).hot_slots;

/** @type {Loader<SlowCommand>} */
export const slowlog = async (node) => (await request(about("slowlog", node))).slow_log;

/** @type {Loader<Client>} */
export const clients = async (node) => (await request(about("clients", node))).clients;

/**
 * Lets the node with this ID, or all, track their hot keys.
 * @param {string} [node]
 */
export const trackKeys = (node) => request(about("track-keys", node), {});

/**
 * Returns the last measurement of the memory, after an action if there is one.
 * @param {"sample" | "full" | "stop"} [action]
 * @returns {Promise<Measurement>}
 */
export const memory = (action) => request("memory", action && { action });

/**
 * Starts a failover. It is refused if `master` is no master any more.
 * @param {{master: string, replica?: string}} failover Sentinels choose the replica themselves.
 */
export const failOver = (failover) => request("failover", failover);

/**
 * @param {string} user
 * @param {string} password
 */
export async function logIn(user, password) {
  const { key } = await request("login", { user, password });
  storage.setItem(KEY_NAME, key);
}

export const logOut = () => request("logout", {});
