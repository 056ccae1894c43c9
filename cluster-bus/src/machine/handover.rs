//! Handovers: manual failovers that start automatically when a master shuts down or has lost its data.
//!
//! ```text
//!  master that shuts down                 its replicas
//!     │──────── HandOver, offset ────────────▶│
//!     │◀─────── MFSTART ──────────────────────│ each one, when it has reached the offset
//!     │ the first one continues as in a manual failover
//! ```

use super::election::EXCHANGE_DELAY_MS;
use super::node::{Node, NodeIdx};
use super::send::PongRecipients;
use super::{BusStateMachine, Cx, LinkId, MasterLinkState, notice};
use crate::flags::NodeFlags;
use crate::wire::ShortMessage;

/// How long a handover request is valid. A replica that takes longer to reach its master's offset does not take over.
const REQUEST_VALID_MS: i64 = 10_000;
/// The interval between requests. They are repeated because a replica that has just started may not be ready to act.
const REQUEST_INTERVAL_MS: i64 = 100;
/// How long a master waits for missing links, which take a few ticks to connect after a restart.
const AWAIT_LINKS_MS: i64 = 500;

/// The progress of a handover during shutdown, in a cluster or under Sentinel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandoverProgress {
    /// No replica is taking over yet. In a cluster, none has caught up, or a bus link is not connected.
    Waiting,
    /// A replica is taking over. In a cluster, the manual failover timeout limits this to five seconds by default.
    Running,
    /// Nothing is left to hand over. In a cluster, this node neither owns nor imports any slots.
    Done,
    /// No replica can take over, or an attempt has failed.
    Impossible,
}

/// The stages of a handover on the node that is shutting down.
///
/// ```text
///  No ─▶ Leaving ─▶ Asked ─MFSTART─▶ Accepted
///  ▲────────┴─────────┴─────────────────┘ the shutdown is aborted
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum ShutdownStage {
    #[default]
    No,
    Leaving,
    Asked,
    Accepted,
}

#[derive(Default)]
pub(crate) struct ShutdownHandover {
    departure: ShutdownStage,
    /// On a master: when the handover began. `asked_ms` is the time of its latest request to the replicas.
    began_ms: Option<i64>,
    asked_ms: i64,
    /// On a replica: the offset at which to take over, and the time at which the master's request expires.
    request: Option<(u64, i64)>,
    /// On a replica: when it noticed that its master had lost data.
    loss_noticed_ms: Option<i64>,
}

impl ShutdownHandover {
    pub(super) fn is_leaving(&self) -> bool {
        self.departure != ShutdownStage::No
    }

    pub(super) fn is_requested(&self) -> bool {
        self.request.is_some()
    }

    /// Whether this master accepts an MFSTART. While it shuts down, it accepts only the first one.
    pub(super) fn accept_replica(&mut self) -> bool {
        let before = self.departure;
        if before == ShutdownStage::Asked {
            self.departure = ShutdownStage::Accepted;
        }
        before != ShutdownStage::Accepted
    }

    /// Clears the state that relates to this node's former master.
    pub(super) fn forget_master(&mut self) {
        self.request = None;
        self.loss_noticed_ms = None;
    }
}

