//! The CLUSTER subcommands that change the cluster.

use super::node::NodeIdx;
use super::send::PongRecipients;
use super::slot_table::ImportProtection;
use super::{BumpEpochOutcome, BusAction, BusStateMachine, CommandError, Cx, notice};
use crate::flags::NodeFlags;
use crate::id::{Epoch, NodeAddress, NodeId, NodeIp, ShardId};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use std::net::IpAddr;

/// How long a newly imported slot is protected, in node timeouts. The former owner may keep claiming the slot, even
/// with a greater epoch, until it learns that the migration has ended. During this time, this node responds by [bumping
/// its own epoch](BusStateMachine::reclaim_imported_slots) instead of giving up the slot.
const IMPORT_PROTECTION_TIMEOUTS: i64 = 2;
/// The maximum number of times that this node reclaims an imported slot.
const IMPORT_RECLAIMS: u8 = 16;

impl BusStateMachine {
    /// CLUSTER MEET. `ip` must be numeric. Has no effect if a handshake with that address is already in progress.
    pub fn meet(&mut self, cx: &mut Cx<'_>, ip: &str, port: i64, bus_port: i64) -> Result<(), CommandError> {
        let invalid = || CommandError::InvalidAddress { ip: ip.to_owned(), port };
        let parsed: IpAddr = ip.parse().map_err(|_| invalid())?;
        let port = u16::try_from(port).ok().filter(|p| *p > 0).ok_or_else(invalid)?;
        let bus_port = u16::try_from(bus_port).ok().filter(|p| *p > 0).ok_or_else(invalid)?;
        let (tcp_port, tls_port) = self.ports_from_wire(port, 0);
        let start = cx.out.len();
        let address = NodeAddress { ip: NodeIp::from(parsed), tcp_port, tls_port, bus_port };
        self.start_handshake(cx, address, NodeFlags::MEET);
        self.finish_call(cx, start);
        Ok(())
    }

    /// CLUSTER FORGET. Also succeeds if the node was forgotten recently.
    pub fn forget(&mut self, cx: &mut Cx<'_>, id: &[u8]) -> Result<(), CommandError> {
        let Some(idx) = self.lookup(id) else {
            let blacklisted = NodeId::parse(id).is_some_and(|id| self.is_blacklisted(&id, cx.now_ms));
            return if blacklisted { Ok(()) } else { Err(CommandError::UnknownNode { id: lossy(id) }) };
        };
        if idx == self.me {
            return Err(CommandError::ForgetMyself);
        }
        if self.me().is_replica() && self.me().master == Some(idx) {
            return Err(CommandError::ForgetMyMaster);
        }
        let start = cx.out.len();
        self.blacklist.insert(self.nodes[idx].id, cx.now_ms + self.config.blacklist_ttl_ms);
        self.delete_node(cx, idx);
        self.todo.save_and_update();
        self.finish_call(cx, start);
        Ok(())
    }

    /// Forgets a node because CLUSTER FORGET was called on another node.
    pub(super) fn process_forgotten(&mut self, cx: &mut Cx<'_>, sender: NodeIdx, id: &NodeId, ttl_s: u64) {
        let Some(idx) = self.nodes.find(id) else { return };
        let mine = idx == self.me || (self.me().is_replica() && self.me().master == Some(idx));
        // Never delete the sender, because its message is still being processed.
        if mine || idx == sender {
            return;
        }
        let ttl_ms = i64::from(u32::try_from(ttl_s).unwrap_or(u32::MAX)) * 1000;
        self.blacklist.insert(*id, cx.now_ms + ttl_ms);
        self.delete_node(cx, idx);
        self.todo.save_and_update();
    }

    pub(super) fn is_blacklisted(&self, id: &NodeId, now_ms: i64) -> bool {
        self.blacklist.get(id).is_some_and(|until_ms| *until_ms >= now_ms)
    }

