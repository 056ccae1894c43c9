//! Starts a manual failover. The dashboard observes the result through its regular polling.

use super::error::Error;
use super::pollers::{CommandKind, Poller};
use serde::Deserialize;
use survey::Role;

/// The addresses of the nodes that the user confirmed for the failover.
#[derive(Deserialize)]
pub(super) struct FailoverRequest {
    master: String,
    /// `None` for Sentinels, which choose the replica themselves.
    replica: Option<String>,
}

/// Starts the failover. Fails if the nodes' roles have changed since the user saw them.
pub(super) async fn start(poller: &Poller, failover: FailoverRequest) -> Result<(), Error> {
    let overview = poller.overview(survey::Request::default()).await?;
    let is = |node: &survey::Node, role, address: &String| node.role == role && node.address == *address;
    let has_master =
        |shard: &&survey::Shard| shard.nodes.iter().any(|node| is(node, Role::Master, &failover.master));
    let shard = overview.shards.iter().find(has_master).ok_or(Error::RolesChanged)?;
    if let Some(name) = &shard.name {
        return poller
            .call(
                CommandKind::Failover,
                poller.seed().clone(),
                &["SENTINEL", "FAILOVER", name, "COORDINATED"],
            )
            .await
            .map(drop);
    }
    let replica =
        failover.replica.and_then(|named| shard.nodes.iter().find(|node| is(node, Role::Replica, &named)));
    let address = replica.ok_or(Error::RolesChanged)?.target.clone().ok_or(Error::UnknownNode)?;
    poller.call(CommandKind::Failover, address, &["CLUSTER", "FAILOVER"]).await.map(drop)
}
