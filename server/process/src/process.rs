//! The process lifecycle: startup, signals and shutdown.

pub mod config_file;
pub mod cron;
pub mod load;
mod banner;
mod check;
pub mod cli;
mod daemon;
mod group;
pub mod huge_pages;
mod redact;
pub mod memory_test;
mod memory_monitor;
mod pidfile;
pub mod review;
mod departure;
pub mod shutdown;
mod signals;
mod startup;
pub mod system_check;
mod test_clock;
mod test_faults;

pub use check::{check_aof, check_config};
pub use startup::{StartupConfig, prepare};

use crate::net::{IoPool, accept_forever};
use cli::StartupOptions;
use cluster::Cluster;
use config::{Config, strerror};
use node::{Sentinel, Server};
use os::{ClientListeners, clock, limits, log, memory, oom, supervised, title};
use persistence::check::RdbCheckScope;
use replication::Replication;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Runs [`prepare`] and [`run`] on the calling thread.
pub fn serve(start: StartupOptions) -> io::Result<i32> {
    run(prepare(start)?)
}

/// Returns a function that prefixes an error's message with `what`.
fn failed(what: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{what}: {}", strerror(&error)))
}

/// How long new connections wait while a large dataset is loading. After that, they are accepted, and their commands
/// fail with LOADING. If the dataset is [small](load::is_small), they wait until loading ends instead.
const ACCEPT_DELAY_WHILE_LOADING: Duration = Duration::from_millis(100);

/// Starts the threads, and waits for the shutdown. Returns the exit code of the process.
pub fn run(prepared: StartupConfig) -> io::Result<i32> {
    let config = &prepared.config;
    let settings = config.settings_shared();
    // Catch signals first: an init script may send one as soon as the PID file exists.
    let signals = signals::catch()?;
    pidfile::write(&settings);
    banner::show(&settings, config.mode_name());
    limits::check_backlog(settings.tcp_backlog.into());
    if !config.is_sentinel {
        os::check_maxmemory(config);
    }
    if settings.set_proc_title {
        title::set(&settings, config.mode_name(), config.file.as_deref());
    }
    // The restore marker must not outlive a start that fails before loading, or it could undo a later failover.
    let marker = if config.is_sentinel { None } else { disk::take_marker(&settings.dir) };
    let server = prepared.into_server()?;
    let (listeners, poll) = ClientListeners::bind(&settings)?;
    server.http_listeners.listen_to(&settings)?;
    restrict_unix_socket(&server.config)?;
    assert!(server.listeners.set(listeners).is_ok(), "they are bound once");
    // An error is logged, but does not prevent startup.
    let _ = oom::adjust(&settings, false);
    let audit = server.audit.open(server.gate.enter_exclusive().proof(), &settings.audit_log_file);
    audit.map_err(failed("Can't open the audit log file"))?;
    server.audit.started();
    signals::handle(signals, server.clone())?;
    test_clock::start(server.clone()).map_err(failed("Can't start the test clock"))?;
    test_faults::start(server.clone()).map_err(failed("Can't apply the faults of a test"))?;
    let pool = IoPool::start(&server)?;
    group::start_voter(&server)?;
    server.stats.startup_memory_bytes.store(memory::used_bytes(), Ordering::Relaxed);
    web::start_if_needed(&server)?;
    // Look at the files before the bus starts. Once it answers, only the loader may wait for the disk.
    let is_small = server.sentinel.is_none()
        && load::is_small(&settings, settings.aof_enabled.then(|| disk::aof_names(&settings)).as_ref());
    let (loading, is_loaded) = mpsc::channel::<()>();
    if let Some(sentinel) = &server.sentinel {
        // A Sentinel has no dataset to load.
        server.data.loading().end(server.gate.enter_exclusive().proof());
        start_sentinel(sentinel.clone())?;
        supervised::notify("STATUS=Ready to accept connections\n");
        supervised::notify("READY=1\n");
    } else {
        log::notice("Server initialized");
        load::take_role(&server, &settings);
        start_helpers(&server)?;
    }
    let cron = server.clone();
    spawn("cron", move || cron::run(&cron, pool))?;
    let acceptor = server.clone();
    spawn("acceptor", move || {
        match &acceptor.sentinel {
            Some(sentinel) => sentinel.catch_up(),
            // The loader sends if it needs longer than expected, and closes the channel when the dataset has been loaded.
            None => {
                _ = is_loaded.recv_timeout(if is_small { Duration::MAX } else { ACCEPT_DELAY_WHILE_LOADING })
            }
        }
        if let Err(error) = accept_forever(&acceptor, poll) {
            panic!("the acceptor cannot go on: {error}");
        }
    })?;
    if server.sentinel.is_none() {
        let loader = server.clone();
        // Load on a separate thread, so that the server can be shut down in the meantime.
        spawn("loader", move || {
            let loaded = crate::process::load::load(&loader, marker, || _ = loading.send(()))
                .inspect_err(|error| {
                    if let Some(advice) = error.advice() {
                        log::warning(advice);
                    }
                })
                .map_err(io::Error::other);
            drop(loading);
            match loaded.and_then(|()| start_followers(&loader.replication, loader.cluster.clone())) {
                Ok(()) => ready(&loader.settings()),
                Err(error) => loader.shutdown.fail(error),
            }
        })?;
    }
    shutdown::run(&server)
}

