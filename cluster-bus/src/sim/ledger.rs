//! Records the writes acknowledged to the clients of a synchronous cluster, and checks that none is lost.
//!
//! Each shard has a ledger of these writes. A ledger is *void* while the durability guarantee does not apply to its
//! shard. A node is *intact* if it still has every write that it acknowledged. A shard's *in-sync set* lists the nodes
//! that have all acknowledged writes and may therefore be elected.

use super::net::Host;
use super::world::World;
use crate::{BusAction, BusStateMachine, Epoch, InSyncStatus};
use protocol::Slot;
use protocol::slot_set::bitmap_has;

/// The acknowledged writes of the shard that owns `slot`.
pub(super) struct Ledger {
    slot: Slot,
    writes: Vec<u64>,
    /// The highest config epoch in which a write was acknowledged, and the master that acknowledged it.
    newest: Option<(Epoch, Host)>,
    pub acknowledged_ms: i64,
    /// The deadline for writes to resume, if they wait for the full sync of a required replica.
    copied_by_ms: i64,
    /// Whether a documented exception to the durability guarantee has occurred. If so, checks are suspended until the
    /// cluster converges again.
    is_void: bool,
}

impl Ledger {
    pub(super) fn new(slot: Slot) -> Ledger {
        Ledger { slot, writes: Vec::new(), newest: None, acknowledged_ms: 0, copied_by_ms: 0, is_void: true }
    }

    /// Whether `writes` is a prefix of the ledger, or vice versa. Write IDs are unique, so one comparison is enough.
    fn agrees_with(&self, writes: &[u64]) -> bool {
        self.writes.len().min(writes.len()).checked_sub(1).is_none_or(|at| self.writes[at] == writes[at])
    }
}

impl World {
    /// Returns the index of the ledger for this host's shard, if the host considers itself the shard's master.
    pub(super) fn ledger_of(&self, host: Host) -> Option<usize> {
        let machine = self.machine(host).filter(|machine| machine.is_master())?;
        self.ledgers.iter().position(|ledger| bitmap_has(machine.my_slots(), ledger.slot))
    }

    /// Records in the ledger at index `at` that `host` has acknowledged the first `count` writes of its log to clients.
    pub(super) fn acknowledge(&mut self, host: Host, at: usize, count: usize) {
        self.note_exceptions();
        let epoch = self.machine(host).map_or(Epoch(0), BusStateMachine::config_epoch);
        let (ledger, writes) = (&mut self.ledgers[at], &self.nodes[host].server.writes[..count]);
        ledger.acknowledged_ms = self.now_ms;
        if ledger.is_void {
            return;
        }
        if !ledger.agrees_with(writes) {
            return self.fail("acknowledged-is-kept", format!("node {host} acknowledges another history"));
        }
        ledger.writes.extend(writes.iter().skip(ledger.writes.len()));
        ledger.newest = ledger.newest.max(Some((epoch, host)));
        self.checker.writes_checked += 1;
    }

    /// Voids the ledgers of shards that the durability guarantee does not cover: the master is asynchronous, no member
    /// of the in-sync set is intact, or the operator has forced a change.
    fn note_exceptions(&mut self) {
        for host in 0..self.nodes.len() {
            if let Some(at) = self.ledger_of(host).filter(|_| !self.config.synchronous[host]) {
                self.ledgers[at].is_void = true;
            }
            let Some((at, epoch, members)) = &self.nodes[host].last_set else { continue };
            let is_replaced = self.ledgers[*at].newest.is_some_and(|(newest, _)| newest > *epoch);
            if is_replaced || self.machine(host).is_some_and(|it| it.is_intact() || !it.is_master()) {
                self.nodes[host].last_set = None;
            } else if !members.iter().any(|member| self.is_intact(*member)) {
                self.ledgers[*at].is_void = true;
            }
        }
        self.ledgers.iter_mut().for_each(|ledger| ledger.is_void |= self.operator_changes.forced);
    }

    pub(super) fn is_intact(&self, host: Host) -> bool {
        self.machine(host).map_or(self.nodes[host].server.has_intact_files(), BusStateMachine::is_intact)
    }

    /// Whether the shard of the node `lost` can continue without it. This requires another member of the newest in-sync
    /// set that is intact and has not discarded its data for a full sync. A master that replaced `lost` and then lost
    /// its data does not count, because it waits for `lost` to return.
    pub(super) fn has_heir(&self, lost: Host) -> bool {
        let machines = || (0..self.nodes.len()).filter_map(|host| self.machine(host));
        let shard = machines().find_map(|machine| Some(machine.node(&self.nodes[lost].id)?.shard));
        let sets = machines().flat_map(|machine| machine.nodes_conf().in_sync_sets);
        let newest = sets.filter(|set| Some(set.shard) == shard).max_by_key(|set| set.stamp);
        let has_data = |host: Host| {
            host != lost
                && self.is_intact(host)
                && !self.facts(host).is_replacing_data
                && self.facts(host).predecessor.is_none_or(|(id, _)| id != self.nodes[lost].id)
        };
        newest.is_some_and(|set| set.members.iter().filter_map(|id| self.host_of(id)).any(has_data))
    }

    /// Records the in-sync set of a master whose process is exiting. Uses the last set that the voters stored or, if
    /// they have stored none from this master, its initial set.
    pub(super) fn note_last_set(&mut self, host: Host) {
        let (Some(machine), Some(at)) = (self.machine(host), self.ledger_of(host)) else { return };
        let Some(rule) = machine.commit_rule().filter(|_| machine.is_intact()) else { return };
        let replicas = if rule.is_stored { machine.in_sync_view(0).replicas } else { rule.awaited.clone() };
        let members = replicas.iter().filter_map(|id| self.host_of(id)).chain([host]).collect();
        self.nodes[host].last_set = Some((at, machine.config_epoch(), members));
    }

