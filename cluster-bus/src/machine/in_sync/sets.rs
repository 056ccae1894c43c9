//! The voter's side of synchronous replication. Each *voter* (a master with slots) stores every shard's *in-sync set*
//! (the nodes that may be elected) and its own *pledges* (records of votes that may have elected a candidate).
//!
//! **Invariant:** a voter confirms a set only after saving it in nodes.conf, and never while it holds a pledge for a
//! possible successor of the proposing master.
//!
//! Voters can themselves be replaced, which has two consequences. First, a voter sends its stored sets and pledges to
//! the candidate along with its vote. Second, responses form a quorum only if their senders *back* each other: each
//! sender recognizes the rest as voters, and knows of no successor to any of them.

use super::InSyncPeerState;
use crate::id::{Epoch, NodeId};
use crate::in_sync::{InSyncSet, InSyncSetVersion, VotePledge};
use crate::machine::node::NodeIdx;
use crate::machine::{BusStateMachine, Cx, LinkId};
use crate::wire::{HeartbeatKind, MessageHeader, PingExtension};

/// The masters that a voter recognized as current voters in its last response, with their epochs.
#[derive(Clone, Debug)]
pub(crate) struct RecognizedVoters {
    /// The voter's configuration epoch. The response no longer counts once the voter has a greater one.
    epoch: Epoch,
    masters: Vec<(NodeId, Epoch)>,
}

impl BusStateMachine {
    /// Processes a heartbeat's in-sync set extensions. Requires: the sender's role and slots have been processed.
    pub(crate) fn process_sets(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
        extensions: &[PingExtension<'_>],
    ) {
        let node = &self.nodes[sender];
        if node.abilities.is_stock
            && node.is_voter()
            && self.in_sync.sets.contains_key(&node.shard)
            && !self.is_superseded(sender, node.config_epoch, None)
        {
            // This master does not support synchronous replication, so its shard's set is no longer valid.
            self.in_sync.sets.remove(&node.shard);
            self.todo.save();
        }
        self.nodes[sender].in_sync.overdue_epoch = Epoch(0);
        for extension in extensions {
            match extension {
                PingExtension::Proposal(set) => self.process_proposal(cx, link, sender, set),
                PingExtension::KnownSet(set) => {
                    self.adopt_set(set);
                    self.outbid_forgotten_set(cx, set);
                }
                PingExtension::VotePledge(pledge) => self.todo.save |= self.obligations.add_pledge(*pledge),
                PingExtension::Overdue(pledge) => {
                    self.nodes[sender].in_sync.overdue_epoch = pledge.epoch;
                    self.todo.failover = true;
                }
                PingExtension::Answer { stored, backs } => {
                    let peer = &mut self.nodes[sender].in_sync;
                    peer.stored = peer.stored.max(*stored);
                    let backing =
                        if stored.is_some() { &mut peer.store_backing } else { &mut peer.vote_backing };
                    *backing = Some(RecognizedVoters { epoch: header.config_epoch, masters: backs.clone() });
                }
                _ => {}
            }
        }
    }

    fn process_proposal(&mut self, cx: &mut Cx<'_>, link: LinkId, master: NodeIdx, set: &InSyncSet) {
        let node = &self.nodes[master];
        if node.is_master() && node.shard == set.shard && !self.is_superseded(master, set.stamp.epoch, None) {
            self.adopt_set(set);
            if self.in_sync.sets.get(&set.shard) == Some(set) {
                self.nodes[master].in_sync.unanswered = Some((set.stamp, link, self.in_sync.changes));
                return self.answer_proposals(cx);
            }
        }
        let blocks_proposal = |known: &InSyncSet| known.stamp >= set.stamp && known != set;
        if self.in_sync.sets.get(&set.shard).is_some_and(blocks_proposal)
            || self.overdue_pledge(cx, master).is_some()
        {
            self.send_set(cx, master, master);
        }
    }

    /// Stores a set if it is the newest known for its shard.
    pub(super) fn adopt_set(&mut self, set: &InSyncSet) {
        if self.in_sync.sets.get(&set.shard).is_none_or(|known| known.stamp < set.stamp) {
            self.in_sync.sets.insert(set.shard, set.clone());
            self.in_sync.changes += 1;
            // Save in the background, so that a slow disk does not make this node look dead.
            self.todo.save();
            self.todo.failover |= set.shard == self.me().shard;
        }
    }

    /// Confirms each pending proposal whose set has been saved to nodes.conf.
    pub(super) fn answer_proposals(&mut self, cx: &mut Cx<'_>) {
        let saved = self.in_sync.saved_changes;
        for idx in self.nodes.indices() {
            let due = self.nodes[idx].in_sync.unanswered.take_if(|(.., changes)| *changes <= saved);
            if let Some((stamp, link, _)) = due {
                self.send_heartbeat_with(cx, link, HeartbeatKind::Pong, vec![self.answer(Some(stamp), None)]);
            }
        }
    }

    fn answer(&self, stored: Option<InSyncSetVersion>, candidate: Option<NodeId>) -> PingExtension<'static> {
        let backed = self.nodes.iter().filter(|(idx, _)| self.backs(*idx, candidate));
        PingExtension::Answer {
            stored,
            backs: backed.map(|(_, node)| (node.id, node.config_epoch)).collect(),
        }
    }

