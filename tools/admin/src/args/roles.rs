//! The arguments of the commands that promote replicas.

use super::Seed;
use clap::Args;
use common::approval::Consent;

#[derive(Args)]
pub(crate) struct Failover {
    /// The replica to promote, or the master to replace: its address, or the beginning of its ID. An address is also the default of HOST:PORT
    pub node: String,
    /// How long to wait for a steady cluster, and for the replica to catch up
    #[arg(long, visible_alias = "wait", value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: Seed,
}

#[derive(Args)]
pub(crate) struct Recover {
    /// Promote this replica instead of the one with the newest data: its address, or the beginning of its ID
    #[arg(long, value_name = "NODE")]
    pub promote: Vec<String>,
    /// Make this node the master of its shard, in any state, and replace the data of the shard's other nodes with its own: its address, or the beginning of its ID
    #[arg(long, value_name = "NODE", conflicts_with = "promote")]
    pub data_from: Option<String>,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: Seed,
}

#[derive(Args)]
#[command(
    after_help = "The command gets the node in BALAS_HOST, BALAS_PORT, BALAS_HOSTNAME and BALAS_NODE_ID."
)]
pub(crate) struct Restart {
    /// The shell command that restarts one node
    #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub command: String,
    /// Restart only these nodes: their addresses, or the beginnings of their IDs
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub only: Vec<String>,
    /// How long to wait for the command, and then for the node to load its data and to catch up
    #[arg(long, visible_alias = "wait", value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
    /// Restart a node even if its shard refuses commands meanwhile, because it has too few replicas
    #[arg(long)]
    pub allow_outage: bool,
    /// Continue even if nodes return with other users or directives, or have not saved theirs
    #[arg(long)]
    pub allow_changes: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: Seed,
}
