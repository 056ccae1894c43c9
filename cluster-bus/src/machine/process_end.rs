//! Evidence that the process of a master has ended, and whether its replica has all of its writes.
//!
//! A running Balas node never closes a link in order: it resets it. So if the other side closes a link in order (FIN),
//! its kernel has done this because the process has ended. A firewall drops packets or resets connections, and a
//! stopped process closes nothing. A proxy does close connections in order, so the evidence counts only on links for
//! which both nodes see the same source port.
//!
//! **Invariant:** this evidence sets no failure flag, and does not change the cluster state. It ends the promise to
//! that process, and lets a replica that is in sync start its election before the node timeout.

use super::links::Link;
use super::node::NodeIdx;
use super::{Cx, LinkId, Machine, MasterLink, ReplicationFacts, notice};
use crate::wire::ShortMessage;

/// A replication link that broke more than this before the master ended has missed writes.
const BREAK_TOLERANCE_MS: i64 = 300;
/// If two ticks are further apart than this, the process was stopped in between.
const STALL_MS: i64 = 600;
/// For this time after it was stopped, a replica does not know when things have happened.
const AFTER_STALL_MS: i64 = 1000;

/// What this node knows about the process of another master.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MasterProcess {
    /// The run ID of the latest process that was ready to serve.
    serving_run: Option<u64>,
    /// That process has ended.
    pub has_ended: bool,
}

/// What a replica needs to know whether it has all writes of its master. Times are Unix milliseconds.
#[derive(Default)]
pub(crate) struct SyncEvidence {
    /// The latest offset that the master has announced.
    announced_offset: u64,
    /// When the link with these announcements was closed. All of them have arrived then.
    master_ended_ms: Option<i64>,
    /// When the replication link broke.
    link_lost_ms: Option<i64>,
    last_tick_ms: Option<i64>,
    /// When this process last continued after it was stopped.
    resumed_ms: Option<i64>,
}

impl Machine {
    /// Notes that the master on `link` is ready to serve: it has requested a lease or announced an offset.
    pub(super) fn note_serving(&mut self, master: NodeIdx, link: LinkId) {
        let serving_run = self.links.get(link).and_then(|link| link.peer_run);
        self.nodes[master].process = MasterProcess { serving_run, has_ended: false };
    }

    /// Handles a link that the other side has closed in order.
    pub(super) fn link_closed(&mut self, cx: &mut Cx<'_>, id: LinkId) {
        let link = self.links.get(id).copied();
        self.remove_link(id);
        let Some(Link { node: Some(idx), peer_run: Some(run), is_direct: true, .. }) = link else { return };
        let node = &mut self.nodes[idx];
        // The end of an earlier process can arrive after the next one has got a lease.
        if node.process.serving_run.is_some_and(|serving| serving != run) {
            return;
        }
        node.process.has_ended = true;
        node.lease.promised_until_ms = None;
        if id.is_incoming() && self.me().master == Some(idx) {
            self.sync.master_ended_ms = Some(cx.now_ms);
            notice(cx, format!("The process of master {} has ended.", self.label(idx)));
        }
    }

    /// On a master: tells its replicas the offset of the acknowledged writes, if it has changed. The replication stream
    /// cannot carry this, because it is what a lagging replica has not received.
    pub(super) fn announce_offset(&mut self, cx: &mut Cx<'_>) {
        if !self.me().is_voter() || self.replication.is_starting {
            return;
        }
        let repl_offset = self.replication.acknowledged_offset;
        for link in self.links_to_balas_replicas() {
            let announced =
                self.links.get_mut(link).and_then(|link| link.announced_offset.replace(repl_offset));
            if announced != Some(repl_offset) {
                self.send_short(cx, link, ShortMessage::Offset { repl_offset });
            }
        }
    }

    pub(super) fn process_offset(&mut self, link: LinkId, sender: NodeIdx, repl_offset: u64) {
        if self.me().master == Some(sender) {
            self.note_serving(sender, link);
            self.sync.announced_offset = repl_offset;
            self.sync.master_ended_ms = None;
        }
    }

    /// Notes when the replication link breaks. Requires: `facts` are not stored yet.
    pub(super) fn watch_replication_link(&mut self, cx: &Cx<'_>, facts: &ReplicationFacts) {
        match (self.replication.master_link, facts.master_link) {
            (MasterLink::Up { .. }, MasterLink::Down { .. }) => self.sync.link_lost_ms = Some(cx.now_ms),
            (_, MasterLink::Down { .. }) => {}
            _ => self.sync.link_lost_ms = None,
        }
    }

    /// Notes if this process was stopped since the last tick.
    pub(super) fn watch_ticks(&mut self, cx: &Cx<'_>) {
        if self.sync.last_tick_ms.replace(cx.now_ms).is_some_and(|last_ms| cx.now_ms - last_ms > STALL_MS) {
            self.sync.resumed_ms = Some(cx.now_ms);
        }
    }

    /// Returns when the process of this replica's master ended, if this replica has all of its writes as far as anybody
    /// can tell: it was running and connected until then, and has reached the offsets that it has heard of.
    pub(super) fn master_ended_while_in_sync(&self, master: NodeIdx) -> Option<i64> {
        let ended_ms = self.sync.master_ended_ms?;
        let was_connected =
            self.sync.link_lost_ms.is_some_and(|lost_ms| ended_ms - lost_ms <= BREAK_TOLERANCE_MS);
        let was_running =
            self.sync.resumed_ms.is_none_or(|resumed_ms| (ended_ms - resumed_ms).abs() > AFTER_STALL_MS);
        let has_all = !self.replication.has_unapplied_writes
            && self.replication.repl_offset >= self.sync.announced_offset
            && self.rank(master) == 0;
        (was_connected && was_running && has_all).then_some(ended_ms)
    }
}
