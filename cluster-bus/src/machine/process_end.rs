//! Detects that a master's process has exited, and decides whether this replica has all of that master's writes.
//!
//! The evidence of an exit is the graceful close (FIN) of a *direct* link, one whose ends see the same addresses; see
//! [`protocol::link`]. A FIN on a single link must be enough: when a process exits, the kernel resets its connections
//! that have unread data, so the other links may never see a FIN. If the evidence is wrong and the master is still
//! running, it [sees the close too](super::closed_links) and stops accepting writes before it can be replaced.
//!
//! **Invariant:** this evidence sets no failure flag, and does not change the cluster state. It lets an up-to-date
//! replica start its election before the node timeout. It also lets other masters vote without waiting for the old
//! master's *lease* (their temporary promise not to replace it) to expire.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LinkId, MasterLinkState, ReplicationStatus, notice};
use crate::wire::{HeartbeatKind, ShortMessage};
use protocol::link::grace_period_ms;

/// The time allowed for a close to reach both ends of a link, and for a process's last messages to arrive.
const CLOSE_SPREADS_MS: i64 = 250;
/// A replica is assumed to have missed writes if its link broke more than this long before the master exited.
const BREAK_TOLERANCE_MS: i64 = 300;
/// If two ticks are further apart than this, the local process is assumed to have stalled.
const STALL_MS: i64 = 600;
/// How long after a stall a replica distrusts the timing of the events that it observes.
const AFTER_STALL_MS: i64 = 1000;

/// What this node knows about the process of another master.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MasterProcessStatus {
    /// The run ID of the latest process that was ready to serve.
    serving_run: Option<u64>,
    /// When that process ended, in Unix milliseconds.
    pub ended_ms: Option<i64>,
}

/// The observations from which a replica decides whether it has all of its master's writes. Times are Unix
/// milliseconds.
#[derive(Default)]
pub(crate) struct CaughtUpEvidence {
    /// The latest offset that the master has announced.
    announced_offset: u64,
    /// When a link that carried offset announcements was closed. By then, all announcements have arrived.
    master_ended_ms: Option<i64>,
    /// This process was not stalled at `master_ended_ms`. A later stall, for example to save an epoch, does not matter.
    was_running: bool,
    /// When the replication link broke.
    link_lost_ms: Option<i64>,
    last_tick_ms: Option<i64>,
    /// When this process last resumed after a stall.
    resumed_ms: Option<i64>,
}

impl BusStateMachine {
    /// Records that the master on `link` is ready to serve, because it requested a lease or announced an offset.
    /// Returns false if the message may predate the exit of its process.
    pub(super) fn note_serving(&mut self, cx: &Cx<'_>, master: NodeIdx, link: LinkId) -> bool {
        let Some(link) = self.links.get_mut(link) else { return false };
        link.is_used_by_master = true;
        let serving_run = link.peer_run;
        let created_ms = link.created_ms;
        let before = self.nodes[master].process;
        let is_same_run = before.serving_run == serving_run;
        let is_from_before = |ended_ms| created_ms <= ended_ms && cx.now_ms - ended_ms < CLOSE_SPREADS_MS;
        if is_same_run && before.ended_ms.is_some_and(is_from_before) {
            return false;
        }
        self.nodes[master].process = MasterProcessStatus { serving_run, ended_ms: None };
        self.nodes[master].startup = None;
        if self.me().master == Some(master) {
            self.sync.master_ended_ms = None;
            if !is_same_run {
                self.sync.announced_offset = 0;
            }
        }
        true
    }

    /// Pings a master to learn the socket addresses that it sees, if its last PONG omitted them because it did not know
    /// this node yet. Without the addresses, the link is not known to be direct, so a close would not count as
    /// evidence.
    pub(super) fn ask_for_endpoints(&mut self, cx: &mut Cx<'_>, master: NodeIdx) {
        let lacks_them =
            |link: &LinkId| self.links.get(*link).is_some_and(|link| link.peer_endpoints.is_none());
        if let Some(link) = self.link_to(master).filter(lacks_them)
            && self.nodes[master].ping_sent_ms == 0
        {
            self.send_heartbeat(cx, link, crate::wire::HeartbeatKind::Ping);
        }
    }

    /// Handles a link that the peer has closed gracefully.
    pub(super) fn link_closed(&mut self, cx: &mut Cx<'_>, id: LinkId) {
        let link = self.links.get(id).copied();
        let is_idle = self.is_idle_link(id);
        self.note_close(cx, id);
        self.remove_link(id);
        let Some(link) = link.filter(|link| link.is_direct() && !link.is_retired) else { return };
        // The close counts only if the master also knows that the link is direct. Otherwise, a master that is still
        // running would not stop accepting writes when it sees the close. The side that opened a link is the last to
        // learn that it is direct, so a regular incoming link counts only after the master has sent a lease request or
        // an offset on it.
        let Some(idx) = link.node.filter(|_| link.is_used_by_master || is_idle || !id.is_incoming()) else {
            return;
        };
        let process = &mut self.nodes[idx].process;
        // Ignore a close from an earlier process, which can arrive after the restarted master has obtained a lease.
        if process.serving_run.is_some() && process.serving_run != link.peer_run {
            return;
        }
        process.ended_ms.get_or_insert(cx.now_ms);
        if link.is_used_by_master && self.me().master == Some(idx) && self.sync.master_ended_ms.is_none() {
            self.sync.master_ended_ms = Some(cx.now_ms);
            self.watch_ticks(cx);
            self.sync.was_running =
                self.sync.resumed_ms.is_none_or(|resumed_ms| cx.now_ms - resumed_ms > AFTER_STALL_MS);
            notice(cx, format!("The process of master {} has ended.", self.label(idx)));
        }
    }

