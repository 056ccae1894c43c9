//! The state of the server, shared by all threads.

use crate::sentinel::Sentinel;
use crate::stall::StallDetector;
use acl::Acl;
use cluster::Cluster;
use command_table::{CommandTable, table};
use config::{Config, Settings};
use disk::Disk;
use indexing::SearchService;
use migration::MigrationService;
use os::{ClientListeners, HttpListeners, ReloadableTlsContext, ShutdownCoordinator, clock, random};
use replication::Replication;
use scripting::ScriptingState;
use session::{
    AuditLog, ClientMemory, ConnectionsByAddress, ExclusiveGuard, IoThreadGate, Mailboxes, MonitorClients,
    SharedHandles,
};
use stats::Stats;
use std::io;
use std::sync::{Arc, OnceLock};
use store::Dataset;
use threads::MAX_IO_THREADS;

/// The components of a server. Each depends only on the fields declared before it.
pub struct Server {
    pub config: Arc<Config>,
    /// The commands that clients may send.
    pub commands: &'static CommandTable,
    pub stats: Arc<Stats>,
    pub tls: Arc<ReloadableTlsContext>,
    pub gate: Arc<IoThreadGate>,
    pub mailboxes: Arc<Mailboxes>,
    pub acl: Arc<Acl>,
    pub audit: AuditLog,
    pub monitors: MonitorClients,
    pub client_memory: ClientMemory,
    pub addresses: ConnectionsByAddress,
    pub data: Arc<Dataset>,
    pub scripts: Arc<ScriptingState>,
    pub disk: Arc<Disk>,
    pub replication: Arc<Replication>,
    /// `None` unless `cluster-enabled`.
    pub cluster: Option<Arc<Cluster>>,
    /// `None` unless `cluster-enabled`.
    pub migrations: Option<Arc<MigrationService>>,
    pub searches: Arc<SearchService>,
    pub stalls: StallDetector,
    /// `None` unless this is a Sentinel, or the voter of a group.
    pub sentinel: Option<Arc<Sentinel>>,
    /// Set in a member of a group, and in its voter.
    pub membership: Option<Arc<sentinel::Membership>>,
    /// The voter that runs beside this member of a group.
    pub voter: Option<Arc<Server>>,
    pub shutdown: ShutdownCoordinator,
    /// A random ID of 40 hex digits, generated at each startup.
    pub run_id: String,
    pub started_ms: i64,
    /// Set before the acceptor thread starts.
    pub listeners: OnceLock<ClientListeners>,
    pub http_listeners: HttpListeners,
}

impl Server {
    /// Creates a server that starts out in the loading state. Fails if TLS cannot be configured, or if nodes.conf
    /// cannot be read or written.
    ///
    /// In Sentinel mode, `sentinel_conf` holds the `sentinel` lines of the configuration file.
    pub fn new(config: Config, sentinel_conf: Option<sentinel::SentinelConf>) -> io::Result<Box<Server>> {
        let settings = config.settings_shared();
        let tls = Arc::new(ReloadableTlsContext::default());
        tls.configure(&settings.tls)
            .map_err(|_| io::Error::other("Failed to configure TLS. Check logs for more info."))?;
        let acl = Arc::new(Acl::new(&settings));
        let shared = new_shared(Arc::new(config), MAX_IO_THREADS);
        let mut server = Server::standalone(&shared, tls, acl, random::hex(40), MAX_IO_THREADS);
        server.stats.track_times(settings.latency_tracking);
        server.take_mode(&shared, sentinel_conf)?;
        Ok(server)
    }

