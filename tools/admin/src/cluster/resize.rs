//! `add-node`, `remove-node` and `fix`. Like `rebalance`, they plan from the cluster's current state and skip completed
//! steps, so they can be resumed by running them again.

use super::align::SettingsCopyPlan;
use super::change::ClusterOperation;
use super::steps::ResizeRunner;
use crate::args::resize::{AddNodeArgs, FixArgs, RemoveNodeArgs, ResizeCommand};
use client::Address;
use client::topology::ClusterNode;
use common::approval::{AffectedData, AllowedDataLoss, KeySelection};
use common::table::plural;
use common::{Error, InterruptCounter, print_line};
use operations::cluster::{ConnectedCluster, ConnectedNode, require_one_node};
use operations::plan::recovery;
use operations::plan::resize::{MembershipStatus, PlannedNode, ResizePlanner};
use operations::{creator, losses, membership, restarted, steady};

const NODE_ID_LEN: usize = 40;
/// How long to wait for a synchronous master to remove a just-failed replica from its in-sync set: the replicas that
/// must acknowledge each write.
const DROP_MS: u64 = 3000;

pub(super) fn run(command: ResizeCommand, interrupt: &InterruptCounter) -> Result<(), Error> {
    match command {
        ResizeCommand::AddNode(args) => add_node(&args, interrupt),
        ResizeCommand::RemoveNode(args) => remove_node(&args, interrupt),
        ResizeCommand::Rebalance(args) => super::rebalance::run(&args, interrupt),
        ResizeCommand::Fix(args) => fix(&args, interrupt),
    }
}

fn add_node(args: &AddNodeArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let operation = &mut ClusterOperation::connect(&args.change, interrupt)?;
    require_one_node(&args.node, &operation.cluster.auth)?;
    operation.wait_at_most(steady::TIMEOUT_MS, steady::handshake_of(&args.node, &operation.cluster.auth)?)?;
    finish_meeting(operation, &args.node)?;
    if args.replica {
        operation.wait(steady::obstacle)?;
        let id = ConnectedNode::connect_checked(&args.node, &operation.cluster.auth)?.node.id;
        // Wait if the choice of master depends on an unreachable node. On timeout, assume that the node will not
        // return, and continue.
        operation
            .wait_at_most(steady::TIMEOUT_MS, |cluster| doubt_about_master(cluster, &id))
            .or_else(|_| interrupt.check())?;
    }
    operation.prepare()?;
    let member = ConnectedNode::connect_checked(&args.node, &operation.cluster.auth)?;
    let master = choose_master(operation, args, &member)?;
    let known = operation.cluster.find(&member.node.id);
    let (subject, alignment) = match known {
        Some(known) => (known, SettingsCopyPlan::default()),
        None => {
            let new = enlist(&mut operation.cluster, member)?;
            (new, SettingsCopyPlan::plan(&mut operation.cluster, new, args.keep_settings)?)
        }
    };
    let mut facts = facts_of(&operation.cluster);
    let receiver = match known {
        // If the node has failed over since an earlier run, the master that replaced it gets the remaining slots.
        Some(known) => operation.cluster.successor(&facts.node(known).id),
        None => {
            facts.0[subject].membership = MembershipStatus::New;
            Some(subject)
        }
    };
    let steps = match (master, receiver) {
        (Some(master), _) => facts.add_replica(subject, master, args.replica),
        (None, Some(_)) => facts.add_master(receiver.filter(|_| !args.no_slots)),
        (None, None) => return Err(Error::refused(&args.node, "is a replica of an unknown master")),
    };
    let mut runner = ResizeRunner {
        operation,
        facts,
        subject,
        name: &args.node,
        waits_for_data: !args.no_wait,
        alignment,
    };
    if runner.approve_and_run(&steps)? && master.is_none() {
        let cluster = &runner.operation.cluster;
        match cluster.nodes().find(|node| node.id == runner.facts.node(subject).id && node.is_master()) {
            Some(node) => {
                print_line!("{} is a master with {}.", args.node, plural(node.slot_count(), "slot"))
            }
            None => print_line!("{} is a replica.", args.node),
        }
    }
    Ok(())
}

fn facts_of(cluster: &ConnectedCluster) -> ResizePlanner {
    let members = cluster.members.iter().map(|member| PlannedNode {
        node: member.node.clone(),
        membership: MembershipStatus::Member,
        needed_replicas: member.needed_replicas(),
        lacks_replicas: member.lacks_replicas(),
    });
    let absent = cluster.absent.iter().map(|absent| PlannedNode {
        node: absent.node.clone(),
        membership: MembershipStatus::Absent,
        needed_replicas: 0,
        lacks_replicas: false,
    });
    ResizePlanner(members.chain(absent).collect())
}

