//! The scenario of a run: create a cluster, inject faults, repair them, and wait until all nodes agree. Finally, a
//! master crashes, and its replica must replace it.

use super::check::Violation;
use super::ledger::Ledger;
use super::middle::Which;
use super::moving;
use super::net::{Delays, Host, Proxy};
use super::synchronous::{self, FAULT_MAX_MS};
use super::world::{HostState, SYNC_MS, World, WorldConfig};
use super::writes::OperatorChanges;
use crate::{
    BusStateMachine, CommandError, Cx, Epoch, FailoverMode, NodeAddress, NodeFlags, NodeId, NodeLineFormat,
    NodeRecord, NodesConf, ShardId, SlotSet,
};
use protocol::{SLOT_COUNT, Slot};
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The time limit for the cluster to converge after the last fault.
const CONVERGE_MS: i64 = 120_000;

/// The parameters of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub masters: usize,
    pub replicas_per_master: usize,
    /// Create the cluster with CLUSTER MEET and other commands. Otherwise, each node starts with a complete
    /// nodes.conf.
    pub by_meet: bool,
    /// The number of slots that an operator migrates before the first fault.
    pub moves: usize,
    /// The number of rounds of [atomic migrations](super::moving), each with up to `faults` faults. If nonzero, the
    /// last master starts without slots.
    pub transfers: usize,
    /// Injects a deliberate bug that the checkers must detect: the source of a migration resumes serving its slots
    /// after a timeout, regardless of its state machine.
    pub resumes_on_timer: bool,
    /// The number of [routine disturbances](super::restarts). If nonzero, all nodes run Balas, and links do not break
    /// at random.
    pub restarts: usize,
    /// The number of times that a fault is injected or repaired.
    pub faults: usize,
    /// Whether the shards are [synchronous]. If so, `restarts` is instead the number of single-node faults.
    pub is_synchronous: bool,
    /// Crash a master at the end, and wait until its replica has replaced it.
    pub final_failover: bool,
    /// Print the logs of the nodes.
    pub verbose: bool,
}

impl Plan {
    /// Three masters with one replica each, as in the Redis Cluster tutorial. One seed in four creates the cluster with
    /// CLUSTER MEET.
    pub fn six_nodes(seed: u64) -> Plan {
        Plan {
            masters: 3,
            replicas_per_master: 1,
            by_meet: seed.is_multiple_of(4),
            moves: 0,
            transfers: 0,
            resumes_on_timer: false,
            restarts: 0,
            faults: 12,
            is_synchronous: false,
            final_failover: true,
            verbose: false,
        }
    }

    /// A cluster of the given size, created from prepared nodes.conf files.
    pub fn sized(masters: usize, replicas_per_master: usize, faults: usize) -> Plan {
        Plan {
            masters,
            replicas_per_master,
            by_meet: false,
            moves: 0,
            transfers: 0,
            resumes_on_timer: false,
            restarts: 0,
            faults,
            is_synchronous: false,
            final_failover: true,
            verbose: false,
        }
    }

    /// Six nodes and no faults. An operator migrates slots faster than the ownership changes can propagate.
    pub fn resharding(moves: usize) -> Plan {
        Plan { moves, final_failover: false, ..Plan::sized(3, 1, 0) }
    }

    /// Restarts, pauses, address changes and failovers in a healthy cluster. The seed determines the cluster size.
    pub fn everyday(seed: u64) -> Plan {
        let (masters, replicas) = [(3, 1), (3, 2), (3, 1), (5, 1)][(seed % 4) as usize];
        Plan { restarts: 8, ..Plan::sized(masters, replicas, 0) }
    }

    /// Synchronous shards under overlapping faults, then single-node faults. The seed determines the number and size of
    /// the shards.
    pub fn synchronous(seed: u64) -> Plan {
        let sizes = [(3, 1), (3, 2), (3, 1), (4, 1), (3, 2), (5, 1), (3, 1), (5, 2), (3, 2), (6, 1), (7, 1)];
        let (masters, replicas) = sizes[(seed % 11) as usize];
        let plan = Plan::sized(masters, replicas, 36);
        Plan {
            by_meet: seed.is_multiple_of(5),
            restarts: 4,
            is_synchronous: true,
            final_failover: false,
            ..plan
        }
    }

