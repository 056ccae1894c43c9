//! What happens while the servers run: clients send commands, and faults disturb them.

use crate::clients::Clients;
use crate::plan::{Fault, Timed};
use crate::report;
use crate::run::{Actor, Run};
use fastrand::Rng;
use std::thread::{self, sleep};
use std::time::Duration;

/// Starts the clients and the faults of the plan. Returns what the clients have seen when all have ended, and all servers
/// reply again.
pub(crate) fn run(run: &Run, disturb: impl Fn(&Fault) + Sync) -> Clients {
    let clients = Clients::default();
    run_round(run, &clients, 0, &run.plan.faults, disturb);
    clients
}

/// Like [`run`], for one of several rounds. The times of `faults` count from the beginning of round 0.
pub(crate) fn run_round(
    run: &Run,
    clients: &Clients,
    round: u64,
    faults: &[Timed],
    disturb: impl Fn(&Fault) + Sync,
) {
    let (plan, began) = (run.plan, report::elapsed());
    thread::scope(|scope| {
        let disturb = &disturb;
        let end = began + Duration::from_millis(plan.duration_ms);
        for (number, &work) in (round as usize * plan.clients.len()..).zip(&plan.clients) {
            let rng = Rng::with_seed(plan.seed ^ (number as u64 + 1) << 48);
            scope.spawn(move || clients.run(work, Actor { run, rng, number, connections: 0, end }));
        }
        for Timed { at_ms, fault } in faults {
            sleep(
                (began + Duration::from_millis(at_ms - round * plan.duration_ms))
                    .saturating_sub(report::elapsed()),
            );
            report::note(&format!("{fault:?}"));
            scope.spawn(move || disturb(fault));
        }
    });
    report::note("the faults are over");
    run.servers.all().for_each(|node| drop(run.servers.connect_when_ready(node)));
}
