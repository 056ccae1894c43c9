//! The state that a Sentinel keeps for masters, replicas and other Sentinels.

use super::event::{Cx, LogLevel};
use super::failover::FailoverAttempt;
use super::fast_failover::{FastFailoverReason, MasterPosition};
use super::link::InstanceLink;
use super::profile::{EventSubject, MasterProfile};
use super::selection::RecentReplIds;
use super::silent_peers::HeardPeers;
use crate::info::{InfoReply, ReportedRole};
use crate::notice::{MasterConfirmation, SentinelNotice};
use crate::settings::{Epoch, SentinelId};
use recovery::Address;
use std::collections::BTreeMap;

/// Whether an instance is down.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct DownState {
    pub is_down: bool,
    /// When the instance was last marked as down. Kept after it recovers.
    pub last_ms: Option<i64>,
}

impl DownState {
    pub(super) fn mark(&mut self, now_ms: i64) {
        *self = DownState { is_down: true, last_ms: Some(now_ms) };
    }

    pub(super) fn was_up_for(&self, now_ms: i64, duration_ms: i64) -> bool {
        self.last_ms.is_none_or(|at_ms| now_ms - at_ms > duration_ms)
    }
}

/// A master or a replica.
#[derive(Debug)]
pub(super) struct MonitoredServer {
    pub link: InstanceLink,
    pub run_id: Option<String>,
    /// The role that the server last reported. Before the first INFO, this is the expected role.
    pub role: Option<ReportedRole>,
    pub role_since_ms: i64,
    /// Whether the server has been seen as this master, or as its replica, since that master was chosen.
    pub has_had_role: bool,
    /// INFO has been requested after a correction of the role.
    pub is_refreshed: bool,
    /// When the server's current process was first seen, or was last seen loading its data.
    pub new_run_ms: Option<i64>,
    pub info_ms: Option<i64>,
    /// The last INFO reply. Its `watch_state` field is also updated when the server replies to a `SentinelNotice`.
    pub info: InfoReply,
    pub info_text: Option<String>,
    pub info_requested_ms: Option<i64>,
    /// When a hello was last published on this server. `None` makes the next one due immediately.
    pub published_ms: Option<i64>,
    /// The last notice (a message that tells a Balas server its role) sent on the current connection, and when it was
    /// sent.
    pub notice: Option<(SentinelNotice, i64)>,
    /// Whether an INFO reply has arrived on the current connection.
    pub has_info_of_link: bool,
    /// SDOWN: this Sentinel considers the server down.
    pub down: DownState,
    /// SCRIPT KILL has been sent since the server went down.
    pub script_killed: bool,
}

impl MonitoredServer {
    pub(super) fn new(now_ms: i64, role: ReportedRole) -> MonitoredServer {
        MonitoredServer {
            link: InstanceLink::new(now_ms, true),
            run_id: None,
            role: Some(role),
            role_since_ms: now_ms,
            has_had_role: false,
            is_refreshed: false,
            new_run_ms: None,
            info_ms: None,
            info: InfoReply::default(),
            info_text: None,
            info_requested_ms: None,
            published_ms: Some(now_ms),
            notice: None,
            has_info_of_link: false,
            down: DownState::default(),
            script_killed: false,
        }
    }

    /// Returns whether `info` came from the server's current process.
    pub(super) fn is_current(&self) -> bool {
        self.has_info_of_link && self.link.is_connected()
    }

    /// Returns whether the server runs as a master, but the Sentinels have not confirmed that role or have chosen
    /// another master.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.info.watch_state.is_some_and(|state| state.role != MasterConfirmation::Settled)
    }

    /// Returns whether the server is requesting a handover before shutdown, or waits for its result to be announced.
    pub(super) fn is_leaving(&self) -> bool {
        self.info.watch_state.is_some_and(|state| state.is_leaving)
    }

    /// Returns whether `self` and `other` are the same process, reached at different addresses.
    pub(super) fn is_same_process(&self, other: &MonitoredServer) -> bool {
        self.run_id.is_some() && self.run_id == other.run_id
    }

    /// Stores a reply to INFO. Returns whether the server has restarted.
    pub(super) fn update(
        &mut self,
        cx: &mut Cx<'_>,
        profile: &MasterProfile,
        subject: EventSubject<'_>,
        expected: ReportedRole,
        info: &InfoReply,
    ) -> bool {
        self.info_ms = Some(cx.steady_ms);
        self.has_info_of_link = true;
        if self.run_id != info.run_id || self.info.is_loading {
            self.new_run_ms = Some(cx.steady_ms);
        }
        self.info = info.clone();
        let restarted = self.run_id.is_some() && info.run_id.is_some() && self.run_id != info.run_id;
        if restarted {
            profile.notice(cx, "+reboot", subject);
        }
        if info.run_id.is_some() {
            self.run_id.clone_from(&info.run_id);
        }
        if self.role != info.role {
            self.role = info.role;
            self.role_since_ms = cx.steady_ms;
            let channel = if info.role == Some(expected) { "+role-change" } else { "-role-change" };
            let details =
                format!("new reported role is {}", info.role.unwrap_or(ReportedRole::Replica).name());
            profile.emit(cx, LogLevel::Verbose, channel, subject, &details);
        }
        restarted
    }
}

