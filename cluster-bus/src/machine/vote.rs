//! The voter's side of failover elections. Checks each vote request against node roles, slot ownership and the voter's
//! earlier promises (its [obligations](super::obligations)), then grants, postpones or denies the vote.

use super::node::NodeIdx;
use super::obligations::{OldMasterStatus, OpenVote, VoteDecision, VoteDenial, VoteRequest};
use super::{BusStateMachine, Cx, LogLevel, log, notice};
use crate::in_sync::VotePledge;
use crate::wire::{HeartbeatKind, Message, MessageHeader};
use protocol::slot_set::bitmap_slots;

/// How long a vote blocks votes for competing replicas when the candidate belongs to an in-sync set (the nodes eligible
/// for promotion under synchronous replication).
pub(super) const MEMBER_VOTE_MS: i64 = 500;

impl BusStateMachine {
    /// Processes a vote request. `request` is the complete message.
    pub(super) fn vote_if_allowed(
        &mut self,
        cx: &mut Cx<'_>,
        candidate: NodeIdx,
        header: &MessageHeader<'_>,
        request: &[u8],
    ) {
        if !self.me().is_voter() {
            return;
        }
        let epoch = self.current_epoch;
        let decision = if header.current_epoch < epoch {
            self.obligations.drop_request(candidate);
            VoteDecision::Deny(VoteDenial::new(format!(
                "reqEpoch ({}) < curEpoch({epoch})",
                header.current_epoch
            )))
        } else {
            let checked =
                self.check_vote(candidate, header).map(|master| self.request(cx, candidate, master, header));
            self.obligations.decide(cx.steady_ms, epoch, candidate, checked, request)
        };
        match decision {
            VoteDecision::Grant(VoteRequest { master, .. }) => {
                self.todo.save_and_sync();
                self.send_sets_to_candidate(cx, candidate, master);
                self.send_auth_ack(cx, candidate);
                notice(cx, format!("Failover auth granted to {} for epoch {epoch}", self.label(candidate)));
            }
            VoteDecision::Postpone => {}
            VoteDecision::Deny(denial) => self.deny_vote(cx, candidate, header, denial),
        }
    }

    fn request(
        &self,
        cx: &Cx<'_>,
        candidate: NodeIdx,
        master: NodeIdx,
        header: &MessageHeader<'_>,
    ) -> VoteRequest {
        let is_member = self.membership(master, candidate) == Some(true);
        let writer = if header.message_flags.force_ack || master == candidate {
            OldMasterStatus::Irrelevant
        } else if is_member || self.is_early_request(master, header) && self.has_surely_stopped(cx, master) {
            OldMasterStatus::Stopped
        } else if self.is_stock_master_stopping(cx, master) {
            OldMasterStatus::Stopping
        } else {
            OldMasterStatus::Leased
        };
        let pledge = VotePledge {
            shard: self.nodes[master].shard,
            candidate: self.nodes[candidate].id,
            epoch: self.current_epoch,
        };
        let lasts_ms = if is_member { MEMBER_VOTE_MS } else { self.config.auth_timeout_ms() };
        VoteRequest { master, pledge, writer, lasts_ms }
    }

    /// Validates a vote request and returns the master that the candidate would replace. If the candidate is a master
    /// seeking re-election, returns the candidate itself.
    fn check_vote(&self, candidate: NodeIdx, header: &MessageHeader<'_>) -> Result<NodeIdx, VoteDenial> {
        let node = &self.nodes[candidate];
        let master = match node.is_master() {
            true if header.master.is_none() && node.abilities.knows_reelection => candidate,
            true => return Err(VoteDenial::new("it is a master node")),
            false => node.master.ok_or_else(|| VoteDenial::new("I don't know its master"))?,
        };
        let is_up = !self.nodes[master].is_failed() && !self.is_early_request(master, header);
        match self.membership(master, candidate) {
            _ if header.message_flags.force_ack => {}
            Some(false) => return Err(VoteDenial::new("it is not in the in-sync set of its shard")),
            Some(true) if master != self.me || self.replication.is_starting => {}
            _ if is_up && master != candidate => return Err(VoteDenial::new("its master is up")),
            _ => {}
        }
        for slot in bitmap_slots(header.slots).filter(|slot| !self.slots.is_unclaimed(*slot)) {
            let Some(owner) = self.slots.owner(slot) else { continue };
            let epoch = self.nodes[owner].config_epoch;
            let requested = header.config_epoch;
            if epoch > requested {
                let reason = format!("slot {slot} epoch ({epoch}) > reqEpoch ({requested})");
                return Err(VoteDenial { reason, newer_owner: Some(owner) });
            }
        }
        Ok(master)
    }

