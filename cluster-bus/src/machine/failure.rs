//! Failure detection: an unreachable node is flagged PFAIL, and then FAIL once a majority of the masters report it.

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LogLevel, log, notice};
use crate::flags::NodeFlags;
use crate::wire::HeartbeatKind;

/// A failure report is valid for this many node timeouts.
const REPORT_VALIDITY: i64 = 2;
/// How long a master with slots keeps its FAIL flag even if it is reachable again, in node timeouts.
const FAIL_UNDO: i64 = 2;
/// The minimum interval between announcements of new PFAIL nodes to the masters.
const PFAIL_ANNOUNCEMENT_INTERVAL_MS: i64 = 1000;
/// The announcement interval is at least this long per master. Without this scaling, announcements on overloaded hosts
/// would delay replies to pings and so trigger further announcements.
const PFAIL_ANNOUNCEMENT_MS_PER_MASTER: i64 = 200;

impl BusStateMachine {
    pub(super) fn quorum(&self) -> usize {
        self.state.size / 2 + 1
    }

    /// Whether a node's failure reports count toward the FAIL quorum. Normally only masters with slots count. If no
    /// master has slots, all masters count.
    pub(super) fn reports_failures(&self, idx: NodeIdx) -> bool {
        self.nodes[idx].is_voter() || (self.state.size == 0 && self.nodes[idx].is_master())
    }

    /// Records whether the master `sender` considers node `idx` to be failing.
    pub(super) fn process_failure_report(
        &mut self,
        cx: &mut Cx<'_>,
        sender: NodeIdx,
        idx: NodeIdx,
        failing: bool,
    ) {
        let reports = &mut self.nodes[idx].fail_reports;
        let known = reports.iter().position(|(reporter, _)| *reporter == sender);
        match (failing, known) {
            (true, Some(at)) => reports[at].1 = cx.now_ms,
            (true, None) => {
                reports.push((sender, cx.now_ms));
                let from = self.label(sender);
                let about = self.label(idx);
                log(cx, LogLevel::Verbose, format!("Node {from} reported node {about} as not reachable."));
            }
            (false, Some(at)) => {
                reports.remove(at);
                let from = self.label(sender);
                let about = self.label(idx);
                log(cx, LogLevel::Verbose, format!("Node {from} reported node {about} is back online."));
            }
            (false, None) => {}
        }
        if failing {
            self.fail_if_quorum(cx, idx);
        }
    }

    /// Returns how many other masters have recently reported the node as failing.
    pub(super) fn count_reports(&mut self, now_ms: i64, idx: NodeIdx) -> usize {
        let max_age_ms = self.config.node_timeout_ms * REPORT_VALIDITY;
        let mut reports = std::mem::take(&mut self.nodes[idx].fail_reports);
        reports.retain(|(reporter, at_ms)| now_ms - at_ms <= max_age_ms && self.reports_failures(*reporter));
        self.nodes[idx].fail_reports = reports;
        self.nodes[idx].fail_reports.len()
    }

    /// Changes PFAIL to FAIL if a majority of the masters agrees, and broadcasts the failure.
    pub(super) fn fail_if_quorum(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        if !self.nodes[idx].is_pfail() || self.nodes[idx].is_failed() {
            return;
        }
        let votes = self.count_reports(cx.now_ms, idx) + usize::from(self.reports_failures(self.me));
        if votes < self.quorum() {
            return;
        }
        notice(cx, format!("Marking node {} as failing (quorum reached).", self.label(idx)));
        self.set_failed(cx, idx);
        self.broadcast_fail(cx, idx);
    }

    fn set_failed(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        self.send_set_to_replicas(cx, idx);
        if self.me().master == Some(idx) {
            self.election.repeat_at(cx.now_ms);
        }
        let node = &mut self.nodes[idx];
        node.flags.remove(NodeFlags::PFAIL);
        node.flags.insert(NodeFlags::FAIL);
        (node.fail_ms, node.has_failed_unseen) = (cx.now_ms, !node.seen_alive);
        self.todo.save_and_update();
        self.todo.failover = true;
    }

    /// Marks a node as FAIL because `sender` reports that a majority cannot reach it.
    pub(super) fn adopt_fail(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, failing: NodeIdx) {
        if self.nodes[failing].has(NodeFlags::FAIL.with(NodeFlags::MYSELF)) {
            return;
        }
        let from = self.label(sender);
        let about = self.label(failing);
        notice(cx, format!("FAIL message received from {from} about {about}"));
        self.set_failed(cx, failing);
    }

