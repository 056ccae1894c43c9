//! Sentinel mode: connects the state machine in `failover/sentinel` to sockets, the clock, scripts and sentinel.conf.
//!
//! ```text
//!  `sentinel` thread                   IO threads
//!  sockets, ticks, scripts ──▶ Machine ◀── SENTINEL commands
//!        ▲                       │ lock
//!        └── Connect, Send, Close┤
//!                                └──▶ sentinel.conf, then log and subscribers
//! ```
//!
//! **Invariant:** a state change is saved before it is announced, because a Sentinel that forgets its vote could vote
//! twice. If the save fails, the Sentinel continues, as in Redis, and retries every second.

mod links;
mod lookups;
mod replies;
mod scripts;

pub use links::run;

use ::sentinel::{
    Address, Cx, HostCache, LogLevel, Membership, SentinelAction, SentinelConf, SentinelInput,
    SentinelMachine, TimingConfig,
};
use acl::Acl;
use config::{Config, bytes_of, replace_file, rewritten_file, strerror};
use links::{InboxMessage, InboxSender};
use os::{ReloadableTlsContext, clock, log, random};
use parking_lot::{Condvar, Mutex};
use replication::Replication;
use scripts::ScriptRunner;
use session::SharedHandles;
use std::fs::File;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use store::Dataset;

/// The delay before retrying a failed save.
const SAVE_AGAIN_MS: i64 = 1000;
/// How long a query from another Sentinel may wait for a DNS lookup. Kept short, because the wait also blocks other
/// clients.
const LOOKUP_WAIT: Duration = Duration::from_millis(100);
const CATCH_UP_POLL: Duration = Duration::from_millis(5);

pub struct Sentinel {
    data: Arc<Dataset>,
    config: Arc<Config>,
    acl: Arc<Acl>,
    tls: Arc<ReloadableTlsContext>,
    file: StateFile,
    core: Mutex<SentinelState>,
    /// Whether this is a voter that was in doubt at the last tick.
    was_in_doubt: AtomicBool,
    lookup_ended: Condvar,
    inbox: InboxSender,
    /// The receiving end of the inbox. The `sentinel` thread takes it at startup.
    thread_end: Mutex<Option<Receiver<InboxMessage>>>,
}

/// Where a Sentinel saves its state.
pub(crate) enum StateFile {
    /// sentinel.conf.
    Conf(PathBuf),
    /// The file of a voter. Its server, unless it is a witness, belongs to the group once there is such a state.
    Voter(Membership, Option<Arc<Replication>>),
}

struct SentinelState {
    machine: SentinelMachine,
    rng: fastrand::Rng,
    timing: TimingConfig,
    hosts: HostCache,
    scripts: ScriptRunner,
    /// The last save failed.
    is_unsaved: bool,
    saved_ms: i64,
    /// The state machine's initial actions. These may rewrite sentinel.conf, which also stores the ACL users, so they
    /// are deferred until the users are loaded.
    start: Vec<SentinelAction>,
}

/// The state could not be written to sentinel.conf. The log contains the reason.
#[derive(Debug)]
pub struct ConfigSaveError;

impl Sentinel {
    /// Creates the state machine from `conf`, the parsed sentinel.conf.
    pub(crate) fn open(
        shared: &SharedHandles,
        conf: SentinelConf,
        data: Arc<Dataset>,
        acl: Arc<Acl>,
        tls: Arc<ReloadableTlsContext>,
    ) -> Sentinel {
        let settings = shared.config.settings_shared();
        let file = StateFile::Conf(shared.config.file.clone().expect("checked at startup"));
        let own_pass = Some(settings.requirepass.clone()).filter(|pass| !pass.is_empty());
        let port = Some(settings.peer_port()).filter(|port| *port != 0).unwrap_or(settings.tls.port);
        Sentinel::new(shared, data, acl, tls, file, TimingConfig::default(), |cx| {
            SentinelMachine::new(cx, conf, port, own_pass)
        })
    }

