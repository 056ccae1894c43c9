//! The ownership transfer in an atomic slot migration. The server moves the keys separately.
//! `docs/internals/slot-migration.md` explains why the protocol is safe.
//!
//! ```text
//!  replicas          source                           target             replicas
//!     │◀─ Offered ─────│ holds the slots                 │                   │
//!     │                │ ╌╌╌ last writes, grant ╌╌╌╌╌╌╌▶ │──── Prepared ────▶│
//!     │                │◀────────── Prepared ────────────│                   │
//!     │                │─────────── Released ───────────▶│ takes a new epoch │
//!     │◀─ Left ────────│◀────────── Taken ───────────────│──── Taken ───────▶│
//!     │                │─────────── Left ───────────────▶│ outbids the source│
//! ```
//!
//! The capitalized labels are migration stages. The source *holds* the slots by pausing their commands, and its *grant*
//! message tells the target that no more writes follow. The target *outbids* the source by taking a greater epoch.
//!
//! **Invariant:** the target takes slots only after the source has released them, and the source serves them again only
//! after the target has refused them. Before either side commits, it records its intent on its replicas and in
//! nodes.conf.
//!
//! The source keeps claiming the slots until it receives `Taken`, and its epoch can grow meanwhile. Epochs therefore do
//! not decide ownership between the two sides, and the migration ends only when the target's epoch exceeds the epochs
//! of all those claims.

mod commands;
mod peer;
mod shard;

use super::node::NodeIdx;
use super::{BusStateMachine, Cx, LogLevel, log, notice};
use crate::id::{MigrationId, NodeId};
use crate::transfer::{SlotTransfer, TransferStage};
use protocol::Slot;
use protocol::slot_set::SlotSet;

/// The migrations of this node's shard.
#[derive(Default)]
pub(crate) struct TransferTable {
    entries: Vec<TransferEntry>,
    /// The slots whose keys were deleted after a migration. Older data files may still contain those keys.
    pub discarded: SlotSet,
    /// A change has not been sent to the replicas yet.
    has_changed: bool,
}

/// A migration, plus state that is neither saved nor replicated. Times are monotonic.
struct TransferEntry {
    transfer: SlotTransfer,
    since_ms: i64,
    /// The replicas that have confirmed the stage.
    confirmed: Vec<NodeId>,
    /// Every replica that could be elected knows the current stage.
    is_known: bool,
    /// On the target: the source has responded to the current stage, so this node must now claim the slots with a new
    /// epoch.
    is_answered: bool,
    /// The source has stopped claiming the slots. From then on, epochs decide ownership as usual.
    has_source_left: bool,
    /// Commands for the slots are paused.
    is_held: bool,
    /// When the migration's connection to the peer closed.
    disconnected_ms: Option<i64>,
    /// When the current stage was last sent to the peer.
    told_ms: Option<i64>,
}

impl TransferEntry {
    fn new(transfer: SlotTransfer, since_ms: i64) -> TransferEntry {
        TransferEntry {
            transfer,
            since_ms,
            confirmed: Vec::new(),
            is_known: false,
            is_answered: false,
            has_source_left: false,
            is_held: false,
            disconnected_ms: None,
            told_ms: None,
        }
    }
}

impl TransferTable {
    pub(super) fn iter(&self) -> impl Iterator<Item = &SlotTransfer> {
        self.entries.iter().map(|entry| &entry.transfer)
    }

    fn position(&self, name: &MigrationId) -> Option<usize> {
        self.iter().position(|transfer| transfer.name == *name)
    }

    /// Returns the migration that includes `slot`.
    pub(super) fn of_slot(&self, slot: Slot) -> Option<&SlotTransfer> {
        self.iter().find(|transfer| transfer.slots.contains(slot))
    }

    /// Whether the target of a migration may take this slot.
    pub(super) fn has_offered(&self, slot: Slot) -> bool {
        self.of_slot(slot).is_some_and(|transfer| {
            matches!(transfer.stage, TransferStage::Offered | TransferStage::Released)
        })
    }

