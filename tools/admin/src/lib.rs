//! The command-line interface of the Balas tools. This crate also implements `balas cluster …`, `sentinel …`, `change
//! …`, `memory`, `check-move` and `copy-indexes`.
//!
//! Start at [`run`], which parses the arguments (defined in `args`) and dispatches to a command. [`run_cli`] and
//! [`run_benchmark`] wrap the two Redis-compatible clients.
//!
//! The tools only start processes, read node directories and send commands, so they also work with Redis nodes.
//! In this diagram of the tool crates, each depends only on those to its right:
//!
//! ```text
//!  admin ─┬─▶ replay ─┬─▶ backup, cli ──▶ operations ─┬─▶ common ──▶ survey ─┬─▶ client
//!         │           ╰─▶ local ──────────────────────╯                      │
//!         ╰─▶ benchmark ─────────────────────────────────────────────────────╯
//! ```

#![forbid(unsafe_code)]

mod args;
mod program;
mod locate;
mod chosen_data;
mod interruption;
mod clients;
mod local_nodes;
mod waiting;
mod restart;
mod sentinel;
mod cluster;
mod change;
mod copy_indexes;
mod check_move;
mod usage;

use args::AdminCommand;
use common::{Error, InterruptCounter, interrupt_message, print_error, print_line};
use std::ffi::OsString;
use std::process::ExitCode;

pub use args::top::{TopArgs, TopView};
pub use check_move::CompatibilityCallbacks;
pub use clients::{run_benchmark, run_cli};
pub use program::is_command;
pub use program::reference::reference_page;
pub use program::suggest::advice_for_directive;

/// Runs a command or prints its help. `args` must start with the subcommand. `balas top` is delegated to the `top`
/// callback.
///
/// Returns 0 on success. On failure, prints the reason to stderr and returns 1. `check`, `status` and `test` succeed
/// only if the cluster is healthy. `balas diff` and `replay` use the exit codes of `diff(1)`.
pub fn run(args: &[OsString], top: fn(&TopArgs) -> ExitCode, abilities: CompatibilityCallbacks) -> ExitCode {
    let command = match program::parse(args, abilities.has_command) {
        Ok(command) => locate::first_node(command).and_then(explain_signals),
        Err(code) => return code,
    };
    let result = match command {
        Ok(AdminCommand::Cluster(command)) => cluster::run(command),
        Ok(AdminCommand::Sentinel(command)) => sentinel::run(command).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::Backup(args)) => backup::run(&args).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::Restore(args)) => backup::restore(&args).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::Diff(args)) => Ok(backup::diff::run(&args)),
        Ok(AdminCommand::Record(args)) => replay::record(&args).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::Replay(args)) => Ok(replay::replay(&args)),
        Ok(AdminCommand::Change(command)) => change::run(command).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::CheckMove(args)) => check_move::run(&args, abilities).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::CopyIndexes(args)) => copy_indexes::run(args).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::Memory(args)) => usage::run(&args).map(|()| ExitCode::SUCCESS),
        Ok(AdminCommand::Top(args)) => return top(&args),
        Ok(AdminCommand::Completions { shell }) => {
            print_line!("{}", program::completion_script(shell).trim_end());
            Ok(ExitCode::SUCCESS)
        }
        Ok(AdminCommand::Man { directory }) => {
            program::man::write_all(&directory).map(|()| ExitCode::SUCCESS)
        }
        Err(error) => Err(error),
    };
    result.unwrap_or_else(|error| {
        print_error!("balas: {error}");
        if InterruptCounter::has_happened() {
            interrupt_message::print();
        }
        ExitCode::FAILURE
    })
}

fn explain_signals(command: AdminCommand) -> Result<AdminCommand, Error> {
    if let Some(advice) = interruption::advice(&command) {
        interrupt_message::declare(advice);
        InterruptCounter::explain_signals()?;
    }
    Ok(command)
}