    /// Whether a node other than `candidate` may have replaced `master` after `epoch`.
    pub(super) fn is_superseded(&self, master: NodeIdx, epoch: Epoch, candidate: Option<NodeId>) -> bool {
        self.has_successor(master, epoch)
            || self.pledges_against(master, epoch).any(|pledge| Some(pledge.candidate) != candidate)
    }

    /// Whether the shard of `master` has another master, or an in-sync set, with an epoch greater than `epoch`.
    pub(crate) fn has_successor(&self, master: NodeIdx, epoch: Epoch) -> bool {
        let is_replaced = self.nodes.iter().any(|(idx, node)| {
            idx != master
                && node.config_epoch > epoch
                && node.shard == self.nodes[master].shard
                && node.is_voter()
        });
        let set = self.in_sync.sets.get(&self.nodes[master].shard);
        is_replaced || set.is_some_and(|set| set.stamp.epoch > epoch)
    }

    pub(crate) fn pledges_against(&self, master: NodeIdx, epoch: Epoch) -> impl Iterator<Item = &VotePledge> {
        let node = &self.nodes[master];
        let forbids = move |pledge: &&VotePledge| {
            pledge.shard == node.shard && pledge.epoch > epoch && pledge.candidate != node.id
        };
        self.obligations.pledges().iter().filter(forbids)
    }

    /// Whether node `idx` is a voter with no possible successor other than `candidate`.
    fn backs(&self, idx: NodeIdx, candidate: Option<NodeId>) -> bool {
        self.nodes[idx].is_voter() && !self.is_superseded(idx, self.nodes[idx].config_epoch, candidate)
    }

    pub(crate) fn has_synchronous_shard(&self) -> bool {
        self.in_sync.sets.values().any(|set| !set.members.is_empty())
    }

    /// Counts the nodes in `voters` that are recognized as current voters both by this node and by the other
    /// responders.
    pub(crate) fn count_backed(
        &self,
        voters: &[NodeIdx],
        answer: fn(&InSyncPeerState) -> &Option<RecognizedVoters>,
    ) -> usize {
        if !self.has_synchronous_shard() {
            return voters.len();
        }
        let backing = |idx: &NodeIdx| answer(&self.nodes[*idx].in_sync).as_ref();
        let epoch_of =
            |idx: &NodeIdx| backing(idx).map_or(self.nodes[*idx].config_epoch, |backing| backing.epoch);
        let is_mine = |idx: &&NodeIdx| {
            self.backs(**idx, Some(self.me().id)) && self.nodes[**idx].config_epoch <= epoch_of(idx)
        };
        let mine: Vec<&NodeIdx> = voters.iter().filter(is_mine).collect();
        let is_backed_by_all = |idx: &NodeIdx| {
            let is_it = |(id, epoch): &(NodeId, Epoch)| *id == self.nodes[*idx].id && *epoch <= epoch_of(idx);
            mine.iter().filter_map(|other| backing(other)).all(|backing| backing.masters.iter().any(is_it))
        };
        mine.iter().filter(|idx| is_backed_by_all(idx)).count()
    }

    /// Whether this candidate should withdraw because a shard with a smaller ID is also holding an election. A master
    /// that may be replaced does not count toward a quorum, so if most shards hold elections, none can finish until
    /// some candidates withdraw.
    pub(crate) fn yields_to_other_shard(&self) -> bool {
        self.obligations.pledges().iter().any(|pledge| pledge.shard < self.me().shard)
    }

    /// Returns whether `replica` is in the in-sync set, or `None` if the shard of `master` is asynchronous.
    pub(crate) fn membership(&self, master: NodeIdx, replica: NodeIdx) -> Option<bool> {
        let set = [master, replica].iter().find_map(|idx| self.in_sync.sets.get(&self.nodes[*idx].shard))?;
        (!set.members.is_empty()).then(|| set.members.contains(&self.nodes[replica].id))
    }

