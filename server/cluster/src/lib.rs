//! Cluster mode: connects the `cluster-bus` state machine to sockets, the clock, nodes.conf and the dataset.
//!
//! [`Cluster`] owns the state machine, and publishes the [`Routing`] table that commands use. Start with
//! [`Cluster::with`], which calls the machine and dispatches its actions. [`run_bus`] runs the bus thread, and
//! [`run_applier`] the `cluster` thread.
//!
//! ```text
//!  bus thread (tokio)            `cluster` thread              IO threads
//!  sockets, ticks ──▶ Machine ──▶ role, routing, slots ──▶ the next batch uses the new table
//!        ▲              │ lock       exclusive access
//!        └── Connect, Send, Close ◀── CLUSTER commands also call the machine, and apply its decisions
//!                                     before they reply
//! ```
//!
//! **Invariant:** the bus thread never waits for the gate (the IO threads' locks). A slow command can therefore delay
//! applying the state machine's decisions on this node, but cannot delay messages to other nodes.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod conf_file;
mod facts;
mod endpoint;
mod apply;
mod foreign_keys;
mod secrets;
mod identity;
mod in_sync;
mod link_states;
mod open_slots;
mod policy;
mod queues;
mod renewal;
mod saves;
mod socket;
mod secure;
mod frames;
mod bus;

pub use apply::{promise_to_settle, run as run_applier, settle};
pub use bus::{bind as bind_bus, run as run_bus};
pub use cluster_bus::{HandoverProgress, RoutingTable as Routing};
pub use endpoint::{client_kind, endpoint, preferred_endpoint, redirect_target};

use acl::Acl;
use apply::{DeferredAction, DeferredActionQueue};
use arc_swap::ArcSwap;
use bus::BusRequest;
use cluster_bus::{
    BusAction, BusConfig, BusEvent, BusStateMachine, ClientFacingInfo, Cx as BusCx, LinkId, LogLevel, NodeId,
    NodeIp, NodesConf, SeedHost,
};
use conf_file::ConfFile;
use config::{Config, Identity, NoFailoverMode, ReplicationMode, Settings};
use disk::Disk;
use foreign_keys::ForeignKeys;
use identity::IdentityStore;
use link_states::UnsentBytesByLink;
use open_slots::StreamedOpenSlots;
use os::work_memory::BUS;
use os::{ReloadableTlsContext, clock, log};
use parking_lot::Mutex;
use policy::{LinkSecurity, SecurityPolicy};
use queues::{HeaderDeduplicator, OutgoingMessage, QueuedMessage};
use renewal::LinkRenewalTracker;
use replication::Replication;
use saves::ConfSaveState;
use secrets::KeyCache;
use session::{CommitTicket, IoThreadGate, Mailboxes, PauseOwner, PauseScope, SharedHandles, UNTIL_RELEASED};
use stats::Stats;
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use store::{Dataset, PublishedMessage};
use threads::{ComponentMutex, ExclusiveProof};
use tokio::sync::mpsc as tokio_mpsc;

/// The default offset of the bus port from the client port.
const BUS_PORT_OFFSET: u16 = 10_000;
/// The cap on timeouts (about 35 years), so that multiplying them cannot overflow.
const TIME_MAX_MS: i64 = 1 << 40;
/// The length to which the availability zone is truncated, because every heartbeat carries it.
const ZONE_CHARS_MAX: usize = 256;