    /// Whether this shard may have taken this slot in a migration that has not ended.
    pub(super) fn may_have_taken(&self, slot: Slot) -> bool {
        self.of_slot(slot)
            .is_some_and(|transfer| matches!(transfer.stage, TransferStage::Prepared | TransferStage::Taken))
    }

    pub(super) fn has_prepared(&self) -> bool {
        self.iter().any(|transfer| matches!(transfer.stage, TransferStage::Prepared | TransferStage::Taken))
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }
}

impl BusStateMachine {
    /// Returns the migrations of this node's shard that have not ended.
    pub fn transfers(&self) -> impl Iterator<Item = &SlotTransfer> {
        self.transfers.iter()
    }

    /// Returns a migration's stage, and whether every electable replica has confirmed it. `Taken` counts as confirmed
    /// only once the source has acknowledged it too.
    pub fn stage_of(&self, name: &MigrationId) -> Option<(TransferStage, bool)> {
        let entry = &self.transfers.entries[self.transfers.position(name)?];
        Some((entry.transfer.stage, entry.is_known && !self.awaits_source(entry) && !self.may_be_outranked()))
    }

    /// Whether this shard may have taken `slot` from the shard of node `idx`, which has not reported `Left` yet.
    pub(super) fn is_taken_from(&self, slot: Slot, idx: NodeIdx) -> bool {
        let is_open = |entry: &&TransferEntry| entry.transfer.slots.contains(slot) && !entry.has_source_left;
        let source = self
            .transfers
            .entries
            .iter()
            .find(is_open)
            .and_then(|entry| self.nodes.find(&entry.transfer.peer));
        source.is_some_and(|source| self.nodes[source].shard == self.nodes[idx].shard)
            && self.transfers.may_have_taken(slot)
    }

    /// Whether a replica may have data that this master lost in a restart. Migrations must wait in that case: they add
    /// and delete keys, and after such writes the replica's data would no longer appear newer than this master's.
    fn may_be_outranked(&self) -> bool {
        self.me().is_master() && (self.is_in_doubt() || self.state.is_restarted_master)
    }

    /// Whether the source may still claim the slots that this shard has taken.
    fn awaits_source(&self, entry: &TransferEntry) -> bool {
        entry.transfer.stage == TransferStage::Taken
            && !entry.has_source_left
            && !entry.transfer.has_stock_peer
            && self.peer_of(&entry.transfer).is_some_and(|peer| self.nodes[peer].shard != self.me().shard)
    }

    /// Whether the shard of node `id` owns all of `slots`.
    pub fn shard_owns(&self, id: &NodeId, slots: &SlotSet) -> bool {
        self.nodes.find(id).is_some_and(|idx| slots.iter().all(|slot| self.is_in_shard_of(slot, idx)))
    }

    /// Returns the slots that other masters own, but in which this node may still have stale keys. Such keys are left
    /// over from a migration, or from when this node owned the slots.
    pub fn discarded_slots(&self) -> impl Iterator<Item = Slot> {
        self.transfers.discarded.iter().filter(|slot| {
            self.slots.owner(*slot).is_some_and(|owner| owner != self.me)
                && !self.slots.importing.contains_key(slot)
                && self.transfers.of_slot(*slot).is_none()
        })
    }

    /// Returns the slots whose keys clients must not see.
    pub(super) fn hidden_slots(&self) -> SlotSet {
        let slots = self.transfers().flat_map(|transfer| transfer.slots.iter());
        slots.filter(|slot| self.slots.owner(*slot) != self.my_shard_master()).collect()
    }

