//! The arguments of the commands that change a running cluster.

use super::SeedArgs;
use clap::{Args, Subcommand, ValueEnum};
use client::Address;
use common::approval::ConfirmArgs;
use common::connection::member_address;

#[derive(Subcommand)]
pub(crate) enum ResizeCommand {
    /// Adds an empty node as a master and assigns it its share of the slots, or adds it as a replica
    AddNode(AddNodeArgs),
    /// Moves a node's slots and replicas to other masters and removes it from the cluster
    RemoveNode(RemoveNodeArgs),
    /// Balances slots, keys, memory or CPU time across masters, or spreads masters across machines
    Rebalance(RebalanceArgs),
    /// Finishes interrupted migrations, assigns uncovered slots and moves stray keys to their owner
    Fix(FixArgs),
}

#[derive(Args)]
pub(crate) struct AddNodeArgs {
    /// The new node
    #[arg(value_name = "NEW_HOST:PORT", value_parser = member_address)]
    pub node: Address,
    /// Make it a replica of the master with the fewest replicas
    #[arg(long, group = "role")]
    pub replica: bool,
    /// Make it a replica of this master (HOST:PORT or node ID prefix)
    #[arg(long, value_name = "NODE", group = "role")]
    pub replica_of: Option<String>,
    /// Make it a master without slots
    #[arg(long, group = "role")]
    pub no_slots: bool,
    /// Do not wait for the replica's initial sync
    #[arg(long)]
    pub no_wait: bool,
    /// Do not copy users and directives from the other nodes
    #[arg(long)]
    pub keep_settings: bool,
    #[command(flatten)]
    pub change: CommonResizeArgs,
}

#[derive(Args)]
pub(crate) struct RemoveNodeArgs {
    /// The node to remove (HOST:PORT or node ID prefix). By default, its address is also used to find the cluster
    pub node: String,
    #[command(flatten)]
    pub change: CommonResizeArgs,
}

#[derive(Args)]
pub(crate) struct RebalanceArgs {
    /// Assign a master WEIGHT shares instead of one. NODE is its HOST:PORT or node ID prefix
    #[arg(long, value_name = "NODE=WEIGHT", value_parser = weight)]
    pub weight: Vec<(String, f32)>,
    /// The metric to balance
    #[arg(long, value_enum, default_value_t)]
    pub by: BalanceMetric,
    /// How long `--by cpu` measures the masters
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub measure_for: u64,
    /// Use failovers to spread masters evenly across machines, without moving slots
    #[arg(long, conflicts_with_all = ["weight", "by", "measure_for", "key_by_key"])]
    pub roles: bool,
    #[command(flatten)]
    pub change: CommonResizeArgs,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum BalanceMetric {
    #[default]
    Slots,
    Keys,
    Memory,
    /// Requires `cluster-slot-stats-enabled`
    Cpu,
}

#[derive(Args)]
pub(crate) struct FixArgs {
    /// Reassign the slots of unreachable masters to other masters. Their keys are lost
    #[arg(long)]
    pub abandon_unreachable: bool,
    #[command(flatten)]
    pub change: CommonResizeArgs,
}

#[derive(Args)]
pub(crate) struct CommonResizeArgs {
    #[command(flatten)]
    pub consent: ConfirmArgs,
    /// Move slots key by key, even between nodes that can migrate them atomically
    #[arg(long)]
    pub key_by_key: bool,
    #[command(flatten)]
    pub seed: SeedArgs,
}

fn weight(text: &str) -> Result<(String, f32), &'static str> {
    let (node, weight) = text.split_once('=').ok_or("expected NODE=WEIGHT")?;
    let weight = weight.parse().ok().filter(|weight| *weight == 0.0 || (0.001..=1e6).contains(weight));
    Ok((node.to_owned(), weight.ok_or("a weight must be 0 or a number from 0.001 to 1000000")?))
}