/// This node's cluster state, shared by all threads.
pub struct Cluster {
    data: Arc<Dataset>,
    disk: Arc<Disk>,
    config: Arc<Config>,
    stats: Arc<Stats>,
    gate: Arc<IoThreadGate>,
    mailboxes: Arc<Mailboxes>,
    tls: Arc<ReloadableTlsContext>,
    replication: Arc<Replication>,
    core: ComponentMutex<LockedClusterState>,
    routing: ArcSwap<Routing>,
    /// Sends socket-related actions to the bus thread.
    to_bus: tokio_mpsc::UnboundedSender<BusRequest>,
    bus_end: Mutex<Option<tokio_mpsc::UnboundedReceiver<BusRequest>>>,
    links: UnsentBytesByLink,
    acl: Arc<Acl>,
    identities: Arc<IdentityStore>,
    keys: KeyCache,
    renewal: Mutex<LinkRenewalTracker>,
    /// The state machine's decisions about the dataset or this node's role, queued until they are applied.
    decisions: DeferredActionQueue,
    conf: ConfFile,
    /// With synchronous replication, the Pub/Sub messages that are held back from other nodes until the replicas have
    /// acknowledged the preceding writes.
    held_messages: Mutex<VecDeque<(CommitTicket, PublishedMessage)>>,
    streamed_open_slots: Mutex<StreamedOpenSlots>,
    /// The bus port, fixed at startup. `CONFIG SET port` does not change it.
    bus_port: u16,
    /// The server is still loading its files at startup.
    is_starting: AtomicBool,
    foreign: Mutex<ForeignKeys>,
    has_transfers: AtomicBool,
    is_synchronous: AtomicBool,
}

/// The state machine, and other state protected by the same lock.
struct LockedClusterState {
    machine: BusStateMachine,
    rng: fastrand::Rng,
    saves: ConfSaveState,
    compactor: HeaderDeduplicator,
    /// The commit rule most recently passed to the server. It names the replicas that must acknowledge a write before
    /// the client gets its reply.
    rule: Option<cluster_bus::CommitRule>,
}

impl Cluster {
    /// Loads nodes.conf, or creates a new cluster with only this node.
    pub fn open(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        disk: Arc<Disk>,
        tls: Arc<ReloadableTlsContext>,
        replication: Arc<Replication>,
        acl: Arc<Acl>,
    ) -> io::Result<Cluster> {
        let settings = &*shared.config.settings_shared();
        check_ports(settings).map_err(io::Error::other)?;
        let bus_port = bus_port(settings);
        let (conf, bytes) =
            ConfFile::open(Path::new("."), &settings.cluster_config_file, shared.config.is_check)?;
        let now_ms = clock::stable_wall_ms();
        let mut rng = fastrand::Rng::with_seed(os::random::seed());
        let mut actions = Vec::new();
        let mut cx = BusCx { now_ms, steady_ms: clock::steady_ms(), rng: &mut rng, out: &mut actions };
        let identities = Arc::new(IdentityStore::open(&conf.path)?);
        let mut machine = if bytes.is_empty() {
            let id = identities.unused_id().unwrap_or_else(|| NodeId::random(cx.rng));
            BusStateMachine::with_id(&mut cx, bus_config(settings, bus_port), id)
        } else {
            let conf = NodesConf::parse(&bytes, settings.tls.cluster)
                .map_err(|error| conf_file::corrupted(&conf.path, error))?;
            BusStateMachine::restore(&mut cx, bus_config(settings, bus_port), &conf)
        };
        machine.set_run(replication.run());
        let (to_bus, bus_end) = tokio_mpsc::unbounded_channel();
        let routing = machine.routing();
        let has_transfers = machine.transfers().count() > 0;
        let core = LockedClusterState {
            machine,
            rng,
            saves: ConfSaveState::default(),
            compactor: HeaderDeduplicator::default(),
            rule: None,
        };
        let cluster = Cluster {
            data,
            disk,
            config: shared.config.clone(),
            stats: shared.stats.clone(),
            gate: shared.gate.clone(),
            mailboxes: shared.mailboxes.clone(),
            tls,
            replication,
            routing: ArcSwap::from_pointee(routing),
            has_transfers: AtomicBool::new(has_transfers),
            is_synchronous: AtomicBool::new(false),
            core: ComponentMutex::new(core),
            to_bus,
            bus_end: Mutex::new(Some(bus_end)),
            links: UnsentBytesByLink::default(),
            identities,
            keys: KeyCache::default(),
            renewal: Mutex::new(LinkRenewalTracker::new(SecurityPolicy::new(
                settings,
                &acl.cluster_admin_login(),
            ))),
            acl,
            decisions: DeferredActionQueue::default(),
            conf,
            held_messages: Mutex::default(),
            streamed_open_slots: Mutex::default(),
            bus_port,
            is_starting: AtomicBool::new(true),
            foreign: Mutex::default(),
        };
        cluster.data.keyspace().hide(cluster.routing().hidden.iter());
        cluster.refresh_routing(cluster.gate.enter_exclusive().proof());
        {
            let mut core = cluster.core.lock();
            cluster.conf.save(&core.draft())?;
            cluster.perform(&mut core, actions);
        }
        cluster.event(BusEvent::Replication(cluster.facts()));
        Ok(cluster)
    }

