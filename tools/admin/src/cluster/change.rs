//! The workflow shared by commands that change a cluster: wait until it is stable, finish any interrupted operation,
//! show the plan, and run it with a progress bar.

use super::progress::ReshardProgressBar;
use crate::args::SeedArgs;
use crate::args::resize::CommonResizeArgs;
use crate::waiting::WaitReporter;
use client::Address;
use client::topology::{ClusterNode, SlotRange};
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, ConfirmArgs, DataLoss, PlanApproval};
use common::table::plural;
use common::{Error, InterruptCounter, interrupt_message, print_line, prompt};
use operations::cluster::{ConnectedCluster, Required, require_one_node};
use operations::event::OperationEvent;
use operations::job::{self, SlotAssignment};
use operations::keys::KeyMigrationOptions;
use operations::plan::repair::SlotRepairPlan;
use operations::plan::transfers::SlotTransfer;
use operations::slot_mover::SlotMover;
use operations::{losses, repairer, steady, target_memory};
use protocol::SLOT_COUNT;
use std::collections::BTreeMap;

/// The maximum number of slot ranges shown per line of a plan.
const RANGES_SHOWN: usize = 4;

const EARLIER_RUN: &str = "an earlier, interrupted operation was completed, as shown above.";

/// Slots, grouped by the repair that they need.
type SlotsByRepair = BTreeMap<SlotRepairPlan, Vec<u16>>;

pub(super) struct ClusterOperation<'a> {
    pub cluster: ConnectedCluster,
    /// The steps and data losses awaiting the user's approval.
    pub plan: ChangePlan,
    pub consent: ConfirmArgs,
    /// The ID of a node that is being removed. Migrations to it are undone instead of finished.
    pub leaving: Option<String>,
    pub interrupt: &'a InterruptCounter,
    options: KeyMigrationOptions,
    has_finished_earlier_run: bool,
}

