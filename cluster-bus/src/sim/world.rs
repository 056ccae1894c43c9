//! The simulated hosts with their state machines, disks and servers, and the event queue.

use super::check::{Checker, Violation};
use super::data::Server;
use super::ledger::Ledger;
use super::net::{Delays, End, Host, Network, Proxy};
use super::parcels::Parcels;
use super::stream::Delivery;
use super::transfers::Job;
use super::writes::{CHECK_INTERVAL_MS, Expectations, OperatorChanges};
use crate::{
    BusAction, BusConfig, BusEvent, BusStateMachine, Cx, Epoch, LinkId, NodeId, NodeIp, NodesConf, SeedHost,
};
use protocol::link::EndpointsDigest;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::sync::Arc;

/// The settings of a simulation.
#[derive(Clone, Debug)]
pub struct WorldConfig {
    pub hosts: usize,
    pub node_timeout_ms: i64,
    pub tick_ms: i64,
    pub delays: Delays,
    /// The number of messages per million that break their connection instead of arriving.
    pub breaks_per_million: u32,
    /// The number of messages per million that arrive twice.
    pub duplicates_per_million: u32,
    /// Whether each host behaves like Redis: it needs no lease to accept writes, and syncs even from a master that
    /// restarted empty.
    pub stock: Vec<bool>,
    /// The proxy in front of each host.
    pub proxies: Vec<Option<Proxy>>,
    /// Whether `cluster-seeds` is set to a name that resolves to all hosts. If not, each node announces its own
    /// hostname.
    pub has_seeds: bool,
    pub validity_factor: i64,
    pub allow_replica_migration: bool,
    /// Whether replication has latency. If so, client replies wait for the replicas when the state machine requires it.
    pub has_streams: bool,
    /// Whether each host uses `replication-mode sync`.
    pub synchronous: Vec<bool>,
    pub min_sync_replicas: usize,
    /// Whether the servers use `appendfsync always`.
    pub syncs_each_write: bool,
    /// Whether to simulate atomic slot migrations.
    pub moves_atomically: bool,
    /// See [`Plan::resumes_on_timer`](super::Plan::resumes_on_timer).
    pub resumes_on_timer: bool,
    /// Print the logs of the nodes.
    pub verbose: bool,
}

const BUS_PORT: u16 = 16379;
const CLIENT_PORT: u16 = 6379;
/// The name that resolves to all hosts.
const SEED_NAME: &str = "all-nodes";
/// The timeout for an unanswered connection attempt.
const CONNECT_TIMEOUT_MS: i64 = 3000;
/// The simulated disk syncs each write within this time.
pub(super) const SYNC_MS: i64 = 150;
/// The maximum time to make nodes.conf durable after a change to a synchronous shard's in-sync set.
const SAVE_MS: i64 = 30;
/// The initial simulated time, chosen so that no timestamp is 0.
const START_MS: i64 = 1_000_000;
/// The maximum drift of a host's monotonic clock from simulated time, in parts per million.
const DRIFT_PPM_MAX: i64 = 20_000;

fn host_name(host: Host) -> String {
    format!("node-{host}")
}

/// The state of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HostState {
    Running,
    /// The process has crashed, and the host refuses connections.
    Crashed,
    /// The host has crashed, and does not answer.
    Unreachable,
}

/// The versions of nodes.conf on the disk of a host.
#[derive(Default)]
struct Disk {
    durable: String,
    /// The versions that may not be synced yet, each with the time it was written.
    written: Vec<(i64, String)>,
}

impl Disk {
    /// Syncs everything written at or before `until_ms`.
    fn sync(&mut self, until_ms: i64) {
        let synced = self.written.partition_point(|(at_ms, _)| *at_ms <= until_ms);
        if let Some((_, text)) = self.written.drain(..synced).next_back() {
            self.durable = text;
        }
    }
}

