//! Decides when a master deletes the keys in slots that it has lost.
//!
//! A replaced master learns of the failover one slot claim at a time. If its successor has since migrated some slots
//! away, no single claim covers all of the old master's slots, so it briefly believes that it is still a master. It
//! must not delete keys in that state: it is about to become a replica, and needs all its keys in case it is elected
//! again.
//!
//! **Invariant:** a master that may have been replaced deletes no keys until the other masters have confirmed its role.

use super::node::NodeIdx;
use super::send::PongRecipients;
use super::{BusAction, BusStateMachine, Cx};
use protocol::Slot;
use protocol::slot_set::SlotSet;

/// How long a master waits for further slot claims before deleting the keys. The wait is skipped if a quorum confirms
/// its role by granting new leases (promises not to replace it), which Redis masters never do.
const CLAIMS_MS: i64 = 2000;
/// How long a master waits before it tries again to preserve and delete keys.
const RETRY_MS: i64 = 5000;

/// The slots that this master has lost, and whose keys it still has.
#[derive(Default)]
pub(super) struct LostSlots {
    pub slots: SlotSet,
    /// Slots that [unexpectedly contain keys](super::foreign_keys), and whose owners have not yet confirmed ownership.
    pub unconfirmed: SlotSet,
    /// When a slot was most recently lost, in monotonic time.
    since_ms: i64,
    /// When, after that loss, a quorum began recognizing this node as a master.
    supported_ms: Option<i64>,
    /// When a failed deletion may be retried, in monotonic time.
    retry_ms: Option<i64>,
}

impl LostSlots {
    /// Postpones all deletions until a quorum has confirmed this master's role again.
    pub(super) fn restart_wait(&mut self, steady_ms: i64) {
        self.since_ms = steady_ms;
        self.supported_ms = None;
    }
}

impl BusStateMachine {
    /// Deletes the keys in slots that `claimer` has taken from this master. The deletion is deferred if this master may
    /// have been replaced.
    pub(super) fn give_up_keys(&mut self, cx: &mut Cx<'_>, claimer: NodeIdx, slots: Vec<Slot>) {
        let may_be_replaced = self.nodes[claimer].shard == self.me().shard
            || self.state.is_restarted_master
            || self.needs_lease() && self.writes_until_ms <= cx.steady_ms
            || !self.lost.slots.is_empty();
        if !may_be_replaced {
            return cx.out.push(BusAction::DeleteSlotKeys { slots, was_postponed: false });
        }
        self.lost.slots.extend(slots);
        self.lost.restart_wait(cx.steady_ms);
        // Announce the remaining slots. Any node that knows of a newer owner responds with an UPDATE.
        self.broadcast_pong(cx, PongRecipients::Everybody);
    }

    /// Requests a deletion again later, because the server could not preserve the keys. A slot that has been opened in
    /// the meantime keeps its keys.
    pub fn retry_deletion(&mut self, cx: &Cx<'_>, slots: &[Slot]) {
        let closed = Vec::from_iter(slots.iter().copied().filter(|slot| self.expects_no_keys(*slot)));
        self.lost.slots.extend(closed);
        self.lost.retry_ms = Some(cx.steady_ms + RETRY_MS);
    }

    /// Reclaims slots lost to another node of this shard, if this node still has their keys.
    pub(super) fn take_back_from_successor(&mut self) {
        for slot in self.lost.slots.clone().iter() {
            if self.slots.owner(slot).is_some_and(|owner| self.nodes[owner].shard == self.me().shard) {
                self.unassign(slot);
                self.assign(slot, self.me);
            }
        }
    }

    /// Runs the deferred deletions that are due. This happens at the end of every call into the state machine, so a
    /// slot's old keys are deleted before an import can add new ones.
    pub(super) fn advance_lost_slots(&mut self, cx: &mut Cx<'_>) {
        if self.lost.slots.is_empty() {
            return;
        }
        let lost = std::mem::take(&mut self.lost.slots);
        let master = self.my_shard_master();
        // Skip slots that are being imported atomically, because the import deletes their old keys.
        let is_foreign = |slot: &Slot| {
            self.slots.owner(*slot) != master
                && self.transfers.of_slot(*slot).is_none_or(|transfer| transfer.stage.is_source_side())
        };
        let foreign = Vec::from_iter(lost.iter().filter(is_foreign));
        if self.me().is_replica() {
            // A replica keeps these keys until a sync removes them. Remember the slots, so that the keys are still
            // deleted if this node is promoted first.
            return self.transfers.discarded.extend(foreign.into_iter().filter(|_| self.follows_successor));
        }
        let is_confirmed =
            self.has_kept_role(cx) && self.lost.retry_ms.is_none_or(|at_ms| at_ms <= cx.steady_ms);
        let is_due = |slot: &Slot| is_confirmed || self.slots.importing.contains_key(slot);
        let (due, kept): (Vec<Slot>, Vec<Slot>) = foreign.into_iter().partition(is_due);
        self.lost.slots.extend(kept);
        if !due.is_empty() {
            cx.out.push(BusAction::DeleteSlotKeys { slots: due, was_postponed: true });
        }
    }

    /// Whether a quorum has recognized this node as a master since it last lost a slot.
    fn has_kept_role(&mut self, cx: &Cx<'_>) -> bool {
        let lost_ms = self.lost.since_ms;
        let is_supported =
            self.hears_voters_after(cx.now_ms - (cx.steady_ms - lost_ms)) && self.is_supported_after(lost_ms);
        self.lost.supported_ms = self.lost.supported_ms.or(Some(cx.steady_ms)).filter(|_| is_supported);
        self.has_grants_after(lost_ms, |_| false)
            || self.lost.supported_ms.is_some_and(|at_ms| cx.steady_ms - at_ms >= CLAIMS_MS)
    }
}
