//! Charges indexing CPU time to the users whose writes caused it.

use acl::{UsageDelta, UserUsage};
use os::clock;
use parking_lot::Mutex;
use std::cell::Cell;
use std::sync::Arc;

thread_local! {
    static CHARGED_NANOS: Cell<u64> = const { Cell::new(0) };
}

/// Returns how much of this thread's CPU time has been charged to writers.
pub fn nanos_charged_to_writers() -> u64 {
    CHARGED_NANOS.get()
}

/// The user charged for indexing a change. Empty for scans, replication and migrations.
#[derive(Clone, Default)]
pub(crate) struct ChargedUser(Option<Arc<UserUsage>>);

impl ChargedUser {
    pub(crate) fn set(&mut self, usage: Option<&Arc<UserUsage>>) {
        if !self.is(usage) {
            self.0 = usage.cloned();
        }
    }

    fn is(&self, usage: Option<&Arc<UserUsage>>) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == usage.map(Arc::as_ptr)
    }

    fn charge(&self, nanos: u64) {
        if let Some(usage) = &self.0 {
            usage.spend(&UsageDelta { nanos, ..UsageDelta::default() }, clock::steady_ms);
            CHARGED_NANOS.set(CHARGED_NANOS.get() + nanos);
        }
    }
}

/// Splits the cost of shared work, such as a merge, among the users whose changes caused it.
#[derive(Default)]
pub(super) struct UserCostShares(Mutex<UserWeights>);

#[derive(Default)]
struct UserWeights {
    all: Vec<(ChargedUser, u64)>,
    /// The work caused by these users is finished, so the next `add` starts a new list.
    is_settled: bool,
}

impl UserCostShares {
    pub(super) fn add(&self, payer: &ChargedUser, weight: u64) {
        if weight == 0 {
            return;
        }
        let weights = &mut *self.0.lock();
        if std::mem::take(&mut weights.is_settled) {
            weights.all.clear();
        }
        match weights.all.iter_mut().find(|(known, _)| known.is(payer.0.as_ref())) {
            Some((_, sum)) => *sum += weight,
            None => weights.all.push((payer.clone(), weight)),
        }
    }

    pub(super) fn settle(&self) {
        self.0.lock().is_settled = true;
    }

    /// Runs `step`, and charges its CPU time to the users in proportion to their weights.
    pub(super) fn charge<R>(&self, step: impl FnOnce() -> R) -> R {
        let before = clock::thread_cpu_nanos();
        let result = step();
        let nanos = clock::thread_cpu_nanos() - before;
        let weights = self.0.lock();
        let each = nanos as f64 / weights.all.iter().map(|(_, weight)| weight).sum::<u64>() as f64;
        for (payer, weight) in &weights.all {
            payer.charge((each * *weight as f64) as u64);
        }
        result
    }
}

/// Measures the CPU time of a series of changes. Reading the clock takes a system call, so it is read only when the
/// charged user changes.
pub(super) struct CpuStopwatch<'s> {
    /// Receives each user's measured time as a weight.
    shares: &'s UserCostShares,
    /// The user being charged, and the thread's CPU time when work on that user's changes began.
    running: Option<(ChargedUser, u64)>,
}

impl CpuStopwatch<'_> {
    pub(super) fn new(shares: &UserCostShares) -> CpuStopwatch<'_> {
        CpuStopwatch { shares, running: None }
    }

    pub(super) fn work_for(&mut self, payer: &ChargedUser) {
        if !self.running.as_ref().is_some_and(|(last, _)| last.is(payer.0.as_ref())) {
            self.running = Some((payer.clone(), self.stop()));
        }
    }

    /// Charges the elapsed time to the current user, if any. Returns the thread's total CPU time in nanoseconds.
    pub(super) fn stop(&mut self) -> u64 {
        let now = clock::thread_cpu_nanos();
        if let Some((payer, before)) = self.running.take() {
            payer.charge(now - before);
            self.shares.add(&payer, now - before);
        }
        now
    }
}
