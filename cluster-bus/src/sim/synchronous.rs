//! The synchronous cluster scenario: fault-free periods, rounds of overlapping faults, and single-node faults with a
//! time limit for recovery.
//!
//! A shard's *in-sync set* lists the nodes that have all acknowledged writes and may therefore be elected.

use super::check::Violation;
use super::net::{Delays, Host};
use super::scenario::Run;
use super::world::{HostState, WorldConfig};
use super::writes::Expectations;
use crate::FailoverMode;

/// The maximum gap between acknowledged writes that a single-node fault may cause on a fast network.
const PAUSE_MAX_MS: i64 = 1500;
const FAST_NETWORK: Delays = Delays { min_ms: 0, max_ms: 10 };
/// The upper bound for both the interval between faults and the duration of a single-node fault.
pub(super) const FAULT_MAX_MS: i64 = 5000;
/// The time limit for recovery after a round of faults. It allows for dead links to be detected and elections to time
/// out.
const HEAL_MAX_MS: i64 = 60_000;
const FAULTS_PER_ROUND: usize = 12;

/// Adjusts the simulation settings for this scenario.
pub(super) fn configure(config: &mut WorldConfig, replicas_per_master: usize, rng: &mut fastrand::Rng) {
    let stock = (rng.u8(..6) == 0).then(|| rng.usize(..config.hosts));
    config.stock = (0..config.hosts).map(|host| stock == Some(host)).collect();
    let is_on = rng.bool();
    config.synchronous = config.stock.iter().map(|is_stock| is_on && !is_stock).collect();
    config.has_streams = true;
    config.syncs_each_write = rng.u8(..3) == 0;
    config.min_sync_replicas = usize::from(replicas_per_master > 1 && rng.u8(..3) == 0);
    config.node_timeout_ms =
        rng.choice([config.node_timeout_ms, config.node_timeout_ms, 5000, 15_000]).unwrap_or(0);
    config.allow_replica_migration = false;
}

