//! The arguments of `balas memory`.

use backup::args::StorageArgs;
use clap::Args;
use client::Address;
use common::connection::SeedFlagArgs;
use common::connection::SentinelLoginArgs;
use std::path::PathBuf;
use survey::usage::{DEFAULT_SAMPLES, DEFAULT_SEPARATORS};

#[derive(Args)]
#[command(
    override_usage = "balas memory [OPTIONS] [HOST:PORT]\n       balas memory [OPTIONS] <BACKUP|FILE>..."
)]
pub(crate) struct MemoryArgs {
    /// The address or URI of any node or Sentinel, a backup, or RDB files. A URI can select a single database
    #[arg(value_name = "HOST:PORT|BACKUP|FILE")]
    pub sources: Vec<PathBuf>,
    /// Set when the arguments are parsed, unless the sources are files.
    #[arg(skip)]
    pub node: Option<Address>,
    /// Count every key instead of a sample. Files are always counted in full
    #[arg(long, conflicts_with = "samples")]
    pub full: bool,
    /// Approximate number of keys to sample. Quadrupling it halves the margin of error
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SAMPLES, value_parser = clap::value_parser!(u64).range(1000..))]
    pub samples: u64,
    /// The characters that delimit key prefixes
    #[arg(long, value_name = "CHARACTERS", default_value = DEFAULT_SEPARATORS, value_parser = separators)]
    pub separators: String,
    /// Read the newest complete backup in the subdirectories of BACKUP
    #[arg(long)]
    pub latest: bool,
    /// With --latest: the series to use, if BACKUP has several
    #[arg(long, value_name = "NAME", requires = "latest")]
    pub series: Option<String>,
    /// Print one line of JSON, including small prefixes
    #[arg(long)]
    pub json: bool,
    /// Report only this master, if HOST:PORT is a Sentinel [default: all]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    #[command(flatten)]
    pub storage: StorageArgs,
    #[command(flatten)]
    pub place: SeedFlagArgs,
    #[command(flatten)]
    pub login: SentinelLoginArgs,
}

fn separators(text: &str) -> Result<String, &'static str> {
    let is_valid = text.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric() && byte != b'*');
    if is_valid {
        Ok(text.to_owned())
    } else {
        Err("expected ASCII characters other than letters, digits and *")
    }
}
