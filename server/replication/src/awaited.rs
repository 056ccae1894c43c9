//! The replicas that a master waits for with `replication-mode auto`, and with `sync` outside a cluster. Supplies the
//! [`ConfirmedRoster`] with facts, and turns its decisions into the commit rule.

use crate::in_sync::{CommitRule, GETACK};
use crate::replica::address_in;
use crate::{ConnectedReplica, Replication};
use config::ReplicationMode;
use os::{clock, log};
use roster::{
    ConfirmedRoster, DropConfirmation, DropReason, ReplicaProgress, RosterChange, RosterReviewContext,
};
use session::{IoThreadMessage, PauseOwner};
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use threads::ExclusiveProof;

pub(crate) const UNCONFIRMED: &str = "This master has lost a replica, and too few of the other masters or Sentinels have \
    confirmed that it is still the master, so it acknowledges no writes. Restore the connection to them or to the replica. \
    If they are permanently gone, run: CONFIG SET replication-mode async";

/// The nodes that can replace this master: the other masters of a cluster, or the Sentinels.
pub trait Voters {
    /// Asks them to confirm that this node is still the master.
    fn request_confirmation(&self);

    fn confirmation(&self) -> DropConfirmation;

    /// Returns how long they wait for a silent master. Clients wait no longer for a confirmation.
    fn timeout_ms(&self) -> i64;

    /// Returns the replicas that they could promote.
    fn promotable_replicas(&self) -> Vec<PromotableReplica>;
}

/// A replica that could replace this master.
pub struct PromotableReplica {
    /// The [name](ConnectedReplica::name) of its connection.
    pub name: String,
    /// `None` if the voters have not named the replica.
    pub address: Option<String>,
    pub is_stock: bool,
}

/// The state of a master that decides by itself which replicas it waits for.
pub(crate) struct AwaitedReplicas {
    pub roster: ConfirmedRoster<String>,
    mode: ReplicationMode,
    /// The voters have not confirmed a drop within their timeout, so writes fail instead of waiting.
    is_overdue: bool,
    /// The log offset after the last probe.
    probed_offset: u64,
    /// What the replicas that disconnected during a handover had acknowledged. A successor closes its link before its
    /// master learns of the promotion.
    departed: HashMap<String, u64>,
}

impl ConnectedReplica {
    /// Whether a master in this mode would wait for the replica, depending on the result of a probe.
    fn is_candidate(&self, mode: ReplicationMode) -> bool {
        self.is_promotable && (self.is_balas || mode == ReplicationMode::Sync)
    }

    /// Whether a master in this mode may start waiting for the replica.
    fn is_suitable(&self, mode: ReplicationMode) -> bool {
        self.is_candidate(mode)
            && match mode {
                ReplicationMode::Auto => self.round_trips.is_nearby(),
                ReplicationMode::Sync => self.is_balas || self.round_trips.lowest.is_some(),
                ReplicationMode::Async => false,
            }
    }
}

impl Replication {
    /// Creates, keeps or discards the roster, after a change of the role or the settings.
    ///
    /// Requires: the role cannot change.
    pub(crate) fn apply_replication_mode(&self) {
        let settings = self.settings();
        let mode = settings.replication_mode;
        if let Some(watch) = &self.watched {
            watch.lock().set_waits_for_replicas(mode != ReplicationMode::Async);
        }
        let decides = match mode {
            ReplicationMode::Auto => true,
            ReplicationMode::Sync => !settings.cluster_enabled,
            ReplicationMode::Async => false,
        };
        let mut state = self.awaited.lock();
        if !decides || self.is_replica() {
            *state = None;
            return self.set_own_rule(None);
        }
        let awaited = state.get_or_insert_with(|| AwaitedReplicas {
            roster: ConfirmedRoster::default(),
            mode,
            is_overdue: false,
            probed_offset: 0,
            departed: HashMap::new(),
        });
        if std::mem::replace(&mut awaited.mode, mode) != mode {
            for replica in self.replicas().iter().filter(|replica| !replica.is_suitable(mode)) {
                awaited.roster.release(&replica.name);
            }
        }
        self.run_round(awaited, false, DropConfirmation::Pending);
        self.follow_roster(awaited);
    }

