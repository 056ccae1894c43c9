//! Automatic and manual recovery for a shard whose nodes were started from outdated files.

use super::node::NodeIdx;
use super::send::PongRecipients;
use super::{BusAction, BusStateMachine, CommandError, Cx, LogLevel, log, notice};
use crate::id::Epoch;
use crate::wire::MessageHeader;
use protocol::Slot;
use protocol::slot_set::{SlotBitmap, bitmap_slots};

/// The amount by which CLUSTER FAILOVER RECOVER raises the epoch. It is large, so that the new epoch exceeds those of
/// any elections known only to offline nodes, but far below the maximum step that peers accept.
const RECOVERY_EPOCHS: u64 = 1000;

impl BusStateMachine {
    /// If a known master reports itself as a replica, sends it an UPDATE with the epoch in which it was elected. The
    /// node may have restarted from a nodes.conf that predates its promotion. The UPDATE is harmless if the report was
    /// merely a delayed message.
    pub(super) fn remind_of_election(
        &mut self,
        cx: &mut Cx<'_>,
        sender: NodeIdx,
        header: &MessageHeader<'_>,
    ) {
        let node = &self.nodes[sender];
        if header.master.is_some()
            && node.is_voter()
            && node.abilities.is_balas
            && !self.config.speaks_like_redis
        {
            self.send_update(cx, sender, sender);
        }
    }

    /// Handles a report that this node owns `slots` in `epoch`.
    ///
    /// If this node is a replica and `epoch` is newer than both its own and its master's, its nodes.conf predates its
    /// promotion. It then acts as a master that restarted with old data, so that a replica with more data takes over.
    /// If it stayed a replica, it and its former master would replicate from each other.
    pub(super) fn resume_forgotten_role(&mut self, cx: &mut Cx<'_>, epoch: Epoch, slots: &SlotBitmap) {
        let is_older = |idx: NodeIdx| self.nodes[idx].config_epoch < epoch;
        let Some(master) = self.me().master.filter(|master| is_older(*master) && is_older(self.me)) else {
            return;
        };
        let is_mine = |slot: &Slot| self.slots.owner(*slot).is_none_or(is_older);
        let owned: Vec<Slot> = bitmap_slots(slots).filter(is_mine).collect();
        let was_of_shard = |slot: &Slot| self.slots.owner(*slot) == Some(master);
        if !owned.iter().any(was_of_shard) {
            return;
        }
        let text = format!(
            "This node has been a master since epoch {epoch}, but its nodes.conf is older than that. It \
             continues as a master, and compares its data with its replicas."
        );
        log(cx, LogLevel::Warning, text);
        self.reset_manual_failover(cx);
        self.election.forget();
        self.take_master_role();
        cx.out.push(BusAction::ResumeAsMaster);
        self.current_epoch = self.current_epoch.max(epoch);
        self.me_mut().config_epoch = epoch;
        // Do not vote in the forgotten epochs, because this node may already have voted in them.
        self.obligations.abstain_until(self.current_epoch);
        for slot in owned {
            self.unassign(slot);
            self.assign(slot, self.me);
        }
        self.state.restart_as_master();
        self.in_sync.distrust_files();
        self.todo.save_and_sync();
        self.broadcast_pong(cx, PongRecipients::Everybody);
    }

    /// CLUSTER FAILOVER RECOVER: makes this node its shard's master without an election, regardless of its role, and
    /// stops waiting for other nodes.
    pub fn recover(&mut self, cx: &mut Cx<'_>) -> Result<(), CommandError> {
        if self.is_duplicate {
            return Err(CommandError::DuplicateId);
        }
        let start = cx.out.len();
        notice(cx, "Taking over the shard (user request).".to_owned());
        self.reset_manual_failover(cx);
        self.election.forget();
        self.current_epoch = Epoch(self.max_epoch().0.saturating_add(RECOVERY_EPOCHS));
        self.me_mut().config_epoch = self.current_epoch;
        let lacks_master =
            self.me().is_replica() && self.me().master.is_none_or(|idx| !self.nodes[idx].is_master());
        self.replace_master(cx);
        if self.me().is_replica() {
            self.become_master(cx);
        }
        if self.me().slots.is_empty() {
            self.take_slots_of_shard(lacks_master);
        }
        self.take_back_from_successor();
        self.state.end_waits(cx.now_ms);
        self.in_sync.trust_dataset();
        self.continue_as_master(cx);
        self.finish_call(cx, start);
        Ok(())
    }

    /// Takes the slots of this shard's master. If there is none and `lacks_master` is set, takes all unowned slots.
    fn take_slots_of_shard(&mut self, lacks_master: bool) {
        match self.owner_in_shard() {
            Some(owner) => self.move_slots(owner, self.me),
            None if lacks_master => Slot::all().for_each(|slot| _ = self.assign(slot, self.me)),
            None => {}
        }
    }
}