/// A replica's progress in switching to the new master during a failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReconfigState {
    NotStarted,
    /// SLAVEOF was sent at this time.
    Sent {
        at_ms: i64,
    },
    /// The replica reports the new master, but has no link to it yet.
    InProgress,
    Done,
}

#[derive(Debug)]
pub(super) struct MonitoredReplica {
    pub server: MonitoredServer,
    pub priority: i64,
    pub offset: u64,
    /// Whether SENTINEL REPLICAS lists this replica.
    pub announced: bool,
    /// The master address in the replica's INFO. `reported_master_since_ms` is when it last changed.
    pub reported_master: Option<Address>,
    pub reported_master_since_ms: i64,
    pub master_link_up: bool,
    pub master_link_down_ms: i64,
    /// When this Sentinel learned of the replica, or restarted.
    pub known_since_ms: i64,
    /// When the replica was last seen in sync. `None` if it never was, or has lost its data since.
    pub synced_ms: Option<i64>,
    /// When this server last served as the master, unless it has synced as a replica since.
    pub served_ms: Option<i64>,
    pub reconfiguration: ReconfigState,
}

impl MonitoredReplica {
    pub(super) fn new(now_ms: i64) -> MonitoredReplica {
        MonitoredReplica {
            server: MonitoredServer::new(now_ms, ReportedRole::Replica),
            priority: 100,
            offset: 0,
            announced: true,
            reported_master: None,
            reported_master_since_ms: now_ms,
            master_link_up: false,
            master_link_down_ms: 0,
            known_since_ms: now_ms,
            synced_ms: None,
            served_ms: None,
            reconfiguration: ReconfigState::NotStarted,
        }
    }

    /// Returns whether the master can hand over to this replica. A replica that is shutting down is excluded: it has
    /// just handed over the role itself.
    pub(super) fn can_take_over(&self) -> bool {
        self.master_link_up && !self.server.is_leaving()
    }

    /// Returns whether the server reports that it is a replica of this master.
    pub(super) fn follows(&self, cx: &Cx<'_>, master: &Address) -> bool {
        let is_master = |reported: &Address| cx.hosts.are_same(reported, master);
        self.server.role == Some(ReportedRole::Replica)
            && self.reported_master.as_ref().is_some_and(is_master)
    }
}

/// A vote for the Sentinel that performs the failover of a master.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct LeaderVote {
    pub epoch: Epoch,
    /// `None` if only the epoch is known, because this Sentinel has restarted.
    pub leader: Option<SentinelId>,
}

/// Another Sentinel's view of a master, including its latest vote.
#[derive(Debug)]
pub(super) struct PeerMasterView {
    pub down: DownState,
    pub published_ms: Option<i64>,
    pub hello_ms: i64,
    pub asked_ms: Option<i64>,
    pub answered_ms: i64,
    /// The other Sentinel considers the master down.
    pub says_down: bool,
    /// When this Sentinel sent the latest vote request that was answered with "down". The answer binds the voter.
    pub agreed_ms: Option<i64>,
    pub vote: LeaderVote,
    pub heard_peers: Option<HeardPeers>,
}

impl PeerMasterView {
    pub(super) fn new(now_ms: i64) -> PeerMasterView {
        PeerMasterView {
            down: DownState::default(),
            published_ms: Some(now_ms),
            hello_ms: now_ms,
            asked_ms: None,
            answered_ms: now_ms,
            says_down: false,
            agreed_ms: None,
            vote: LeaderVote::default(),
            heard_peers: None,
        }
    }

    /// Clears the other Sentinel's opinion about the previous master.
    pub(super) fn forget_opinion(&mut self) {
        self.says_down = false;
        self.asked_ms = None;
    }
}

