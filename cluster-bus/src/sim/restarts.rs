//! Routine disturbances, applied to a healthy cluster one at a time: restarts, pauses, address changes, failovers and
//! connection faults.
//!
//! A disturbance must not lose a write (`data-is-kept`) or stop an unaffected master from accepting writes
//! (`healthy-master-writes`). Any failover must finish within its time limit (`failover-in-time`).

use super::check::Violation;
use super::middle::Which;
use super::net::{Host, Proxy};
use super::scenario::Run;
use super::world::HostState;
use super::writes::Expectations;
use crate::{BusStateMachine, FailoverMode, HandoverProgress};

/// The maximum write outage after a master crashes, excluding network delays.
const FAST_FAILOVER_MS: i64 = 1000;
/// The maximum time to replace a hung master once the node timeout has expired, excluding network delays.
const HANG_FAILOVER_MS: i64 = 1000;
/// The time limit of a manual failover.
const MANUAL_FAILOVER_MS: i64 = 5000;

impl Run<'_> {
    /// Applies `plan.restarts` random disturbances, and waits for the cluster to converge after each.
    ///
    /// Requires: all nodes run Balas, and each master has a replica.
    pub(super) fn disturb(&mut self) -> Result<(), Violation> {
        for _ in 0..self.plan.restarts {
            // Let the previous round's votes, and promises not to vote, expire.
            self.world.run_for(self.timeout_ms() * 2 + 500)?;
            let masters = self.masters();
            let master = masters[self.world.rng.usize(..masters.len())];
            let others = masters.iter().copied().filter(|other| *other != master).collect();
            self.world.expectations =
                Expectations { keeps_data: true, writers: others, ..Expectations::default() };
            match self.world.rng.u8(..18) {
                0 => self.pause_some()?,
                1 => self.restart_some()?,
                2 => self.move_some()?,
                3 => self.restart_without_data(master)?,
                4 => self.restart_with_new_id(master)?,
                5 => self.restart_ahead_of_replicas(master)?,
                6 => self.crash_until_replaced(master)?,
                7 => self.fail_over_all()?,
                8 => self.fail_back_and_vanish(master)?,
                9 => self.shut_down_with_handover(master)?,
                10 => self.hang_until_replaced(master)?,
                11 => self.break_connections()?,
                12 => self.connect_in_one_direction(master)?,
                13 => self.publish_bursts()?,
                14 | 15 => self.restart_proxy(master)?,
                17 => self.crash_successor_too(master)?,
                _ => self.crash_minority()?,
            }
            self.converge("disturbed")?;
            self.world.expectations = Expectations::default();
        }
        Ok(())
    }

    fn timeout_ms(&self) -> i64 {
        self.world.config.node_timeout_ms
    }

    fn masters(&self) -> Vec<Host> {
        (0..self.hosts())
            .filter(|host| self.world.machine(*host).is_some_and(BusStateMachine::is_master))
            .collect()
    }

    /// Chooses a random set of nodes to disturb, and expects all other masters to keep accepting writes.
    fn choose_absent(&mut self) -> Vec<Host> {
        let percent = self.world.rng.u8(10..100);
        let absent: Vec<Host> = (0..self.hosts()).filter(|_| self.world.rng.u8(..100) < percent).collect();
        self.world.expectations.writers =
            self.masters().into_iter().filter(|host| !absent.contains(host)).collect();
        absent
    }

    /// Chooses a random set of nodes to crash. A surviving master that loses both a replica and the majority of masters
    /// may stop accepting writes, because it cannot distinguish this from a transparent proxy closing its connections.
    fn choose_crashing(&mut self) -> Vec<Host> {
        let absent = self.choose_absent();
        let mut writers = std::mem::take(&mut self.world.expectations.writers);
        if writers.len() <= self.plan.masters / 2 {
            writers.retain(|master| {
                !self.world.linked_replicas(*master).iter().any(|host| absent.contains(host))
            });
        }
        self.world.expectations.writers = writers;
        absent
    }

    /// Returns a random downtime that stays below the node timeout, even with network and tick delays added.
    fn short_absence_ms(&mut self) -> i64 {
        let most_ms = self.timeout_ms() - 6 * self.world.config.delays.max_ms - 3 * self.world.config.tick_ms;
        if self.world.rng.bool() { self.world.rng.i64(10..400) } else { self.world.rng.i64(10..most_ms) }
    }

    fn pause_some(&mut self) -> Result<(), Violation> {
        let pause_ms = self.short_absence_ms();
        for host in self.choose_absent() {
            self.world.nodes[host].stalled_until_ms = self.world.now_ms + pause_ms;
        }
        self.world.run_for(pause_ms)
    }

    /// Crashes hosts, calls `meanwhile`, and starts them again before the node timeout.
    fn restart_briefly(
        &mut self,
        hosts: &[Host],
        meanwhile: impl FnOnce(&mut Self),
    ) -> Result<(), Violation> {
        hosts.iter().for_each(|host| self.world.crash(*host, HostState::Crashed));
        meanwhile(self);
        let absence_ms = self.short_absence_ms();
        self.world.run_for(absence_ms)?;
        hosts.iter().for_each(|host| self.world.start_process(*host));
        Ok(())
    }

    fn restart_some(&mut self) -> Result<(), Violation> {
        let absent = self.choose_crashing();
        self.restart_briefly(&absent, |_| {})
    }

    /// Restarts random nodes with new or swapped addresses.
    fn move_some(&mut self) -> Result<(), Violation> {
        let mut absent = self.choose_crashing();
        self.world.rng.shuffle(&mut absent);
        self.restart_briefly(&absent, |run| {
            for (at, host) in absent.iter().enumerate() {
                match run.world.rng.bool() {
                    true => run.world.move_host(*host),
                    false => run.world.swap_addresses(*host, absent[at / 2]),
                }
            }
        })
    }

    fn restart_without_data(&mut self, master: Host) -> Result<(), Violation> {
        self.restart_briefly(&[master], |run| run.world.nodes[master].server.writes.clear())
    }

    /// Restarts the master with an empty disk. Once a replica has taken over, the operator adds the old master as a new
    /// node.
    fn restart_with_new_id(&mut self, master: Host) -> Result<(), Violation> {
        let (old_id, replicas) = (self.world.nodes[master].id, self.world.linked_replicas(master));
        let state = if self.world.rng.bool() { HostState::Crashed } else { HostState::Unreachable };
        self.world.crash(master, state);
        self.world.erase_disk(master);
        // Allow all masters to reject writes: unless its peers see the process exit, the master is flagged FAIL, which
        // briefly takes the whole cluster down.
        self.world.expectations.writers.clear();
        self.restart_briefly(&[master], |_| {})?;
        let successor = self.await_writer(&replicas, self.timeout_ms() * 3)?;
        self.world.run_for(1000)?;
        for host in 0..self.hosts() {
            self.world.call(host, |machine, cx| machine.forget(cx, old_id.as_bytes()).is_ok());
        }
        self.join_as_replica(master, successor)
    }

    /// Restarts the master while its replicas lag, so that it comes back with more data than they have.
    fn restart_ahead_of_replicas(&mut self, master: Host) -> Result<(), Violation> {
        let replicas = self.world.linked_replicas(master);
        let lag_ms = self.world.rng.i64(400..800);
        for replica in &replicas {
            match self.world.rng.bool() {
                true => self.world.nodes[*replica].server.is_lagging = true,
                false => self.world.nodes[*replica].stalled_until_ms = self.world.now_ms + lag_ms + 10,
            }
        }
        self.world.run_for(lag_ms)?;
        self.restart_briefly(&[master], |run| {
            replicas.iter().for_each(|replica| run.world.nodes[*replica].server.is_lagging = false);
        })
    }

    fn crash_until_replaced(&mut self, master: Host) -> Result<(), Violation> {
        let replicas = self.world.linked_replicas(master);
        self.world.crash(master, HostState::Crashed);
        self.await_writer(&replicas, FAST_FAILOVER_MS + 6 * self.world.config.delays.max_ms)?;
        self.world.start_process(master);
        Ok(())
    }

    fn hang_until_replaced(&mut self, master: Host) -> Result<(), Violation> {
        // Allow all masters to reject writes: the FAIL flag briefly takes the whole cluster down.
        self.world.expectations.writers.clear();
        let replicas = self.world.linked_replicas(master);
        // Allow for the voters' clocks running up to 2% slow.
        let limit_ms = self.timeout_ms() * 51 / 50 + HANG_FAILOVER_MS + 6 * self.world.config.delays.max_ms;
        self.world.nodes[master].stalled_until_ms = self.world.now_ms + limit_ms + 100;
        self.await_writer(&replicas, limit_ms).map(drop)
    }

    /// Resets or silently drops the existing connections of random hosts.
    fn break_connections(&mut self) -> Result<(), Violation> {
        for host in self.choose_absent() {
            match (self.world.rng.bool(), Which::random(&mut self.world.rng)) {
                (true, which) => self.world.reset_connections(host, which),
                (false, which) => self.world.forget_connections(host, which),
            }
        }
        self.keep_writing()
    }

    fn connect_in_one_direction(&mut self, master: Host) -> Result<(), Violation> {
        self.world.network.cannot_connect.insert(master);
        self.world.reset_connections(master, Which::Outgoing);
        self.keep_writing()?;
        self.world.network.cannot_connect.clear();
        Ok(())
    }

    /// Makes random hosts publish enough data to saturate their links for two node timeouts, in one message or in many.
    fn publish_bursts(&mut self) -> Result<(), Violation> {
        let count = if self.world.rng.bool() { 1 } else { 20 };
        for host in self.choose_absent() {
            self.world.publish_slowly(host, count, self.timeout_ms() * 2 / count);
        }
        self.keep_writing()
    }

    /// Expects all masters to accept writes for three node timeouts.
    fn keep_writing(&mut self) -> Result<(), Violation> {
        self.world.expectations.writers = self.masters();
        self.world.run_for(self.timeout_ms() * 3)
    }

    /// Simulates a restart of a proxy in front of the master. The proxy closes some or all connections, and the master
    /// then becomes briefly unreachable. This may cause a failover only if the proxy is transparent.
    fn restart_proxy(&mut self, master: Host) -> Result<(), Violation> {
        let proxy = if self.world.rng.u8(..4) == 0 { Proxy::KeepsPorts } else { Proxy::Transparent };
        self.world.config.proxies[master] = Some(proxy);
        self.world.reset_connections(master, Which::All);
        self.world.run_for(1500)?;
        if proxy == Proxy::Transparent {
            self.world.expectations.keeps_data = false;
        } else {
            self.world.expectations.writers.push(master);
        }
        let (which, is_late) = (Which::random(&mut self.world.rng), self.world.rng.bool());
        self.world.close_by_proxy(master, which, is_late);
        let pause_ms = self.world.rng.i64(0..500);
        self.world.run_for(pause_ms)?;
        self.isolate(master);
        if self.world.rng.bool() {
            self.world.refuse(master);
        }
        self.world.run_for(self.timeout_ms() / 2 - pause_ms)?;
        self.world.network.refusing.clear();
        self.world.network.blocked.clear();
        self.world.run_for(self.timeout_ms() * 2)?;
        self.world.config.proxies[master] = None;
        self.world.reset_connections(master, Which::All);
        Ok(())
    }

    /// Crashes as many masters simultaneously as possible without losing the majority.
    fn crash_minority(&mut self) -> Result<(), Violation> {
        let mut masters = self.masters();
        self.world.rng.shuffle(&mut masters);
        let crashed = masters.split_off(masters.len() / 2 + 1);
        self.world.expectations.writers = masters;
        let shards: Vec<Vec<Host>> =
            crashed.iter().map(|master| self.world.linked_replicas(*master)).collect();
        crashed.iter().for_each(|master| self.world.crash(*master, HostState::Crashed));
        for replicas in shards {
            self.await_writer(&replicas, self.timeout_ms())?;
        }
        crashed.iter().for_each(|master| self.world.start_process(*master));
        Ok(())
    }

    fn fail_over_all(&mut self) -> Result<(), Violation> {
        self.world.expectations.writers.clear();
        let replicas: Vec<Host> =
            self.masters().iter().map(|master| self.world.linked_replicas(*master)[0]).collect();
        for replica in &replicas {
            self.world.call(*replica, |machine, cx| machine.failover(cx, FailoverMode::Graceful).is_ok());
        }
        replicas.iter().try_for_each(|replica| self.await_writer(&[*replica], MANUAL_FAILOVER_MS).map(drop))
    }

    /// Fails over manually and then fails back, as in a rolling update. Then makes the master's host unreachable.
    fn fail_back_and_vanish(&mut self, master: Host) -> Result<(), Violation> {
        for next in [self.world.linked_replicas(master)[0], master] {
            self.world.call(next, |machine, cx| machine.failover(cx, FailoverMode::Graceful).is_ok());
            self.await_writer(&[next], MANUAL_FAILOVER_MS)?;
            self.converge("failed over manually")?;
        }
        self.world.expectations.writers.clear();
        let replicas = self.world.linked_replicas(master);
        self.world.crash(master, HostState::Unreachable);
        self.await_writer(&replicas, self.timeout_ms() * 3 / 2 + 2000)?;
        self.world.start_process(master);
        Ok(())
    }

    fn shut_down_with_handover(&mut self, master: Host) -> Result<(), Violation> {
        self.hand_over_at_shutdown(master)?;
        self.restart_briefly(&[master], |_| {})
    }

    pub(super) fn hand_over_at_shutdown(&mut self, master: Host) -> Result<(), Violation> {
        self.world.call(master, |machine, _| machine.set_leaving(true));
        self.world.nodes[master].server.is_paused = true;
        let (offset, deadline_ms) =
            (self.world.nodes[master].server.offset(), self.world.now_ms + MANUAL_FAILOVER_MS);
        while self.world.call(master, |machine, cx| machine.hand_over(cx, offset, |_| true))
            != Some(HandoverProgress::Done)
        {
            if self.world.now_ms > deadline_ms {
                return Err(self.violation("failover-in-time", format!("node {master} has not handed over")));
            }
            self.world.run_for(5)?;
        }
        Ok(())
    }

    /// Waits until one of these hosts accepts writes, and returns it.
    pub(super) fn await_writer(&mut self, hosts: &[Host], limit_ms: i64) -> Result<Host, Violation> {
        let deadline_ms = self.world.now_ms + limit_ms;
        while self.world.now_ms <= deadline_ms {
            if let Some(writer) = hosts.iter().find(|host| self.world.accepts_writes(**host)) {
                return Ok(*writer);
            }
            self.world.run_for(10)?;
        }
        Err(self.violation("failover-in-time", format!("none of {hosts:?} has taken over in {limit_ms} ms")))
    }
}