    pub(crate) fn new(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        acl: Arc<Acl>,
        tls: Arc<ReloadableTlsContext>,
        file: StateFile,
        timing: TimingConfig,
        start: impl FnOnce(&mut Cx<'_>) -> SentinelMachine,
    ) -> Sentinel {
        let mut hosts = HostCache::default();
        let mut rng = fastrand::Rng::with_seed(random::seed());
        let mut out = Vec::new();
        let (steady_ms, unix_ms) = (clock::steady_ms(), clock::now_ms());
        let machine = start(&mut Cx {
            steady_ms,
            unix_ms,
            timing: &timing,
            hosts: &hosts,
            rng: &mut rng,
            out: &mut out,
        });
        hosts.show_names(machine.options().announce_hostnames);
        let (inputs, thread_end) = channel();
        let core = SentinelState {
            start: out,
            machine,
            rng,
            timing,
            hosts,
            scripts: ScriptRunner::default(),
            is_unsaved: false,
            saved_ms: steady_ms,
        };
        let thread_end = Mutex::new(Some(thread_end));
        let core = Mutex::new(core);
        let inbox = InboxSender { inputs, waker: Default::default() };
        let config = shared.config.clone();
        Sentinel {
            data,
            config,
            acl,
            tls,
            file,
            core,
            was_in_doubt: AtomicBool::new(false),
            lookup_ended: Condvar::new(),
            inbox,
            thread_end,
        }
    }

    /// Performs the initial actions, except for socket actions, which it returns.
    fn start(&self) -> Vec<SentinelAction> {
        let mut core = self.core.lock();
        let actions = std::mem::take(&mut core.start);
        self.perform(&mut core, actions)
    }

    /// Calls the state machine and carries out its actions.
    pub fn call<R>(&self, f: impl FnOnce(&mut SentinelMachine, &mut Cx<'_>) -> R) -> R {
        self.change(f).0
    }

    /// Like [`Self::call`], but also returns whether the new state was saved.
    pub fn change<R>(
        &self,
        f: impl FnOnce(&mut SentinelMachine, &mut Cx<'_>) -> R,
    ) -> (R, Result<(), ConfigSaveError>) {
        let mut core = self.core.lock();
        let (result, actions) = self.step(&mut core, f);
        // Send while holding the lock, so that the actions arrive in the order in which the state machine produced
        // them.
        for action in actions {
            self.inbox.send(InboxMessage::Action(action));
        }
        (result, if core.is_unsaved { Err(ConfigSaveError) } else { Ok(()) })
    }

    /// Like [`Self::call`], but returns socket actions instead of queuing them.
    fn step<R>(
        &self,
        core: &mut SentinelState,
        f: impl FnOnce(&mut SentinelMachine, &mut Cx<'_>) -> R,
    ) -> (R, Vec<SentinelAction>) {
        let SentinelState { machine, rng, timing, hosts, .. } = &mut *core;
        let mut out = Vec::new();
        let (steady_ms, unix_ms) = (clock::steady_ms(), clock::now_ms());
        let result = f(machine, &mut Cx { steady_ms, unix_ms, timing, hosts, rng, out: &mut out });
        hosts.show_names(machine.options().announce_hostnames);
        (result, self.perform(core, out))
    }

    /// Stores the IP addresses of a host name. Returns the one to connect to.
    fn resolved(&self, name: &str, ips: Vec<IpAddr>) -> Option<IpAddr> {
        let mut core = self.core.lock();
        let old = core.hosts.ip(name);
        core.hosts.resolved(name, ips);
        let ip = core.hosts.ip(name);
        drop(core);
        self.lookup_ended.notify_all();
        if old.is_none() && ip.is_some() {
            self.call(|machine, cx| machine.step(cx, SentinelInput::NameResolved));
        }
        ip
    }

    /// If `address` has an unresolved host name, starts a lookup and waits up to `LOOKUP_WAIT` for the result.
    pub fn await_lookup(&self, address: &Address) {
        let mut core = self.core.lock();
        let is_allowed = core.machine.options().resolve_hostnames && address.is_well_formed();
        if is_allowed && core.hosts.ip(&address.host).is_none() {
            self.inbox.send(InboxMessage::Action(SentinelAction::Resolve { name: address.host.clone() }));
            let is_unknown = |core: &mut SentinelState| core.hosts.ip(&address.host).is_none();
            self.lookup_ended.wait_while_for(&mut core, is_unknown, LOOKUP_WAIT);
        }
    }

    /// Returns whether a host can be monitored: it is an IP address or a resolvable name. Blocks during the lookup.
    pub fn accepts_host(&self, address: &Address) -> bool {
        let is_allowed = self.core.lock().machine.options().resolve_hostnames && address.is_well_formed();
        let resolves =
            || lookups::resolve(&address.host).is_ok_and(|ips| self.resolved(&address.host, ips).is_some());
        !address.has_name() || is_allowed && resolves()
    }

    pub fn was_in_doubt(&self) -> bool {
        self.was_in_doubt.load(Relaxed)
    }

    /// Waits briefly after the start, until a peer has reported the current masters.
    pub fn catch_up(&self) {
        while self.call(|machine, cx| machine.is_catching_up(cx)) {
            std::thread::sleep(CATCH_UP_POLL);
        }
    }

    /// Gives SENTINEL DEBUG access to the timing parameters.
    pub fn timing<R>(&self, f: impl FnOnce(&mut TimingConfig) -> R) -> R {
        f(&mut self.core.lock().timing)
    }

    /// Performs `actions`, except for socket actions, which it returns.
    fn perform(&self, core: &mut SentinelState, actions: Vec<SentinelAction>) -> Vec<SentinelAction> {
        if actions.contains(&SentinelAction::SaveConfig) {
            self.save(core);
        }
        let mut for_sockets = Vec::new();
        for action in actions {
            match action {
                SentinelAction::SaveConfig => {}
                SentinelAction::Connect { .. }
                | SentinelAction::Send { .. }
                | SentinelAction::Close { .. }
                | SentinelAction::Resolve { .. } => for_sockets.push(action),
                SentinelAction::Emit { level, channel, text } => self.emit(level, channel, &text),
                SentinelAction::Log { level, text } => log_line(level, &text),
                SentinelAction::RunScript { path, args } => {
                    core.scripts.queue.push(clock::steady_ms(), path, args)
                }
                SentinelAction::Crash => std::process::exit(99),
            }
        }
        for_sockets
    }

    /// Logs an event and publishes it.
    fn emit(&self, level: LogLevel, channel: &str, text: &str) {
        log_line(level, &format!("{channel} {text}"));
        if level != LogLevel::Debug {
            self.data.publish(false, channel.as_bytes(), &bytes_of(text));
        }
    }

    /// Retries a failed save once the retry delay has passed.
    fn retry_save(&self) {
        let mut core = self.core.lock();
        if core.is_unsaved && clock::steady_ms() - core.saved_ms >= SAVE_AGAIN_MS {
            self.save(&mut core);
        }
    }

    fn save(&self, core: &mut SentinelState) {
        core.saved_ms = clock::steady_ms();
        let result = self.write_file(&core.machine);
        let was_unsaved = std::mem::replace(&mut core.is_unsaved, result.is_err());
        match result {
            Ok(()) => log::notice("Sentinel new configuration saved on disk"),
            Err(error) if !was_unsaved => log::warning(&format!(
                "WARNING: Sentinel was not able to save the new configuration on disk!!!: {}",
                strerror(&error)
            )),
            Err(_) => {}
        }
    }

    fn write_file(&self, machine: &SentinelMachine) -> io::Result<()> {
        let (membership, server) = match &self.file {
            StateFile::Conf(path) => return self.write_conf(path, machine),
            StateFile::Voter(membership, server) => (membership, server),
        };
        let Some(state) = machine.voter_state() else { return Ok(()) };
        server.as_ref().and_then(Replication::watched).inspect(|watched| watched.join(&membership.group));
        let path = self.config.settings().dir.join(membership.file_name());
        replace_file(&path, membership.file_text(&state).as_bytes())
    }

    /// Writes the Sentinel state and the server's settings to sentinel.conf.
    fn write_conf(&self, path: &Path, machine: &SentinelMachine) -> io::Result<()> {
        self.acl.rewrite_conf(&self.config, |values, users| {
            let with_settings = rewritten_file(path, values, users)?;
            let text = machine.conf().rewrite(&with_settings);
            match replace_file(path, &bytes_of(&text)) {
                // Fall back to overwriting in place: a bind-mounted file, common in containers, cannot be replaced by a
                // rename.
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    overwrite(path, &bytes_of(&text))
                }
                result => result,
            }
        })
    }
}

fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    // Only the owner can change the permissions, and the Sentinel must save its state in any case.
    let _ = file.set_permissions(config::permissions_for(path, bytes));
    file.write_all(bytes)?;
    file.sync_all()
}

/// Logs `text` as a single line, even if a master's name contains line breaks.
fn log_line(level: LogLevel, text: &str) {
    let level = match level {
        LogLevel::Debug => log::Level::Debug,
        LogLevel::Verbose => log::Level::Verbose,
        LogLevel::Notice => log::Level::Notice,
        LogLevel::Warning => log::Level::Warning,
    };
    log::line(level, &text.replace(['\r', '\n'], " "));
}
