//! `add-node`, `remove-node` and `fix`. Like `rebalance`, each plans from the state of the cluster, and skips the steps
//! that are done. So running it again continues it.

use super::change::Changer;
use crate::args::resize::{AddNode, Fix, RemoveNode, ResizeCommand};
use client::topology::Node;
use client::{Address, Client, MasterLink};
use common::approval::{Approval, Data, Keys, Permit};
use common::print_line;
use operations::cluster::{Cluster, Member};
use operations::plan::recovery;
use operations::plan::transfers::{self, Transfer};
use operations::{creator, losses, membership, replicas, steady};
use survey::machines::MASTERS_MIN;
use survey::{Error, Interrupt};

const NODE_ID_LEN: usize = 40;
/// In this time, a synchronous master that has all writes drops a replica that has just failed.
const DROP_MS: u64 = 3000;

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
    changer.wait_at_most(steady::PATIENCE_MS, steady::handshake_of(&args.node, &changer.cluster.auth)?)?;
    finish_meeting(changer, &args.node)?;
    if args.replica {
        changer.wait(steady::obstacle)?;
        let id = creator::connect(&args.node, &changer.cluster.auth)?.node.id;
        // After the timeout, the missing node counts as lost.
        changer
            .wait_at_most(steady::PATIENCE_MS, |cluster| doubt_about_master(cluster, &id))
            .or_else(|_| interrupt.check())?;
    }
    changer.prepare()?;
    let member = creator::connect(&args.node, &changer.cluster.auth)?;
    let master = choose_master(changer, args, &member)?;
    let joining = Joining::plan(changer, member, master)?;
    if joining.is_new {
        super::align::new_member(changer, joining.member, args.keep_settings)?;
    }
    match master {
        Some(master) => add_replica(changer, args, &joining, master),
        None => add_master(changer, args, &joining),
    }
}

/// A node that crashes while it joins can forget the members, which still know it. It would ignore their pings for ever.
fn finish_meeting(changer: &mut Changer<'_>, address: &Address) -> Result<(), Error> {
    let new = creator::connect(address, &changer.cluster.auth)?;
    let cluster = &mut changer.cluster;
    match cluster.find(&new.node.id) {
        Some(member)
            if new.view.nodes.len() == 1 && new.node.slots.is_empty() && !changer.consent.dry_run =>
        {
            membership::introduce(cluster, &[member], changer.interrupt, &mut |_, _| ())
        }
        _ => Ok(()),
    }
}

fn add_replica(
    changer: &mut Changer<'_>,
    args: &AddNode,
    joining: &Joining,
    master: usize,
) -> Result<(), Error> {
    let Node { id, address, .. } = changer.cluster.node(master).clone();
    changer.plan.steps.push(format!("Make {} a replica of {address}.", args.node));
    let new = changer.cluster.node(joining.member).id.clone();
    for other in masters_in_need(&mut changer.cluster, &new).into_iter().filter(|&other| other != master) {
        let other = &changer.cluster.node(other).address;
        changer.plan.steps.push(format!("Warning: {other} still has too few replicas to accept writes."));
    }
    if !joining.is_new && changer.cluster.node(joining.member).master.as_ref() != Some(&id) {
        changer.plan.losses.extend(losses::of_dataset(&mut changer.cluster, joining.member)?);
    }
    let gives_share = args.replica && completes_shard(&mut changer.cluster, master, joining.member);
    let moves = if gives_share { plan_share(changer, master)? } else { Vec::new() };
    let goals = changer.goals(&changer.cluster.masters(), &moves);
    let Some(approval) = changer.approve(&joining.permit)? else { return Ok(()) };
    joining.run(changer, &approval)?;
    membership::replicate(&mut changer.cluster, joining.member, master, &approval)?;
    changer.wait(steady::disagreement)?;
    if !args.no_wait {
        wait_for_data(changer, &args.node)?;
    }
    print_line!("{} is a replica of {address}.", args.node);
    if gives_share {
        changer.wait_at_most(steady::PATIENCE_MS, |cluster| {
            let master = cluster.successor(&id)?;
            cluster.members[master]
                .lacks_replicas()
                .then(|| format!("{address} has too few in-sync replicas"))
        })?;
    }
    changer.reach(&goals, &approval).inspect_err(|_| {
        print_line!("If {address} has some slots already, run add-node for that master instead.");
    })
}