    /// CLUSTER REPLICATE. `db_is_empty` matters only if this node is a master.
    pub fn replicate(&mut self, cx: &mut Cx<'_>, id: &[u8], db_is_empty: bool) -> Result<(), CommandError> {
        let idx = self.lookup(id).ok_or_else(|| CommandError::UnknownNode { id: lossy(id) })?;
        if idx == self.me {
            return Err(CommandError::ReplicateMyself);
        }
        if self.nodes[idx].is_replica() {
            return Err(CommandError::ReplicateReplica);
        }
        if self.me().is_master() && (!self.me().slots.is_empty() || !db_is_empty) {
            return Err(CommandError::MasterNotEmpty);
        }
        let start = cx.out.len();
        self.become_replica_of(cx, idx);
        self.broadcast_pong(cx, PongRecipients::Everybody);
        self.finish_call(cx, start);
        Ok(())
    }

    /// CLUSTER REPLICATE NO ONE: a replica becomes an empty master in a shard of its own.
    pub fn replicate_no_one(&mut self, cx: &mut Cx<'_>) {
        if self.me().is_master() {
            return;
        }
        let start = cx.out.len();
        // A replica can own slots, because CLUSTER ADDSLOTS also works on replicas.
        for slot in self.me().slots.iter().collect::<Vec<_>>() {
            self.unassign(slot);
        }
        self.leave_shard(cx);
        self.reset_manual_failover(cx);
        self.election.forget();
        notice(cx, format!("Moving myself to a new shard {}.", self.me().shard));
        self.broadcast_pong(cx, PongRecipients::Everybody);
        self.todo.save_and_sync();
        self.finish_call(cx, start);
    }

    /// Turns this replica into an empty master in a new shard.
    fn leave_shard(&mut self, cx: &mut Cx<'_>) {
        self.become_master(cx);
        cx.out.push(BusAction::FlushData);
        self.master_open_slots.clear();
        self.transfers.clear();
        // Use a new shard ID, so that peers do not mistake this node for a former master of its old shard.
        self.me_mut().shard = ShardId::random(cx.rng);
    }

    /// CLUSTER ADDSLOTS and ADDSLOTSRANGE. If one slot cannot be added, none is.
    pub fn add_slots(&mut self, cx: &mut Cx<'_>, slots: &[Slot]) -> Result<(), CommandError> {
        let busy = |machine: &BusStateMachine, slot| machine.slots.owner(slot).is_some();
        self.check_slots(slots, |machine, slot| busy(machine, slot).then_some(CommandError::SlotBusy(slot)))?;
        slots.iter().try_for_each(|slot| self.require_no_transfer(*slot))?;
        let start = cx.out.len();
        for slot in slots {
            self.slots.importing.remove(slot);
            self.assign(*slot, self.me);
        }
        self.todo.save_and_update();
        self.finish_call(cx, start);
        Ok(())
    }

    /// CLUSTER DELSLOTS and DELSLOTSRANGE, for slots of any owner. If one slot has no owner, none is deleted.
    pub fn del_slots(&mut self, cx: &mut Cx<'_>, slots: &[Slot]) -> Result<(), CommandError> {
        let free = |machine: &BusStateMachine, slot| machine.slots.owner(slot).is_none();
        let error = |machine: &BusStateMachine, slot| {
            free(machine, slot).then_some(CommandError::SlotUnassigned(slot))
        };
        self.check_slots(slots, error)?;
        let start = cx.out.len();
        for slot in slots {
            self.slots.importing.remove(slot);
            self.unassign(*slot);
        }
        self.todo.save_and_update();
        self.finish_call(cx, start);
        Ok(())
    }

    fn check_slots(
        &self,
        slots: &[Slot],
        error: impl Fn(&BusStateMachine, Slot) -> Option<CommandError>,
    ) -> Result<(), CommandError> {
        let mut seen = SlotSet::default();
        for &slot in slots {
            if let Some(error) = error(self, slot) {
                return Err(error);
            }
            if !seen.insert(slot) {
                return Err(CommandError::SlotRepeated(slot));
            }
        }
        Ok(())
    }

    /// CLUSTER FLUSHSLOTS.
    pub fn flush_slots(&mut self, cx: &mut Cx<'_>, db_is_empty: bool) -> Result<(), CommandError> {
        if !db_is_empty {
            return Err(CommandError::NotEmptyForFlushSlots);
        }
        let start = cx.out.len();
        for slot in self.me().slots.iter().collect::<Vec<_>>() {
            self.unassign(slot);
        }
        self.todo.save_and_update();
        self.finish_call(cx, start);
        Ok(())
    }

