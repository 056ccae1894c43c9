//! The arguments of `balas cluster …`, `balas sentinel …` and `balas top`. The doc comments of the arguments are the
//! text of `--help`.

pub(crate) mod local;
pub(crate) mod control;
pub(crate) mod change;
pub(crate) mod resize;
pub(crate) mod roles;
mod sentinel;
pub(crate) mod memory;
pub(crate) mod top;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use client::{Access, Address};
use common::approval::Consent;
use std::path::PathBuf;

pub(crate) use common::connection::{self, Login, Place, Seed, SentinelLogin};
pub(crate) use local::{DEFAULT_DIR, FailoverTest, Folder, Run, Up};
pub(crate) use sentinel::{
    SentinelCommand, SentinelFailover, SentinelFailoverTest, SentinelRecover, SentinelSeed,
};

#[derive(Parser)]
#[command(
    name = "balas",
    about = "A memory-safe, drop-in Redis server, with the tools to run it",
    override_usage = "balas <COMMAND> [OPTIONS]\n       balas [redis.conf] [--DIRECTIVE VALUE]...",
    after_help = "'balas help COMMAND' shows the options and examples of a command.",
    disable_version_flag = true
)]
pub(crate) enum Command {
    /// Makes, starts, looks at and tests clusters
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Runs a Sentinel, like redis-sentinel, or a command for masters with Sentinels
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
    /// Saves a server, a Sentinel group or a cluster to a directory or to S3
    Backup(backup::args::Backup),
    /// Loads a backup or RDB files into a running server or cluster
    Restore(backup::args::Restore),
    /// Compares the data of two servers, clusters, backups or RDB files. Only reads
    Diff(Box<backup::diff::Args>),
    /// Tells whether a running Redis or Valkey deployment can move to Balas. Only reads
    CheckMove(CheckMove),
    /// Creates the search indexes of a running Redis or Valkey on Balas
    CopyIndexes(CopyIndexes),
    /// Prints the script that completes the commands of balas in a shell
    Completions {
        /// The shell that reads the script
        shell: Shell,
    },
    /// Writes a man page for each command
    Man {
        /// Where to write them. It is created if necessary
        directory: PathBuf,
    },
}

#[derive(Args)]
pub(crate) struct CheckMove {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    /// Also check what changes when a single server becomes a cluster: databases, and commands with several keys
    #[arg(long)]
    pub to_cluster: bool,
    /// Print one line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub login: SentinelLogin,
}

#[derive(Args)]
#[command(
    after_help = "The options for the connection apply to both servers. For different logins, give URIs instead."
)]
pub(crate) struct CopyIndexes {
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
pub(crate) enum ClusterCommand {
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
    /// Lets a replica take over from its running master, without losing a write
    Failover(roles::Failover),
    /// Promotes replicas when masters are lost and no failover happens, or makes the data of one node win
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
pub(crate) struct Inspect {
    /// Print one line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub seed: Seed,
}

#[derive(Args)]
pub(crate) struct Test {
    /// Print one line of JSON
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub seed: Seed,
}

#[derive(Args)]
pub(crate) struct Create {
    /// All nodes of the new cluster
    #[arg(required = true, value_name = "HOST:PORT", value_parser = connection::member_address)]
    pub nodes: Vec<Address>,
    /// Replicas of each master
    #[arg(long, default_value_t = 0)]
    pub replicas: u16,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub login: Login,
}