pub(super) struct Node {
    pub machine: Option<BusStateMachine>,
    pub id: NodeId,
    pub state: HostState,
    pub stalled_until_ms: i64,
    /// The drift of this host's monotonic clock, in parts per million. Positive if the clock runs fast.
    drift_ppm: i64,
    /// When the last message from each host arrived.
    received_ms: Vec<i64>,
    /// How many processes have run on this host. Events for earlier processes are ignored.
    process: u32,
    ip: NodeIp,
    incoming: u64,
    disk: Disk,
    pub server: Server,
    /// For a crashed synchronous master that may still lack acknowledged writes: its index into `World::ledgers`, its
    /// config epoch, and the members of its in-sync set at the time of the crash.
    pub last_set: Option<(usize, Epoch, Vec<Host>)>,
    rng: fastrand::Rng,
}

enum SimEvent {
    CheckWriters,
    Tick { host: Host, process: u32 },
    ConnectArrived { connection: u64 },
    ConnectTimeout { connection: u64 },
    Arrival { connection: u64, sender: usize },
    Broken { end: End, is_orderly: bool },
    Resolved { host: Host, ip: NodeIp, bus_port: u16 },
    Paused { host: Host, process: u32 },
    Saved { host: Host, process: u32, written_ms: i64, set_changes: u64 },
    Delivery(Delivery),
}

struct QueuedEvent {
    at_ms: i64,
    serial: u64,
    event: SimEvent,
}

impl PartialEq for QueuedEvent {
    fn eq(&self, other: &QueuedEvent) -> bool {
        (self.at_ms, self.serial) == (other.at_ms, other.serial)
    }
}

impl Eq for QueuedEvent {}

impl PartialOrd for QueuedEvent {
    fn partial_cmp(&self, other: &QueuedEvent) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for QueuedEvent {
    fn cmp(&self, other: &QueuedEvent) -> std::cmp::Ordering {
        (self.at_ms, self.serial).cmp(&(other.at_ms, other.serial))
    }
}

/// The simulated cluster.
pub struct World {
    pub config: WorldConfig,
    pub now_ms: i64,
    pub rng: fastrand::Rng,
    pub network: Network,
    pub checker: Checker,
    /// The total number of state machine calls.
    pub steps: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) operator_changes: OperatorChanges,
    pub(super) expectations: Expectations,
    /// The acknowledged writes of each shard in a synchronous cluster.
    pub(super) ledgers: Vec<Ledger>,
    pub(super) parcels: Parcels,
    pub(super) jobs: Vec<Job>,
    /// Whether the simulated operator keeps starting atomic migrations.
    pub(super) starts_migrations: bool,
    queue: BinaryHeap<Reverse<QueuedEvent>>,
    serial: u64,
    violation: Option<Violation>,
}

impl World {
    /// Creates hosts that do not know each other.
    pub fn new(seed: u64, config: WorldConfig) -> World {
        let mut world = World {
            now_ms: START_MS,
            rng: fastrand::Rng::with_seed(seed),
            network: Network::default(),
            checker: Checker::default(),
            steps: 0,
            nodes: Vec::new(),
            operator_changes: OperatorChanges::default(),
            expectations: Expectations::default(),
            ledgers: Vec::new(),
            parcels: Parcels::default(),
            jobs: Vec::new(),
            starts_migrations: false,
            queue: BinaryHeap::new(),
            serial: 0,
            violation: None,
            config,
        };
        for host in 0..world.config.hosts {
            let mut rng = world.rng.fork();
            let id = NodeId::random(&mut rng);
            world.nodes.push(Node {
                machine: None,
                id,
                state: HostState::Crashed,
                stalled_until_ms: 0,
                drift_ppm: world.rng.i64(-DRIFT_PPM_MAX..=DRIFT_PPM_MAX),
                received_ms: vec![START_MS; world.config.hosts],
                process: 0,
                ip: NodeIp::EMPTY,
                incoming: 0,
                disk: Disk::default(),
                server: Server::new(host),
                last_set: None,
                rng,
            });
            world.move_host(host);
            world.start_process(host);
        }
        world.push(CHECK_INTERVAL_MS, SimEvent::CheckWriters);
        world
    }

    /// Reads a host's monotonic clock.
    pub(super) fn steady_ms(&self, host: Host) -> i64 {
        let passed_ms = self.now_ms - START_MS;
        passed_ms + passed_ms * self.nodes[host].drift_ppm / 1_000_000
    }

