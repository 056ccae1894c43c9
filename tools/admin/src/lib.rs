//! The commands `balas cluster …` and `balas sentinel …`, which create, change, check and test clusters, and masters
//! with Sentinels. `manager` is `balas cli --cluster`; it changes clusters with the same `operations` as `cluster`.
//! The crate `survey` finds and asks the nodes for all of them. `backup` has `balas backup` and
//! `balas restore`, and `check_move` has `balas check-move`.
//!
//! This crate uses none of the server's code but TLS, the RDB format and the search engine. It starts nodes as processes, reads their folders and sends them
//! commands, so it works with Redis nodes, too.
//!
//! ```text
//!  args ──▶ cluster, sentinel, manager ──▶ operations ──▶ plan      assigns slots and replicas
//!             │            │                   │
//!             ▼            └──▶ survey ◀───────┘
//!  node/{conf,folder,process}     └──▶ client::topology             parses CLUSTER NODES
//! ```

#![forbid(unsafe_code)]

/// Prints a line to stdout. Unlike `println!`, does not panic if stdout is closed, so that the command can still stop
/// the nodes that it has started.
macro_rules! print_line {
    ($($words:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stdout(), $($words)*);
    }};
}

/// Like [`print_line!`], for stderr.
macro_rules! print_error {
    ($($words:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), "{}", client::secrets::hide(format_args!($($words)*)));
    }};
}

mod parallel;
mod approval;
mod args;
mod problems;
mod node;
mod locate;
mod plan;
mod operations;
mod sentinel;
mod cluster;
mod index_info;
mod backup;
mod change;
mod copy_indexes;
mod check_move;
mod usage;
pub mod manager;

use args::Command;
use std::ffi::OsString;
use std::process::ExitCode;

pub use args::top::{Top, View};
pub use args::{is_sentinel_command, subcommands_help};
pub use check_move::Abilities;

/// Runs `balas cluster …`, `balas sentinel …`, `balas backup`, `balas restore` or `balas completions …`, and passes the
/// arguments of `balas top` to `top`. `args` begin with the subcommand.
///
/// Returns 0 if the command has succeeded. `check`, `status` and `test` succeed only if the cluster is healthy.
/// Otherwise prints the reason to stderr and returns 1.
pub fn run(args: Vec<OsString>, top: fn(&Top) -> ExitCode, abilities: Abilities) -> ExitCode {
    let command = match args::parse(args) {
        Ok(command) => locate::first_node(command),
        Err(code) => return code,
    };
    let result = match command {
        Ok(Command::Cluster(command)) => cluster::run(command),
        Ok(Command::Sentinel(command)) => sentinel::run(command).map(|()| ExitCode::SUCCESS),
        Ok(Command::Backup(args)) => backup::run(&args).map(|()| ExitCode::SUCCESS),
        Ok(Command::Restore(args)) => backup::restore(&args).map(|()| ExitCode::SUCCESS),
        Ok(Command::Change(command)) => change::run(command).map(|()| ExitCode::SUCCESS),
        Ok(Command::CheckMove(args)) => check_move::run(&args, abilities).map(|()| ExitCode::SUCCESS),
        Ok(Command::CopyIndexes(args)) => copy_indexes::run(args).map(|()| ExitCode::SUCCESS),
        Ok(Command::Memory(args)) => usage::run(&args).map(|()| ExitCode::SUCCESS),
        Ok(Command::Top(args)) => return top(&args),
        Ok(Command::Completions { shell }) => {
            print_line!("{}", args::completion_script(shell).trim_end());
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => Err(error),
    };
    result.inspect_err(|error| print_error!("balas: {error}")).unwrap_or(ExitCode::FAILURE)
}
