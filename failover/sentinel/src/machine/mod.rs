//! The state machine of one Sentinel. It does no IO: the caller passes [`SentinelInput`]s and carries out the returned
//! [`SentinelAction`]s.
//!
//! ```text
//!   sockets ──Reply, Hello, LinkUp…──▶ ┌─────────┐ ──Connect, Send, Close──▶ sockets
//!   clock   ──Tick───────────────────▶ │ Machine │ ──SaveConfig────────────▶ sentinel.conf
//!   SENTINEL ─methods────────────────▶ └─────────┘ ──Emit, Log─────────────▶ log, subscribers
//!                                                  ──RunScript─────────────▶ scripts of the user
//! ```
//!
//! A master's states, as seen by a Sentinel:
//!
//! ```text
//!          no valid reply for down-after-milliseconds        `quorum` Sentinels agree
//!      ok ───────────────────────────────────────────▶ SDOWN ────────────────────────▶ ODOWN ──▶ failover
//!       ▲ ◀──────────────── valid reply ────────────────┘ ▲ ◀── fewer agree ────────────┘
//! ```
//!
//! [`failover`] describes the stages of a failover, and [`fast_failover`] the conditions for a fast failover.
//!
//! **Invariant:** the same events in the same order cause the same actions.

mod newest_data;
mod fast_failover;
mod catch_up;
mod confirmation;
mod election;
mod empty_servers;
mod event;
mod failover;
mod formation;
mod global;
mod gossip;
mod instance;
mod invariants;
mod link;
mod monitor;
mod names;
mod operator;
mod profile;
mod error_log;
mod report;
mod selection;
mod set;
mod silent_peers;
#[cfg(test)]
mod tests;
mod summary;
mod views;
mod voter;

pub use event::{Cx, InstanceReply, LinkId, LinkPurpose, LogLevel, SentinelAction, SentinelInput};
pub use global::{SimulatedFailures, UnresolvedMasterError};
pub use operator::{CommandError, MasterDownReply};
pub use set::SentinelSetError;
pub use summary::{FailoverStats, LastFailover, MasterSummary, SentinelSummary};
pub use views::{CachedInfo, InstanceFields, QuorumCheck};
pub use voter::VoterSettings;

use crate::hello::HelloMessage;
use crate::notice::MonitoredServerStatus;
use crate::settings::{Epoch, GlobalOptions, MasterConf, SentinelConf, SentinelId};
use gossip::HelloRoute;
use instance::{LeaderVote, MonitoredMaster, MonitoredReplica, MonitoredServer, PeerMasterView};
use link::InstanceLink;
use profile::{EventSubject, MasterProfile};
use protocol::link::CloseKind;
use recovery::Address;
use std::collections::BTreeMap;

/// The state machine of one Sentinel.
pub struct SentinelMachine {
    masters: BTreeMap<String, MonitoredMaster>,
    shared: SentinelGlobals,
}

/// Sentinel-wide state, shared by all monitored masters.
struct SentinelGlobals {
    my_id: SentinelId,
    /// The port on which this Sentinel listens.
    port: u16,
    /// This Sentinel's `requirepass`. Also used to authenticate to other Sentinels if `sentinel-pass` is not set.
    own_pass: Option<String>,
    current_epoch: Epoch,
    options: GlobalOptions,
    /// The other Sentinels. Each has one connection, shared by all masters that it monitors.
    peers: BTreeMap<SentinelId, PeerSentinel>,
    links: LinkTable,
    /// Hello messages waiting for a host name to be resolved.
    unresolved_hellos: Vec<(HelloMessage, HelloRoute)>,
    tilt: TiltState,
    simulated: SimulatedFailures,
    /// Set from the start until a peer has reported its masters.
    catch_up_until_ms: Option<i64>,
    /// `None` in a separate Sentinel.
    voter: Option<voter::Voter>,
    /// The current call must return [`SentinelAction::SaveConfig`].
    save: bool,
}

struct PeerSentinel {
    address: Address,
    link: InstanceLink,
}

/// TILT mode: the clock jumped or the process stalled, so timeouts are unreliable. The Sentinel collects information,
/// but does not act.
#[derive(Default)]
struct TiltState {
    /// The number of times that TILT mode was entered or prolonged.
    count: u64,
    /// Unix time of the last tick.
    ticked_ms: Option<i64>,
    since_ms: Option<i64>,
}

