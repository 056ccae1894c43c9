//! Dispatches the `balas cluster` subcommands.

mod change;
mod align;
mod announce;
mod check;
mod choose;
mod cleaner;
mod control;
mod counter;
mod create;
mod failover;
mod inspect;
mod progress;
mod rebalance;
mod recover;
mod report;
mod resize;
mod restart;
mod roles;
mod run;
mod smoke;
mod status;
mod steps;
mod temporary;
mod up;

use crate::args::ClusterCommand;
use common::{Error, InterruptCounter};
use local::dir::DeploymentKind;
use local::process;
use std::process::ExitCode;

pub(crate) fn run(command: ClusterCommand) -> Result<ExitCode, Error> {
    let result = match command {
        ClusterCommand::Run(args) => return run::run(&args, &InterruptCounter::catch_signals()?),
        ClusterCommand::Control(args) => control::run(&args, &InterruptCounter::catch_signals()?),
        // Catch and ignore signals, because the cleanup process must outlive `balas cluster run`.
        ClusterCommand::CleanUp { dir } => InterruptCounter::catch_signals().and_then(|_| cleaner::run(&dir)),
        ClusterCommand::TiedNode { parent, command } => Err(process::exec_tied_to(parent, &command)),
        ClusterCommand::Up(args) => up::run(&args, &InterruptCounter::catch_signals()?),
        ClusterCommand::Down(args) => local::down::run(
            &args.dir,
            DeploymentKind::Cluster,
            args.remove,
            args.consent,
            &InterruptCounter::catch_signals()?,
        ),
        ClusterCommand::Announce(args) => announce::run(&args, &InterruptCounter::catch_signals()?),
        ClusterCommand::Create(args) => create::run(&args, &InterruptCounter::catch_signals()?),
        ClusterCommand::Resize(command) => resize::run(command, &InterruptCounter::catch_signals()?),
        ClusterCommand::Failover(args) => roles::failover(&args, &InterruptCounter::catch_signals()?),
        ClusterCommand::Recover(args) => recover::run(&args),
        ClusterCommand::Restart(args) => restart::run(&args, &InterruptCounter::catch_signals()?),
        ClusterCommand::Check(args) => inspect::run(&args, check::run),
        ClusterCommand::Status(args) => inspect::run(&args, status::run),
        ClusterCommand::Fault(command) => crate::local_nodes::command::run(&command, DeploymentKind::Cluster),
        ClusterCommand::Test(args) => smoke::run(&args),
        ClusterCommand::FailoverTest(args) => failover::run(&args, &InterruptCounter::catch_signals()?),
    };
    result.map(|()| ExitCode::SUCCESS)
}
