//! The arguments of `balas cluster …`, `balas sentinel …` and `balas top`. The doc comments of the arguments are the
//! text of `--help`.

pub(crate) mod local;
pub(crate) mod control;
pub(crate) mod announce;
pub(crate) mod faults;
pub(crate) mod change;
pub(crate) mod resize;
pub(crate) mod roles;
mod sentinel;
pub(crate) mod memory;
pub(crate) mod top;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use client::{Address, ConnectionSettings};
use common::approval::ConfirmArgs;
use std::path::PathBuf;

pub(crate) use common::connection::{self, LoginArgs, SeedAddressArgs, SeedArgs, SentinelLoginArgs};
pub(crate) use local::{DEFAULT_DIR, DownArgs, FailoverTestArgs, RunArgs, UpArgs};
pub(crate) use sentinel::{
    SentinelCommand, SentinelFailoverArgs, SentinelFailoverTestArgs, SentinelRecoverArgs,
    SentinelRestartArgs, SentinelSeedArgs,
};

#[derive(Parser)]
#[command(
    name = "balas",
    about = "A memory-safe, drop-in Redis server, with the tools to run it",
    override_usage = "balas <COMMAND> [OPTIONS]\n       balas [redis.conf] [--DIRECTIVE VALUE]...",
    after_help = "Run 'balas help COMMAND' for a command's options and examples.",
    disable_version_flag = true
)]
pub(crate) enum AdminCommand {
    /// Manages clusters
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Runs a Sentinel, like redis-sentinel, or manages a group or Sentinel deployment
    #[command(
        subcommand,
        override_usage = "balas sentinel FILE [--DIRECTIVE VALUE]...\n       balas sentinel <COMMAND>"
    )]
    Sentinel(SentinelCommand),
    /// Changes a directive, user, password or function library on all nodes
    #[command(subcommand)]
    Change(change::ChangeCommand),
    /// Shows live load, memory usage, lag and problems for a server, group, cluster or Sentinel deployment
    Top(top::TopArgs),
    /// Reports which keys use the most memory in a deployment, backup or RDB file
    Memory(memory::MemoryArgs),
    /// Backs up a server, group, cluster or Sentinel deployment to a directory or S3
    Backup(backup::args::BackupArgs),
    /// Loads a backup or RDB files into a running server or cluster
    Restore(backup::args::RestoreArgs),
    /// Compares the data in two servers, clusters, backups or RDB files (read-only)
    Diff(Box<backup::diff::DiffArgs>),
    /// Records the data and commands of a server, group, cluster or Sentinel deployment, for 'replay'
    Record(Box<replay::RecordArgs>),
    /// Runs a recording on temporary servers, and compares the replies of Balas with those of Redis or Valkey
    Replay(replay::ReplayArgs),
    /// Checks whether a running deployment can migrate to Balas, or roll back to Redis or Valkey (read-only)
    CheckMove(CheckMoveArgs),
    /// Copies search index definitions from a running Redis or Valkey server to Balas
    CopyIndexes(CopyIndexesArgs),
    /// Prints a shell completion script
    Completions {
        /// The shell to generate completions for
        shell: Shell,
    },
    /// Writes a man page for each command
    Man {
        /// The output directory, created if it does not exist
        directory: PathBuf,
    },
}

#[derive(Args)]
pub(crate) struct CheckMoveArgs {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    /// Also check for obstacles to moving from a single server to a cluster: multiple databases and multi-key commands
    #[arg(long)]
    pub to_cluster: bool,
    /// Check a rollback from Balas to this server
    #[arg(long, value_name = "SERVER", conflicts_with = "to_cluster", value_parser = [
        "redis-7.2", "redis-7.4", "redis-8.8", "redis-8.10", "redis-8.12", "valkey-9.1", "valkey-9.2",
    ])]
    pub to: Option<String>,
    /// A module that this server will load. Repeat it for several
    #[arg(long, value_name = "NAME", requires = "to", ignore_case = true, value_parser = ["ReJSON", "bf", "search", "timeseries"])]
    pub with_module: Vec<String>,
    /// Print one line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub place: SeedAddressArgs,
    #[command(flatten)]
    pub login: SentinelLoginArgs,
}

#[derive(Args)]
#[command(after_help = "The connection options apply to both servers. Use URIs if their credentials differ.")]
pub(crate) struct CopyIndexesArgs {
    /// Any node that has the indexes: HOST:PORT, redis://USER:PASSWORD@HOST:PORT, or rediss:// for TLS
    #[arg(value_parser = connection::address_or_uri)]
    pub source: ConnectionSettings,
    /// Any Balas master, in the same formats
    #[arg(value_parser = connection::address_or_uri)]
    pub target: ConnectionSettings,
    /// Also copy this alias. Redis before 8.10 cannot list its aliases
    #[arg(long, value_name = "NAME")]
    pub alias: Vec<String>,
    /// Also copy this dictionary
    #[arg(long, value_name = "NAME")]
    pub dictionary: Vec<String>,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub login: LoginArgs,
}

#[derive(Subcommand)]
pub(crate) enum ClusterCommand {
    /// Starts a local cluster, or resumes the one in DIR
    Up(UpArgs),
    /// Runs a command against a temporary cluster on free ports and returns its exit code
    Run(RunArgs),
    /// Starts a temporary cluster, server, group or Sentinel deployment that a test controls through JSON lines
    Control(control::ControlArgs),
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
    Down(DownArgs),
    /// Creates a cluster from running, empty nodes
    Create(CreateArgs),
    #[command(flatten)]
    Resize(resize::ResizeCommand),
    /// Promotes a replica in place of its running master, without losing writes
    Failover(roles::FailoverArgs),
    /// Promotes replicas when masters are lost and automatic failover is stuck, or forces a shard to use one node's data
    Recover(roles::RecoverArgs),
    /// Performs a rolling restart or upgrade with your command, failing over each master first
    Restart(roles::RestartArgs),
    /// Checks that all slots are covered and all nodes agree
    Check(InspectArgs),
    /// Shows each node's role, slots, memory usage, keys, hit rate and replication lag
    Status(InspectArgs),
    /// Runs smoke tests: cluster state, slot coverage, basic commands, latency and hit rate
    Test(SmokeTestArgs),
    /// Kills, pauses or isolates a master in DIR, measures the outage and lost writes, and brings the node back
    FailoverTest(FailoverTestArgs),
    #[command(flatten)]
    Fault(faults::FaultCommand),
    /// Redirects clients of the cluster in DIR to mapped ports, as with Testcontainers
    Announce(announce::AnnounceArgs),
}

#[derive(Args)]
pub(crate) struct InspectArgs {
    /// The local deployment of `seed`. Set when the arguments are parsed.
    #[arg(skip)]
    pub dir: Option<::local::dir::DeploymentDir>,
    /// Print one line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub seed: SeedArgs,
}

#[derive(Args)]
pub(crate) struct SmokeTestArgs {
    /// Print one line of JSON
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub seed: SeedArgs,
}

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// All nodes of the new cluster
    #[arg(required = true, value_name = "HOST:PORT", value_parser = connection::member_address)]
    pub nodes: Vec<Address>,
    /// Number of replicas per master
    #[arg(long, default_value_t = 0)]
    pub replicas: u16,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub login: LoginArgs,
}