impl Run<'_> {
    pub(super) fn disturb_synchronous_shards(&mut self) -> Result<(), Violation> {
        for host in 0..self.hosts() {
            if !self.world.config.synchronous[host] {
                self.world.set_mode(host, true);
                let pause_ms = self.world.rng.i64(0..200);
                self.world.run_for(pause_ms)?;
            }
        }
        let breaks = std::mem::take(&mut self.world.config.breaks_per_million);
        self.converge("made synchronous")?;
        self.stay_calm(3000)?;
        for round in 0..self.plan.faults.div_ceil(FAULTS_PER_ROUND) {
            let was_regular = self.is_regular();
            self.world.config.breaks_per_million = breaks;
            self.may_override = self.world.rng.u8(..5) == 0;
            for _ in 0..FAULTS_PER_ROUND.min(self.plan.faults - round * FAULTS_PER_ROUND) {
                self.await_next_fault()?;
                self.inject_or_repair()?;
            }
            self.repair_all();
            self.world.config.breaks_per_million = 0;
            if was_regular && !self.may_override {
                self.heal_without_one_node()?;
            }
            self.converge("repaired")?;
        }
        if !self.is_regular() {
            return Ok(());
        }
        self.world.config.delays = FAST_NETWORK;
        // Wait for paused processes to resume, and for messages queued on slow links to arrive.
        self.world.run_for(FAULT_MAX_MS)?;
        self.converge("rested")?;
        (0..self.plan.restarts).try_for_each(|_| self.inject_single_fault())
    }

    /// Whether all nodes run Balas and the number of masters is unchanged. With a Redis node, or after a slot migration
    /// has split a shard, a failover can take longer or need an operator.
    fn is_regular(&self) -> bool {
        let is_replica = |host: &Host| self.world.machine(*host).is_some_and(|it| !it.is_master());
        !self.world.config.stock.contains(&true)
            && (0..self.hosts()).filter(is_replica).count() + self.plan.masters == self.hosts()
    }

    /// Checks `shard-heals`: after any faults, all shards must acknowledge writes again even if one node stays down,
    /// provided that another member of its in-sync set still has the data. If possible, the node taken down is a
    /// candidate in an unresolved election.
    fn heal_without_one_node(&mut self) -> Result<(), Violation> {
        let mut pledges =
            (0..self.hosts()).filter_map(|host| self.world.machine(host)?.nodes_conf().pledges.pop());
        let candidate = pledges.find_map(|pledge| self.world.host_of(&pledge.candidate));
        let lost = candidate.unwrap_or_else(|| self.world.rng.usize(..self.hosts()));
        self.world.crash(lost, HostState::Unreachable);
        let since_ms = self.world.now_ms;
        while let Some(at) =
            self.world.ledgers.iter().position(|it| it.acknowledged_ms < since_ms + PAUSE_MAX_MS)
            && self.world.has_heir(lost)
        {
            if self.world.now_ms - since_ms > HEAL_MAX_MS {
                let detail = format!("shard {at} waits for node {lost}\n{}", self.describe());
                return Err(self.violation("shard-heals", detail));
            }
            self.world.run_for(500)?;
        }
        self.world.start_process(lost);
        Ok(())
    }

    /// Runs without faults, and checks that no election starts and no replica leaves an in-sync set.
    ///
    /// Requires: the cluster has converged, and no fault has lingering effects.
    fn stay_calm(&mut self, duration_ms: i64) -> Result<(), Violation> {
        self.world.expectations.is_calm = true;
        self.world.run_for(duration_ms)?;
        self.world.expectations = Expectations::default();
        Ok(())
    }

    /// Waits until the next fault is due, and chooses its target. Half of the faults are timed to follow a change in a
    /// node's epoch or in-sync set, and most of those hit that node.
    fn await_next_fault(&mut self) -> Result<(), Violation> {
        let most_ms = self.world.rng.choice([300, 1500, FAULT_MAX_MS]).unwrap_or(FAULT_MAX_MS);
        let mut pause_ms = self.world.rng.i64(0..most_ms);
        // Favor the first shard, so that faults often overlap within one shard.
        let in_first_shard = self.world.rng.usize(..=self.plan.replicas_per_master) * self.plan.masters;
        self.target = self.world.rng.bool().then_some(in_first_shard);
        if self.world.rng.bool() {
            let progress =
                |run: &Self, host| run.world.machine(host).map(|it| (it.current_epoch(), it.set_changes()));
            let before: Vec<_> = (0..self.hosts()).map(|host| progress(self, host)).collect();
            for _ in 0..PAUSE_MAX_MS / 5 {
                self.world.run_for(5)?;
                if let Some(host) = (0..self.hosts()).find(|host| progress(self, *host) != before[*host]) {
                    self.target = (self.world.rng.u8(..3) > 0).then_some(host).or(self.target);
                    break;
                }
            }
            pause_ms = self.world.rng.i64(0..=3 * self.world.config.delays.max_ms);
        }
        self.world.run_for(pause_ms)
    }

    /// Makes one node fail, and checks that writes resume in time. Sometimes a node of another shard is already down.
    fn inject_single_fault(&mut self) -> Result<(), Violation> {
        let host = self.world.rng.usize(..self.hosts());
        let next = (host + self.world.rng.usize(1..self.plan.masters)) % self.hosts();
        let most_ms = self.world.rng.choice([400, 1500, FAULT_MAX_MS]).unwrap_or(FAULT_MAX_MS);
        let lasts_ms = self.world.rng.i64(20..most_ms);
        self.strain(host)?;
        self.world.expectations.pause_max_ms = Some(PAUSE_MAX_MS);
        if self.world.rng.u8(..3) == 0 {
            self.take_away(next, PAUSE_MAX_MS + lasts_ms);
            self.world.run_for(PAUSE_MAX_MS)?;
        }
        self.begin_failover(host)?;
        self.take_away(host, lasts_ms);
        self.world.run_for(lasts_ms)?;
        self.world.network.blocked.clear();
        self.world.start_process(host);
        self.world.start_process(next);
        self.world.run_for(PAUSE_MAX_MS)?;
        self.converge("recovered")?;
        self.stay_calm(500)
    }

    /// Sometimes stresses a master with a slow write, or by repeatedly stalling its replicas. A replica must still be
    /// able to take over afterward.
    fn strain(&mut self, host: Host) -> Result<(), Violation> {
        match self.world.rng.u8(..4) {
            0 => {
                let takes_ms = self.world.rng.i64(0..FAULT_MAX_MS);
                self.world.write_slowly(host, takes_ms);
                self.stay_calm(2 * takes_ms + 400)
            }
            1 => (0..3).try_for_each(|_| {
                for replica in self.world.linked_replicas(host) {
                    self.world.nodes[replica].stalled_until_ms = self.world.now_ms + 1200;
                }
                self.world.run_for(2000)
            }),
            _ => Ok(()),
        }
    }

    /// Sometimes starts a manual failover on `host`, and lets it run to a random point.
    fn begin_failover(&mut self, host: Host) -> Result<(), Violation> {
        if self.world.rng.bool() {
            self.world.call(host, |machine, cx| machine.failover(cx, FailoverMode::Graceful).is_ok());
            let epoch = |run: &Self| run.world.machine(host).map(|it| it.current_epoch());
            let (before, until_ms) = (epoch(self), self.world.now_ms + self.world.rng.i64(0..300));
            while self.world.now_ms < until_ms && epoch(self) == before {
                self.world.run_for(1)?;
            }
        }
        let pause_ms = self.world.rng.i64(0..3 * FAST_NETWORK.max_ms);
        self.world.run_for(pause_ms)
    }

    fn take_away(&mut self, host: Host, lasts_ms: i64) {
        let kind = self.world.rng.u8(..9);
        self.world.trace(host, &format!("single fault {kind} for {lasts_ms} ms"));
        let others = (0..self.hosts()).filter(|other| *other != host);
        match kind {
            0 => self.world.crash(host, HostState::Crashed),
            1 => {
                self.world.crash(host, HostState::Crashed);
                self.world.nodes[host].server.writes.clear();
            }
            2 => self.world.crash(host, HostState::Unreachable),
            3 => self.world.nodes[host].stalled_until_ms = self.world.now_ms + lasts_ms,
            4 => self.world.network.blocked.extend(others.map(|other| (host, other))),
            5 => self.world.network.blocked.extend(others.map(|other| (other, host))),
            // Partition the node from the rest of its shard. Skip this if writes require a replica, because the master
            // would then have to refuse them.
            6 | 7 if self.world.config.min_sync_replicas == 0 => {
                for other in others.filter(|other| other % self.plan.masters == host % self.plan.masters) {
                    self.world.network.blocked.insert((host, other));
                    self.world.network.blocked.extend((kind == 7).then_some((other, host)));
                }
            }
            _ => self.isolate(host),
        }
    }
}
