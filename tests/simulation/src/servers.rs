//! All servers of a run, and the faults that are the same for groups and clusters.

use crate::hosts::{self, Host};
use crate::kernel::{Filter, ProcessState};
use crate::plan::{Cause, Fault, Lost, Plan, Settings};
use crate::report::{self, lock, note, violation};
use balas_tests::resp::{Client, Value};
use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread::sleep;
use std::time::Duration;

const PORT: u16 = 6379;

const COMMON_SETTINGS: [(&str, &str); 8] = [
    ("bind", "0.0.0.0"),
    ("protected-mode", "no"),
    ("set-proc-title", "no"),
    ("enable-debug-command", "yes"),
    ("save", ""),
    ("repl-diskless-sync-delay", "0"),
    // The histograms of all commands need so much memory that a leak could hide behind them.
    ("latency-tracking", "no"),
    // Closes the connections of which a firewall has reset only one end.
    ("tcp-keepalive", "10"),
];

struct Server {
    host: Host,
    args: Vec<String>,
    /// Held while the server restarts.
    restart: Mutex<()>,
}

pub(crate) struct Servers {
    servers: Vec<Server>,
}

impl Servers {
    /// Creates the hosts and the directories.
    pub(crate) fn new(plan: &Plan, dir: &Path) -> Servers {
        let server = |(node, settings): (usize, &Settings)| {
            let dir = dir.join(node.to_string());
            std::fs::create_dir_all(&dir).expect("a folder for temporary files");
            let mut args = vec!["--dir".to_owned(), dir.display().to_string()];
            for (name, value) in COMMON_SETTINGS.into_iter().chain(settings.clone()) {
                args.extend([format!("--{name}"), value.to_owned()]);
            }
            Server { host: Host::new(hosts::ip(node), dir), args, restart: Mutex::default() }
        };
        Servers { servers: plan.servers.iter().enumerate().map(server).collect() }
    }

    /// Starts all servers, and waits until they reply.
    pub(crate) fn start_all(&self) {
        self.all().for_each(|node| self.start_again(node, &[]));
        self.all().for_each(|node| drop(self.connect_when_ready(node)));
    }

    /// Starts a server or a Sentinel with a configuration file, which it can rewrite.
    pub(crate) fn start_with_file(&self, node: usize, file: &Path, is_sentinel: bool, more_args: &[String]) {
        let first =
            [file.display().to_string()].into_iter().chain(is_sentinel.then(|| "--sentinel".to_owned()));
        self.host(node)
            .start(&Vec::from_iter(first.chain(self.servers[node].args.iter().chain(more_args).cloned())));
    }

    pub(crate) fn dir(&self, node: usize) -> &Path {
        &self.host(node).dir
    }

    /// The numbers of the servers.
    pub(crate) fn all(&self) -> Range<usize> {
        0..self.servers.len()
    }

    pub(crate) fn host(&self, node: usize) -> &Host {
        &self.servers[node].host
    }

    pub(crate) fn address(&self, node: usize) -> SocketAddrV4 {
        SocketAddrV4::new(self.host(node).ip(), PORT)
    }

    /// Sets the address at which a server that has ended starts again.
    pub(crate) fn set_ip(&self, node: usize, ip: Ipv4Addr) {
        self.host(node).set_ip(ip);
    }

    pub(crate) fn connect(&self, node: usize) -> io::Result<Client> {
        Client::connect_to(self.address(node))
    }

    /// Connects as soon as the server has loaded its data, and its disk works.
    pub(crate) fn connect_when_ready(&self, node: usize) -> Client {
        wait_for(&format!("server {node} does not reply to PING"), || {
            self.check_running(node);
            let mut client = self.connect(node)?;
            call(&mut client, &["PING"]).map(|_| client)
        })
    }

    /// Connects, and keeps the server busy. The next command runs in one batch with all that others send meanwhile. The
    /// first reply is that to DEBUG SLEEP.
    pub(crate) fn connect_during_batch(&self, node: usize) -> io::Result<Client> {
        let mut client = self.connect(node)?;
        client.try_send(&["DEBUG", "SLEEP", "0.01"])?;
        sleep(Duration::from_millis(5));
        Ok(client)
    }

    fn check_running(&self, node: usize) {
        let state = self.host(node).state();
        if state != ProcessState::Running {
            violation(&format!("server {node} has ended: {state:?}"));
        }
    }

