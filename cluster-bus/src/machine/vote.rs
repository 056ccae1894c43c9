//! The voter's side of elections.
//!
//! **Invariant:** a master votes once per epoch, and the vote is on disk before it is sent.
//!
//! **Invariant:** except in a manual failover, it supports one node of a shard at a time: the master, by a
//! [lease](super::lease), or one candidate. A request that would break this waits. The master of a
//! [synchronous shard](super::in_sync) acknowledges nothing without the candidate, so its lease delays no vote.

use super::node::NodeIdx;
use super::{Cx, LogLevel, Machine, log, notice};
use crate::id::Epoch;
use crate::slot_set::bitmap_slots;
use crate::wire::{Header, Heartbeat, Message};

/// A vote for a member of a synchronous shard keeps its rivals waiting for this time.
pub(super) const MEMBER_VOTE_MS: i64 = 500;

/// A vote with which a candidate can still win.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenVote {
    pub candidate: NodeIdx,
    /// The master that the candidate would replace.
    pub master: NodeIdx,
    pub epoch: Epoch,
    /// When its election is over at the latest, by the steady clock.
    pub until_ms: i64,
}

/// The votes and requests of the elections that are under way.
#[derive(Default)]
pub(crate) struct Votes {
    pub open: Vec<OpenVote>,
    /// Requests that wait, as complete messages.
    postponed: Vec<(NodeIdx, Box<[u8]>)>,
}

impl Votes {
    pub fn forget_node(&mut self, idx: NodeIdx) {
        self.open.retain(|vote| vote.candidate != idx && vote.master != idx);
        self.postponed.retain(|(candidate, _)| *candidate != idx);
    }
}

/// Why a candidate gets no vote.
struct Denial {
    reason: String,
    /// The owner of a slot whose epoch is greater than the candidate knows.
    newer_owner: Option<NodeIdx>,
}

impl Denial {
    fn new(reason: impl Into<String>) -> Denial {
        Denial { reason: reason.into(), newer_owner: None }
    }
}

impl Machine {
    /// Processes a vote request. `request` is the complete message.
    pub(super) fn vote_if_allowed(
        &mut self,
        cx: &mut Cx<'_>,
        candidate: NodeIdx,
        header: &Header<'_>,
        request: &[u8],
    ) {
        if !self.me().is_voter() {
            return;
        }
        self.votes.postponed.retain(|(other, _)| *other != candidate);
        let master = match self.check_vote(candidate, header) {
            Ok(master) => master,
            Err(denial) => return self.deny_vote(cx, candidate, header, denial),
        };
        if !header.message_flags.force_ack && master != candidate {
            let has_rival =
                self.votes.open.iter().any(|vote| vote.master == master && vote.candidate != candidate);
            let is_member = self.membership(master, candidate) == Some(true);
            let is_released =
                is_member || (self.is_early_request(master, header) && self.has_surely_stopped(cx, master));
            if has_rival || (self.is_bound_by_promise(cx, master) && !is_released) {
                return self.votes.postponed.push((candidate, request.into()));
            }
            let until_ms =
                cx.steady_ms + if is_member { MEMBER_VOTE_MS } else { self.config.auth_timeout_ms() };
            self.votes.open.retain(|vote| vote.candidate != candidate);
            self.votes.open.push(OpenVote { candidate, master, epoch: self.current_epoch, until_ms });
        }
        self.last_vote_epoch = self.current_epoch;
        self.todo.save_and_sync();
        self.pledge_vote(cx, candidate, master);
        self.send_auth_ack(cx, candidate);
        let label = self.label(candidate);
        notice(cx, format!("Failover auth granted to {label} for epoch {}", self.current_epoch));
    }