    fn machine_config(&self, host: Host) -> BusConfig {
        BusConfig {
            node_timeout_ms: self.config.node_timeout_ms,
            speaks_like_redis: self.config.stock[host],
            hostname: if self.config.has_seeds { String::new() } else { host_name(host) },
            seeds: self
                .config
                .has_seeds
                .then(|| SeedHost { host: SEED_NAME.to_owned(), bus_port: None })
                .into_iter()
                .collect(),
            replica_validity_factor: self.config.validity_factor,
            allow_replica_migration: self.config.allow_replica_migration,
            is_synchronous: self.config.synchronous[host],
            tcp_port: CLIENT_PORT,
            bus_port: BUS_PORT,
            ..BusConfig::default()
        }
    }

    /// Simulates `CONFIG SET replication-mode`. The setting survives restarts. Redis nodes lack it and stay
    /// asynchronous.
    pub(super) fn set_mode(&mut self, host: Host, is_synchronous: bool) {
        self.config.synchronous[host] = is_synchronous && !self.config.stock[host];
        let config = self.machine_config(host);
        self.call(host, |machine, cx| machine.reconfigure(cx, config));
    }

    /// Gives a host a new address that no other host has had.
    pub(super) fn move_host(&mut self, host: Host) {
        self.network.addresses.retain(|_, other| *other != host);
        let [_, b, c, d] = (self.next_serial() as u32).to_be_bytes();
        let ip = NodeIp::from(std::net::IpAddr::from([10, b, c, d]));
        self.nodes[host].ip = ip;
        self.network.addresses.insert((ip, BUS_PORT), host);
    }

    /// Swaps the addresses of two hosts.
    pub(super) fn swap_addresses(&mut self, one: Host, other: Host) {
        for (host, ip) in [(one, self.ip(other)), (other, self.ip(one))] {
            self.nodes[host].ip = ip;
            self.network.addresses.insert((ip, BUS_PORT), host);
        }
    }

    fn resolve(&mut self, host: Host, name: &str, bus_port: u16) {
        for found in (0..self.nodes.len()).filter(|found| name == SEED_NAME || name == host_name(*found)) {
            let delay_ms = self.delay();
            self.push(delay_ms, SimEvent::Resolved { host, ip: self.ip(found), bus_port });
        }
    }

    /// Returns the next value of a strictly increasing counter.
    pub(super) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Whether a host's process is running and not stalled.
    pub(super) fn is_awake(&self, host: Host) -> bool {
        self.is_running(host) && self.nodes[host].stalled_until_ms <= self.now_ms
    }

    pub(super) fn ip(&self, host: Host) -> NodeIp {
        self.nodes[host].ip
    }

    pub(super) fn is_running(&self, host: Host) -> bool {
        self.nodes[host].state == HostState::Running
    }

    pub(super) fn machine(&self, host: Host) -> Option<&BusStateMachine> {
        self.nodes[host].machine.as_ref()
    }

    pub(super) fn host_of(&self, id: &NodeId) -> Option<Host> {
        self.nodes.iter().position(|node| node.id == *id)
    }

    /// Starts a host's process with the nodes.conf on its disk.
    pub(super) fn start_process(&mut self, host: Host) {
        if self.is_running(host) {
            return;
        }
        self.trace(host, "starts");
        let config = self.machine_config(host);
        let (now_ms, steady_ms, tick_ms) = (self.now_ms, self.steady_ms(host), self.config.tick_ms);
        let node = &mut self.nodes[host];
        node.process += 1;
        node.state = HostState::Running;
        node.stalled_until_ms = 0;
        let process = node.process;
        let mut out = Vec::new();
        let mut cx = Cx { now_ms, steady_ms, rng: &mut node.rng, out: &mut out };
        let machine = if node.disk.durable.is_empty() {
            BusStateMachine::new(&mut cx, config)
        } else {
            match NodesConf::parse(node.disk.durable.as_bytes(), false) {
                Ok(conf) => BusStateMachine::restore(&mut cx, config, &conf),
                Err(error) => return self.fail("nodes-conf", format!("node {host}: {error}")),
            }
        };
        node.id = machine.my_id();
        node.server.start(node.id, machine.is_master(), now_ms);
        node.machine = Some(machine);
        let first_tick_ms = self.rng.i64(0..tick_ms);
        self.push(first_tick_ms, SimEvent::Tick { host, process });
        self.update_routes(host);
        self.carry_out(host, out);
        self.step(host, BusEvent::Replication(self.facts(host)));
    }

