//! Counts the CPU time of indexing for the users whose writes have caused it.

use acl::{Usage, Work};
use os::clock;
use parking_lot::Mutex;
use std::cell::Cell;
use std::sync::Arc;

thread_local! {
    static CHARGED_NANOS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the CPU time of this thread that has been counted for writers.
pub fn nanos_of_writers() -> u64 {
    CHARGED_NANOS.get()
}

/// The user for whom a change counts. Scans and the streams of other nodes have none.
#[derive(Clone, Default)]
pub(crate) struct Payer(Option<Arc<Usage>>);

impl Payer {
    pub(crate) fn set(&mut self, usage: Option<&Arc<Usage>>) {
        if !self.is(usage) {
            self.0 = usage.cloned();
        }
    }

    fn is(&self, usage: Option<&Arc<Usage>>) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == usage.map(Arc::as_ptr)
    }

    fn charge(&self, nanos: u64) {
        if let Some(usage) = &self.0 {
            usage.spend(&Work { nanos, ..Work::default() }, clock::steady_ms);
            CHARGED_NANOS.set(CHARGED_NANOS.get() + nanos);
        }
    }
}

/// Divides work that serves many changes among their payers.
#[derive(Default)]
pub(super) struct Shares(Mutex<Weights>);

#[derive(Default)]
struct Weights {
    all: Vec<(Payer, u64)>,
    /// The work of these payers is done, so the next one replaces them.
    is_settled: bool,
}

impl Shares {
    pub(super) fn add(&self, payer: &Payer, weight: u64) {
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

    /// Runs a step of the work.
    pub(super) fn charge<R>(&self, step: impl FnOnce() -> R) -> R {
        let before = clock::thread_cpu_nanos();
        let result = step();
        let (nanos, weights) = (clock::thread_cpu_nanos() - before, self.0.lock());
        let each = nanos as f64 / weights.all.iter().map(|(_, weight)| weight).sum::<u64>() as f64;
        weights.all.iter().for_each(|(payer, weight)| payer.charge((each * *weight as f64) as u64));
        result
    }
}

/// Measures a series of changes. It reads the clock only when their payer changes, because that takes a system call.
pub(super) struct Stopwatch<'s> {
    /// Each payer gets its time as a weight in these.
    shares: &'s Shares,
    /// The payer, and the CPU time of the thread before its first change.
    running: Option<(Payer, u64)>,
}

impl Stopwatch<'_> {
    pub(super) fn new(shares: &Shares) -> Stopwatch<'_> {
        Stopwatch { shares, running: None }
    }

    pub(super) fn work_for(&mut self, payer: &Payer) {
        if !self.running.as_ref().is_some_and(|(last, _)| last.is(payer.0.as_ref())) {
            self.running = Some((payer.clone(), self.stop()));
        }
    }

    /// Charges the last payer, and returns the CPU time of the thread.
    pub(super) fn stop(&mut self) -> u64 {
        let now = clock::thread_cpu_nanos();
        if let Some((payer, before)) = self.running.take() {
            payer.charge(now - before);
            self.shares.add(&payer, now - before);
        }
        now
    }
}
