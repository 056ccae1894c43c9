//! What happens in a run: the servers and their settings, the clients, and the faults. All of it follows from the seed.

mod faults;
pub(crate) mod one_failure;
pub(crate) mod operators;
mod restarts;
pub(crate) mod synchronous;

pub(crate) use faults::{Cause, Fault};
pub(crate) use restarts::{Address, Lost, partner};

use crate::kernel::{Defect, Filter, MS, Tuning};
use fastrand::Rng;
use std::fmt;
use std::time::Duration;

/// What a run checks besides the rules that always hold. Each promise excludes some faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Promise {
    /// Any write can get lost.
    Nothing,
    /// The masters stay the same and use `appendfsync always`. They keep all writes that they have acknowledged.
    Acknowledged,
    /// The master stays the same and uses `aof-strict-everysec`. A power failure loses the writes of two seconds.
    AllButTwoSeconds,
    /// Writes are kept that WAIT has confirmed for all replicas. Each server can become the master.
    Confirmed,
    /// Network and disks are fast. Replicas do not lag, and CLUSTER FAILOVER succeeds at once.
    NoDelays,
    /// Nodes of a cluster restart, also without their files or at other addresses. This stops no other shard, and loses
    /// no write that another node has.
    SurvivesRestarts,
    /// A cluster has `replication-mode sync`. No write is lost that a reply or message has shown.
    Synchronous,
    /// An operator replaces, empties, rolls back and clones the directories of a shard, in a cluster or under Sentinel.
    SurvivesOperators,
    /// A shard has the default `replication-mode`, in a cluster or under Sentinel. No single failure loses an acknowledged
    /// write.
    SurvivesOneFailure,
}

/// What a client does. `clients/` has the details.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Work {
    Push,
    /// Pushes the elements for `Pop` in a cluster.
    Enqueue,
    Pop,
    Registers,
    Transfers,
    Watch,
    Messages,
    Cache,
    ExpiringKeys,
    LargeValues,
    RandomCommands,
    Leave,
    Unblock,
    MeasureDelays,
    ReadReplica,
    ReadSlowly,
    Create,
    Observe,
}

impl Work {
    /// The work that does not break the promise, and whose checks need no other promise.
    fn choices(kind: Kind, promise: Promise) -> Vec<Work> {
        use Work::*;
        let mut all =
            vec![Push, Transfers, Watch, Messages, Cache, ExpiringKeys, Leave, Unblock, MeasureDelays];
        all.extend(match (kind, promise) {
            (Kind::Group, Promise::Nothing) => &[LargeValues, RandomCommands, RandomCommands][..],
            (Kind::Group, Promise::Acknowledged) => &[LargeValues, Registers, Registers, Pop, Pop],
            (Kind::Group, Promise::NoDelays) => &[Registers, Pop, ReadReplica, ReadReplica, ReadSlowly],
            (Kind::Cluster, Promise::Acknowledged) => &[Registers, Registers],
            (Kind::Cluster, Promise::NoDelays) => &[Registers, MeasureDelays],
            _ => &[Push],
        });
        all
    }
}

/// A fault with the time at which it happens.
#[derive(Clone, Debug)]
pub(crate) struct Timed {
    pub at_ms: u64,
    pub fault: Fault,
}

impl Timed {
    fn evicts_any_keys(&self) -> bool {
        matches!(self.fault, Fault::Evict { all_keys: true, .. })
    }