    pub fn routing(&self) -> Arc<Routing> {
        self.routing.load_full()
    }

    /// Whether this shard has any atomic slot migrations. Does not lock the state machine.
    pub fn has_transfers(&self) -> bool {
        self.has_transfers.load(Ordering::Relaxed)
    }

    /// Returns the size of a link's unsent messages.
    pub fn unsent_bytes(&self, link: LinkId) -> usize {
        self.links.unsent_bytes(link)
    }

    /// Returns how a link was secured, and whether the current settings make it outdated.
    pub fn security_of(&self, link: LinkId) -> (LinkSecurity, bool) {
        let renewal = self.renewal.lock();
        (renewal.proof(link), renewal.is_outdated(link))
    }

    /// Whether this node refuses links without authentication.
    pub fn requires_auth(&self) -> bool {
        self.renewal.lock().requires_auth()
    }

    /// Returns the policy for the current settings and passwords, and applies it to the open links.
    fn update_policy(&self) -> SecurityPolicy {
        let mut renewal = self.renewal.lock();
        let policy = SecurityPolicy::new(&self.config.settings(), &self.acl.cluster_admin_login());
        renewal.reconfigure(&policy, clock::steady_ms());
        policy
    }

    /// Forgets a node's public key, after CLUSTER FORGET.
    pub fn forget_identity(&self, node: &NodeId) {
        self.identities.forget(node);
    }

    /// Saves the keys that this node has learned since the last tick. Call this before the process exits.
    pub fn save_keys(&self) -> io::Result<()> {
        self.identities.save_changes()
    }

    /// Returns the number of bytes that the links to other nodes use.
    pub fn links_bytes(&self) -> u64 {
        (self.links.count() * bus::LINK_BYTES) as u64 + BUS.bytes()
    }

    /// Suspends the cluster bus while `f` runs, so that DEBUG SLEEP makes the node look dead to its peers, as in Redis.
    /// With synchronous replication, the bus keeps running instead, as it does during any other slow command.
    pub fn suspend_bus_during(&self, f: impl FnOnce()) {
        let _core = (!self.is_synchronous()).then(|| self.core.lock());
        f();
    }

    /// Calls `f` with read-only access to the state machine.
    pub fn view<R>(&self, f: impl FnOnce(&BusStateMachine) -> R) -> R {
        f(&self.core.lock().machine)
    }