impl BusStateMachine {
    /// Sets whether this node is shutting down. During a shutdown, it starts no automatic failover.
    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.handover.departure = if is_leaving { ShutdownStage::Leaving } else { ShutdownStage::No };
        self.handover.began_ms = None;
    }

    /// Asks the replicas with the best priority to take over, among those whose IDs `is_fit` accepts. Call repeatedly
    /// until the result is `Done` or `Impossible`.
    ///
    /// Requires: [`set_leaving`](BusStateMachine::set_leaving) has been called, and writes are paused at `repl_offset`.
    pub fn hand_over(
        &mut self,
        cx: &mut Cx<'_>,
        repl_offset: u64,
        is_fit: impl Fn(&str) -> bool,
    ) -> HandoverProgress {
        if !self.me().is_voter() && !self.slots.has_open() {
            return HandoverProgress::Done;
        }
        let is_reachable = |idx: NodeIdx| idx == self.me || self.answered_links(idx).next().is_some();
        let voters = self.nodes.iter().filter(|(idx, node)| node.is_voter() && is_reachable(*idx)).count();
        if self.handover.departure == ShutdownStage::Accepted {
            let is_running = self.failover_replica().is_some_and(is_reachable) && voters >= self.quorum();
            return if is_running { HandoverProgress::Running } else { HandoverProgress::Impossible };
        }
        let is_healthy =
            |idx: &NodeIdx| !self.nodes[*idx].has(NodeFlags::FAILING.with(NodeFlags::NOFAILOVER));
        let is_candidate =
            |idx: &NodeIdx| is_healthy(idx) && is_reachable(*idx) && is_fit(self.nodes[*idx].id.as_str());
        let priorities = self.balas_replicas().filter(is_candidate).map(|idx| self.nodes[idx].priority);
        let best = priorities.min();
        let links: Vec<LinkId> = self
            .balas_replicas()
            .filter(|idx| is_candidate(idx) && Some(self.nodes[*idx].priority) == best)
            .filter_map(|idx| self.answered_links(idx).next())
            .collect();
        let began_ms = *self.handover.began_ms.get_or_insert(cx.now_ms);
        if links.is_empty() || voters < self.quorum() {
            let may_wait = self.may_have_successor() && cx.now_ms - began_ms < AWAIT_LINKS_MS;
            return if may_wait { HandoverProgress::Waiting } else { HandoverProgress::Impossible };
        }
        if self.handover.departure == ShutdownStage::Leaving {
            self.handover.departure = ShutdownStage::Asked;
            notice(cx, "Asking the replicas to take over before the shutdown.".to_owned());
        } else if cx.now_ms - self.handover.asked_ms < REQUEST_INTERVAL_MS {
            return HandoverProgress::Waiting;
        }
        self.handover.asked_ms = cx.now_ms;
        for link in links {
            self.send_short(cx, link, ShortMessage::HandOver { repl_offset });
        }
        HandoverProgress::Waiting
    }

    /// Whether this master has a replica that seems to be running, and is not known to refuse a handover.
    pub fn may_have_successor(&self) -> bool {
        self.me().replicas.iter().any(|idx| {
            let node = &self.nodes[*idx];
            let is_running =
                self.replication.connected_replicas > 0 || self.answered_links(*idx).next().is_some();
            is_running && (node.abilities.is_balas || !node.seen_alive) && !node.has(NodeFlags::NOFAILOVER)
        })
    }

    pub(super) fn process_handover_request(&mut self, cx: &Cx<'_>, sender: NodeIdx, repl_offset: u64) {
        if self.me().master == Some(sender) && !self.manual.is_active() {
            self.handover.request = Some((repl_offset, cx.now_ms + REQUEST_VALID_MS));
        }
    }

    /// On a replica: begins a manual failover if its master has asked for it, or has lost its data.
    pub(super) fn advance_handover(&mut self, cx: &mut Cx<'_>) {
        let can_begin = |idx: &NodeIdx| {
            self.may_take_over() && self.nodes[*idx].is_master() && self.any_link(*idx).is_some()
        };
        let Some(master) = self.me().master.filter(can_begin) else { return self.handover.forget_master() };
        if self.is_handover_due(cx) {
            self.handover.request = None;
            notice(cx, "Taking over from the master, which is shutting down.".to_owned());
            self.begin_graceful_failover(cx, master);
        } else if self.is_rescue_due(cx, master) {
            notice(cx, "Taking over from the master, which has lost data that this replica has.".to_owned());
            self.begin_graceful_failover(cx, master);
        }
    }

    fn is_handover_due(&mut self, cx: &Cx<'_>) -> bool {
        self.handover.request.take_if(|(_, until_ms)| *until_ms < cx.now_ms);
        matches!(self.replication.master_link, MasterLinkState::Up { .. })
            && self.handover.request.is_some_and(|(offset, _)| self.replication.repl_offset >= offset)
    }

    /// Whether it is this replica's turn to replace a master that has lost data. The replica with the most data goes
    /// first.
    fn is_rescue_due(&mut self, cx: &mut Cx<'_>, master: NodeIdx) -> bool {
        // A replica that kept running has at least as much data as a restarted one, so only a restarted replica waits
        // for others to load.
        let awaits_rival = self.replication.master_link == MasterLinkState::Never
            && self.rivals(master).any(Node::is_loading);
        if !self.replication.master_lost_data || self.manual.is_active() || awaits_rival {
            self.handover.loss_noticed_ms = None;
            return false;
        }
        if self.handover.loss_noticed_ms.is_none() {
            self.broadcast_pong(cx, PongRecipients::MyShard);
        }
        let noticed_ms = *self.handover.loss_noticed_ms.get_or_insert(cx.now_ms);
        let exchange_ms = if self.rivals(master).next().is_some() { EXCHANGE_DELAY_MS } else { 0 };
        cx.now_ms - noticed_ms >= exchange_ms + self.rank_delay_ms(master)
    }
}
