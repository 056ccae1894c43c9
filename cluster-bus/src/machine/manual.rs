//! Manual failover: a replica replaces its running master without losing any writes.
//!
//! ```text
//!  replica                         master
//!     │──────────MFSTART────────────▶│ PauseWrites
//!     │                              │ … the server answers WritesPaused{offset}
//!     │◀──PING, PAUSED, offset───────│
//!     │ processes up to that offset  │
//!     │──AUTH_REQUEST, FORCEACK──▶ all masters
//!     │ won: claims the slots ──────▶│ becomes a replica, ResumeWrites
//! ```
//!
//! Redis pauses writes and reads the offset in one thread. Here, writes run on other threads, so the offset is sent
//! only after the server confirms that all running writes have finished.

use super::node::NodeIdx;
use super::send::PongRecipients;
use super::{BusAction, BusStateMachine, CommandError, Cx, LogLevel, log, notice};
use crate::in_sync::InSyncSetVersion;
use crate::wire::{HeartbeatKind, MessageHeader};

/// The options of CLUSTER FAILOVER.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailoverMode {
    /// No option: the master pauses writes, so no write is lost.
    Graceful,
    /// FORCE: holds an election without coordinating with the master.
    Force,
    /// TAKEOVER: promotes the replica without an election.
    Takeover,
}

/// A manual failover in progress, as master or as replica.
#[derive(Default)]
pub(crate) struct ManualFailover {
    /// The deadline, or `None` if no manual failover is in progress.
    ends_ms: Option<i64>,
    /// On the master: the replica that replaces it.
    pub replica: Option<NodeIdx>,
    /// The run ID of the replica process that requested the failover.
    pub replica_run: Option<u64>,
    /// On the master: the server has confirmed that all running writes have finished.
    writes_paused: bool,
    /// On the master: the replica is taking over because this master lost data in a restart. The replica keeps its own,
    /// newer data instead of catching up with this master.
    is_rescue: bool,
    /// On the replica: the offset that it must process before the election.
    master_offset: Option<u64>,
    /// On the replica: the version of the shard's in-sync set when it requested the failover. A later moment would be
    /// unsafe, because a set that excludes this replica can overtake `master_offset` on another link.
    set_version_at_request: Option<InSyncSetVersion>,
    /// On the replica: the election can start.
    can_start: bool,
}

impl ManualFailover {
    pub(super) fn is_active(&self) -> bool {
        self.ends_ms.is_some()
    }

    /// Returns when the failover began, given the configured timeout.
    pub(super) fn began_ms(&self, timeout_ms: i64) -> Option<i64> {
        self.ends_ms.map(|ends_ms| ends_ms - timeout_ms)
    }

    pub(super) fn can_start(&self) -> bool {
        self.is_active() && self.can_start
    }

    /// Whether this replica has caught up with its paused master.
    pub(super) fn has_caught_up(&self) -> bool {
        self.can_start && self.master_offset.is_some()
    }

    pub(super) fn writes_paused(&self) -> bool {
        self.is_active() && self.writes_paused
    }

    pub(super) fn assert_invariants(&self) {
        let is_candidate = self.can_start || self.master_offset.is_some();
        debug_assert!(
            !is_candidate || self.replica.is_none(),
            "a node is on both sides of a manual failover"
        );
        debug_assert!(
            self.is_active() || !is_candidate && self.replica.is_none(),
            "a manual failover has no timeout"
        );
        debug_assert!(!self.writes_paused || self.replica.is_some(), "writes are paused for no replica");
    }
}

impl BusStateMachine {
    /// CLUSTER FAILOVER, on a replica.
    pub fn failover(&mut self, cx: &mut Cx<'_>, mode: FailoverMode) -> Result<(), CommandError> {
        if self.me().is_master() {
            return Err(CommandError::FailoverOnMaster);
        }
        let master = self.me().master.ok_or(CommandError::MasterUnknown)?;
        let unreachable = self.nodes[master].is_failed() || self.link_to(master).is_none();
        if mode == FailoverMode::Graceful && unreachable {
            return Err(CommandError::MasterDown);
        }
        let start = cx.out.len();
        match mode {
            FailoverMode::Takeover => {
                notice(cx, "Taking over the master (user request).".to_owned());
                self.bump_without_consensus(cx);
                self.replace_master(cx);
            }
            FailoverMode::Force => {
                notice(cx, "Forced failover user request accepted.".to_owned());
                self.begin_manual_failover(cx);
                self.manual.can_start = true;
                self.todo.failover = true;
            }
            FailoverMode::Graceful => {
                notice(cx, "Manual failover user request accepted.".to_owned());
                self.begin_graceful_failover(cx, master);
            }
        }
        self.finish_call(cx, start);
        Ok(())
    }

    fn begin_manual_failover(&mut self, cx: &mut Cx<'_>) {
        self.reset_manual_failover(cx);
        self.manual.ends_ms = Some(cx.now_ms + self.config.manual_failover_timeout_ms);
        // Discard any earlier election, so that its retry delay does not hold up this failover.
        self.election.forget();
        // Announce this replica's role first. A node that has just met it may not know its master yet, and would ignore
        // its vote request.
        self.broadcast_pong(cx, PongRecipients::Everybody);
    }

    /// On the replica: asks the master to pause writes.
    pub(super) fn begin_graceful_failover(&mut self, cx: &mut Cx<'_>, master: NodeIdx) {
        self.begin_manual_failover(cx);
        self.manual.set_version_at_request = self.set_stamp();
        self.send_mf_start(cx, master);
    }

