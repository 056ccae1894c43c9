//! `--cluster reshard` and `rebalance`.

use super::check;
use super::console::{Console, print_move};
use super::session::{SubcommandContext, SubcommandError, SubcommandResult, at, print_member};
use crate::cluster::{ConnectedCluster, Required};
use crate::event::OperationEvent;
use crate::job::{self, SlotAssignment};
use crate::plan::transfers;
use crate::slot_mover::SlotMover;
use crate::steady;
use client::{Address, printable};
use common::approval::PlanApproval;
use common::{Error, InterruptCounter, print_line, prompt};
use protocol::SLOT_COUNT;

/// How long to wait for all nodes to learn the new slot owners, so that the next subcommand sees a consistent cluster.
const GOSSIP_TIMEOUT_MS: u64 = 5000;

pub(super) fn reshard(session: &SubcommandContext) -> SubcommandResult {
    let (console, options) = (session.console, &session.options);
    let cluster = &mut session.load(&session.seed()?, Required::AllFacts)?;
    if check::count_problems(session, cluster, true)? > 0 {
        return Err(SubcommandError::usage("*** Please fix your cluster problems before resharding"));
    }
    let count = if options.slots > 0 { options.slots } else { ask_count()? };
    let mut to = options.to.clone().unwrap_or_default();
    while to.is_empty() {
        to = ask("What is the receiving node ID? ")?;
    }
    let target = master(console, cluster, &to)?;
    let sources = sources(session, cluster, target)?;
    print_line!("\nReady to move {count} slots.\n  Source nodes:");
    sources.iter().for_each(|&source| print_member(cluster, source, "    "));
    print_line!("  Destination node:");
    print_member(cluster, target, "    ");
    print_line!("  Resharding plan:");
    let members: Vec<usize> = (0..cluster.members.len()).collect();
    let plan = transfers::reshard(&cluster.slots_of(&members), &sources, target, count);
    for transfer in &plan {
        let id = &cluster.node(transfer.source).id;
        console.write(
            transfer
                .slots
                .iter()
                .map(|slot| format!("    Moving slot {slot} from {id}\n"))
                .collect::<String>(),
        );
    }
    let question = "Do you want to proceed with the proposed reshard plan (yes/no)? ";
    if !options.yes && prompt::ask(question).is_none_or(|answer| answer != "yes") {
        return Err(SubcommandError::Printed);
    }
    let goals: Vec<SlotAssignment> =
        plan.iter().map(|transfer| SlotAssignment::of(cluster, &members, transfer)).collect();
    with_mover(session, cluster, print_move, |cluster, mover| {
        // Run the transfers one at a time, so that the output follows the order of the plan.
        let reached = goals.chunks(1).try_for_each(|goal| job::reach(cluster, goal, mover));
        reached.map_err(|error| move_failed(console, "clusterManagerMoveSlot failed", error))
    })
}

/// Runs `work`, which moves slots, and waits until all nodes agree on the new owners. `on_slot` prints each moved slot.
fn with_mover(
    session: &SubcommandContext,
    cluster: &mut ConnectedCluster,
    on_slot: impl Fn(u16, &Address, &Address, u64),
    work: impl FnOnce(&mut ConnectedCluster, &mut SlotMover<'_>) -> SubcommandResult,
) -> SubcommandResult {
    let observer = &mut |event: OperationEvent<'_>| match event {
        OperationEvent::SlotMoved { slot, keys, source, target } => on_slot(slot, source, target, keys),
        other => session.console.notice(&other),
    };
    let interrupt = &InterruptCounter::catch_signals()?;
    work(
        cluster,
        &mut SlotMover {
            approval: &PlanApproval::without_losses(),
            options: session.options.keys,
            interrupt,
            observer,
        },
    )?;
    // Ignore a timeout: the slots have moved, even if gossip has not reached every node yet.
    drop(steady::wait_until(cluster, GOSSIP_TIMEOUT_MS, interrupt, steady::disagreement));
    Ok(())
}

fn ask(question: &str) -> Result<String, SubcommandError> {
    prompt::ask(question).ok_or_else(|| SubcommandError::usage("*** The input has ended, operation aborted."))
}

fn ask_count() -> Result<usize, SubcommandError> {
    loop {
        let answer = ask(&format!("How many slots do you want to move (from 1 to {SLOT_COUNT})? "))?;
        if let Ok(count @ 1..=SLOT_COUNT) = answer.trim().parse() {
            return Ok(count);
        }
    }
}

fn master(console: Console, cluster: &ConnectedCluster, id: &str) -> Result<usize, SubcommandError> {
    cluster.find_master(id).ok_or_else(|| {
        console.fail(format_args!("*** The specified node ({}) is not known or not a master.", printable(id)))
    })
}

