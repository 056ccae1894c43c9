//! Measures memory usage by key on a background thread. The dashboard polls for progress and the result.

use client::Auth;
use os::{clock, memory};
use parking_lot::Mutex;
use serde::Serialize;
use std::sync::{Arc, Weak};
use survey::Overview;
use survey::usage::{self, Options, Report};

/// The state of a measurement.
///
/// ```text
///  Idle ──▶ Running ──▶ Done, Failed
/// ```
#[derive(Default, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(super) enum State {
    #[default]
    Idle,
    /// `progress` goes from 0 to 1.
    Running {
        progress: f64,
    },
    Done {
        unix_ms: i64,
        report: Box<Report>,
    },
    Failed {
        reason: String,
    },
}

/// A login's most recent measurement. Dropping this cancels it.
#[derive(Default)]
pub(super) struct Measurement {
    pub state: Arc<Mutex<State>>,
    /// Counts the running threads, each of which holds a clone.
    threads: Arc<()>,
}

impl Measurement {
    /// Starts a measurement, unless one is already running.
    pub(super) fn start(&mut self, overview: Arc<Overview>, auth: Auth, is_full: bool) {
        let mut state = self.state.lock();
        if matches!(*state, State::Running { .. }) {
            return;
        }
        // Limit the number of threads: those of canceled measurements may still be waiting for a slow node.
        if Arc::strong_count(&self.threads) > 2 {
            *state = State::Failed { reason: "earlier measurements are still waiting for a node".into() };
            return;
        }
        let shared = Arc::downgrade(&self.state);
        let thread = self.threads.clone();
        let spawned = std::thread::Builder::new().name("http-memory".into()).spawn(move || {
            let _thread = thread;
            // Charge these allocations to the account for search queries, which does not count toward `maxmemory`, so
            // that measuring does not cause evictions.
            let outcome = memory::as_search(|| measure(&overview, &auth, is_full, &shared));
            let _ = publish(&shared, outcome);
        });
        *state = match spawned {
            Ok(_) => State::Running { progress: 0.0 },
            Err(error) => State::Failed { reason: error.to_string() },
        };
    }

    pub(super) fn stop(&mut self) {
        self.state = Arc::default();
    }
}

fn measure(overview: &Overview, auth: &Auth, is_full: bool, shared: &Weak<Mutex<State>>) -> State {
    let options = if is_full { Options { samples: None, ..Options::default() } } else { Options::default() };
    let all_keys = overview.totals.keys.max(1) as f64;
    let mut progress =
        |keys: u64| publish(shared, State::Running { progress: (keys as f64 / all_keys).min(1.0) });
    match usage::measure(overview, auth, &options, &mut progress) {
        Ok(report) => State::Done { unix_ms: clock::now_ms(), report: Box::new(report) },
        Err(error) => State::Failed { reason: error.to_string() },
    }
}

/// Updates the shared state. Fails if the measurement has been canceled.
fn publish(shared: &Weak<Mutex<State>>, state: State) -> Result<(), survey::Error> {
    let shared = shared.upgrade().ok_or(survey::Error::Interrupted)?;
    *shared.lock() = state;
    Ok(())
}
