//! The arguments of the commands that start and stop nodes on this machine.

use clap::Args;
use common::approval::Consent;
use common::connection::Password;
use std::ffi::OsString;
use std::path::PathBuf;

/// The default folder of a cluster.
pub const DEFAULT_DIR: &str = "./balas-cluster";

/// The default folder of a master with replicas and Sentinels.
pub const DEFAULT_SENTINEL_DIR: &str = "./balas-sentinel";

/// The options of a cluster that is created on this machine.
#[derive(Args)]
pub struct NewCluster {
    /// Nodes in all [default: 6]
    #[arg(long)]
    pub nodes: Option<u16>,
    /// Replicas of each master [default: 1]
    #[arg(long)]
    pub replicas: Option<u16>,
    /// Replicate synchronously, so that a failover loses no acknowledged write
    #[arg(long)]
    pub sync: bool,
    /// Refuse writes while fewer replicas of a master are in sync [default: 0]
    #[arg(long, value_name = "N", requires = "sync")]
    pub min_sync_replicas: Option<u16>,
    /// A redis.conf for every node, instead of the built-in settings
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Encrypt all connections, with certificates that are created in DIR/tls
    #[arg(long)]
    pub tls: bool,
    #[command(flatten)]
    pub password: Password,
    #[command(flatten)]
    pub program: Program,
}

impl NewCluster {
    pub fn nodes(&self) -> u16 {
        self.nodes.unwrap_or(6)
    }

    pub fn replicas(&self) -> usize {
        self.replicas.map_or(1, usize::from)
    }
}

#[derive(Args)]
pub struct Up {
    /// The first node's port; the others follow, each bus is 10000 above [default: 7000]
    #[arg(long)]
    pub port: Option<u16>,
    /// Where the directories of the nodes are
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// Return once the cluster is ready, and leave it running
    #[arg(long)]
    pub detach: bool,
    /// Print one line of JSON when the cluster is ready, and all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub cluster: NewCluster,
}

#[derive(Args)]
#[command(
    after_help = "The command gets BALAS_NODES (HOST:PORT,…), BALAS_HOST, BALAS_PORT, BALAS_URL and BALAS_DIR. \
                  The tools of balas need no address, password or options for TLS in it."
)]
pub struct Run {
    #[command(flatten)]
    pub cluster: NewCluster,
    /// The command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

#[derive(Args)]
pub struct Folder {
    /// Where the directories of the nodes are
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    #[command(flatten)]
    pub consent: Consent,
}

#[derive(Args)]
pub struct FailoverTest {
    #[command(flatten)]
    pub folder: Folder,
    #[command(flatten)]
    pub password: Password,
    #[command(flatten)]
    pub program: Program,
}

#[derive(Args)]
pub struct Program {
    /// Start this server instead of this very binary; it gets the path of a redis.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub server: Option<PathBuf>,
}

#[derive(Args)]
pub struct SentinelUp {
    /// Replicas of the master [default: 2]
    #[arg(long)]
    pub replicas: Option<u16>,
    /// Sentinels: an odd number, and at least 3 [default: 3]
    #[arg(long)]
    pub sentinels: Option<u16>,
    /// The master's port; those of the replicas follow [default: 6379]
    #[arg(long)]
    pub port: Option<u16>,
    /// The first Sentinel's port; the others follow [default: 20000 above --port]
    #[arg(long)]
    pub sentinel_port: Option<u16>,
    /// Where the directories of the servers and Sentinels are
    #[arg(long, default_value = DEFAULT_SENTINEL_DIR)]
    pub dir: PathBuf,
    /// A redis.conf for the master and its replicas, instead of the built-in settings
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Return once everything is ready, and leave it running
    #[arg(long)]
    pub detach: bool,
    /// Encrypt all connections, with certificates that are created in DIR/tls
    #[arg(long)]
    pub tls: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub password: Password,
    /// Start this server instead of this very binary; it gets the path of a redis.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub server: Option<PathBuf>,
    /// Start this Sentinel instead of this very binary; it gets the path of a sentinel.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub sentinel: Option<PathBuf>,
}

#[derive(Args)]
pub struct SentinelFolder {
    /// Where the directories of the servers and Sentinels are
    #[arg(long, default_value = DEFAULT_SENTINEL_DIR)]
    pub dir: PathBuf,
    #[command(flatten)]
    pub consent: Consent,
}
