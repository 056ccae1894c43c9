//! The history of a run, and how the run ends. Each run has a process of its own.

use crate::real;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// The exit codes of a run.
pub(crate) const PASSED: i32 = 0;
const FAILED: i32 = 1;

/// The host of all clients.
pub(crate) const CLIENTS_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 1);

/// What a run prints.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Nothing,
    /// Which rule was broken
    Failure,
    /// Everything that has happened
    History,
}

static RUN: OnceLock<(Instant, Detail)> = OnceLock::new();
/// All that the servers and the clients have printed, with the time and the host.
static HISTORY: Mutex<Vec<(Duration, Ipv4Addr, String)>> = Mutex::new(Vec::new());

/// Locks a mutex. None can be poisoned, because a panic ends the run.
pub(crate) fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts the clock of the run.
pub(crate) fn begin(detail: Detail) {
    assert!(RUN.set((Instant::now(), detail)).is_ok(), "a process has one run");
}

/// The time since the run began. In a simulation, it is virtual.
pub(crate) fn elapsed() -> Duration {
    RUN.get().expect("the run has begun").0.elapsed()
}

/// Adds the output of a host to the history.
pub(crate) fn record(at: Duration, host: Ipv4Addr, text: &str) {
    lock(&HISTORY).push((at, host, text.to_owned()));
}

/// Adds a remark of the clients to the history.
pub(crate) fn note(text: &str) {
    record(elapsed(), CLIENTS_IP, text);
}

/// Returns the first output of a server that contains a text.
pub(crate) fn find_in_logs(text: &str) -> Option<String> {
    let history = lock(&HISTORY);
    let found = history.iter().find(|(_, host, line)| *host != CLIENTS_IP && line.contains(text));
    found.map(|(_, host, line)| format!("{host}: {}", line.trim_end()))
}

/// Ends the run because a rule was broken.
pub(crate) fn violation(text: &str) -> ! {
    finish(Some(text))
}

pub(crate) fn pass() -> ! {
    finish(None)
}

fn finish(violation: Option<&str>) -> ! {
    let detail = RUN.get().map_or(Detail::Failure, |run| run.1);
    let mut out = std::io::stdout().lock();
    // Writing fails if the output is a pipe whose reader has ended.
    if detail == Detail::History {
        for (at, host, text) in lock(&HISTORY).iter() {
            for line in text.lines() {
                let _ = writeln!(out, "{:>11.6} {host:<10} {line}", at.as_secs_f64());
            }
        }
    }
    if let Some(text) = violation.filter(|_| detail != Detail::Nothing) {
        let _ = writeln!(out, "VIOLATION: {text}");
    }
    real::exit_now(if violation.is_some() { FAILED } else { PASSED })
}