    /// Returns the value if this sets `io-threads` of a server.
    fn io_threads_of(&self, server: usize) -> Option<&str> {
        match self.fault {
            Fault::Command { node, words: ["CONFIG", "SET", "io-threads", value] } if node == server => {
                Some(*value)
            }
            _ => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Kind {
    /// A master with replicas, or a single server
    Group,
    Cluster,
}

/// The directives of a server.
pub(crate) type Settings = std::collections::BTreeMap<&'static str, &'static str>;

pub(crate) struct Plan {
    pub seed: u64,
    pub kind: Kind,
    pub tuning: Tuning,
    pub promise: Promise,
    /// The loss of an acknowledged write is an error, whatever the promise is.
    counts_losses: bool,
    pub servers: Vec<Settings>,
    /// In a plan with a single shard, the number of Sentinels or of other masters.
    pub voters: usize,
    /// At the start, each replica of a group follows the server before it.
    pub is_chain: bool,
    pub clients: Vec<Work>,
    /// The longest time between two steps of a client.
    pub pause_us: u64,
    pub duration_ms: u64,
    pub faults: Vec<Timed>,
}

/// The starts of servers in one run, at most.
pub(crate) const MAX_STARTS: usize = 10;
/// The masters of a cluster at the start. The other servers are replicas.
pub(crate) const MASTERS: usize = 3;
const MAX_GROUP: usize = 4;

impl Plan {
    pub(crate) fn new(seed: u64) -> Plan {
        use Promise::*;
        // This uses no random number, so that the other seeds keep their plans.
        if seed % 7 == 1 {
            return restarts::plan(seed);
        }
        let rng = &mut Rng::with_seed(seed);
        let kind = if rng.u32(0..4) == 0 { Kind::Cluster } else { Kind::Group };
        let (nodes, promises) = match kind {
            Kind::Group => (
                rng.usize(1..=MAX_GROUP),
                &[
                    Nothing,
                    Nothing,
                    Nothing,
                    Acknowledged,
                    Acknowledged,
                    Confirmed,
                    AllButTwoSeconds,
                    NoDelays,
                ][..],
            ),
            Kind::Cluster => (
                rng.usize(MASTERS + 1..=2 * MASTERS),
                &[Nothing, Nothing, Nothing, Acknowledged, Acknowledged, NoDelays][..],
            ),
        };
        let promise = pick(rng, promises);
        let duration_ms = match (kind, promise) {
            (_, AllButTwoSeconds) => 5000,
            // A failover without an administrator takes seconds.
            (Kind::Cluster, _) => pick(rng, &[100, 300, 5000]),
            (Kind::Group, _) => pick(rng, &[100, 300, 1000]),
        };
        let mut plan = Plan {
            seed,
            kind,
            tuning: tuning(rng, promise),
            promise,
            counts_losses: false,
            servers: servers(rng, kind, promise, nodes),
            voters: 0,
            is_chain: !matches!(promise, Confirmed | NoDelays) && rng.bool(),
            clients: clients(rng, kind, promise),
            pause_us: duration_ms * pick(rng, &[5, 20, 50]),
            duration_ms,
            faults: Vec::new(),
        };
        plan.add_faults(rng);
        if kind == Kind::Cluster && promise != NoDelays {
            plan.add_migrations(rng);
        }
        plan
    }

    /// Adds atomic migrations to most plans, so that other faults hit each of their steps.
    fn add_migrations(&mut self, rng: &mut Rng) {
        const ROUND_TRIPS: u64 = 15;
        let takes_ms = 1 + ROUND_TRIPS * (self.tuning.latency_ns.1 + self.tuning.sync_ns.1) / MS;
        let mut times: Vec<u64> = self.faults.iter().map(|timed| timed.at_ms).collect();
        times.push(rng.u64(0..self.duration_ms));
        for _ in 0..pick(rng, &[0, 2, 4, 12]) {
            let next_ms = pick(rng, &times);
            let at_ms = next_ms - rng.u64(0..=takes_ms.min(next_ms % self.duration_ms));
            let (key, to) = (pick(rng, &["{a}", "{b}", "{c}"]), rng.usize(0..self.servers.len()));
            self.faults.push(Timed { at_ms, fault: Fault::Migrate { key, to } });
        }
        self.faults.sort_by_key(|timed| timed.at_ms);
    }

    /// Whether the slot of this key may move atomically.
    pub(crate) fn migrates(&self, key: &str) -> bool {
        self.faults
            .iter()
            .any(|timed| matches!(timed.fault, Fault::Migrate { key: tag, .. } if key.starts_with(tag)))
    }

    /// Whether the slot of this key may move atomically to the shard of a server.
    pub(crate) fn imports(&self, node: usize, key: &str) -> bool {
        self.faults.iter().any(|timed| match timed.fault {
            Fault::Migrate { key: tag, to } => key.starts_with(tag) && to % MASTERS == node % MASTERS,
            _ => false,
        })
    }

    fn add_faults(&mut self, rng: &mut Rng) {
        // Chance would seldom give the faults that test the promise, or the lease of a master.
        let at_ms = rng.u64(0..self.duration_ms);
        self.faults = match (self.kind, self.promise) {
            (_, Promise::AllButTwoSeconds) => vec![
                Timed {
                    at_ms: 0,
                    fault: Fault::Defect { node: 0, defect: Defect::StuckDisk, ms: rng.u64(0..5000) },
                },
                Timed { at_ms, fault: Fault::Restart { node: 0, cause: Cause::PowerFailure, ms: 1 } },
            ],
            (Kind::Cluster, Promise::NoDelays) => {
                vec![Timed { at_ms, fault: Fault::Promote { node: MASTERS } }]
            }
            (Kind::Cluster, Promise::Nothing) if self.duration_ms > 4000 && at_ms < 1500 => {
                vec![Timed { at_ms, fault: Fault::Firewall { node: 0, filter: Filter::Reject, ms: 4000 } }]
            }
            _ => Vec::new(),
        };
        // Few sorts of faults, but many of them, find more than a few of each sort.
        let sorts: Vec<u32> = (0..Fault::SORTS).filter(|_| rng.u32(0..3) == 0).collect();
        let most = if sorts.is_empty() { 1 } else { pick(rng, &[5, 20, 60]) };
        let mut at_ms = 0;
        for _ in 0..rng.usize(0..most) {
            // Half of the faults happen soon after another one, while the servers still react to it.
            at_ms = if rng.bool() { at_ms + rng.u64(0..10) } else { rng.u64(0..self.duration_ms) };
            let sort = pick(rng, &sorts);
            let fault = Fault::random(rng, sort, self.kind, self.servers.len());
            if self.can_add(&fault) {
                self.faults.push(Timed { at_ms, fault });
            }
        }
        self.faults.sort_by_key(|timed| timed.at_ms);
    }

    fn can_add(&self, fault: &Fault) -> bool {
        let restarts = self.faults.iter().filter(|timed| matches!(timed.fault, Fault::Restart { .. }));
        match fault {
            Fault::Restart { .. } if self.servers.len() + restarts.count() == MAX_STARTS => false,
            Fault::Evict { all_keys: true, .. } if self.clients.contains(&Work::Transfers) => false,
            // As in Redis, `timeout` uses the wall clock.
            Fault::Clock { .. } if self.clients.contains(&Work::ReadSlowly) => false,
            _ => fault.allows(self.promise),
        }
    }

    /// Makes the loss of an acknowledged write an error, and leaves out what deletes keys on purpose.
    pub(crate) fn count_losses(&mut self) {
        self.counts_losses = true;
        self.clients.retain(|&work| work != Work::RandomCommands);
        self.faults.retain(|timed| !timed.evicts_any_keys());
    }

    /// Makes masters acknowledge writes without waiting for replicas, and keeps the promise.
    pub(crate) fn make_asynchronous(&mut self) {
        self.servers.iter_mut().for_each(|server| server.extend([("replication-mode", "async")]));
    }

    pub(crate) fn turn_compression_on(&mut self) {
        self.servers.iter_mut().for_each(|server| server.extend([("value-compression", "yes")]));
    }

    pub(crate) fn compresses(&self) -> bool {
        self.servers[0].contains_key("value-compression")
    }

    pub(crate) fn is_synchronous(&self) -> bool {
        self.servers[0].get("replication-mode") == Some(&"sync")
    }

    pub(crate) fn is_asynchronous(&self) -> bool {
        self.servers[0].get("replication-mode") == Some(&"async")
    }

    /// Whether the loss of an acknowledged write is an error.
    pub(crate) fn keeps_all_writes(&self) -> bool {
        self.counts_losses
            || matches!(self.promise, Promise::Acknowledged | Promise::NoDelays | Promise::Synchronous)
    }

    /// Whether FLUSHALL or eviction can delete the keys of all clients.
    pub(crate) fn deletes_any_keys(&self) -> bool {
        self.clients.contains(&Work::RandomCommands) || self.faults.iter().any(Timed::evicts_any_keys)
    }

    pub(crate) fn has_one_io_thread(&self, node: usize) -> bool {
        self.servers[node]["io-threads"] == "1"
            && self.faults.iter().all(|timed| timed.io_threads_of(node).is_none())
    }

    /// The most IO threads that a server starts in addition to its first ones. A simulated one has one core for `auto`.
    pub(crate) fn further_io_threads(&self, node: usize) -> u64 {
        let count = |value: &str| value.parse::<u64>().unwrap_or(1);
        let most = self.faults.iter().filter_map(|timed| timed.io_threads_of(node)).map(count).max();
        most.unwrap_or(0).saturating_sub(count(self.servers[node]["io-threads"]))
    }

    /// The longest wait for a reply that network, disks and all faults together can explain.
    pub(crate) fn longest_delay(&self) -> Duration {
        if self.promise == Promise::Synchronous {
            // One round, with a manual failover or a shutdown that waits in vain, and the repair of an AOF.
            return Duration::from_secs(25);
        }
        let Tuning { latency_ns, sync_ns, longest_stall_ns, .. } = self.tuning;
        let faults_ms: u64 =
            self.faults.iter().map(|timed| timed.fault.delay_ms(self.kind, self.promise)).sum();
        // Many faults start a rewrite of the AOF, which syncs several files.
        let syncs = 10 * (1 + self.faults.len() as u64);
        let system_ns = 10 * latency_ns.1 + syncs * sync_ns.1 + 50 * longest_stall_ns;
        // Timers run every 100 ms, and a failover needs several of them.
        Duration::from_millis(500 + faults_ms) + Duration::from_nanos(system_ns)
    }

    /// The longest time for a write to a synchronous shard without faults.
    pub(crate) fn longest_commit(&self) -> Duration {
        let Tuning { latency_ns, sync_ns, longest_stall_ns, .. } = self.tuning;
        Duration::from_nanos(10 * MS + 8 * latency_ns.1 + 4 * sync_ns.1 + 4 * longest_stall_ns)
    }
}

fn tuning(rng: &mut Rng, promise: Promise) -> Tuning {
    let tuning = Tuning {
        calls_per_interruption: pick(rng, &[2, 10, 50]),
        longest_stall_ns: pick(rng, &[0, MS, 10 * MS]),
        latency_ns: (MS / 20, pick(rng, &[MS / 5, MS, 20 * MS])),
        window_bytes: pick(rng, &[(2_000, 8_000), (60_000, 300_000), (2_000, 300_000)]),
        packet_bytes: pick(rng, &[100, 1500, 1 << 16]),
        sync_ns: (MS / 20, pick(rng, &[MS / 10, MS, 10 * MS, 100 * MS])),
    };
    if promise != Promise::NoDelays {
        return tuning;
    }
    Tuning {
        latency_ns: (MS / 20, MS / 20),
        window_bytes: (60_000, 60_000),
        sync_ns: (MS / 20, MS),
        ..tuning
    }
}

/// Clients with the same work disturb each other most, so a run has few kinds of them.
fn clients(rng: &mut Rng, kind: Kind, promise: Promise) -> Vec<Work> {
    let choices = Work::choices(kind, promise);
    let chosen: Vec<Work> = (0..rng.usize(1..5)).map(|_| pick(rng, &choices)).collect();
    let others = (0..rng.usize(0..8)).map(|_| pick(rng, &chosen));
    [Work::Push].into_iter().chain(others).collect()
}

fn servers(rng: &mut Rng, kind: Kind, promise: Promise, nodes: usize) -> Vec<Settings> {
    let mut servers: Vec<Settings> = (0..nodes).map(|_| settings(rng, kind, promise)).collect();
    let masters = if kind == Kind::Cluster { nodes } else { 1 };
    for server in &mut servers[..masters] {
        match promise {
            Promise::Acknowledged => server.extend([("appendonly", "yes"), ("appendfsync", "always")]),
            Promise::AllButTwoSeconds => server.extend([
                ("appendonly", "yes"),
                ("appendfsync", "everysec"),
                ("aof-strict-everysec", "yes"),
            ]),
            _ => {}
        }
    }
    if kind == Kind::Cluster {
        let common = [
            ("cluster-enabled", "yes"),
            ("cluster-node-timeout", pick(rng, &["300", "1000", "5000"])),
            ("cluster-replica-no-failover", if promise == Promise::Nothing { "no" } else { "yes" }),
        ];
        servers.iter_mut().for_each(|server| server.extend(common));
    }
    servers
}

fn settings(rng: &mut Rng, kind: Kind, promise: Promise) -> Settings {
    Settings::from([
        ("io-threads", pick(rng, &["1", "1", "2", "3", "auto"])),
        ("appendonly", pick(rng, &["yes", "no"])),
        ("appendfsync", pick(rng, &["always", "everysec", "no"])),
        ("aof-use-rdb-preamble", pick(rng, &["yes", "yes", "no"])),
        ("repl-backlog-size", pick(rng, &["16kb", "1mb"])),
        ("repl-diskless-sync", pick(rng, &["yes", "no"])),
        ("repl-diskless-load", pick(rng, &["disabled", "swapdb", "on-empty-db", "flushdb"])),
        ("notify-keyspace-events", pick(rng, &["", "KEA"])),
        // In long runs, frequent timers would take most of the time.
        (
            "hz",
            pick(
                rng,
                if promise == Promise::AllButTwoSeconds || kind == Kind::Cluster {
                    &["10"]
                } else {
                    &["10", "100"]
                },
            ),
        ),
    ])
}

pub(crate) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(0..choices.len())]
}

/// One line for each server and each fault.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?} for {} ms, promise: {:?}", self.kind, self.duration_ms, self.promise)?;
        writeln!(f, "  {:?}", self.tuning)?;
        writeln!(f, "  clients: {:?}", self.clients)?;
        for (number, server) in self.servers.iter().enumerate() {
            writeln!(f, "  server {number}: {server:?}")?;
        }
        for (number, timed) in self.faults.iter().enumerate() {
            writeln!(f, "  fault {number} at {} ms: {:?}", timed.at_ms, timed.fault)?;
        }
        Ok(())
    }
}
