//! Starts a manual failover. The page sees its outcome in the following overviews.

use super::error::Error;
use super::watches::{Purpose, Watch};
use serde::Deserialize;
use survey::Role;

/// What the user has confirmed. Both are addresses.
#[derive(Deserialize)]
pub(super) struct Failover {
    master: String,
    /// `None` for Sentinels, which choose the replica themselves.
    replica: Option<String>,
}

/// Fails if the roles have changed since the user has seen them.
pub(super) async fn start(watch: &Watch, failover: Failover) -> Result<(), Error> {
    let overview = watch.overview(survey::Request::default()).await?;
    let is = |node: &survey::Node, role, address: &String| node.role == role && node.address == *address;
    let has_master =
        |shard: &&survey::Shard| shard.nodes.iter().any(|node| is(node, Role::Master, &failover.master));
    let shard = overview.shards.iter().find(has_master).ok_or(Error::RolesChanged)?;
    if let Some(name) = &shard.name {
        return watch
            .call(Purpose::Failover, watch.seed().clone(), &["SENTINEL", "FAILOVER", name, "COORDINATED"])
            .await
            .map(drop);
    }
    let replica =
        failover.replica.and_then(|named| shard.nodes.iter().find(|node| is(node, Role::Replica, &named)));
    let address = replica.ok_or(Error::RolesChanged)?.target.clone().ok_or(Error::UnknownNode)?;
    watch.call(Purpose::Failover, address, &["CLUSTER", "FAILOVER"]).await.map(drop)
}
