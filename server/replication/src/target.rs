//! Tracks which master this node follows, changes the node's role, and determines whether its dataset makes it eligible
//! for election.

use crate::record::{ADDRESSES_MAX, RestartRecord};
use crate::recorder::LoadedFileFlags;
use crate::recovery::RecoveryState;
use crate::replica::STOP_MARK;
use crate::{LinkState, Replication};
use cluster_bus::{DatasetOrigin, FailoverStats, FailoverTiming, MasterLinkState};
use os::{clock, log};
use sentinel::Address;
use session::{Conn, ExclusiveAccess};
use std::sync::atomic::Ordering;
use std::time::Duration;
use threads::{ExclusiveProof, OrderedGuard};

/// The pause before the first full sync after this node could not apply its master's data. It doubles with each
/// further failure.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The address and identity of a master to replicate from.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterEndpoint {
    pub host: String,
    pub port: u16,
    /// The master's node ID, in a cluster.
    pub node_id: Option<String>,
    /// The local node's ID, in a cluster.
    pub own_node_id: Option<String>,
}

impl MasterEndpoint {
    /// Returns a standalone (non-cluster) master at this address.
    pub fn at(host: &str, port: u16) -> MasterEndpoint {
        MasterEndpoint { host: host.to_owned(), port, node_id: None, own_node_id: None }
    }

    /// Returns the master's identifier: its node ID in a cluster, and otherwise its address.
    pub fn name(&self) -> String {
        self.node_id.clone().unwrap_or_else(|| format!("{}:{}", self.host, self.port))
    }

    /// Returns the command that an operator must run on a replica to make it accept this master's dataset.
    pub(crate) fn command_to_accept(&self) -> String {
        match &self.node_id {
            Some(id) => format!("CLUSTER REPLICATE {id}"),
            None => format!("REPLICAOF {} {}", self.host, self.port),
        }
    }
}

/// The master to replicate from, and how the dataset relates to it.
#[derive(Default)]
pub(crate) struct ReplicationTarget {
    /// Incremented whenever the target changes, which invalidates any connection attempt in progress.
    pub generation: u64,
    pub master: Option<MasterEndpoint>,
    /// On a replica, the name of the master whose dataset this node has a copy of: either the master that it synced
    /// from, or that master's successor. On a master, the name of its [predecessor](Replication::predecessor).
    pub source: Option<String>,
    /// When this master forgets which master it replaced, as a [`clock::steady_ms`] timestamp.
    pub predecessor_until_ms: i64,
    pub promoted_at: u64,
    /// When this node last served as a master. `linked_ms` is when it last heard from a previous master. Both use
    /// [`clock::stable_wall_ms`], and are cleared by a sync.
    pub served_ms: Option<i64>,
    pub linked_ms: Option<i64>,
    pub loaded: LoadedFileFlags,
    pub recoveries: RecoveryState,
    /// The data files have already been set aside for the upcoming sync.
    pub has_kept_files: bool,
    /// The master's address has changed since the link was established.
    pub has_moved: bool,
    /// Whether all received data had been applied when the link went down.
    pub was_in_sync: bool,
    /// Whether the link last ended with a clean shutdown of the master.
    master_has_shut_down: bool,
    /// This node is a former master that has not accepted another master's data.
    pub was_master: bool,
    /// This server's past masters and replicas, saved as [`RestartRecord::peers`].
    pub former_peers: Vec<Address>,
    /// The peers that have not connected since an operator declared this server's dataset authoritative. Saved as
    /// [`RestartRecord::overruled`].
    pub overruled: Vec<Address>,
    pub consent: SyncConsent,
    /// Why this node could not apply its master's data. Cleared by a successful full sync.
    pub failure: Option<String>,
    /// The number of consecutive failures, and the [`clock::steady_ms`] timestamp of the last one.
    failures: (u32, i64),
    /// Commands that the master has rejected on the replication link. They are not sent again, because each rejection
    /// adds an entry to the master's ACL log.
    pub denied: Vec<&'static str>,
}

/// Whether the master's dataset may replace this node's.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) enum SyncConsent {
    /// Undecided: the two nodes compare their replication histories before each sync.
    #[default]
    Unasked,
    /// This node refuses to sync, because it has newer data. `replid` identifies the refused master, if that master
    /// does not report its replication history.
    Refused { replid: String },
    /// An operator has accepted the master's dataset, even if it is older.
    Given,
}

