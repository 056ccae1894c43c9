//! The state of the server, shared by all threads.

use crate::acl::Acl;
use crate::audit::Audit;
use crate::client::Addresses;
use crate::client::memory::ClientMemory;
use crate::client::monitor::Monitors;
use crate::client::{Gate, Mailboxes};
use crate::cluster::Cluster;
use crate::config::{Config, Settings};
use crate::data::{Dataset, Loading};
use crate::disk::Disk;
use crate::os::listen::Listeners;
use crate::os::shutdown::Shutdown;
use crate::os::tls::Tls;
use crate::os::{clock, limits, log, memory, oom, random, title};
use crate::replication::Replication;
use crate::script::Scripts;
use crate::sentinel::Sentinel;
use crate::stats::Stats;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// Each part uses only parts above it.
pub struct Server {
    pub config: Arc<Config>,
    pub stats: Arc<Stats>,
    pub tls: Arc<Tls>,
    pub gate: Arc<Gate>,
    pub mailboxes: Arc<Mailboxes>,
    pub acl: Arc<Acl>,
    pub audit: Audit,
    pub monitors: Monitors,
    pub client_memory: ClientMemory,
    pub addresses: Addresses,
    pub data: Arc<Dataset>,
    pub scripts: Arc<Scripts>,
    pub disk: Arc<Disk>,
    pub replication: Arc<Replication>,
    /// `None` unless `cluster-enabled`.
    pub cluster: Option<Arc<Cluster>>,
    /// `None` unless the process is a Sentinel.
    pub sentinel: Option<Arc<Sentinel>>,
    pub shutdown: Shutdown,
    /// 40 hex digits, new for each process.
    pub run_id: String,
    pub started_ms: i64,
    /// DEBUG SET-ACTIVE-EXPIRE.
    pub active_expire: AtomicBool,
    /// Set before the acceptor thread starts.
    pub listeners: OnceLock<Listeners>,
}

impl Server {
    /// Creates a server in the state "loading". Fails if nodes.conf cannot be read or written.
    pub fn new(config: Config) -> io::Result<Server> {
        let settings = config.settings_shared();
        let (run_id, now_ms) = (random::hex(40), clock::now_ms());
        let (config, stats) = (Arc::new(config), Arc::new(Stats::default()));
        stats.track_times(settings.latency_tracking);
        let gate = Arc::new(Gate::new(settings.io_threads));
        let mailboxes = Arc::new(Mailboxes::default());
        let data = Dataset::new(config.clone(), stats.clone(), mailboxes.clone(), gate.clone(), &run_id);
        let (data, scripts) = (Arc::new(data), Arc::new(Scripts::default()));
        let disk = Arc::new(Disk::new(data.clone(), scripts.clone(), now_ms));
        let tls = Arc::new(Tls::default());
        tls.configure(&settings.tls)
            .map_err(|_| io::Error::other("Failed to configure TLS. Check logs for more info."))?;
        let replication = Arc::new(Replication::new(disk.clone(), tls.clone()));
        let cluster = match settings.cluster_enabled {
            true => Some(Arc::new(Cluster::open(&settings, replication.clone())?)),
            false => None,
        };
        let acl = Arc::new(Acl::new(&settings));
        let sentinel = match config.sentinel.clone() {
            Some(conf) => {
                Some(Arc::new(Sentinel::open(&config, conf, data.clone(), acl.clone(), tls.clone())?))
            }
            None => None,
        };
        Ok(Server {
            acl,
            audit: Audit::default(),
            monitors: Default::default(),
            client_memory: ClientMemory::new(settings.io_threads),
            addresses: Default::default(),
            config,
            stats,
            tls,
            gate,
            mailboxes,
            data,
            scripts,
            disk,
            replication,
            cluster,
            sentinel,
            shutdown: Default::default(),
            run_id,
            started_ms: now_ms,
            active_expire: AtomicBool::new(true),
            listeners: OnceLock::new(),
        })
    }

    /// Creates a server with the same settings and users, but without keys, clients, threads or other nodes.
    /// Nothing that happens to its keys leaves it.
    pub fn empty_twin(&self) -> Server {
        let (config, stats) = (self.config.clone(), Arc::new(Stats::default()));
        let (gate, mailboxes) = (Arc::new(Gate::new(1)), Arc::new(Mailboxes::default()));
        let data = Dataset::new(config.clone(), stats.clone(), mailboxes.clone(), gate.clone(), &self.run_id);
        data.loading.set(Loading::No);
        let (data, scripts) = (Arc::new(data), Arc::new(Scripts::default()));
        let disk = Arc::new(Disk::new(data.clone(), scripts.clone(), self.started_ms));
        let replication = Arc::new(Replication::new(disk.clone(), self.tls.clone()));
        replication.good_replicas.store(self.replication.good_replicas.load(Relaxed), Relaxed);
        Server {
            acl: self.acl.clone(),
            audit: Audit::default(),
            monitors: Default::default(),
            client_memory: ClientMemory::new(1),
            addresses: Default::default(),
            config,
            stats,
            tls: self.tls.clone(),
            gate,
            mailboxes,
            data,
            scripts,
            disk,
            replication,
            cluster: None,
            sentinel: None,
            shutdown: Default::default(),
            run_id: self.run_id.clone(),
            started_ms: self.started_ms,
            active_expire: AtomicBool::new(false),
            listeners: OnceLock::new(),
        }
    }