/// Completes an interrupted join. A node that crashes while joining can forget the members that already know it, and
/// would then ignore their pings forever.
fn finish_meeting(operation: &mut ClusterOperation<'_>, address: &Address) -> Result<(), Error> {
    let new = ConnectedNode::connect_checked(address, &operation.cluster.auth)?;
    match operation.cluster.find(&new.node.id) {
        Some(member)
            if new.view.nodes.len() == 1 && new.node.slots.is_empty() && !operation.consent.dry_run =>
        {
            operation
                .plan
                .steps
                .push(format!("Finish joining {address} to the cluster, which an earlier run started."));
            operation.finish_earlier_run(|operation, _| {
                membership::introduce(&mut operation.cluster, &[member], operation.interrupt, &mut |_, _| ())
            })
        }
        _ => Ok(()),
    }
}

/// Returns the index of the master that the new node will replicate, or `None` if the node joins as a master.
fn choose_master(
    operation: &ClusterOperation<'_>,
    args: &AddNodeArgs,
    new: &ConnectedNode,
) -> Result<Option<usize>, Error> {
    let in_need = facts_of(&operation.cluster).masters_in_need(&new.node.id).first().copied();
    let cluster = &operation.cluster;
    let master = match &args.replica_of {
        Some(name) => cluster.successor(&operation.require(name)?.id),
        None if !args.replica => return Ok(None),
        None => match &new.node.master {
            Some(id) if cluster.find(&new.node.id).is_some() => cluster.successor(id),
            _ => in_need.or_else(|| membership::least_replicated(cluster, &new.node.id)),
        },
    };
    if new.node.slot_count() > 0 {
        return Err(Error::refused(&args.node, "cannot become a replica because it owns slots"));
    }
    let master = master.filter(|&master| cluster.node(master).id != new.node.id);
    master.map(Some).ok_or_else(|| Error::refused(&args.node, "has no master to replicate"))
}

/// Returns a reason to wait before choosing a master for the replica `new`. Masters that reject writes for lack of
/// replicas are preferred, but while a node is unreachable, it can be unclear which master needs the replica most.
fn doubt_about_master(cluster: &ConnectedCluster, new: &str) -> Option<String> {
    let is_empty_master = |node: &ClusterNode| node.is_master() && node.slots.is_empty();
    let doubt = match facts_of(cluster).masters_in_need(new)[..] {
        [] if cluster.members[0].needed_replicas() > 0 => {
            let absent = cluster.absent.iter().find(|absent| is_empty_master(&absent.node))?;
            format!("{}, and it may need the replica", absent.error)
        }
        [first, .., last] if !is_empty_master(cluster.node(first)) && is_empty_master(cluster.node(last)) => {
            let first = &cluster.node(first).address;
            let last = &cluster.node(last).address;
            format!("{last} needs the replica, but so does {first}, unless a node returns to it")
        }
        _ => return None,
    };
    Some(format!("{doubt}. Pass --replica-of to choose now"))
}

/// Checks that a node may join, and adds it to the local member list without changing the cluster.
fn enlist(cluster: &mut ConnectedCluster, new: ConnectedNode) -> Result<usize, Error> {
    let is_known = |line: &ClusterNode| cluster.nodes().any(|known| known.id == line.id);
    if is_known(&new.node) {
        let reason = "belongs to the cluster, but has not answered at its address there";
        return Err(Error::refused(&new.node.address, reason));
    }
    // The node may already know members of this cluster, if an earlier run was interrupted or the node was removed
    // while down. Reject it only for knowing nodes outside the cluster.
    let is_stranger = |line: &ClusterNode| {
        !["myself", "handshake", "noaddr"].iter().any(|flag| line.is(flag)) && !is_known(line)
    };
    let content = if new.node.master.as_ref().is_some_and(|id| cluster.successor(id).is_some()) {
        // The node replicates a member of this cluster, so accept it. Any other nodes that it knows must be former
        // members.
        None
    } else if new.view.nodes.iter().any(is_stranger) {
        Some("knows other nodes")
    } else if new.node.is_master() || !cluster.is_known_to(&new) {
        // Require an empty node. If it claimed slots, the ownership conflict would make one side delete its keys.
        membership::own_data(&new)
    } else {
        None
    };
    if let Some(what) = content {
        return Err(creator::not_empty(&new, what));
    }
    cluster.members.push(new);
    Ok(cluster.members.len() - 1)
}