    /// Replaces the nodes.conf of a host, before its first tick.
    pub(super) fn install_conf(&mut self, host: Host, conf: &NodesConf) {
        self.crash(host, HostState::Crashed);
        self.nodes[host].disk = Disk { durable: conf.text(false), written: Vec::new() };
        self.start_process(host);
    }

    /// Kills a host's process. If the whole host crashes (`Unreachable`), recent unsynced writes to nodes.conf may be
    /// lost.
    pub(super) fn crash(&mut self, host: Host, state: HostState) {
        if !self.is_running(host) {
            return;
        }
        self.trace(host, &format!("{state:?}"));
        if self.config.has_streams {
            self.close_server(host, state);
        } else {
            for replica in self.linked_replicas(host) {
                self.nodes[replica].server.lose_link();
            }
        }
        let node = &mut self.nodes[host];
        node.server.close_record();
        node.machine = None;
        node.state = state;
        let is_all_there = state == HostState::Crashed || self.rng.bool();
        let disk = &mut self.nodes[host].disk;
        disk.sync(if is_all_there { self.now_ms } else { self.now_ms - SYNC_MS });
        disk.written.clear();
        self.checker.crashed(host);
        let process = self.nodes[host].process;
        let unread = self.rng.choice([None, Some(0), Some(1)]).flatten();
        for id in self.network.of_process(host, process) {
            if state == HostState::Crashed {
                self.close_by_kernel(host, id, unread);
                continue;
            }
            // Other nodes are not informed. Their ends of the connection remain until they time out.
            let Some(connection) = self.network.close(id) else { continue };
            for end in connection.ends.into_iter().flatten().filter(|end| end.host != host) {
                let hanging = self.network.open(end, connection.target);
                self.push(CONNECT_TIMEOUT_MS * 10, SimEvent::ConnectTimeout { connection: hanging });
            }
        }
    }

    /// Tears down a crashed server's replication and migration state when `has_streams` is set. If the whole host has
    /// crashed, its peers do not see the connections close.
    fn close_server(&mut self, host: Host, state: HostState) {
        self.note_last_set(host);
        self.close_jobs(host, state == HostState::Crashed);
        if state == HostState::Crashed {
            self.end_role(host);
        }
        let is_intact = self.machine(host).is_some_and(BusStateMachine::is_intact);
        let server = &mut self.nodes[host].server;
        server.streams = Default::default();
        server.close_files(self.config.syncs_each_write, is_intact, &mut self.rng);
    }

    /// Closes a dead process's connection as the kernel would. The peer sees the close after the messages in flight. If
    /// `unread` is the index of the dead process's end, that socket had unread data, so the connection is reset
    /// instead.
    fn close_by_kernel(&mut self, host: Host, id: u64, unread: Option<usize>) {
        let Some(connection) = self.network.connections.get(&id) else { return };
        let [Some(opener), Some(accepted)] = connection.ends else {
            self.network.close(id);
            return;
        };
        let (sender, end) = if opener.host == host { (0, opener) } else { (1, accepted) };
        if unread == Some(sender) {
            self.network.close(id);
            return self.break_links(
                vec![[accepted, opener][sender]],
                self.has_proxy(&[Some(opener), Some(accepted)]),
            );
        }
        self.network.by_link.remove(&(host, end.link));
        self.transmit(id, sender, None);
    }

    /// Removes the files of a host whose process has ended.
    pub(super) fn erase_disk(&mut self, host: Host) {
        self.nodes[host].disk = Disk::default();
        self.nodes[host].server = Server::new(host + self.nodes.len() * self.nodes[host].process as usize);
        self.checker.erased(host);
    }