/// The instance to which a connection belongs.
#[derive(Clone, PartialEq, Eq, Debug)]
enum LinkOwner {
    Master(String),
    Replica(String, Address),
    Sentinel(SentinelId),
}

#[derive(Default)]
struct LinkTable {
    owners: BTreeMap<LinkId, LinkOwner>,
    opened: u64,
}

impl LinkTable {
    fn open(&mut self, owner: LinkOwner) -> LinkId {
        self.opened += 1;
        let link = LinkId(self.opened);
        self.owners.insert(link, owner);
        link
    }
}

impl SentinelMachine {
    /// Starts a Sentinel that listens on `port`. `own_pass` is its `requirepass`.
    pub fn new(cx: &mut Cx<'_>, conf: SentinelConf, port: u16, own_pass: Option<String>) -> SentinelMachine {
        let start = cx.out.len();
        let save = conf.my_id.is_none();
        let my_id = conf.my_id.unwrap_or_else(|| (0..40).map(|_| cx.rng.digit(16)).collect());
        cx.out.push(SentinelAction::Log { level: LogLevel::Notice, text: format!("Sentinel ID is {my_id}") });
        let shared = SentinelGlobals {
            my_id,
            port,
            own_pass,
            current_epoch: conf.current_epoch,
            options: conf.options,
            peers: BTreeMap::new(),
            links: LinkTable::default(),
            unresolved_hellos: Vec::new(),
            tilt: TiltState::default(),
            simulated: SimulatedFailures::default(),
            catch_up_until_ms: Some(cx.steady_ms + catch_up::CATCH_UP_MS),
            voter: None,
            save,
        };
        let mut machine = SentinelMachine { masters: BTreeMap::new(), shared };
        for master in conf.masters {
            machine.add_master(cx, master);
        }
        machine.finish_call(cx, start);
        machine
    }

    fn add_master(&mut self, cx: &mut Cx<'_>, conf: MasterConf) {
        let now_ms = cx.steady_ms;
        for (id, address) in &conf.sentinels {
            let new = || PeerSentinel { address: address.clone(), link: InstanceLink::new(now_ms, false) };
            self.shared.peers.entry(id.clone()).or_insert_with(new);
        }
        let master = MonitoredMaster {
            profile: MasterProfile { name: conf.name.clone(), address: conf.address, options: conf.options },
            is_group: self.shared.voter.is_some(),
            config_epoch: conf.config_epoch,
            has_saved_state: conf.is_saved,
            vote: LeaderVote { epoch: conf.leader_epoch, leader: None },
            server: MonitoredServer::new(now_ms, crate::ReportedRole::Master),
            objectively_down: Default::default(),
            restarted_ms: None,
            run: None,
            allows_fast_failover: false,
            histories: Default::default(),
            early_reason: None,
            is_overdue: false,
            // If the saved vote has no known outcome, its election may still be running, so treat the vote as just
            // cast.
            voted_ms: (conf.leader_epoch > conf.config_epoch).then_some(now_ms),
            replicas: conf
                .replicas
                .into_iter()
                .map(|address| (address, MonitoredReplica::new(now_ms)))
                .collect(),
            sentinels: conf.sentinels.into_keys().map(|id| (id, PeerMasterView::new(now_ms))).collect(),
            is_full: false,
            asked_about_peers_ms: None,
            most_replicas: 0,
            appointed_ms: None,
            awaits_start: false,
            failover: None,
            failovers: Default::default(),
            failover_started_ms: None,
            next_election_ms: None,
            lacks_replica: false,
            delay_logged_for_ms: None,
        };
        let quorum = format!("quorum {}", master.profile.options.quorum);
        master.profile.emit(cx, LogLevel::Warning, "+monitor", EventSubject::Master, &quorum);
        self.masters.insert(conf.name, master);
    }

