//! The arguments of the commands that start and stop nodes on this machine.

use clap::{Args, ValueEnum};
use common::Error;
use common::approval::ConfirmArgs;
use common::connection::PasswordArgs;
use local::dir::{DeploymentDir, DeploymentKind};
use local::options::{DeploymentOptions, StartCommand, TopologyKind};
use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;

/// The default directory for a local cluster.
pub(crate) const DEFAULT_DIR: &str = "./balas-cluster";

/// The default directory for a local group or Sentinel deployment.
pub(crate) const DEFAULT_SENTINEL_DIR: &str = "./balas-sentinel";

// Options shared by all commands that create nodes. This is not a doc comment, because clap would use one as the help
// text of those commands.
#[derive(Args)]
pub(crate) struct LocalNodeArgs {
    /// The first of the servers' consecutive ports, or 0 for free ports [default: for 'up', 7000 for a cluster and 6379 otherwise;
    /// for other commands, 0]
    #[arg(short, long)]
    port: Option<u16>,
    /// Use this redis.conf for every server instead of the built-in settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set a directive on all servers, or on the Sentinels if it starts with 'sentinel '. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = directive)]
    set: Vec<String>,
    /// Load this backup or RDB file into new nodes. Can be repeated for RDB files
    #[arg(long, value_name = "PATH")]
    data: Vec<PathBuf>,
    /// Also listen on this address, such as 0.0.0.0. Requires a password or --set protected-mode=no
    #[arg(long, value_name = "ADDRESS")]
    bind: Option<IpAddr>,
    /// Encrypt all connections, using certificates generated in DIR/tls
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    program: ServerProgramArgs,
}

impl LocalNodeArgs {
    fn options(&self) -> DeploymentOptions {
        DeploymentOptions {
            port: self.port,
            config: self.config.clone(),
            set: self.set.clone(),
            data: self.data.clone(),
            bind: self.bind,
            tls: self.tls,
            password: self.password.given().map(str::to_owned),
            server: self.program.server.clone(),
            ..DeploymentOptions::default()
        }
    }
}

/// Converts `NAME=VALUE` to a line of a configuration file.
fn directive(text: &str) -> Result<String, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok(format!("{name} {}\n", if value.is_empty() { "\"\"" } else { value }))
}

#[derive(Args)]
pub(crate) struct LocalClusterArgs {
    /// Number of masters. Automatic failover requires 3 [default: as many as the nodes allow]
    #[arg(long, value_name = "N")]
    shards: Option<u16>,
    /// Number of replicas per master [default: 1, or 0 with --nodes below 6, or 2 with Sentinels or in a group]
    #[arg(long, value_name = "N")]
    replicas: Option<u16>,
    /// Total number of nodes [default: 6, or as many as --shards and --replicas require]
    #[arg(long, value_name = "N")]
    nodes: Option<u16>,
    /// Start a single server instead of a cluster
    #[arg(long, conflicts_with_all = ["nodes", "shards", "replicas", "sync", "announce"])]
    standalone: bool,
    /// Use synchronous replication, which never elects a replica that may lack acknowledged writes
    #[arg(long)]
    sync: bool,
    /// Reject writes while a master has fewer in-sync replicas than this [default: 0]
    #[arg(long, value_name = "N", requires = "sync")]
    min_sync_replicas: Option<u16>,
    /// The hostname or IPv4 address that clients are redirected to [default: 127.0.0.1]
    #[arg(long, value_name = "HOST")]
    announce: Option<String>,
    #[command(flatten)]
    setup: LocalNodeArgs,
}

impl LocalClusterArgs {
    pub(crate) fn options(&self) -> DeploymentOptions {
        let LocalClusterArgs { nodes, shards, replicas, sync, min_sync_replicas, .. } = *self;
        let shape = if self.standalone { TopologyKind::Server } else { TopologyKind::Cluster };
        let announce = self.announce.clone();
        DeploymentOptions {
            shape,
            nodes,
            shards,
            replicas,
            sync,
            min_sync_replicas,
            announce,
            ..self.setup.options()
        }
    }
}

#[derive(Args)]
pub(crate) struct TempDeploymentArgs {
    /// Start a master with replicas and this many Sentinels instead of a cluster
    #[arg(long, value_name = "N", conflicts_with_all = ["nodes", "shards", "standalone", "sync", "announce"])]
    sentinels: Option<u16>,
    /// The first of the Sentinels' consecutive ports [default: free ports]
    #[arg(long, value_name = "PORT", requires = "sentinels")]
    sentinel_port: Option<u16>,
    /// Start a group instead of a cluster: three servers that each run a Sentinel, or five with --replicas 4
    #[arg(long, conflicts_with_all = ["sentinels", "nodes", "shards", "standalone", "sync", "announce"])]
    group: bool,
    #[command(flatten)]
    cluster: LocalClusterArgs,
}

