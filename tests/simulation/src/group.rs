//! A master and its replicas, and the administrator who changes their roles.

use crate::at_rest::compare_replicas;
use crate::clients::{Clients, check_promotion, end_expiry};
use crate::plan::Fault;
use crate::run::Run;
use crate::schedule;
use crate::servers::{fail, wait_for};
use std::io;
use std::thread::sleep;
use std::time::Duration;

/// Runs the plan, and waits until all servers are equal.
pub(crate) fn run(run: &Run) -> Clients {
    for node in run.servers.all().skip(1) {
        follow(run, node, if run.plan.is_chain { node - 1 } else { 0 });
    }
    let clients = schedule::run(run, |fault| disturb(run, fault));
    wait_for("the servers do not accept their roles", || {
        promote(run, run.master());
        let master = run.servers.address(run.master()).ip().to_string();
        run.servers.all().try_for_each(|node| {
            let expected = if node == run.master() { "" } else { &master };
            let info = run.servers.info(node, "replication")?;
            if info.text("master_host") != expected || info.text("master_failover_state") != "no-failover" {
                run.servers.tell(node, &["FAILOVER", "ABORT"]);
                return fail(format!("server {node} follows {:?}", info.text("master_host")));
            }
            Ok(())
        })
    });
    end_expiry(run);
    wait_for("the servers do not become equal", || compare_replicas(run));
    clients
}

fn disturb(run: &Run, fault: &Fault) {
    match *fault {
        Fault::Promote { node } => {
            // Other faults can interrupt the check.
            let _ = check_promotion(run, node);
            promote(run, node);
        }
        Fault::HandOver { node } => hand_over(run, node),
        Fault::Follow { node, master } if node != run.master() => {
            let _ = follow_in_long_batch(run, node, master);
            run.allow_loss(node);
        }
        Fault::Restart { node, cause, ms } => {
            // Half of the replicas have their master in their configuration. The others start as masters.
            let role = || {
                let master = Some(run.master()).filter(|&master| master != node && ms % 2 == 0);
                let address = master.map(|master| run.servers.address(master));
                address.map_or(Vec::new(), |address| {
                    vec!["--replicaof".into(), address.ip().to_string(), address.port().to_string()]
                })
            };
            run.servers.restart(node, cause, Duration::from_millis(ms), role);
            run.allow_loss(node);
            sleep(Duration::from_millis(ms));
            follow(run, node, run.master());
        }
        _ => run.servers.disturb(fault),
    }
}

/// Makes a server a replica, unless it is the master of the group.
fn follow(run: &Run, node: usize, master: usize) {
    if node != run.master() {
        let address = run.servers.address(master);
        run.servers.tell(node, &["REPLICAOF", &address.ip().to_string(), &address.port().to_string()]);
        run.allow_loss(node);
    }
}

/// Changes the master of a replica while it has not applied all that it has received from the old one.
fn follow_in_long_batch(run: &Run, node: usize, master: usize) -> io::Result<()> {
    let (mut client, address) = (run.servers.connect_during_batch(node)?, run.servers.address(master));
    let (ip, port) = (address.ip().to_string(), address.port().to_string());
    client.try_send_all(&[["REPLICAOF", &ip, &port], ["DEBUG", "SLEEP", "0.01"]])?;
    (0..3).try_for_each(|_| client.try_receive().map(drop))
}

/// Makes a server the master of all others.
fn promote(run: &Run, master: usize) {
    run.servers.tell(master, &["REPLICAOF", "NO", "ONE"]);
    run.set_master(master);
    run.servers.all().filter(|&node| node != master).for_each(|node| follow(run, node, master));
}

/// Lets the master and a replica exchange their roles. The other replicas then form a chain.
fn hand_over(run: &Run, node: usize) {
    let (old, address) = (run.master(), run.servers.address(node));
    let (ip, port) = (address.ip().to_string(), address.port().to_string());
    run.servers.tell(old, &["FAILOVER", "TO", &ip, &port, "TIMEOUT", "100"]);
    sleep(Duration::from_millis(100));
    // The timeout ends only the wait for the replica's offset.
    run.servers.tell(old, &["FAILOVER", "ABORT"]);
    run.allow_loss(old);
    if run.servers.info(old, "replication").is_ok_and(|info| info.text("master_host") == ip) {
        run.set_master(node);
    }
}
