//! The arguments of `balas backup` and `balas restore`.

use super::sentinel::SentinelLogin;
use clap::Args;
use client::Address;
use std::ffi::OsString;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    override_usage = "balas backup [OPTIONS] <HOST:PORT> <DIRECTORY>\n       balas backup --verify <DIRECTORY>"
)]
pub struct Backup {
    /// A server, a Sentinel, or any node of a cluster
    #[arg(value_name = "HOST:PORT", required_unless_present = "verify")]
    pub node: Option<Address>,
    /// Where the files are written. It must not hold a backup
    #[arg(required_unless_present = "verify")]
    pub directory: Option<PathBuf>,
    /// Check the backup in this directory, without a server
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["node", "directory"])]
    pub verify: Option<PathBuf>,
    /// Read from the masters, not from their replicas
    #[arg(long)]
    pub from_masters: bool,
    /// Save only this node, even if it belongs to a cluster
    #[arg(long)]
    pub only_node: bool,
    /// Save one shard after the other, without a pause of writes. They are then not of one moment
    #[arg(long)]
    pub one_by_one: bool,
    /// The longest pause of writes in which the snapshots of all shards must begin
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub max_pause: u64,
    #[command(flatten)]
    pub access: Access,
}

#[derive(Args)]
pub struct Restore {
    /// The directory of a backup, or RDB files
    #[arg(required = true, value_name = "DIRECTORY|FILE")]
    pub sources: Vec<PathBuf>,
    /// A master, a Sentinel, or any node of a cluster
    #[arg(required = true, value_name = "HOST:PORT")]
    pub node: Address,
    /// First delete the keys of the target; with --match, only those that match
    #[arg(long)]
    pub replace: bool,
    /// Keep the keys of the target, and overwrite those that the backup has, too
    #[arg(long, conflicts_with = "replace")]
    pub merge: bool,
    /// Restore only the keys that match this glob-style pattern, and no functions
    #[arg(long = "match", value_name = "PATTERN")]
    pub pattern: Option<OsString>,
    /// Check the files and the target, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Begin even if the keys seem too large for the free memory
    #[arg(long)]
    pub no_memory_check: bool,
    #[command(flatten)]
    pub access: Access,
}

/// How both commands reach the nodes.
#[derive(Args)]
pub struct Access {
    /// The name of the master, if HOST:PORT is a Sentinel [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    /// How long to wait for a failover, a migration or a node that does not answer
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub wait: u32,
    #[command(flatten)]
    pub login: SentinelLogin,
}
