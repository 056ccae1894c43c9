//! The atomic slot migration scenario: slots migrate continuously, and faults are timed to hit specific migration
//! stages.

use super::check::Violation;
use super::net::Host;
use super::scenario::{Plan, Run};
use super::world::WorldConfig;
use crate::{FailoverMode, TransferStage};

/// The maximum time to wait for a migration to reach the chosen stage before injecting a fault anyway.
const AWAIT_STEP_MS: i64 = 2000;

/// Adjusts the simulation settings for this scenario.
pub(super) fn configure(config: &mut WorldConfig, plan: &Plan, rng: &mut fastrand::Rng) {
    config.stock = vec![false; config.hosts];
    config.synchronous = vec![plan.is_synchronous; config.hosts];
    (config.has_streams, config.moves_atomically) = (true, true);
    config.resumes_on_timer = plan.resumes_on_timer;
    config.syncs_each_write = rng.u8(..3) == 0;
    config.allow_replica_migration = rng.u8(..4) == 0;
}

impl Run<'_> {
    /// Runs rounds of migrations, each with a few overlapping faults. Once the faults are repaired, all migrations must
    /// end.
    pub(super) fn move_slots_under_faults(&mut self) -> Result<(), Violation> {
        self.may_override = false;
        for _ in 0..self.plan.transfers {
            self.world.starts_migrations = true;
            for _ in 0..self.world.rng.usize(1..=self.plan.faults.max(1)).min(self.plan.faults) {
                let hosts = self.await_step()?;
                self.target = hosts.map(|[host, _]| host);
                match (hosts, self.world.rng.u8(..8)) {
                    (Some([host, _]), 0) => self.fail_over_in_shard(host),
                    (Some([one, other]), 1) => {
                        self.world.trace(one, &format!("is cut off together with node {other}"));
                        self.isolate(one);
                        self.isolate(other);
                        self.world
                            .network
                            .blocked
                            .retain(|pair| ![(one, other), (other, one)].contains(pair));
                    }
                    _ => self.inject_or_repair()?,
                }
            }
            let lasts_ms = self.world.rng.i64(0..4 * self.world.config.node_timeout_ms);
            self.world.run_for(lasts_ms)?;
            self.repair_all();
            let rest_ms = self.world.rng.i64(0..1000);
            self.world.run_for(rest_ms)?;
            self.world.starts_migrations = false;
            self.converge("moved")?;
        }
        Ok(())
    }

    /// Waits until a migration reaches a randomly chosen stage. Returns its source and target in random order, or
    /// `None` on timeout. The first host is sometimes replaced with another node of the same shard.
    fn await_step(&mut self) -> Result<Option<[Host; 2]>, Violation> {
        use TransferStage::*;
        let stages = [Exporting, Offered, Released, Released, Left, Importing, Prepared, Prepared, Taken];
        let stage = stages[self.world.rng.usize(..stages.len())];
        let most_ms = self.world.rng.choice([100, AWAIT_STEP_MS, AWAIT_STEP_MS]).unwrap_or(0);
        for _ in 0..most_ms / 2 {
            self.world.run_for(2)?;
            let found = (0..self.hosts()).find_map(|host| {
                let transfer = self.world.machine(host)?.transfers().find(|it| it.stage == stage)?;
                Some([host, self.world.host_of(&transfer.peer)?])
            });
            if let Some(sides) = found {
                let rng = &mut self.world.rng;
                let shift = if rng.u8(..3) == 0 { rng.usize(..=self.plan.replicas_per_master) } else { 0 };
                let first = rng.usize(..2);
                let host = sides[first] + shift * self.plan.masters;
                let pause_ms = rng.i64(0..=self.world.config.delays.max_ms) * rng.i64(0..3);
                self.world.run_for(pause_ms)?;
                return Ok(Some([host % self.hosts(), sides[1 - first]]));
            }
        }
        Ok(None)
    }

    fn fail_over_in_shard(&mut self, host: Host) {
        let replica = self.world.linked_replicas(host).first().copied().unwrap_or(host);
        self.world.call(replica, |machine, cx| machine.failover(cx, FailoverMode::Graceful).is_ok());
    }
}
