//! The process: its start, its signals, its shutdown.

pub mod config_file;
pub mod cron;
pub mod load;
mod banner;
mod check;
pub mod cli;
mod daemon;
pub mod huge_pages;
mod redact;
pub mod memory_test;
mod memory_monitor;
mod pidfile;
pub mod review;
pub mod shutdown;
mod signals;
pub mod system_check;
mod test_clock;

pub use check::{check_aof, check_config};

use crate::net::{IoPool, accept_forever};
use cli::Start;
use cluster::Cluster;
use config::{Config, PARAMS, Settings, Values, path_of, row_of, strerror, text_of};
use node::{Sentinel, Server};
use os::{Listeners, clock, crash, identity, limits, log, memory, oom, random, supervised, title};
use persistence::check::RdbMode;
use replication::Replication;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Runs [`prepare`] and [`run`] on the calling thread.
pub fn serve(start: Start) -> io::Result<i32> {
    run(prepare(start)?)
}

/// The final configuration of a process that is ready to [`run`].
pub struct Prepared {
    config: Config,
    sentinel: Option<sentinel::Conf>,
    /// The words of the `user` and `role` lines.
    users: Vec<Vec<String>>,
}

/// Sets up the process: its directory, log and limits. With `daemonize yes`, only the daemon returns.
///
/// Requires: no other thread is running, because this may fork.
pub fn prepare(start: Start) -> io::Result<Prepared> {
    let Start { loaded, sentinel, file, configured, secret_args } = start;
    let mut values = loaded.values;
    let settings = Settings::from_values(&values);
    let hidden = title::hide_args(&secret_args);
    enter_dir(&mut values)?;
    if settings.syslog_enabled {
        log::open_syslog(&settings.syslog_ident, &settings.syslog_facility);
    }
    if sentinel.is_some() {
        log::set_role(log::Role::Sentinel);
    }
    identity::set(settings.identity, settings.extended_redis_compatibility);
    log::configure(&settings);
    log::open(&PathBuf::from(&settings.logfile)).map_err(failed("Can't open the log file"))?;
    limit_databases_in_cluster(&settings, &mut values);
    if sentinel.is_some() {
        // Errors after the fork do not affect the exit code.
        node::writable_sentinel_file(file.as_deref())?;
    }
    let is_supervised = supervised::detect(&settings.supervised) != supervised::Manager::None;
    if settings.daemonize && !is_supervised {
        daemon::detach().map_err(failed("Can't daemonize"))?;
    }
    crash::report_panics(settings.use_exit_on_panic);
    if settings.disable_thp {
        huge_pages::disable();
    }
    announce(configured);
    loaded.warnings.iter().for_each(|warning| log::warning(warning));
    if hidden.is_err() {
        log::warning(
            "WARNING: The password on the command line can be seen by all users of this machine, because /proc/self/mem \
             cannot be written. Use the configuration file, or pass the directive on standard input ('balas -').",
        );
    }
    supervised::begin();
    let possible = limits::open_files_at_start(settings.maxclients).map_err(io::Error::other)?;
    set(&mut values, "maxclients", &possible.to_string());
    values.normalise();
    let mut config = Config::new(values, file);
    config.is_sentinel = sentinel.is_some();
    let settings = config.settings_shared();
    banner::show(&settings, config.mode_name());
    limits::check_backlog(settings.tcp_backlog.into());
    if !config.is_sentinel {
        os::check_maxmemory(&config);
    }
    if settings.set_proc_title {
        title::set(&settings, config.mode_name(), config.file.as_deref());
    }
    Ok(Prepared { config, sentinel, users: loaded.users })
}

/// Returns a function that puts `what` before the text of an error.
fn failed(what: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{what}: {}", strerror(&error)))
}

fn announce(configured: bool) {
    log::notice("oO0OoO0OoO0Oo Redis is starting oO0OoO0OoO0Oo");
    log::notice(&format!(
        "{} version={}, bits=64, commit=00000000, modified=0, pid={}, just started",
        identity::own().title(),
        identity::version_of(identity::own()),
        std::process::id()
    ));
    log::notice(&format!("Balas version={}", os::BALAS_VERSION));
    if configured {
        log::notice("Configuration loaded");
    } else {
        let program = std::env::args().next().unwrap_or_default();
        log::warning(&format!(
            "Warning: no config file specified, using the default config. To load a file, run {program} \
             /path/to/{}.conf",
            identity::own().name()
        ));
    }
}

/// Changes to `dir`, and stores its full name, which CONFIG GET shows.
fn enter_dir(values: &mut Values) -> io::Result<()> {
    let dir = values.text("dir").to_owned();
    std::env::set_current_dir(path_of(&dir))
        .map_err(|error| io::Error::new(error.kind(), format!("Can't chdir to '{dir}': {error}")))?;
    set(values, "dir", &text_of(std::env::current_dir()?.as_os_str().as_encoded_bytes()));
    Ok(())
}

fn set(values: &mut Values, name: &str, text: &str) {
    let row = row_of(name).expect("in the table");
    // This cannot fail, because the text was made from a valid value.
    let _ = values.set(row, &[text.to_owned()]);
}

/// As in Redis, `databases` becomes 1 in a cluster. Valkey ignores it there.
fn limit_databases_in_cluster(settings: &Settings, values: &mut Values) {
    let row = row_of("databases").expect("in the table");
    let databases = values.get(row).to_text(&PARAMS[row]);
    if settings.is_redis_cluster() && databases != "1" {
        log::warning(&format!("WARNING: Changing databases number from {databases} to 1 for cluster mode"));
        set(values, "databases", "1");
    }
}

/// How long connections wait while a large dataset is being loaded. After that, they are accepted, and commands
/// fail with LOADING. With a [small](load::is_small) one, they wait until it is loaded.
const ACCEPT_DELAY_WHILE_LOADING: Duration = Duration::from_millis(100);