/// A monitored master with its replicas and the other Sentinels that monitor it.
#[derive(Debug)]
pub(super) struct MonitoredMaster {
    pub profile: MasterProfile,
    /// Whether the servers are the members of a group.
    pub is_group: bool,
    pub config_epoch: Epoch,
    /// Whether the state was loaded from a sentinel.conf that this Sentinel saved, and so reflects earlier failovers.
    pub has_saved_state: bool,
    /// The last vote of this Sentinel.
    pub vote: LeaderVote,
    /// When this Sentinel last voted, or repeated its vote while it considered the master down.
    pub voted_ms: Option<i64>,
    pub server: MonitoredServer,
    /// ODOWN: enough Sentinels agree that the master is down.
    pub objectively_down: DownState,
    /// When a restart of the master was detected. Cleared once it serves commands again.
    pub restarted_ms: Option<i64>,
    pub run: Option<MasterPosition>,
    /// Whether the master allows a fast failover, as last logged.
    pub allows_fast_failover: bool,
    pub histories: RecentReplIds,
    pub early_reason: Option<FastFailoverReason>,
    /// Whether the master is down by the standard Redis rules, such as `down-after-milliseconds`. While this is false,
    /// a failed master can be replaced only by a fast failover.
    pub is_overdue: bool,
    pub replicas: BTreeMap<Address, MonitoredReplica>,
    /// The peak number of responsive replicas, excluding those that went down while the master was serving.
    pub most_replicas: usize,
    /// When an operator chose this master with SENTINEL FAILOVER … TO. The other servers are then reconfigured without
    /// the usual delays.
    pub appointed_ms: Option<i64>,
    /// Whether a failover is postponed because the whole group is restarting after a planned shutdown, and the master
    /// has yet to start. Used to log the wait only once.
    pub awaits_start: bool,
    pub sentinels: BTreeMap<SentinelId, PeerMasterView>,
    /// The warning about too many Sentinels has been logged.
    pub is_full: bool,
    /// When the other Sentinels were last asked which peers they hear.
    pub asked_about_peers_ms: Option<i64>,
    pub failover: Option<FailoverAttempt>,
    pub failovers: super::FailoverStats,
    /// When the last failover was started, either by this Sentinel or by a candidate that it voted for.
    pub failover_started_ms: Option<i64>,
    /// The earliest time at which this Sentinel may start another election, for example after a split vote.
    pub next_election_ms: Option<i64>,
    /// Whether the last failover was aborted for lack of a suitable replica.
    pub lacks_replica: bool,
    /// The value of `failover_started_ms` for which "Next failover delay" was last logged.
    pub delay_logged_for_ms: Option<i64>,
}

impl MonitoredMaster {
    /// Returns the address that clients should use. During a failover, it changes as soon as the new master accepts its
    /// role.
    pub(super) fn current_address(&self) -> &Address {
        let promoted = self.failover.as_ref().and_then(FailoverAttempt::new_master);
        promoted.unwrap_or(&self.profile.address)
    }

    /// Returns the server at [`current_address`](Self::current_address).
    pub(super) fn current_server(&self) -> &MonitoredServer {
        let promoted = self.failover.as_ref().and_then(FailoverAttempt::new_master);
        promoted
            .and_then(|address| self.replicas.get(address))
            .map_or(&self.server, |replica| &replica.server)
    }

    /// Returns whether the master is up and reports that it is a master. Only then does this Sentinel reconfigure
    /// replicas that have the wrong role or master.
    pub(super) fn looks_sane(&self, cx: &Cx<'_>) -> bool {
        self.server.role == Some(ReportedRole::Master)
            && !self.server.down.is_down
            && !self.objectively_down.is_down
            && self.server.info_ms.is_some_and(|at_ms| cx.steady_ms - at_ms < 2 * cx.timing.info_ms)
    }

    /// Returns whether an operator has just chosen this master with SENTINEL FAILOVER … TO, and `server` has yet to take its
    /// role accordingly. Once it has, only a later election can be the reason for another role.
    pub(super) fn is_appointment_open(&self, now_ms: i64, server: &MonitoredServer) -> bool {
        const APPOINTED_MS: i64 = 10_000;
        !server.has_had_role
            && self.failover.is_none()
            && self.vote.epoch <= self.config_epoch
            && self.appointed_ms.is_some_and(|at_ms| now_ms - at_ms < APPOINTED_MS)
    }

    /// Makes the next tick send hello messages to all instances.
    pub(super) fn announce_soon(&mut self) {
        self.set_published(None);
    }

    /// Sets when all instances were last sent a hello message.
    pub(super) fn set_published(&mut self, at_ms: Option<i64>) {
        self.server.published_ms = at_ms;
        self.replicas.values_mut().for_each(|replica| replica.server.published_ms = at_ms);
        self.sentinels.values_mut().for_each(|watcher| watcher.published_ms = at_ms);
    }
}
