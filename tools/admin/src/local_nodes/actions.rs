//! The actions that disturb and repair nodes. Each function blocks until its change has taken effect.

use super::ready;
use super::status::{self, TIMEOUT_MS, are_all_reachable, reachable, with_short_timeout};
use super::test_clients::{CONNECTION_NAME, wait_until_idle};
use client::{Address, Client};
use common::Error;
use common::parallel::in_parallel;
use local::dir::{LocalNodeRole, NodeDir};
use local::process::{self, ProcessState};
use local::up::LocalDeployment;
use local::{down, faults};
use operations::{replicas, steady};
use protocol::Value;
use std::slice;

pub(crate) fn kill(node: &NodeDir, local: &mut LocalDeployment<'_>) -> Result<(), Error> {
    let_replicas_catch_up(node, local);
    process::kill_and_wait(node)?;
    local.kill(|other| other.port == node.port);
    Ok(())
}

pub(crate) fn pause(node: &NodeDir, local: &LocalDeployment<'_>) -> Result<(), Error> {
    let_replicas_catch_up(node, local);
    process::pause(node)
}

pub(crate) fn resume(node: &NodeDir, local: &LocalDeployment<'_>) -> Result<(), Error> {
    process::resume(node)?;
    ready::wait_if_complete(local)
}

/// Restarts a node with its existing files and role. A running node is shut down cleanly first, and a paused node is killed.
pub(crate) fn restart(node: &NodeDir, local: &mut LocalDeployment<'_>) -> Result<(), Error> {
    if ProcessState::of(node) == ProcessState::Running {
        down::keep_role_at_stop(&local.dir, node);
        process::stop_all(slice::from_ref(node), local.interrupt)?;
    }
    local.kill(|other| other.port == node.port);
    local.start(slice::from_ref(node))?;
    ready::wait_if_complete(local)
}

pub(crate) fn isolate(node: &NodeDir, local: &LocalDeployment<'_>) -> Result<(), Error> {
    if local.dir.nodes.len() == 1 {
        return Err(Error::refused(&node.address(), "is the only node, so it cannot be isolated"));
    }
    prepare_for_network_fault(master_of(node, local).as_ref().unwrap_or(node), local);
    faults::isolate(&local.dir, node)
}

pub(crate) fn pause_replication(node: &NodeDir, local: &LocalDeployment<'_>) -> Result<(), Error> {
    let master = master_of(node, local);
    let master = master.ok_or_else(|| Error::refused(&node.address(), "is not a running replica"))?;
    prepare_for_network_fault(&master, local);
    faults::pause_replication(&local.dir, node)
}

/// Ends the faults of one node, or of all. If all nodes are reachable then, waits until they are ready and the replicas
/// have caught up.
pub(crate) fn heal(node: Option<&NodeDir>, local: &LocalDeployment<'_>) -> Result<(), Error> {
    faults::heal(&local.dir, |other| node.is_none_or(|node| node.port == other.port))?;
    ready::wait_if_complete(local)?;
    for replica in reachable(local).filter(|replica| !faults::has_any(replica)) {
        let Some(master) = master_of(replica, local).filter(faults::is_reachable) else {
            continue;
        };
        let wait = |timeout_ms| wait_caught_up(&master, &[replica.address()], timeout_ms, local);
        if wait(TIMEOUT_MS / 4).is_err() && are_all_reachable(local) {
            // TCP can take as long to resend as the partition has lasted. A new connection continues immediately.
            // Ignore errors: the configuration may forbid the command.
            let _ =
                Client::open(&replica.address(), &local.auth)?.request(&["CLIENT", "KILL", "TYPE", "master"]);
            wait(steady::TIMEOUT_MS)?;
        }
    }
    Ok(())
}

/// Returns the master of a node, if that is a running replica.
fn master_of(node: &NodeDir, local: &LocalDeployment<'_>) -> Option<NodeDir> {
    if ProcessState::of(node) != ProcessState::Running {
        return None;
    }
    let info = Client::open(&node.address(), &with_short_timeout(&local.auth)).ok()?.info().ok()?;
    status::node_at(&local.dir, info.number("master_port")?.try_into().ok()?).ok()
}

