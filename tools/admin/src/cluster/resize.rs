//! `add-node`, `remove-node` and `fix`. Like `rebalance`, each plans from the state of the cluster, and skips the steps
//! that are done. So running it again continues it.

use super::change::Changer;
use crate::args::resize::{AddNode, Fix, RemoveNode, ResizeCommand};
use crate::error::Error;
use crate::interrupt::Interrupt;
use crate::operations::cluster::{Cluster, Member};
use crate::operations::{creator, membership, steady};
use crate::plan::{MASTERS_MIN, recovery, transfers};
use crate::survey::InSyncStatus;
use client::Address;

const NODE_ID_LEN: usize = 40;

pub fn run(command: ResizeCommand, interrupt: &Interrupt) -> Result<(), Error> {
    match command {
        ResizeCommand::AddNode(args) => add_node(&args, interrupt),
        ResizeCommand::RemoveNode(args) => remove_node(&args, interrupt),
        ResizeCommand::Rebalance(args) => super::rebalance::run(&args, interrupt),
        ResizeCommand::Fix(args) => fix(&args, interrupt),
    }
}

fn add_node(args: &AddNode, interrupt: &Interrupt) -> Result<(), Error> {
    let changer = &mut Changer::connect(&args.change, interrupt)?;
    changer.prepare()?;
    let mut member = creator::connect(&args.node, &changer.cluster.auth)?;
    let is_known = changer.cluster.find(&member.node.id).is_some();
    if !is_known && !changer.is_dry_run && membership::renew_id(&mut member)? {
        print_line!("{} has been in a cluster before. Its new ID is {}.", args.node, member.node.id);
    }
    let id = member.node.id.clone();
    let master = choose_master(changer, args, &member)?;
    join(changer, member, master.is_none())?;
    let cluster = &mut changer.cluster;
    let new = cluster.find(&id).expect("the node has joined");
    if let Some(master) = master {
        let address = cluster.node(master).address.clone();
        print_line!("Make {} a replica of {address}.", args.node);
        if !changer.is_dry_run {
            membership::replicate(cluster, new, master)?;
            changer.wait(steady::disagreement)?;
        }
        changer.conclude(format_args!("{} is a replica of {address}.", args.node));
        return Ok(());
    }
    // If the node has failed over since an earlier run, its successor gets the remaining slots.
    let master = cluster
        .successor(&id)
        .ok_or_else(|| Error::refused(&args.node, "is a replica of an unknown master"))?;
    if !args.no_slots {
        let masters = cluster.masters();
        let position = masters.iter().position(|&other| other == master).expect("a successor is a master");
        let shares = transfers::shares_with(&cluster.slots_of(&masters), position);
        changer.reach_shares(&masters, &shares)?;
    }
    let node = changer.cluster.nodes().find(|node| node.id == id).filter(|node| node.is_master());
    let role =
        node.map_or("a replica".to_owned(), |node| format!("a master with {} slots", node.slot_count()));
    changer.conclude(format_args!("{} is {role}.", args.node));
    Ok(())
}

/// Returns the master of the new node, if it becomes a replica.
fn choose_master(changer: &Changer<'_>, args: &AddNode, new: &Member) -> Result<Option<usize>, Error> {
    let cluster = &changer.cluster;
    let master = match &args.replica_of {
        Some(name) => cluster.successor(&changer.require(name)?.id),
        None if !args.replica => return Ok(None),
        None => match &new.node.master {
            Some(id) => cluster.successor(id),
            None => membership::least_replicated(cluster, &new.node.id),
        },
    };
    if new.node.slot_count() > 0 {
        return Err(Error::refused(&args.node, "cannot become a replica, because it owns slots"));
    }
    let master = master.filter(|&master| cluster.node(master).id != new.node.id);
    master.map(Some).ok_or_else(|| Error::refused(&args.node, "has no master to replicate"))
}

/// Makes a node a member, unless it is one.
fn join(changer: &mut Changer<'_>, mut member: Member, as_master: bool) -> Result<(), Error> {
    let cluster = &mut changer.cluster;
    let mut others = member.view.members().filter(|node| !node.is("myself")).peekable();
    let has_begun =
        others.peek().is_some() && others.all(|node| cluster.nodes().any(|known| known.id == node.id));
    drop(others);
    let known = cluster.find(&member.node.id);
    if known.is_none() {
        // After an interruption, the node can be in the middle of its handshakes.
        member.view.nodes.retain(|node| !node.is("handshake"));
        if !has_begun {
            creator::require_empty(&mut member)?;
        }
        print_line!("Add {} to the cluster.", member.node.address);
        if as_master
            && !changer.is_dry_run
            && !membership::list_functions(&mut cluster.members[0])?.is_empty()
        {
            membership::restore_functions(
                &mut member,
                &membership::dump_functions(&mut cluster.members[0])?,
            )?;
        }
        cluster.members.push(member);
    }
    let new = known.unwrap_or(cluster.members.len() - 1);
    if changer.is_dry_run {
        Ok(())
    } else {
        membership::introduce(cluster, &[new], changer.interrupt, &mut |_, _| ())
    }
}

