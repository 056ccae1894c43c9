//! The arguments of `balas cluster …`, `balas sentinel …` and `balas top`. The doc comments of the arguments are the
//! text of `--help`.

pub mod local;
pub mod control;
pub mod change;
pub mod resize;
pub mod roles;
mod sentinel;
pub mod memory;
pub mod top;

use clap::error::ErrorKind;
use clap::{Arg, Args, CommandFactory, Parser, Subcommand, ValueHint};
use clap_complete::Shell;
use client::{Access, Address};
use common::approval::Consent;
use common::print_error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

pub use common::connection::{self, Login, Place, Seed, SentinelLogin};
pub use local::{DEFAULT_DIR, FailoverTest, Folder, Run, Up};
pub use sentinel::{SentinelCommand, SentinelFailoverTest, SentinelSeed};

#[derive(Parser)]
#[command(name = "balas", disable_version_flag = true)]
pub enum Command {
    /// Makes, starts, looks at and tests clusters
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Starts, looks at and tests masters with Sentinels. 'balas sentinel FILE' runs a Sentinel
    #[command(
        subcommand,
        override_usage = "balas sentinel FILE [--DIRECTIVE VALUE]...\n       balas sentinel <COMMAND>"
    )]
    Sentinel(SentinelCommand),
    /// Changes a directive, a user, a password or a function library on all nodes
    #[command(subcommand)]
    Change(change::ChangeCommand),
    /// Shows a node, a cluster or a Sentinel group live: load, memory, lag, problems
    Top(top::Top),
    /// Shows which keys fill the memory of a deployment, a backup or a dump
    Memory(memory::Memory),
    /// Saves a server, a Sentinel group or a cluster to a directory or to S3. Lists, verifies and prunes backups
    Backup(backup::args::Backup),
    /// Loads a backup or RDB files into a running server or cluster
    Restore(backup::args::Restore),
    /// Tells whether a running Redis or Valkey deployment can move to Balas. Only reads
    CheckMove(CheckMove),
    /// Creates the search indexes of a running Redis or Valkey on Balas
    CopyIndexes(CopyIndexes),
    /// Prints the script that completes the commands of balas in a shell
    Completions { shell: Shell },
}

#[derive(Args)]
pub struct CheckMove {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub login: SentinelLogin,
}

#[derive(Args)]
#[command(
    after_help = "The options for the connection apply to both servers. For different logins, give URIs instead."
)]
pub struct CopyIndexes {
    /// Any node with the indexes: HOST:PORT, redis://USER:PASSWORD@HOST:PORT, or rediss:// for TLS
    #[arg(value_parser = connection::address_or_uri)]
    pub source: Access,
    /// Any master of Balas, in the same forms
    #[arg(value_parser = connection::address_or_uri)]
    pub target: Access,
    /// Also copy this alias. Redis lists aliases only from 8.10 on
    #[arg(long, value_name = "NAME")]
    pub alias: Vec<String>,
    /// Also copy this dictionary
    #[arg(long, value_name = "NAME")]
    pub dictionary: Vec<String>,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub login: Login,
}

#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Starts a whole cluster on this machine, or the one DIR already holds
    Up(Up),
    /// Runs a command beside a temporary cluster on free ports, and returns its exit code
    Run(Run),
    /// Starts a temporary cluster, server or Sentinel group, which a test controls with lines of JSON
    Control(control::Control),
    /// Removes the cluster of 'run' when the standard input ends or DIR is gone
    #[command(hide = true)]
    CleanUp { dir: PathBuf },
    /// Becomes a node of 'run', which is killed when its parent ends
    #[command(hide = true)]
    TiedNode {
        parent: i32,
        #[arg(last = true, required = true)]
        command: Vec<std::ffi::OsString>,
    },
    /// Stops the cluster in DIR
    Down(Folder),
    /// Makes a cluster of empty nodes that are running already
    Create(Create),
    #[command(flatten)]
    Resize(resize::ResizeCommand),
    /// Promotes the replicas with the newest data when masters are lost and no failover happens
    Recover(roles::Recover),
    /// Restarts or upgrades one node after the other with your command. Masters hand over first
    Restart(roles::Restart),
    /// Tells whether all slots are covered and all nodes agree
    Check(Inspect),
    /// Shows each node: role, slots, memory, keys, hit rate, replication lag
    Status(Inspect),
    /// Tests the state, the slots, basic commands, the latency and the hit rate
    Test(Test),
    /// Kills a master of the cluster in DIR, measures the outage, and brings the node back
    FailoverTest(FailoverTest),
}

#[derive(Args)]
pub struct Inspect {
    /// Print one line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub seed: Seed,
}

#[derive(Args)]
pub struct Test {
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: Seed,
}

#[derive(Args)]
pub struct Create {
    #[arg(required = true, value_name = "HOST:PORT")]
    pub nodes: Vec<Address>,
    /// Replicas of each master
    #[arg(long, default_value_t = 0)]
    pub replicas: u16,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub login: Login,
}