    /// Simulates a firewall that refuses all connections to a host while its process keeps running. The process
    /// receives nothing, and its peers see their connections reset. If the host has a proxy, the proxy closes the
    /// connections instead.
    pub(super) fn refuse(&mut self, host: Host) {
        self.network.refusing.insert(host);
        if self.config.proxies[host].is_some() {
            return self.close_by_proxy(host, super::middle::Which::All, false);
        }
        for id in self.network.of_process(host, self.nodes[host].process) {
            let Some(connection) = self.network.close(id) else { continue };
            let (own, others): (Vec<End>, Vec<End>) =
                connection.ends.into_iter().flatten().partition(|end| end.host == host);
            self.break_links(others, false);
            for end in own {
                let hanging = self.network.open(end, connection.target);
                self.push(CONNECT_TIMEOUT_MS * 10, SimEvent::ConnectTimeout { connection: hanging });
            }
        }
    }

    pub(super) fn break_links(&mut self, ends: Vec<End>, is_orderly: bool) {
        for end in ends {
            let delay_ms = self.delay();
            self.end_link_after(delay_ms, end, is_orderly);
        }
    }

    pub(super) fn end_link_after(&mut self, delay_ms: i64, end: End, is_orderly: bool) {
        self.push(delay_ms, SimEvent::Broken { end, is_orderly });
    }

    pub(super) fn deliver_later(&mut self, delivery: Delivery) {
        let delay_ms = self.delay();
        self.push(delay_ms, SimEvent::Delivery(delivery));
    }

    pub(super) fn delay(&mut self) -> i64 {
        let Delays { min_ms, max_ms } = self.config.delays;
        self.rng.i64(min_ms..=max_ms)
    }

    fn push(&mut self, delay_ms: i64, event: SimEvent) {
        self.serial += 1;
        self.queue.push(Reverse(QueuedEvent { at_ms: self.now_ms + delay_ms, serial: self.serial, event }));
    }

    /// Simulates until the given time, or until an invariant is violated.
    pub fn run_until(&mut self, until_ms: i64) -> Result<(), Violation> {
        while let Some(Reverse(due)) = self.queue.peek() {
            if due.at_ms > until_ms {
                break;
            }
            let Some(Reverse(due)) = self.queue.pop() else { break };
            self.now_ms = self.now_ms.max(due.at_ms);
            self.handle(due.event);
            if let Some(violation) = self.violation.take() {
                return Err(violation);
            }
        }
        self.now_ms = self.now_ms.max(until_ms);
        Ok(())
    }

    /// Simulates for the given duration.
    pub fn run_for(&mut self, duration_ms: i64) -> Result<(), Violation> {
        self.run_until(self.now_ms + duration_ms)
    }

    fn handle(&mut self, event: SimEvent) {
        if let Some(host) = self.receiver(&event) {
            let resumes_ms = self.nodes[host].stalled_until_ms;
            if resumes_ms > self.now_ms {
                return self.push(resumes_ms - self.now_ms, event);
            }
        }
        match event {
            SimEvent::CheckWriters => {
                if self.config.moves_atomically {
                    self.serve_parcels();
                    if self.starts_migrations && self.rng.u8(..4) == 0 {
                        self.start_migration();
                    }
                    self.drive_migrations();
                } else if self.config.has_streams {
                    self.check_ledgers()
                } else {
                    self.check_writers()
                }
                self.push(CHECK_INTERVAL_MS, SimEvent::CheckWriters);
            }
            SimEvent::Tick { host, process } => self.tick(host, process),
            SimEvent::ConnectArrived { connection } => self.connect_arrived(connection),
            SimEvent::ConnectTimeout { connection } => self.connect_failed(connection),
            SimEvent::Arrival { connection, sender } => self.arrive(connection, sender),
            SimEvent::Broken { end, is_orderly } => self.end_link(end, is_orderly),
            SimEvent::Resolved { host, ip, bus_port } => self.step(host, BusEvent::Resolved { ip, bus_port }),
            SimEvent::Delivery(delivery) => self.deliver(delivery),
            SimEvent::Saved { host, process, written_ms, set_changes } => {
                if self.nodes[host].process == process && self.is_running(host) {
                    self.nodes[host].disk.sync(written_ms);
                    self.step(host, BusEvent::Saved { set_changes });
                }
            }
            SimEvent::Paused { host, process } => {
                if self.nodes[host].process == process {
                    let repl_offset = self.nodes[host].server.offset();
                    self.step(host, BusEvent::WritesPaused { repl_offset });
                }
            }
        }
    }