    /// Clears the FAIL flag of a node that is reachable again. For a master with slots, this normally waits `FAIL_UNDO`
    /// node timeouts, to give a replica time to take over.
    pub(super) fn clear_failure_if_due(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        let label = self.label(idx);
        let node = &self.nodes[idx];
        let slotless = node.is_replica() || node.slots.is_empty();
        let old_enough =
            node.has_failed_unseen || cx.now_ms - node.fail_ms > self.config.node_timeout_ms * FAIL_UNDO;
        let text = if slotless {
            let what = if node.is_replica() { "replica" } else { "master without slots" };
            format!("Clear FAIL state for node {label}:{what} is reachable again.")
        } else if node.is_master() && old_enough {
            format!(
                "Clear FAIL state for node {label}: is reachable again, and no replica has taken over its \
                 slots."
            )
        } else {
            return;
        };
        notice(cx, text);
        self.nodes[idx].flags.remove(NodeFlags::FAIL);
        self.todo.save_and_update();
    }

    /// If a master has disconnected without finishing its load, returns when its first attempt failed. Timeouts count
    /// from then, because a master in a restart loop answers pings during each attempt.
    pub(super) fn failed_startup_ms(&self, idx: NodeIdx) -> Option<i64> {
        let node = &self.nodes[idx];
        node.startup?.failed_ms.filter(|_| node.is_voter() && self.answered_links(idx).next().is_none())
    }

    /// Records when a loading peer first disconnects.
    pub(super) fn watch_startup(&mut self, cx: &Cx<'_>, idx: NodeIdx) {
        if self.nodes[idx].startup.is_some()
            && self.answered_links(idx).next().is_none()
            && let Some(startup) = &mut self.nodes[idx].startup
        {
            startup.failed_ms.get_or_insert(cx.now_ms);
        }
    }

    /// Flags an unresponsive node as PFAIL.
    ///
    /// For a master with replicas, this is deferred until the master's lease (this node's promise not to vote for those
    /// replicas) expires. Flagging it sooner could not speed up the election. It would only lengthen the outage: with
    /// `cluster-require-full-coverage`, the whole cluster is down from the moment a master is flagged FAIL until it is
    /// replaced.
    pub(super) fn mark_pfail(&mut self, cx: &mut Cx<'_>, idx: NodeIdx) {
        let delays_election =
            !self.nodes[idx].replicas.is_empty() && self.obligations.has_promised(cx.steady_ms, idx);
        if self.nodes[idx].has(NodeFlags::FAILING) || delays_election {
            return;
        }
        self.nodes[idx].flags.insert(NodeFlags::PFAIL);
        self.pfail_nodes += 1;
        self.todo.update_state = true;
        self.todo.routing = true;
        log(cx, LogLevel::Debug, format!("*** NODE {} possibly failing", self.nodes[idx].id));
        // Check the quorum now, because enough reports from other masters may already have arrived. Redis does this
        // only in a cluster with a single master.
        self.fail_if_quorum(cx, idx);
        self.pfail_announcement_pending |= self.me().is_voter();
    }

    /// Notifies the other masters of new PFAIL nodes without waiting for the next ping. Sends each a PONG, whose gossip
    /// lists every PFAIL node.
    pub(super) fn announce_pfail(&mut self, cx: &mut Cx<'_>) {
        let interval_ms =
            PFAIL_ANNOUNCEMENT_INTERVAL_MS.max(self.state.size as i64 * PFAIL_ANNOUNCEMENT_MS_PER_MASTER);
        if !self.pfail_announcement_pending || cx.now_ms - self.last_pfail_announcement_ms < interval_ms {
            return;
        }
        self.pfail_announcement_pending = false;
        self.last_pfail_announcement_ms = cx.now_ms;
        for idx in self.nodes.indices() {
            let node = &self.nodes[idx];
            if idx == self.me || !node.is_voter() || node.has(NodeFlags::FAILING) {
                continue;
            }
            if let Some(link) = self.link_to(idx) {
                self.send_heartbeat(cx, link, HeartbeatKind::Pong);
            }
        }
    }
}
