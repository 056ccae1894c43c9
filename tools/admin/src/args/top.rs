//! The arguments of `balas top`. They are defined here because this crate generates the help and shell completions.

use super::SeedAddressArgs;
use clap::{Args, ValueEnum};
use client::Address;
use common::connection::SentinelLoginArgs;
use std::time::Duration;

#[derive(Args)]
pub struct TopArgs {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    /// The refresh interval, from 0.5 to 3600
    #[arg(short, long, value_name = "SECONDS", default_value = "1", value_parser = interval)]
    pub interval: Duration,
    /// The initial view
    #[arg(long, value_enum, default_value_t)]
    pub view: TopView,
    /// Print one table and exit. This is the default if the output is not a terminal
    #[arg(long)]
    pub once: bool,
    /// Print one line of JSON and exit
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub place: SeedAddressArgs,
    #[command(flatten)]
    pub login: SentinelLoginArgs,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, ValueEnum)]
pub enum TopView {
    #[default]
    Nodes,
    Commands,
    Clients,
    Slowlog,
    Slots,
    Keys,
    Problems,
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.5..=3600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a number from 0.5 to 3600")
}
