//! Rolling restarts of nodes that share machines, and where the masters end up.

use super::check::Violation;
use super::net::Host;
use super::scenario::{Plan, Run};
use super::world::HostState;
use super::writes::Expectations;
use crate::{BusConfig, BusStateMachine};

/// The time limit for a replica to replace its master, and for the master to return to its role.
const FAILOVER_MS: i64 = 5000;

/// How three masters and their replicas are placed on machines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Placement {
    /// Each of three machines has a master, and the replica of another master.
    Ring,
    OneMachine,
    /// Each node has its own address, and no machine name.
    Separate,
}

impl Placement {
    /// Returns the `cluster-announce-human-nodename` of a host.
    fn name(self, host: Host) -> String {
        match self {
            Placement::Ring => format!("pod-{host}/machine-{}", (host + host / 3) % 3),
            Placement::OneMachine => format!("pod-{host}/machine"),
            Placement::Separate => String::new(),
        }
    }
}

/// Restarts the hosts in `order` one at a time. Hosts 0 to 2 are the first masters, and host `n + 3` is the replica of
/// host `n`. A master hands over or crashes. Checks `data-is-kept`, and after each restart:
///
/// * `masters-stay-spread` in a ring: each machine has one master.
/// * `roles-do-not-return` otherwise: the restarted node is a replica.
pub fn restart_in_order(seed: u64, placement: Placement, order: &[Host]) -> Result<(), Violation> {
    let plan = Plan { restarts: order.len(), ..Plan::sized(3, 1, 0) };
    let mut run = Run::new(seed, &plan);
    run.create_from_files();
    (0..run.hosts()).for_each(|host| run.name(host, placement));
    run.converge("created")?;
    run.world.run_for(2500)?;
    run.world.expectations = Expectations { keeps_data: true, ..Expectations::default() };
    for &host in order {
        run.restart_after_failover(host)?;
        run.name(host, placement);
        if placement == Placement::Ring && host < 3 {
            run.await_role(host)?;
        } else {
            run.world.run_for(1500)?;
        }
        run.converge("restarted")?;
        let masters = Vec::from_iter((0..run.hosts()).filter(|host| run.is_master(*host)));
        let (checker, holds) = match placement {
            Placement::Ring => ("masters-stay-spread", masters == [0, 1, 2]),
            Placement::OneMachine | Placement::Separate => ("roles-do-not-return", !masters.contains(&host)),
        };
        if !holds {
            return Err(
                run.violation(checker, format!("the masters are {masters:?} after restarting {host}"))
            );
        }
    }
    Ok(())
}

impl Run<'_> {
    fn is_master(&self, host: Host) -> bool {
        self.world.machine(host).is_some_and(BusStateMachine::is_master)
    }

    /// Gives the process that has just started on a host its name.
    fn name(&mut self, host: Host, placement: Placement) {
        self.world.call(host, |machine, cx| {
            let config = BusConfig { human_nodename: placement.name(host), ..machine.config().clone() };
            machine.reconfigure(cx, config);
        });
    }

    /// Stops a node, and starts it again once its shard has another master.
    fn restart_after_failover(&mut self, host: Host) -> Result<(), Violation> {
        if self.is_master(host) && self.world.rng.bool() {
            self.hand_over_at_shutdown(host)?;
        }
        self.world.crash(host, HostState::Crashed);
        self.await_writer(&[(host + 3) % 6], self.world.config.node_timeout_ms + FAILOVER_MS)?;
        let absence_ms = self.world.rng.i64(0..1000);
        self.world.run_for(absence_ms)?;
        self.world.start_process(host);
        Ok(())
    }

    fn await_role(&mut self, host: Host) -> Result<(), Violation> {
        let waited = self.await_writer(&[host], FAILOVER_MS);
        waited.map(drop).map_err(|violation| match violation.checker {
            "failover-in-time" => Violation { checker: "masters-stay-spread", ..violation },
            _ => violation,
        })
    }
}