    /// Adds the parts of a cluster node or a Sentinel. Their space is not on the stack while the other parts are built.
    #[inline(never)]
    fn take_mode(
        &mut self,
        shared: &SharedHandles,
        sentinel_conf: Option<sentinel::SentinelConf>,
    ) -> io::Result<()> {
        let Server { ref data, ref acl, ref tls, ref disk, ref replication, .. } = *self;
        if shared.config.settings().cluster_enabled {
            let cluster = Arc::new(Cluster::open(
                shared,
                data.clone(),
                disk.clone(),
                tls.clone(),
                replication.clone(),
                acl.clone(),
            )?);
            disk.snapshots().set_open_slot_keeper(Arc::<Cluster>::downgrade(&cluster));
            self.cluster = Some(cluster.clone());
            self.searches =
                Arc::new(SearchService::new(shared, data.clone(), tls.clone(), self.cluster.clone()));
            self.stalls = StallDetector::new(shared, data.clone(), disk.clone(), self.cluster.clone());
            let disk = disk.clone();
            let replication = replication.clone();
            let migrations =
                MigrationService::new(shared, data.clone(), tls.clone(), disk, replication, cluster);
            self.migrations = Some(Arc::new(migrations));
        }
        if let Some(conf) = sentinel_conf {
            self.sentinel =
                Some(Arc::new(Sentinel::open(shared, conf, data.clone(), acl.clone(), tls.clone())));
        }
        Ok(())
    }

    /// Creates a server with the same settings and users, but without keys, clients, threads or other nodes.
    /// Changes to its keys are not replicated, persisted or published.
    pub fn empty_twin(&self) -> Server {
        let Server { config, tls, acl, run_id, .. } = self;
        let shared = new_shared(config.clone(), 1);
        let twin = Server::standalone(&shared, tls.clone(), acl.clone(), run_id.clone(), 1);
        twin.data.loading().end(twin.gate.enter_exclusive().proof());
        twin.replication.copy_good_replicas(&self.replication);
        Server { started_ms: self.started_ms, ..*twin }
    }

    /// Creates a server that is neither a cluster node nor a Sentinel. It is boxed, because copies of it would fill a small stack.
    #[inline(never)]
    pub(crate) fn standalone(
        shared: &SharedHandles,
        tls: Arc<ReloadableTlsContext>,
        acl: Arc<Acl>,
        run_id: String,
        max_threads: usize,
    ) -> Box<Server> {
        let data = Arc::new(Dataset::new(shared, &run_id));
        let started_ms = clock::now_ms();
        let scripts = Arc::new(ScriptingState::default());
        let disk = Arc::new(Disk::new(shared, data.clone(), scripts.clone(), started_ms));
        Box::new(Server {
            replication: Arc::new(Replication::new(
                shared,
                data.clone(),
                disk.clone(),
                tls.clone(),
                run_id.clone(),
            )),
            searches: Arc::new(SearchService::new(shared, data.clone(), tls.clone(), None)),
            stalls: StallDetector::new(shared, data.clone(), disk.clone(), None),
            acl,
            audit: AuditLog::default(),
            monitors: Default::default(),
            client_memory: ClientMemory::new(max_threads),
            addresses: Default::default(),
            config: shared.config.clone(),
            stats: shared.stats.clone(),
            gate: shared.gate.clone(),
            mailboxes: shared.mailboxes.clone(),
            tls,
            data,
            scripts,
            disk,
            cluster: None,
            migrations: None,
            sentinel: None,
            membership: None,
            voter: None,
            commands: table(),
            shutdown: Default::default(),
            run_id,
            started_ms,
            listeners: OnceLock::new(),
            http_listeners: HttpListeners::default(),
        })
    }

    /// Changes the number of IO threads in use.
    ///
    /// Requires: any added threads have been started, and any removed threads have no connections.
    pub fn use_threads<'a>(&'a self, exclusive: &mut ExclusiveGuard<'a>, threads: usize) {
        self.gate.set_threads(exclusive, threads);
        self.mailboxes.set_in_use(exclusive.proof(), threads);
        self.data.log().set_threads(exclusive.proof(), threads);
    }

    pub fn settings(&self) -> Arc<Settings> {
        self.config.settings_shared()
    }
}

pub(crate) fn new_shared(config: Arc<Config>, max_threads: usize) -> SharedHandles {
    let gate = Arc::new(IoThreadGate::with_room(1, max_threads));
    SharedHandles { config, gate, stats: Arc::default(), mailboxes: Arc::default() }
}
