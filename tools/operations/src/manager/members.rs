//! `--cluster add-node` and `del-node`.

use super::console::{Console, DisplayAddress};
use super::session::{SubcommandContext, SubcommandError, SubcommandResult, at};
use super::{check, create};
use crate::cluster::{ConnectedCluster, ConnectedNode, Required};
use crate::{losses, membership};
use client::printable;
use common::approval::{ChangePlan, PlanApproval};
use common::{Error, InterruptCounter, print_line};

pub(super) fn add(session: &SubcommandContext) -> SubcommandResult {
    let console = session.console;
    let (seed, address) = (session.address(1)?, session.address(0)?);
    console.step(format_args!(
        "Adding node {} to cluster {}",
        DisplayAddress(&address),
        DisplayAddress(&seed)
    ));
    let cluster = &mut session.load(&seed, Required::AllFacts)?;
    check::require_no_problems(session, cluster)?;
    let master = session.options.as_replica.then(|| choose_master(session, cluster)).transpose()?;
    let client = session.connect(&address).map_err(|error| {
        console.report_error(&error);
        console.fail(format_args!("[ERR] Sorry, can't connect to node {}", DisplayAddress(&address)))
    })?;
    let mut member = session.empty_node(client)?;
    let approval = &PlanApproval::without_losses();
    if membership::renew_id(&mut member)? {
        console.step(format_args!("The node has been in a cluster before. Its new ID is {}", member.node.id));
    }
    if master.is_none() {
        copy_functions(console, &mut cluster.members[0], &mut member, approval)?;
    }
    console.step(format_args!(
        "Send CLUSTER MEET to node {} to make it join the cluster.",
        DisplayAddress(&address)
    ));
    let new = cluster.members.len();
    cluster.members.push(member);
    if let Some(master) = master {
        print_line!("Waiting for the cluster to join");
        let mut on_second =
            |cluster: &ConnectedCluster, seconds| create::print_waiting(console, cluster, seconds);
        membership::introduce(cluster, &[new], &InterruptCounter::default(), &mut on_second)?;
        print_line!("");
        console.step(format_args!("Configure node as replica of {}.", at(cluster, master)));
        membership::replicate(cluster, new, master, approval)?;
    } else {
        membership::introduce(cluster, &[new], &InterruptCounter::default(), &mut |_, _| ())?;
    }
    create::wait_ready(cluster)?;
    console.ok("New node added correctly.");
    Ok(())
}

fn choose_master(session: &SubcommandContext, cluster: &ConnectedCluster) -> Result<usize, SubcommandError> {
    if let Some(id) = &session.options.master_id {
        let master = cluster.find_master(id);
        return master
            .ok_or_else(|| session.console.fail(format_args!("[ERR] No such master ID {}", printable(id))));
    }
    // Pick the master with the fewest replicas. Include masters without slots, which may be new and about to receive
    // some.
    let master = cluster
        .masters()
        .into_iter()
        .min_by_key(|&master| cluster.replicas_of(&cluster.node(master).id).len());
    let master = master.ok_or_else(|| session.console.fail("[ERR] The cluster has no master."))?;
    print_line!("Automatically selected master {}", at(cluster, master));
    Ok(master)
}

fn copy_functions(
    console: Console,
    from: &mut ConnectedNode,
    to: &mut ConnectedNode,
    approval: &PlanApproval,
) -> SubcommandResult {
    let reason = |error: Error| error.reply().map_or_else(|| error.to_string(), printable);
    console.step("Getting functions from cluster");
    if let Err(error) = membership::dump_functions(from) {
        console.step(format_args!(
            "No functions are copied, because the cluster refused FUNCTION DUMP (error = '{}')",
            reason(error)
        ));
        return Ok(());
    }
    let address = DisplayAddress(&to.node.address).to_string();
    console.step(format_args!("Send FUNCTION LIST to {address} to check that it has none"));
    let present = membership::list_functions(to).map_err(|error| {
        console.fail(format_args!(">>> Failed on CLUSTER LIST (error = '{}')\r", reason(error)))
    })?;
    if !present.is_empty() {
        return Err(console.fail(
            ">>> New node already contains functions. Remove them with FUNCTION FLUSH before you add it.\r",
        ));
    }
    console.step(format_args!("Send FUNCTION RESTORE to {address}"));
    membership::copy_functions(from, to, approval).map_err(|error| {
        console.fail(format_args!(
            ">>> Failed loading functions to the new node (error = '{}')\r",
            reason(error)
        ))
    })
}

/// Removes a node that owns no slots, even if it is unreachable.
pub(super) fn delete(session: &SubcommandContext) -> SubcommandResult {
    let console = session.console;
    let interrupt = &InterruptCounter::default();
    let (seed, given) = (session.address(0)?, session.arg(1));
    console.step(format_args!("Removing node {given} from cluster {}", DisplayAddress(&seed)));
    let cluster = &mut session.load(&seed, Required::AllFacts)?;
    membership::wait_loaded(cluster, interrupt)?;
    let id = given.to_ascii_lowercase();
    let Some(node) = cluster.nodes().find(|node| node.id == id) else {
        return Err(console.fail(format_args!("[ERR] No such node ID {given}")));
    };
    if node.slot_count() > 0 {
        return Err(console.fail(format_args!(
            "[ERR] Node {} is not empty! Reshard data away and try again.",
            DisplayAddress(&node.address)
        )));
    }
    if let Some(member) = cluster.find(&id).map(|member| &cluster.members[member])
        && member.node.is_master()
        && member.facts.info.keys() > 0
    {
        let address = DisplayAddress(&member.node.address);
        return Err(
            console.fail(format_args!("[ERR] Node {address} is not empty! Run --cluster fix and try again."))
        );
    }
    let plan = ChangePlan { losses: losses::of_removal(cluster, &id), ..ChangePlan::default() };
    let approval = &plan.approve_silently(&membership::KEEP_ALL_KEYS)?;
    console.step("Sending CLUSTER FORGET messages to the cluster...");
    membership::forget(cluster, &id, approval, interrupt, &mut |replica, master| {
        console.step(format_args!("{} as replica of {}", DisplayAddress(replica), DisplayAddress(master)));
    })?;
    let Some(removed) = cluster.find(&id) else { return Ok(()) };
    console.step(format_args!(
        "Sending CLUSTER RESET {} to the deleted node.",
        membership::reset_option(cluster)
    ));
    Ok(membership::reset(cluster, removed, approval, interrupt)?)
}
