//! A cluster, and the administrator who forms it, starts failovers and moves slots.

use crate::at_rest::compare_replicas;
use crate::clients::{Clients, end_expiry};
use crate::migration;
use crate::plan::{Cause, Fault, MASTERS, MAX_STARTS, Promise};
use crate::report;
use crate::resharding::{Administrator, Views};
use crate::run::Run;
use crate::schedule;
use crate::servers::{Info, Servers, call, fail, wait_for};
use std::io;
use std::thread::sleep;
use std::time::Duration;

const SLOTS: usize = 16384;

/// Forms a cluster, runs the plan, and waits until all servers agree.
pub(crate) fn run(run: &Run) -> Clients {
    form(run);
    let administrator = Administrator::default();
    let end = report::elapsed() + Duration::from_millis(run.plan.duration_ms);
    let clients = schedule::run(run, |fault| match *fault {
        Fault::Promote { node } if run.plan.promise == Promise::NoDelays => fail_over_during_waits(run, node),
        Fault::Promote { node } => run.servers.tell(node, &["CLUSTER", "FAILOVER"]),
        Fault::MoveSlot { key, to } => {
            while report::elapsed() < end
                && let Err(error) = administrator.move_slot(&run.servers, key, to)
            {
                report::note(&format!("{fault:?}: {error}"));
                sleep(Duration::from_millis(run.plan.duration_ms / 10));
            }
        }
        _ => run.servers.disturb(fault),
    });
    let settle = || {
        wait_for("the cluster does not settle", || {
            administrator.complete_all(&run.servers).or_else(fail)?;
            compare_views(&run.servers)?;
            migration::check_ended(run)?;
            end_expiry(run);
            compare_replicas(run)
        })
    };
    settle();
    if run.plan.promise == Promise::NoDelays && 2 * run.servers.all().len() <= MAX_STARTS {
        restart_all(&run.servers);
        settle();
    }
    // A master that imports a slot takes a new epoch without the others, as in Redis. With changes of master at the same
    // time, this can be an old one.
    let has_ordered_epochs = |key: &str| {
        !run.plan.migrates(key) && (run.plan.promise != Promise::Nothing || !administrator.has_moved(key))
    };
    clients.cluster_lists.check_one_writer(allowed_overlap(run), has_ordered_epochs);
    clients
}

/// Runs CLUSTER FAILOVER while clients send WAIT to the master. It must succeed.
fn fail_over_during_waits(run: &Run, replica: usize) {
    let mut clients: Vec<_> = (0..10).map(|_| run.servers.connect_when_ready(replica % MASTERS)).collect();
    run.servers.tell(replica, &["CLUSTER", "FAILOVER"]);
    for client in &mut clients {
        client.send(&["WAIT", "9", "1"]);
        sleep(Duration::from_micros(20));
    }
    wait_for("CLUSTER FAILOVER has given up", || {
        match run.servers.info(replica, "replication")?.text("role") {
            "master" => Ok(()),
            role => fail(role),
        }
    });
}

/// Shuts one master down, and the other servers when they have saved it as failed. Then starts all of them.
/// The cluster must be up again soon.
fn restart_all(servers: &Servers) {
    const STOP_MS: u64 = 2500;
    /// Masters wait for two seconds after their start.
    const LONGEST_START: Duration = Duration::from_secs(5);
    std::thread::scope(|scope| {
        for node in servers.all() {
            let ms = if node == MASTERS - 1 { STOP_MS } else { 100 };
            scope.spawn(move || {
                sleep(Duration::from_millis(STOP_MS - ms));
                servers.disturb(&Fault::Restart { node, cause: Cause::Shutdown, ms });
            });
        }
    });
    let started = report::elapsed();
    wait_for("the cluster does not start again", || compare_views(servers));
    let took = report::elapsed() - started;
    if took > LONGEST_START {
        report::violation(&format!("the cluster was down for {took:?} after a restart of all servers"));
    }
}

/// How long a replaced master may accept writes. Without leases, it does so until it misses the other masters.
fn allowed_overlap(run: &Run) -> Duration {
    let timeout_ms: u64 = run.plan.servers[0]["cluster-node-timeout"].parse().expect("a number");
    let is_balas =
        |node| run.servers.info(node, "server").is_ok_and(|info| !info.text("balas_version").is_empty());
    let has_leases = timeout_ms >= 500 && run.servers.all().all(is_balas);
    Duration::from_millis(if has_leases { 0 } else { 2 * timeout_ms })
}

/// Makes a cluster of new servers.
pub(crate) fn form(run: &Run) {
    let servers = &run.servers;
    let mut ids = Vec::new();
    for node in servers.all() {
        let mut client = servers.connect_when_ready(node);
        ids.push(client.ask(&["CLUSTER", "MYID"]));
        client.ok(&["CLUSTER", "SET-CONFIG-EPOCH", &(node + 1).to_string()]);
        if node < MASTERS {
            let (first, end) = (SLOTS * node / MASTERS, SLOTS * (node + 1) / MASTERS);
            client.ok(&["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &(end - 1).to_string()]);
        }
        let first = servers.address(0);
        client.ok(&["CLUSTER", "MEET", &first.ip().to_string(), &first.port().to_string()]);
    }
    for replica in servers.all().skip(MASTERS) {
        let replicate = ["CLUSTER", "REPLICATE", &ids[replica % MASTERS]];
        wait_for("a server does not become a replica", || servers.call(replica, &replicate));
    }
    wait_for("the servers do not form a cluster", || {
        compare_views(servers)?;
        servers.all().try_for_each(|node| {
            let nodes = servers.call(node, &["CLUSTER", "NODES"])?.to_string();
            if nodes.matches("slave").count() == ids.len() - MASTERS { Ok(()) } else { fail(nodes) }
        })?;
        compare_replicas(run)
    });
    // The list of servers is saved in the background. One that is killed before this would not know the others.
    sleep(Duration::from_millis(200) + Duration::from_nanos(4 * run.plan.tuning.sync_ns.1));
}

/// Succeeds if the cluster is up for all servers, and they agree who serves which slots.
pub(crate) fn compare_views(servers: &Servers) -> io::Result<()> {
    let mut views = Views::default();
    for node in servers.all() {
        let mut client = servers.connect(node)?;
        if Info::from(call(&mut client, &["CLUSTER", "INFO"])?).text("cluster_state") != "ok" {
            return fail(format!("the cluster is down for server {node}"));
        }
        views.add(node, &call(&mut client, &["CLUSTER", "NODES"])?.to_string());
    }
    views.agreed().map(drop).or_else(fail)
}
