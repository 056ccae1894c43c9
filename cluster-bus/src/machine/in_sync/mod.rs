//! Synchronous shards: only a node that has all acknowledged writes can be elected. `docs/internals/sync-replication.md`
//! explains the rules and why they are safe.
//!
//! The nodes that may be elected are the *members* of the shard's *in-sync set*, which the *voters* (masters with
//! slots) store. A node is *intact* if it has lost no acknowledged write. A *pledge* is a voter's record of a vote that
//! may have elected a new master.
//!
//! Members and their master exchange *echo* and *beat* messages. Each echo extends the master's *lease*, the period in
//! which that member will not run for election.
//!
//! ```text
//!  member                     master                         voters
//!     │──── echo ───────────────▶│──── proposal: a new set ────▶│ saves it, unless it has pledged a vote
//!     │◀─── beat ────────────────│◀─── answer ──────────────────│
//!     │ no beats: ───────────────────── vote request ──────────▶│ votes only for a member of its newest set
//! ```

mod invariants;
mod master;
mod member;
mod sets;
mod view;

pub use master::CommitRule;
pub(crate) use member::SILENCE_MS;
pub use view::{InSyncStatus, InSyncView};

use super::send::PongRecipients;
use super::{BusStateMachine, Cx, LinkId};
use crate::id::{Epoch, NodeId, ShardId};
use crate::in_sync::{InSyncSet, InSyncSetVersion};
use master::InSyncMasterState;
use member::MasterMonitor;
use sets::RecognizedVoters;
use std::collections::BTreeMap;

/// The allowance for messages in flight. A message that arrives within this time of the last echo or beat does not
/// prove that this node can still receive.
const LATE_MS: i64 = 200;

/// A node's state for synchronous replication.
#[derive(Default)]
pub(crate) struct InSyncState {
    pub sets: BTreeMap<ShardId, InSyncSet>,
    /// The number of changes to `sets`. `saved_changes` counts those that are saved in nodes.conf.
    changes: u64,
    saved_changes: u64,
    /// The server has loaded its files.
    has_started: bool,
    /// This node has lost no acknowledged writes, or has since caught up.
    is_intact: bool,
    /// The data files were rolled back to an older copy, so they may lack writes even if they are marked as complete.
    is_rolled_back: bool,
    /// This master has restarted, and an intact member has agreed to continue replicating from its data.
    pub is_confirmed: bool,
    /// Replicas that this node was removing from the in-sync set before it restarted. The voters may still consider
    /// them members.
    pub were_leaving: Vec<NodeId>,
    /// `None` unless this node is the master of a synchronous shard.
    as_master: Option<InSyncMasterState>,
    watch: MasterMonitor,
    rule: Option<CommitRule>,
    /// The earliest expiry among the leases that the members have granted this master. `None` if no lease is needed.
    serves_until_ms: Option<i64>,
    logged_warning: Option<String>,
}

impl InSyncState {
    pub(super) fn distrust_files(&mut self) {
        self.is_intact = false;
        self.is_rolled_back = true;
    }

    /// Marks the dataset as intact, because an operator has accepted the loss of any missing writes.
    pub(super) fn trust_dataset(&mut self) {
        self.is_intact = true;
    }
}

/// The synchronous replication state kept for each peer. Times are monotonic.
#[derive(Clone, Debug, Default)]
pub(crate) struct InSyncPeerState {
    /// The epoch and version of this master's newest set that the peer has saved.
    pub stored: Option<InSyncSetVersion>,
    /// The masters that the peer recognized as voters when it last confirmed an in-sync set. `vote_backing` is the same
    /// for its last vote.
    store_backing: Option<RecognizedVoters>,
    pub vote_backing: Option<RecognizedVoters>,
    /// The epoch of the peer's overdue pledge against this master, according to the peer's last heartbeat, or 0 if
    /// there is none. A pledge is overdue if its candidate should have won by now.
    pub overdue_epoch: Epoch,
    /// The last proposal sent to the peer.
    proposed: Option<master::ProposalSent>,
    /// The peer's pending proposal: its stamp, the link to reply on, and the `saved_changes` value to wait for.
    unanswered: Option<(InSyncSetVersion, LinkId, u64)>,
    /// The peer's last echo to this master.
    echo: Option<master::ReplicaEchoStatus>,
    /// When the lease that the peer granted this master expires.
    lease_until_ms: Option<i64>,
    /// When the lease was last extended, even if the echo came too late to be useful.
    echoed_ms: i64,
    /// Whether the lease has been extended since the last call to `review_replicas`.
    has_answered: bool,
    beat_sent_ms: Option<i64>,
    /// When the lease that this node granted the peer expires.
    pub promised_until_ms: Option<i64>,
}

