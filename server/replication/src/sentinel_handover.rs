//! A master's handover under Sentinel or in a group: a coordinated failover that the master requests before its shutdown.

use crate::LinkState;
use crate::sentinel_monitoring::SentinelWatchHandle;
use acl::Acl;
use cluster_bus::HandoverProgress;
use os::clock;

/// The timeout for each step. The handover is abandoned if it does not begin within this time, or loses its replica or
/// all Sentinels for this long.
const STEP_MS: i64 = 2000;

/// ```text
///  Asking ── this server is a replica, and a Sentinel reports another master ─▶ Staying
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Asking,
    /// The former master stays connected as a replica for a short time, so that the new master meets
    /// `min-replicas-to-write` until the Sentinels have reconfigured the other replicas.
    Staying,
}

/// A handover in progress. Call [`advance`](Self::advance) repeatedly, and then [`finish`](Self::finish).
#[must_use]
pub struct SentinelHandover<'a> {
    watched: SentinelWatchHandle<'a>,
    stage: Stage,
    /// When the current stage times out.
    until_ms: i64,
    /// The latest time to which a timeout is extended.
    deadline_ms: i64,
    /// Whether the new master needs this server to meet `min-replicas-to-write`.
    is_needed: bool,
}

impl<'a> SentinelWatchHandle<'a> {
    /// Asks the Sentinels for a coordinated failover. Returns `None` if they cannot perform one from this server.
    pub fn begin_handover(self, acl: &Acl, deadline_ms: i64) -> Option<SentinelHandover<'a>> {
        if !self.can_hand_over(acl) {
            return None;
        }
        let replication = self.replication;
        let until_ms = clock::steady_ms() + STEP_MS;
        let is_needed =
            (1..replication.replica_count()).contains(&replication.settings().required_replicas());
        self.set_leaving(true);
        Some(SentinelHandover { watched: self, stage: Stage::Asking, until_ms, deadline_ms, is_needed })
    }

    fn can_hand_over(&self, acl: &Acl) -> bool {
        let replication = self.replication;
        self.is_watched()
            && self.can_become_replica(acl)
            && self.watch.lock().has_links()
            && !replication.is_replica()
            // The Sentinels may choose any promotable replica.
            && matches!(replication.fit_successors(), (fit, true) if !fit.is_empty())
    }

    fn set_leaving(&self, is_leaving: bool) {
        self.change(|watch| watch.set_leaving(is_leaving));
        self.ask_for_info();
    }
}

impl SentinelHandover<'_> {
    /// Returns the progress so far, without blocking.
    pub fn advance(&mut self) -> HandoverProgress {
        if !self.is_replaced() {
            return match self.stage {
                Stage::Asking => self.await_successor(),
                Stage::Staying => HandoverProgress::Impossible,
            };
        }
        if self.stage == Stage::Asking {
            self.watched.set_leaving(false);
            (self.stage, self.until_ms) = (Stage::Staying, self.step_end_ms());
        }
        let stays = self.is_needed && self.has_new_master() && clock::steady_ms() < self.until_ms;
        if stays { HandoverProgress::Running } else { HandoverProgress::Done }
    }

    /// Withdraws the request if it is still open. Returns whether another server has become the master.
    pub fn finish(self) -> bool {
        if self.stage == Stage::Asking {
            self.watched.set_leaving(false);
        }
        self.is_replaced()
    }

    fn await_successor(&mut self) -> HandoverProgress {
        let SentinelWatchHandle { replication, watch } = self.watched;
        let is_running =
            replication.failover_awaits_replica() || self.has_new_master() && watch.lock().has_links();
        // Extend the timeout before checking it, because the caller may have saved the dataset since the last call.
        if is_running {
            self.until_ms = self.until_ms.max(self.step_end_ms());
        }
        // Once the handover has begun, keep waiting even if no replicas are connected: a master disconnects them when
        // its role changes.
        let is_possible = replication.has_promotable_replica()
            || replication.failover.is_under_way()
            || replication.is_replica();
        if !is_possible || clock::steady_ms() >= self.until_ms {
            return HandoverProgress::Impossible;
        }
        if is_running { HandoverProgress::Running } else { HandoverProgress::Waiting }
    }

    /// Whether this server has become a replica, and a Sentinel reports another master.
    fn is_replaced(&self) -> bool {
        self.watched.replication.is_replica() && self.watched.watch.lock().has_successor()
    }

    fn has_new_master(&self) -> bool {
        !matches!(self.watched.replication.link_state(), LinkState::Down | LinkState::Connecting)
    }

    /// Returns when a step that begins now times out.
    fn step_end_ms(&self) -> i64 {
        self.deadline_ms.min(clock::steady_ms() + STEP_MS)
    }
}