/// Waits for the first sync of a replica. There is no timeout while the sync runs.
fn wait_for_data(changer: &mut Changer<'_>, replica: &Address) -> Result<(), Error> {
    loop {
        let mut is_syncing = false;
        let outcome = changer.wait_at_most(steady::PATIENCE_MS, |cluster| {
            let info = Client::open(replica, &cluster.auth).and_then(|mut client| client.info());
            is_syncing = info.as_ref().is_ok_and(|info| info.text("master_sync_in_progress") == "1");
            match info {
                Err(error) => Some(error.to_string()),
                Ok(_) if is_syncing => Some(format!("{replica} copies the data of its master")),
                Ok(info) => (info.link() == Some(MasterLink::Down))
                    .then(|| format!("{replica} has no link to its master")),
            }
        });
        if !is_syncing || !matches!(outcome, Err(Error::TimedOut { .. })) {
            return outcome;
        }
    }
}

/// Whether a master without slots needs replicas to accept writes, and has enough with `new`.
fn completes_shard(cluster: &mut Cluster, master: usize, new: usize) -> bool {
    let others = cluster.replicas_of(&cluster.node(master).id).into_iter().filter(|&other| other != new);
    let count = others.chain([new]).filter(|&replica| !cluster.node(replica).is("nofailover")).count();
    let master = &mut cluster.members[master];
    let needed = master.needed_replicas().max(master.lacks_replicas().into());
    master.node.slots.is_empty() && (1..=count).contains(&needed)
}

/// Plans the transfers that give a master its share of the slots.
fn plan_share(changer: &mut Changer<'_>, master: usize) -> Result<Vec<Transfer>, Error> {
    let masters = changer.cluster.masters();
    let position = masters.iter().position(|&other| other == master).expect("it is a master");
    let slots = changer.cluster.slots_of(&masters);
    let moves = transfers::reach(&slots, &transfers::shares_with(&slots, position));
    changer.plan_transfers(&masters, &moves)?;
    Ok(moves)
}

fn add_master(changer: &mut Changer<'_>, args: &AddNode, joining: &Joining) -> Result<(), Error> {
    let cluster = &changer.cluster;
    // If the node has failed over since an earlier run, its successor gets the remaining slots.
    let master = cluster
        .successor(&cluster.node(joining.member).id)
        .ok_or_else(|| Error::refused(&args.node, "is a replica of an unknown master"))?;
    let (masters, mut moves) = (cluster.masters(), Vec::new());
    let needs_replicas = !args.no_slots && changer.cluster.members[master].lacks_replicas();
    if needs_replicas {
        changer.plan.steps.push(
            "Move no slots yet, because the node refuses writes without replicas. 'add-node --replica' moves them \
             when it has enough.".to_owned(),
        );
    } else if !args.no_slots {
        moves = plan_share(changer, master)?;
    }
    let Some(approval) = changer.approve(&joining.permit)? else { return Ok(()) };
    joining.run(changer, &approval)?;
    let id = changer.cluster.node(joining.member).id.clone();
    changer.transfer(&masters, &moves, &approval)?;
    let node = changer.cluster.nodes().find(|node| node.id == id).filter(|node| node.is_master());
    let role =
        node.map_or("a replica".to_owned(), |node| format!("a master with {} slots", node.slot_count()));
    print_line!("{} is {role}.", args.node);
    Ok(())
}

/// Returns the master of the new node, if it becomes a replica.
fn choose_master(changer: &mut Changer<'_>, args: &AddNode, new: &Member) -> Result<Option<usize>, Error> {
    let in_need = masters_in_need(&mut changer.cluster, &new.node.id).first().copied();
    let cluster = &changer.cluster;
    let master = match &args.replica_of {
        Some(name) => cluster.successor(&changer.require(name)?.id),
        None if !args.replica => return Ok(None),
        None => match &new.node.master {
            Some(id) if cluster.find(&new.node.id).is_some() => cluster.successor(id),
            _ => in_need.or_else(|| membership::least_replicated(cluster, &new.node.id)),
        },
    };
    if new.node.slot_count() > 0 {
        return Err(Error::refused(&args.node, "cannot become a replica, because it owns slots"));
    }
    let master = master.filter(|&master| cluster.node(master).id != new.node.id);
    master.map(Some).ok_or_else(|| Error::refused(&args.node, "has no master to replicate"))
}

