//! `create`: creates a cluster from empty nodes.
//!
//! After an error, CLUSTER RESET makes the nodes empty again.

use super::{check, status};
use crate::args::CreateArgs;
use client::{Address, ConnectConfig};
use common::approval::{AllowedDataLoss, ChangePlan, PlanApproval};
use common::{Error, InterruptCounter, print_line};
use operations::cluster::{ConnectedCluster, ConnectedNode, require_one_node};
use operations::plan;
use operations::{creator, losses};
use survey::DeploymentSurvey;

/// The timeout for the nodes to agree and the replicas to connect.
const HEALTHY_TIMEOUT_MS: u64 = 60_000;

pub(super) fn run(args: &CreateArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let mut draft = PlannedCluster::new(&args.nodes, usize::from(args.replicas), &args.login.auth()?)?;
    let plan = draft.plan()?;
    // Allow the data loss that the plan lists. The nodes have no keys, so only the function libraries of future
    // replicas can be lost, and `--replicas` explicitly asks for those nodes to become copies of their masters.
    let permit = AllowedDataLoss::of(&plan.losses);
    let Some(approval) = plan.approve_briefly(&permit, args.consent)? else { return Ok(()) };
    let survey = draft.create(&approval, interrupt)?;
    print_line!("{}", status::nodes_table(&survey));
    check::print_warnings(&survey);
    print_line!("All slots are covered and all nodes agree.");
    Ok(())
}

/// Empty nodes, and the slots and roles that they will get.
pub(super) struct PlannedCluster {
    cluster: ConnectedCluster,
    layout: plan::ClusterLayoutPlan,
}

impl PlannedCluster {
    pub(super) fn new(
        nodes: &[Address],
        replicas: usize,
        auth: &ConnectConfig,
    ) -> Result<PlannedCluster, Error> {
        PlannedCluster::with_layout(nodes, plan::plan(nodes, replicas)?, auth)
    }

    pub(super) fn with_layout(
        nodes: &[Address],
        layout: plan::ClusterLayoutPlan,
        auth: &ConnectConfig,
    ) -> Result<PlannedCluster, Error> {
        let mut members = Vec::with_capacity(nodes.len());
        for address in nodes {
            require_one_node(address, auth)?;
            let member = ConnectedNode::connect_checked(address, auth)?;
            creator::require_empty(&member)?;
            creator::enlist(&mut members, member)?;
        }
        Ok(PlannedCluster { cluster: ConnectedCluster::from_members(members, auth), layout })
    }

    fn plan(&mut self) -> Result<ChangePlan, Error> {
        let mut plan = ChangePlan::default();
        for shard in &self.layout.masters {
            plan.steps.push(format!(
                "Assign slots {} to {}.",
                shard.slots,
                self.cluster.node(shard.node).address
            ));
            for &replica in &shard.replicas {
                let [replica, master] = self.cluster.pair(replica, shard.node);
                plan.steps
                    .push(format!("Make {} a replica of {}.", replica.node.address, master.node.address));
                plan.losses.extend(losses::of_libraries(replica, master, true)?);
            }
        }
        Ok(plan)
    }

    /// Creates the cluster and waits until it is healthy. After an error, resets all nodes.
    pub(super) fn create(
        mut self,
        approval: &PlanApproval,
        interrupt: &InterruptCounter,
    ) -> Result<DeploymentSurvey, Error> {
        let cluster = &mut self.cluster;
        let nodes: Vec<Address> = cluster.nodes().map(|node| node.address.clone()).collect();
        creator::assign(cluster, &self.layout)
            .and_then(|()| creator::join(cluster, &self.layout, approval, interrupt, &mut |_, _| ()))
            .and_then(|()| check::wait_healthy(&nodes, &cluster.auth, HEALTHY_TIMEOUT_MS, interrupt))
            .inspect_err(|_| creator::undo(cluster))
    }
}