fn remove_node(args: &RemoveNode, interrupt: &Interrupt) -> Result<(), Error> {
    let changer = &mut Changer::connect(&args.change, interrupt)?;
    let Some(node) = changer.lookup(&args.node)?.cloned() else { return finish_removal(changer, &args.node) };
    if changer.cluster.nodes().count() == 1 && node.slots.is_empty() {
        print_line!("{} belongs to no cluster.", node.address);
        return Ok(());
    }
    changer.leaving = Some(node.id.clone());
    changer.prepare()?;
    give_slots_away(changer, &node.id)?;
    let cluster = &mut changer.cluster;
    print_line!("Make all nodes forget {}.", node.address);
    if changer.is_dry_run {
        for replica in cluster.replicas_of(&node.id) {
            print_line!("Give its replica {} another master.", cluster.node(replica).address);
        }
    } else {
        membership::wait_loaded(cluster, interrupt)?;
        if cluster.nodes().any(|other| other.id == node.id && other.slot_count() > 0) {
            return Err(Error::refused(
                &node.address,
                "has become the owner of slots: run the same command again",
            ));
        }
        membership::forget(cluster, &node.id, interrupt, &mut |replica, master| {
            print_line!("Make {replica} a replica of {master}.");
        })?;
        if let Some(removed) = cluster.find(&node.id) {
            if !node.slots.is_empty() {
                membership::wait_for_clients_to_leave(&mut cluster.members[removed], interrupt)?;
            }
            membership::reset(&mut cluster.members[removed], interrupt)?;
        }
    }
    changer.conclude(format_args!("{} has left the cluster.", node.address));
    Ok(())
}

fn give_slots_away(changer: &mut Changer<'_>, id: &str) -> Result<(), Error> {
    let masters = changer.cluster.masters();
    let Some(old) = masters.iter().position(|&master| changer.cluster.node(master).id == id) else {
        return Ok(());
    };
    let slots = changer.cluster.slots_of(&masters);
    let shares = transfers::shares_without(&slots, old);
    let shares =
        shares.ok_or_else(|| Error::Usage("the last master of a cluster cannot be removed".into()))?;
    if !slots[old].is_empty() && shares.iter().filter(|&&share| share > 0).count() < MASTERS_MIN {
        print_line!(
            "Warning: with fewer than {MASTERS_MIN} masters, no replica can replace a master that fails."
        );
    }
    changer.reach_shares(&masters, &shares)
}

/// Handles a node that the cluster does not know. If an earlier run has not reset it, it still knows the cluster.
fn finish_removal(changer: &Changer<'_>, name: &str) -> Result<(), Error> {
    if let Ok(address) = name.parse::<Address>() {
        let mut member = Member::connect(&address, &changer.cluster.auth)?;
        let knows_cluster = changer.cluster.nodes().any(|node| member.view.by_id(&node.id).is_some());
        if knows_cluster && member.node.slots.is_empty() && !changer.is_dry_run {
            membership::reset(&mut member, changer.interrupt)?;
        }
    } else if name.len() != NODE_ID_LEN {
        return changer.require(name).map(drop);
    }
    print_line!("{name} does not belong to the cluster.");
    Ok(())
}

fn fix(args: &Fix, interrupt: &Interrupt) -> Result<(), Error> {
    let changer = &mut Changer::connect(&args.change, interrupt)?;
    if args.abandon_unreachable {
        require_no_copy(&mut changer.cluster)?;
    } else {
        let cluster = &changer.cluster;
        let no_election = recovery::advice(&cluster.members[0].view, |node| cluster.find(&node.id).is_some());
        no_election.inspect(|advice| print_line!("{advice}."));
        changer.wait(steady::obstacle).inspect_err(|_| {
            if require_no_copy(&mut changer.cluster).is_err() {
                print_line!("If the master is gone for good, 'balas cluster recover' promotes its replica.");
            } else if steady::missing_master(&mut changer.cluster).is_some() {
                print_line!("If the master is gone for good, --abandon-unreachable gives up its keys.");
            }
        })?;
    }
    changer.cluster.absent.iter().for_each(|absent| print_line!("Leaving out {}", absent.error));
    if changer.repair()? {
        changer.conclude("Every slot has one owner, which has all its keys.");
    } else {
        print_line!("No slot needs a repair.");
    }
    Ok(())
}

/// Fails if a replica has the keys of slots that would be abandoned. It would follow their new owner, and delete them.
fn require_no_copy(cluster: &mut Cluster) -> Result<(), Error> {
    let uncovered = cluster.uncovered();
    let is_uncovered = |slot: u16| uncovered.binary_search(&slot).is_ok();
    for absent in cluster.absent.iter().filter(|absent| absent.node.each_slot().any(is_uncovered)) {
        let replicas = cluster.replicas_of(&absent.node.id).into_iter();
        let replicas = replicas.map(|replica| (replica, cluster.members[replica].in_sync().status));
        if let Some((replica, status)) = replicas.min_by_key(|(_, status)| *status != InSyncStatus::Member) {
            let mut reason = format!(
                "has the keys of {}: promote it first, with 'balas cluster recover' or CLUSTER FAILOVER TAKEOVER",
                absent.node.address
            );
            if status == InSyncStatus::Outside {
                reason += ". It is outside the in-sync set, so this can lose acknowledged writes";
            }
            return Err(Error::refused(&cluster.node(replica).address, reason));
        }
    }
    Ok(())
}
