//! Prints and carries out the steps of `add-node` and `remove-node`.

use super::align::SettingsCopyPlan;
use super::change::ClusterOperation;
use client::topology::ClusterNode;
use client::{Address, Client, InfoReply, MasterLinkStatus};
use common::approval::{AllowedDataLoss, PlanApproval};
use common::{Error, InterruptCounter, print_line};
use operations::cluster::ConnectedCluster;
use operations::job::SlotAssignment;
use operations::plan::resize::{MembershipStatus, ResizePlanner, ResizeStep};
use operations::{losses, membership, replicas, steady};

/// How long to wait for a node that is being removed, if it does not answer although the other nodes reach it.
const SLOW_NODE_MS: u64 = 10_000;

pub(super) struct ResizeRunner<'a, 'i> {
    pub operation: &'a mut ClusterOperation<'i>,
    /// The node data used for planning. Its indexes match the cluster's members only until a step reloads the cluster.
    pub facts: ResizePlanner,
    /// The index in `facts` of the node being added or removed. Messages refer to the node by the address in `name`.
    pub subject: usize,
    pub name: &'a Address,
    pub waits_for_data: bool,
    /// The settings that [`ResizeStep::Align`] copies.
    pub alignment: SettingsCopyPlan,
}

impl ResizeRunner<'_, '_> {
    /// Shows the plan, asks for approval and runs the steps. Returns `false` for a dry run.
    pub(super) fn approve_and_run(&mut self, steps: &[ResizeStep]) -> Result<bool, Error> {
        let mut permit = membership::KEEP_ALL_KEYS;
        steps.iter().try_for_each(|step| self.describe(step, &mut permit))?;
        let ClusterOperation { cluster, plan, .. } = &mut *self.operation;
        let masters = cluster.members.iter().filter(|member| member.node.is_master());
        plan.steps.extend(
            masters.filter_map(|master| Some(format!("Warning: {}.", master.require_known_limits().err()?))),
        );
        let Some(approval) = self.operation.approve(&permit)? else { return Ok(false) };
        steps.iter().try_for_each(|step| self.run(step, &approval))?;
        self.confirm(steps.contains(&ResizeStep::Leave)).map(|()| true)
    }

    /// Polls the members until all of them know the added node or, if `has_left` is set, until none knows the removed
    /// node. The steps have already verified the node's role and slots.
    fn confirm(&mut self, has_left: bool) -> Result<(), Error> {
        let id = &self.facts.node(self.subject).id;
        let name = self.name;
        if has_left {
            // Stop polling the removed node: it has been reset, so it no longer knows the cluster.
            self.operation.cluster.members.retain(|member| member.node.id != *id);
        }
        if self.operation.cluster.members.is_empty() {
            return Ok(());
        }
        self.operation.wait_at_most(steady::TIMEOUT_MS, |cluster| {
            let differs =
                cluster.members.iter().find(|member| member.view.by_id(id).is_some() == has_left)?;
            Some(format!(
                "{} {} {name}",
                differs.node.address,
                if has_left { "still knows" } else { "does not know" }
            ))
        })
    }

    fn is_new(&self) -> bool {
        self.facts.0[self.subject].membership == MembershipStatus::New
    }

    /// Adds a step's description and data losses to the plan.
    fn describe(&mut self, step: &ResizeStep, permit: &mut AllowedDataLoss) -> Result<(), Error> {
        let subject = self.subject;
        let name = self.name;
        let is_new = self.is_new();
        let (node, ClusterOperation { cluster, plan, .. }) = (self.facts.node(subject), &mut *self.operation);
        match step {
            ResizeStep::Align => plan.steps.extend(self.alignment.steps.clone()),
            ResizeStep::Join { master } if is_new => {
                plan.steps.push(format!("Add {name} to the cluster."));
                let [new, source] = cluster.pair(subject, master.unwrap_or(0));
                let libraries = losses::of_libraries(new, source, master.is_some())?;
                *permit = AllowedDataLoss::of(&libraries);
                plan.losses.extend(libraries.into_iter().chain(losses::of_dataset(cluster, subject)));
            }
            ResizeStep::Join { .. } | ResizeStep::AwaitReplicas { .. } => {}
            ResizeStep::Replicate { master } => {
                let ClusterNode { id, address, .. } = self.facts.node(*master);
                plan.steps.push(format!("Make {name} a replica of {address}."));
                if !is_new && node.master.as_ref() != Some(id) {
                    plan.losses.extend(losses::of_dataset(cluster, subject));
                }
            }
            ResizeStep::Move { masters, transfers } => self.operation.plan_transfers(masters, transfers)?,
            ResizeStep::Leave => {
                plan.steps.push(format!("Make all nodes forget {name}."));
                for replica in cluster.replicas_of(&node.id) {
                    plan.steps.push(format!(
                        "Move its replica {} to another master.",
                        cluster.node(replica).address
                    ));
                }
                plan.steps.extend(warning_of_refusals(cluster, node));
                // Removing a running master loses nothing, because its slots are migrated first.
                if cluster.find_master(&node.id).is_none() {
                    plan.losses.extend(losses::of_removal(cluster, &node.id));
                }
            }
            ResizeStep::Note(text) => plan.steps.push(text.clone()),
        }
        Ok(())
    }