    /// Returns the host that processes this event, so that the event can be deferred while the host is stalled.
    fn receiver(&self, event: &SimEvent) -> Option<Host> {
        match event {
            SimEvent::Tick { host, .. } | SimEvent::Resolved { host, .. } | SimEvent::Paused { host, .. } => {
                Some(*host)
            }
            SimEvent::Saved { host, .. } => Some(*host),
            SimEvent::Delivery(delivery) => Some(delivery.to),
            SimEvent::Broken { end, .. } => Some(end.host),
            SimEvent::Arrival { connection, sender } => {
                self.network.connections.get(connection)?.ends[1 - sender].map(|end| end.host)
            }
            SimEvent::ConnectArrived { .. } | SimEvent::ConnectTimeout { .. } | SimEvent::CheckWriters => {
                None
            }
        }
    }

    fn tick(&mut self, host: Host, process: u32) {
        if self.nodes[host].process != process || !self.is_running(host) {
            return;
        }
        self.serve(host);
        let replicas =
            Vec::from_iter(self.linked_replicas(host).into_iter().map(|replica| self.nodes[replica].id));
        self.step(host, BusEvent::Replicas(&replicas));
        self.step(host, BusEvent::Replication(self.facts(host)));
        self.step(host, BusEvent::Tick);
        self.push(self.config.tick_ms, SimEvent::Tick { host, process });
    }

    fn connect_arrived(&mut self, id: u64) {
        let Some(connection) = self.network.connections.get(&id) else { return };
        let [Some(opener), None] = connection.ends else { return };
        let target = self.network.addresses.get(&connection.target).copied();
        if self.network.cannot_connect.contains(&opener.host)
            || target.is_some_and(|target| self.network.refusing.contains(&target))
        {
            return self.connect_failed(id);
        }
        let Some(target) = target.filter(|target| self.network.can_talk(opener.host, *target)) else {
            return;
        };
        match self.nodes[target].state {
            HostState::Unreachable => {}
            HostState::Crashed => self.connect_failed(id),
            HostState::Running => self.accept(id, opener, target),
        }
    }

    fn accept(&mut self, id: u64, opener: End, target: Host) {
        let node = &mut self.nodes[target];
        node.incoming += 1;
        let link = LinkId::incoming(node.incoming);
        let end = End { host: target, process: node.process, link };
        if let Some(connection) = self.network.connections.get_mut(&id) {
            connection.ends[1] = Some(end);
        }
        self.network.by_link.insert((target, link), id);
        let (peer_ip, local_ip) = (self.ip(opener.host), self.ip(target));
        let address = |ip: NodeIp, port| SocketAddr::new(ip.as_str().parse().expect("hosts have IPs"), port);
        let (from, to) = (address(peer_ip, id as u16), address(local_ip, BUS_PORT));
        let proxies = [opener.host, target].into_iter().filter_map(|host| self.config.proxies[host]);
        let seen = EndpointsDigest::new(proxies.fold(from, |source, proxy| proxy.translate(source)), to);
        self.step(target, BusEvent::IncomingOpened { link, peer_ip, local_ip, endpoints: seen });
        self.step(
            opener.host,
            BusEvent::LinkUp { link: opener.link, endpoints: EndpointsDigest::new(from, to) },
        );
    }

    fn connect_failed(&mut self, id: u64) {
        let unanswered = self.network.connections.get(&id).is_some_and(|c| c.ends[1].is_none());
        if !unanswered {
            return;
        }
        let Some(connection) = self.network.close(id) else { return };
        if let Some(opener) = connection.ends[0] {
            self.end_link(opener, false);
        }
    }

    fn end_link(&mut self, End { host, process, link }: End, is_orderly: bool) {
        if self.nodes[host].process == process {
            self.step(
                host,
                if is_orderly { BusEvent::LinkClosed { link } } else { BusEvent::LinkDown { link } },
            );
        }
    }

    /// Whether a connection goes through a proxy.
    fn has_proxy(&self, ends: &[Option<End>; 2]) -> bool {
        ends.iter().flatten().any(|end| self.config.proxies[end.host].is_some())
    }