    /// Returns the master that the candidate may replace. In a re-election, that is the candidate.
    fn check_vote(&self, candidate: NodeIdx, header: &Header<'_>) -> Result<NodeIdx, Denial> {
        let current = self.current_epoch;
        if header.current_epoch < current {
            return Err(Denial::new(format!("reqEpoch ({}) < curEpoch({current})", header.current_epoch)));
        }
        if self.last_vote_epoch >= current {
            return Err(Denial::new(format!("already voted for epoch {current}")));
        }
        let node = &self.nodes[candidate];
        let master = match node.is_master() {
            true if header.master.is_none() && node.in_sync.knows_reelection => candidate,
            true => return Err(Denial::new("it is a master node")),
            false => node.master.ok_or_else(|| Denial::new("I don't know its master"))?,
        };
        let is_up = !self.nodes[master].is_failed() && !self.is_early_request(master, header);
        match self.membership(master, candidate) {
            _ if header.message_flags.force_ack => {}
            Some(false) => return Err(Denial::new("it is not in the in-sync set of its shard")),
            Some(true) if master != self.me || self.replication.is_starting => {}
            _ if is_up && master != candidate => return Err(Denial::new("its master is up")),
            _ => {}
        }
        for slot in bitmap_slots(header.slots).filter(|slot| !self.slots.is_unclaimed(*slot)) {
            let Some(owner) = self.slots.owner(slot) else { continue };
            let (epoch, requested) = (self.nodes[owner].config_epoch, header.config_epoch);
            if epoch > requested {
                let reason = format!("slot {slot} epoch ({epoch}) > reqEpoch ({requested})");
                return Err(Denial { reason, newer_owner: Some(owner) });
            }
        }
        Ok(master)
    }

    /// Whether both the candidate and this node have evidence that the process of `master` has ended.
    fn is_early_request(&self, master: NodeIdx, header: &Header<'_>) -> bool {
        let node = &self.nodes[master];
        // Without leases, the next process of the master would not wait for the result of this election.
        let has_leases = node.lease.grants_leases && self.config.grants_leases();
        has_leases && node.process.ended_ms.is_some() && header.balas.is_some_and(|fields| fields.is_early)
    }

    /// Logs a denial. If the candidate's epochs are old, sends it the new ones, so that it can try again at once.
    fn deny_vote(&mut self, cx: &mut Cx<'_>, candidate: NodeIdx, header: &Header<'_>, denial: Denial) {
        let text = format!("Failover auth denied to {}: {}", self.label(candidate), denial.reason);
        log(cx, LogLevel::Warning, text);
        self.send_set(cx, candidate, self.nodes[candidate].master.unwrap_or(candidate));
        if let Some(owner) = denial.newer_owner {
            self.send_update(cx, candidate, owner);
        } else if let Some(link) =
            self.link_to(candidate).filter(|_| header.current_epoch < self.current_epoch)
        {
            self.send_heartbeat(cx, link, Heartbeat::Pong);
        }
    }

    /// Whether this node has voted for a replica of `master` that may still win, or will vote for one.
    pub(super) fn votes_against(&self, master: NodeIdx) -> bool {
        self.votes
            .open
            .iter()
            .any(|vote| vote.master == master && vote.epoch >= self.nodes[master].config_epoch)
            || self.votes.postponed.iter().any(|(candidate, _)| self.nodes[*candidate].master == Some(master))
    }

    /// Takes back the vote for a candidate that says that it has given up. Older messages have a smaller epoch.
    pub(super) fn process_withdrawal(&mut self, cx: &Cx<'_>, sender: NodeIdx, header: &Header<'_>) {
        if header.balas.is_some_and(|fields| fields.is_candidate) {
            return;
        }
        if header.master.is_none() {
            return self.settle_pledge(header);
        }
        if header.balas.is_none() {
            // A stock candidate does not say when it gives up.
            let is_over = self.nodes[sender]
                .in_sync
                .pledged_ms
                .is_none_or(|ms| cx.steady_ms - ms > self.config.auth_timeout_ms());
            if is_over {
                self.end_pledge(sender, header);
            }
            return;
        }
        self.end_pledge(sender, header);
        self.close_votes(|vote| vote.candidate == sender && vote.epoch <= header.current_epoch);
        self.votes.postponed.retain(|(candidate, request)| {
            let is_newer = |request: Message<'_>| request.header.current_epoch > header.current_epoch;
            *candidate != sender || Message::decode(request).is_ok_and(is_newer)
        });
    }

    /// Forgets the votes that `is_over` selects.
    pub(super) fn close_votes(&mut self, is_over: impl Fn(&OpenVote) -> bool) {
        let before = self.votes.open.len();
        self.votes.open.retain(|vote| !is_over(vote));
        self.todo.save |= self.votes.open.len() < before;
    }

    /// Forgets the votes of elections that have timed out, and answers the requests that need not wait any more.
    pub(super) fn advance_votes(&mut self, cx: &mut Cx<'_>) {
        let steady_ms = cx.steady_ms;
        self.close_votes(|vote| vote.until_ms < steady_ms);
        for (candidate, request) in std::mem::take(&mut self.votes.postponed) {
            if let Ok(message) = Message::decode(&request) {
                self.vote_if_allowed(cx, candidate, &message.header, &request);
            }
        }
    }
}
