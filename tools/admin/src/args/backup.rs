//! The arguments of `balas backup` and `balas restore`.

use super::connection::{Place, PlaceOptions};
use super::sentinel::SentinelLogin;
use crate::approval::Consent;
use clap::Args;
use client::Address;
use client::topology::SlotRange;
use std::ffi::OsString;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    allow_missing_positional = true,
    override_usage = "balas backup [OPTIONS] [HOST:PORT] <DIRECTORY>\n       balas backup --verify <DIRECTORY>"
)]
pub struct Backup {
    #[command(flatten)]
    pub place: Place,
    /// Where the files are written. It must not hold a backup
    pub directory: PathBuf,
    /// Check the backup in DIRECTORY, without a server
    #[arg(long, conflicts_with = "seed_address")]
    pub verify: bool,
    /// Read from the masters, not from their replicas
    #[arg(long)]
    pub from_masters: bool,
    /// Save only this node, even if it belongs to a cluster or has lost its master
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
#[command(override_usage = "balas restore [OPTIONS] <DIRECTORY|FILE>... <HOST:PORT>")]
pub struct Restore {
    /// The directory of a backup, or RDB files. Then a master, a Sentinel or any node of a cluster, also as a URI, which can name one database
    #[arg(required = true, value_name = "DIRECTORY|FILE")]
    pub sources: Vec<PathBuf>,
    /// First delete the keys of the target in the slots of the files; with --match, only those that match
    #[arg(long)]
    pub replace: bool,
    /// Keep the keys of the target, and overwrite those that the backup has, too
    #[arg(long, conflicts_with = "replace")]
    pub merge: bool,
    /// Restore only the keys that match this glob-style pattern, and no functions
    #[arg(long = "match", value_name = "PATTERN")]
    pub pattern: Option<OsString>,
    /// Restore and replace only these slots, such as 0-5460,6000 [default: those of the files]
    #[arg(long, value_name = "RANGES", value_delimiter = ',', value_parser = slot_range)]
    pub slots: Vec<SlotRange>,
    #[command(flatten)]
    pub consent: Consent,
    /// Begin even if the keys seem too large for the free memory
    #[arg(long)]
    pub no_memory_check: bool,
    #[command(flatten)]
    pub place: PlaceOptions,
    #[command(flatten)]
    pub access: Access,
}

fn slot_range(text: &str) -> Result<SlotRange, &'static str> {
    SlotRange::parse(text).ok_or("expected a slot or FIRST-LAST, from 0 to 16383")
}

/// How both commands reach the nodes.
#[derive(Args)]
pub struct Access {
    /// Set when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    /// The name of the master, if HOST:PORT is a Sentinel [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    /// How long to wait for a failover, a migration or a node that does not answer
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub wait: u32,
    #[command(flatten)]
    pub login: SentinelLogin,
}