fn start_sentinel(sentinel: Arc<Sentinel>) -> io::Result<()> {
    spawn("sentinel", move || {
        if let Err(error) = node::run_sentinel(&sentinel) {
            panic!("the Sentinel cannot go on: {error}");
        }
    })
}

/// Applies `unixsocketgroup` and `unixsocketperm` to the Unix socket, if they are set.
fn restrict_unix_socket(config: &Config) -> io::Result<()> {
    let settings = config.settings();
    let (path, mode) = (&settings.unixsocket, settings.unixsocketperm);
    if path.is_empty() {
        return Ok(());
    }
    let group = &settings.unixsocketgroup;
    if !group.is_empty() {
        set_group(path, group).map_err(failed(&format!("chown error for group '{group}'")))?;
    }
    if mode == 0 { Ok(()) } else { std::fs::set_permissions(path, Permissions::from_mode(mode)) }
}

fn set_group(path: &str, name: &str) -> io::Result<()> {
    std::os::unix::fs::chown(path, None, Some(group_named(name)?.gid.as_raw()))
}

fn group_named(name: &str) -> io::Result<nix::unistd::Group> {
    nix::unistd::Group::from_name(name)?.ok_or_else(|| io::Error::other("No such group"))
}

/// Starts the threads that do not serve clients.
fn start_helpers(server: &Arc<Server>) -> io::Result<()> {
    server.disk.start_snapshot_thread()?;
    let monitored = server.clone();
    let writing = server.disk.clone();
    let syncing = server.disk.clone();
    spawn("memory", move || memory_monitor::run(&monitored))?;
    spawn("aof", move || writing.aof().run())?;
    spawn("aof-sync", move || syncing.aof().run_sync())?;
    let watching = server.clone();
    spawn("in-sync", move || node::run_in_sync(&watching))?;
    if let Some(cluster) = &server.cluster {
        let listeners = cluster::bind_bus(cluster, &server.settings())?;
        let (cluster, server) = (cluster.clone(), server.clone());
        spawn("bus", move || {
            if let Err(error) = cluster::run_bus(cluster, listeners, move || server.stalls.hold_bus()) {
                // Exit, because a node cannot take part in the cluster without the bus.
                log::warning(&format!("{error}"));
                std::process::exit(1);
            }
        })?;
    }
    Ok(())
}

/// Starts the threads that replicate from a master and apply the decisions of the cluster.
///
/// Requires: the dataset is loaded.
fn start_followers(replication: &Arc<Replication>, cluster: Option<Arc<Cluster>>) -> io::Result<()> {
    let (linking, recording) = (replication.clone(), replication.clone());
    spawn("replication", move || linking.run_link())?;
    spawn("record", move || recording.run_recorder())?;
    if let Some(cluster) = cluster {
        spawn("cluster", move || cluster::run_applier(&cluster))?;
    }
    Ok(())
}

fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body).map(|_| ())
}

/// Logs that the server is ready, once for each kind of socket, and notifies the process supervisor.
fn ready(settings: &config::Settings) {
    let kinds = [
        ("tcp", settings.port != 0),
        ("tls", settings.tls.port != 0),
        ("unix", !settings.unixsocket.is_empty()),
    ];
    for (kind, _) in kinds.iter().filter(|(_, is_open)| *is_open) {
        log::notice(&format!("Ready to accept connections {kind}"));
    }
    supervised::notify(match settings.replicaof {
        None => "STATUS=Ready to accept connections\n",
        Some(_) => {
            "STATUS=Ready to accept connections in read-only mode. Waiting for MASTER <-> REPLICA sync\n"
        }
    });
    supervised::notify("READY=1\n");
    if (1..1 << 20).contains(&settings.maxmemory_bytes) {
        log::warning(&format!(
            "WARNING: maxmemory is only {} bytes, which leaves almost no room for keys. Check its unit, as \
             in 'maxmemory 100mb'.",
            settings.maxmemory_bytes
        ));
    }
}

/// Runs `redis-check-rdb` and returns its exit code. `is_balas` is true when invoked as `balas check-rdb`.
pub fn check_rdb(args: &[String], is_balas: bool) -> io::Result<i32> {
    let (mut out, mut err) = (io::stdout().lock(), io::stderr().lock());
    persistence::check::check_rdb_command(
        "redis-check-rdb",
        args,
        if is_balas { RdbCheckScope::Destinations } else { RdbCheckScope::Validity },
        os::REDIS_VERSION,
        clock::now_ms(),
        &mut out,
        &mut err,
    )
}
