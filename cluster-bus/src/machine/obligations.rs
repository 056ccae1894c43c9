//! The outstanding commitments of a *voter* (a master with slots), which determine whether it may vote.
//!
//! | obligation | created by | forbids | ends |
//! |---|---|---|---|
//! | promise | granting a master a [lease](super::lease) | voting for its replicas | after a timeout |
//! | open vote | voting to replace a master | granting it a lease, or voting for a rival | with the election |
//! | pledge | voting to replace a master | storing its [in-sync sets](super::in_sync) | when the result is known |
//!
//! **Invariant:** a master votes at most once per epoch.
//!
//! **Invariant:** except in a manual failover, a voter supports one node per shard at a time: the master or one
//! candidate. A conflicting request is postponed.

use super::node::NodeIdx;
use crate::id::{Epoch, NodeId};
use crate::in_sync::VotePledge;
use crate::wire::Message;
use std::collections::BTreeMap;

/// A vote with which a candidate can still win.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenVote {
    pub candidate: NodeIdx,
    /// The master that the candidate would replace.
    pub master: NodeIdx,
    pub epoch: Epoch,
    /// The latest time at which the election can end.
    pub until_ms: i64,
}

/// A vote request that has passed the role and slot checks.
#[derive(Clone, Copy)]
pub(crate) struct VoteRequest {
    pub master: NodeIdx,
    pub pledge: VotePledge,
    pub writer: OldMasterStatus,
    /// How long the vote stays open.
    pub lasts_ms: i64,
}

/// Whether the master can still accept writes that the candidate lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OldMasterStatus {
    /// In a manual failover or re-election, the master's state does not matter. The vote is immediate, and does not
    /// stay open.
    Irrelevant,
    /// The master's process has exited, or it cannot acknowledge writes without the candidate.
    Stopped,
    /// The master will stop accepting writes before this voter's promise expires.
    Leased,
    /// The master uses no lease, and has not had time to notice its own failure.
    Stopping,
}

/// The reason for denying a vote request.
pub(crate) struct VoteDenial {
    pub reason: String,
    /// A slot owner whose epoch is greater than the one in the candidate's request.
    pub newer_owner: Option<NodeIdx>,
}

impl VoteDenial {
    pub(super) fn new(reason: impl Into<String>) -> VoteDenial {
        VoteDenial { reason: reason.into(), newer_owner: None }
    }
}

pub(crate) enum VoteDecision {
    /// The vote is recorded, and must be on disk before it is sent.
    Grant(VoteRequest),
    Postpone,
    Deny(VoteDenial),
}

/// A voter's promises, open votes and pledges. All times are monotonic.
#[derive(Default)]
pub(crate) struct VoterObligations {
    last_vote_epoch: Epoch,
    /// When the promise to each master expires.
    promises: BTreeMap<NodeIdx, i64>,
    open: Vec<OpenVote>,
    pledges: Vec<VotePledge>,
    /// For each candidate, when this process last voted for it.
    voted_ms: BTreeMap<NodeIdx, i64>,
    /// Postponed vote requests, as encoded messages.
    postponed: Vec<(NodeIdx, Box<[u8]>)>,
}

impl VoterObligations {
    /// Restores the state saved in nodes.conf.
    pub(super) fn restore(
        last_vote_epoch: Epoch,
        open: Vec<OpenVote>,
        pledges: Vec<VotePledge>,
    ) -> VoterObligations {
        VoterObligations { last_vote_epoch, open, pledges, ..VoterObligations::default() }
    }

    /// Decides on a vote request from `candidate` in the current `epoch`. Discards any postponed request from the same
    /// candidate.
    pub(super) fn decide(
        &mut self,
        now_ms: i64,
        epoch: Epoch,
        candidate: NodeIdx,
        request: Result<VoteRequest, VoteDenial>,
        message: &[u8],
    ) -> VoteDecision {
        self.drop_request(candidate);
        if self.last_vote_epoch >= epoch {
            return VoteDecision::Deny(VoteDenial::new(format!("already voted for epoch {epoch}")));
        }
        let request = match request {
            Ok(request) => request,
            Err(denial) => return VoteDecision::Deny(denial),
        };
        let master = request.master;
        let has_rival = self.open.iter().any(|vote| vote.master == master && vote.candidate != candidate);
        let must_wait = match request.writer {
            OldMasterStatus::Irrelevant => false,
            OldMasterStatus::Stopped => has_rival,
            OldMasterStatus::Leased => has_rival || self.has_promised(now_ms, master),
            OldMasterStatus::Stopping => true,
        };
        if must_wait {
            self.postponed.push((candidate, message.into()));
            return VoteDecision::Postpone;
        }
        if request.writer != OldMasterStatus::Irrelevant {
            self.open.retain(|vote| vote.candidate != candidate);
            self.open.push(OpenVote { candidate, master, epoch, until_ms: now_ms + request.lasts_ms });
        }
        self.last_vote_epoch = epoch;
        self.voted_ms.insert(candidate, now_ms);
        self.add_pledge(request.pledge);
        VoteDecision::Grant(request)
    }

    pub(super) fn last_vote_epoch(&self) -> Epoch {
        self.last_vote_epoch
    }