    /// CLUSTER SETSLOT … MIGRATING.
    pub fn set_slot_migrating(&mut self, cx: &mut Cx<'_>, slot: Slot, id: &[u8]) -> Result<(), CommandError> {
        self.require_master()?;
        self.require_no_transfer(slot)?;
        if self.slots.owner(slot) != Some(self.me) {
            return Err(CommandError::NotOwner(slot));
        }
        let target = self.migration_peer(id)?;
        self.slots.migrating.insert(slot, target);
        self.slots.imported.remove(&slot);
        self.slots_changed(cx);
        Ok(())
    }

    /// CLUSTER SETSLOT … IMPORTING.
    pub fn set_slot_importing(&mut self, cx: &mut Cx<'_>, slot: Slot, id: &[u8]) -> Result<(), CommandError> {
        self.require_master()?;
        self.require_no_transfer(slot)?;
        if self.slots.owner(slot) == Some(self.me) {
            return Err(CommandError::AlreadyOwner(slot));
        }
        let source = self.migration_peer(id)?;
        self.slots.importing.insert(slot, source);
        self.slots_changed(cx);
        Ok(())
    }

    /// CLUSTER SETSLOT … STABLE.
    pub fn set_slot_stable(&mut self, cx: &mut Cx<'_>, slot: Slot) -> Result<(), CommandError> {
        self.require_master()?;
        self.require_no_transfer(slot)?;
        self.slots.importing.remove(&slot);
        self.slots.migrating.remove(&slot);
        self.slots_changed(cx);
        Ok(())
    }

    /// CLUSTER SETSLOT … NODE, the end of a migration. `keys` is the number of keys that this node has in the slot.
    ///
    /// A node that imported the slot takes a new configuration epoch without an election, so that its claim has
    /// priority over the old owner's on all nodes.
    pub fn set_slot_node(
        &mut self,
        cx: &mut Cx<'_>,
        slot: Slot,
        id: &[u8],
        keys: usize,
    ) -> Result<(), CommandError> {
        self.require_master()?;
        self.require_no_transfer(slot)?;
        let owner = self.lookup(id).ok_or_else(|| CommandError::UnknownNode { id: lossy(id) })?;
        if self.nodes[owner].is_replica() {
            return Err(CommandError::TargetNotMaster);
        }
        let was_mine = self.slots.owner(slot) == Some(self.me);
        if was_mine && owner != self.me && keys > 0 {
            return Err(CommandError::KeysInSlot(slot));
        }
        let start = cx.out.len();
        let was_open = self.slots.has_open();
        if keys == 0 {
            self.slots.migrating.remove(&slot);
        }
        self.unassign(slot);
        self.assign(slot, owner);
        let last_one_gone = was_mine && owner != self.me && self.me().slots.is_empty();
        if last_one_gone && self.config.allow_replica_migration {
            self.become_replica_of_new_owner(cx, owner);
        } else if last_one_gone {
            self.log_last_slot_gone(cx, owner);
        }
        if owner == self.me && self.slots.importing.contains_key(&slot) {
            self.end_import(cx, slot);
        }
        self.todo.save_and_update();
        self.todo.open_slots |= was_open;
        self.finish_call(cx, start);
        Ok(())
    }

    /// Completes the import of a slot, and announces the new ownership to all nodes.
    pub(super) fn end_import(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        self.slots.importing.remove(&slot);
        self.defend(cx, slot);
        if self.bump_without_consensus(cx) {
            notice(cx, format!("configEpoch updated after importing slot {slot}"));
        }
        self.announcements.claims = true;
        // To accept writes, a master needs leases: promises from the other masters not to vote for its replicas.
        // Request them now, because this node has none yet if this is its first slot.
        self.renew_lease(cx);
        self.todo.save_and_update();
    }

    /// Temporarily protects an imported slot from claims that its former owner makes with a greater epoch.
    pub(super) fn defend(&mut self, cx: &Cx<'_>, slot: Slot) {
        let until_ms = cx.now_ms + IMPORT_PROTECTION_TIMEOUTS * self.config.node_timeout_ms;
        self.slots.imported.insert(slot, ImportProtection { until_ms, reclaims_left: IMPORT_RECLAIMS });
    }

