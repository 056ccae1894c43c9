//! `balas cli --cluster …`, with the options and the output of `redis-cli`. Scripts parse this output.
//!
//! The submodules only parse arguments and print. [`crate::plan`] makes the decisions, and the rest of the crate
//! applies them.

mod backup;
mod call;
mod check;
mod console;
mod create;
mod fix;
mod help;
mod import;
mod members;
mod options;
mod session;
mod slots;

use client::ConnectConfig;
use console::Console;
use options::ManagerOptions;
use session::{SubcommandContext, SubcommandError, SubcommandResult};
use std::ops::RangeInclusive;
use std::process::ExitCode;

/// The command line of `balas cli --cluster …`.
pub struct ManagerCommandLine {
    /// The word after `--cluster`.
    pub subcommand: String,
    /// The positional arguments, such as node addresses.
    pub args: Vec<Vec<u8>>,
    /// Each `--cluster-*` option in the order of the command line, with its values.
    pub options: Vec<(String, Vec<String>)>,
    /// The data read from stdin for `-x` or `-X`. For `-X`, also the tag that marks the argument to replace.
    pub stdin: Option<(Vec<u8>, Option<Vec<u8>>)>,
    pub auth: ConnectConfig,
    pub is_verbose: bool,
}

struct Subcommand {
    name: &'static str,
    arity: RangeInclusive<usize>,
    run: fn(&SubcommandContext) -> SubcommandResult,
    /// The help lines: first the positional arguments, then each option without its `--cluster-` prefix.
    usage: &'static [&'static str],
}

const ANY: usize = usize::MAX;
const SEED: &str = "<host:port> or <host> <port>";

#[rustfmt::skip]
const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand { name: "create", arity: 2..=ANY, run: create::run, usage: &["host1:port1 ... hostN:portN", "replicas <arg>"] },
    Subcommand { name: "check", arity: 1..=ANY, run: check::run, usage: &[SEED, "search-multiple-owners"] },
    Subcommand { name: "info", arity: 1..=ANY, run: check::info, usage: &[SEED] },
    Subcommand { name: "fix", arity: 1..=ANY, run: fix::run, usage: &[SEED, "search-multiple-owners", "fix-with-unreachable-masters"] },
    Subcommand { name: "reshard", arity: 1..=ANY, run: slots::reshard, usage: &[
        SEED, "from <arg>", "to <arg>", "slots <arg>", "yes", "timeout <arg>", "pipeline <arg>", "replace",
        "key-by-key",
    ] },
    Subcommand { name: "rebalance", arity: 1..=ANY, run: slots::rebalance, usage: &[
        SEED, "weight <node1=w1...nodeN=wN>", "use-empty-masters", "timeout <arg>", "simulate", "pipeline <arg>",
        "threshold <arg>", "replace", "key-by-key",
    ] },
    Subcommand { name: "add-node", arity: 2..=2, run: members::add, usage: &[
        "new_host:new_port existing_host:existing_port", "slave", "master-id <arg>",
    ] },
    Subcommand { name: "del-node", arity: 2..=2, run: members::delete, usage: &["host:port node_id"] },
    Subcommand { name: "call", arity: 2..=ANY, run: call::run, usage: &["host:port command arg arg .. arg", "only-masters", "only-replicas"] },
    Subcommand { name: "set-timeout", arity: 2..=2, run: call::set_timeout, usage: &["host:port milliseconds"] },
    Subcommand { name: "import", arity: 1..=1, run: import::run, usage: &[
        "host:port", "from <arg>", "from-user <arg>", "from-pass <arg>", "from-askpass", "copy", "replace",
    ] },
    Subcommand { name: "backup", arity: 2..=2, run: backup::run, usage: &["host:port backup_directory"] },
    Subcommand { name: "help", arity: 0..=ANY, run: help::run, usage: &[""] },
];

pub fn run(request: ManagerCommandLine) -> ExitCode {
    let console = Console::from_environment();
    match dispatch(request, console) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            console.report(&failure);
            ExitCode::FAILURE
        }
    }
}

fn dispatch(request: ManagerCommandLine, console: Console) -> SubcommandResult {
    let options = ManagerOptions::parse(&request.options, request.is_verbose)?;
    let mut args = request.args;
    match request.stdin {
        None => {}
        Some((input, None)) => args.push(input),
        Some((input, Some(tag))) => {
            let tagged = args.iter_mut().find(|arg| **arg == tag);
            *tagged.ok_or_else(|| SubcommandError::usage("Using -X option but stdin tag not match."))? =
                input;
        }
    }
    let subcommand = SUBCOMMANDS.iter().find(|subcommand| subcommand.name == request.subcommand);
    let subcommand = subcommand.ok_or_else(|| SubcommandError::usage("Unknown --cluster subcommand"))?;
    if !subcommand.arity.contains(&args.len()) {
        return Err(SubcommandError::usage(
            "[ERR] Wrong number of arguments for specified --cluster sub command",
        ));
    }
    (subcommand.run)(&SubcommandContext::new(args, options, request.auth, console))
}