    /// Returns the slots whose commands this master has paused for a migration. `has_failed` selects between the
    /// migrations whose target is flagged FAIL (true) and all other migrations (false).
    pub(super) fn held_slots(&self, has_failed: bool) -> SlotSet {
        let is_selected = |entry: &&TransferEntry| {
            entry.is_held
                && self.peer_of(&entry.transfer).is_some_and(|idx| self.nodes[idx].is_failed()) == has_failed
        };
        let slots =
            self.transfers.entries.iter().filter(is_selected).flat_map(|entry| entry.transfer.slots.iter());
        slots.filter(|slot| self.slots.owner(*slot) == Some(self.me)).collect()
    }

    fn is_in_shard_of(&self, slot: Slot, idx: NodeIdx) -> bool {
        self.slots.owner(slot).is_some_and(|owner| self.nodes[owner].shard == self.nodes[idx].shard)
    }

    /// Returns the current master of the peer's shard.
    fn peer_of(&self, transfer: &SlotTransfer) -> Option<NodeIdx> {
        self.nodes.find(&transfer.peer).map(|idx| self.successor(idx))
    }

    /// Whether this node is certain to be its shard's only master, so that it may make decisions for the shard.
    fn speaks_for_shard(&self, cx: &Cx<'_>) -> bool {
        self.me().is_master()
            && !self.replication.is_starting
            && !self.is_in_doubt()
            && !self.is_in_manual_failover()
            && cx.steady_ms < self.serves_until_ms()
            && (!self.needs_lease() || cx.steady_ms < self.writes_until_ms)
            && self.count_masters().1 >= self.quorum()
    }

    fn set_stage(&mut self, cx: &mut Cx<'_>, at: usize, stage: TransferStage) {
        self.transfers.entries[at].transfer.advance_to(stage);
        self.begin_stage(cx, at);
    }

    /// Saves a migration's new stage, and schedules its announcement to the replicas.
    fn begin_stage(&mut self, cx: &mut Cx<'_>, at: usize) {
        let entry = &mut self.transfers.entries[at];
        let stage = entry.transfer.stage;
        log(cx, LogLevel::Debug, format!("Migration {} is at the stage {stage:?}", entry.transfer.name));
        entry.since_ms = cx.steady_ms;
        entry.told_ms = None;
        entry.confirmed = Vec::new();
        entry.is_known = false;
        entry.is_answered = false;
        entry.has_source_left = false;
        if matches!(stage, TransferStage::Left | TransferStage::Abandoned) {
            self.transfers.discarded.extend(entry.transfer.slots.iter());
        }
        self.transfers.has_changed = true;
        self.todo.routing = true;
        self.todo.save = true;
        // Use fsync for the stages that must survive a crash.
        self.todo.fsync |= matches!(
            stage,
            TransferStage::Offered
                | TransferStage::Left
                | TransferStage::Withdrawn
                | TransferStage::Prepared
                | TransferStage::Taken
        );
    }

    /// Advances all migrations. Runs at the end of every call into the state machine.
    pub(super) fn advance_transfers(&mut self, cx: &mut Cx<'_>) {
        if self.me().is_replica() {
            return;
        }
        for at in 0..self.transfers.entries.len() {
            if self.todo.routing {
                self.follow_owners(cx, at);
            }
            self.check_known(cx, at);
            self.advance_with_peer(cx, at);
            // Check again, because the stage may have advanced.
            self.check_known(cx, at);
        }
        if std::mem::take(&mut self.transfers.has_changed) {
            self.announce_open_slots(cx);
        }
    }