    /// Runs a command on a new connection.
    pub(crate) fn call(&self, node: usize, words: &[&str]) -> io::Result<Value> {
        let reply = self.connect(node).and_then(|mut client| call(&mut client, words));
        reply.map_err(|error| io::Error::other(format!("server {node}: {words:?}: {error}")))
    }

    /// Runs a command, and adds its reply or error to the history.
    pub(crate) fn tell(&self, node: usize, words: &[&str]) {
        match self.call(node, words) {
            Ok(reply) => note(&format!("server {node}: {words:?}: {reply}")),
            Err(error) => note(&error.to_string()),
        }
    }

    pub(crate) fn info(&self, node: usize, section: &str) -> io::Result<Info> {
        self.call(node, &["INFO", section]).map(Info::from)
    }

    /// Causes a fault, and repairs it.
    pub(crate) fn disturb(&self, fault: &Fault) {
        let time = Duration::from_millis;
        match *fault {
            Fault::Promote { .. }
            | Fault::HandOver { .. }
            | Fault::Follow { .. }
            | Fault::Return { .. }
            | Fault::Operate(_)
            | Fault::Single(_)
            | Fault::MoveSlot { .. } => {}
            Fault::Migrate { key, to } => crate::migration::start(self, key, to),
            Fault::Busy { node, ms } => {
                self.tell(node, &["DEBUG", "SLEEP", &time(ms).as_secs_f64().to_string()])
            }
            Fault::Stop { node, ms } => self.host(node).stop_for(time(ms)),
            Fault::Cut { from, to, both: false, ms } => self.filter(&[(from, to)], Filter::Drop, time(ms)),
            Fault::Cut { from, to, ms, .. } => self.filter(&[(from, to), (to, from)], Filter::Drop, time(ms)),
            Fault::Firewall { node, filter, ms } => {
                let ways: Vec<_> = self.all().filter(|&from| from != node).map(|from| (from, node)).collect();
                self.filter(&ways, filter, time(ms));
            }
            Fault::Restart { node, cause, ms } => self.restart(node, cause, time(ms), Vec::new),
            Fault::Defect { node, defect, ms } => {
                // A server does not start on a defective system.
                let no_restart = lock(&self.servers[node].restart);
                self.connect_when_ready(node);
                self.host(node).add_defect(defect, time(ms));
                drop(no_restart);
                let waiting = self.connect(node);
                sleep(time(ms));
                let reply = waiting.and_then(|mut client| client.try_call(&["PING"]));
                if reply.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                    violation(&format!(
                        "server {node} ignores a client that has connected during {defect:?}"
                    ));
                }
            }
            Fault::Clock { node, ms } => self.host(node).move_clock(ms),
            Fault::Evict { node, all_keys, ms } => self.evict(node, all_keys, time(ms)),
            // Another fault may close the connection.
            Fault::PauseWrites { node, ms } => drop(self.pause_writes(node, time(ms))),
            Fault::Command { node, words } => self.tell(node, words),
        }
    }

    /// Stops the packets from the first server of each pair to the second one.
    pub(crate) fn filter(&self, ways: &[(usize, usize)], filter: Filter, duration: Duration) {
        ways.iter().for_each(|&(from, to)| self.host(to).add_filter(hosts::ip(from), filter));
        sleep(duration);
        ways.iter().for_each(|&(from, to)| self.host(to).remove_filter(hosts::ip(from), filter));
    }

    /// Ends a server and starts it again. `more_args` is called just before the start.
    pub(crate) fn restart(
        &self,
        node: usize,
        cause: Cause,
        downtime: Duration,
        more_args: impl Fn() -> Vec<String>,
    ) {
        let _restart = lock(&self.servers[node].restart);
        self.stop(node, cause);
        sleep(downtime);
        self.start_again(node, &more_args());
    }

    pub(crate) fn stop(&self, node: usize, cause: Cause) {
        self.check_running(node);
        if cause == Cause::Shutdown {
            self.tell(node, &["SHUTDOWN", "SAVE"]);
        }
        note(&format!("server {node} ends: {cause:?}"));
        self.host(node).kill();
        if cause == Cause::PowerFailure {
            self.host(node).lose_unsynced_data();
        }
    }

    pub(crate) fn start_again(&self, node: usize, more_args: &[String]) {
        self.host(node).start(&[&self.servers[node].args, more_args].concat());
    }

    /// Removes files of a server that has ended.
    pub(crate) fn remove_files(&self, node: usize, lost: Lost) {
        let entries = std::fs::read_dir(&self.host(node).dir).expect("the folder of the server");
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| match lost {
            Lost::Nothing => false,
            Lost::Data => {
                !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"nodes."))
            }
            Lost::Everything => true,
        });
        for path in paths {
            let removed =
                if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
            removed.expect("the files can be changed");
        }
    }

    fn evict(&self, node: usize, all_keys: bool, duration: Duration) {
        let Ok(memory) = self.info(node, "memory") else { return };
        let limit = (memory.number("used_memory") - memory.number("mem_not_counted_for_evict")).to_string();
        let policy = if all_keys { "allkeys-lfu" } else { "volatile-lru" };
        self.tell(node, &["CONFIG", "SET", "maxmemory", &limit, "maxmemory-policy", policy]);
        sleep(duration);
        wait_for("maxmemory cannot be removed", || self.call(node, &["CONFIG", "SET", "maxmemory", "0"]));
    }

    /// Pauses writes, and checks that no key expires or is evicted meanwhile.
    fn pause_writes(&self, node: usize, duration: Duration) -> io::Result<()> {
        let mut client = self.connect(node)?;
        // The server counts whole milliseconds.
        let end = report::elapsed() + duration - Duration::from_millis(1);
        call(&mut client, &["CLIENT", "PAUSE", &duration.as_millis().to_string(), "WRITE"])?;
        let mut removed = || {
            let stats = Info::from(call(&mut client, &["INFO", "stats"])?);
            io::Result::Ok((stats.number("expired_keys"), stats.number("evicted_keys")))
        };
        let before = removed()?;
        sleep(duration / 2);
        let after = removed()?;
        if after != before && report::elapsed() < end {
            violation(&format!("server {node} removes keys during CLIENT PAUSE: {before:?}, then {after:?}"));
        }
        Ok(())
    }
}