    /// Whether a master's process has either exited, or had time to see the same closed link and stop accepting writes.
    pub(super) fn has_surely_stopped(&self, cx: &Cx<'_>, master: NodeIdx) -> bool {
        self.nodes[master].process.ended_ms.is_some_and(|ended_ms| cx.now_ms - ended_ms >= CLOSE_SPREADS_MS)
    }

    /// On a master: announces the offset of the acknowledged writes to its replicas, if the offset has changed. The
    /// announcement goes over the bus, because in the replication stream it would reach a lagging replica too late.
    pub(super) fn announce_offset(&mut self, cx: &mut Cx<'_>) {
        if !self.me().is_voter() || self.replication.is_starting {
            return;
        }
        let repl_offset = self.replication.acknowledged_offset;
        let links: Vec<LinkId> = self.balas_replicas().flat_map(|idx| self.answered_links(idx)).collect();
        for link in links {
            let announced =
                self.links.get_mut(link).and_then(|link| link.announced_offset.replace(repl_offset));
            // Short messages have no sender ID, and the replica may not have known this node at the last heartbeat.
            // Send a PONG first, so that the replica can associate the link with this node.
            if announced.is_none() && !link.is_incoming() {
                self.send_heartbeat(cx, link, HeartbeatKind::Pong);
            }
            if announced != Some(repl_offset) {
                self.send_short(cx, link, ShortMessage::Offset { repl_offset });
            }
        }
    }

    pub(super) fn process_offset(&mut self, cx: &Cx<'_>, link: LinkId, sender: NodeIdx, repl_offset: u64) {
        if self.me().master == Some(sender) {
            self.note_serving(cx, sender, link);
            self.sync.announced_offset = self.sync.announced_offset.max(repl_offset);
        }
    }

    /// Returns the latest offset that this replica's master has announced.
    pub(super) fn announced_offset(&self) -> u64 {
        self.sync.announced_offset
    }

    /// Records when the replication link breaks. Requires: `facts` has not yet been stored in `self.replication`.
    pub(super) fn watch_replication_link(&mut self, cx: &Cx<'_>, facts: &ReplicationStatus) {
        match (self.replication.master_link, facts.master_link) {
            (MasterLinkState::Up { .. }, MasterLinkState::Down { .. }) => {
                self.sync.link_lost_ms = Some(cx.now_ms)
            }
            (_, MasterLinkState::Down { .. }) => {}
            _ => self.sync.link_lost_ms = None,
        }
    }

    /// Detects whether this process has stalled since the last tick.
    pub(super) fn watch_ticks(&mut self, cx: &Cx<'_>) {
        if self.sync.last_tick_ms.replace(cx.now_ms).is_some_and(|last_ms| cx.now_ms - last_ms > STALL_MS) {
            self.sync.resumed_ms = Some(cx.now_ms);
        }
    }

    /// Whether this replica's master shut down cleanly at `ended_ms`, and is in its grace period or has started again.
    pub(super) fn awaits_restart(&self, cx: &Cx<'_>, master: NodeIdx, ended_ms: i64) -> bool {
        let node = &self.nodes[master];
        let failed_ms = self.failed_startup_ms(master);
        let has_started = node.is_loading() || node.data_received_ms > ended_ms + CLOSE_SPREADS_MS;
        let is_running = has_started && failed_ms.is_none();
        let waited_ms = cx.now_ms - failed_ms.unwrap_or(ended_ms);
        self.replication.master_has_shut_down
            && (is_running || waited_ms < grace_period_ms(self.config.node_timeout_ms))
    }

    /// Returns when the master's process exited, if this replica appears to have all of its writes: the replica was
    /// running and connected until then, and has reached every announced offset. The evidence expires after a node
    /// timeout, unless the master has failed to load since.
    pub(super) fn master_ended_while_in_sync(&self, cx: &Cx<'_>, master: NodeIdx) -> Option<i64> {
        let has_failed_to_load =
            self.replication.master_has_shut_down && self.failed_startup_ms(master).is_some();
        let lasts_ms = self.config.node_timeout_ms + self.config.promise_margin_ms();
        let ended_ms = self
            .sync
            .master_ended_ms
            .filter(|ended_ms| cx.now_ms - ended_ms <= lasts_ms || has_failed_to_load)?;
        let was_connected =
            self.sync.link_lost_ms.is_some_and(|lost_ms| ended_ms - lost_ms <= BREAK_TOLERANCE_MS);
        let has_all = !self.replication.has_unapplied_writes
            && self.replication.repl_offset >= self.sync.announced_offset
            && self.rank(master) == 0;
        (was_connected && self.sync.was_running && has_all).then_some(ended_ms)
    }
}
