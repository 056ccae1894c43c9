//! The arguments of `balas sentinel …`.

use super::local::{SentinelDownArgs, SentinelUpArgs};
use super::roles::RestartOptionArgs;
use super::{SeedAddressArgs, SentinelLoginArgs};
use clap::{Args, Subcommand};
use client::Address;
use common::approval::ConfirmArgs;
use common::connection::member_address;
use common::{DeploymentCredentials, Error};
use survey::group::{self, ExpectedSeed};

#[derive(Subcommand)]
pub(crate) enum SentinelCommand {
    /// Starts a local master with replicas and Sentinels, or a group, or resumes the nodes in DIR
    Up(SentinelUpArgs),
    /// Stops the servers and Sentinels in DIR
    Down(SentinelDownArgs),
    /// Shows the masters, replicas and other Sentinels known to a Sentinel
    Status(SentinelInspectArgs),
    /// Checks all Sentinels and servers for problems that would prevent a failover
    Check(SentinelInspectArgs),
    /// Promotes a replica in place of its running master, pausing writes during the switchover
    Failover(SentinelFailoverArgs),
    /// Fails over to a replica while clients are writing and measures the outage
    FailoverTest(SentinelFailoverTestArgs),
    /// Performs a rolling restart or upgrade with your command, failing over the master first
    Restart(SentinelRestartArgs),
    #[command(flatten)]
    Fault(super::faults::FaultCommand),
    /// Forces one server to become the master, replacing the data on the other servers
    Recover(SentinelRecoverArgs),
}

#[derive(Args)]
#[command(
    mut_arg("seed_address", |arg| arg.help("Any Sentinel or member of a group: HOST:PORT, a local port, an IP address, redis://HOST:PORT, or rediss:// for TLS")),
    mut_arg("host", |arg| arg.help("The Sentinel's host. Short form: -h HOST [default: 127.0.0.1]")),
    mut_arg("port", |arg| arg.help("The Sentinel's port [default: 26379]"))
)]
pub(crate) struct SentinelSeedArgs {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub sentinel: Address,
    #[command(flatten)]
    pub place: SeedAddressArgs,
    #[command(flatten)]
    pub login: SentinelLoginArgs,
}

impl SentinelSeedArgs {
    /// Returns the first Sentinel and the logins. If the address is a member of a group, that Sentinel is its voter.
    pub(crate) fn enter(&self) -> Result<(Address, DeploymentCredentials), Error> {
        let mut logins = self.login.load()?;
        Ok((group::enter(&self.sentinel, &mut logins, ExpectedSeed::Sentinel), logins))
    }
}

#[derive(Args)]
pub(crate) struct SentinelInspectArgs {
    /// Print one line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub seed: SentinelSeedArgs,
}

#[derive(Args)]
pub(crate) struct SentinelFailoverArgs {
    /// The master name [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub seed: SentinelSeedArgs,
}

#[derive(Args)]
#[command(
    after_help = "The environment variables BALAS_HOST, BALAS_PORT and BALAS_MODE (server or sentinel) tell the command which node to restart."
)]
pub(crate) struct SentinelRestartArgs {
    #[command(flatten)]
    pub options: RestartOptionArgs,
    /// Restart only these nodes (HOST:PORT)
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', value_parser = member_address)]
    pub only: Vec<Address>,
    /// The master name [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    #[command(flatten)]
    pub seed: SentinelSeedArgs,
}

#[derive(Args)]
pub(crate) struct SentinelRecoverArgs {
    /// The server whose data to keep. Use the address that Sentinels and replicas know it by
    #[arg(long, value_name = "HOST:PORT", value_parser = member_address)]
    pub data_from: Address,
    /// The master name [default: the only one, or the one that this server belongs to]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub seed: SentinelSeedArgs,
}

#[derive(Args)]
pub(crate) struct SentinelFailoverTestArgs {
    /// Send a plain SENTINEL FAILOVER without pausing writes first, and count the lost writes
    #[arg(long)]
    pub no_pause: bool,
    /// Print the measurements as one line of JSON, and send all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub failover: SentinelFailoverArgs,
}
