//! Resolves host names. Each lookup has its own thread, because the system resolver can block for many seconds.

use super::Sentinel;
use super::links::InboxMessage;
use os::{clock, log};
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;

/// The maximum number of concurrent lookups.
const RUNNING_MAX: usize = 32;
/// The minimum delay between lookups of the same name.
const PAUSE_MS: i64 = 1000;
/// The interval at which all instance names are resolved again, even if their connections are healthy.
const REFRESH_MS: i64 = 5000;
/// How long a name stays cached after its last lookup if no instance uses it.
const UNUSED_MS: i64 = 60_000;

#[derive(Default)]
pub(super) struct HostResolver {
    running: HashSet<String>,
    /// When the last lookup of each name ended.
    ended_ms: HashMap<String, i64>,
    refreshed_ms: i64,
}

impl HostResolver {
    /// Starts resolving `name`, unless it is already being resolved, was looked up within `PAUSE_MS`, or too many
    /// lookups are running. Returns whether a lookup of `name` is in progress. The result arrives as
    /// [`InboxMessage::Resolved`].
    pub(super) fn start(&mut self, sentinel: &Arc<Sentinel>, name: &str) -> bool {
        let is_fresh = self.ended_ms.get(name).is_some_and(|at_ms| clock::steady_ms() - at_ms < PAUSE_MS);
        if is_fresh || self.running.len() == RUNNING_MAX || self.running.contains(name) {
            return self.running.contains(name);
        }
        let sentinel = sentinel.clone();
        let owned = name.to_owned();
        let look_up = move || {
            let ips = resolve(&owned).unwrap_or_else(|error| {
                log::verbose(&format!("Failed to resolve hostname '{owned}': {error}"));
                Vec::new()
            });
            sentinel.inbox.send(InboxMessage::Resolved { name: owned, ips });
        };
        let is_started = std::thread::Builder::new().name("lookup".to_owned()).spawn(look_up).is_ok();
        is_started && self.running.insert(name.to_owned())
    }

    pub(super) fn ended(&mut self, name: &str) {
        self.running.remove(name);
        self.ended_ms.insert(name.to_owned(), clock::steady_ms());
    }

    /// Every `REFRESH_MS`, resolves all instance names again and drops unused names.
    pub(crate) fn refresh_if_due(&mut self, sentinel: &Arc<Sentinel>) {
        let now_ms = clock::steady_ms();
        if now_ms - self.refreshed_ms < REFRESH_MS {
            return;
        }
        self.refreshed_ms = now_ms;
        self.ended_ms.retain(|_, at_ms| now_ms - *at_ms < UNUSED_MS);
        let mut core = sentinel.core.lock();
        let used: HashSet<String> = core.machine.names().map(str::to_owned).collect();
        core.hosts.retain(|name| used.contains(name) || self.ended_ms.contains_key(name));
        drop(core);
        // The number of concurrent lookups is limited, so refresh the oldest results first.
        let mut names = Vec::from_iter(used);
        names.sort_by_key(|name| self.ended_ms.get(name).copied());
        for name in &names {
            self.start(sentinel, name);
        }
    }
}

/// Returns the IP addresses of a host. IPv4 addresses come first, because servers listen on IPv4 by default.
pub(super) fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    let mut ips: Vec<IpAddr> = (host, 0).to_socket_addrs()?.map(|address| address.ip()).collect();
    ips.sort_by_key(IpAddr::is_ipv6);
    Ok(ips)
}
