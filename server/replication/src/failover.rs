//! The FAILOVER command: a master and one of its replicas exchange their roles without losing a write.
//!
//! ```text
//!            FAILOVER                    a replica has all writes        +CONTINUE or
//!  ┌──────┐  writes wait  ┌──────────────┐  follow it        ┌────────────┐ +FULLRESYNC  ┌──────┐
//!  │ None │ ────────────▶ │ WaitsForSync │ ────────────────▶ │ AsksTarget │ ───────────▶ │ None │ now a replica
//!  └──────┘               └──────────────┘ timeout and FORCE └────────────┘              └──────┘
//!      ▲                    │ timeout, ABORT                    │ refused, ABORT
//!      └────────────────────┴───────────────────────────────────┘ still a master, or master again
//! ```
//!
//! **Invariant:** writes are paused throughout the failover. Afterward, they run on this node or are redirected.

use crate::{ConnectedReplica, MasterEndpoint, Replication};
use os::{clock, log};
use parking_lot::Mutex;
use session::PauseOwner;
use std::time::Duration;
use threads::{ExclusiveProof, WakeSignal};

#[derive(Default)]
pub struct FailoverCoordinator {
    state: Mutex<FailoverState>,
    /// Signaled when the next step may have become possible.
    wakeup: WakeSignal,
}

/// The options of FAILOVER.
#[derive(Clone, Default, Debug)]
pub struct FailoverOptions {
    /// The replica to promote. If `None`, the first replica to catch up is promoted.
    pub target: Option<(String, u16)>,
    pub deadline_ms: Option<i64>,
    /// Whether the target takes over at the deadline even if it has not caught up.
    pub force: bool,
}

impl FailoverOptions {
    fn target_name(&self) -> String {
        self.target.as_ref().map_or("any replica".to_owned(), |(host, port)| format!("{host}:{port}"))
    }

    fn allows(&self, replica: &ConnectedReplica) -> bool {
        self.target.as_ref().is_none_or(|(host, port)| replica.ip == *host && replica.port == *port)
    }
}

#[derive(Default)]
struct FailoverState {
    phase: FailoverPhase,
    plan: FailoverOptions,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum FailoverPhase {
    #[default]
    None,
    WaitsForSync,
    AsksTarget,
}

impl FailoverCoordinator {
    /// Returns the state as shown in INFO.
    pub fn state_name(&self) -> &'static str {
        match self.state.lock().phase {
            FailoverPhase::None => "no-failover",
            FailoverPhase::WaitsForSync => "waiting-for-sync",
            FailoverPhase::AsksTarget => "failover-in-progress",
        }
    }

    pub fn is_under_way(&self) -> bool {
        self.state.lock().phase != FailoverPhase::None
    }

    /// Wakes a waiting failover. Called when a replica acknowledges an offset.
    pub(crate) fn note_ack(&self) {
        if self.waits_for_sync() {
            self.wakeup.notify();
        }
    }

    fn waits_for_sync(&self) -> bool {
        self.state.lock().phase == FailoverPhase::WaitsForSync
    }

    /// Whether PSYNC must ask the target to take over.
    pub(crate) fn asks_target(&self) -> bool {
        self.state.lock().phase == FailoverPhase::AsksTarget
    }
}

impl Replication {
    /// Starts a failover and pauses writes.
    pub fn begin_failover(&self, plan: FailoverOptions) {
        assert!(!self.is_replica(), "only a master hands its role over");
        let replica = plan.target_name();
        log::event!(Notice, "failover_requested", "FAILOVER requested to {replica}.", replica);
        *self.failover.state.lock() = FailoverState { phase: FailoverPhase::WaitsForSync, plan };
        self.data.holds().set_writes_held(PauseOwner::Failover, true);
        self.failover.wakeup.notify();
    }