/// Makes the result of a fault independent of earlier tests. A shard that has never had data fails over differently: its
/// new master does not wipe the old one. An empty master therefore adds and deletes a function, which leaves no key behind.
fn prepare_for_network_fault(master: &NodeDir, local: &LocalDeployment<'_>) {
    const LIBRARY: &str = "#!lua name=balas_fault\nredis.register_function('balas_fault', function() end)";
    const COMMANDS: [&[&str]; 4] =
        [&["MULTI"], &["FUNCTION", "LOAD", LIBRARY], &["FUNCTION", "DELETE", "balas_fault"], &["EXEC"]];
    if master.role != LocalNodeRole::Sentinel
        && faults::is_reachable(master)
        && let Ok(mut client) = Client::open(&master.address(), &with_short_timeout(&local.auth))
        && client.call(&["DBSIZE"]).is_ok_and(|keys| keys == Value::Integer(0))
    {
        // Ignore errors: the configuration may forbid writes.
        let _ = COMMANDS.iter().try_for_each(|command| client.call(command).map(drop));
    }
    let_replicas_catch_up(master, local);
}

/// Waits for a node's replicas to catch up, so that a test does not randomly lose its last write.
fn let_replicas_catch_up(node: &NodeDir, local: &LocalDeployment<'_>) {
    if faults::is_reachable(node)
        && let Ok(mut master) = Client::open(&node.address(), &with_short_timeout(&local.auth))
        && let Ok(info) = master.info()
    {
        let ports: Vec<u16> = info.replicas().map(|replica| replica.address.port).collect();
        let replicas =
            reachable(local).filter(|other| ports.contains(&other.port) && !faults::has_any(other));
        // Ignore a timeout, because the test may be delaying a replica on purpose.
        let _ = wait_caught_up(node, &Vec::from_iter(replicas.map(NodeDir::address)), TIMEOUT_MS, local);
    }
}

fn wait_caught_up(
    master: &NodeDir,
    replicas: &[Address],
    timeout_ms: u64,
    local: &LocalDeployment<'_>,
) -> Result<(), Error> {
    let auth = with_short_timeout(&local.auth);
    replicas::wait_caught_up(
        &mut Client::open(&master.address(), &auth)?,
        replicas,
        &auth,
        timeout_ms,
        local.interrupt,
    )
}

/// Ends all network faults, waits for the clients' pending commands, runs FLUSHALL on all masters, and waits for the
/// replicas to catch up.
pub(crate) fn flush(local: &LocalDeployment<'_>) -> Result<(), Error> {
    let mut servers = local.dir.nodes.iter().filter(|node| node.role != LocalNodeRole::Sentinel);
    if let Some(node) = servers.find(|node| ProcessState::of(node) != ProcessState::Running) {
        let reason = "is not running, so it would keep its keys. Restart or resume it, or use a full reset";
        return Err(Error::refused(&node.address(), reason));
    }
    if local.dir.nodes.iter().any(faults::has_any) {
        heal(None, local)?;
    }
    ready::wait(local, None)?;
    let roles = status::roles(local)?;
    let LocalDeployment { auth, interrupt, .. } = local;
    in_parallel(roles.iter().filter(|server| server.master.is_none()), |master| {
        let followers = roles.iter().filter(|server| server.master == Some(master.port.into()));
        let addresses: Vec<Address> = followers.map(|server| Address::local(server.port)).collect();
        let mut client = Client::open(&Address::local(master.port), auth)?;
        // The wait is best effort: a background client shared between tests may never become idle, and the
        // configuration may forbid CLIENT.
        if client.request(&["CLIENT", "SETNAME", CONNECTION_NAME]).is_ok() {
            let _ = wait_until_idle(&mut client);
        }
        client.request(&["FLUSHALL", "SYNC"])?;
        replicas::wait_caught_up(&mut client, &addresses, auth, steady::TIMEOUT_MS, interrupt)
    })
    .map(drop)
}

/// Returns a heading, the node's log from byte `start`, and its process output.
pub(crate) fn log_of(node: &NodeDir, start: u64) -> String {
    let text = process::read_from(&node.log_path(), start) + &process::read_from(&node.output_path(), 0);
    let text = if text.is_empty() { "Nothing was logged since the last reset.\n" } else { &text };
    format!("==> {} <==\n{text}", node.address())
}