impl ReplicationTarget {
    /// Restores the state from the previous process's restart record. Forgets the former peers if the configuration has
    /// moved this server out of their replication group.
    pub(crate) fn after(last: &RestartRecord, configured: Option<Address>) -> ReplicationTarget {
        let stays = configured.map_or(last.was_master, |master| last.peers.contains(&master));
        let (former_peers, overruled) =
            if stays { (last.peers.clone(), last.overruled.clone()) } else { Default::default() };
        ReplicationTarget {
            was_master: last.was_master,
            former_peers,
            overruled,
            ..ReplicationTarget::default()
        }
    }

    fn remember_master(&mut self) {
        let master = self.master.as_ref().filter(|master| master.node_id.is_none());
        self.remember_peer(master.and_then(|master| Address::parse(&master.name())));
    }

    /// Remembers a master or replica of this server. The first entry is never evicted, because configuration files that
    /// were never rewritten still point to that server.
    pub(crate) fn remember_peer(&mut self, address: Option<Address>) {
        self.overruled.retain(|overruled| Some(overruled) != address.as_ref());
        self.former_peers.extend(address.filter(|address| !self.former_peers.contains(address)));
        if self.former_peers.len() > ADDRESSES_MAX {
            self.former_peers.remove(1);
        }
    }

    /// Whether the dataset is a copy of the current master's.
    pub(crate) fn has_history(&self) -> bool {
        self.master.as_ref().is_some_and(|master| Some(master.name()) == self.source)
    }

    /// Records that this node cannot apply its master's data.
    pub(crate) fn fail(&mut self, reason: String) {
        let (count, last_ms) = self.failures;
        let now_ms = clock::steady_ms();
        let is_in_a_row = self.failure.is_some() || now_ms - last_ms < 10 * LONGEST_PAUSE.as_millis() as i64;
        self.failures = (if is_in_a_row { count + 1 } else { 1 }, now_ms);
        self.failure = Some(reason);
        self.was_in_sync = false;
    }

    /// Records that a full sync or a partial resync with `master` has succeeded.
    pub(crate) fn synced(&mut self, master: &MasterEndpoint) {
        self.source = self.master.is_some().then(|| master.name());
        (self.was_master, self.loaded) = (false, LoadedFileFlags::default());
        self.served_ms = None;
        self.linked_ms = None;
        self.has_kept_files = false;
        self.failure = None;
    }

    /// Returns how long the next full sync must wait after a failure.
    pub(crate) fn pause_after_failure(&self) -> Duration {
        let (count, last_ms) = self.failures;
        if self.failure.is_none() {
            return Duration::ZERO;
        }
        let pause = FIRST_PAUSE.saturating_mul(2u32.saturating_pow(count - 1)).min(LONGEST_PAUSE);
        pause.saturating_sub(Duration::from_millis((clock::steady_ms() - last_ms) as u64))
    }

    /// Sets or clears the master, and resets the state that was specific to the previous master.
    fn replace(&mut self, master: Option<MasterEndpoint>) {
        // Keep the failure when switching masters: a dataset that lacks writes stays incomplete, whichever master this
        // node follows.
        let failure = self.failure.take().filter(|_| master.is_some());
        let failures = (u32::from(failure.is_some()), self.failures.1);
        let generation = self.generation + 1;
        let source = self.source.take();
        let served_ms = self.served_ms;
        let linked_ms = self.linked_ms;
        let has_kept_files = self.has_kept_files && master.is_some();
        let was_master = self.was_master;
        let former_peers = std::mem::take(&mut self.former_peers);
        let kept = ReplicationTarget {
            was_master,
            former_peers,
            overruled: std::mem::take(&mut self.overruled),
            source,
            served_ms,
            linked_ms,
            has_kept_files,
            loaded: self.loaded,
            recoveries: self.recoveries,
            ..ReplicationTarget::default()
        };
        *self = ReplicationTarget { generation, master, failure, failures, ..kept };
        self.remember_master();
    }
}

/// The properties of a replica's dataset that determine whether it may be elected. A master has the default values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ElectionEligibility {
    pub provenance: DatasetOrigin,
    /// The link is up, or all received data had been applied when it went down.
    pub was_in_sync: bool,
    /// The link last ended with a clean shutdown of the master.
    pub master_has_shut_down: bool,
    /// This node could not apply a write or a snapshot of its master, so it must not be elected.
    pub has_failed: bool,
    /// This replica refuses to sync, because its data is newer than its master's.
    pub master_lost_data: bool,
}

