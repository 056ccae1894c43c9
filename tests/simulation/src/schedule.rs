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
pub fn run(run: &Run, disturb: impl Fn(&Fault) + Sync) -> Clients {
    let (plan, clients) = (run.plan, Clients::default());
    let began = report::elapsed();
    thread::scope(|scope| {
        let (clients, disturb) = (&clients, &disturb);
        let end = began + Duration::from_millis(plan.duration_ms);
        for (number, &work) in plan.clients.iter().enumerate() {
            let rng = Rng::with_seed(plan.seed ^ (number as u64 + 1) << 48);
            scope.spawn(move || clients.run(work, Actor { run, rng, number, connections: 0, end }));
        }
        for Timed { at_ms, fault } in &plan.faults {
            sleep((began + Duration::from_millis(*at_ms)).saturating_sub(report::elapsed()));
            report::note(&format!("{fault:?}"));
            scope.spawn(move || disturb(fault));
        }
    });
    report::note("the faults are over");
    run.servers.all().for_each(|node| drop(run.servers.connect_when_ready(node)));
    clients
}