    /// Atomic migrations under faults. The seed determines the size of the cluster.
    pub fn moving(seed: u64, is_synchronous: bool) -> Plan {
        let sizes = [(4, 1), (4, 1), (4, 2), (4, 0), (5, 1), (3, 1), (2, 1)];
        let (masters, replicas) = sizes[(seed % 7) as usize];
        // Synchronous shards need three masters with slots, and the last master starts without any.
        let masters = if is_synchronous { usize::max(masters, 4) } else { masters };
        Plan { transfers: 4, is_synchronous, final_failover: false, ..Plan::sized(masters, replicas, 4) }
    }

    /// Returns the shell command that reproduces a run.
    pub fn command(&self, seed: u64) -> String {
        let Plan { masters, replicas_per_master: replicas, moves, restarts, faults, by_meet, .. } = self;
        format!(
            "cargo run -p balas-cluster-bus --example simulate_cluster -- --seed {seed} --masters {masters} \
             --replicas {replicas} --moves {moves} --restarts {restarts} --faults {faults} \
             --by-meet {by_meet} --transfers {} --sync {} --verbose true",
            self.transfers, self.is_synchronous
        )
    }
}

/// The result of a successful run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub steps: u64,
    pub virtual_ms: i64,
    pub elections_won: usize,
    /// The number of acknowledged writes that were checked for data loss.
    pub writes_checked: usize,
    /// The number of atomic migrations whose target has taken the slots.
    pub migrations_done: usize,
    /// The duration of the final failover, from the master's crash until all nodes agreed on its successor.
    pub failover_ms: Option<i64>,
}

/// Simulates one seed. A panic, such as a failed assertion in a state machine, is also reported as a violation.
pub fn run(seed: u64, plan: &Plan) -> Result<Outcome, Violation> {
    let mut run = Run::new(seed, plan);
    catch_unwind(AssertUnwindSafe(|| run.execute()))
        .unwrap_or_else(|_| Err(run.violation("assertion", "see the panic above".to_owned())))
}

/// Simulates a range of seeds. The error contains the command that reproduces the first failed run.
pub fn run_many(seeds: Range<u64>, plan: impl Fn(u64) -> Plan) -> Result<Vec<Outcome>, String> {
    let one = |seed| {
        let plan = plan(seed);
        run(seed, &plan)
            .map_err(|violation| format!("seed {seed}: {violation}\nto repeat: {}", plan.command(seed)))
    };
    seeds.map(one).collect()
}

/// A fault that can be repaired.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Down(Host),
    Blocked(Host, Host),
    Isolated(Host),
    /// The host is isolated, and actively refuses all connections.
    Refusing(Host),
    Asynchronous(Host),
}

pub(super) struct Run<'a> {
    pub world: World,
    pub plan: &'a Plan,
    faults: Vec<Fault>,
    /// Whether the operator may force failovers and reassign slots. Both suspend the durability guarantee of
    /// synchronous shards.
    pub may_override: bool,
    /// The host that the next fault hits, or `None` for a random host.
    pub target: Option<Host>,
    start_ms: i64,
}