/// Returns the masters that refuse writes until they get another replica, first those with slots.
fn masters_in_need(cluster: &mut Cluster, except: &str) -> Vec<usize> {
    let mut masters = cluster.masters();
    masters.retain(|&master| cluster.node(master).id != except && cluster.members[master].lacks_replicas());
    masters.sort_by_key(|&master| cluster.node(master).slots.is_empty());
    masters
}

/// Says why the node `new` would become the replica of another master if a missing node returned.
fn doubt_about_master(cluster: &mut Cluster, new: &str) -> Option<String> {
    let is_empty_master = |node: &Node| node.is_master() && node.slots.is_empty();
    let doubt = match masters_in_need(cluster, new)[..] {
        [] if cluster.members[0].needed_replicas() > 0 => {
            let absent = cluster.absent.iter().find(|absent| is_empty_master(&absent.node))?;
            format!("{}, and it may need the replica", absent.error)
        }
        [first, .., last] if !is_empty_master(cluster.node(first)) && is_empty_master(cluster.node(last)) => {
            let (first, last) = (&cluster.node(first).address, &cluster.node(last).address);
            format!("{last} needs the replica, but so does {first}, unless a node returns to it")
        }
        _ => return None,
    };
    Some(format!("{doubt}. With --replica-of, you choose at once"))
}

/// The step that makes a node a member, unless it is one.
struct Joining {
    member: usize,
    is_new: bool,
    as_master: bool,
    /// The function libraries of the cluster replace those of the node.
    permit: Permit,
}

impl Joining {
    /// Adds the node to the members of this process only. `master` is given if it becomes a replica.
    fn plan(changer: &mut Changer<'_>, mut node: Member, master: Option<usize>) -> Result<Joining, Error> {
        let (cluster, as_master) = (&mut changer.cluster, master.is_none());
        if let Some(member) = cluster.find(&node.node.id) {
            return Ok(Joining { member, is_new: false, as_master, permit: membership::KEEP_ALL_KEYS });
        }
        if cluster.nodes().any(|known| known.id == node.node.id) {
            return Err(Error::refused(
                &node.node.address,
                "belongs to the cluster, but has not answered at its address there",
            ));
        }
        // After an interruption, or a removal while it was down, the node knows this cluster.
        let is_ours = |line: &Node| {
            line.is("handshake") || line.is("noaddr") || cluster.nodes().any(|known| known.id == line.id)
        };
        let is_former_replica = !node.node.is_master() && cluster.is_known_to(&node);
        let view = node.view.clone();
        node.view.nodes.retain(|line| !is_ours(line));
        // The other nodes that such a replica knows have been removed, too.
        let follows_member = node.node.master.as_ref().is_some_and(|id| cluster.successor(id).is_some());
        // With slots, either the node or their present owner would delete its keys.
        if !follows_member && (!is_former_replica || node.view.nodes.len() > 1) {
            creator::require_empty(&mut node)?;
        }
        node.view = view;
        let libraries =
            losses::of_libraries(&mut node, &mut cluster.members[master.unwrap_or(0)], !as_master)?;
        let permit = Permit::of(&libraries);
        changer.plan.steps.push(format!("Add {} to the cluster.", node.node.address));
        changer.plan.losses.extend(libraries);
        let member = cluster.members.len();
        cluster.members.push(node);
        if is_former_replica {
            changer.plan.losses.extend(losses::of_dataset(cluster, member)?);
            // The rest of the plan is for the node after its reset.
            let node = &mut cluster.members[member].node;
            (node.master, node.flags) = (None, vec!["myself".to_owned(), "master".to_owned()]);
        }
        Ok(Joining { member, is_new: true, as_master, permit })
    }