    /// Prevents voting in all epochs up to and including `epoch`.
    pub(super) fn abstain_until(&mut self, epoch: Epoch) {
        self.last_vote_epoch = self.last_vote_epoch.max(epoch);
    }

    /// Whether this process has voted for `candidate` since `since_ms`.
    pub(super) fn has_voted_after(&self, candidate: NodeIdx, since_ms: i64) -> bool {
        self.voted_ms.get(&candidate).is_some_and(|at_ms| *at_ms > since_ms)
    }

    /// Promises not to vote for a master's replicas until `until_ms`. An earlier promise is capped at `limit_ms`, after
    /// which the master no longer relies on it.
    pub(super) fn promise(&mut self, master: NodeIdx, until_ms: i64, limit_ms: i64) {
        let end_ms = self.promises.entry(master).or_insert(until_ms);
        *end_ms = (*end_ms).clamp(until_ms, limit_ms);
    }

    /// Ends the promise to a master that uses no leases.
    pub(super) fn end_promise(&mut self, master: NodeIdx) {
        self.promises.remove(&master);
    }

    pub(super) fn has_promised(&self, now_ms: i64, master: NodeIdx) -> bool {
        self.promises.get(&master).is_some_and(|until_ms| now_ms < *until_ms)
    }

    pub(super) fn open_votes(&self) -> &[OpenVote] {
        &self.open
    }

    /// Removes the open votes for which `is_over` returns true. Returns whether any were removed.
    pub(super) fn close_votes(&mut self, is_over: impl Fn(&OpenVote) -> bool) -> bool {
        self.open.extract_if(.., |vote| is_over(vote)).count() > 0
    }

    pub(super) fn waiting_candidates(&self) -> impl Iterator<Item = NodeIdx> {
        self.postponed.iter().map(|(candidate, _)| *candidate)
    }

    /// Takes the postponed requests, so that they can be reconsidered.
    pub(super) fn take_requests(&mut self) -> Vec<(NodeIdx, Box<[u8]>)> {
        std::mem::take(&mut self.postponed)
    }

    pub(super) fn drop_request(&mut self, candidate: NodeIdx) {
        self.postponed.retain(|(other, _)| *other != candidate);
    }

    /// Removes the postponed request and the open vote of a candidate that withdrew in `epoch`. Returns whether a vote
    /// was open.
    pub(super) fn note_withdrawal(&mut self, candidate: NodeIdx, epoch: Epoch) -> bool {
        let is_newer = |request: Message<'_>| request.header.current_epoch > epoch;
        self.postponed
            .retain(|(other, request)| *other != candidate || Message::decode(request).is_ok_and(is_newer));
        self.close_votes(|vote| vote.candidate == candidate && vote.epoch <= epoch)
    }

    pub(super) fn pledges(&self) -> &[VotePledge] {
        &self.pledges
    }

    /// Stores a pledge if it is the newest for its candidate. Returns whether it was stored.
    pub(super) fn add_pledge(&mut self, pledge: VotePledge) -> bool {
        self.pledges.retain(|old| old.candidate != pledge.candidate || old.epoch >= pledge.epoch);
        let is_new = self.pledges.iter().all(|old| old.candidate != pledge.candidate);
        self.pledges.extend(is_new.then_some(pledge));
        is_new
    }

    /// Lowers the epoch of the pledge for `winner` to `won_in`.
    ///
    /// A candidate may request votes in several epochs, and then win with late votes from an earlier one. A pledge is
    /// released by an in-sync set with at least the pledge's epoch. The winner's sets carry the epoch in which it won,
    /// so they would never release a pledge from a later request.
    pub(super) fn settle_pledge(&mut self, winner: NodeId, current_epoch: Epoch, won_in: Epoch) {
        for pledge in &mut self.pledges {
            if pledge.candidate == winner && pledge.epoch <= current_epoch {
                pledge.epoch = pledge.epoch.min(won_in);
            }
        }
    }

    /// Removes the pledges for which `is_over` returns true. Returns whether any were removed.
    pub(super) fn end_pledges(&mut self, is_over: impl Fn(&VotePledge) -> bool) -> bool {
        self.pledges.extract_if(.., |pledge| is_over(pledge)).count() > 0
    }

    pub(super) fn forget_node(&mut self, idx: NodeIdx) {
        self.open.retain(|vote| vote.candidate != idx && vote.master != idx);
        self.drop_request(idx);
        self.promises.remove(&idx);
        self.voted_ms.remove(&idx);
    }

    pub(super) fn assert_invariants(&self) {
        for (at, vote) in self.open.iter().enumerate() {
            debug_assert!(
                vote.epoch <= self.last_vote_epoch,
                "the epoch of an open vote can get another vote"
            );
            let is_only = self.open[..at].iter().all(|other| other.candidate != vote.candidate);
            debug_assert!(is_only, "a candidate has two open votes");
        }
        for (at, pledge) in self.pledges.iter().enumerate() {
            let is_only = self.pledges[..at].iter().all(|other| other.candidate != pledge.candidate);
            debug_assert!(is_only, "the candidate of {pledge} has two pledges");
        }
        for (at, candidate) in self.waiting_candidates().enumerate() {
            let is_only = self.waiting_candidates().take(at).all(|other| other != candidate);
            debug_assert!(is_only, "two requests of one candidate wait");
        }
    }
}