    fn arrive(&mut self, id: u64, sender: usize) {
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let [Some(from), Some(to)] = [connection.ends[sender], connection.ends[1 - sender]] else { return };
        if self.network.blocked.contains(&(from.host, to.host)) {
            // Like a TCP retransmission: try again later, in the same order.
            return self.push(200, SimEvent::Arrival { connection: id, sender });
        }
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let Some((_, frame)) = connection.in_flight[sender].pop_front() else { return };
        let Some(frame) = frame else {
            self.network.close(id);
            return self.end_link(to, true);
        };
        if self.nodes[to.host].process != to.process {
            return;
        }
        if self.rng.u32(..1_000_000) < self.config.breaks_per_million {
            if let Some(connection) = self.network.close(id) {
                self.break_links(
                    connection.ends.into_iter().flatten().collect(),
                    self.has_proxy(&connection.ends),
                );
            }
            return;
        }
        self.nodes[to.host].received_ms[from.host] = self.now_ms;
        self.step(to.host, BusEvent::Packet { link: to.link, frame: &frame });
        if self.rng.u32(..1_000_000) < self.config.duplicates_per_million {
            self.step(to.host, BusEvent::Packet { link: to.link, frame: &frame });
        }
    }

    fn step(&mut self, host: Host, event: BusEvent<'_>) {
        self.call(host, |machine, cx| machine.step(cx, event));
    }

