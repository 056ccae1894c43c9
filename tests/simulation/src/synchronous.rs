//! A cluster with `replication-mode sync`. The faults come in rounds.
//!
//! The clients check that nothing they have seen is lost. After each round, all replicas must be members again, and all
//! shards must accept writes without delay.

use crate::at_rest::compare_replicas;
use crate::clients::{Clients, TAGS, end_expiry};
use crate::cluster::{compare_views, form};
use crate::migration;
use crate::plan::{Fault, MASTERS};
use crate::report::{self, note};
use crate::run::Run;
use crate::schedule;
use crate::servers::{Servers, call, fail, wait_for};
use std::io;
use std::time::Duration;

pub(crate) fn run(run: &Run) -> Clients {
    form(run);
    wait_until_healthy(run);
    let (clients, round_ms) = (Clients::default(), run.plan.duration_ms);
    for faults in run.plan.faults.chunk_by(|one, next| one.at_ms / round_ms == next.at_ms / round_ms) {
        let round = faults[0].at_ms / round_ms;
        schedule::run_round(run, &clients, round, faults, |fault| disturb(&run.servers, fault));
        wait_until_healthy(run);
    }
    end_expiry(run);
    wait_for("the replicas do not catch up", || compare_replicas(run));
    if run.plan.is_synchronous() {
        clients.cluster_lists.check_one_writer(Duration::ZERO, |key| !run.plan.migrates(key));
    }
    clients
}

fn disturb(servers: &Servers, fault: &Fault) {
    match *fault {
        Fault::Promote { node } => servers.tell(node, &["CLUSTER", "FAILOVER"]),
        Fault::Return { node, cause, lost, ms, .. } => {
            servers.restart(node, cause, Duration::from_millis(ms), || {
                servers.remove_files(node, lost);
                Vec::new()
            });
        }
        _ => servers.disturb(fault),
    }
}

fn wait_until_healthy(run: &Run) {
    wait_for("the cluster does not heal", || {
        compare_views(&run.servers)?;
        migration::check_ended(run)?;
        check_members(run)?;
        TAGS.iter().try_for_each(|tag| check_writes(run, tag))?;
        check_members(run)
    });
    note("the cluster is healthy");
}

/// Succeeds if each replica is connected, and in the in-sync set of its master.
fn check_members(run: &Run) -> io::Result<()> {
    for node in run.servers.all() {
        let info = run.servers.info(node, "replication")?;
        let (status, members) = (info.text("in_sync_status"), info.number("in_sync_replicas"));
        let replicas = run.servers.all().filter(|other| other % MASTERS == node % MASTERS).count() - 1;
        let is_in_sync = matches!(status, "replicated" | "member")
            && members == replicas as u64
            && info.text("in_sync_warning").is_empty();
        if info.text("master_link_status") == "down" || run.plan.is_synchronous() && !is_in_sync {
            let (link, warning) = (info.text("master_link_status"), info.text("in_sync_warning"));
            return fail(format!(
                "server {node} is {status}, with {members} in sync, link {link:?}: {warning}"
            ));
        }
    }
    Ok(())
}

/// Succeeds if a shard commits several writes as fast as network and disks allow, without the help of a timer.
fn check_writes(run: &Run, tag: &str) -> io::Result<()> {
    let key = format!("{tag}probe");
    let mut client = run.connect_to_master_of(&key)?;
    for _ in 0..3 {
        let began = report::elapsed();
        call(&mut client, &["INCR", &key])?;
        let took = report::elapsed() - began;
        if took > run.plan.longest_commit() {
            return fail(format!("a write to {key} takes {took:?}"));
        }
    }
    Ok(())
}
