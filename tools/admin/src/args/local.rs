//! The arguments of the commands that start and stop nodes on this machine.

use clap::Args;
use common::approval::Consent;
use common::connection::Password;
use local::options::{Options, Shape, Starter};
use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;

/// The default folder of a cluster.
pub(crate) const DEFAULT_DIR: &str = "./balas-cluster";

/// The default folder of a master with replicas and Sentinels.
pub(crate) const DEFAULT_SENTINEL_DIR: &str = "./balas-sentinel";

// The options of all commands that create nodes. A doc comment would replace their help text.
#[derive(Args)]
pub(crate) struct Setup {
    /// The first server's port; the others follow. 0 takes free ports [default: with 'up', 7000 for a cluster and 6379 otherwise. With other commands, 0]
    #[arg(short, long)]
    port: Option<u16>,
    /// A redis.conf for every server, instead of the built-in settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A directive for all servers, or for the Sentinels if it begins with 'sentinel '. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = directive)]
    set: Vec<String>,
    /// Fill new nodes from this backup or RDB file. Can be repeated for RDB files
    #[arg(long, value_name = "PATH")]
    data: Vec<PathBuf>,
    /// Also listen on this address, such as 0.0.0.0. Needs a password, or --set protected-mode=no
    #[arg(long, value_name = "ADDRESS")]
    bind: Option<IpAddr>,
    /// Encrypt all connections, with certificates that are created in DIR/tls
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    password: Password,
    #[command(flatten)]
    program: Program,
}

impl Setup {
    fn options(&self) -> Options {
        Options {
            port: self.port,
            config: self.config.clone(),
            set: self.set.clone(),
            data: self.data.clone(),
            bind: self.bind,
            tls: self.tls,
            password: self.password.given().map(str::to_owned),
            server: self.program.server.clone(),
            ..Options::default()
        }
    }
}

/// Converts `NAME=VALUE` to a line of a configuration file.
fn directive(text: &str) -> Result<String, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok(format!("{name} {}\n", if value.is_empty() { "\"\"" } else { value }))
}

#[derive(Args)]
pub(crate) struct NewCluster {
    /// Masters. An automatic failover needs 3 [default: as many as the nodes allow]
    #[arg(long, value_name = "N")]
    shards: Option<u16>,
    /// Replicas of each master [default: 1, or 0 with --nodes below 6, or 2 with Sentinels]
    #[arg(long, value_name = "N")]
    replicas: Option<u16>,
    /// Nodes in all [default: 6, or what --shards and --replicas need]
    #[arg(long, value_name = "N")]
    nodes: Option<u16>,
    /// Start one server instead of a cluster
    #[arg(long, conflicts_with_all = ["nodes", "shards", "replicas", "sync", "announce"])]
    standalone: bool,
    /// Replicate synchronously, so that a failover loses no acknowledged write
    #[arg(long)]
    sync: bool,
    /// Refuse writes while fewer replicas of a master are in sync [default: 0]
    #[arg(long, value_name = "N", requires = "sync")]
    min_sync_replicas: Option<u16>,
    /// The name or IPv4 address to which clients are redirected [default: 127.0.0.1]
    #[arg(long, value_name = "HOST")]
    announce: Option<String>,
    #[command(flatten)]
    setup: Setup,
}

impl NewCluster {
    pub(crate) fn options(&self) -> Options {
        let NewCluster { nodes, shards, replicas, sync, min_sync_replicas, .. } = *self;
        let shape = if self.standalone { Shape::Server } else { Shape::Cluster };
        let announce = self.announce.clone();
        Options { shape, nodes, shards, replicas, sync, min_sync_replicas, announce, ..self.setup.options() }
    }
}

#[derive(Args)]
pub(crate) struct NewTemporary {
    /// Start a master with replicas and this many Sentinels instead of a cluster
    #[arg(long, value_name = "N", conflicts_with_all = ["nodes", "shards", "standalone", "sync", "announce"])]
    sentinels: Option<u16>,
    /// The first Sentinel's port; the others follow [default: free ports]
    #[arg(long, value_name = "PORT", requires = "sentinels")]
    sentinel_port: Option<u16>,
    #[command(flatten)]
    cluster: NewCluster,
}

impl NewTemporary {
    pub(crate) fn options(&self, starter: Starter) -> Options {
        let options = self.cluster.options();
        let shape = if self.sentinels.is_some() { Shape::SentinelGroup } else { options.shape };
        Options { starter, shape, sentinels: self.sentinels, sentinel_port: self.sentinel_port, ..options }
    }
}

#[derive(Args)]
pub(crate) struct Up {
    /// Where the directories of the nodes are
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// Return once the cluster is ready, and leave it running
    #[arg(short, long)]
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
    after_help = "The command gets BALAS_NODES (HOST:PORT,…), BALAS_HOST, BALAS_PORT, BALAS_URL and BALAS_DIR, and BALAS_SENTINELS if there are any. \
                  The tools of balas need no address, password or options for TLS in it."
)]
pub(crate) struct Run {
    #[command(flatten)]
    pub nodes: NewTemporary,
    /// The command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

#[derive(Args)]
pub(crate) struct Folder {
    /// Where the directories of the nodes are
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    /// Also delete the data, settings and logs of the nodes
    #[arg(long)]
    pub remove: bool,
    #[command(flatten)]
    pub consent: Consent,
}

#[derive(Args)]
pub(crate) struct FailoverTest {
    /// Kill the master of this key [default: the first master]
    #[arg(long, value_name = "KEY")]
    pub master_of: Option<String>,
    /// Print the measurements as one line of JSON, and all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    /// Where the directories of the nodes are
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub password: Password,
    #[command(flatten)]
    pub program: Program,
}

#[derive(Args)]
pub(crate) struct Program {
    /// Start this server instead of this very binary; it gets the path of a redis.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub server: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct SentinelUp {
    /// Replicas of the master [default: 2]
    #[arg(long)]
    pub replicas: Option<u16>,
    /// Sentinels: an odd number, and at least 3 [default: 3]
    #[arg(long)]
    pub sentinels: Option<u16>,
    /// The first Sentinel's port; the others follow [default: 20000 above --port]
    #[arg(long)]
    pub sentinel_port: Option<u16>,
    /// Where the directories of the servers and Sentinels are
    #[arg(long, default_value = DEFAULT_SENTINEL_DIR)]
    pub dir: PathBuf,
    /// Return once everything is ready, and leave it running
    #[arg(short, long)]
    pub detach: bool,
    /// Print the nodes as one line of JSON, and all other messages to stderr
    #[arg(long, conflicts_with = "dry_run")]
    pub json: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    setup: Setup,
    /// Start this Sentinel instead of this very binary; it gets the path of a sentinel.conf
    #[arg(long, value_name = "PATH", hide = true)]
    pub sentinel: Option<PathBuf>,
}

impl SentinelUp {
    pub(crate) fn options(&self) -> Options {
        let SentinelUp { replicas, sentinels, sentinel_port, .. } = *self;
        let (shape, sentinel) = (Shape::SentinelGroup, self.sentinel.clone());
        Options { shape, replicas, sentinels, sentinel_port, sentinel, ..self.setup.options() }
    }
}

#[derive(Args)]
pub(crate) struct SentinelFolder {
    /// Where the directories of the servers and Sentinels are
    #[arg(long, default_value = DEFAULT_SENTINEL_DIR)]
    pub dir: PathBuf,
    /// Also delete the data, settings and logs of the nodes
    #[arg(long)]
    pub remove: bool,
    #[command(flatten)]
    pub consent: Consent,
}
