//! Discovers and polls the nodes of a deployment: continuously for `balas top` and the dashboard, and once for commands
//! that check or change it.
//!
//! Start at [`DeploymentSurvey::poll`], which takes a [`DetailSelection`] and returns a `DeploymentOverview` of nodes, metrics and problems.
//!
//! ```text
//!  poll ──▶ pool ──▶ probe ──▶ link        one thread asks one node; the probe keeps the connection
//!    │                 ├──▶ rates          differences of counters
//!    │                 └──▶ inspect        the parts that are collected on request
//!    ├──▶ target                           the last answer of each address, or why there is none
//!    ├──▶ layout                           shards and roles, and so the addresses to ask
//!    ├──▶ migrations                       the running atomic migrations
//!    ├──▶ diagnosis                        the causes of an incident
//!    ├──▶ rules                            other problems
//!    └──▶ health, merge, events ──▶ DeploymentOverview
//! ```
//!
//! A poll waits for a limited time, and only for nodes that answered the previous poll. Late replies are included in a
//! later poll. Nothing is sent between polls.

#![forbid(unsafe_code)]

pub mod group;
pub mod machines;
pub mod migration;
mod protection;
pub mod compression;
pub mod setup;
mod facts;
mod details;
mod in_sync;
mod overview;
mod link;
pub mod required_commands;
mod rates;
mod inspect;
mod cluster_view;
pub mod sentinel;
mod sample;
mod probe;
mod pool;
mod target;
mod slots;
pub mod diagnosis;
mod layout;
mod migrations;
pub mod rules;
mod health;
mod merge;
mod events;
mod once;
pub mod usage;

use client::{Address, ClientError, ConnectConfig, Timeouts};
use common::clock::Stopwatch;
use common::{DeploymentCredentials, clock};
use events::EventDetector;
use layout::{DeploymentLayout, DiscoveredNode, DiscoveryState};
use pool::{QueryPoolHandle, STALLED_MS};
use probe::{NodeQuery, NodeSampler};
use std::collections::BTreeSet;
use std::time::Duration;
use target::{PollFailure, PollTarget, PollTargetsByAddress};

pub use client::topology::SlotRange;
pub use details::{ClientRow, CommandRow, DetailSelection, DetailTable, HotKeyRow, SlotRow, SlowLogRow};
pub use facts::{Fact, Needs};
pub use in_sync::{InSyncStatus, ReplicationMode, SyncReplicationInfo};
pub use inspect::KEY_TRACKING_S;
pub use layout::by_text;
pub use layout::sentinel::SentinelGroup;
pub use link::REPLY_LIMIT;
pub use machines::is_loopback;
pub use overview::CheckVerdict;
pub use overview::{
    DeploymentEvent, DeploymentKind, DeploymentOverview, HealthProblem, MetricTotals, NodeMetrics,
    NodeOverview, NodeRole, NodeState, RunningMigration, Severity, ShardOverview,
};
pub use pool::on_thread_start;
pub use protection::{FailoverProtection, ProtectionCause, ProtectionLevel};
pub use rates::{MONITORING_COMMANDS, REDIRECTS};
pub use rules::node::NEARLY_FULL;
pub use sample::NodeSample;

/// The connect and IO timeout for a live (continuously polling) survey.
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(3));

/// Discovers and polls the nodes that are reachable from one address, the *seed*: a master with its replicas, a
/// cluster, or Sentinels with the servers that they monitor.
pub struct DeploymentSurvey {
    seed: Address,
    needs: Needs,
    logins: DeploymentCredentials,
    clock: Stopwatch,
    pool: QueryPoolHandle,
    targets: PollTargetsByAddress,
    discovery: DiscoveryState,
    layout: DeploymentLayout,
    events: EventDetector,
}

impl DeploymentSurvey {
    /// Creates a survey that uses the same credentials for all nodes. It does not connect until the first poll.
    pub fn new(seed: Address, auth: ConnectConfig) -> DeploymentSurvey {
        DeploymentSurvey::with_logins(seed, DeploymentCredentials::same(&auth))
    }

    pub fn with_logins(seed: Address, mut logins: DeploymentCredentials) -> DeploymentSurvey {
        for auth in [&mut logins.servers, &mut logins.sentinels] {
            auth.socket.timeouts = Timeouts { connect: TIMEOUT, io: TIMEOUT };
            auth.socket.reply_limit = Some(REPLY_LIMIT);
            // Turn off the client's check that each new connection reaches the expected node. A live survey does not
            // need it: each reply identifies its node, and connections stay open.
            auth.known_nodes = None;
        }
        DeploymentSurvey::with_needs(seed, logins, Needs::OVERVIEW | Needs::CONNECTIONS)
    }

    fn with_needs(seed: Address, logins: DeploymentCredentials, needs: Needs) -> DeploymentSurvey {
        let mut discovery = DiscoveryState::default();
        let targets = PollTargetsByAddress::new();
        DeploymentSurvey {
            layout: discovery.update(&seed, needs, &targets, 0),
            seed,
            needs,
            logins,
            clock: Stopwatch::start(),
            pool: QueryPoolHandle::new(),
            targets,
            discovery,
            events: EventDetector::default(),
        }
    }

    /// Shows the seed's replicas as the seed reports them, without connecting to them. Outside a cluster, any user who
    /// may run PSYNC can announce an arbitrary replica address, which would then receive the survey's credentials.
    pub fn without_login_at_replicas(mut self) -> DeploymentSurvey {
        self.discovery.distrust_replicas();
        self
    }

