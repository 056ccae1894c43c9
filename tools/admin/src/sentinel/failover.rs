//! `failover` requests a failover. `failover-test` does so while two clients are writing, and reports the impact on
//! them.
//!
//! 1. Check that a failover is possible, and ask the user for confirmation.
//! 2. Start the clients, and [request the failover](super::handover).
//! 3. Stop the clients, and check that their acknowledged writes are on the new master.

use super::check::{self, SUBJECT};
use super::handover::{self, CompletedFailover, FailoverMethod, PlannedFailover};
use super::writer::{FailoverTestWriter, MasterLookupPolicy, TestWriterConfig};
use crate::args::{SentinelFailoverArgs, SentinelFailoverTestArgs};
use client::Address;
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss, KeySelection, PlanApproval};
use common::clock::pause;
use common::table::{Align, Table, plural};
use common::{DeploymentCredentials, Error, InterruptCounter, output, print_line, problems, prompt};
use serde_json::json;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use survey::SentinelGroup;
use survey::rules::sentinel::SentinelFindings;

/// How long the clients write before the failover.
const WARM_UP_MS: u64 = 1000;

pub(super) fn run(args: &SentinelFailoverArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let (ref seed, logins) = args.seed.enter()?;
    let (name, group) = healthy_group(args, seed, &logins)?;
    let old = group.first.views[0].master_address();
    let method = FailoverMethod::of(&group);
    let mut plan = ChangePlan::of_steps([format!("Replace the master of {name}, {old}, with a replica.")]);
    plan.steps.extend(method.warning());
    let question = (method.warning().is_some() && prompt::is_interactive()).then_some("Continue?");
    let Some(approval) = plan.approve_asking(question, &AllowedDataLoss::default(), args.consent)? else {
        return Ok(());
    };
    let handover = PlannedFailover { name: &name, old: &old, seed, logins: &logins, method };
    let CompletedFailover { master, .. } = handover.run(&approval, interrupt)?;
    print_line!("{master} is the master, and all Sentinels agree.");
    Ok(())
}

pub(super) fn test(args: &SentinelFailoverTestArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    output::reserve_for_json(args.json);
    let (ref seed, logins) = args.failover.seed.enter()?;
    let (name, group) = healthy_group(&args.failover, seed, &logins)?;
    let old = group.first.views[0].master_address();
    let method = if args.no_pause { FailoverMethod::Forced } else { FailoverMethod::of(&group) };
    let Some(approval) = approve(args, &name, &old, &method)? else { return Ok(()) };
    let handover = PlannedFailover { name: &name, old: &old, seed, logins: &logins, method };

    let sentinels: Vec<Address> = group.answers().map(|(address, _)| address.clone()).collect();
    let target = TestWriterConfig { sentinels: &sentinels, master: &name, logins: &logins };
    let target = &target;
    let stop = &AtomicBool::new(false);
    let (failover, writers) = std::thread::scope(|scope| {
        let writers = [MasterLookupPolicy::AfterErrors, MasterLookupPolicy::Always]
            .map(|asks| scope.spawn(move || FailoverTestWriter::new(target, asks).run(stop)));
        let failover = pause(WARM_UP_MS, interrupt).and_then(|()| handover.run(&approval, interrupt));
        stop.store(true, Ordering::Relaxed);
        (failover, writers.map(|writer| writer.join().expect("a writer does not panic")))
    });
    report(&name, &old, &failover?, writers)
}

/// Returns the master's name and the state of its Sentinels and servers. Fails if a failover is not possible.
fn healthy_group(
    args: &SentinelFailoverArgs,
    seed: &Address,
    logins: &DeploymentCredentials,
) -> Result<(String, SentinelGroup), Error> {
    let name = select_master(&check::survey(seed, logins)?, args.master.as_deref())?;
    let group = handover::survey_of(&name, seed, logins)?;
    problems::report(SUBJECT, &SentinelFindings::of(&group).problems)?;
    Ok((name, group))
}

/// Returns the name of the master to replace.
pub(super) fn select_master(group: &SentinelGroup, wanted: Option<&str>) -> Result<String, Error> {
    let names: Vec<&str> = group.first.views.iter().map(|view| view.name()).collect();
    match (names.as_slice(), wanted) {
        ([only], None) => Ok((*only).to_owned()),
        (names, Some(wanted)) if names.contains(&wanted) => Ok(wanted.to_owned()),
        ([], _) => Err(Error::Usage(format!("{} monitors no master", group.seed))),
        _ => Err(Error::Usage(format!("pass --master with one of these names: {}", names.join(", ")))),
    }
}

/// Shows the plan and asks for confirmation. Scripts must pass `--yes`, because the group may be in production.
fn approve(
    args: &SentinelFailoverTestArgs,
    name: &str,
    master: &Address,
    method: &FailoverMethod,
) -> Result<Option<PlanApproval>, Error> {
    let step = format!(
        "This replaces the master of {name}, {master}, with a replica. Writes are briefly unavailable."
    );
    let consent = args.failover.consent;
    if !consent.yes && !consent.dry_run && (args.json || !std::io::stdin().is_terminal()) {
        print_line!("{step}");
        return Err(Error::Usage("pass --yes to confirm".into()));
    }
    let mut plan = ChangePlan::of_steps([step].into_iter().chain(method.warning()));
    let writes = args.no_pause.then(|| AffectedData::LastWrites(KeySelection::all()));
    if let Some(writes) = &writes {
        plan.steps.push("Up to ten seconds of writes from any client may be lost.".into());
        plan.losses.push(DataLoss::deletion(master, writes.clone(), None));
    }
    plan.approve_asking(Some("Continue?"), &AllowedDataLoss::to_delete(writes), consent)
}

/// Prints the results. Returns an error if any acknowledged write was lost.
fn report(
    name: &str,
    old: &Address,
    failover: &CompletedFailover,
    writers: [FailoverTestWriter<'_>; 2],
) -> Result<(), Error> {
    print_line!(
        "{name}: {} replaced {old} after {} ms. After {} ms, all other servers were its replicas.\n",
        failover.master,
        failover.announced_ms,
        failover.complete_ms
    );
    let mut table = Table::new(&[
        ("client asks for the master", Align::Left),
        ("confirmed writes", Align::Right),
        ("errors", Align::Right),
        ("longest pause", Align::Right),
        ("lost writes", Align::Right),
    ]);
    let mut lost = 0;
    let mut clients = Vec::new();
    for mut writer in writers {
        let lost_here = writer.count_lost()?;
        lost += lost_here;
        clients.push(json!({
            "asks": writer.asks.to_string(),
            "acknowledged_writes": writer.result.confirmed.len(),
            "errors": writer.result.refused,
            "longest_pause_ms": writer.result.longest_pause_ms,
            "lost_writes": lost_here,
        }));
        table.row([
            writer.asks.to_string(),
            writer.result.confirmed.len().to_string(),
            writer.result.refused.to_string(),
            format!("{} ms", writer.result.longest_pause_ms),
            lost_here.to_string(),
        ]);
    }
    print_line!("{table}");
    if output::is_json() {
        output::print_json(json!({
            "passed": lost == 0,
            "old_master": old.to_string(),
            "new_master": failover.master.to_string(),
            "promoted_ms": failover.announced_ms,
            "complete_ms": failover.complete_ms,
            "lost_writes": lost,
            "clients": clients,
        }));
    }
    if lost > 0 {
        return Err(Error::Unhealthy(format!("the failover lost {}", plural(lost, "confirmed write"))));
    }
    print_line!("The failover test passed: all confirmed writes are present.");
    Ok(())
}
