//! The arguments of `balas sentinel …`.

use super::local::{SentinelFolder, SentinelUp};
use super::{Place, SentinelLogin};
use clap::{Args, Subcommand};
use client::Address;
use common::approval::Consent;
use common::connection::member_address;

#[derive(Subcommand)]
pub(crate) enum SentinelCommand {
    /// Starts a master with replicas and Sentinels on this machine, or those DIR already holds
    Up(SentinelUp),
    /// Stops the servers and Sentinels in DIR
    Down(SentinelFolder),
    /// Shows the masters, replicas and other Sentinels that a Sentinel knows
    Status(SentinelInspect),
    /// Asks all Sentinels and servers, and tells whether a failover would succeed
    Check(SentinelInspect),
    /// Lets a replica take over from its running master, which pauses writes meanwhile
    Failover(SentinelFailover),
    /// Replaces a master by one of its replicas while clients write, and measures the outage
    FailoverTest(SentinelFailoverTest),
    /// Makes one server the master, in any state, and replaces the data of the other servers with its own
    Recover(SentinelRecover),
}

#[derive(Args)]
#[command(
    mut_arg("seed_address", |arg| arg.help("Any Sentinel, also as a URI: redis://HOST:PORT, or rediss:// for TLS")),
    mut_arg("host", |arg| arg.help("The host of the Sentinel, also as -h HOST [default: 127.0.0.1]")),
    mut_arg("port", |arg| arg.help("The port of the Sentinel [default: 26379]"))
)]
pub(crate) struct SentinelSeed {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub sentinel: Address,
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub login: SentinelLogin,
}

#[derive(Args)]
pub(crate) struct SentinelInspect {
    /// Print one line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub seed: SentinelSeed,
}

#[derive(Args)]
pub(crate) struct SentinelFailover {
    /// The name of the master [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: SentinelSeed,
}

#[derive(Args)]
pub(crate) struct SentinelRecover {
    /// The server whose data wins, at the address that Sentinels and replicas use for it
    #[arg(long, value_name = "HOST:PORT", value_parser = member_address)]
    pub data_from: Address,
    /// The name of the master [default: the only one, or the one that this server belongs to]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: SentinelSeed,
}

#[derive(Args)]
pub(crate) struct SentinelFailoverTest {
    /// Let the old master accept writes that will be lost, as after SENTINEL FAILOVER alone, and count them
    #[arg(long)]
    pub no_pause: bool,
    /// Print the measurements as one line of JSON, and all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub failover: SentinelFailover,
}