    /// Processes one event, and appends the resulting actions to `cx.out`.
    pub fn step(&mut self, cx: &mut Cx<'_>, event: SentinelInput) {
        let start = cx.out.len();
        match event {
            SentinelInput::Tick => self.tick(cx),
            SentinelInput::LinkUp { link, local_ip, endpoints } => {
                self.link_up(cx, link, &local_ip, endpoints)
            }
            SentinelInput::LinkDown { link, end } => self.link_down(cx, link, end),
            SentinelInput::ConnectRefused { link } => {
                if let Some(instance) = self.link_mut(link) {
                    instance.refused(cx.steady_ms);
                }
                self.link_down(cx, link, CloseKind::Broken);
            }
            SentinelInput::Reply { link, reply } => self.reply(cx, link, reply),
            SentinelInput::Hello { link, message } => {
                if let Some(instance) = link.and_then(|link| self.link_mut(link)) {
                    instance.message_arrived(cx.steady_ms);
                }
                if let Some(hello) = HelloMessage::parse(&message) {
                    let route = if link.is_some() { HelloRoute::Relayed } else { HelloRoute::Direct };
                    self.process_hello(cx, &hello, route);
                } else if let (Some(link), Some(_)) = (link, MonitoredServerStatus::parse(&message)) {
                    self.refresh_master(cx, link);
                }
            }
            SentinelInput::NameResolved => self.name_resolved(cx),
        }
        self.finish_call(cx, start);
    }

    fn link_down(&mut self, cx: &Cx<'_>, link: LinkId, end: CloseKind) {
        if let Some(instance) = self.link_mut(link) {
            instance.lost(link, end, cx.steady_ms);
        }
        self.shared.links.owners.remove(&link);
    }

    /// Finishes a call whose actions begin at `cx.out[start]`. Forgets closed links, and inserts `SaveConfig` as the
    /// call's first action if the state must be saved.
    fn finish_call(&mut self, cx: &mut Cx<'_>, start: usize) {
        for action in &cx.out[start..] {
            if let SentinelAction::Close { link } = action {
                self.shared.links.owners.remove(link);
            }
        }
        if std::mem::take(&mut self.shared.save) {
            cx.out.insert(start, SentinelAction::SaveConfig);
        }
        if cfg!(debug_assertions) {
            self.masters.values().for_each(MonitoredMaster::assert_invariants);
        }
    }

    /// Returns the link state of the instance that owns this connection.
    fn link_mut(&mut self, link: LinkId) -> Option<&mut InstanceLink> {
        match self.shared.links.owners.get(&link)? {
            LinkOwner::Master(name) => Some(&mut self.masters.get_mut(name)?.server.link),
            LinkOwner::Replica(name, address) => {
                Some(&mut self.masters.get_mut(name)?.replicas.get_mut(address)?.server.link)
            }
            LinkOwner::Sentinel(id) => Some(&mut self.shared.peers.get_mut(id)?.link),
        }
    }

    /// Returns the state to write to sentinel.conf.
    pub fn conf(&self) -> SentinelConf {
        SentinelConf {
            my_id: Some(self.shared.my_id.clone()),
            current_epoch: self.shared.current_epoch,
            options: self.shared.options.clone(),
            masters: self.masters.values().map(|master| self.master_conf(master)).collect(),
        }
    }

    fn master_conf(&self, master: &MonitoredMaster) -> MasterConf {
        let current = master.current_address();
        // During a failover, list the old master as a replica instead of the promoted server.
        let replica = |address: &Address| {
            if address == current { master.profile.address.clone() } else { address.clone() }
        };
        let address_of = |id: &SentinelId| Some((id.clone(), self.shared.peers.get(id)?.address.clone()));
        MasterConf {
            name: master.profile.name.clone(),
            address: current.clone(),
            options: master.profile.options.clone(),
            config_epoch: master.config_epoch,
            is_saved: true,
            leader_epoch: master.vote.epoch,
            replicas: master.replicas.keys().map(replica).collect(),
            sentinels: master.sentinels.keys().filter_map(address_of).collect(),
        }
    }
}

impl SentinelGlobals {
    fn is_tilted(&self) -> bool {
        self.tilt.since_ms.is_some()
    }

    /// Advances the current epoch to `epoch`, if that is greater.
    fn adopt_epoch(&mut self, cx: &mut Cx<'_>, profile: &MasterProfile, epoch: Epoch) {
        if epoch > self.current_epoch {
            self.current_epoch = epoch;
            self.save = true;
            profile.emit(cx, LogLevel::Warning, "+new-epoch", EventSubject::Unnamed, &epoch.to_string());
        }
    }
}