    /// Completes a failover, once the target has taken over and this node is its replica.
    pub(crate) fn end_failover(&self) {
        if std::mem::take(&mut *self.failover.state.lock()).phase != FailoverPhase::None {
            self.data.holds().release(PauseOwner::Failover);
        }
    }

    /// Aborts a failover. If this node has become a replica already, it becomes a master again. Returns false
    /// if no failover is running.
    pub fn abort_failover(&self, proof: ExclusiveProof<'_>, why: &str) -> bool {
        let FailoverState { phase, plan } = std::mem::take(&mut *self.failover.state.lock());
        if phase == FailoverPhase::None {
            return false;
        }
        let replica = plan.target_name();
        log::event!(Notice, "failover_aborted", "FAILOVER to {replica} aborted: {why}", replica, error = why);
        if phase == FailoverPhase::AsksTarget {
            self.promote(proof);
        }
        self.data.holds().release(PauseOwner::Failover);
        true
    }

    /// Whether a failover is waiting for a replica to catch up, and an eligible replica is still connected.
    pub(crate) fn failover_awaits_replica(&self) -> bool {
        let state = self.failover.state.lock();
        state.phase == FailoverPhase::WaitsForSync
            && self.replicas().iter().any(|replica| state.plan.allows(replica))
    }

    /// Blocks for `time`, and meanwhile runs each failover step as soon as it becomes possible.
    pub fn drive_failover_for(&self, time: Duration) {
        let began = clock::monotonic();
        loop {
            self.failover.wakeup.wait(time.saturating_sub(began.elapsed()));
            self.continue_failover();
            if began.elapsed() >= time {
                return;
            }
        }
    }

    fn continue_failover(&self) {
        if self.next_failover_step().is_none() {
            if self.failover.waits_for_sync() {
                self.request_acks_if(|| self.has_grown_since_asking());
            }
            return;
        }
        let mut exclusive = self.gate.enter_exclusive();
        // Check again: the state may have changed while this thread waited for exclusive access.
        let (host, port) = match self.next_failover_step() {
            None => return,
            Some(FailoverAction::TimedOut) => {
                self.abort_failover(exclusive.proof(), "Replica never caught up before timeout");
                return;
            }
            Some(FailoverAction::HandOver(host, port)) => {
                log::notice(&format!("Failover target {host}:{port} is synced, failing over."));
                self.commit_for_successor(exclusive.proof(), self.data.log().end());
                (host, port)
            }
            Some(FailoverAction::Force(host, port)) => {
                log::notice(&format!("FAILOVER to {host}:{port} time out exceeded, failing over."));
                (host, port)
            }
        };
        let mut state = self.failover.state.lock();
        (state.phase, state.plan.target) = (FailoverPhase::AsksTarget, Some((host.clone(), port)));
        drop(state);
        assert!(self.data.holds().has(PauseOwner::Failover), "writes wait during the whole failover");
        self.follow(&mut exclusive, MasterEndpoint::at(&host, port), true);
    }

    fn next_failover_step(&self) -> Option<FailoverAction> {
        let state = self.failover.state.lock();
        if state.phase != FailoverPhase::WaitsForSync {
            return None;
        }
        let FailoverState { plan, .. } = &*state;
        if plan.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= clock::steady_ms()) {
            let forced = plan.target.clone().filter(|_| plan.force);
            return Some(
                forced.map_or(FailoverAction::TimedOut, |(host, port)| FailoverAction::Force(host, port)),
            );
        }
        let end = self.data.log().end();
        let is_synced = |replica: &ConnectedReplica| {
            replica.is_online() && self.confirmed_by(replica.acked_offset) == end
        };
        let found = self.replicas().into_iter().find(|replica| is_synced(replica) && plan.allows(replica))?;
        Some(FailoverAction::HandOver(found.ip, found.port))
    }
}

enum FailoverAction {
    TimedOut,
    /// The replica has all writes.
    HandOver(String, u16),
    /// The replica does not have all writes, but FORCE was given.
    Force(String, u16),
}
