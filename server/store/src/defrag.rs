//! The running defragmentation *pass* (one traversal of all keys), and its metrics for INFO.
//!
//! The `memory` thread defragments in the background, but eviction can fragment memory faster. So while a pass is
//! *urgent* (running at full speed because memory is short), each evicted key adds to a *debt*: a number of allocations
//! that the pass must visit. Commands run defragmentation steps themselves when the debt grows large.

use crate::memory_policy::{DefragAssist, DefragPace, URGENT_PERCENT};
use config::Settings;
use crossbeam_utils::CachePadded;
use keyspace::Keyspace;
use keyspace::defrag::{DefragCounts, DefragPass, DefragPassStatus, SparsePagePredicate};
use os::{clock, memory};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The debt above which commands run defragmentation steps themselves.
const MAX_DEBT: usize = 8192;
/// The cap on `active-defrag-max-scan-fields`, because a step blocks commands on the same core or slot.
const MAX_STEP_BLOCKS: usize = 32;

#[derive(Default)]
pub struct ActiveDefragState {
    /// Locked during a step. A thread holding this lock may block only on `history`.
    pass: Mutex<Option<DefragPass>>,
    /// The percentage of a core that the running pass may use, or 0 if no pass is running. Cache-padded because every
    /// command reads it.
    cpu_percent: CachePadded<AtomicU32>,
    help: Mutex<DefragAssist>,
    debt: AtomicUsize,
    /// The number of evicted keys when the debt was last raised.
    evicted_keys: AtomicU64,
    history: Mutex<DefragPassStats>,
}

#[derive(Default)]
struct DefragPassStats {
    tally: DefragCounts,
    running_since: Option<Instant>,
    earlier_passes: Duration,
}

/// Defragmentation metrics for INFO.
#[derive(Clone, Copy, Default, Debug)]
pub struct DefragMetrics {
    /// The percentage of a core that the running pass may use, or 0 if no pass is running.
    pub cpu_percent: u32,
    pub tally: DefragCounts,
    /// The duration of the running pass.
    pub current: Duration,
    /// The duration of all passes.
    pub total: Duration,
}

impl ActiveDefragState {
    /// Begins a pass, or changes the pace of the running one. `evicted_keys` is the total that INFO reports.
    pub fn run(&self, DefragPace { cpu_percent, help }: DefragPace, evicted_keys: u64) {
        *self.help.lock() = help;
        if self.cpu_percent() == 0 {
            *self.pass.lock() = Some(DefragPass::default());
            self.history.lock().running_since = Some(clock::monotonic());
        }
        if self.cpu_percent() != cpu_percent {
            self.debt.store(0, Relaxed);
            self.evicted_keys.store(evicted_keys, Relaxed);
            self.cpu_percent.store(cpu_percent, Relaxed);
        }
    }

    pub fn end(&self) {
        *self.pass.lock() = None;
        let history = &mut *self.history.lock();
        history.earlier_passes +=
            history.running_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        self.cpu_percent.store(0, Relaxed);
    }

    /// Returns the percentage of a core that the running pass may use, or 0 if no pass is running.
    #[inline]
    pub fn cpu_percent(&self) -> u32 {
        self.cpu_percent.load(Relaxed)
    }

    /// Continues the pass for a short time.
    pub fn step(&self, keyspace: &Keyspace, settings: &Settings) -> DefragPassStatus {
        let is_sparse: SparsePagePredicate =
            if settings.defrag_always { |_| true } else { memory::is_in_sparse_page };
        let blocks = settings.defrag_step_blocks.min(MAX_STEP_BLOCKS);
        let mut tally = DefragCounts::default();
        let mut pass = self.pass.lock();
        let Some(running) = &mut *pass else { return DefragPassStatus::Complete };
        let progress = running.step(keyspace, is_sparse, blocks, &mut tally);
        // Unlock fairly, so that a waiting thread gets the lock before this thread's next step.
        parking_lot::MutexGuard::unlock_fair(pass);
        let visits = (tally.hits + tally.misses) as usize;
        let _ = self.debt.try_update(Relaxed, Relaxed, |debt| Some(debt.saturating_sub(visits)));
        self.history.lock().tally += tally;
        progress
    }

    /// Returns the number of keys evicted since any thread last called this. `evicted_keys` is the total that INFO
    /// reports.
    pub(crate) fn newly_evicted(&self, evicted_keys: u64) -> usize {
        evicted_keys.saturating_sub(self.evicted_keys.fetch_max(evicted_keys, Relaxed)) as usize
    }

    /// Increases the debt in proportion to `removed_keys`, and defragments for a limited time if the debt exceeds
    /// `MAX_DEBT`.
    #[inline(never)]
    pub(crate) fn help(&self, removed_keys: usize, keyspace: &Keyspace, settings: &Settings) {
        let help = *self.help.lock();
        let visits = removed_keys * help.visits_per_eviction;
        let at_most = Duration::from_millis(help.at_most_ms);
        if visits == 0 || self.debt.fetch_add(visits, Relaxed) + visits <= MAX_DEBT {
            return;
        }
        clock::note_wait();
        let began = clock::monotonic();
        while self.step(keyspace, settings) == DefragPassStatus::Continues
            && self.debt.load(Relaxed) > MAX_DEBT
            && began.elapsed() < at_most
        {}
    }

    /// Blocks while an urgent pass is running. Used by AOF replay, which would otherwise outpace the pass.
    ///
    /// Requires: no slot is locked.
    #[inline]
    pub fn wait_while_urgent(&self) {
        while self.cpu_percent() == URGENT_PERCENT {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    pub fn metrics(&self) -> DefragMetrics {
        let history = self.history.lock();
        let current = history.running_since.map_or(Duration::ZERO, |since| since.elapsed());
        DefragMetrics {
            cpu_percent: self.cpu_percent(),
            tally: history.tally,
            current,
            total: history.earlier_passes + current,
        }
    }

    /// Resets the counters, for CONFIG RESETSTAT.
    pub fn reset(&self) {
        let mut history = self.history.lock();
        *history = DefragPassStats {
            running_since: history.running_since.map(|_| clock::monotonic()),
            ..DefragPassStats::default()
        };
    }
}