impl Replication {
    /// Returns the address of the master.
    pub fn master(&self) -> Option<(String, u16)> {
        self.target.lock().master.as_ref().map(|master| (master.host.clone(), master.port))
    }

    pub fn standing(&self) -> ElectionEligibility {
        // Shortly after a planned restart, a former master does not count as eligible, because its successor may still
        // come back with newer writes.
        let before_stop_ms = self.recorder.last.served_ms.filter(|_| self.recorder.is_planned_start());
        let target = self.target.lock();
        ElectionEligibility {
            provenance: match (target.linked_ms, target.served_ms) {
                _ if target.master.is_some() && self.data.history().is_restored() => DatasetOrigin::Restored,
                _ if !target.has_history() => DatasetOrigin::Foreign,
                (Some(until_ms), _) => DatasetOrigin::Replica { until_ms },
                (None, Some(until_ms)) if before_stop_ms != Some(until_ms) => {
                    DatasetOrigin::Master { until_ms }
                }
                (None, _) => DatasetOrigin::Copy,
            },
            was_in_sync: self.is_link_up() || target.was_in_sync,
            master_has_shut_down: target.master_has_shut_down,
            has_failed: target.failure.is_some(),
            master_lost_data: matches!(target.consent, SyncConsent::Refused { .. }),
        }
    }

    /// Returns the state of the link for elections.
    pub fn master_link(&self) -> MasterLinkState {
        // Convert timestamps to the stable wall clock, which the cluster bus state machine uses.
        let wall_ms = |steady_ms: i64| clock::stable_wall_ms() - (clock::steady_ms() - steady_ms);
        // Count downtime from the last received data, because a slow command can delay the detection of a disconnect.
        let last_data_ms = wall_ms(self.master_io_ms.load(Ordering::Relaxed));
        if !self.is_replica() || !self.ever_synced.load(Ordering::Relaxed) {
            MasterLinkState::Never
        } else if self.is_link_up() {
            MasterLinkState::Up { last_interaction_ms: last_data_ms }
        } else {
            let down_ms = wall_ms(self.link_down_since_ms.load(Ordering::Relaxed));
            MasterLinkState::Down { since_ms: down_ms.min(last_data_ms) }
        }
    }

    /// Returns the ID of the master that this node replaced, and the offset at which this node was promoted. Returns
    /// `None` unless this node lost data within `cluster-node-timeout` of that failover.
    ///
    /// Balas can replace a master before the node timeout has elapsed, whereas Redis would still be waiting for it. So
    /// in Redis, the old master could have restarted with its data and kept its role. To be equally safe, this node
    /// waits until the two nodes have compared their data.
    pub fn predecessor(&self) -> Option<(String, u64)> {
        let may_lack_data = self.may_lack_data();
        let target = self.target.lock();
        let id = target.source.clone().filter(|_| may_lack_data)?;
        let offset = target.promoted_at;
        drop(target);
        let has_accepted = self.replicas.lock().values().any(|replica| replica.name == id);
        (!has_accepted).then_some((id, offset))
    }

    /// Returns why this node could not apply its master's data. The reason is cleared by a successful full sync.
    pub fn failure(&self) -> Option<String> {
        self.target.lock().failure.clone()
    }

