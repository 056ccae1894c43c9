//! Dispatches the `balas sentinel` subcommands.

mod check;
mod failover;
mod handover;
mod recover;
mod report;
mod restart;
mod status;
pub(crate) mod up;
mod writer;

use crate::args::SentinelCommand;
use common::{Error, InterruptCounter};
use local::dir::DeploymentKind;

pub(crate) fn run(command: SentinelCommand) -> Result<(), Error> {
    match command {
        SentinelCommand::Up(args) => up::run(&args, &InterruptCounter::catch_signals()?),
        SentinelCommand::Down(args) => local::down::run(
            &args.dir,
            DeploymentKind::Sentinel,
            args.remove,
            args.consent,
            &InterruptCounter::catch_signals()?,
        ),
        SentinelCommand::Status(args) => {
            args.seed.enter().and_then(|(seed, logins)| status::run(&seed, &logins, args.json))
        }
        SentinelCommand::Check(args) => {
            args.seed.enter().and_then(|(seed, logins)| check::run(&seed, &logins, args.json))
        }
        SentinelCommand::Failover(args) => failover::run(&args, &InterruptCounter::catch_signals()?),
        SentinelCommand::Restart(args) => restart::run(&args, &InterruptCounter::catch_signals()?),
        SentinelCommand::Fault(command) => {
            crate::local_nodes::command::run(&command, DeploymentKind::Sentinel)
        }
        SentinelCommand::Recover(args) => recover::run(&args, &InterruptCounter::default()),
        SentinelCommand::FailoverTest(args) => failover::test(&args, &InterruptCounter::catch_signals()?),
    }
}