    /// Calls a host's state machine, then checks and executes the resulting actions. Returns `None` if the host is not
    /// running.
    pub(super) fn call<T>(
        &mut self,
        host: Host,
        f: impl FnOnce(&mut BusStateMachine, &mut Cx<'_>) -> T,
    ) -> Option<T> {
        self.steps += 1;
        let (now_ms, steady_ms) = (self.now_ms, self.steady_ms(host));
        let node = &mut self.nodes[host];
        let machine = node.machine.as_mut()?;
        let mut out = Vec::new();
        let result = f(machine, &mut Cx { now_ms, steady_ms, rng: &mut node.rng, out: &mut out });
        let network = &self.network;
        let to = |action: &BusAction| {
            let BusAction::Send { link, .. } = action else { return None };
            let connection = network.connections.get(network.by_link.get(&(host, *link))?)?;
            connection.ends.iter().flatten().map(|end| end.host).find(|other| *other != host)
        };
        if let Err((checker, detail)) = self.checker.check_step(host, machine, &out, to) {
            self.fail(checker, detail);
        }
        self.check_node_timeout(host, &out);
        if self.expectations.is_calm {
            self.check_calm(host, &out);
        }
        self.carry_out(host, out);
        self.commit(host);
        Some(result)
    }

    /// Checks `timeout-is-respected`: a node is marked as PFAIL only after it has been silent for the node timeout.
    fn check_node_timeout(&mut self, host: Host, actions: &[BusAction]) {
        for action in actions {
            let BusAction::Log { text, .. } = action else { continue };
            let Some(rest) = text.strip_prefix("*** NODE ") else { continue };
            let failing = rest.split(' ').next().and_then(|id| NodeId::parse(id.as_bytes()));
            let Some(failing) = failing.and_then(|id| self.host_of(&id)) else { continue };
            let silent_ms = self.now_ms - self.nodes[host].received_ms[failing];
            if silent_ms < self.config.node_timeout_ms {
                let detail = format!("node {host} marked node {failing} as PFAIL after {silent_ms} ms");
                self.fail("timeout-is-respected", detail);
            }
        }
    }

    pub(super) fn fail(&mut self, checker: &'static str, detail: String) {
        let at_ms = self.now_ms - START_MS;
        self.violation.get_or_insert(Violation { checker, at_ms, detail });
    }

    fn carry_out(&mut self, host: Host, actions: Vec<BusAction>) {
        for action in actions {
            match action {
                BusAction::SaveConfig { fsync } => self.save(host, fsync),
                BusAction::Connect { link, ip, bus_port } => self.connect(host, link, (ip, bus_port)),
                BusAction::Send { link, frame } => self.send(host, link, frame),
                BusAction::Close { link } => self.close_link(host, link),
                BusAction::Resolve { host: name, bus_port } => self.resolve(host, &name, bus_port),
                BusAction::ReplicateFrom { node, ip, is_successor, .. } => {
                    self.end_role(host);
                    self.nodes[host].server.follow(node, ip, is_successor, self.now_ms)
                }
                BusAction::BecomeMaster | BusAction::ResumeAsMaster => {
                    self.end_role(host);
                    let is_rollback = matches!(action, BusAction::ResumeAsMaster);
                    self.nodes[host].server.promote(is_rollback, self.config.node_timeout_ms, self.now_ms);
                }
                BusAction::PauseWrites { .. } => {
                    self.nodes[host].server.is_paused = true;
                    let process = self.nodes[host].process;
                    let delay_ms = self.rng.i64(0..20);
                    self.push(delay_ms, SimEvent::Paused { host, process });
                }
                BusAction::ResumeWrites => self.nodes[host].server.is_paused = false,
                BusAction::Log { level, text } if self.config.verbose => {
                    self.trace(host, &format!("{level:?} {text}"))
                }
                BusAction::RoutingChanged => self.update_routes(host),
                BusAction::DeleteSlotKeys { slots, .. } => {
                    self.delete_keys(host, &slots.into_iter().collect())
                }
                BusAction::Log { .. } | BusAction::FlushData | BusAction::DeliverPublish { .. } => {}
            }
        }
    }

    /// Prints a log line for a host in verbose mode.
    pub(super) fn trace(&self, host: Host, text: &str) {
        if self.config.verbose {
            println!(
                "{:>7} node {host} {} {text}",
                self.now_ms - START_MS,
                &self.nodes[host].id.as_str()[..4]
            );
        }
    }

    fn save(&mut self, host: Host, fsync: bool) {
        let Some(machine) = &self.nodes[host].machine else { return };
        let text = machine.nodes_conf_text();
        let set_changes = machine.set_changes();
        if set_changes > machine.saved_set_changes() {
            let (process, written_ms) = (self.nodes[host].process, self.now_ms);
            let delay_ms = if fsync { 0 } else { self.rng.i64(1..=SAVE_MS) };
            self.push(delay_ms, SimEvent::Saved { host, process, written_ms, set_changes });
        }
        let disk = &mut self.nodes[host].disk;
        if fsync {
            *disk = Disk { durable: text, written: Vec::new() };
        } else {
            disk.sync(self.now_ms - SYNC_MS);
            disk.written.push((self.now_ms, text));
        }
    }

    fn connect(&mut self, host: Host, link: LinkId, target: (NodeIp, u16)) {
        let process = self.nodes[host].process;
        let connection = self.network.open(End { host, process, link }, target);
        let delay_ms = self.delay() + self.delay();
        self.push(delay_ms, SimEvent::ConnectArrived { connection });
        self.push(CONNECT_TIMEOUT_MS, SimEvent::ConnectTimeout { connection });
    }

    fn send(&mut self, host: Host, link: LinkId, frame: Arc<[u8]>) {
        let Some(id) = self.network.by_link.get(&(host, link)).copied() else { return };
        let Some(connection) = self.network.connections.get(&id) else { return };
        let sender = usize::from(connection.ends[0].is_none_or(|end| end.host != host || end.link != link));
        self.transmit(id, sender, Some(frame));
    }

    /// Sends a message from one end of a connection. A `frame` of `None` closes the connection gracefully.
    fn transmit(&mut self, id: u64, sender: usize, frame: Option<Arc<[u8]>>) {
        let (delay_ms, now_ms) = (self.delay(), self.now_ms);
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let at_ms = (now_ms + delay_ms).max(connection.last_arrival_ms[sender]);
        connection.last_arrival_ms[sender] = at_ms;
        connection.in_flight[sender].push_back((at_ms, frame));
        self.push(at_ms - now_ms, SimEvent::Arrival { connection: id, sender });
    }

    fn close_link(&mut self, host: Host, link: LinkId) {
        let Some(id) = self.network.by_link.get(&(host, link)).copied() else { return };
        let Some(connection) = self.network.close(id) else { return };
        let others = connection.ends.into_iter().flatten().filter(|end| (end.host, end.link) != (host, link));
        self.break_links(others.collect(), self.config.stock[host] || self.has_proxy(&connection.ends));
    }
}