    /// Makes this node a replica of `master`. If this node already follows that master, only the address is updated,
    /// and an established link stays up.
    ///
    /// `is_successor` means that `master` has replaced this node or this node's master, so the local dataset counts as
    /// a copy of the new master's.
    pub fn follow(&self, exclusive: &mut dyn ExclusiveAccess, master: MasterEndpoint, is_successor: bool) {
        if self.change_address(&master) {
            return;
        }
        let redirect =
            master.node_id.is_none().then(|| protocol::ReplyError::redirect(&master.host, master.port));
        // Blocked clients normally get an error when their server becomes a replica. Under Sentinel, omit the error,
        // because the Sentinels close those connections anyway. Job queue workers typically reconnect after a
        // disconnect, but exit on the error.
        let is_silent = !self.is_replica() && self.is_monitored();
        self.data.unblock_all(exclusive, redirect.as_ref(), is_silent);
        let proof = exclusive.proof();
        let has_written = !self.is_replica() && self.has_written();
        if has_written {
            self.data.history().settle();
        }
        self.yield_to_later_epoch();
        let mut target = self.target.lock();
        target.loaded.have_new_writes |= has_written;
        // A cluster replica starts without a master, so only the `source` saved before the restart shows where its data
        // came from.
        let has_history = target.has_history() || target.master.is_none() && target.source.is_some();
        if !self.is_replica() || is_successor && has_history {
            target.source = is_successor.then(|| master.name());
        }
        target.was_master |= is_successor && !self.is_replica();
        target.linked_ms = self.last_linked_ms().or(target.linked_ms);
        if !self.is_replica() && self.data.log().end() > 0 {
            log::event!(
                Notice,
                "demoted",
                "Before turning into a replica, this node keeps its replication ID and offset to request a \
                 partial resynchronization.",
                master = master.name(),
                offset = self.data.log().end()
            );
        }
        if self.is_link_up() {
            self.link_down_since_ms.store(clock::steady_ms(), Ordering::Relaxed);
        }
        self.begin_role(proof, true);
        self.link_state.store(LinkState::Down);
        self.ever_synced.store(false, Ordering::Relaxed);
        log::set_role(log::ProcessRole::Replica);
        self.role_changed();
        if master.node_id.is_none() {
            self.config.note_master(proof, Some((&master.host, master.port)));
        }
        target.replace(Some(master));
        self.target_changed.notify_all();
        self.close_link(proof, &target);
        // Leave this node's own replicas connected, because a partial resync may preserve the replication history. A
        // full sync disconnects them.
    }

    /// Stops this server from announcing itself to its former peers, because an operator has set its role.
    pub fn forget_former_peers(&self) {
        let mut target = self.target.lock();
        (target.former_peers, target.overruled, target.was_master) = (Vec::new(), Vec::new(), false);
        target.remember_master();
    }

    /// Returns when this replica last heard from its master, if it has been in sync with it.
    fn last_linked_ms(&self) -> Option<i64> {
        let silent_ms = clock::steady_ms() - self.master_io_ms.load(Ordering::Relaxed);
        (self.ever_synced.load(Ordering::Relaxed) && self.is_replica())
            .then(|| clock::stable_wall_ms() - silent_ms)
    }

    /// If `master` is already the current master, updates its address and returns true.
    fn change_address(&self, master: &MasterEndpoint) -> bool {
        let mut target = self.target.lock();
        let Some(current) = target.master.as_mut().filter(|current| current.name() == master.name()) else {
            return false;
        };
        if current != master {
            *current = master.clone();
            target.has_moved = true;
            target.generation += 1;
            self.target_changed.notify_all();
        }
        true
    }

    /// Closes the connection to the master, and ensures that no further commands from it are executed.
    fn close_link(&self, _: ExclusiveProof<'_>, _target: &OrderedGuard<'_, ReplicationTarget>) {
        let link = self.link.swap(0, Ordering::Relaxed);
        self.unapplied_bytes.store(0, Ordering::Relaxed);
        self.in_sync.applies_until_ms.store(0, Ordering::Relaxed);
        if link != 0 {
            self.kill(link);
        }
    }

    /// Makes this node a master. Disconnects the replicas, so that they learn the new replication ID.
    pub fn promote(&self, proof: ExclusiveProof<'_>) {
        let mut target = self.target.lock();
        if !self.is_replica() {
            assert!(target.master.is_none() && self.is_link(0), "a master follows another one");
            return;
        }
        self.count_failover();
        let old_master = target.master.as_ref().map(MasterEndpoint::name);
        target.replace(None);
        // Remember the last contact with the old master. If that master is reelected before this node starts serving,
        // this node must remain eligible to replace it.
        (target.linked_ms, target.promoted_at) = (self.last_linked_ms(), self.data.log().end());
        let settings = self.settings();
        if settings.cluster_enabled && !self.is_link_up() {
            let down_ms = self.link_down_since_ms.load(Ordering::Relaxed);
            target.predecessor_until_ms = down_ms.saturating_add(settings.cluster_node_timeout_ms as i64);
        }
        self.begin_role(proof, false);
        self.link_state.store(LinkState::Down);
        self.link_down_since_ms.store(0, Ordering::Relaxed);
        log::set_role(log::ProcessRole::Master);
        if !self.is_link(0) {
            log::notice("Connection with master lost.");
        }
        let offset = target.promoted_at;
        log::event!(Notice, "promoted", "Discarding previously cached master state.", old_master, offset);
        self.role_changed();
        if !settings.cluster_enabled {
            self.config.note_master(proof, None);
        }
        self.data.become_master(proof);
        self.data.log().forget_db();
        self.target_changed.notify_all();
        self.close_link(proof, &target);
        self.close_feeds(proof);
    }

