//! The arguments of `balas record` and `balas replay`.

use backup::args::WAIT_S;
use clap::{Args, ValueHint};
use client::Address;
use common::Error;
use common::connection::{SeedAddressArgs, SeedFlagArgs, SentinelLoginArgs, address_or_uri};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
#[command(override_usage = "balas record [OPTIONS] [HOST:PORT] <DIRECTORY>")]
pub struct RecordArgs {
    /// The address or URI of any node or Sentinel, followed by a new or empty directory
    #[arg(required = true, value_name = "HOST:PORT|DIRECTORY")]
    words: Vec<PathBuf>,
    /// Set by [`RecordArgs::read_words`].
    #[arg(skip)]
    pub(crate) directory: PathBuf,
    /// Set when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    /// How long to record, such as 30s or 1h. Ctrl-C stops earlier
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = humantime::parse_duration)]
    pub(crate) duration: Duration,
    /// Fail if a replica cannot be recorded, instead of continuing without it
    #[arg(long)]
    pub(crate) replicas: bool,
    /// Record only the masters
    #[arg(long, conflicts_with = "replicas")]
    pub(crate) no_replicas: bool,
    /// Run SCRIPT FLUSH on nodes without SCRIPT SHOW, so that clients send their scripts again. A client that does not handle NOSCRIPT fails
    #[arg(long)]
    pub(crate) flush_scripts: bool,
    /// Stop if a node holds more than this for the recorder
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_buffer: u32,
    /// Record even near maxmemory, where the buffer can evict keys or make writes fail
    #[arg(long)]
    pub(crate) allow_eviction: bool,
    /// Read the data with SCAN and DUMP, for a server that forbids PSYNC
    #[arg(long)]
    pub(crate) scan: bool,
    /// The master name, if HOST:PORT is a Sentinel [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub(crate) master: Option<String>,
    /// How long to wait for a failover, a migration or an unresponsive node
    #[arg(long, visible_alias = "wait", value_name = "SECONDS", default_value_t = WAIT_S, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) timeout: u32,
    #[command(flatten)]
    pub(crate) place: SeedFlagArgs,
    #[command(flatten)]
    pub login: SentinelLoginArgs,
}

impl RecordArgs {
    /// Extracts the directory from the positional arguments, and returns the node to connect to.
    pub fn read_words(&mut self) -> Result<SeedAddressArgs, Error> {
        let (address, directory) = match &self.words[..] {
            [address, directory] => {
                (Some(address_or_uri(&address.to_string_lossy()).map_err(Error::Usage)?), directory)
            }
            [directory] if SeedAddressArgs::address_in(directory).is_none() => (None, directory),
            _ => return Err(Error::Usage("expected HOST:PORT, followed by one directory".into())),
        };
        if directory.to_string_lossy().contains("://") {
            return Err(Error::Usage("a recording needs a local directory, after the address".into()));
        }
        self.directory = directory.clone();
        SeedAddressArgs::new(address, self.place.clone())
    }
}

#[derive(Args)]
#[command(
    after_help = "Exit codes: 0 if Balas and the reference agree, 1 if they differ, 2 if the replay cannot tell."
)]
pub struct ReplayArgs {
    /// A directory that 'balas record' wrote
    #[arg(value_hint = ValueHint::DirPath)]
    pub(crate) directory: PathBuf,
    /// The reference: the executable of the server that you use, such as /usr/bin/redis-server
    #[arg(long, value_name = "PATH", value_hint = ValueHint::ExecutablePath)]
    pub(crate) against: PathBuf,
    /// Your redis.conf. Only modules and the directives that affect replies or encodings are used
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) config: Option<PathBuf>,
    /// How long to wait for a reply
    #[arg(long, visible_alias = "wait", value_name = "SECONDS", default_value_t = WAIT_S, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) timeout: u32,
    /// Print one line of JSON
    #[arg(long)]
    pub(crate) json: bool,
}