    fn run(&mut self, step: &ResizeStep, approval: &PlanApproval) -> Result<(), Error> {
        let subject = self.subject;
        let name = self.name;
        let is_new = self.is_new();
        let ResizeRunner { operation, facts, .. } = self;
        match step {
            ResizeStep::Align => self.alignment.apply(&mut operation.cluster.members[subject], approval),
            ResizeStep::Join { master } => {
                if is_new {
                    prepare_to_join(operation, subject, master.is_none(), approval)?;
                    facts.0[subject].node = operation.cluster.node(subject).clone();
                }
                membership::introduce(&mut operation.cluster, &[subject], operation.interrupt, &mut |_, _| ())
            }
            ResizeStep::Replicate { master } => {
                membership::replicate(&mut operation.cluster, subject, *master, approval)?;
                operation.wait(steady::disagreement)?;
                if self.waits_for_data {
                    wait_for_data(operation, name)?;
                }
                print_line!("{name} is a replica of {}.", facts.node(*master).address);
                Ok(())
            }
            ResizeStep::AwaitReplicas { master } => {
                let ClusterNode { id, address, .. } = facts.node(*master);
                print_line!(
                    "{address} gets its slots. If this is interrupted, run add-node for that master instead."
                );
                operation.wait_at_most(steady::TIMEOUT_MS, |cluster| {
                    let master = cluster.successor(id)?;
                    let is_lacking = cluster.members[master].lacks_replicas();
                    is_lacking.then(|| format!("{address} has too few in-sync replicas"))
                })
            }
            ResizeStep::Move { masters, transfers } => {
                let id = |master: usize| facts.node(masters[master]).id.clone();
                let goals = transfers
                    .iter()
                    .map(|one| SlotAssignment { target: id(one.target), slots: one.slots.clone() });
                operation.reach(&Vec::from_iter(goals), approval)
            }
            ResizeStep::Leave => {
                leave(&mut operation.cluster, facts.node(subject), approval, operation.interrupt)
            }
            ResizeStep::Note(_) => Ok(()),
        }
    }
}

/// Makes a node an empty master with an ID that no cluster knows.
fn prepare_to_join(
    operation: &mut ClusterOperation<'_>,
    new: usize,
    stays_master: bool,
    approval: &PlanApproval,
) -> Result<(), Error> {
    let cluster = &mut operation.cluster;
    cluster.members[new].refresh()?;
    if !cluster.node(new).is_master() {
        // The node is a former replica that never learned of its removal, so reset it first.
        membership::reset(cluster, new, approval, operation.interrupt)?;
        cluster.members[new].refresh()?;
    }
    let [first, new] = cluster.pair(0, new);
    // A master with too few replicas rejects writes, including the loading of function libraries. In that case, the
    // libraries are copied later, when slots are migrated to it.
    let gets_functions = stays_master && !new.lacks_replicas();
    if membership::renew_id(new)? {
        print_line!("{} has been in a cluster before. Its new ID is {}.", new.node.address, new.node.id);
    }
    if gets_functions { membership::copy_functions(first, new, approval) } else { Ok(()) }
}

/// Waits for the first sync of a replica. There is no timeout while the sync runs.
fn wait_for_data(operation: &mut ClusterOperation<'_>, replica: &Address) -> Result<(), Error> {
    loop {
        let mut is_syncing = false;
        let outcome = operation.wait_at_most(steady::TIMEOUT_MS, |cluster| {
            let info = Client::open(replica, &cluster.auth).and_then(|mut client| client.info());
            is_syncing = info.as_ref().is_ok_and(InfoReply::is_syncing);
            match info {
                Err(error) => Some(error.to_string()),
                Ok(_) if is_syncing => Some(format!("{replica} is syncing from its master")),
                Ok(info) => (info.link() == Some(MasterLinkStatus::Down))
                    .then(|| format!("{replica} has no link to its master")),
            }
        });
        if !is_syncing || !matches!(outcome, Err(Error::TimedOut { .. })) {
            return outcome;
        }
    }
}

/// Returns a warning if removing this running replica would make its master reject writes.
fn warning_of_refusals(cluster: &ConnectedCluster, replica: &ClusterNode) -> Option<String> {
    let master = cluster.find_master(replica.master.as_ref()?)?;
    // The plan has a warning of its own for a master that does not report its limits.
    let directive = replicas::lacking(cluster, master, cluster.find(&replica.id)?).ok()??;
    Some(format!("Warning: {} will then reject writes because of {directive}.", cluster.node(master).address))
}

/// Makes the cluster and `node` forget each other. `node` is the CLUSTER NODES entry from before its slots were moved.
fn leave(
    cluster: &mut ConnectedCluster,
    node: &ClusterNode,
    approval: &PlanApproval,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    // The node must answer to be reset. Stop waiting in the end, because it may be reachable only for the other nodes.
    let is_slow = |cluster: &ConnectedCluster| {
        cluster.find(&node.id).is_none() && cluster.is_reached_by_members(&node.id)
    };
    if is_slow(cluster) {
        steady::wait_until(cluster, SLOW_NODE_MS, interrupt, |cluster| is_slow(cluster).then(String::new))
            .or_else(|_| interrupt.check())?;
    }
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
    let Some(removed) = cluster.find(&node.id) else {
        print_line!(
            "{0} has not answered, so it keeps its keys. If it is running, 'remove-node {0}' resets it.",
            node.address
        );
        return Ok(());
    };
    if !node.slots.is_empty() {
        membership::wait_for_clients_to_leave(&mut cluster.members[removed], interrupt)?;
    }
    membership::reset(cluster, removed, approval, interrupt)
}