    fn require_master(&self) -> Result<(), CommandError> {
        if self.me().is_replica() { Err(CommandError::SetSlotOnReplica) } else { Ok(()) }
    }

    fn migration_peer(&self, id: &[u8]) -> Result<NodeIdx, CommandError> {
        let idx = self.lookup(id).ok_or_else(|| CommandError::DontKnowNode { id: lossy(id) })?;
        if self.nodes[idx].is_replica() { Err(CommandError::TargetNotMaster) } else { Ok(idx) }
    }

    fn slots_changed(&mut self, cx: &mut Cx<'_>) {
        let start = cx.out.len();
        self.todo.save_and_update();
        self.todo.open_slots = true;
        self.finish_call(cx, start);
    }

    /// CLUSTER BUMPEPOCH.
    pub fn bump_epoch(&mut self, cx: &mut Cx<'_>) -> BumpEpochOutcome {
        let start = cx.out.len();
        let bumped = self.bump_without_consensus(cx);
        self.finish_call(cx, start);
        let epoch = self.me().config_epoch;
        if bumped { BumpEpochOutcome::Bumped(epoch) } else { BumpEpochOutcome::Still(epoch) }
    }

    /// CLUSTER SET-CONFIG-EPOCH. Fails if other nodes are known.
    pub fn set_config_epoch(&mut self, cx: &mut Cx<'_>, epoch: Epoch) -> Result<(), CommandError> {
        if self.nodes.len() > 1 {
            return Err(CommandError::OthersKnown);
        }
        if self.me().config_epoch != Epoch(0) {
            return Err(CommandError::EpochAlreadySet);
        }
        let start = cx.out.len();
        self.me_mut().config_epoch = epoch;
        self.state.found_cluster();
        notice(cx, format!("configEpoch set to {epoch} via CLUSTER SET-CONFIG-EPOCH"));
        self.current_epoch = self.current_epoch.max(epoch);
        self.todo.save_and_update();
        self.finish_call(cx, start);
        Ok(())
    }

    /// CLUSTER RESET. Forgets all nodes. If `hard`, this node also gets a new ID, and its epochs become 0.
    pub fn reset(&mut self, cx: &mut Cx<'_>, hard: bool, db_is_empty: bool) -> Result<(), CommandError> {
        if self.me().is_master() && !db_is_empty {
            return Err(CommandError::ResetWithKeys);
        }
        let start = cx.out.len();
        if self.me().is_replica() {
            self.leave_shard(cx);
        }
        self.slots.clear_migrations();
        self.transfers = Default::default();
        self.reset_manual_failover(cx);
        self.election.forget();
        for slot in Slot::all() {
            self.unassign(slot);
        }
        for idx in self.nodes.indices() {
            if idx != self.me {
                self.delete_node(cx, idx);
            }
        }
        self.blacklist.clear();
        self.is_duplicate = false;
        self.reset_in_sync();
        if hard {
            self.take_new_identity(cx);
        }
        self.todo.save_and_update();
        self.todo.save_and_sync();
        self.finish_call(cx, start);
        Ok(())
    }

    fn take_new_identity(&mut self, cx: &mut Cx<'_>) {
        self.current_epoch = Epoch(0);
        self.obligations = Default::default();
        notice(cx, "configEpoch set to 0 via CLUSTER RESET HARD".to_owned());
        let id = NodeId::random(cx.rng);
        let shard = ShardId::random(cx.rng);
        self.nodes.rename(self.me, id);
        let me = self.me_mut();
        me.shard = shard;
        me.config_epoch = Epoch(0);
        notice(cx, format!("Node hard reset, now I'm {id}"));
    }

    /// CLUSTER COUNT-FAILURE-REPORTS.
    pub fn count_failure_reports(&mut self, now_ms: i64, id: &[u8]) -> Result<usize, CommandError> {
        let idx = self.lookup(id).ok_or_else(|| CommandError::UnknownNode { id: lossy(id) })?;
        Ok(self.count_reports(now_ms, idx))
    }

    pub(super) fn lookup(&self, id: &[u8]) -> Option<NodeIdx> {
        self.nodes.find(&NodeId::parse(id)?)
    }
}

pub(super) fn lossy(id: &[u8]) -> String {
    String::from_utf8_lossy(id).into_owned()
}