    /// Sends HOTKEYS START with the next query to each reachable server. This is the only survey command that changes a
    /// node. Tracking stops after [`KEY_TRACKING_S`].
    pub fn start_key_tracking(&mut self) {
        self.targets.values_mut().for_each(PollTarget::request_key_tracking);
    }

    /// Closes all connections and drops the nodes' replies, but keeps the events. The next poll connects again.
    pub fn disconnect(&mut self) {
        self.targets.clear();
    }

    /// Returns the error from the last query to the seed, if any.
    pub fn seed_error(&self) -> Option<&ClientError> {
        match self.targets.get(&self.seed)?.failure()? {
            PollFailure::Error(error) => Some(error),
            PollFailure::Late => None,
        }
    }

    /// Queries all nodes, including newly discovered ones. Returns when they have answered or `timeout` has elapsed.
    /// One second is enough to detect an unresponsive node within the same poll.
    pub fn poll(&mut self, request: &DetailSelection, timeout: Duration) -> DeploymentOverview {
        self.ask_all(request, timeout);
        let used: BTreeSet<&Address> = self.layout.members().filter_map(|m| m.target.as_ref()).collect();
        self.targets.retain(|address, _| used.contains(address) || *address == self.seed);
        self.overview(request)
    }

    fn ask_all(&mut self, request: &DetailSelection, timeout: Duration) {
        let deadline_ms = self.clock.elapsed_ms().saturating_add(timeout.as_millis() as u64);
        self.receive(BTreeSet::new(), deadline_ms);
        let mut asked = BTreeSet::new();
        loop {
            let known = asked.len();
            let awaited = self.ask(request, &mut asked);
            if asked.len() == known {
                break;
            }
            self.receive(awaited, deadline_ms);
            self.layout =
                self.discovery.update(&self.seed, self.needs, &self.targets, self.clock.elapsed_ms());
        }
    }

    /// Queries each node that is not yet in `asked`, and adds the node to that set. Returns the nodes to wait for,
    /// which excludes those whose last query failed.
    fn ask(&mut self, request: &DetailSelection, asked: &mut BTreeSet<Address>) -> BTreeSet<Address> {
        let members =
            self.layout.members().filter_map(|member| Some((member.target.as_ref()?, Some(member))));
        let view_pause_ms = self.layout.view_pause_ms();
        let mut awaited = BTreeSet::new();
        // Always query the seed address, even if no node in the layout uses it. If all nodes change their addresses,
        // the seed is the only way to find them again.
        for (address, member) in members.chain([(&self.seed, None)]) {
            if !asked.insert(address.clone()) {
                continue;
            }
            let target = self.targets.entry(address.clone()).or_insert_with(|| {
                let logins = logins_for(&self.logins, self.needs, *address == self.seed, member);
                PollTarget::new(NodeSampler::new(address.clone(), logins, self.clock))
            });
            let Some(probe) = target.probe.take() else { continue };
            let is_chosen = member.is_some_and(|member| member.is_chosen(request));
            let is_answering = target.failure().is_none();
            let query = NodeQuery {
                needs: self.needs,
                request: if is_chosen {
                    request.clone()
                } else {
                    DetailSelection { p99: request.p99, setup: request.setup, ..DetailSelection::default() }
                },
                starts_key_tracking: target.take_key_tracking() && is_chosen,
                view_pause_ms,
            };
            if is_answering {
                awaited.insert(address.clone());
            }
            self.pool.push(probe, query, is_answering);
        }
        self.pool.grow();
        awaited
    }

    /// Collects the replies that have arrived, and waits for the nodes in `awaited` until the deadline.
    fn receive(&mut self, mut awaited: BTreeSet<Address>, deadline_ms: u64) {
        loop {
            let left_ms = deadline_ms.saturating_sub(self.clock.elapsed_ms());
            let wait_ms = if awaited.is_empty() { 0 } else { left_ms.min(STALLED_MS) };
            let Some((probe, outcome)) = self.pool.finished(Duration::from_millis(wait_ms)) else {
                if wait_ms == 0 {
                    break;
                }
                self.pool.grow();
                continue;
            };
            awaited.remove(&probe.link.address);
            if let Some(target) = self.targets.get_mut(&probe.link.address) {
                target.finish(probe, outcome);
            }
        }
        let now_ms = self.clock.elapsed_ms();
        self.targets.values_mut().for_each(|target| target.check_lateness(now_ms));
    }

    fn overview(&mut self, request: &DetailSelection) -> DeploymentOverview {
        let unix_ms = clock::unix_ms();
        let sentinels = self.layout.sentinel_group.take();
        let mut overview = health::overview(&self.layout, &self.targets, sentinels, self.clock.elapsed_ms());
        overview.unix_ms = unix_ms;
        merge::add_details(&mut overview, request, &self.layout, &self.targets);
        overview.events = self.events.update(&overview, &self.layout, &self.targets);
        overview
    }
}

/// Returns the logins to try for a node. The seed of a live survey can be a server or a Sentinel.
fn logins_for(
    logins: &DeploymentCredentials,
    needs: Needs,
    is_seed: bool,
    member: Option<&DiscoveredNode>,
) -> Vec<ConnectConfig> {
    let DeploymentCredentials { servers, sentinels } = logins.clone();
    if is_seed && !needs.contains(Needs::OVERVIEW) {
        return vec![sentinels];
    }
    if is_seed && servers.command() != sentinels.command() {
        // A separate Sentinel password suggests that the seed is a Sentinel, so try that login first.
        let has_own_password = servers.password != sentinels.password;
        return if has_own_password { vec![sentinels, servers] } else { vec![servers, sentinels] };
    }
    vec![if member.is_some_and(|member| member.role == NodeRole::Sentinel) { sentinels } else { servers }]
}