    pub fn settings(&self) -> Arc<Settings> {
        self.config.settings_shared()
    }

    /// Applies changed settings. The error contains the name of the parameter that failed.
    ///
    /// Requires: exclusive access.
    pub fn config_changed(
        self: &Arc<Self>,
        old: &Settings,
        new: &Settings,
    ) -> Result<(), (&'static str, String)> {
        if new.tls != old.tls {
            self.tls.configure(&new.tls).map_err(|error| {
                (error.directive(), "Unable to update TLS configuration. Check server logs.".into())
            })?;
        }
        if let Some(listeners) = self.listeners.get()
            && ((new.port, new.tls.port) != (old.port, old.tls.port) || new.bind != old.bind)
        {
            const PORT: &str = "Unable to listen on this port. Check server logs.";
            listeners.listen_to(new).map_err(|_| match new {
                _ if new.port != old.port => ("port", PORT.into()),
                _ if new.tls.port != old.tls.port => ("tls-port", PORT.into()),
                _ => ("bind", "Failed to bind to specified addresses.".into()),
            })?;
        }
        if let Some(listeners) = self.listeners.get()
            && new.tcp_keepalive_seconds != old.tcp_keepalive_seconds
        {
            listeners.set_keepalive(new.tcp_keepalive_seconds);
        }
        let is_moving = new.dir != old.dir;
        if is_moving {
            if old.appendonly {
                // The AOF stays in the old folder. A new one is created in the new folder below.
                crate::disk::aof::switch_off(&self.disk);
            }
            std::env::set_current_dir(&new.dir).map_err(|error| ("dir", crate::config::strerror(&error)))?;
            if let Some(cluster) = &self.cluster {
                // The next start reads the node's ID and slots from there.
                cluster.save().map_err(|error| ("dir", crate::config::strerror(&error)))?;
            }
        }
        if new.maxclients > old.maxclients {
            limits::raise_open_files(new.maxclients)
                .map_err(|possible| ("maxclients", format!(
                    "The operating system is not able to handle the specified number of clients, try with {possible}"
                )))?;
        }
        let used_bytes = memory::used_bytes();
        if new.maxmemory_bytes != old.maxmemory_bytes && (1..used_bytes).contains(&new.maxmemory_bytes) {
            log::warning(&format!(
                "WARNING: the new maxmemory value set via CONFIG SET ({}) is smaller than the current memory usage \
                 ({used_bytes}). This will result in key eviction and/or the inability to accept new write commands \
                 depending on the maxmemory-policy.",
                new.maxmemory_bytes
            ));
            self.data.eviction.set_unfinished(true);
        }
        if new.audit_log_file != old.audit_log_file {
            self.audit
                .open(&new.audit_log_file)
                .map_err(|error| ("audit-log-file", crate::config::strerror(&error)))?;
        }
        log::set_level(&new.loglevel);
        if new.proc_title_template != old.proc_title_template {
            title::set(new, self.config.mode_name(), self.config.file.as_deref());
        }
        if (new.oom_score_adj, new.oom_score_adj_values) != (old.oom_score_adj, old.oom_score_adj_values) {
            oom::adjust(new, self.data.history.is_replica()).map_err(|_| {
                ("oom-score-adj", "Failed to set current oom_score_adj. Check server logs.".into())
            })?;
        }
        self.stats.track_times(new.latency_tracking);
        self.replication.count_good();
        match (old.appendonly && !is_moving, new.appendonly) {
            (false, true) => crate::disk::aof::switch_on(&self.disk)
                .map_err(|_| ("appendonly", "Unable to turn on AOF. Check server logs.".into()))?,
            (true, false) => crate::disk::aof::switch_off(&self.disk),
            _ => {}
        }
        if new.appendfsync != old.appendfsync {
            crate::disk::aof::fsync_changed(&self.disk, old.appendfsync);
        }
        if new.repl_backlog_bytes != old.repl_backlog_bytes {
            self.data.log.set_backlog_bytes(new.repl_backlog_bytes);
        }
        if let Some(cluster) = &self.cluster {
            cluster.reconfigure(new);
        }
        Ok(())
    }
}