    /// Decides which replicas join or leave. Returns for how long a drop has been waiting for its confirmation.
    pub fn review_awaited(&self, is_busy: bool, voters: &dyn Voters) -> Option<i64> {
        let (confirmation, timeout_ms) = (voters.confirmation(), voters.timeout_ms());
        self.in_sync.timeout_ms.store(timeout_ms, Relaxed);
        let no_exclusive = self.gate.enter_background();
        let mut state = self.awaited.lock();
        let awaited = state.as_mut()?;
        self.run_round(awaited, is_busy, confirmation);
        let unconfirmed_ms = awaited.roster.unconfirmed_ms();
        let is_overdue = unconfirmed_ms.is_some_and(|ms| ms >= timeout_ms);
        match (std::mem::replace(&mut awaited.is_overdue, is_overdue), is_overdue) {
            (false, true) => log::warning(UNCONFIRMED),
            (true, false) => log::notice("This master accepts writes again."),
            _ => {}
        }
        self.follow_roster(awaited);
        self.probe(awaited);
        let must_ask = awaited.roster.take_request();
        drop((state, no_exclusive));
        if must_ask {
            voters.request_confirmation();
        }
        unconfirmed_ms
    }

    fn run_round(&self, awaited: &mut AwaitedReplicas, is_busy: bool, confirmation: DropConfirmation) {
        let (mut round, _) = self.round(is_busy);
        if awaited.mode != ReplicationMode::Sync {
            round.min_replicas = 0;
        }
        let mut replicas = self.replicas.lock();
        let is_auto = awaited.mode == ReplicationMode::Auto;
        if is_auto && self.is_idle_until_commit() {
            for replica in replicas.values_mut().filter(|replica| awaited.waits_for(replica, &round)) {
                replica.round_trips.note_wait(awaited.roster.step_ms(&round));
            }
        }
        // Put newer connections first, because an older one of the same replica may still be listed.
        let progress = Vec::from_iter(self.feeds.load().iter().rev().filter_map(|feed| {
            let replica = replicas.get(&feed.client()).filter(|replica| replica.is_online())?;
            Some(ReplicaProgress {
                id: replica.name.clone(),
                acked_offset: replica.commit_offset(!is_auto)?,
                is_applying: feed.take_has_read() || replica.reports.is_applying(round.now_ms),
                is_suitable: replica.is_suitable(awaited.mode),
                is_distant: is_auto && replica.round_trips.has_expired(),
            })
        }));
        drop(replicas);
        for (name, change) in awaited.roster.review(round, &progress, confirmation) {
            awaited.log(&name, change);
        }
    }

    /// Whether clients are waiting for replicas, and no command is running. A running command keeps its thread from
    /// reading acknowledgments, which must not count against a replica.
    fn is_idle_until_commit(&self) -> bool {
        self.data.commits().waiting_clients() > 0
            && !(0..self.gate.threads()).any(|thread| self.gate.is_in_batch(thread))
    }

    fn follow_roster(&self, awaited: &AwaitedReplicas) {
        self.set_own_rule(Some(CommitRule {
            awaited: awaited.roster.awaited().cloned().collect(),
            is_in_force: true,
            is_synchronous: awaited.mode == ReplicationMode::Sync,
            is_overdue: awaited.is_overdue,
        }));
    }

    /// Stops waiting for a replica that has announced that it cannot be promoted. This needs no confirmation.
    ///
    /// Requires: the role cannot change.
    pub(crate) fn release_replica(&self, name: &String) {
        if let Some(awaited) = &mut *self.awaited.lock()
            && awaited.roster.release(name)
        {
            awaited.log(name, RosterChange::Dropped(DropReason::Ineligible));
            self.follow_roster(awaited);
        }
    }