/// Runs a command. An error reply is returned as an error.
pub(crate) fn call<T: AsRef<[u8]>>(client: &mut Client, words: &[T]) -> io::Result<Value> {
    accepted(client.try_call(words)?)
}

/// Turns an error reply into an error.
pub(crate) fn accepted(reply: Value) -> io::Result<Value> {
    if reply.is_error() { fail(reply) } else { Ok(reply) }
}

/// Turns UNCOMMITTED, and the MISCONF of a write that could not be stored, into an error. As after the loss of a
/// connection, the command may have run.
pub(crate) fn determinate(reply: Value) -> io::Result<Value> {
    if reply.is_error() && reply.to_string().ends_with("may or may not take effect.") {
        fail(reply)
    } else {
        Ok(reply)
    }
}

pub(crate) fn fail<T>(reason: impl Display) -> io::Result<T> {
    Err(io::Error::other(reason.to_string()))
}

/// The reply to INFO or CLUSTER INFO.
pub(crate) struct Info(String);

impl From<Value> for Info {
    fn from(reply: Value) -> Info {
        Info(reply.to_string())
    }
}

impl Info {
    /// The value of a field; empty if it is missing.
    pub(crate) fn text(&self, field: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')).unwrap_or_default()
    }

    pub(crate) fn number(&self, field: &str) -> u64 {
        self.text(field).parse().unwrap_or_else(|_| panic!("{field} is no number in {}", self.0))
    }
}

/// How long the servers may need to settle. It is longer than `repl-timeout`.
const LONGEST_WAIT: Duration = Duration::from_secs(90);

/// Waits until `attempt` succeeds. Its last error is the reason of a violation.
pub(crate) fn wait_for<T, E: Display>(what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    wait_at_most(LONGEST_WAIT, what, attempt)
}

pub(crate) fn wait_at_most<T, E: Display>(
    limit: Duration,
    what: &str,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> T {
    let began = report::elapsed();
    loop {
        let last = match attempt() {
            Ok(found) => return found,
            Err(last) => last,
        };
        let waited = report::elapsed() - began;
        if waited >= limit {
            violation(&format!("{what}: {last}"));
        }
        sleep((waited / 2).clamp(Duration::from_millis(20), Duration::from_secs(2)));
    }
}
