//! A node's metrics, as one typed value. INFO, Prometheus and JSON are views of it.
//!
//! ```text
//!  Server ──▶ MetricsContext ──▶ Metrics: sections, with one row for each metric ─┬─▶ admin::info      INFO
//!                                                                                 ├─▶ web::prometheus  /metrics
//!                                                                                 └─▶ serde            /figures
//! ```
//!
//! Each metric is one row in its section's file; see [`declare`]. Names and order match Redis' INFO. Fields that do not
//! apply to Balas have the value that an idle Redis server would report. Prometheus metrics prefixed with `redis_`
//! match redis_exporter's names, types and labels. All others are prefixed with `balas_`.
//!
//! **Invariant:** reading metrics takes no IO thread lock or slot lock, so any thread can do it at any time.

#[macro_use]
pub(crate) mod declare;
pub(crate) mod values;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod commands;
pub(crate) mod history;
pub(crate) mod key_sizes;
pub(crate) mod keyspace;
pub(crate) mod memory;
pub(crate) mod migration;
pub(crate) mod persistence;
pub(crate) mod replication;
pub(crate) mod search;
pub(crate) mod sentinel;
pub(crate) mod server;
pub(crate) mod setup;
pub(crate) mod stats;
pub(crate) mod tls;
pub(crate) mod users;
mod instance;

use config::Settings;
use node::Server;
use os::clock;
use threads::LoadingMode;

/// The inputs needed to read metrics.
pub struct MetricsContext<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub now_ms: i64,
    pub loading: LoadingMode,
    pub reader: RequesterKind,
    /// `used_memory`, as read before the reply was allocated.
    pub used_bytes: u64,
}

/// The kind of client that requested the metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequesterKind {
    /// A client that has sent INFO. Expensive metrics that INFO does not show are skipped.
    Client,
    /// A Sentinel that has sent INFO.
    Sentinel,
    /// An HTTP client. Its request is served on a thread that does not run commands.
    Http,
}

metrics! {
    /// All metrics. A Sentinel omits the data-related sections. The field comments become the headings of
    /// `docs/reference/metrics.md`.
    pub struct Metrics(source: &MetricsContext<'_>) with {
        let has_data = source.server.sentinel.is_none();
    } {
        /// Node
        instance: instance::Instance = instance::Instance::read(source)
            => plain().not_in_info();
        /// Process
        server: server::Process = server::Process::read(source);
        /// Clients
        clients: clients::Clients = clients::Clients::read(source);
        /// Memory
        memory: Option<memory::Memory> = has_data.then(|| memory::Memory::read(source));
        /// Persistence
        persistence: Option<persistence::Persistence> = has_data.then(|| persistence::Persistence::read(source));
        /// IO threads
        threads: Vec<server::IoThread> = server::IoThread::all(source);
        /// Statistics
        stats: stats::Stats = stats::Stats::read(source);
        /// Replication
        replication: Option<replication::Replication> = has_data.then(|| replication::Replication::read(source));
        /// Failovers
        failovers: Option<replication::Failovers> = has_data.then(|| replication::Failovers::read(source))
            => plain().not_in_info();
        /// CPU
        cpu: server::Cpu = server::Cpu::read();
        /// Hot keys
        hotkeys: Option<clients::Hotkeys> = clients::Hotkeys::of(source);
        /// Commands
        commandstats: Vec<commands::CommandCalls> = commands::CommandCalls::all(source);
        /// Errors
        errorstats: Vec<commands::Errors> = commands::Errors::all(source);
        /// Running times
        latencystats: Vec<commands::Latency> = commands::Latency::all(source);
        /// Slow and large commands
        commandlog: commands::Logs = commands::Logs::read(source)
            => plain().not_in_info();
        /// Cluster
        cluster: Option<cluster::Cluster> = has_data.then(|| cluster::Cluster::read(source));
        /// Cluster bus
        bus: Option<cluster::Bus> = has_data.then(|| cluster::Bus::read(source));
        /// Slot migration
        migration: Option<migration::Migration> = migration::Migration::of(source);
        /// Search
        search: Option<search::Search> = has_data.then(|| search::Search::read(source));
        /// TLS
        tls: tls::Tls = tls::Tls::read(source);
        /// Databases
        keyspace: Option<keyspace::Keyspace> = has_data.then(|| keyspace::Keyspace::read(source));
        /// Key sizes
        keysizes: Vec<key_sizes::Distribution> = key_sizes::Distribution::all(source) => unbounded();
        /// Sentinel
        sentinel: Option<sentinel::Sentinel> = sentinel::Sentinel::of(source);
        /// Event loop
        debug: stats::EventLoop = stats::EventLoop::read(source);
        /// Users
        users: Vec<users::User> = users::User::all(source) => unbounded();
        /// Configuration
        config: Option<instance::Config> = has_data.then(|| instance::Config::read(source))
            => plain().not_in_info();
    }
}

impl Metrics {
    /// Reads all metrics for an HTTP request.
    pub fn of(server: &Server) -> Metrics {
        let settings = server.settings();
        let loading = server.data.loading().get();
        Metrics::read(&MetricsContext {
            server,
            settings: &settings,
            now_ms: clock::now_ms(),
            loading,
            reader: RequesterKind::Http,
            used_bytes: os::memory::used_bytes(),
        })
    }
}
