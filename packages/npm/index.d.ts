/// <reference lib="esnext.disposable" />

/** The nodes did not start, or an operation has failed. */
export class BalasError extends Error {}

/** Returns the path of the program `balas`: that in the variable BALAS_BINARY, or else that of this package. */
export function binaryPath(): string;

export interface Options {
  /** Directives of redis.conf. An array repeats one. Those that begin with "sentinel " go to the Sentinels. */
  settings?: Record<string, string | number | boolean | string[]>;
  password?: string;
  /** Accept only TLS. Clients must trust `caFile`. */
  tls?: boolean;
  /** The port of the first server. The others follow. The default is free ports. */
  port?: number;
  /** The path of a redis.conf, instead of the built-in settings. */
  config?: string;
  /** The path of a backup, or of RDB files. They are loaded at the start and by each reset. */
  data?: string | string[];
  /** The servers' time at startup and after each full reset, as for `new Date()`. The default is real time. */
  startTime?: Date | number | string | null;
}

export interface ClusterOptions extends Options {
  /** The number of masters. An automatic failover needs 3. */
  shards?: number;
  /** Nodes in all. The default is 6, or what `shards` and `replicas` need. */
  nodes?: number;
  /** Replicas of each master. The default is 1, or 0 with `nodes` below 6. */
  replicas?: number;
  /** Replicate synchronously. */
  sync?: boolean;
}

export interface SentinelOptions extends Options {
  /** The default is 2. */
  replicas?: number;
  /** The default is 3. */
  sentinels?: number;
  /** The port of the first Sentinel. The others follow. The default is free ports. */
  sentinelPort?: number;
}

export interface GroupOptions extends Options {
  /** 2, the default, or 4. */
  replicas?: number;
}

/** The number of a slot, or a key in it. */
export type SlotOrKey = number | string | Uint8Array;

/** A server, a Sentinel or a member's voter. Its address never changes, but its role can. */
export interface Node {
  readonly host: string;
  readonly port: number;
  readonly url: string;
  /** Returns the state of the process. */
  state(): Promise<"running" | "paused" | "stopped">;
  /** Returns the ID of the process, unless the node is stopped. */
  pid(): Promise<number | undefined>;
  /** Sends SIGKILL, and resolves when the process has ended. `waitReady` waits for the failover. */
  kill(): Promise<void>;
  /** Freezes the process with SIGSTOP. Its connections stay open, and get no reply. */
  pause(): Promise<void>;
  /** Lets a paused node continue. If all nodes run then, waits until they are ready. */
  resume(): Promise<void>;
  /** Starts the node again with its data. If all nodes run then, waits until they are ready. */
  restart(): Promise<void>;
  /**
   * Partitions the node from the other nodes and Sentinels. Clients still reach it. A master's writes then hang and fail.
   * With `replication-mode async`, they succeed and are lost.
   */
  isolate(): Promise<void>;
  /** Makes this replica lag. It stays connected, and serves stale reads. The next write may wait 0.7 s. */
  pauseReplication(): Promise<void>;
  /** Ends `isolate` and `pauseReplication`. If all nodes are reachable then, waits until they have caught up. */
  heal(): Promise<void>;
}

/** Nodes on free ports, with their files in a temporary directory. `stop`, or `await using`, removes them. */
export abstract class Deployment {
  protected constructor();
  /** The servers. The first one begins as a master. */
  readonly nodes: Node[];
  /** `host`, `port` and `url` name a running master. They follow the methods of nodes, `failover` and `waitReady`. */
  readonly host: string;
  readonly port: number;
  readonly url: string;
  readonly password: string | undefined;
  readonly caFile: string | undefined;
  readonly directory: string;
  /** Returns the running masters, except isolated ones. */
  masters(): Promise<Node[]>;
  /** Returns the running replicas of one master, or of all, except isolated ones. */
  replicas(of?: Node): Promise<Node[]>;
  /** Waits until the running nodes serve all keys and agree about their roles. The default timeout is a minute. */
  waitReady(timeoutMs?: number): Promise<void>;
  /** Heals all nodes. If all nodes run, waits until they are ready and have caught up. */
  heal(): Promise<void>;
  /** Advances the clock of TTLs, TIME and streams on all servers. Resolves when the expired keys are gone. */
  advanceTime(ms: number): Promise<void>;
  /** With `dataOnly`, only resets the keys. Blocked clients, subscribers and the clock are not affected. */
  reset(options: { dataOnly?: boolean }): Promise<void>;
  /** Brings all nodes back to the state of their start, at the same addresses. */
  reset(): Promise<void>;
  /** Returns what the nodes have logged since the last reset. */
  logs(): Promise<string>;
  /** Removes the nodes and their files. */
  stop(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** One server. */
export class Server extends Deployment {
  static start(options?: Options): Promise<Server>;
  readonly node: Node;
}

export class Cluster extends Deployment {
  static start(options?: ClusterOptions): Promise<Cluster>;
  /** Returns the running master of a slot or of a key. */
  masterOf(slot: SlotOrKey): Promise<Node>;
  /** Replaces this master, or promotes this replica. Returns the new master when all nodes know it. */
  failover(node: Node): Promise<Node>;
  /** Moves a slot, or that of a key, to `to` or any other master. Returns that master when all nodes know it. */
  moveSlot(slot: SlotOrKey, to?: Node): Promise<Node>;
}

/** A master with replicas, which clients find through `sentinels` and `masterName`. */
export abstract class MonitoredDeployment extends Deployment {
  readonly sentinels: Node[];
  readonly masterName: string;
  /** Returns the running master. */
  master(): Promise<Node>;
  /** Lets the Sentinels replace the master. Returns the new one when all nodes know it. */
  failover(): Promise<Node>;
}

/** A master with replicas and Sentinels. */
export class SentinelGroup extends MonitoredDeployment {
  static start(options?: SentinelOptions): Promise<SentinelGroup>;
}

/** Three or five members. `sentinels` are their voters, which share their faults. */
export class Group extends MonitoredDeployment {
  static start(options?: GroupOptions): Promise<Group>;
}
