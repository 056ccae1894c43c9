//! A double fault: a master and then its successor crash within one node timeout. Redis would not have failed over in
//! that time, so to be no worse than Redis, the original master must keep its data and serve again when it returns.

use super::check::Violation;
use super::net::Host;
use super::scenario::Run;
use super::world::HostState;
use super::writes::Expectations;

impl Run<'_> {
    pub(super) fn crash_successor_too(&mut self, master: Host) -> Result<(), Violation> {
        let (timeout_ms, replicas) = (self.world.config.node_timeout_ms, self.world.linked_replicas(master));
        let written = self.world.nodes[master].server.writes.clone();
        self.world.expectations = Expectations::default();
        self.world.crash(master, HostState::Crashed);
        let successor = self.await_writer(&replicas, timeout_ms)?;
        let served_ms = self.world.rng.i64(0..timeout_ms / 4);
        self.world.run_for(served_ms)?;
        replicas.iter().for_each(|replica| self.world.crash(*replica, HostState::Crashed));
        let returns_empty = self.world.rng.bool();
        if returns_empty {
            self.world.nodes[successor].server.writes.clear();
            self.world.start_process(successor);
        }
        // The downtime may exceed the replica validity limit, after which a replica's data is too old for a failover.
        let absence_ms = self.world.rng.i64(0..timeout_ms * 15);
        self.world.run_for(absence_ms)?;
        self.world.start_process(master);
        self.await_writer(&[master], timeout_ms * 3 + 8000)?;
        if !self.world.nodes[master].server.writes.starts_with(&written) {
            return Err(
                self.violation("data-is-kept", format!("node {master} has lost writes to node {successor}"))
            );
        }
        for replica in replicas.into_iter().filter(|replica| !returns_empty || *replica != successor) {
            self.world.start_process(replica);
        }
        Ok(())
    }
}