    /// Remembers the acknowledged offset of a replica that disconnects during a handover.
    pub(crate) fn note_departure(&self, replica: ConnectedReplica) {
        if self.data.holds().has(PauseOwner::Failover)
            && let Some(awaited) = &mut *self.awaited.lock()
        {
            awaited.departed.extend(replica.commit_offset(false).map(|offset| (replica.name, offset)));
        }
    }

    /// Commits the writes that `successor` has acknowledged, if it has replaced this master in a cluster's manual failover.
    /// A synchronous shard needs them on all in-sync replicas, because each of those may be elected next.
    pub(crate) fn commit_after_manual_failover(&self, proof: ExclusiveProof<'_>, successor: &str) {
        if self.data.holds().has(PauseOwner::Failover) && !self.data.commits().holds_reads() {
            let linked = self.replicas().into_iter().rfind(|replica| replica.name == successor);
            let departed = || self.awaited.lock().as_ref()?.departed.get(successor).copied();
            let acked = linked.map_or_else(departed, |replica| replica.commit_offset(false));
            self.commit_for_successor(proof, acked.unwrap_or(0));
        }
    }

    /// Whether this master waits for a replica, or may come to. If not, it needs no acknowledgments and no reviews.
    pub fn has_candidates(&self) -> bool {
        self.data.commits().holds_reads()
            || self.awaited.lock().as_ref().is_some_and(|awaited| {
                awaited.roster.awaited().next().is_some()
                    || self.count_online(|replica| replica.is_candidate(awaited.mode)) > 0
            })
    }

    /// Whether somebody may be waiting for a replica to reach the end of the log, which must therefore not move.
    pub fn is_offset_watched(&self) -> bool {
        [PauseOwner::ClientPause, PauseOwner::Failover]
            .into_iter()
            .any(|owner| self.data.holds().is_in_effect(owner))
    }

    /// Sends a probe if a replica is not known to be nearby.
    fn probe(&self, awaited: &mut AwaitedReplicas) {
        let log = self.data.log();
        let has_grown = log.end() > awaited.probed_offset;
        let is_due = |replica: &&mut ConnectedReplica| {
            replica.is_candidate(awaited.mode)
                && replica.is_online()
                && replica.safe_offset.is_some()
                && replica.round_trips.is_probe_due(has_grown)
        };
        let mut replicas = self.replicas.lock();
        let due = Vec::from_iter(replicas.values_mut().filter(is_due));
        if due.is_empty() || self.is_offset_watched() {
            return;
        }
        let sent = clock::monotonic();
        awaited.probed_offset = self.append_requests(&GETACK.repeat(2));
        for replica in due {
            replica.round_trips.note_probe(awaited.probed_offset - GETACK.len() as u64, sent);
        }
        drop(replicas);
        self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
    }

    /// Returns the addresses of the in-sync replicas, or `None` unless this node is a standalone synchronous master.
    pub fn listed_standalone(&self) -> Option<Vec<String>> {
        let state = self.awaited.lock();
        let awaited = state.as_ref().filter(|awaited| awaited.mode == ReplicationMode::Sync)?;
        Some(awaited.roster.listed().map(|name| address_in(name).to_owned()).collect())
    }
}

impl AwaitedReplicas {
    /// Whether a commit depends on this replica, for another reason than the time that the master's own write takes.
    fn waits_for(&self, replica: &ConnectedReplica, round: &RosterReviewContext) -> bool {
        replica.commit_offset(false).is_some_and(|offset| offset < round.asked_offset)
            && !replica.reports.is_applying(round.now_ms)
            && self.roster.awaited().any(|name| *name == replica.name)
    }

    fn log(&self, name: &str, change: RosterChange) {
        let text = match change {
            _ if self.mode == ReplicationMode::Sync => change.describe(name),
            RosterChange::Listed => format!("Replica {name} has caught up, and writes wait for it."),
            RosterChange::Dropped(reason) => {
                format!("Dropping replica {name}, because it {}.", reason.describe())
            }
        };
        let is_routine =
            matches!(change, RosterChange::Listed | RosterChange::Dropped(DropReason::Ineligible));
        log::line(if is_routine { log::Level::Notice } else { log::Level::Warning }, &text);
    }
}