    /// Resets the void ledgers, so that checking resumes with the next write.
    pub(super) fn renew_ledgers(&mut self) {
        self.parcels.renew();
        for ledger in self.ledgers.iter_mut().filter(|ledger| ledger.is_void) {
            (ledger.writes, ledger.newest, ledger.is_void) = (Vec::new(), None, false);
        }
    }

    /// Whether the shard with ledger index `at` is currently exempt from the durability guarantee.
    pub(super) fn is_void(&self, at: usize) -> bool {
        self.ledgers[at].is_void
    }

    /// Checks `acknowledged-is-kept`, `no-stale-master` and `writes-go-on`.
    pub(super) fn check_ledgers(&mut self) {
        self.note_exceptions();
        for host in 0..self.nodes.len() {
            let Some(at) = self.ledger_of(host).filter(|at| !self.is_void(*at)) else { continue };
            let Some(machine) = self.machine(host).filter(|it| self.steady_ms(host) < it.serves_until_ms())
            else {
                continue;
            };
            let (ledger, writes) = (&self.ledgers[at], &self.nodes[host].server.writes);
            if let Some((_, successor)) = ledger.newest.filter(|(epoch, _)| *epoch > machine.config_epoch()) {
                let detail = format!("node {host} serves after node {successor} has acknowledged a write");
                return self.fail("no-stale-master", detail);
            }
            if writes.len() < ledger.writes.len() || !ledger.agrees_with(writes) {
                return self
                    .fail("acknowledged-is-kept", format!("node {host} serves without acknowledged writes"));
            }
        }
        let Some(limit_ms) = self.expectations.pause_max_ms else { return };
        let is_late =
            |ledger: &Ledger| self.now_ms > (ledger.acknowledged_ms + limit_ms).max(ledger.copied_by_ms);
        if let Some(at) = self.ledgers.iter().position(is_late) {
            let pause_ms = self.now_ms - self.ledgers[at].acknowledged_ms;
            self.fail("writes-go-on", format!("shard {at} has acknowledged nothing for {pause_ms} ms"));
        }
    }

    /// If writes require a replica, lets them wait for a full sync from `master` that ends at `end_ms`. It must have
    /// begun within the limit of `writes-go-on`.
    pub(super) fn allow_for_full_sync(&mut self, master: Host, end_ms: i64) {
        /// The model takes a tick each to deliver the copy, review the replica and write.
        const TICKS: i64 = 3;
        let Some(limit_ms) = self.expectations.pause_max_ms else { return };
        if let Some(ledger) = self.ledger_of(master).map(|at| &mut self.ledgers[at])
            && self.config.min_sync_replicas > 0
            && self.now_ms <= ledger.acknowledged_ms + limit_ms
        {
            ledger.copied_by_ms = ledger.copied_by_ms.max(end_ms + TICKS * self.config.tick_ms);
        }
    }

    /// Checks `calm-without-faults`: no election starts, and no replica leaves an in-sync set.
    pub(super) fn check_calm(&mut self, host: Host, actions: &[BusAction]) {
        for action in actions {
            if let BusAction::Log { text, .. } = action
                && (text.starts_with("Start of election") || text.contains("leaves the in-sync set"))
            {
                self.fail("calm-without-faults", format!("node {host}: {text}"));
            }
        }
    }

    /// Returns an error unless every synchronous shard has fully recovered:
    ///
    /// * Its master acknowledges writes.
    /// * All of its synchronous replicas are in the in-sync set.
    /// * Its failover timeout is not extended because of unnecessary failovers.
    /// * No voter has a pledge for it (a record of a vote that may have elected a candidate).
    pub(super) fn check_shards_are_whole(&self) -> Result<(), String> {
        for host in (0..self.nodes.len()).filter(|host| self.config.synchronous[*host]) {
            let Some(machine) = self.machine(host) else { continue };
            let Some(me) = machine.node(&machine.my_id()) else { continue };
            let Some(master) = me.master.map_or(Some(host), |id| self.host_of(&id)) else { continue };
            let Some(of_master) = self.machine(master).filter(|_| self.config.synchronous[master]) else {
                continue;
            };
            let view = of_master.in_sync_view(self.steady_ms(master));
            let is_member =
                view.replicas.contains(&me.id) && machine.in_sync_view(0).status == InSyncStatus::Member;
            if view.status != InSyncStatus::Serving || host != master && !is_member {
                return Err(format!(
                    "node {host} has {:?}, and its master {view:?}",
                    machine.in_sync_view(0)
                ));
            }
        }
        for host in 0..self.nodes.len() {
            let Some(conf) = self.machine(host).map(BusStateMachine::nodes_conf) else { continue };
            let is_synchronous = |shard| {
                let mut masters =
                    conf.nodes.iter().filter(|node| node.shard == Some(shard) && !node.slots.is_empty());
                masters.any(|node| self.host_of(&node.id).is_some_and(|host| self.config.synchronous[host]))
            };
            let is_voter = self.ledger_of(host).is_some();
            if let Some(pledge) = conf.pledges.iter().find(|pledge| is_voter && is_synchronous(pledge.shard))
            {
                return Err(format!("node {host} has the pledge {pledge}"));
            }
            let is_own = |members: &[_]| members.first() == Some(&self.nodes[host].id);
            if conf.in_sync_sets.iter().any(|set| is_voter && is_own(&set.members) && set.false_failovers > 1)
            {
                return Err(format!("the shard of node {host} has more patience than usual"));
            }
        }
        Ok(())
    }
}