    /// Whether the vote may be granted before `master` is flagged FAIL, because both the candidate and this node have
    /// evidence that the master's process has exited.
    fn is_early_request(&self, master: NodeIdx, header: &MessageHeader<'_>) -> bool {
        let node = &self.nodes[master];
        // The master may restart during the election. If it uses leases, it accepts no writes without the voters'
        // permission, which they withhold until the election is over. Without leases, it would not wait for the result.
        let has_leases = node.abilities.grants_leases && self.config.grants_leases();
        has_leases && node.process.ended_ms.is_some() && header.balas.is_some_and(|fields| fields.is_early)
    }

    /// Logs a denial. If the candidate's epochs are outdated, sends it the current ones, so that it can retry
    /// immediately.
    fn deny_vote(
        &mut self,
        cx: &mut Cx<'_>,
        candidate: NodeIdx,
        header: &MessageHeader<'_>,
        denial: VoteDenial,
    ) {
        let text = format!("Failover auth denied to {}: {}", self.label(candidate), denial.reason);
        log(cx, LogLevel::Warning, text);
        self.send_set(cx, candidate, self.nodes[candidate].master.unwrap_or(candidate));
        if let Some(owner) = denial.newer_owner {
            self.send_update(cx, candidate, owner);
        } else if let Some(link) =
            self.link_to(candidate).filter(|_| header.current_epoch < self.current_epoch)
        {
            self.send_heartbeat(cx, link, HeartbeatKind::Pong);
        }
    }

    /// Whether this node supports replacing `master`: it has either voted for a replica that may still win, or
    /// postponed a replica's vote request.
    pub(super) fn votes_against(&self, master: NodeIdx) -> bool {
        self.obligations
            .open_votes()
            .iter()
            .any(|vote| vote.master == master && vote.epoch >= self.nodes[master].config_epoch)
            || self
                .obligations
                .waiting_candidates()
                .any(|candidate| self.nodes[candidate].master == Some(master))
    }

    /// Releases this node's vote for `sender` if the header shows that `sender` is no longer a candidate. A message
    /// sent before the vote has a lower epoch, and does not count as a withdrawal.
    pub(super) fn process_withdrawal(&mut self, cx: &Cx<'_>, sender: NodeIdx, header: &MessageHeader<'_>) {
        if header.balas.is_some_and(|fields| fields.is_candidate) {
            return;
        }
        if header.master.is_none() {
            return self.obligations.settle_pledge(header.sender, header.current_epoch, header.config_epoch);
        }
        if header.balas.is_none() {
            // Redis and Valkey candidates do not announce a withdrawal, so wait for the election timeout.
            if !self.obligations.has_voted_after(sender, cx.steady_ms - self.config.auth_timeout_ms() - 1) {
                self.end_pledge(sender, header);
            }
            return;
        }
        self.end_pledge(sender, header);
        self.todo.save |= self.obligations.note_withdrawal(sender, header.current_epoch);
    }

    /// Discards the open votes for which `is_over` returns true.
    pub(super) fn close_votes(&mut self, is_over: impl Fn(&OpenVote) -> bool) {
        self.todo.save |= self.obligations.close_votes(is_over);
    }

    /// Discards the votes of timed-out elections, and reconsiders postponed requests.
    pub(super) fn advance_votes(&mut self, cx: &mut Cx<'_>) {
        let steady_ms = cx.steady_ms;
        self.close_votes(|vote| vote.until_ms < steady_ms);
        for (candidate, request) in self.obligations.take_requests() {
            if let Ok(message) = Message::decode(&request) {
                self.vote_if_allowed(cx, candidate, &message.header, &request);
            }
        }
    }
}
