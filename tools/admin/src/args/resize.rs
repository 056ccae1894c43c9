//! The arguments of the commands that change a running cluster.

use super::Seed;
use clap::{Args, Subcommand, ValueEnum};
use client::Address;
use common::approval::Consent;
use common::connection::member_address;

#[derive(Subcommand)]
pub(crate) enum ResizeCommand {
    /// Adds an empty node as a master and gives it its share of the slots, or adds it as a replica
    AddNode(AddNode),
    /// Moves the slots and replicas of a node to other masters, and removes it from the cluster
    RemoveNode(RemoveNode),
    /// Moves slots until all masters have equal shares of the slots, keys, memory or CPU time, or spreads the masters
    Rebalance(Rebalance),
    /// Finishes interrupted migrations, gives every slot an owner, and moves stray keys to their owner
    Fix(Fix),
}

#[derive(Args)]
pub(crate) struct AddNode {
    /// The new node
    #[arg(value_name = "NEW_HOST:PORT", value_parser = member_address)]
    pub node: Address,
    /// Make it a replica of the master with the fewest replicas
    #[arg(long, group = "role")]
    pub replica: bool,
    /// Make it a replica of this master: its address, or the beginning of its ID
    #[arg(long, value_name = "NODE", group = "role")]
    pub replica_of: Option<String>,
    /// Make it a master without slots
    #[arg(long, group = "role")]
    pub no_slots: bool,
    /// Do not wait until the replica has the data of its master
    #[arg(long)]
    pub no_wait: bool,
    /// Do not give it the users and directives of the other nodes
    #[arg(long)]
    pub keep_settings: bool,
    #[command(flatten)]
    pub change: Change,
}

#[derive(Args)]
pub(crate) struct RemoveNode {
    /// The node to remove: its address, or the beginning of its ID. An address is also the default of HOST:PORT
    pub node: String,
    #[command(flatten)]
    pub change: Change,
}

#[derive(Args)]
pub(crate) struct Rebalance {
    /// Give a master WEIGHT shares instead of one. NODE is its address, or the beginning of its ID
    #[arg(long, value_name = "NODE=WEIGHT", value_parser = weight)]
    pub weight: Vec<(String, f32)>,
    /// What the masters get equal shares of
    #[arg(long, value_enum, default_value_t)]
    pub by: Measure,
    /// How long `--by cpu` watches the masters
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub measure_for: u64,
    /// Move no slots, but spread the masters evenly over the machines, with failovers
    #[arg(long, conflicts_with_all = ["weight", "by", "measure_for", "key_by_key"])]
    pub roles: bool,
    #[command(flatten)]
    pub change: Change,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Measure {
    #[default]
    Slots,
    Keys,
    Memory,
    /// Needs `cluster-slot-stats-enabled`
    Cpu,
}

#[derive(Args)]
pub(crate) struct Fix {
    /// Give the slots of masters that do not answer to other masters. Their keys are lost
    #[arg(long)]
    pub abandon_unreachable: bool,
    #[command(flatten)]
    pub change: Change,
}

#[derive(Args)]
pub(crate) struct Change {
    #[command(flatten)]
    pub consent: Consent,
    /// Move slots key by key, even between nodes that can migrate them atomically
    #[arg(long)]
    pub key_by_key: bool,
    #[command(flatten)]
    pub seed: Seed,
}

fn weight(text: &str) -> Result<(String, f32), &'static str> {
    let (node, weight) = text.split_once('=').ok_or("it has no '='")?;
    let weight = weight.parse().ok().filter(|weight| *weight == 0.0 || (0.001..=1e6).contains(weight));
    Ok((node.to_owned(), weight.ok_or("a weight is 0, or a number from 0.001 to 1000000")?))
}
