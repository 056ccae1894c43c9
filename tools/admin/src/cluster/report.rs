//! The cluster report printed by `--json`. Programs parse it, so fields may be added but never changed.

use client::topology::ClusterNode;
use client::{Address, InfoReply};
use common::output::print_json;
use common::{Error, problems};
use serde::Serialize;
use survey::{DeploymentSurvey, FailoverProtection, NodeRole, RunningMigration, SyncReplicationInfo, rules};

#[derive(Serialize)]
pub(super) struct ClusterReport {
    /// Whether `problems` is empty.
    healthy: bool,
    slots_covered: usize,
    nodes: Vec<NodeReport>,
    migrations: Vec<RunningMigration>,
    problems: Vec<String>,
    /// Issues that do not make the cluster unhealthy.
    warnings: Vec<String>,
}

/// The state of one node. Its metrics are null if it is unreachable.
#[derive(Serialize)]
struct NodeReport {
    id: String,
    host: String,
    port: u16,
    role: NodeRole,
    master_id: Option<String>,
    /// The first and the last slot of each range.
    slots: Vec<[u16; 2]>,
    reachable: bool,
    used_memory_bytes: Option<u64>,
    keys: Option<u64>,
    hits: Option<u64>,
    misses: Option<u64>,
    preserved_sets: Option<u64>,
    /// The replication lag. Null for a master, and for a replica that is disconnected from its master.
    lag_bytes: Option<u64>,
    /// The state of synchronous replication. Null if neither the node nor its shard uses it.
    in_sync: Option<SyncReplicationInfo>,
    /// Null unless the node is a master that reports it.
    protection: Option<FailoverProtection>,
}

impl ClusterReport {
    pub(super) fn of(survey: &DeploymentSurvey, warnings: impl IntoIterator<Item = String>) -> ClusterReport {
        let problems = rules::cluster::problems(survey);
        ClusterReport {
            healthy: problems.is_empty(),
            slots_covered: survey.view().covered(),
            nodes: survey.view().members().map(|node| NodeReport::of(node, survey)).collect(),
            migrations: survey.migrations(),
            problems,
            warnings: rules::cluster::warnings(survey).into_iter().chain(warnings).collect(),
        }
    }

    /// Creates the report for a standalone server, which has no slots. Its run ID is used as the node ID.
    pub(super) fn of_server(survey: &DeploymentSurvey, address: &Address, info: &InfoReply) -> ClusterReport {
        let node = NodeReport {
            id: info.run_id().to_owned(),
            host: address.host.clone(),
            port: address.port,
            role: if info.is_master() { NodeRole::Master } else { NodeRole::Replica },
            master_id: None,
            slots: Vec::new(),
            reachable: true,
            used_memory_bytes: info.number("used_memory"),
            keys: Some(info.keys()),
            preserved_sets: info.number("preserved_sets"),
            hits: info.number("keyspace_hits"),
            misses: info.number("keyspace_misses"),
            lag_bytes: None,
            in_sync: Some(SyncReplicationInfo::of(info)).filter(SyncReplicationInfo::is_used),
            protection: FailoverProtection::of(info),
        };
        ClusterReport { nodes: vec![node], ..ClusterReport::of(survey, None) }
    }

    /// Prints the report on one line. Returns an error if the cluster is not healthy.
    pub(super) fn print(&self) -> Result<(), Error> {
        print_json(serde_json::to_string(self).expect("a report has no maps"));
        problems::verdict("the cluster", &self.problems)
    }
}

impl NodeReport {
    fn of(node: &ClusterNode, survey: &DeploymentSurvey) -> NodeReport {
        let info = survey.info(node);
        let number = |name| info?.number(name);
        let lag_bytes = || common::table::lag_bytes(info?, survey.info(survey.view().master_of(node)?)?);
        NodeReport {
            id: node.id.clone(),
            host: node.address.host.clone(),
            port: node.address.port,
            role: if node.is_master() { NodeRole::Master } else { NodeRole::Replica },
            master_id: node.master.clone(),
            slots: node.slots.iter().map(|range| [range.first, range.last]).collect(),
            reachable: info.is_some(),
            used_memory_bytes: number("used_memory"),
            keys: info.map(InfoReply::keys),
            preserved_sets: number("preserved_sets"),
            hits: number("keyspace_hits"),
            misses: number("keyspace_misses"),
            lag_bytes: lag_bytes(),
            in_sync: info.map(SyncReplicationInfo::of).filter(SyncReplicationInfo::is_used),
            protection: info.and_then(FailoverProtection::of),
        }
    }
}
