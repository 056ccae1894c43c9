//! Detects two processes with the same node ID, which happens when a directory is copied with its nodes.conf. The
//! process that is already in the cluster keeps the ID. The two are told apart by their *run ID*, a random number that
//! each process picks at startup.
//!
//! ```text
//!  copy                        this node                       original
//!    │── PING, another run ID ──▶│─────────── PING ──────────────▶│
//!    │◀────────── close ─────────│◀────────── PONG ───────────────│ so both are running
//!    │── PING ──────────────────▶│
//!    │◀──────── Duplicate ───────│
//!    │ leaves the bus
//! ```
//!
//! If the original does not answer in time, the node is assumed to have moved, and the new process is accepted.

use super::discovery::MISSING_AFTER_MS;
use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LinkId, LogLevel, log};
use crate::wire::{HeartbeatKind, MessageHeader, ShortMessage};

/// The original process must reply within this time or a quarter of the node timeout, whichever is shorter.
const ANSWER_MAX_MS: i64 = 2000;
const CHALLENGES_MAX: usize = 64;

/// A PING that checks whether a node's known process is still running, after another process has used its ID.
pub(super) struct DuplicateIdCheck {
    /// The run ID of the other process.
    run: u64,
    /// The link to the known process. That process has answered once the link's PONG count reaches `pongs`.
    link: LinkId,
    pongs: u32,
    sent_ms: i64,
    is_logged: bool,
}

impl BusStateMachine {
    /// Whether a message on a new link must be ignored, because another process may still have the ID of its sender.
    pub(super) fn may_be_from_copy(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        header: &MessageHeader<'_>,
    ) -> bool {
        let is_new = |idx: &NodeIdx| {
            *idx != self.me && self.links.get(link).is_some_and(|link| link.node != Some(*idx))
        };
        let sender =
            self.nodes.find(&header.sender).filter(|idx| is_new(idx) && !self.config.speaks_like_redis);
        let Some((idx, run)) = sender.zip(header.balas.map(|fields| fields.run_id)) else { return false };
        let must_wait = match self.answered_link_to(idx) {
            Some(known) if self.links.get(known).is_some_and(|known| known.peer_run == Some(run)) => false,
            Some(known) => {
                let at = self.challenge(cx, idx, known, run);
                let DuplicateIdCheck { pongs, sent_ms, .. } = self.challenges[at];
                if self.links.get(known).is_some_and(|known| known.has_pongs(pongs)) {
                    self.reject_copy(cx, link, idx, at);
                    return true;
                }
                cx.now_ms - sent_ms < (self.config.node_timeout_ms / 4).min(ANSWER_MAX_MS)
            }
            // Right after startup, do not accept a new address until there has been time to try the known address.
            None => {
                let known = self.nodes[idx].address;
                let has_moved = self
                    .announced_address(link, header)
                    .is_some_and(|new| (new.ip, new.bus_port) != (known.ip, known.bus_port));
                has_moved && self.state.was_restored && cx.now_ms - self.me().created_ms < MISSING_AFTER_MS
            }
        };
        if must_wait {
            // A process with this ID is running, so the node has not failed. The sender reconnects on its next tick.
            self.nodes[idx].data_received_ms = cx.now_ms;
            self.close_link(cx, link);
        }
        must_wait
    }

    /// Pings a node's known process, once per competing run ID. Returns the index of the check in `challenges`.
    fn challenge(&mut self, cx: &mut Cx<'_>, idx: NodeIdx, link: LinkId, run: u64) -> usize {
        self.challenges.retain(|challenge| self.links.get(challenge.link).is_some());
        if let Some(at) = self.challenges.iter().position(|other| (other.link, other.run) == (link, run)) {
            return at;
        }
        if self.challenges.len() == CHALLENGES_MAX {
            self.challenges.remove(0);
        }
        self.ping_again(cx, link, idx, HeartbeatKind::Ping);
        let pongs = self.links.get(link).map_or(0, |link| link.pongs_after_replies());
        self.challenges.push(DuplicateIdCheck { run, link, pongs, sent_ms: cx.now_ms, is_logged: false });
        self.challenges.len() - 1
    }

    fn reject_copy(&mut self, cx: &mut Cx<'_>, link: LinkId, idx: NodeIdx, challenge: usize) {
        if !std::mem::replace(&mut self.challenges[challenge].is_logged, true) {
            let label = self.label(idx);
            let ip = self.links.get(link).map(|link| link.peer_ip).unwrap_or_default();
            log(
                cx,
                LogLevel::Warning,
                format!("Ignoring a second process with the ID of node {label}, at {ip}"),
            );
        }
        self.send_short(cx, link, ShortMessage::Duplicate);
    }

    /// Handles a report that another process has this node's ID, by leaving the bus. The report is ignored if at least
    /// half of the other voters (masters with slots) accept this process.
    pub(super) fn process_duplicate(&mut self, cx: &mut Cx<'_>, sender: NodeIdx) {
        let voters = self.nodes.iter().filter(|(idx, node)| *idx != self.me && node.is_voter());
        let (accepting, others): (Vec<_>, Vec<_>) =
            voters.partition(|(idx, _)| self.answered_link_to(*idx).is_some());
        if !accepting.is_empty() && accepting.len() >= others.len() {
            return;
        }
        let text = format!(
            "Node {} is connected to another process with this node's ID, so this node is a copy and will not \
             join the cluster. To use its data in a new cluster, start it without nodes.conf. To replace the \
             original, stop it and restart this node.",
            self.label(sender)
        );
        log(cx, LogLevel::Warning, text);
        self.is_duplicate = true;
        for link in self.links.ids() {
            self.close_link(cx, link);
        }
        self.todo.update_state = true;
    }
}