impl<'a> ClusterOperation<'a> {
    pub(super) fn connect(
        args: &CommonResizeArgs,
        interrupt: &'a InterruptCounter,
    ) -> Result<ClusterOperation<'a>, Error> {
        let options = KeyMigrationOptions { is_forced: args.key_by_key, ..KeyMigrationOptions::default() };
        Ok(ClusterOperation { options, ..ClusterOperation::at(&args.seed, args.consent, interrupt)? })
    }

    pub(super) fn at(
        seed: &SeedArgs,
        consent: ConfirmArgs,
        interrupt: &'a InterruptCounter,
    ) -> Result<ClusterOperation<'a>, Error> {
        let cluster = ConnectedCluster::enter(&seed.node, &seed.login.auth()?, Required::AllFacts)?;
        Ok(ClusterOperation {
            cluster,
            plan: ChangePlan::default(),
            consent,
            leaving: None,
            interrupt,
            options: KeyMigrationOptions::default(),
            has_finished_earlier_run: false,
        })
    }

    /// Waits for failovers to end, and repairs slots left behind by interrupted migrations. Fails if any slot has no
    /// owner.
    pub(super) fn prepare(&mut self) -> Result<(), Error> {
        self.wait(steady::obstacle)?;
        if let count @ 1.. = self.cluster.uncovered().len() {
            return Err(Error::Unhealthy(format!(
                "no owner for {}: run 'balas cluster fix' first",
                plural(count, "slot")
            )));
        }
        let repairs = self.plan_repairs()?;
        if self.consent.dry_run {
            self.pretend(&repairs);
        } else if !repairs.is_empty() {
            self.finish_earlier_run(|operation, approval| operation.repair(&repairs, approval))?;
        }
        Ok(())
    }

    /// Gets approval for the steps planned so far, which finish an interrupted operation, and calls `work` to run them.
    /// These steps are approved separately, because the current command's plan depends on their result and the user may
    /// still decline that plan.
    pub(super) fn finish_earlier_run(
        &mut self,
        work: impl FnOnce(&mut Self, &PlanApproval) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let question = prompt::is_interactive()
            .then_some("This completes an earlier operation and must be done first. Continue?");
        let approval = std::mem::take(&mut self.plan).approve_asking(
            question,
            &AllowedDataLoss::default(),
            self.consent,
        );
        let Some(approval) = approval.map_err(|error| self.declined(error))? else { return Ok(()) };
        self.has_finished_earlier_run = true;
        work(self, &approval)?;
        interrupt_message::set(format!("Only {EARLIER_RUN} Run the same command again."));
        Ok(())
    }

    fn declined(&self, error: Error) -> Error {
        match error {
            Error::Declined if self.has_finished_earlier_run => {
                Error::NotApproved(format!("only {EARLIER_RUN} For the rest, answer 'yes' or pass --yes"))
            }
            error => error,
        }
    }

    /// Says which nodes have not answered, and why.
    pub(super) fn print_absent(&self) {
        self.cluster.absent.iter().for_each(|absent| print_line!("Skipping a node: {}", absent.error));
    }

    /// Prints the plan and the nodes that it leaves out, and gets approval for it. Returns `None` for a dry run.
    pub(super) fn approve(&mut self, permit: &AllowedDataLoss) -> Result<Option<PlanApproval>, Error> {
        self.print_absent();
        std::mem::take(&mut self.plan).approve(permit, self.consent).map_err(|error| self.declined(error))
    }

    /// Polls `obstacle`, which returns a reason to keep waiting, until it returns `None`. Prints the reason if the wait
    /// exceeds `QUIET_MS`.
    pub(super) fn wait(&mut self, obstacle: fn(&ConnectedCluster) -> Option<String>) -> Result<(), Error> {
        self.wait_at_most(steady::TIMEOUT_MS, obstacle)
    }

    pub(super) fn wait_at_most(
        &mut self,
        timeout_ms: u64,
        mut obstacle: impl FnMut(&ConnectedCluster) -> Option<String>,
    ) -> Result<(), Error> {
        let mut reporter = WaitReporter::start();
        steady::wait_until(&mut self.cluster, timeout_ms, self.interrupt, |cluster| {
            obstacle(cluster).inspect(|text| reporter.report(text))
        })
    }

    /// Checks all slots, adds any necessary repairs to the plan, and returns those repairs.
    pub(super) fn plan_repairs(&mut self) -> Result<SlotsByRepair, Error> {
        let slots: Vec<u16> = (0..SLOT_COUNT as u16).collect();
        let repairs = find_repairs(&mut self.cluster, &slots, self.leaving.as_deref())?;
        for (repair, slots) in &repairs {
            self.add_steps(repair, slots);
            for &node in repair.gather_from.iter().chain(&repair.finish_to) {
                let member = &mut self.cluster.members[node];
                if let keys @ 1.. = member.count_keys(slots)?.into_iter().fold(0, u64::saturating_add) {
                    self.plan.losses.push(DataLoss::deletion(
                        &member.node.address,
                        AffectedData::Duplicates,
                        Some(keys),
                    ));
                }
            }
        }
        self.plan.losses.extend(losses::of_repair(&self.cluster, &slots));
        Ok(repairs)
    }

    /// Repairs the slots in `repairs`, replanning from the cluster's current state.
    pub(super) fn repair(&mut self, repairs: &SlotsByRepair, approval: &PlanApproval) -> Result<(), Error> {
        if repairs.is_empty() {
            return Ok(());
        }
        let slots: Vec<u16> = repairs.values().flatten().copied().collect();
        let leaving = self.leaving.clone();
        self.with_progress(slots.len(), approval, |cluster, mover| {
            job::persist(cluster, mover, |cluster, mover, _| {
                let repairs = find_repairs(cluster, &slots, leaving.as_deref())?;
                repairer::run_all(cluster, &repairs, mover)
            })
        })?;
        self.wait(steady::disagreement)?;
        let mut broken = self.cluster.open_slots().into_iter().chain(self.cluster.uncovered());
        match broken.find(|slot| slots.contains(slot)) {
            Some(slot) => Err(Error::Unhealthy(format!(
                "slot {slot} is still open or has no owner. Run the same command again"
            ))),
            None => Ok(()),
        }
    }

    fn add_steps(&mut self, plan: &SlotRepairPlan, slots: &[u16]) {
        let (address, slots) = (|member: usize| &self.cluster.node(member).address, slots_text(slots));
        let owner = address(plan.owner);
        if plan.is_new_owner {
            self.plan.steps.push(format!("Assign {slots} to {owner}."));
        }
        if let Some(target) = plan.finish_to {
            self.plan.steps.push(format!("Finish moving {slots} from {owner} to {}.", address(target)));
        }
        for &node in &plan.gather_from {
            self.plan.steps.push(format!(
                "Move the keys of {slots} from {} to their owner {}.",
                address(node),
                address(plan.last_owner())
            ));
        }
        if !plan.is_new_owner && plan.finish_to.is_none() && plan.gather_from.is_empty() {
            self.plan.steps.push(format!("Close {slots}; the owner remains {owner}."));
        }
    }

    /// Simulates the repairs on the local view of the cluster, so that the rest of a dry run shows the real plan.
    fn pretend(&mut self, plans: &SlotsByRepair) {
        let mut owners = self.cluster.claims();
        for (plan, slots) in plans {
            slots.iter().for_each(|&slot| owners[usize::from(slot)] = Some(plan.last_owner()));
        }
        for (i, member) in self.cluster.members.iter_mut().enumerate() {
            member.node.slots =
                SlotRange::join((0..SLOT_COUNT as u16).filter(|&slot| owners[usize::from(slot)] == Some(i)));
        }
    }

    /// Adds transfers between `masters` to the plan.
    pub(super) fn plan_transfers(&mut self, masters: &[usize], plan: &[SlotTransfer]) -> Result<(), Error> {
        for transfer in plan {
            let [was_synchronous, is_synchronous] = [transfer.source, transfer.target]
                .map(|master| self.cluster.members[masters[master]].is_synchronous());
            let address = |master: usize| &self.cluster.node(masters[master]).address;
            let (source, target) = (address(transfer.source), address(transfer.target));
            self.plan.steps.push(format!("Move {} from {source} to {target}.", slots_text(&transfer.slots)));
            if was_synchronous && !is_synchronous {
                self.plan.steps.push(format!(
                    "Warning: {target} does not use 'replication-mode sync', so a failover could lose writes to these slots."
                ));
            }
        }
        let flows =
            Vec::from_iter(plan.iter().map(|one| (masters[one.source], masters[one.target], &one.slots[..])));
        for (target, shortage) in target_memory::shortages(&mut self.cluster, &flows, self.interrupt)? {
            self.plan.steps.extend(shortage.describe(&self.cluster.node(target).address));
        }
        Ok(())
    }

    /// Runs the slot transfers in `plan` between `masters`, and waits until all nodes agree on the new owners.
    pub(super) fn transfer(
        &mut self,
        masters: &[usize],
        plan: &[SlotTransfer],
        approval: &PlanApproval,
    ) -> Result<(), Error> {
        let goals = plan.iter().map(|transfer| SlotAssignment::of(&self.cluster, masters, transfer));
        self.reach(&Vec::from_iter(goals), approval)
    }

    pub(super) fn reach(&mut self, goals: &[SlotAssignment], approval: &PlanApproval) -> Result<(), Error> {
        if goals.is_empty() {
            return Ok(());
        }
        let count = goals.iter().map(|goal| goal.slots.len()).sum();
        self.with_progress(count, approval, |cluster, mover| job::reach(cluster, goals, mover))?;
        self.wait(steady::disagreement)?;
        let claims = self.cluster.claims();
        for SlotAssignment { target, slots } in goals {
            let owner = self.cluster.successor(target);
            if let Some(slot) = slots.iter().find(|&&slot| claims[usize::from(slot)] != owner) {
                return Err(Error::Unhealthy(format!(
                    "slot {slot} has a different owner than planned. Run the same command again"
                )));
            }
        }
        Ok(())
    }

    /// Runs `work` with a progress bar on stderr, if that is a terminal.
    fn with_progress(
        &mut self,
        slots: usize,
        approval: &PlanApproval,
        work: impl FnOnce(&mut ConnectedCluster, &mut SlotMover<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut bar = ReshardProgressBar::new(slots as u64);
        let observer = &mut |event: OperationEvent<'_>| bar.observe(event);
        let result = work(
            &mut self.cluster,
            &mut SlotMover { approval, options: self.options, interrupt: self.interrupt, observer },
        );
        let keys = bar.finish();
        match result {
            Ok(()) => print_line!("Done: {}, {}.", plural(slots, "slot"), plural(keys, "key")),
            Err(Error::Migration { .. }) => {
                print_line!("Fix the cause and run the same command again, or add --key-by-key.")
            }
            Err(_) => print_line!("Run the same command again to continue."),
        }
        result
    }

    /// Looks up a node by address, hostname, local port or ID prefix.
    pub(super) fn lookup(&self, name: &str) -> Result<Option<&ClusterNode>, Error> {
        let cluster = &self.cluster;
        let Ok(address) = name.parse::<Address>() else {
            let prefix = name.to_ascii_lowercase();
            let short = common::connection::member_address(name).ok();
            let is_named =
                |node: &&ClusterNode| node.id.starts_with(&prefix) || short.as_ref() == Some(&node.address);
            return match cluster.nodes().filter(is_named).collect::<Vec<_>>()[..] {
                [] => Ok(None),
                [node] if !name.is_empty() => Ok(Some(node)),
                _ => Err(Error::Usage(format!("'{name}' matches several node IDs or addresses"))),
            };
        };
        // A node that does not answer is found by its address.
        if let Ok(mut client) = client::Client::connect(&address, &cluster.auth)
            && let Ok(id) = client.call(&["CLUSTER", "MYID"])
        {
            require_one_node(&address, &cluster.auth)?;
            return Ok(cluster.nodes().find(|node| node.id == id.text()));
        }
        let ips: Vec<String> =
            address.resolve(None).iter().flatten().map(|found| found.ip().to_string()).collect();
        let is_host = |node: &ClusterNode| {
            ips.contains(&node.address.host) || node.hostname.as_ref() == Some(&address.host)
        };
        Ok(cluster.nodes().find(|node| node.address.port == address.port && is_host(node)))
    }

    pub(super) fn require(&self, name: &str) -> Result<&ClusterNode, Error> {
        self.lookup(name)?.ok_or_else(|| Error::Usage(format!("the cluster has no node '{name}'")))
    }
}

fn find_repairs(
    cluster: &mut ConnectedCluster,
    slots: &[u16],
    leaving: Option<&str>,
) -> Result<SlotsByRepair, Error> {
    let leaving = leaving.and_then(|id| cluster.find(id));
    let mut plans = SlotsByRepair::new();
    for (mut plan, slots) in repairer::plan(cluster, slots)? {
        if plan.finish_to == leaving {
            plan.gather_from.extend(plan.finish_to.take());
        }
        plans.entry(plan).or_default().extend(slots);
    }
    Ok(plans)
}

/// Formats slots for display, as in `3 slots (1-2 9)`.
fn slots_text(slots: &[u16]) -> String {
    let ranges = SlotRange::join(slots.iter().copied());
    let shown: Vec<String> = ranges.iter().take(RANGES_SHOWN).map(SlotRange::to_string).collect();
    let more = if ranges.len() > RANGES_SHOWN { " …" } else { "" };
    format!("{} slot{} ({}{more})", slots.len(), if slots.len() == 1 { "" } else { "s" }, shown.join(" "))
}
