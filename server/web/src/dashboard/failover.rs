//! Starts a manual failover. The dashboard observes the result through its regular polling.

use super::error::Error;
use super::pollers::{NodePoller, OneOffCommandKind};
use serde::Deserialize;
use survey::NodeRole;

/// The addresses of the nodes that the user confirmed for the failover.
#[derive(Deserialize)]
pub(super) struct FailoverRequest {
    master: String,
    /// `None` for Sentinels, which choose the replica themselves.
    replica: Option<String>,
}

/// Starts the failover. Fails if the nodes' roles have changed since the user saw them.
pub(super) async fn start(poller: &NodePoller, failover: FailoverRequest) -> Result<(), Error> {
    let overview = poller.overview(survey::DetailSelection::default()).await?;
    let is =
        |node: &survey::NodeOverview, role, address: &String| node.role == role && node.address == *address;
    let has_master = |shard: &&survey::ShardOverview| {
        shard.nodes.iter().any(|node| is(node, NodeRole::Master, &failover.master))
    };
    let shard = overview.shards.iter().find(has_master).ok_or(Error::RolesChanged)?;
    let is_seed_partitioned = |node: &survey::NodeOverview| {
        node.target.as_ref() == Some(poller.seed()) && node.state == survey::NodeState::Partitioned
    };
    if !shard.can_fail_over || overview.sentinels.iter().any(is_seed_partitioned) {
        return Err(Error::CannotFailOver);
    }
    if let Some(name) = &shard.name {
        return poller
            .call(
                OneOffCommandKind::Failover,
                poller.seed().clone(),
                &["SENTINEL", "FAILOVER", name, "COORDINATED"],
            )
            .await
            .map(drop);
    }
    let replica = failover
        .replica
        .and_then(|named| shard.nodes.iter().find(|node| is(node, NodeRole::Replica, &named)));
    let address = replica.ok_or(Error::RolesChanged)?.target.clone().ok_or(Error::UnknownNode)?;
    poller.call(OneOffCommandKind::Failover, address, &["CLUSTER", "FAILOVER"]).await.map(drop)
}