    /// Promotes a node that started as a replica because its files predate an earlier promotion. It then behaves like a
    /// restarted master that may lack data.
    pub fn resume_as_master(&self, proof: ExclusiveProof<'_>) {
        let has_data = self.has_data();
        self.promote(proof);
        self.data.history().mark_provisional(has_data);
        self.recorder.note_incomplete();
        let mut target = self.target.lock();
        target.source = None;
        target.loaded.as_master = has_data;
    }

    /// Marks this master's dataset as authoritative at an operator's request, so that no other node in the shard
    /// refuses it.
    pub fn choose_dataset(&self, proof: ExclusiveProof<'_>) {
        log::warning(
            "An operator has chosen the dataset of this node. It replaces the data on the other nodes in the shard",
        );
        self.data.history().mark_restored();
        self.note_recovery(proof);
        self.recorder.note_chosen(self.data.changes());
        let connected = self.replica_addresses();
        let target = &mut *self.target.lock();
        target.source = None;
        target.overruled =
            target.former_peers.iter().filter(|peer| !connected.contains(peer)).cloned().collect();
    }

    /// Counts a promotion as a failover, unless this process has never been in sync with its master.
    fn count_failover(&self) {
        if !self.ever_synced.load(Ordering::Relaxed) {
            return;
        }
        let now_ms = clock::steady_ms();
        let silent_ms = now_ms - self.master_io_ms.load(Ordering::Relaxed);
        // During a network partition, the link still appears to be up, so count the outage from when the master's PING
        // became overdue.
        let ping_period_ms = (self.settings().repl_ping_period_seconds as i64 + 1) * 1000;
        let overdue_ms = (silent_ms - ping_period_ms).max(0);
        let down_ms =
            if self.is_link_up() { 0 } else { now_ms - self.link_down_since_ms.load(Ordering::Relaxed) };
        self.failovers
            .lock()
            .add(FailoverTiming { took_ms: down_ms.max(overdue_ms), ended_unix_ms: clock::now_ms() });
    }

    /// Returns statistics about the failovers that promoted this node. In a cluster, the bus has more accurate
    /// durations.
    pub fn failovers(&self) -> FailoverStats {
        *self.failovers.lock()
    }

    fn role_changed(&self) {
        self.recorder.notify();
        // An error is logged, and does not prevent the change of role.
        let _ = os::oom::adjust(&self.settings(), self.is_replica());
    }

    /// Handles the loss of a connection to a master.
    pub(crate) fn link_lost(&self, conn: &Conn) {
        let mut target = self.target.lock();
        if !self.is_link(conn.session().id()) {
            return;
        }
        let is_stopped = conn.unread_bytes() == STOP_MARK.len() && conn.input() == STOP_MARK;
        target.master_has_shut_down = is_stopped;
        let is_all_applied = (is_stopped || conn.unread_bytes() == 0) && conn.session().multi().is_none();
        target.was_in_sync = is_all_applied && target.failure.is_none();
        self.link.store(0, Ordering::Relaxed);
        self.unapplied_bytes.store(0, Ordering::Relaxed);
        self.in_sync.applies_until_ms.store(0, Ordering::Relaxed);
        self.link_state.store(LinkState::Down);
        self.link_down_since_ms.store(clock::steady_ms(), Ordering::Relaxed);
        let master = target.master.as_ref().map(MasterEndpoint::name);
        log::event!(Notice, "master_lost", "Connection with master lost.", master);
        log::notice("Caching the disconnected master state.");
        self.target_changed.notify_all();
    }

    /// Closes the link after a command from the master fails. That command and all later ones are kept out of the write
    /// log, so they are not acknowledged, and reach neither the AOF nor sub-replicas.
    pub fn stream_failed(&self, conn: &mut Conn, reason: String) {
        conn.close_asap();
        let mut target = self.target.lock();
        if !self.is_link(conn.session().id()) {
            return;
        }
        log::warning(
            "This replica cannot apply the stream of its master. It keeps its data, is not promoted automatically, \
             and tries a full resynchronization.",
        );
        // Invalidate the replication position, because part of a transaction may have been applied.
        self.data.history().set_unknown(true);
        target.fail(reason);
        drop(target);
        self.link_lost(conn);
    }
}
