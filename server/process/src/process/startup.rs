//! The steps from a parsed configuration to a [`Server`] without sockets, threads or data.
//!
//! A [dry run](super::check) takes the same steps, so it reports the same errors and warnings as a real start.

use super::cli::StartupOptions;
use super::config_file::ConfigPurpose;
use super::{daemon, failed, group, huge_pages};
use config::{Config, PARAMS, ParamValues, Settings, path_of, row_of, strerror, text_of};
use node::{GroupMember, Server};
use os::{crash, identity, limits, log, random, supervised, title};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The final configuration of a process.
pub struct StartupConfig {
    pub(super) config: Config,
    sentinel: Option<sentinel::SentinelConf>,
    member: Option<Box<GroupMember>>,
    /// The words of the `user` and `role` lines.
    users: Vec<Vec<String>>,
}

/// Sets up the process: its directory, log and limits. With `daemonize yes`, only the daemon returns.
///
/// Requires: no other thread is running, because this may fork. A dry run never forks.
pub fn prepare(start: StartupOptions) -> io::Result<StartupConfig> {
    let settings = boxed_settings(&start.loaded.values);
    let hidden = title::hide_args(&start.secret_args);
    let dir = enter_dir(start.loaded.values.text("dir"))?;
    identity::set(settings.identity, settings.extended_redis_compatibility);
    let is_witness = start.membership.as_ref().is_some_and(sentinel::Membership::is_witness);
    let is_sentinel = start.sentinel.is_some() || is_witness;
    match start.purpose {
        ConfigPurpose::Start => open_log(&settings, is_sentinel)?,
        ConfigPurpose::Check => log::configure_for_check(&settings),
    }
    if start.sentinel.is_some() {
        check_sentinel_file(start.file.as_deref())?;
    }
    // When daemonizing, the parent exits with 0 here, so later errors cannot affect the exit code that the caller sees.
    if start.purpose == ConfigPurpose::Start {
        become_service(&settings)?;
        if settings.set_proc_title {
            daemon::make_room_for_title();
        }
        announce(start.configured);
        supervised::begin();
    }
    let StartupOptions { purpose, loaded, sentinel, membership, file, .. } = start;
    let mut values = loaded.values;
    set(&mut values, "dir", &dir);
    limit_databases_in_cluster(&settings, &mut values);
    loaded.warnings.iter().for_each(|warning| log::warning(warning));
    if hidden.is_err() {
        log::warning(
            "WARNING: The password on the command line can be seen by all users of this machine, because /proc/self/mem \
             cannot be written. Use the configuration file, or pass the directive on standard input ('balas -').",
        );
    }
    let possible = limits::open_files_at_start(settings.maxclients).map_err(io::Error::other)?;
    set(&mut values, "maxclients", &possible.to_string());
    values.normalise();
    let member = membership.map(|membership| group::prepare(membership, &mut values)).transpose()?;
    let mut config = Config::new(values, file);
    config.is_sentinel = is_sentinel;
    config.is_check = purpose == ConfigPurpose::Check;
    Ok(StartupConfig { config, sentinel, member, users: loaded.users })
}

impl StartupConfig {
    pub(super) fn into_server(self) -> io::Result<Arc<Server>> {
        let settings = self.config.settings_shared();
        seed_hash(&settings);
        let mut server = Server::new(self.config, self.sentinel)?;
        if let Some(member) = self.member {
            server.join_group(*member);
        }
        server.acl.load_at_start(&settings, &self.users).map_err(io::Error::other)?;
        Ok(server.into())
    }
}

/// Keeps the settings off the stack, because a server must start with a small one.
#[inline(never)]
fn boxed_settings(values: &ParamValues) -> Box<Settings> {
    Box::new(Settings::from_values(values))
}

fn open_log(settings: &Settings, is_sentinel: bool) -> io::Result<()> {
    if is_sentinel {
        log::set_role(log::ProcessRole::Sentinel);
    }
    if settings.syslog_enabled {
        log::open_syslog(&settings.syslog_ident, &settings.syslog_facility);
    }
    log::configure(settings);
    open_log_file(settings)
}

fn open_log_file(settings: &Settings) -> io::Result<()> {
    log::open(Path::new(&settings.logfile)).map_err(failed("Can't open the log file"))
}

/// Checks that the configuration file exists and is writable, because a Sentinel saves its state there.
fn check_sentinel_file(file: Option<&Path>) -> io::Result<()> {
    let Some(file) = file else {
        return Err(io::Error::other("Sentinel needs config file on disk to save state. Exiting..."));
    };
    std::fs::OpenOptions::new().append(true).open(file).map(drop).map_err(|error| {
        let text = format!(
            "Sentinel config file {} is not writable: {}. Exiting...",
            file.display(),
            strerror(&error)
        );
        io::Error::new(error.kind(), text)
    })
}

/// Daemonizes unless there is a service manager, and sets up crash reports and huge pages.
fn become_service(settings: &Settings) -> io::Result<()> {
    let is_supervised = supervised::detect(&settings.supervised) != supervised::ServiceManager::None;
    if settings.daemonize && !is_supervised {
        daemon::detach().map_err(failed("Can't daemonize"))?;
        // Reopen the log: with `logfile /dev/stdout`, the old descriptor would keep the caller's pipe open.
        open_log_file(settings)?;
    }
    crash::report_panics(settings.use_exit_on_panic);
    if settings.disable_thp {
        huge_pages::disable();
    }
    Ok(())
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

/// Changes the working directory to `dir`, and returns its absolute path, which CONFIG GET shows.
fn enter_dir(dir: &str) -> io::Result<String> {
    std::env::set_current_dir(path_of(dir))
        .map_err(|error| io::Error::new(error.kind(), format!("Can't chdir to '{dir}': {error}")))?;
    Ok(text_of(std::env::current_dir()?.as_os_str().as_encoded_bytes()))
}

fn set(values: &mut ParamValues, name: &str, text: &str) {
    let row = row_of(name).expect("in the table");
    // This cannot fail, because the text was made from a valid value.
    let _ = values.set(row, &[text.to_owned()]);
}

/// Forces `databases` to 1 in cluster mode, as Redis does. With the Valkey identity, the setting is left alone, because
/// Valkey ignores it in a cluster.
fn limit_databases_in_cluster(settings: &Settings, values: &mut ParamValues) {
    let row = row_of("databases").expect("in the table");
    let databases = values.get(row).to_text(&PARAMS[row]);
    if settings.is_redis_cluster() && databases != "1" {
        log::warning(&format!("WARNING: Changing databases number from {databases} to 1 for cluster mode"));
        set(values, "databases", "1");
    }
}

/// Seeds the key hash function. The seed is random by default, so that an attacker cannot choose colliding keys.
/// `hash-seed`, or `BALAS_HASH_SEED` in tests, sets a fixed seed, which makes the key order reproducible.
fn seed_hash(settings: &Settings) {
    let fixed = std::env::var("BALAS_HASH_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = match (settings.hash_seed.as_str(), fixed) {
        ("", Some(seed)) => [seed; 2],
        ("", None) => [random::seed(), random::seed()],
        (text, _) => random::seeds_of(text.as_bytes()),
    };
    assert!(keyspace::hash::set_hash_seed(seeds), "no key has been hashed yet");
}
