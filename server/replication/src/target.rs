//! Tracks which master this node follows, changes the node's role, and reports the state of the link for elections.

use crate::replica::STOP_MARK;
use crate::{LinkState, Replication};
use cluster_bus::{FailoverStats, FailoverTiming, MasterLinkState};
use os::{clock, log};
use recovery::Event;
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

/// The master to replicate from, and the state of the link to it.
#[derive(Default)]
pub(crate) struct ReplicationTarget {
    /// Incremented whenever the target changes, which invalidates any connection attempt in progress.
    pub generation: u64,
    pub master: Option<MasterEndpoint>,
    /// The master's address has changed since the link was established.
    pub has_moved: bool,
    /// Whether all received data had been applied when the link went down.
    pub was_in_sync: bool,
    /// Whether the link last ended with a clean shutdown of the master.
    master_has_shut_down: bool,
    /// Why this node could not apply its master's data. Cleared by a successful full sync.
    pub failure: Option<String>,
    /// The number of consecutive failures, and the [`clock::steady_ms`] timestamp of the last one.
    failures: (u32, i64),
    /// Commands that the master has rejected on the replication link. They are not sent again, because each rejection
    /// adds an entry to the master's ACL log.
    pub denied: Vec<&'static str>,
    /// The files that were set aside since this node was last a master or completed a sync.
    pub preserved: Option<disk::Preserved>,
}

impl ReplicationTarget {
    /// Records that this node cannot apply its master's data.
    pub(crate) fn fail(&mut self, reason: String) {
        let (count, last_ms) = self.failures;
        let now_ms = clock::steady_ms();
        let is_in_a_row = self.failure.is_some() || now_ms - last_ms < 10 * LONGEST_PAUSE.as_millis() as i64;
        self.failures = (if is_in_a_row { count + 1 } else { 1 }, now_ms);
        self.failure = Some(reason);
        self.was_in_sync = false;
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
        let preserved = self.preserved.take().filter(|_| master.is_some());
        *self = ReplicationTarget {
            generation,
            master,
            failure,
            failures,
            preserved,
            ..ReplicationTarget::default()
        };
    }
}

/// The properties of a replica's link that determine whether it may be elected. A master has the default values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ElectionEligibility {
    /// The link is up, or all received data had been applied when it went down.
    pub was_in_sync: bool,
    /// The link last ended with a clean shutdown of the master.
    pub master_has_shut_down: bool,
    /// This node could not apply a write or a snapshot of its master, so it must not be elected.
    pub has_failed: bool,
}

impl Replication {
    /// Returns the address of the master.
    pub fn master(&self) -> Option<(String, u16)> {
        self.target.lock().master.as_ref().map(|master| (master.host.clone(), master.port))
    }

    pub fn eligibility(&self) -> ElectionEligibility {
        let target = self.target.lock();
        ElectionEligibility {
            was_in_sync: self.is_link_up() || target.was_in_sync,
            master_has_shut_down: target.master_has_shut_down,
            has_failed: target.failure.is_some(),
        }
    }

    /// Returns the state of the link for elections.
    pub fn master_link(&self) -> MasterLinkState {
        // Count downtime from the last received data, because a slow command can delay the detection of a disconnect.
        let last_data_ms = self.heard_ms();
        if !self.recovery().was_linked() {
            MasterLinkState::Never
        } else if self.is_link_up() {
            MasterLinkState::Up { last_interaction_ms: last_data_ms }
        } else {
            let down_ms = wall_ms(self.link_down_since_ms.load(Ordering::Relaxed));
            MasterLinkState::Down { since_ms: down_ms.min(last_data_ms) }
        }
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
        if !self.is_replica() {
            self.demoted_ms.store(clock::steady_ms(), Ordering::Relaxed);
        }
        let proof = exclusive.proof();
        if let Some(successor) = master.node_id.as_ref().filter(|_| is_successor && !self.is_replica()) {
            self.commit_after_manual_failover(proof, successor);
        }
        let mut target = self.target.lock();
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
        self.begin_role(
            proof,
            Event::Followed { master: &master.name(), is_successor, heard_ms: self.heard_ms() },
        );
        self.link_state.store(LinkState::Down);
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

    /// Returns the Unix time at which data last arrived from the master.
    fn heard_ms(&self) -> i64 {
        wall_ms(self.master_io_ms.load(Ordering::Relaxed))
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
    ///
    /// Requires: [`Replication::may_change_role`] has returned true.
    fn close_link(&self, _: ExclusiveProof<'_>, _target: &OrderedGuard<'_, ReplicationTarget>) {
        debug_assert!(self.reported_offset() == self.data.log().end(), "reported writes are discarded");
        let link = self.link();
        self.forget_link();
        if link != 0 {
            self.kill(link);
        }
    }

    fn forget_link(&self) {
        if let Some(link) = self.shared_link.swap(None) {
            link.end();
        }
        self.link.store(0, Ordering::Relaxed);
        self.input_bytes.store(0, Ordering::Relaxed);
        self.in_sync.applies_until_ms.store(0, Ordering::Relaxed);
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
        let settings = self.settings();
        let down_ms = self.link_down_since_ms.load(Ordering::Relaxed);
        let may_be_fast = settings.cluster_enabled && !self.is_link_up();
        let timeout_ms =
            if may_be_fast { down_ms.saturating_add(settings.cluster_node_timeout_ms as i64) } else { 0 };
        self.begin_role(proof, Event::Promoted { heard_ms: self.heard_ms(), timeout_ms });
        self.link_state.store(LinkState::Down);
        self.link_down_since_ms.store(0, Ordering::Relaxed);
        log::set_role(log::ProcessRole::Master);
        if !self.is_link(0) {
            log::notice("Connection with master lost.");
        }
        let offset = self.data.log().end();
        log::event!(Notice, "promoted", "Discarding previously cached master state.", old_master, offset);
        self.role_changed();
        if !settings.cluster_enabled {
            self.config.note_master(proof, None);
        }
        self.log_new_id();
        self.data.log().forget_db();
        self.target_changed.notify_all();
        self.close_link(proof, &target);
        self.close_feeds(proof);
    }

    pub(crate) fn log_new_id(&self) {
        let ids = self.data.history().ids();
        log::notice(&format!(
            "Setting secondary replication ID to {}, valid up to offset: {}. New replication ID is {}",
            ids.replid2, ids.second_offset, ids.replid
        ));
    }

    /// Counts a promotion as a failover, unless this process has never been in sync with its master.
    fn count_failover(&self) {
        if !self.recovery().was_linked() {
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
        let buffered_bytes = conn.shared_link().map_or(0, |link| link.status().buffered_bytes);
        let unread_bytes = conn.unread_bytes() + buffered_bytes as usize;
        let is_stopped = unread_bytes == STOP_MARK.len() && conn.input() == STOP_MARK;
        target.master_has_shut_down = is_stopped;
        let is_all_applied = (is_stopped || unread_bytes == 0) && conn.session().multi().is_none();
        target.was_in_sync = is_all_applied && target.failure.is_none();
        self.forget_link();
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
        self.step(Event::StreamFailed);
        target.fail(reason);
        drop(target);
        self.link_lost(conn);
    }
}

/// Converts a [`clock::steady_ms`] timestamp to the stable wall clock, which the state machines use.
fn wall_ms(steady_ms: i64) -> i64 {
    clock::stable_wall_ms() - (clock::steady_ms() - steady_ms)
}