    /// Calls `f` with mutable access to the state machine, then dispatches the resulting actions.
    pub fn with<R>(&self, f: impl FnOnce(&mut BusStateMachine, &mut BusCx<'_>) -> R) -> R {
        let mut core = self.core.lock();
        let result = self.call(&mut core, f);
        while core.saves.set_changes > core.machine.saved_set_changes() {
            let set_changes = core.saves.set_changes;
            self.call(&mut core, |machine, cx| machine.step(cx, BusEvent::Saved { set_changes }));
        }
        result
    }

    fn call<R>(
        &self,
        core: &mut LockedClusterState,
        f: impl FnOnce(&mut BusStateMachine, &mut BusCx<'_>) -> R,
    ) -> R {
        let LockedClusterState { machine, rng, .. } = core;
        let mut actions = Vec::new();
        let now_ms = clock::stable_wall_ms();
        let steady_ms = clock::steady_ms();
        let result = f(machine, &mut BusCx { now_ms, steady_ms, rng, out: &mut actions });
        self.data.holds().defer(PauseOwner::Lease, machine.writes_until_ms());
        self.has_transfers.store(machine.transfers().next().is_some(), Ordering::Relaxed);
        self.follow_commit_rule(core);
        self.perform(core, actions);
        result
    }

    pub fn event(&self, event: BusEvent<'_>) {
        self.with(|machine, cx| machine.step(cx, event));
    }

    /// Whether all of the state machine's role and routing decisions have been applied.
    pub fn is_settled(&self) -> bool {
        !self.core.lock().saves.is_awaited() && self.decisions.is_empty()
    }

    /// Publishes the routing table of the state machine.
    pub(crate) fn refresh_routing(&self, proof: ExclusiveProof<'_>) {
        let table = self.core.lock().machine.routing();
        // If this master needs a lease (a time-limited permission to write), writes wait whenever the lease has
        // expired. Do not make them wait while the cluster is down: they should fail with CLUSTERDOWN instead.
        self.data.holds().set_writes_held(PauseOwner::Lease, table.needs_lease && table.state_ok);
        if table.myself().is_master && table.state_ok {
            self.replication.note(proof, recovery::Event::Serving);
            self.data.holds().hold(PauseOwner::Members, PauseScope::Keys, UNTIL_RELEASED);
        } else {
            self.data.holds().release(PauseOwner::Members);
        }
        let before = self.routing.load();
        self.stats.reset_slots(|slot| before.is_in_my_shard(slot) != table.is_in_my_shard(slot));
        if before.hidden != table.hidden {
            self.data.keyspace().hide(table.hidden.iter());
        }
        if before.held != table.held {
            self.data.holds().note_slot_change();
        }
        self.routing.store(Arc::new(table));
    }

    /// Records that loading has finished, so that this node can act as a master.
    pub fn note_loaded(&self) {
        self.is_starting.store(false, Ordering::Release);
        // Notify the state machine now, because a replica can ask to take over before the next tick.
        self.event(BusEvent::Replication(self.facts()));
    }

    pub fn reconfigure(&self, settings: &Settings) {
        self.update_policy();
        let config = bus_config(settings, self.bus_port);
        self.with(|machine, cx| machine.reconfigure(cx, config));
        if self.is_synchronous() {
            // Update the commit rule now, so that the very next write waits for the replicas.
            self.review_replicas(false);
        }
    }

    fn perform(&self, core: &mut LockedClusterState, actions: Vec<BusAction>) {
        // Caches the last frame and its queued form, because one frame is often sent on several links.
        let mut last = None;
        for action in actions {
            match action {
                BusAction::SaveConfig { fsync } => self.request_save(core, fsync),
                _ if core.saves.holds(&action) => self.hold(core, action),
                _ => self.carry_out(core, action, &mut last),
            }
        }
    }

    /// Writes a `Log` action to the log, and passes any other action to the thread that performs it. Errors from
    /// sending to the bus thread are ignored, because they only occur when the process is exiting.
    fn carry_out(
        &self,
        core: &mut LockedClusterState,
        action: BusAction,
        last: &mut Option<(Arc<[u8]>, Arc<OutgoingMessage>)>,
    ) {
        match action {
            BusAction::Send { .. } if core.saves.forbids_messages() => {}
            BusAction::Log { level, text } => log::line(level_of(level), &text),
            BusAction::Send { link, frame } => {
                last.take_if(|(last_frame, _)| !Arc::ptr_eq(last_frame, &frame));
                let (_, message) =
                    last.get_or_insert_with(|| (frame.clone(), core.compactor.compact(&frame)));
                self.links.add(link, message.queued_bytes());
                let _ = self.to_bus.send(BusRequest::Send(
                    link,
                    QueuedMessage::new(message.clone(), size_of::<BusRequest>()),
                ));
            }
            BusAction::Connect { .. }
            | BusAction::Close { .. }
            | BusAction::Resolve { .. }
            | BusAction::SaveConfig { .. } => {
                let _ = self.to_bus.send(BusRequest::Other(Box::new(action)));
            }
            // `DeliverPublish` never reaches this arm, because `Bus::receive` removes it from the action list first.
            other => self.decisions.add(DeferredAction::Action(other)),
        }
    }
}

fn level_of(level: LogLevel) -> log::Level {
    match level {
        LogLevel::Debug => log::Level::Debug,
        LogLevel::Verbose => log::Level::Verbose,
        LogLevel::Notice => log::Level::Notice,
        LogLevel::Warning => log::Level::Warning,
    }
}

/// Checks that the bus has a port and an address.
fn check_ports(settings: &Settings) -> Result<(), &'static str> {
    if settings.cluster_port == 0 && client_port(settings) > u16::MAX - BUS_PORT_OFFSET {
        return Err(
            "Redis port number too high. The cluster bus would listen on port plus 10000, which exceeds \
             65535. Choose a lower port, or set cluster-port.",
        );
    }
    if settings.bind.is_empty() {
        return Err("No bind address is configured. The cluster bus needs one: add it to bind.");
    }
    Ok(())
}

/// Returns the client port for the transport that the bus uses (TLS or plain TCP).
fn client_port(settings: &Settings) -> u16 {
    if settings.tls.cluster { settings.tls.port } else { settings.port }
}

/// Returns the bus port for the current settings.
pub fn bus_port(settings: &Settings) -> u16 {
    match settings.cluster_port {
        0 => client_port(settings).saturating_add(BUS_PORT_OFFSET),
        port => port,
    }
}

/// Builds the state machine's configuration. `bus_port` is the port that the bus listens on.
fn bus_config(settings: &Settings, bus_port: u16) -> BusConfig {
    let or = |announced: u16, own: u16| if announced == 0 { own } else { announced };
    BusConfig {
        node_timeout_ms: (settings.cluster_node_timeout_ms as i64).min(TIME_MAX_MS),
        ping_interval_ms: (settings.cluster_ping_interval_ms as i64).min(TIME_MAX_MS),
        replica_validity_factor: settings.cluster_replica_validity_factor as i64,
        repl_ping_period_ms: settings.repl_ping_period_seconds as i64 * 1000,
        migration_barrier: settings.cluster_migration_barrier,
        allow_replica_migration: settings.cluster_allow_replica_migration,
        require_full_coverage: settings.cluster_require_full_coverage,
        replica_no_failover: settings.cluster_replica_no_failover == NoFailoverMode::Yes,
        no_failover_if_empty: settings.cluster_replica_no_failover == NoFailoverMode::IfEmpty,
        replica_priority: settings.cluster_replica_priority,
        is_synchronous: settings.replication_mode == ReplicationMode::Sync,
        min_sync_replicas: settings.min_sync_replicas,
        announce_ip: NodeIp::new(&settings.cluster_announce_ip).filter(|ip| !ip.is_empty()),
        tcp_port: or(settings.cluster_announce_port, settings.port),
        tls_port: or(settings.cluster_announce_tls_port, settings.tls.port),
        bus_port: or(settings.cluster_announce_bus_port, bus_port),
        tls_cluster: settings.tls.cluster,
        tls_replication: settings.tls.replication,
        hostname: settings.cluster_announce_hostname.clone(),
        human_nodename: settings.cluster_announce_human_nodename.clone(),
        for_clients: ClientFacingInfo {
            ipv4: NodeIp::new(&settings.cluster_announce_client_ipv4).unwrap_or_default(),
            ipv6: NodeIp::new(&settings.cluster_announce_client_ipv6).unwrap_or_default(),
            tcp_port: settings.cluster_announce_client_port,
            tls_port: settings.cluster_announce_client_tls_port,
            zone: settings.availability_zone.chars().take(ZONE_CHARS_MAX).collect(),
        },
        blacklist_ttl_ms: settings.cluster_blacklist_ttl_seconds.saturating_mul(1000).min(TIME_MAX_MS),
        manual_failover_timeout_ms: settings.cluster_manual_failover_timeout_ms,
        shows_open_slots_of_master: settings.identity == Identity::Valkey,
        seeds: settings.cluster_seeds.split_ascii_whitespace().filter_map(SeedHost::parse).collect(),
        speaks_like_redis: false,
    }
}