    /// Asserts the invariants of a master's migrations. Runs after each call into the state machine.
    pub(super) fn assert_transfers(&self) {
        use TransferStage::*;
        for (at, entry) in self.transfers.entries.iter().enumerate().filter(|_| self.me().is_master()) {
            let transfer = &entry.transfer;
            let stage = transfer.stage;
            let is_apart = |other: &SlotTransfer| {
                other.name != transfer.name && other.slots.count_common(&transfer.slots) == 0
            };
            debug_assert!(self.transfers().take(at).all(is_apart), "{transfer} overlaps another migration");
            let mine = transfer.slots.count_common(&self.me().slots);
            match stage {
                Exporting | Offered => debug_assert_eq!(mine, transfer.slots.len(), "{transfer} lacks slots"),
                Released => debug_assert!(entry.is_held, "the slots of {transfer} are served"),
                _ => {}
            }
            debug_assert!(
                !entry.is_held || stage.is_source_side() && stage != Exporting,
                "{transfer} is held"
            );
            debug_assert!(!entry.is_answered || matches!(stage, Prepared | Taken), "{transfer} would claim");
            debug_assert!(!entry.has_source_left || stage == Taken, "the source has left {transfer}");
        }
    }

    /// Updates the peer after a failover, and ends a migration whose slots have moved or whose peer was forgotten.
    fn follow_owners(&mut self, cx: &mut Cx<'_>, at: usize) {
        let transfer = &self.transfers.entries[at].transfer;
        let peer = self.peer_of(transfer).filter(|peer| *peer != self.me);
        let count =
            |is_owner: &dyn Fn(Slot) -> bool| transfer.slots.iter().filter(|slot| is_owner(*slot)).count();
        let mine = count(&|slot| self.slots.owner(slot) == Some(self.me));
        let theirs = peer.map_or(0, |peer| count(&|slot| self.is_in_shard_of(slot, peer)));
        let all = transfer.slots.len();
        let is_gone = peer.is_none();
        let next = match transfer.stage {
            TransferStage::Offered if mine < all => Some(TransferStage::Left),
            TransferStage::Released if mine == 0 || theirs > 0 => Some(TransferStage::Left),
            TransferStage::Exporting if mine < all => Some(TransferStage::Withdrawn),
            TransferStage::Exporting | TransferStage::Offered | TransferStage::Released if is_gone => {
                Some(TransferStage::Withdrawn)
            }
            TransferStage::Prepared if mine == all => Some(TransferStage::Taken),
            TransferStage::Importing | TransferStage::Prepared if is_gone => Some(TransferStage::Abandoned),
            TransferStage::Importing if theirs < all => Some(TransferStage::Abandoned),
            _ => None,
        };
        if let Some(peer) = peer {
            self.transfers.entries[at].transfer.peer = self.nodes[peer].id;
        }
        if let Some(stage) = next {
            self.set_stage(cx, at, stage);
        }
    }

    /// Takes ownership of the slots in the import at index `at`.
    fn take_slots(&mut self, cx: &mut Cx<'_>, at: usize) {
        let SlotTransfer { name, slots, .. } = self.transfers.entries[at].transfer.clone();
        for slot in slots.iter() {
            self.unassign(slot);
            self.assign(slot, self.me);
        }
        self.set_stage(cx, at, TransferStage::Taken);
        self.claim(cx, at);
        notice(
            cx,
            format!("Took over the slots of migration {name}, with configEpoch {}", self.current_epoch),
        );
    }

    /// Takes a new epoch, and announces to all nodes that this node owns a migration's slots.
    fn claim(&mut self, cx: &mut Cx<'_>, at: usize) {
        let SlotTransfer { has_stock_peer, slots, .. } = self.transfers.entries[at].transfer.clone();
        if has_stock_peer {
            // Redis and Valkey do not report when they stop claiming the slots, so protect the slots from stale claims
            // for a fixed time.
            for slot in slots.iter() {
                self.defend(cx, slot);
            }
        }
        self.current_epoch = self.max_epoch().next();
        self.me_mut().config_epoch = self.current_epoch;
        self.todo.save_and_sync();
        self.todo.save_and_update();
        self.broadcast_pong(cx, super::send::PongRecipients::Everybody);
        // To accept writes, a master needs leases: promises from the other masters not to vote for its replicas.
        // Request them now, because this node has none yet if these are its first slots.
        self.renew_lease(cx);
    }
}
