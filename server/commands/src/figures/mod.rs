//! The figures of a node, as one typed value. INFO, Prometheus and JSON are views of it.
//!
//! ```text
//!  Server ──▶ Source ──▶ Figures: sections, with one row for each figure ─┬─▶ admin::info      INFO
//!                                                                         ├─▶ web::prometheus  /metrics
//!                                                                         └─▶ serde            /figures
//! ```
//!
//! A figure is one row in the file of its section; see [`declare`]. Names and order are those of INFO in Redis. Figures
//! without a meaning here have the value of an idle Redis server. Metrics that begin with `redis_` have the names, types and
//! labels of redis_exporter, and those that it lacks begin with `balas_`.
//!
//! **Invariant:** reading figures needs neither the gate nor a slot, so any thread can do it at any time.

#[macro_use]
pub(crate) mod declare;
pub(crate) mod values;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod commands;
pub(crate) mod history;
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
use threads::Loading;

/// What figures are read from.
pub struct Source<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub now_ms: i64,
    pub loading: Loading,
    pub reader: Reader,
}

/// The reader of the figures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reader {
    /// A client that has sent INFO. Figures that INFO does not show are left out if they cost time.
    Client,
    /// A Sentinel that has sent INFO.
    Sentinel,
    /// A client of the HTTP port. The current thread runs no commands.
    Http,
}

figures! {
    /// All figures. The sections about data are absent in a Sentinel. The comments are the headings of
    /// `docs/reference/metrics.md`.
    pub struct Figures(source: &Source<'_>) with {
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
        /// Statistics
        stats: stats::Stats = stats::Stats::read(source);
        /// Replication
        replication: Option<replication::Replication> = has_data.then(|| replication::Replication::read(source));
        /// Failovers
        failovers: Option<replication::Failovers> = has_data.then(|| replication::Failovers::read(source))
            => plain().not_in_info();
        /// CPU
        cpu: server::Cpu = server::Cpu::read(source);
        /// Hot keys
        hotkeys: Option<clients::Hotkeys> = clients::Hotkeys::of(source);
        /// Commands
        commandstats: Vec<commands::Calls> = commands::Calls::all(source);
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
        search: Option<search::Search> = search::Search::of(source);
        /// TLS
        tls: tls::Tls = tls::Tls::read(source);
        /// Databases
        keyspace: Option<keyspace::Keyspace> = has_data.then(|| keyspace::Keyspace::read(source));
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

impl Figures {
    /// Reads all figures, for a client of the HTTP port.
    pub fn of(server: &Server) -> Figures {
        let (settings, loading) = (server.settings(), server.data.loading().get());
        Figures::read(&Source {
            server,
            settings: &settings,
            now_ms: clock::now_ms(),
            loading,
            reader: Reader::Http,
        })
    }
}