    fn run(&self, changer: &mut Changer<'_>, approval: &Approval) -> Result<(), Error> {
        if self.is_new {
            changer.cluster.members[self.member].refresh()?;
            if !changer.cluster.node(self.member).is_master() {
                // It has missed its removal.
                membership::reset(&mut changer.cluster, self.member, approval, changer.interrupt)?;
                changer.cluster.members[self.member].refresh()?;
            }
            let [first, new] = changer.cluster.pair(0, self.member);
            // A master that refuses writes gets the functions with its slots.
            let gets_functions = self.as_master && !new.lacks_replicas();
            if membership::renew_id(new, approval)? {
                print_line!(
                    "{} has been in a cluster before. Its new ID is {}.",
                    new.node.address,
                    new.node.id
                );
            }
            if gets_functions && !membership::list_functions(first)?.is_empty() {
                membership::restore_functions(new, &membership::dump_functions(first)?, approval)?;
            }
        }
        membership::introduce(&mut changer.cluster, &[self.member], changer.interrupt, &mut |_, _| ())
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
    if changer.cluster.find(&node.id).is_none() {
        // The cluster does not become steady while a master waits for this node.
        changer.wait_at_most(DROP_MS, |cluster| {
            membership::require_not_awaited(cluster, &node.id).err().map(|error| error.to_string())
        })?;
    }
    changer.prepare()?;
    let masters = changer.cluster.masters();
    let moves = transfers_from(changer, &masters, &node.id)?;
    changer.plan_transfers(&masters, &moves)?;
    let Changer { cluster, plan, .. } = changer;
    plan.steps.push(format!("Make all nodes forget {}.", node.address));
    for replica in cluster.replicas_of(&node.id) {
        plan.steps.push(format!("Give its replica {} another master.", cluster.node(replica).address));
    }
    plan.steps.extend(warning_of_refusals(cluster, &node));
    plan.steps.extend(warning_of_orphan(cluster, &node));
    // The keys of a master move away first.
    if cluster.find_master(&node.id).is_none() {
        plan.losses.extend(losses::of_removal(cluster, &node.id)?);
    }
    let Some(approval) = &changer.approve(&membership::KEEP_ALL_KEYS)? else { return Ok(()) };
    changer.transfer(&masters, &moves, approval)?;
    leave(&mut changer.cluster, &node, approval, interrupt)?;
    print_line!("{} has left the cluster.", node.address);
    Ok(())
}

/// Returns a warning if the master of a running replica refuses writes without it.
fn warning_of_refusals(cluster: &mut Cluster, replica: &Node) -> Option<String> {
    let id = replica.master.as_ref()?;
    let (master, leaving) = (cluster.find_master(id)?, cluster.find(&replica.id)?);
    let directive = replicas::lacking(cluster, master, leaving, cluster.replicas_of(id).len())?;
    Some(format!("Warning: {} then refuses writes, because of {directive}.", cluster.node(master).address))
}

/// Returns a warning if a master loses its last replica. As in Redis, no spare one migrates to it after a removal.
fn warning_of_orphan(cluster: &Cluster, replica: &Node) -> Option<String> {
    let master = cluster.node(cluster.find_master(replica.master.as_ref()?)?);
    let has_other = cluster.nodes().any(|other| other.master == replica.master && other.id != replica.id);
    (!has_other && !master.slots.is_empty()).then(|| {
        let address = &master.address;
        format!("Warning: {address} then has no replica. 'add-node --replica-of {address}' gives it a new or a spare one.")
    })
}

/// Makes the cluster and a node forget each other. `node` is its line from before it has given its slots away.
fn leave(
    cluster: &mut Cluster,
    node: &Node,
    approval: &Approval,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    membership::wait_loaded(cluster, interrupt)?;
    if cluster.nodes().any(|other| other.id == node.id && other.slot_count() > 0) {
        return Err(Error::refused(
            &node.address,
            "has become the owner of slots: run the same command again",
        ));
    }
    membership::forget(cluster, &node.id, approval, interrupt, &mut |replica, master| {
        print_line!("Make {replica} a replica of {master}.");
    })?;
    let Some(removed) = cluster.find(&node.id) else { return Ok(()) };
    if !node.slots.is_empty() {
        membership::wait_for_clients_to_leave(&mut cluster.members[removed], interrupt)?;
    }
    membership::reset(cluster, removed, approval, interrupt)
}

/// Returns the transfers that take all slots from a node.
fn transfers_from(changer: &mut Changer<'_>, masters: &[usize], id: &str) -> Result<Vec<Transfer>, Error> {
    let Some(old) = masters.iter().position(|&master| changer.cluster.node(master).id == id) else {
        return Ok(Vec::new());
    };
    let mut slots = changer.cluster.slots_of(masters);
    // A master with too few replicas takes no slots, and may be waiting for this node as its replica.
    let owners = (0..masters.len()).filter(|&other| other != old && !slots[other].is_empty());
    let (able, unable): (Vec<usize>, Vec<usize>) =
        owners.partition(|&other| has_enough_replicas(&mut changer.cluster, masters[other]));
    let left_out = if able.is_empty() { Vec::new() } else { unable };
    left_out.iter().for_each(|&other| slots[other].clear());
    let shares = transfers::shares_without(&slots, old);
    let shares =
        shares.ok_or_else(|| Error::Usage("the last master of a cluster cannot be removed".into()))?;
    if !slots[old].is_empty()
        && shares.iter().filter(|&&share| share > 0).count() + left_out.len() < MASTERS_MIN
    {
        print_line!(
            "Warning: with fewer than {MASTERS_MIN} masters, no replica can replace a master that fails."
        );
    }
    Ok(transfers::reach(&slots, &shares))
}

/// Whether a master accepts writes when all of its replicas run.
fn has_enough_replicas(cluster: &mut Cluster, master: usize) -> bool {
    let id = Some(&cluster.node(master).id);
    let replicas = cluster.nodes().filter(|node| node.master.as_ref() == id).count();
    replicas >= cluster.members[master].needed_replicas()
}

/// Handles a node that the cluster does not know. If an earlier run has not reset it, it still knows the cluster.
fn finish_removal(changer: &mut Changer<'_>, name: &str) -> Result<(), Error> {
    if let Ok(address) = name.parse::<Address>() {
        let Changer { cluster, plan, .. } = changer;
        let member = Member::connect(&address, &cluster.auth)?;
        if cluster.is_known_to(&member) && member.node.slots.is_empty() {
            let removed = cluster.members.len();
            cluster.members.push(member);
            plan.steps.push(format!("Make {address} forget the cluster."));
            plan.losses.extend(losses::of_dataset(cluster, removed)?);
            let Some(approval) = changer.approve(&membership::KEEP_ALL_KEYS)? else { return Ok(()) };
            membership::reset(&mut changer.cluster, removed, &approval, changer.interrupt)?;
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
        losses::require_no_copy(&mut changer.cluster)?;
        changer.wait(steady::obstacle_to_abandoning)?;
    } else {
        let cluster = &changer.cluster;
        let no_election = recovery::advice(&cluster.members[0].view, |node| cluster.find(&node.id).is_some());
        no_election.inspect(|advice| print_line!("{advice}."));
        changer.wait(steady::obstacle).inspect_err(|_| {
            if losses::require_no_copy(&mut changer.cluster).is_err() {
                print_line!("If the master is gone for good, 'balas cluster recover' promotes its replica.");
            } else if steady::missing_master(&mut changer.cluster).is_some() {
                print_line!("If the master is gone for good, --abandon-unreachable gives up its keys.");
            }
        })?;
    }
    changer.cluster.absent.iter().for_each(|absent| print_line!("Leaving out a node: {}", absent.error));
    let repairs = changer.plan_repairs()?;
    if repairs.is_empty() {
        print_line!("No slot needs a repair.");
    }
    let permit = Permit::to_delete(args.abandon_unreachable.then(|| Data::Keys(Keys::all())));
    let Some(approval) = changer.approve(&permit)?.filter(|_| !repairs.is_empty()) else { return Ok(()) };
    if args.abandon_unreachable {
        // A master can have returned while the user was asked.
        changer.wait(steady::obstacle_to_abandoning)?;
    }
    changer.repair(&repairs, &approval)?;
    print_line!("Every slot has one owner, which has all its keys.");
    Ok(())
}