impl TempDeploymentArgs {
    pub(crate) fn options(&self, starter: StartCommand) -> DeploymentOptions {
        let options = self.cluster.options();
        let shape = match self.sentinels {
            Some(_) => TopologyKind::SentinelGroup,
            None if self.group => TopologyKind::Group,
            None => options.shape,
        };
        DeploymentOptions {
            starter,
            shape,
            sentinels: self.sentinels,
            sentinel_port: self.sentinel_port,
            ..options
        }
    }
}

#[derive(Args)]
pub(crate) struct UpArgs {
    /// The directory for the nodes' files
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// Exit once the cluster is ready and leave it running in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Print one line of JSON when the cluster is ready, and send all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub cluster: LocalClusterArgs,
}

#[derive(Args)]
#[command(
    after_help = "The command receives the environment variables BALAS_NODES (HOST:PORT,…), BALAS_HOST, BALAS_PORT, BALAS_URL \
        and BALAS_DIR, plus BALAS_SENTINELS if there are Sentinels or voters. Balas tools that it runs need no address, \
        password or TLS options."
)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub nodes: TempDeploymentArgs,
    /// The command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

#[derive(Args)]
pub(crate) struct DownArgs {
    /// The directory for the nodes' files
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// Also delete the nodes' data, settings and logs
    #[arg(long)]
    pub remove: bool,
    #[command(flatten)]
    pub consent: ConfirmArgs,
}

#[derive(Args)]
pub(crate) struct DirArgs {
    /// The directory for the nodes' files [default: that of 'cluster run', or the default of 'up']
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

impl DirArgs {
    pub(crate) fn open(&self, kind: DeploymentKind) -> Result<DeploymentDir, Error> {
        let default = if kind == DeploymentKind::Cluster { DEFAULT_DIR } else { DEFAULT_SENTINEL_DIR };
        let path = self.dir.clone().or_else(|| std::env::var_os("BALAS_DIR").map(PathBuf::from));
        DeploymentDir::open(&path.unwrap_or_else(|| default.into()), kind)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum FailureKind {
    Kill,
    Pause,
    Isolate,
}

#[derive(Args)]
pub(crate) struct FailoverTestArgs {
    /// How the master fails
    #[arg(long, value_name = "KIND", default_value = "kill")]
    pub failure: FailureKind,
    /// Use the master that owns this key [default: the first master]
    #[arg(long, value_name = "KEY")]
    pub master_of: Option<String>,
    /// Print the measurements as one line of JSON, and send all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub place: DirArgs,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub password: PasswordArgs,
    #[command(flatten)]
    pub program: ServerProgramArgs,
}

#[derive(Args)]
pub(crate) struct ServerProgramArgs {
    /// Run this server program instead of Balas, passing it the path to a redis.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub server: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct SentinelUpArgs {
    /// Start a group: three servers that each run a Sentinel on their port plus 20000, or five with --replicas 4
    #[arg(long, conflicts_with_all = ["sentinels", "sentinel_port"])]
    pub group: bool,
    /// Number of replicas [default: 2]
    #[arg(long)]
    pub replicas: Option<u16>,
    /// Number of Sentinels. Must be odd and at least 3 [default: 3]
    #[arg(long)]
    pub sentinels: Option<u16>,
    /// The first of the Sentinels' consecutive ports [default: --port plus 20000]
    #[arg(long)]
    pub sentinel_port: Option<u16>,
    /// The directory for the servers' and Sentinels' files
    #[arg(long, default_value = DEFAULT_SENTINEL_DIR)]
    pub dir: PathBuf,
    /// Exit once all nodes are ready and leave them running in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Print the nodes as one line of JSON, and send all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    setup: LocalNodeArgs,
    /// Run this Sentinel program instead of Balas, passing it the path to a sentinel.conf
    #[arg(long, value_name = "PATH", hide = true, conflicts_with = "group")]
    pub sentinel: Option<PathBuf>,
}

impl SentinelUpArgs {
    pub(crate) fn options(&self) -> DeploymentOptions {
        let SentinelUpArgs { replicas, sentinels, sentinel_port, .. } = *self;
        let shape = if self.group { TopologyKind::Group } else { TopologyKind::SentinelGroup };
        let sentinel = self.sentinel.clone();
        DeploymentOptions { shape, replicas, sentinels, sentinel_port, sentinel, ..self.setup.options() }
    }
}

#[derive(Args)]
pub(crate) struct SentinelDownArgs {
    /// The directory for the servers' and Sentinels' files
    #[arg(long, default_value = DEFAULT_SENTINEL_DIR)]
    pub dir: PathBuf,
    /// Also delete the nodes' data, settings and logs
    #[arg(long)]
    pub remove: bool,
    #[command(flatten)]
    pub consent: ConfirmArgs,
}