/// Returns the source masters listed in `--cluster-from`, or prompts for them.
fn sources(
    session: &SubcommandContext,
    cluster: &ConnectedCluster,
    target: usize,
) -> Result<Vec<usize>, SubcommandError> {
    let console = session.console;
    let mut given = session.options.from.as_ref().map(|list| list.split_terminator(','));
    if given.is_none() {
        print_line!("Please enter all the source node IDs.");
        print_line!("  Type 'all' to take slots from every other master.");
        print_line!("  Type 'done' once you entered all the source nodes IDs.");
    }
    let mut sources = Vec::new();
    loop {
        let word = match &mut given {
            Some(words) => words.next().unwrap_or("done").to_owned(),
            None => ask(&format!("Source node #{}: ", sources.len() + 1))?,
        };
        if word == "all" {
            sources = cluster.masters().into_iter().filter(|&master| master != target).collect();
        }
        if word == "all" || word == "done" {
            break;
        }
        let source = master(console, cluster, &word)?;
        if source == target {
            console.error("*** The target node cannot also be a source.");
        } else if !sources.contains(&source) {
            sources.push(source);
        }
    }
    if sources.is_empty() {
        Err(SubcommandError::usage("*** No source nodes given, operation aborted."))
    } else {
        Ok(sources)
    }
}

fn move_failed(console: Console, prefix: &str, error: Error) -> SubcommandError {
    console.report_error(&error);
    if let Some(text) = error.reply() {
        console.error(format_args!("{prefix}: {}", printable(text)));
    }
    SubcommandError::Printed
}

pub(super) fn rebalance(session: &SubcommandContext) -> SubcommandResult {
    let (console, options) = (session.console, &session.options);
    let cluster = &mut session.load(&session.seed()?, Required::AllFacts)?;
    let mut masters = cluster.masters();
    masters.retain(|&master| options.use_empty_masters || cluster.node(master).slot_count() > 0);
    let weights = weights(session, cluster, &masters)?;
    if check::count_problems(session, cluster, false)? > 0 {
        return Err(console.fail("*** Please fix your cluster problems before rebalancing"));
    }
    let total_weight: f32 = weights.iter().sum();
    if !total_weight.is_normal() {
        return Err(console.fail("*** The total weight of the masters must be a positive number"));
    }
    let slots = cluster.slots_of(&masters);
    let percent = options.threshold_percent;
    if percent <= 0.0 || !transfers::exceeds_threshold(&slots, &weights, percent) {
        console.warn(format_args!(
            "*** No rebalancing needed! All nodes are within the {percent:.2}% threshold."
        ));
        return Ok(());
    }
    console
        .step(format_args!("Rebalancing across {} nodes. Total weight = {total_weight:.2}", masters.len()));
    let shares = transfers::shares_like_redis_cli(&slots, &weights);
    for (master, surplus) in transfers::surpluses(&slots, &shares).into_iter().filter(|_| options.is_verbose)
    {
        print_line!("{} balance is {surplus} slots", at(cluster, masters[master]));
    }
    let step = |transfer: &transfers::SlotTransfer| {
        let source = at(cluster, masters[transfer.source]);
        let target = at(cluster, masters[transfer.target]);
        (
            format!("Moving {} slots from {source} to {target}", transfer.slots.len()),
            SlotAssignment::of(cluster, &masters, transfer),
        )
    };
    let steps: Vec<(String, SlotAssignment)> = transfers::reach(&slots, &shares).iter().map(step).collect();
    run_steps(session, cluster, &steps)
}

/// Runs or simulates each step, printing its heading followed by one `#` per slot.
fn run_steps(
    session: &SubcommandContext,
    cluster: &mut ConnectedCluster,
    steps: &[(String, SlotAssignment)],
) -> SubcommandResult {
    let console = session.console;
    if session.options.simulate {
        steps.iter().for_each(|(heading, goal)| print_line!("{heading}\n{}", "#".repeat(goal.slots.len())));
        return Ok(());
    }
    with_mover(
        session,
        cluster,
        |_, _, _, _| console.write("#"),
        |cluster, mover| {
            steps.iter().try_for_each(|(heading, goal)| {
                print_line!("{heading}");
                let reached = job::reach(cluster, std::slice::from_ref(goal), mover);
                print_line!("");
                reached.map_err(|error| move_failed(console, "*** clusterManagerMoveSlot", error))
            })
        },
    )
}

fn weights(
    session: &SubcommandContext,
    cluster: &ConnectedCluster,
    masters: &[usize],
) -> Result<Vec<f32>, SubcommandError> {
    let mut weights = vec![1.0; cluster.members.len()];
    for text in &session.options.weights {
        let parsed =
            text.split_once('=').and_then(|(name, weight)| Some((name, weight.parse::<f32>().ok()?)));
        let Some((name, weight)) = parsed.filter(|(name, weight)| !name.is_empty() && *weight >= 0.0) else {
            return Err(session.console.fail(format_args!("*** invalid input {}", printable(text))));
        };
        let prefix = name.to_ascii_lowercase();
        let Some(member) = cluster.members.iter().position(|member| member.node.id.starts_with(&prefix))
        else {
            return Err(session.console.fail(format_args!("*** No such master node {}", printable(name))));
        };
        weights[member] = weight;
    }
    Ok(masters.iter().map(|&master| weights[master]).collect())
}
