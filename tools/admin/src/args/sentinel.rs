//! The arguments of `balas sentinel …`.

use super::{Password, Place, SentinelLogin};
use clap::{Args, Subcommand};
use client::Address;
use common::approval::Consent;
use std::path::PathBuf;

/// The default folder of a master with replicas and Sentinels.
const DEFAULT_DIR: &str = "./balas-sentinel";

#[derive(Subcommand)]
pub enum SentinelCommand {
    /// Starts a master with replicas and Sentinels on this machine, or those DIR already holds
    Up(SentinelUp),
    /// Stops the servers and Sentinels in DIR
    Down(SentinelFolder),
    /// Shows the masters, replicas and other Sentinels that a Sentinel knows
    Status(SentinelSeed),
    /// Asks all Sentinels and servers, and tells whether a failover would succeed
    Check(SentinelSeed),
    /// Replaces a master by one of its replicas while clients write, and measures the outage
    FailoverTest(SentinelFailoverTest),
}

#[derive(Args)]
pub struct SentinelUp {
    /// Replicas of the master [default: 2]
    #[arg(long)]
    pub replicas: Option<u16>,
    /// Sentinels: an odd number, and at least 3 [default: 3]
    #[arg(long)]
    pub sentinels: Option<u16>,
    /// The master's port; those of the replicas follow [default: 6379]
    #[arg(long)]
    pub port: Option<u16>,
    /// The first Sentinel's port; the others follow [default: 20000 above --port]
    #[arg(long)]
    pub sentinel_port: Option<u16>,
    /// Where the directories of the servers and Sentinels are
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// A redis.conf for the master and its replicas, instead of the built-in settings
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Return once everything is ready, and leave it running
    #[arg(long)]
    pub detach: bool,
    /// Encrypt all connections, with certificates that are created in DIR/tls
    #[arg(long)]
    pub tls: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub password: Password,
    /// Start this server instead of this very binary; it gets the path of a redis.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub server: Option<PathBuf>,
    /// Start this Sentinel instead of this very binary; it gets the path of a sentinel.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub sentinel: Option<PathBuf>,
}

#[derive(Args)]
pub struct SentinelFolder {
    /// Where the directories of the servers and Sentinels are
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    #[command(flatten)]
    pub consent: Consent,
}

#[derive(Args)]
#[command(
    mut_arg("seed_address", |arg| arg.help("Any Sentinel, also as a URI: redis://HOST:PORT, or rediss:// for TLS")),
    mut_arg("host", |arg| arg.help("The host of the Sentinel, also as -h HOST [default: 127.0.0.1]")),
    mut_arg("port", |arg| arg.help("The port of the Sentinel [default: 26379]"))
)]
pub struct SentinelSeed {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub sentinel: Address,
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub login: SentinelLogin,
}

#[derive(Args)]
pub struct SentinelFailoverTest {
    /// The name of the master [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    /// Let the old master accept writes that will be lost, as after SENTINEL FAILOVER alone, and count them
    #[arg(long)]
    pub no_pause: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: SentinelSeed,
}