/// The subcommands whose arguments other crates read, with their descriptions.
const OTHER_ROLES: [(&str, &str); 5] = [
    ("server", "Runs a server, like redis-server"),
    ("cli", "Sends commands, like redis-cli"),
    ("benchmark", "Measures a server, like redis-benchmark"),
    ("check-rdb", "Checks an RDB file, like redis-check-rdb"),
    ("check-aof", "Checks or repairs an AOF, like redis-check-aof"),
];

/// Returns all subcommands of the program, for help and completion.
fn program() -> clap::Command {
    let files = Arg::new("ARGS").num_args(0..).value_hint(ValueHint::AnyPath);
    let others = OTHER_ROLES.map(|(name, about)| clap::Command::new(name).about(about).arg(files.clone()));
    Command::command().subcommands(others)
}

/// Returns a line for each subcommand of the program, with its description.
pub fn subcommands_help() -> String {
    let program = program();
    let mut lines = vec![("sentinel FILE".to_owned(), "Runs a Sentinel, like redis-sentinel".to_owned())];
    for command in program.get_subcommands() {
        let about = |command: &clap::Command| command.get_about().map_or(String::new(), ToString::to_string);
        if !command.has_subcommands() {
            lines.push((command.get_name().to_owned(), about(command)));
        }
        let visible = command.get_subcommands().filter(|inner| !inner.is_hide_set());
        lines.extend(
            visible.map(|inner| (format!("{} {}", command.get_name(), inner.get_name()), about(inner))),
        );
    }
    // The roles of one word come first.
    lines.sort_by_key(|(name, _)| name.split_once(' ').map(|(group, _)| group == "sentinel"));
    lines.iter().map(|(name, about)| format!("  {name:<24}{about}\n")).collect()
}

pub fn completion_script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program(), "balas", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Whether `balas sentinel WORD …` is a command of this crate. Otherwise, it runs a Sentinel.
pub fn is_sentinel_command(word: &str) -> bool {
    let cli = Command::command();
    let sentinel = cli.find_subcommand("sentinel").expect("a variant of Command");
    ["help", "-h", "--help"].contains(&word) || sentinel.find_subcommand(word).is_some()
}

/// Parses the arguments, which begin with the subcommand. If they are invalid or ask for help, prints the text
/// and returns the exit code.
pub fn parse(args: Vec<OsString>) -> Result<Command, ExitCode> {
    let parse = |args: &[OsString]| Command::try_parse_from([&["balas".into()], args].concat());
    let parsed = parse(&args).or_else(|error| {
        let retried = with_host_option(&args).filter(|_| error.kind() == ErrorKind::DisplayHelp);
        match retried.map(|args| parse(&args)) {
            Some(Err(other)) if other.kind() == ErrorKind::UnknownArgument => Err(error),
            Some(result) => result,
            None => Err(error),
        }
    });
    parsed.map_err(|error| {
        let quotes_argument = matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::ValueValidation);
        if quotes_argument && args.first().is_some_and(|word| word == "change") {
            print_error!(
                "error: an argument is unexpected or invalid. It is not shown, because it may be a password.\n\
                 Put the rules of a user, or a value with spaces, in quotes. For more information, try '--help'."
            );
            return ExitCode::FAILURE;
        }
        if error.use_stderr() {
            print_error!("{}", error.to_string().trim_end());
            return ExitCode::FAILURE;
        }
        // Printing fails only if the output is closed.
        let _ = error.print();
        ExitCode::SUCCESS
    })
}

/// As in `redis-cli`, `-h` names the host if a value follows it. Otherwise, it asks for help.
fn with_host_option(args: &[OsString]) -> Option<Vec<OsString>> {
    let at =
        args.windows(2).position(|pair| pair[0] == "-h" && !pair[1].as_encoded_bytes().starts_with(b"-"))?;
    Some([&args[..at], &["--host".into()], &args[at + 1..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_of_the_arguments_are_valid() {
        program().debug_assert();
    }

    #[test]
    fn invalid_arguments_are_errors() {
        let parse = |line: &str| parse(line.split(' ').map(OsString::from).collect());
        for line in
            ["cluster", "cluster restart", "cluster check here", "cluster up --port 70000", "cluster create"]
        {
            assert!(parse(line).is_err(), "{line}");
        }
        for line in ["-p 1", "--dir d", "--tls --cert f", "--tls --key f"] {
            assert!(parse(&format!("cluster check h:1 {line}")).is_err(), "{line}");
        }
        assert!(matches!(parse("cluster check h:1 -a x"), Ok(Command::Cluster(ClusterCommand::Check(_)))));
        let down = parse("cluster down");
        assert!(
            matches!(down, Ok(Command::Cluster(ClusterCommand::Down(Folder { dir, .. }))) if dir.ends_with("balas-cluster"))
        );
        assert!(matches!(parse("sentinel status"), Ok(Command::Sentinel(SentinelCommand::Status(_)))));
    }

    #[test]
    fn files_are_no_sentinel_commands() {
        assert!(["up", "check", "help"].into_iter().all(is_sentinel_command));
        assert!(["sentinel.conf", "./up", "--port", ""].into_iter().all(|word| !is_sentinel_command(word)));
    }
}