    /// Resends an unanswered MFSTART to a master that has lost data. The first request may have been sent before the
    /// master restarted.
    pub(super) fn repeat_rescue(&mut self, cx: &mut Cx<'_>, master: NodeIdx) {
        let is_unanswered =
            self.manual.is_active() && !self.manual.can_start && self.manual.master_offset.is_none();
        if is_unanswered && self.replication.master_lost_data && self.me().master == Some(master) {
            self.send_mf_start(cx, master);
        }
    }

    /// Whether a manual failover is in progress, as master or as replica.
    pub fn is_in_manual_failover(&self) -> bool {
        self.manual.is_active()
    }

    /// Whether the caller should report every change of the replication offset immediately.
    pub(super) fn wants_offsets(&self) -> bool {
        (self.manual.master_offset.is_some() && !self.manual.can_start)
            || self.handover.is_requested()
            || (self.election.is_candidate() && self.is_synchronous())
    }

    /// Ends a manual failover, successful or not. The master resumes writes.
    pub(super) fn reset_manual_failover(&mut self, cx: &mut Cx<'_>) {
        if self.manual.replica.is_some() {
            cx.out.push(BusAction::ResumeWrites);
        }
        self.manual = ManualFailover::default();
    }

    pub(super) fn expire_manual_failover(&mut self, cx: &mut Cx<'_>) {
        if self.manual.ends_ms.is_some_and(|ends_ms| ends_ms < cx.now_ms) {
            log(cx, LogLevel::Warning, "Manual failover timed out.".to_owned());
            self.reset_manual_failover(cx);
        } else if self.manual.has_caught_up()
            && !self.replication.master_lost_data
            && self.is_left_out_since(self.manual.set_version_at_request)
        {
            log(
                cx,
                LogLevel::Warning,
                "Manual failover aborted: the master has continued without this replica.".to_owned(),
            );
            self.reset_manual_failover(cx);
        }
    }

    /// Handles MFSTART, with which a replica asks this master to begin a manual failover.
    pub(super) fn process_mf_start(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, header: &MessageHeader<'_>) {
        if self.nodes[sender].master != Some(self.me)
            || !self.me().is_master()
            || self.is_behind_predecessor(sender)
            || !self.admit_successor(sender)
            || !self.handover.accept_replica()
        {
            return;
        }
        // Reset the state directly instead of calling `reset_manual_failover`, so that writes stay paused if another
        // manual failover was in progress.
        self.manual = ManualFailover::default();
        self.manual.ends_ms = Some(cx.now_ms + self.config.manual_failover_timeout_ms);
        self.manual.replica = Some(sender);
        self.manual.replica_run = header.balas.map(|fields| fields.run_id);
        self.manual.is_rescue = header.balas.is_some_and(|fields| fields.is_rescuer);
        cx.out.push(BusAction::PauseWrites {
            until_ms: cx.steady_ms + 2 * self.config.manual_failover_timeout_ms,
        });
        notice(cx, format!("Manual failover requested by replica {}.", self.label(sender)));
    }

    /// On the master: sends the final offset to the replica, now that all running writes have finished.
    pub(super) fn writes_paused(&mut self, cx: &mut Cx<'_>, repl_offset: u64) {
        let Some(replica) = self.manual.replica.filter(|_| self.manual.is_active()) else { return };
        if self.manual.is_rescue && self.replication.has_written && self.is_synchronous() {
            notice(
                cx,
                "Manual failover refused: the replica lacks writes that this master has acknowledged."
                    .to_owned(),
            );
            return self.reset_manual_failover(cx);
        }
        self.manual.writes_paused = true;
        self.replication.repl_offset = repl_offset;
        self.ping_failover_replica(cx, replica);
    }

    /// On the master: sends a ping with the offset to the replica, on any link between the two nodes.
    pub(super) fn ping_failover_replica(&mut self, cx: &mut Cx<'_>, replica: NodeIdx) {
        let link = self.link_to(replica).or(self.nodes[replica].inbound);
        if let Some(link) = link {
            self.send_heartbeat(cx, link, HeartbeatKind::Ping);
        }
    }

    /// On the master: returns the replica of the current manual failover, which gets a ping at each tick.
    pub(super) fn failover_replica(&self) -> Option<NodeIdx> {
        self.manual.replica.filter(|_| self.manual.is_active() && self.me().is_master())
    }

    /// On the replica: notes the offset at which the master paused writes.
    pub(super) fn process_paused_offset(
        &mut self,
        cx: &mut Cx<'_>,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
    ) {
        let awaited = self.manual.is_active()
            && self.me().is_replica()
            && self.me().master == Some(sender)
            && header.message_flags.paused
            && self.manual.master_offset.is_none();
        if awaited {
            let offset = header.repl_offset;
            self.manual.master_offset = Some(offset);
            self.todo.manual = true;
            notice(cx, format!("Received replication offset for paused master manual failover: {offset}"));
        }
    }

    /// On the replica: starts the election once the master's whole replication stream is processed. If the master has
    /// lost its data, the replica does not wait for the stream.
    pub(super) fn advance_manual_failover(&mut self, cx: &mut Cx<'_>) {
        // If the master has dropped this replica since the request, its pause may be over. If it received the request
        // only afterward, it adds the replica to the in-sync set again.
        let is_left_out = self.is_left_out_since(self.manual.set_version_at_request);
        let has_all = |offset| {
            offset == self.replication.repl_offset && !is_left_out || self.replication.master_lost_data
        };
        let ready = self.manual.is_active()
            && !self.manual.can_start
            && self.manual.master_offset.is_some_and(has_all);
        if ready {
            self.manual.can_start = true;
            self.todo.failover = true;
            notice(cx, "All master replication stream processed, manual failover can start.".to_owned());
        }
    }
}
