//! Synchronous shards: only a node that has all acknowledged writes can be elected. `docs/internals/sync-replication.md`
//! has the rules, and the argument for them.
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

use super::send::Audience;
use super::{Cx, LinkId, Machine};
use crate::id::{Epoch, NodeId, ShardId};
use crate::in_sync::{InSyncSet, Stamp};
use master::MasterState;
use member::Watch;
use sets::Backing;
use std::collections::BTreeMap;

/// Messages that arrive up to this time after the last echo or beat do not show that this node still receives any.
const LATE_MS: i64 = 200;

/// What a node knows about synchronous shards.
#[derive(Default)]
pub(crate) struct InSync {
    pub sets: BTreeMap<ShardId, InSyncSet>,
    /// The number of changes of `sets`, and how many of them are in nodes.conf.
    changes: u64,
    saved_changes: u64,
    /// The server has loaded its files.
    has_started: bool,
    /// This node has lost nothing that it has acknowledged, or has caught up since.
    is_intact: bool,
    /// The files are older than they say.
    is_rolled_back: bool,
    /// An intact member has accepted the data with which this master has restarted.
    pub is_confirmed: bool,
    /// Replicas that the last process was dropping. The voters may still take them for members.
    pub were_leaving: Vec<NodeId>,
    /// `None` unless this node is the master of a synchronous shard.
    as_master: Option<MasterState>,
    watch: Watch,
    rule: Option<CommitRule>,
    /// `None` for no limit.
    serves_until_ms: Option<i64>,
    logged_warning: Option<String>,
}

impl InSync {
    pub(super) fn distrust_files(&mut self) {
        (self.is_intact, self.is_rolled_back) = (false, true);
    }

    /// An operator accepts the loss of any writes that this node lacks.
    pub(super) fn trust_dataset(&mut self) {
        self.is_intact = true;
    }
}

/// What a node knows about the part of another one. Times are from the steady clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerState {
    /// The newest set of this master that it has saved.
    pub stored: Option<Stamp>,
    /// What came with its last confirmation, and with its last vote.
    store_backing: Option<Backing>,
    pub vote_backing: Option<Backing>,
    /// The epoch of the overdue pledge against this master in its last heartbeat. 0 for none.
    pub overdue_epoch: Epoch,
    /// The last proposal to it, and when it was sent.
    proposed: Option<(Stamp, i64)>,
    /// Its proposal, which is answered on the link when so many changes are saved.
    unanswered: Option<(Stamp, LinkId, u64)>,
    /// Its last echo to this master.
    echo: Option<master::Echo>,
    /// Until when it lets this master serve.
    lease_until_ms: Option<i64>,
    /// When the lease has last grown, even if too late to be of use.
    echoed_ms: i64,
    /// The lease has grown since the last round.
    has_answered: bool,
    beat_sent_ms: Option<i64>,
    /// Until when it may serve as a master with the lease of this node.
    pub promised_until_ms: Option<i64>,
}

impl Machine {
    /// Returns the number of changes that [`Machine::nodes_conf`] contains, for [`Event::Saved`](super::Event::Saved).
    pub fn set_changes(&self) -> u64 {
        self.in_sync.changes
    }

    /// Returns the number in the last [`Event::Saved`](super::Event::Saved).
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

    /// Lets a master that has a new epoch have its set stored again.
    pub(crate) fn propose_set_again(&mut self) {
        if let Some(master) = &mut self.in_sync.as_master {
            (master.has_changed, master.stored) = (true, None);
        }
    }

    /// Whether the dataset has all writes that this node has acknowledged in its synchronous shard.
    pub fn is_intact(&self) -> bool {
        self.in_sync.is_intact && self.is_synchronous()
    }

    /// Returns the set of this node's shard, if that is synchronous.
    fn my_set(&self) -> Option<&InSyncSet> {
        self.in_sync.sets.get(&self.me().shard).filter(|set| !set.members.is_empty())
    }

    /// Whether a quorum of the voters, which can include this node, has sent it something after this Unix time.
    pub(crate) fn hears_voters_after(&self, since_ms: i64) -> bool {
        let voters = self.nodes.iter().filter(|(_, node)| node.is_voter());
        voters.filter(|(idx, node)| *idx == self.me || node.data_received_ms > since_ms).count()
            >= self.quorum()
    }

    /// Takes over what the server knows about its dataset.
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

    /// Does what follows from the last event. Called at the end of each call.
    pub(crate) fn advance_in_sync(&mut self, cx: &mut Cx<'_>) {
        if self.me().is_master() {
            return self.advance_as_master(cx);
        }
        // The rule stays until the server has changed its role, too.
        if self.in_sync.as_master.take().is_some() {
            self.in_sync.serves_until_ms = Some(i64::MIN);
            self.broadcast_pong(cx, Audience::Everybody);
        }
        self.begin_watch(cx);
    }

    /// Forgets everything about other nodes, for CLUSTER RESET.
    pub(crate) fn reset_in_sync(&mut self) {
        let InSync { changes, saved_changes, has_started, .. } = self.in_sync;
        self.in_sync = InSync { changes, saved_changes, has_started, ..InSync::default() };
        self.obligations.end_pledges(|_| true);
    }
}
