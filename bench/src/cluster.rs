//! Forms clusters of the servers to measure.

use crate::clock::{Stopwatch, sleep_ms};
use crate::error::BenchError;
use crate::server::{Server, Setup};
use std::path::Path;

/// How long a cluster may take to form, or to fail over.
const TIMEOUT_MS: u64 = 120_000;

/// Starts a node without slots, and introduces it to `others`.
pub fn start_node(program: &Path, mut setup: Setup, others: &[&Server]) -> Result<Server, BenchError> {
    setup.arguments += " --cluster-enabled yes --repl-diskless-sync-delay 0";
    let node = Server::start_with(program, &setup)?;
    node.run(&["CLUSTER", "SET-CONFIG-EPOCH", &(others.len() + 1).to_string()])?;
    for other in others {
        other.run(&["CLUSTER", "MEET", "127.0.0.1", &node.address.port.to_string()])?;
    }
    Ok(node)
}

/// Makes a node the replica of `master`. Waits until it has the data, and all `nodes` know it and are up.
pub fn replicate(replica: &Server, master: &Server, nodes: &[&Server]) -> Result<(), BenchError> {
    let has = |node: &Server, args: &[&str], text| node.ask(args).is_ok_and(|reply| reply.contains(text));
    let id = master.ask(&["CLUSTER", "MYID"])?;
    wait("the replica to know its master", || replica.run(&["CLUSTER", "REPLICATE", &id]).is_ok())?;
    wait("the cluster to form", || {
        let is_ready = |node: &&Server| {
            has(node, &["CLUSTER", "INFO"], "cluster_state:ok") && has(node, &["CLUSTER", "NODES"], "slave")
        };
        nodes.iter().all(is_ready) && has(replica, &["INFO", "replication"], "master_link_status:up")
    })
}

pub fn wait(what: &str, mut condition: impl FnMut() -> bool) -> Result<(), BenchError> {
    let watch = Stopwatch::start();
    while !condition() {
        if watch.elapsed_ms() > TIMEOUT_MS {
            return Err(BenchError::Failed(format!("timed out waiting for {what}")));
        }
        sleep_ms(2);
    }
    Ok(())
}