impl BusStateMachine {
    /// Returns the number of in-sync set changes that [`BusStateMachine::nodes_conf`] includes, for
    /// [`BusEvent::Saved`](super::BusEvent::Saved).
    pub fn set_changes(&self) -> u64 {
        self.in_sync.changes
    }

    /// Returns the change count from the last [`BusEvent::Saved`](super::BusEvent::Saved).
    pub fn saved_set_changes(&self) -> u64 {
        self.in_sync.saved_changes
    }

    /// Whether the shard of this node is synchronous.
    pub fn is_synchronous(&self) -> bool {
        self.in_sync.as_master.is_some() || self.my_set().is_some()
    }

    pub(crate) fn is_synchronous_master(&self) -> bool {
        self.in_sync.as_master.is_some()
    }

    /// Makes this master propose its set again, after its epoch has changed.
    pub(crate) fn propose_set_again(&mut self) {
        if let Some(master) = &mut self.in_sync.as_master {
            master.has_changed = true;
            master.stored = None;
        }
    }

    /// Whether the dataset has all writes that this node has acknowledged in its synchronous shard.
    pub fn is_intact(&self) -> bool {
        self.in_sync.is_intact && self.is_synchronous()
    }

    /// Returns the in-sync set of this node's shard, or `None` if the shard is asynchronous.
    fn my_set(&self) -> Option<&InSyncSet> {
        self.in_sync.sets.get(&self.me().shard).filter(|set| !set.members.is_empty())
    }

    /// Whether this node has heard from a quorum of the voters since the Unix time `since_ms`. It counts itself if it
    /// is a voter.
    pub(crate) fn hears_voters_after(&self, since_ms: i64) -> bool {
        let voters = self.nodes.iter().filter(|(_, node)| node.is_voter());
        voters.filter(|(idx, node)| *idx == self.me || node.data_received_ms > since_ms).count()
            >= self.quorum()
    }

    /// Updates whether this node is intact, based on the server's latest replication state.
    pub(crate) fn note_dataset(&mut self) {
        if !self.replication.is_starting && !std::mem::replace(&mut self.in_sync.has_started, true) {
            self.in_sync.is_intact |= self.replication.has_intact_files && !self.in_sync.is_rolled_back;
        }
        self.check_caught_up();
    }

    pub(crate) fn sets_saved(&mut self, cx: &mut Cx<'_>, changes: u64) {
        self.in_sync.saved_changes = self.in_sync.saved_changes.max(changes);
        self.answer_proposals(cx);
    }

    pub(crate) fn tick_in_sync(&mut self, cx: &mut Cx<'_>) {
        self.prune_sets();
        self.watch_master(cx);
        self.log_in_sync_warning(cx);
    }

    /// Advances the synchronous replication state. Runs at the end of every call into the state machine.
    pub(crate) fn advance_in_sync(&mut self, cx: &mut Cx<'_>) {
        if self.me().is_master() {
            return self.advance_as_master(cx);
        }
        // If this node was just demoted, stop serving, but keep `rule`: replies must still wait for replicas until the
        // server has also switched roles.
        if self.in_sync.as_master.take().is_some() {
            self.in_sync.serves_until_ms = Some(i64::MIN);
            self.broadcast_pong(cx, PongRecipients::Everybody);
        }
        self.begin_watch(cx);
    }

    /// Forgets everything about other nodes, for CLUSTER RESET.
    pub(crate) fn reset_in_sync(&mut self) {
        let InSyncState { changes, saved_changes, has_started, .. } = self.in_sync;
        self.in_sync = InSyncState { changes, saved_changes, has_started, ..InSyncState::default() };
        self.obligations.end_pledges(|_| true);
    }
}