    /// Sends a candidate the sets and pledges that it will need as a voter. Requires: the vote is sent next.
    pub(crate) fn send_sets_to_candidate(&mut self, cx: &mut Cx<'_>, candidate: NodeIdx, master: NodeIdx) {
        let id = self.nodes[candidate].id;
        if !self.in_sync.sets.is_empty() {
            let sets = self.in_sync.sets.values().cloned().map(PingExtension::KnownSet);
            // If the candidate is a master running for re-election, omit the pledges for its own shard. They become
            // void if it wins, and would only obstruct it if it loses.
            let own_shard = (candidate == master).then_some(self.nodes[master].shard);
            let is_needed = |pledge: &&VotePledge| pledge.candidate != id && Some(pledge.shard) != own_shard;
            let pledges = self.obligations.pledges().iter().filter(is_needed);
            let all = sets
                .chain(pledges.copied().map(PingExtension::VotePledge))
                .chain([self.answer(None, Some(id))]);
            self.send_about_sets(cx, candidate, all.collect());
        }
    }

    /// Releases the pledge for a replica that is no longer a candidate, unless that replica may have won and since been
    /// replaced. Ignores messages sent before the vote, which have a smaller epoch than the pledge.
    pub(crate) fn end_pledge(&mut self, sender: NodeIdx, header: &MessageHeader<'_>) {
        let has_ended = self.obligations.end_pledges(|pledge| {
            let has_lost = header.config_epoch < pledge.epoch || self.nodes[sender].shard != pledge.shard;
            pledge.candidate == header.sender && pledge.epoch <= header.current_epoch && has_lost
        });
        self.todo.save |= has_ended && !self.in_sync.sets.is_empty();
    }

    /// Removes obsolete pledges, and the sets of shards that have no nodes left. The pledge for an election winner is
    /// kept until the shard has a set with the election's epoch, so that new voters still inherit the pledge.
    pub(super) fn prune_sets(&mut self) {
        let nodes = &self.nodes;
        self.in_sync.sets.retain(|shard, _| nodes.iter().any(|(_, node)| node.shard == *shard));
        let has_ended = self.obligations.end_pledges(|pledge| {
            let set = self.in_sync.sets.get(&pledge.shard);
            self.nodes.find(&pledge.candidate).is_none()
                || set.is_some_and(|set| set.stamp.epoch >= pledge.epoch)
        });
        self.todo.save |= has_ended && !self.in_sync.sets.is_empty();
    }

    /// Sends `to` the in-sync set of `master`'s shard, if there is one.
    pub(crate) fn send_set(&mut self, cx: &mut Cx<'_>, to: NodeIdx, master: NodeIdx) {
        if let Some(set) = self.in_sync.sets.get(&self.nodes[master].shard) {
            self.send_about_sets(cx, to, vec![PingExtension::KnownSet(set.clone())]);
        }
    }

    /// Returns the link for votes, vote requests, and the sets that must precede them.
    ///
    /// This is the link that most recently received a message from the node. The other link may be broken, which can go
    /// unnoticed for longer than the node timeout.
    pub(crate) fn election_link(&self, idx: NodeIdx) -> Option<LinkId> {
        let node = &self.nodes[idx];
        if self.in_sync.sets.is_empty() || !node.abilities.is_balas {
            return self.any_link(idx);
        }
        let heard_ms = |link: &LinkId| self.links.get(*link).map(|link| link.received_ms);
        node.inbound.into_iter().chain(self.link_to(idx)).max_by_key(heard_ms)
    }

    /// Sends a node a PONG with these extensions.
    fn send_about_sets(&mut self, cx: &mut Cx<'_>, to: NodeIdx, extensions: Vec<PingExtension<'static>>) {
        if let Some(link) = self.election_link(to).filter(|_| self.nodes[to].abilities.is_balas) {
            self.send_heartbeat_with(cx, link, HeartbeatKind::Pong, extensions);
        }
    }

    /// Sends a failed master's in-sync set to its replicas, which may not have received it from the master.
    pub(crate) fn send_set_to_replicas(&mut self, cx: &mut Cx<'_>, master: NodeIdx) {
        for replica in self.nodes[master].replicas.clone() {
            self.send_set(cx, replica, master);
        }
    }

    /// Sends this shard's in-sync set to the voters, which may have missed it. The message header also tells them
    /// whether this node is a candidate.
    pub(crate) fn send_set_to_voters(&mut self, cx: &mut Cx<'_>) {
        for idx in self.nodes.indices() {
            if self.nodes[idx].is_voter() {
                self.send_set(cx, idx, self.me);
            }
        }
    }
}
