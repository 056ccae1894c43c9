//! Measures memory usage by key on a background thread. The dashboard polls for progress and the result.

use client::ConnectConfig;
use os::{clock, memory};
use parking_lot::Mutex;
use protocol::DataType;
use serde::Serialize;
use std::sync::{Arc, Weak};
use survey::DeploymentOverview;
use survey::usage::{self, MemoryReport, SamplingOptions};

/// The state of a measurement.
///
/// ```text
///  Idle ──▶ Running ──▶ Done, Failed
/// ```
#[derive(Default, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(super) enum MeasurementState {
    #[default]
    Idle,
    /// `progress` goes from 0 to 1.
    Running {
        progress: f64,
    },
    Done {
        unix_ms: i64,
        report: Box<MemoryReport>,
        /// Each type's reply to TYPE, with its name for people.
        type_titles: Vec<[&'static str; 2]>,
    },
    Failed {
        reason: String,
    },
}

/// A login's most recent measurement. Dropping this cancels it.
#[derive(Default)]
pub(super) struct MemoryMeasurement {
    pub state: Arc<Mutex<MeasurementState>>,
    /// Counts the running threads, each of which holds a clone.
    threads: Arc<()>,
}

impl MemoryMeasurement {
    /// Starts a measurement, unless one is already running.
    pub(super) fn start(&mut self, overview: Arc<DeploymentOverview>, auth: ConnectConfig, is_full: bool) {
        let mut state = self.state.lock();
        if matches!(*state, MeasurementState::Running { .. }) {
            return;
        }
        // Limit the number of threads: those of canceled measurements may still be waiting for a slow node.
        if Arc::strong_count(&self.threads) > 2 {
            *state = MeasurementState::Failed {
                reason: "earlier measurements are still waiting for a node".into(),
            };
            return;
        }
        let shared = Arc::downgrade(&self.state);
        let thread = self.threads.clone();
        let spawned = std::thread::Builder::new().name("http-memory".into()).spawn(move || {
            let _thread = thread;
            memory::serve_http();
            let outcome = measure(&overview, &auth, is_full, &shared);
            let _ = publish(&shared, outcome);
        });
        *state = match spawned {
            Ok(_) => MeasurementState::Running { progress: 0.0 },
            Err(error) => MeasurementState::Failed { reason: error.to_string() },
        };
    }

    pub(super) fn stop(&mut self) {
        self.state = Arc::default();
    }
}

fn measure(
    overview: &DeploymentOverview,
    auth: &ConnectConfig,
    is_full: bool,
    shared: &Weak<Mutex<MeasurementState>>,
) -> MeasurementState {
    let options = if is_full {
        SamplingOptions { samples: None, ..SamplingOptions::default() }
    } else {
        SamplingOptions::default()
    };
    let all_keys = overview.totals.keys.max(1) as f64;
    let mut progress = |keys: u64| {
        publish(shared, MeasurementState::Running { progress: (keys as f64 / all_keys).min(1.0) })
    };
    match usage::measure(overview, auth, &options, &mut progress) {
        Ok(report) => MeasurementState::Done {
            unix_ms: clock::now_ms(),
            report: Box::new(report),
            type_titles: DataType::ALL.iter().map(|of| [of.info().name, of.info().title]).collect(),
        },
        Err(error) => MeasurementState::Failed { reason: error.to_string() },
    }
}

/// Updates the shared state. Fails if the measurement has been canceled.
fn publish(shared: &Weak<Mutex<MeasurementState>>, state: MeasurementState) -> Result<(), common::Error> {
    let shared = shared.upgrade().ok_or(common::Error::Interrupted)?;
    *shared.lock() = state;
    Ok(())
}