impl<'a> Run<'a> {
    pub(super) fn new(seed: u64, plan: &'a Plan) -> Run<'a> {
        let mut rng = fastrand::Rng::with_seed(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let min_ms = rng.i64(0..3);
        let hosts = plan.masters * (1 + plan.replicas_per_master);
        let mut config = WorldConfig {
            hosts,
            node_timeout_ms: rng.i64(800..3000),
            tick_ms: 100,
            delays: Delays { min_ms, max_ms: min_ms + rng.i64(1..80) },
            breaks_per_million: rng.choice([0, 100, 3000]).unwrap_or(0),
            duplicates_per_million: rng.choice([0, 1000]).unwrap_or(0),
            stock: match rng.u8(..4) {
                0 => vec![true; hosts],
                1 => (0..hosts).map(|_| rng.bool()).collect(),
                _ => vec![false; hosts],
            },
            proxies: (0..hosts)
                .map(|_| {
                    [Proxy::ChangesPorts, Proxy::KeepsPorts, Proxy::Transparent].get(rng.usize(..16)).copied()
                })
                .collect(),
            has_seeds: rng.bool(),
            validity_factor: rng.choice([0, 10]).unwrap_or(0),
            // A replica that migrates to another master drops its data, which the routine disturbances would report as
            // data loss.
            allow_replica_migration: plan.restarts == 0,
            has_streams: false,
            synchronous: vec![false; hosts],
            min_sync_replicas: 0,
            syncs_each_write: false,
            moves_atomically: false,
            resumes_on_timer: false,
            verbose: plan.verbose,
        };
        if plan.transfers > 0 {
            moving::configure(&mut config, plan, &mut rng);
        } else if plan.is_synchronous {
            synchronous::configure(&mut config, plan.replicas_per_master, &mut rng);
        } else if plan.restarts > 0 {
            config.node_timeout_ms = rng.i64(2000..8000);
            (config.stock, config.proxies, config.breaks_per_million) =
                (vec![false; hosts], vec![None; hosts], 0);
        }
        if plan.verbose {
            println!("{config:?}");
        }
        let world = World::new(rng.u64(..), config);
        let start_ms = world.now_ms;
        Run { world, plan, faults: Vec::new(), may_override: true, target: None, start_ms }
    }

    pub(super) fn hosts(&self) -> usize {
        self.world.config.hosts
    }

    fn execute(&mut self) -> Result<Outcome, Violation> {
        if self.plan.by_meet {
            self.create_by_meet()?
        } else {
            self.create_from_files()
        }
        self.converge("created")?;
        self.reshard()?;
        if self.plan.transfers > 0 {
            self.move_slots_under_faults()?;
        } else if self.plan.is_synchronous {
            // Identify each shard by its last slot, because `migrate_slot` moves a master's first slot.
            let last_slots = (0..self.plan.masters).filter_map(|master| self.slots_of(master).pop());
            self.world.ledgers = last_slots.map(Ledger::new).collect();
            self.disturb_synchronous_shards()?;
        } else {
            self.disturb()?;
            self.inject_faults()?;
            self.repair_all();
            self.converge("repaired")?;
        }
        let failover_ms = if self.plan.final_failover { self.final_failover()? } else { None };
        Ok(Outcome {
            steps: self.world.steps,
            virtual_ms: self.world.now_ms - self.start_ms,
            elections_won: self.world.checker.elections_won,
            writes_checked: self.world.checker.writes_checked,
            migrations_done: self.world.checker.migrations_done,
            failover_ms,
        })
    }

    fn slots_of(&self, master: Host) -> Vec<Slot> {
        let owners = (self.plan.masters - usize::from(self.plan.transfers > 0)).max(1);
        let cut = |n: usize| (n.min(owners) * SLOT_COUNT / owners) as u16;
        (cut(master)..cut(master + 1)).filter_map(Slot::new).collect()
    }

    /// Creates the cluster with the commands that `redis-cli --cluster create` uses.
    fn create_by_meet(&mut self) -> Result<(), Violation> {
        let ip = self.world.ip(0);
        for host in 0..self.hosts() {
            let slots = if host < self.plan.masters { self.slots_of(host) } else { Vec::new() };
            let epoch = Epoch(host as u64 + 1);
            self.world.call(host, |machine, cx| machine.set_config_epoch(cx, epoch).is_ok());
            self.world.call(host, |machine, cx| machine.add_slots(cx, &slots).is_ok());
            if host > 0 {
                self.world.call(host, |machine, cx| machine.meet(cx, ip.as_str(), 6379, 16379).is_ok());
            }
        }
        (self.plan.masters..self.hosts())
            .try_for_each(|host| self.join_as_replica(host, host % self.plan.masters))
    }

    /// Introduces `host` to `master`, and makes it a replica of that master.
    pub(super) fn join_as_replica(&mut self, host: Host, master: Host) -> Result<(), Violation> {
        let (id, ip) = (self.world.nodes[master].id, self.world.ip(master));
        for attempt in 0..CONVERGE_MS / 200 {
            if let Some(Ok(())) =
                self.world.call(host, |machine, cx| machine.replicate(cx, id.as_bytes(), true))
            {
                return Ok(());
            }
            // Repeat the MEET periodically, as an operator would: the handshake fails if its connection is lost.
            if attempt % 25 == 5 {
                self.world.call(host, |machine, cx| machine.meet(cx, ip.as_str(), 6379, 16379).is_ok());
            }
            self.world.run_for(200)?;
        }
        Err(self.violation("meet", format!("node {host} does not know {id}")))
    }

    pub(super) fn create_from_files(&mut self) {
        let ids: Vec<NodeId> = self.world.nodes.iter().map(|node| node.id).collect();
        let shards: Vec<ShardId> =
            (0..self.plan.masters).map(|_| ShardId::random(&mut self.world.rng)).collect();
        let records: Vec<NodeRecord> =
            (0..self.hosts()).map(|host| self.record(host, &ids, &shards)).collect();
        for host in 0..self.hosts() {
            let mut nodes = records.clone();
            nodes[host].flags.insert(NodeFlags::MYSELF);
            let conf = NodesConf {
                nodes,
                current_epoch: Epoch(self.plan.masters as u64),
                saw_vars: true,
                ..NodesConf::default()
            };
            self.world.install_conf(host, &conf);
        }
    }

    fn record(&self, host: Host, ids: &[NodeId], shards: &[ShardId]) -> NodeRecord {
        let masters = self.plan.masters;
        let is_master = host < masters;
        let ip = self.world.ip(host);
        NodeRecord {
            id: ids[host],
            address: NodeAddress { ip, tcp_port: 6379, tls_port: 0, bus_port: 16379 },
            hostname: self
                .world
                .machine(host)
                .map(|machine| machine.config().hostname.clone())
                .unwrap_or_default(),
            for_clients: Default::default(),
            human_nodename: String::new(),
            shard: Some(shards[host % masters]),
            flags: if is_master { NodeFlags::MASTER } else { NodeFlags::REPLICA },
            master: (!is_master).then(|| ids[host % masters]),
            ping_sent_ms: 0,
            pong_received_ms: 0,
            config_epoch: Epoch(if is_master { host as u64 + 1 } else { 0 }),
            connected: false,
            slots: if is_master { self.slots_of(host).into_iter().collect() } else { SlotSet::default() },
            migrating: Vec::new(),
            importing: Vec::new(),
        }
    }

    /// Waits until all running nodes agree.
    pub(super) fn converge(&mut self, stage: &'static str) -> Result<(), Violation> {
        let deadline_ms = self.world.now_ms + CONVERGE_MS;
        loop {
            self.world.run_for(500)?;
            match self.world.agreement() {
                Ok(()) => {
                    self.world.operator_changes = OperatorChanges::default();
                    self.world.renew_ledgers();
                    return Ok(());
                }
                Err(why) if self.world.now_ms > deadline_ms => {
                    let views = self.describe();
                    return Err(self.violation("views-converge", format!("{stage}: {why}\n{views}")));
                }
                Err(_) => {}
            }
        }
    }

    pub(super) fn violation(&self, checker: &'static str, detail: String) -> Violation {
        Violation { checker, at_ms: self.world.now_ms - self.start_ms, detail }
    }

    pub(super) fn describe(&self) -> String {
        let mut text = String::new();
        for host in 0..self.hosts().min(12) {
            text.push_str(&format!("node {host} ({:?})\n", self.world.nodes[host].state));
            let Some(machine) = self.world.machine(host) else { continue };
            let conf = machine.nodes_conf();
            text.extend(conf.in_sync_sets.iter().map(|set| format!("  set {set}\n")));
            text.extend(conf.pledges.iter().map(|pledge| format!("  pledge {pledge}\n")));
            text.extend(conf.transfers.iter().map(|transfer| format!("  transfer {transfer}\n")));
            for record in conf.nodes {
                text.push_str("  ");
                record.write_line(&mut text, NodeLineFormat::Client, false);
                text.push('\n');
            }
        }
        text
    }

    /// Migrates slots between working masters with the commands that redis-cli uses: the new owner is informed before
    /// the old one. Then checks that all nodes agree, and that the slots have the owners that the operator has chosen.
    fn reshard(&mut self) -> Result<(), Violation> {
        if self.plan.moves == 0 {
            return Ok(());
        }
        let masters = self.plan.masters;
        let mut expected_owners: BTreeMap<Slot, Host> = BTreeMap::new();
        for _ in 0..self.plan.moves {
            // Use only a few slots, so that some are migrated several times.
            let nth = self.world.rng.usize(..16) * (SLOT_COUNT / 16);
            let initial_owner = |slot: &Slot| (0..masters).find(|host| self.slots_of(*host).contains(slot));
            let Some(slot) = Slot::all().nth(nth) else { continue };
            let Some(from) = expected_owners.get(&slot).copied().or_else(|| initial_owner(&slot)) else {
                continue;
            };
            let to = (from + self.world.rng.usize(1..masters)) % masters;
            self.reshard_slot(slot, from, to)?;
            expected_owners.insert(slot, to);
        }
        self.converge("resharded")?;
        for (slot, host) in expected_owners {
            let id = self.world.nodes[host].id;
            let owns = self.world.machine(host).is_some_and(|machine| machine.routing().is_mine(slot));
            if !owns {
                let detail = format!("slot {slot} was migrated to node {host} {id}, but has another owner");
                return Err(self.violation("moved-as-ordered", detail));
            }
        }
        Ok(())
    }

    /// Migrates a slot. All commands must succeed.
    fn reshard_slot(&mut self, slot: Slot, from: Host, to: Host) -> Result<(), Violation> {
        let (from_id, to_id) = (self.world.nodes[from].id, self.world.nodes[to].id);
        self.world.operator_changes.moved.insert(slot);
        type Command<'a> = &'a dyn Fn(&mut BusStateMachine, &mut Cx<'_>) -> Result<(), CommandError>;
        let commands: [(Host, Command<'_>); 4] = [
            (to, &|machine, cx| machine.set_slot_importing(cx, slot, from_id.as_bytes())),
            (from, &|machine, cx| machine.set_slot_migrating(cx, slot, to_id.as_bytes())),
            (to, &|machine, cx| machine.set_slot_node(cx, slot, to_id.as_bytes(), 0)),
            (from, &|machine, cx| machine.set_slot_node(cx, slot, to_id.as_bytes(), 0)),
        ];
        for (step, (host, command)) in commands.into_iter().enumerate() {
            if let Some(Err(error)) = self.world.call(host, command) {
                let detail = format!("slot {slot} from {from} to {to}, step {step}: {error}");
                return Err(self.violation("orders-are-followed", detail));
            }
            let pause_ms = self.world.rng.i64(0..10);
            self.world.run_for(pause_ms)?;
        }
        Ok(())
    }

    fn inject_faults(&mut self) -> Result<(), Violation> {
        for _ in 0..self.plan.faults {
            let pause_ms = self.world.rng.i64(50..self.world.config.node_timeout_ms * 3);
            self.world.run_for(pause_ms)?;
            self.inject_or_repair()?;
        }
        Ok(())
    }

    pub(super) fn inject_or_repair(&mut self) -> Result<(), Violation> {
        if self.world.rng.u8(..100) >= 40 || self.faults.is_empty() {
            return self.inject_fault();
        }
        let at = self.world.rng.usize(..self.faults.len());
        let fault = self.faults.swap_remove(at);
        self.repair(fault);
        Ok(())
    }

    fn inject_fault(&mut self) -> Result<(), Violation> {
        let hosts = self.hosts();
        let stall_max_ms =
            if self.plan.is_synchronous { FAULT_MAX_MS } else { self.world.config.node_timeout_ms * 3 };
        let rng = &mut self.world.rng;
        let (host, other, choice) = (rng.usize(..hosts), rng.usize(..hosts), rng.u8(..115));
        let which = Which::random(rng);
        let stall_ms = rng.i64(100..stall_max_ms);
        let host = self.target.take().unwrap_or(host);
        self.world.trace(host, &format!("fault {choice} with node {other}, {stall_ms} ms"));
        match choice {
            0..10 => self.crash(host, HostState::Crashed),
            10..20 => return self.restart(host),
            20..25 => self.crash_masters(),
            25..40 => self.crash(host, HostState::Unreachable),
            40..55 if host != other => {
                self.world.network.blocked.insert((host, other));
                self.faults.push(Fault::Blocked(host, other));
            }
            55..60 => {
                self.isolate(host);
                self.faults.push(Fault::Isolated(host));
            }
            60..70 => {
                self.isolate(host);
                self.world.refuse(host);
                self.faults.push(Fault::Refusing(host));
            }
            70..80 => self.world.nodes[host].stalled_until_ms = self.world.now_ms + stall_ms,
            80..90 => self.fail_over_manually(host),
            100..105 => self.world.reset_connections(host, which),
            105..110 => self.world.publish_slowly(host, 10, stall_ms / 10),
            110.. if self.world.config.proxies[host].is_some() => {
                self.world.close_by_proxy(host, which, true)
            }
            90..93 if self.plan.is_synchronous => {
                self.world.set_mode(host, false);
                self.faults.push(Fault::Asynchronous(host));
            }
            93..96 if self.plan.is_synchronous && self.plan.transfers == 0 => {
                self.world.write_slowly(host, stall_ms / 2)
            }
            _ if !self.may_override => return self.restart(host),
            _ => {
                self.world.operator_changes.forced |= self.plan.is_synchronous;
                self.migrate_slot(host, other);
                // Wait for nodes.conf to reach the disk. As in Redis, a host that crashes right after the command may
                // forget the slot, leaving it without an owner.
                return self.world.run_for(SYNC_MS + 1);
            }
        }
        Ok(())
    }

    fn crash(&mut self, host: Host, state: HostState) {
        if self.world.is_running(host) {
            self.world.crash(host, state);
            self.faults.push(Fault::Down(host));
        }
    }

    /// Crashes a host's process and restarts it shortly afterward, sometimes without its data.
    fn restart(&mut self, host: Host) -> Result<(), Violation> {
        if !self.world.is_running(host) {
            return Ok(());
        }
        self.world.crash(host, HostState::Crashed);
        if self.world.rng.u8(..3) == 0 {
            self.world.nodes[host].server.writes.clear();
        }
        let pause_ms = self.world.rng.i64(20..800);
        self.world.run_for(pause_ms)?;
        self.world.start_process(host);
        Ok(())
    }

    /// Crashes as many masters at once as possible without losing the majority, so that their replicas compete for
    /// votes.
    fn crash_masters(&mut self) {
        let is_master =
            |host: &Host| self.world.machine(*host).is_some_and(crate::BusStateMachine::is_master);
        let mut masters: Vec<Host> = (0..self.hosts()).filter(is_master).collect();
        self.world.rng.shuffle(&mut masters);
        for host in masters.into_iter().take(self.plan.masters.saturating_sub(1) / 2) {
            self.crash(host, HostState::Crashed);
        }
    }

    pub(super) fn isolate(&mut self, host: Host) {
        for other in (0..self.hosts()).filter(|other| *other != host) {
            self.world.network.blocked.insert((host, other));
            self.world.network.blocked.insert((other, host));
        }
    }

    fn fail_over_manually(&mut self, host: Host) {
        let mode = match self.world.rng.u8(..4) {
            0 if self.may_override => FailoverMode::Takeover,
            1 if self.may_override => FailoverMode::Force,
            _ => FailoverMode::Graceful,
        };
        self.world.operator_changes.forced |= mode != FailoverMode::Graceful;
        self.world.call(host, |machine, cx| machine.failover(cx, mode).is_ok());
    }

    /// Migrates a slot as redis-cli does, informing the new owner first. Does nothing unless both nodes see each other
    /// as healthy masters, because a master that is about to become a replica would lose the slot.
    fn migrate_slot(&mut self, from: Host, to: Host) {
        let (from_id, to_id) = (self.world.nodes[from].id, self.world.nodes[to].id);
        let slot = self.world.machine(from).and_then(|machine| {
            let routing = machine.routing();
            Slot::all().find(|slot| routing.is_mine(*slot))
        });
        let sees_healthy_master = |a: Host, b: Host| {
            self.world.machine(a).is_some_and(|machine| {
                let other = machine.node(&self.world.nodes[b].id);
                machine.is_state_ok()
                    && machine.is_master()
                    && other.is_some_and(|n| n.is_master() && !n.flags.any(NodeFlags::FAILING))
            })
        };
        let are_healthy = from != to && sees_healthy_master(from, to) && sees_healthy_master(to, from);
        let Some(slot) = slot.filter(|_| are_healthy) else { return };
        self.world.operator_changes.moved.insert(slot);
        self.world.call(to, |machine, cx| machine.set_slot_importing(cx, slot, from_id.as_bytes()).is_ok());
        let taken =
            self.world.call(to, |machine, cx| machine.set_slot_node(cx, slot, to_id.as_bytes(), 0).is_ok());
        if taken == Some(true) {
            self.world.call(from, |machine, cx| machine.set_slot_node(cx, slot, to_id.as_bytes(), 0).is_ok());
        } else {
            self.world.call(to, |machine, cx| machine.set_slot_stable(cx, slot).is_ok());
        }
    }

    fn repair(&mut self, fault: Fault) {
        match fault {
            Fault::Asynchronous(host) => self.world.set_mode(host, true),
            Fault::Down(host) => {
                let other = self.world.rng.usize(..self.hosts());
                match self.world.rng.u8(..3) {
                    0 => self.world.move_host(host),
                    1 if !self.world.is_running(other) => self.world.swap_addresses(host, other),
                    _ => {}
                }
                self.world.start_process(host);
            }
            Fault::Blocked(from, to) => {
                self.world.trace(from, &format!("reaches node {to} again"));
                self.world.network.blocked.remove(&(from, to));
            }
            Fault::Isolated(host) | Fault::Refusing(host) => {
                self.world.trace(host, "is connected again");
                self.world.network.refusing.remove(&host);
                self.world.network.blocked.retain(|(from, to)| *from != host && *to != host);
            }
        }
    }

    pub(super) fn repair_all(&mut self) {
        for fault in std::mem::take(&mut self.faults) {
            self.repair(fault);
        }
        self.world.network.blocked.clear();
        self.world.config.breaks_per_million = self.world.config.breaks_per_million.min(100);
    }

    /// Crashes a master that has a replica, waits until its slots have a new owner, and restarts it. Returns the
    /// failover time in milliseconds, or `None` if no failover is possible.
    fn final_failover(&mut self) -> Result<Option<i64>, Violation> {
        // Give the replicas time to sync, so that their data is recent enough for a failover.
        self.world.run_for(2000)?;
        let has_replica = |host: &Host| {
            let Some(machine) = self.world.machine(*host) else { return false };
            let shards = machine.shards();
            let mine = shards.iter().find(|shard| shard.nodes[0].id == machine.my_id());
            mine.is_some_and(|shard| shard.nodes.len() > 1 && !shard.slots.is_empty())
        };
        let candidates: Vec<Host> = (0..self.hosts()).filter(has_replica).collect();
        let voters = self
            .world
            .machine(0)
            .map_or(0, |machine| machine.shards().iter().filter(|shard| !shard.slots.is_empty()).count());
        // With fewer than three masters, the survivors lack the majority needed to elect a replica.
        if candidates.is_empty() || voters < 3 {
            return Ok(None);
        }
        let victim = candidates[self.world.rng.usize(..candidates.len())];
        let state = if self.world.rng.bool() { HostState::Crashed } else { HostState::Unreachable };
        let died_ms = self.world.now_ms;
        self.world.crash(victim, state);
        self.converge("failed over")?;
        let failover_ms = self.world.now_ms - died_ms;
        self.world.start_process(victim);
        self.converge("old master restarted")?;
        Ok(Some(failover_ms))
    }
}