/// Seeds the hash function for keys, so that nobody can choose keys that collide. `hash-seed` gives the same order of
/// keys each time, and so does `BALAS_HASH_SEED` for tests.
fn seed_hash(settings: &Settings) {
    let fixed = std::env::var("BALAS_HASH_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = match (settings.hash_seed.as_str(), fixed) {
        ("", Some(seed)) => [seed; 2],
        ("", None) => [random::seed(), random::seed()],
        (text, _) => random::seeds_of(text.as_bytes()),
    };
    assert!(keyspace::hash::set_hash_seed(seeds), "no key has been hashed yet");
}

/// Starts the threads, and waits for the shutdown. Returns the exit code of the process.
pub fn run(prepared: Prepared) -> io::Result<i32> {
    let Prepared { config, sentinel: sentinel_conf, users } = prepared;
    let settings = config.settings_shared();
    // A script may send a signal as soon as the PID file exists.
    let signals = signals::catch()?;
    pidfile::write(&settings);
    seed_hash(&settings);
    let server = Arc::new(Server::new(config, sentinel_conf)?);
    let (listeners, poll) = Listeners::bind(&settings)?;
    server.http_listeners.listen_to(&settings)?;
    restrict_unix_socket(&server.config)?;
    assert!(server.listeners.set(listeners).is_ok(), "they are bound once");
    // An error is logged, but does not prevent the start.
    let _ = oom::adjust(&settings, false);
    server.acl.load_at_start(&settings, &users).map_err(io::Error::other)?;
    let audit = server.audit.open(server.gate.enter_exclusive().proof(), &settings.audit_log_file);
    audit.map_err(failed("Can't open the audit log file"))?;
    server.audit.started();
    signals::handle(signals, server.clone())?;
    test_clock::start(server.clone()).map_err(failed("Can't start the test clock"))?;
    let pool = IoPool::start(&server)?;
    server.stats.startup_memory_bytes.store(memory::used_bytes(), Ordering::Relaxed);
    web::start_if_needed(&server)?;
    let (loading, is_loaded) = mpsc::channel::<()>();
    if let Some(sentinel) = &server.sentinel {
        // A Sentinel has no dataset to load.
        server.data.loading().end(server.gate.enter_exclusive().proof());
        start_sentinel(sentinel.clone())?;
    } else {
        log::notice("Server initialized");
        load::take_role(&server, &settings);
        start_helpers(&server)?;
    }
    let cron = server.clone();
    spawn("cron", move || cron::run(&cron, pool))?;
    let acceptor = server.clone();
    let is_small = server.sentinel.is_none() && load::is_small(&settings);
    spawn("acceptor", move || {
        // Nothing is ever sent. The channel is closed when the dataset has been loaded.
        let _ = is_loaded.recv_timeout(if is_small { Duration::MAX } else { ACCEPT_DELAY_WHILE_LOADING });
        if let Err(error) = accept_forever(&acceptor, poll) {
            panic!("the acceptor cannot go on: {error}");
        }
    })?;
    if server.sentinel.is_none() {
        let loader = server.clone();
        // This has a thread of its own, so that the server can be shut down while it loads.
        spawn("loader", move || {
            let loaded = crate::process::load::load(&loader)
                .inspect_err(|error| error.advice().into_iter().for_each(log::warning))
                .map_err(io::Error::other);
            drop(loading);
            match loaded.and_then(|()| start_followers(&loader.replication, loader.cluster.clone())) {
                Ok(()) => ready(&loader.settings()),
                Err(error) => loader.shutdown.fail(error),
            }
        })?;
    }
    shutdown::run(&server).map(|()| 0)
}

fn start_sentinel(sentinel: Arc<Sentinel>) -> io::Result<()> {
    spawn("sentinel", move || {
        if let Err(error) = node::run_sentinel(&sentinel) {
            panic!("the Sentinel cannot go on: {error}");
        }
    })?;
    supervised::notify("STATUS=Ready to accept connections\n");
    supervised::notify("READY=1\n");
    Ok(())
}

/// Gives the Unix socket the group of `unixsocketgroup` and the permissions of `unixsocketperm`, if they are set.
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
    let (monitored, writing, syncing) = (server.clone(), server.disk.clone(), server.disk.clone());
    spawn("memory", move || memory_monitor::run(&monitored))?;
    spawn("aof", move || writing.aof().run())?;
    spawn("aof-sync", move || syncing.aof().run_sync())?;
    let watching = server.clone();
    spawn("in-sync", move || {
        let Server { config, gate, data, replication, cluster, stalls, .. } = &*watching;
        node::run_in_sync(config, gate, data.commits(), replication, cluster.as_deref(), stalls)
    })?;
    if let Some(cluster) = &server.cluster {
        let listeners = cluster::bind_bus(cluster, &server.settings())?;
        let (cluster, server) = (cluster.clone(), server.clone());
        spawn("bus", move || {
            if let Err(error) = cluster::run_bus(cluster, listeners, move || server.stalls.hold_bus()) {
                // A cluster node without a bus is useless.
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

/// Logs that connections are accepted, once for each kind of socket.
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

/// Runs `redis-check-rdb`. Returns its exit code. `is_balas`: it was called as `balas check-rdb`.
pub fn check_rdb(args: &[String], is_balas: bool) -> io::Result<i32> {
    let (mut out, mut err) = (io::stdout().lock(), io::stderr().lock());
    persistence::check::check_rdb_command(
        "redis-check-rdb",
        args,
        if is_balas { RdbMode::Destinations } else { RdbMode::Validity },
        os::REDIS_VERSION,
        clock::now_ms(),
        &mut out,
        &mut err,
    )
}