fn remove_node(args: &RemoveNodeArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let operation = &mut ClusterOperation::connect(&args.change, interrupt)?;
    let Some(node) = operation.lookup(&args.node)?.cloned() else {
        return finish_removal(operation, &args.node);
    };
    if operation.cluster.nodes().count() == 1 && node.slots.is_empty() {
        print_line!("{} does not belong to a cluster.", node.address);
        return Ok(());
    }
    operation.leaving = Some(node.id.clone());
    if operation.cluster.find(&node.id).is_none() {
        // The node is unreachable. Fail early if a master serves no keys until this node returns with writes that the
        // master may lack, because the cluster would never stabilize.
        operation.wait_at_most(DROP_MS, |cluster| {
            restarted::require_not_awaited(cluster, &node.id).err().map(|error| error.to_string())
        })?;
    }
    operation.prepare()?;
    let Some(subject) = operation.cluster.nodes().position(|other| other.id == node.id) else {
        return finish_removal(operation, &args.node);
    };
    let facts = facts_of(&operation.cluster);
    let steps = facts.remove(subject)?;
    let mut runner = ResizeRunner {
        operation,
        facts,
        subject,
        name: &node.address,
        waits_for_data: false,
        alignment: SettingsCopyPlan::default(),
    };
    if runner.approve_and_run(&steps)? {
        print_line!("{} has left the cluster.", node.address);
    }
    Ok(())
}

/// Finishes removing a node that the cluster has already forgotten. Resets the node if an interrupted run did not.
fn finish_removal(operation: &mut ClusterOperation<'_>, name: &str) -> Result<(), Error> {
    if let Ok(address) = name.parse::<Address>() {
        let ClusterOperation { cluster, plan, .. } = operation;
        // An address that does not answer is an error: if it is misspelled, the intended node still has its keys.
        let member = ConnectedNode::connect(&address, &cluster.auth).inspect_err(|_| {
            print_line!("The cluster lists no node at {address}. If that node is removed and shut down, nothing is left to do.");
        })?;
        if cluster.is_known_to(&member) && member.node.slots.is_empty() {
            let removed = cluster.members.len();
            cluster.members.push(member);
            plan.steps.push(format!("Make {address} forget the cluster."));
            plan.losses.extend(losses::of_dataset(cluster, removed));
            let Some(approval) = operation.approve(&membership::KEEP_ALL_KEYS)? else { return Ok(()) };
            membership::reset(&mut operation.cluster, removed, &approval, operation.interrupt)?;
        }
    } else if name.len() != NODE_ID_LEN {
        return operation.require(name).map(drop);
    }
    print_line!("{name} does not belong to the cluster.");
    Ok(())
}

fn fix(args: &FixArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let operation = &mut ClusterOperation::connect(&args.change, interrupt)?;
    if args.abandon_unreachable {
        losses::require_no_copy(&mut operation.cluster)?;
        operation.wait(steady::obstacle_to_abandoning)?;
    } else {
        let cluster = &operation.cluster;
        let no_election = recovery::advice(&cluster.members[0].view, |node| cluster.find(&node.id).is_some());
        no_election.inspect(|advice| print_line!("{advice}."));
        operation.wait(steady::obstacle).inspect_err(|_| {
            if losses::require_no_copy(&mut operation.cluster).is_err() {
                print_line!("If the master is gone for good, 'balas cluster recover' promotes its replica.");
            } else if steady::missing_master(&operation.cluster).is_some() {
                print_line!("If the master is gone for good, --abandon-unreachable discards its keys.");
            }
        })?;
    }
    let repairs = operation.plan_repairs()?;
    if repairs.is_empty() {
        print_line!("No slots need repair.");
    }
    let permit =
        AllowedDataLoss::to_delete(args.abandon_unreachable.then(|| AffectedData::Keys(KeySelection::all())));
    let Some(approval) = operation.approve(&permit)?.filter(|_| !repairs.is_empty()) else { return Ok(()) };
    if args.abandon_unreachable {
        // Check again: a master may have come back while we were waiting for confirmation.
        operation.wait(steady::obstacle_to_abandoning)?;
    }
    operation.repair(&repairs, &approval)?;
    print_line!("Every slot has one owner, which has all its keys.");
    Ok(())
}
