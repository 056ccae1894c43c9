//! The arguments of the commands that promote replicas.

use super::SeedArgs;
use clap::Args;
use common::approval::ConfirmArgs;

#[derive(Args)]
pub(crate) struct FailoverArgs {
    /// The replica to promote or the master to replace (HOST:PORT or node ID prefix). By default, its address is also used to find
    /// the cluster
    pub node: String,
    /// How long to wait for the cluster to stabilize and the replica to catch up
    #[arg(long, visible_alias = "wait", value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub seed: SeedArgs,
}

#[derive(Args)]
pub(crate) struct RecoverArgs {
    /// Promote this replica (HOST:PORT or node ID prefix) instead of the one with the newest data
    #[arg(long, value_name = "NODE")]
    pub promote: Vec<String>,
    /// Force this node (HOST:PORT or node ID prefix) to become the master of its shard, replacing the data on the shard's other nodes
    #[arg(long, value_name = "NODE", conflicts_with = "promote")]
    pub data_from: Option<String>,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub seed: SeedArgs,
}

#[derive(Args)]
#[command(
    after_help = "The environment variables BALAS_HOST, BALAS_PORT, BALAS_HOSTNAME and BALAS_NODE_ID tell the command which node to restart."
)]
pub(crate) struct RestartArgs {
    #[command(flatten)]
    pub options: RestartOptionArgs,
    /// Restart only these nodes (HOST:PORT or node ID prefix)
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub only: Vec<String>,
    #[command(flatten)]
    pub seed: SeedArgs,
}

// The options that `cluster restart` and `sentinel restart` share.
#[derive(Args)]
pub(crate) struct RestartOptionArgs {
    /// The shell command that restarts one node
    #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub command: String,
    /// How long to wait for the command, and then for the node to load its data and catch up
    #[arg(long, visible_alias = "wait", value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    /// Restart a node even if its shard has too few replicas to stay available
    #[arg(long)]
    pub allow_outage: bool,
    /// Continue even if nodes have unsaved users or directives, or restart with different ones
    #[arg(long)]
    pub allow_changes: bool,
    #[command(flatten)]
    pub consent: ConfirmArgs,
}

impl RestartOptionArgs {
    pub(crate) fn timeout_ms(&self) -> u64 {
        self.timeout * 1000
    }
}
