//! What one node has answered. Health rules, readiness checks and plans all decide from these facts, without IO.

use super::cluster_view::ClusterView;
use super::in_sync::SyncReplicationInfo;
use super::inspect::NodeDetails;
use super::link::CommandRefusal;
use super::overview::{DeploymentKind, NodeMetrics};
use super::rates::{CommandUsageStats, RecentActivity};
use super::required_commands::RequiredCommandReport;
use super::sentinel::SentinelReplies;
use crate::facts::Fact;
use crate::migration::MigrationStatus;
use crate::setup::NodeSetup;
use client::topology::TopologyView;
use client::{Address, ClientError, InfoReply, Value, field};
use common::Error;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The INFO fields of servers that can migrate slots atomically. One is nonzero during a migration.
pub(crate) const MIGRATION_SIGNS: [&str; 3] =
    ["slot_migrations_running", "mem_cluster_slot_import", "mem_cluster_slot_export"];

/// Sends a command to a node. An error reply is an `Err`.
type CallFn<'a> = &'a mut dyn FnMut(&[&str]) -> Result<Value, ClientError>;

#[derive(Default)]
pub struct NodeSample {
    pub at_ms: u64,
    pub kind: DeploymentKind,
    /// The node's INFO. If INFO is denied, this has only the mode and role.
    pub info: InfoReply,
    pub metrics: NodeMetrics,
    pub recent: RecentActivity,
    /// `INFO dashboard`, which only Balas has.
    pub dashboard: InfoReply,
    /// CLUSTER INFO.
    pub cluster: Option<InfoReply>,
    pub view: Option<Arc<ClusterView>>,
    /// The running atomic slot migrations.
    pub migrations: Fact<Vec<MigrationStatus>>,
    pub sentinel: Option<SentinelReplies>,
    /// The settings that affect writes or a failover. Those that this server lacks are left out.
    pub config: Fact<BTreeMap<&'static str, String>>,
    pub setup: Arc<NodeSetup>,
    /// Whether the server accepts the commands needed for a failover. Collected only when all Sentinels are polled.
    pub needs: RequiredCommandReport,
    /// Why a cluster node's facts are incomplete, if it has answered only CLUSTER NODES.
    pub error: Option<ClientError>,
    /// Remarks about the node, such as why metrics or nodes are missing.
    pub notes: Vec<String>,
    pub commands: Option<Result<BTreeMap<String, CommandUsageStats>, CommandRefusal>>,
    pub parts: NodeDetails,
}

impl NodeSample {
    /// Reads a cluster node's view, state, INFO and running migrations, and the settings that make it reject writes.
    pub fn of_cluster_node(address: &Address, call: CallFn<'_>) -> Result<NodeSample, ClientError> {
        let view = ClusterView::parse(&call(&["CLUSTER", "NODES"])?, address, 0).map(Arc::new);
        let mut sample = NodeSample { kind: DeploymentKind::Cluster, view, ..NodeSample::default() };
        sample.error = sample.add_cluster_facts(call).err();
        Ok(sample)
    }

    fn add_cluster_facts(&mut self, call: CallFn<'_>) -> Result<(), ClientError> {
        let state = InfoReply::parse(&call(&["CLUSTER", "INFO"])?.text());
        (self.info, self.cluster) = (InfoReply::parse(&call(&["INFO"])?.text()), Some(state));
        self.read_settings(&self.replica_limits(), call)?;
        if MIGRATION_SIGNS.iter().any(|name| self.info.number(name).is_some()) {
            self.migrations =
                Fact::of(call(&["CLUSTER", "GETSLOTMIGRATIONS"]).map(|it| MigrationStatus::running(&it)))?;
        }
        Ok(())
    }

    pub(crate) fn read_settings(
        &mut self,
        names: &[&'static str],
        call: CallFn<'_>,
    ) -> Result<(), ClientError> {
        let mut read =
            |name| Ok(field(&call(&["CONFIG", "GET", name])?, name).map(|value| (name, value.text())));
        if !names.is_empty() {
            self.config = Fact::of(names.iter().filter_map(|&name| read(name).transpose()).collect())?;
        }
        Ok(())
    }

    /// Returns a setting, if it is known.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.config.known()?.get(name).map(String::as_str)
    }

    /// Returns why the migrations are unknown, if INFO shows that one is running.
    pub fn hidden_migration(&self) -> Option<&str> {
        let Fact::Refused(reason) = &self.migrations else { return None };
        MIGRATION_SIGNS.iter().any(|name| self.info.number(name) > Some(0)).then_some(reason)
    }

    /// Returns the directives that can make this node reject writes for lack of replicas. INFO shows whether they are
    /// in effect, so most nodes need no CONFIG GET.
    pub fn replica_limits(&self) -> Vec<&'static str> {
        let limits = [
            ("min-replicas-to-write", self.info.number("min_slaves_good_slaves").is_some()),
            ("min-sync-replicas", self.in_sync().is_used()),
        ];
        limits.into_iter().filter_map(|(name, applies)| applies.then_some(name)).collect()
    }

    /// Returns the value of a directive that requires replicas, or 0 if it is unknown.
    pub fn replica_limit(&self, name: &str) -> usize {
        self.setting(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// Fails if the node at `address` needs replicas to accept writes, but does not report how many.
    pub fn require_known_limits(&self, address: &Address) -> Result<(), Error> {
        match self.replica_limits().into_iter().find(|name| self.setting(name).is_none()) {
            Some(name) => Err(Error::refused(
                address,
                format!("refuses CONFIG GET {name}, so it may need more replicas to accept writes"),
            )),
            None => Ok(()),
        }
    }

    /// Returns the view of the cluster node at `address`, or an error if its facts are incomplete.
    pub fn complete_view(&self, address: &Address) -> Result<&TopologyView, Error> {
        let view = self.view.as_ref().ok_or_else(|| Error::invalid_view(address))?;
        self.error.clone().map_or(Ok(&view.view), |error| Err(error.at(address).into()))
    }

    pub fn in_sync(&self) -> SyncReplicationInfo {
        SyncReplicationInfo::of(&self.info)
    }

    /// Whether the node has reported that it serves keys.
    pub fn is_cluster_ok(&self) -> bool {
        self.cluster.as_ref().is_some_and(InfoReply::is_cluster_ok)
    }
}
