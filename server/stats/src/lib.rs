//! Server statistics for INFO, SLOWLOG, LATENCY, HOTKEYS and CLUSTER SLOT-STATS.
//!
//! Start with [`Stats`]. Each thread calls [`Stats::thread`] to get its own [`ThreadStats`], so that updating a
//! [`Counter`] never contends for a cache line. Readers add up the counters of all threads with [`Stats::sum`]. Rare
//! events use shared counters in [`Stats`] itself.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod commandlog;
mod expiry;
mod histogram;
mod history;
pub mod latency;
mod slots;
mod top_keys;
pub mod hotkeys;
mod transfer;

pub use commandlog::{CommandLogKind, CommandLogTotals};
pub use expiry::ExpirySample;
pub use histogram::MergedHistogram;
pub use history::{HISTORY_PERIOD_MS, LoadSample, READINGS_MAX, TrafficCounters};
pub use slots::SlotCounters;

use command_table::{Command, table};
use histogram::Histogram;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A counter that only one thread changes.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Counter {
    #[inline]
    pub fn add(&self, n: u64) {
        // There is only one writer, so an atomic read-modify-write is unnecessary.
        self.0.store(self.0.load(Ordering::Relaxed) + n, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// Sets the counter to `n` if that is greater.
    #[inline]
    pub fn raise(&self, n: u64) {
        if n > self.get() {
            self.set(n);
        }
    }

    fn reset_all(counters: &[&Counter]) {
        counters.iter().for_each(|counter| counter.set(0));
    }
}

/// The statistics of one command on one thread.
#[derive(Default)]
pub struct CommandStats {
    pub calls: Counter,
    pub nanos: Counter,
    pub rejected: Counter,
    pub failed: Counter,
    /// The latency histogram, allocated on first use.
    times: OnceLock<Histogram>,
}

impl CommandStats {
    /// Whether anything has been counted since the last reset.
    #[inline]
    fn is_used(&self) -> bool {
        self.calls.get() | self.nanos.get() | self.rejected.get() | self.failed.get() != 0
    }
}

/// Statistics on a thread's cycles. A cycle is one batch of commands, or one iteration of the `cron` thread.
#[derive(Default)]
pub struct EventLoopStats {
    pub count: Counter,
    pub nanos: Counter,
    /// The number of cycles that ran a command.
    pub with_commands: Counter,
    /// The maximum number of commands in a cycle.
    pub commands_max: Counter,
    /// The duration of the longest cycle.
    pub nanos_max: Counter,
    commands_before: Counter,
}

impl EventLoopStats {
    /// Records the end of a cycle.
    #[inline]
    pub fn end(&self, stats: &ThreadStats, took: Duration) {
        let nanos = took.as_nanos() as u64;
        let commands = stats.processed.get();
        self.count.add(1);
        self.nanos.add(nanos);
        self.with_commands.add(u64::from(commands > self.commands_before.get()));
        self.nanos_max.raise(nanos);
        self.commands_max.raise(commands.saturating_sub(self.commands_before.get()));
        self.commands_before.set(commands);
    }
}

/// The counters of one thread. They share no cache line with other data.
#[derive(Default)]
#[repr(align(128))]
pub struct ThreadStats {
    /// The counters of commands, by [`Command::id`](command_table::Command::id).
    pub commands: Box<[CommandStats]>,
    pub processed: Counter,
    /// The number of commands rejected before execution. It is never reset.
    pub refused: Counter,
    pub hits: Counter,
    pub misses: Counter,
    pub net_in_bytes: Counter,
    pub net_out_bytes: Counter,
    pub repl_in_bytes: Counter,
    pub repl_out_bytes: Counter,
    pub connections: Counter,
    pub error_replies: Counter,
    /// The keys that expired when a command accessed them.
    pub expired_lazily: Counter,
    pub reads: Counter,
    pub writes: Counter,
    /// The part of `reads` that happened while several IO threads were in use.
    pub threaded_reads: Counter,
    /// The part of `writes` that happened while several IO threads were in use.
    pub threaded_writes: Counter,
    /// The number of times that a client's input was processed.
    pub pipelines: Counter,
    /// The requests that this input contained.
    pub pipelined_requests: Counter,
    /// The number of times that the keys of upcoming commands were prefetched.
    pub prefetch_batches: Counter,
    pub prefetched_keys: Counter,
    /// The number of connections that this IO thread serves. It is never reset.
    pub clients: Counter,
    /// Those of them that were used in the second before the thread's last check. It is never reset.
    pub active_clients: Counter,
    /// The number of changes to the dataset. CONFIG RESETSTAT does not reset it, because save points need it.
    pub changes: Counter,
    pub output_limit_disconnections: Counter,
    pub query_limit_disconnections: Counter,
    pub cycles: EventLoopStats,
    /// The total running time of commands.
    pub command_nanos: Counter,
    /// The running time of the `cron` thread.
    pub cron_nanos: Counter,
    /// The time spent writing the AOF.
    pub aof_nanos: Counter,
    /// The time that an IO thread has spent working rather than polling, with `io-threads auto`. It is never reset.
    pub busy_nanos: Counter,
    /// The number of commands that needed exclusive access, or would have needed it with multiple IO threads. It is
    /// never reset.
    pub exclusive_needs: Counter,
    /// The time that commands have spent waiting for or holding exclusive access. It is never reset.
    pub exclusive_nanos: Counter,
    slots: OnceLock<Box<slots::CountersBySlot>>,
    /// Whether `latency-tracking` is on.
    tracks_times: AtomicBool,
}

impl ThreadStats {
    /// Creates counters that are not registered with [`Stats`], and so are excluded from its totals.
    pub fn unlisted() -> ThreadStats {
        let commands = (0..table().id_count()).map(|_| CommandStats::default()).collect();
        ThreadStats { commands, ..ThreadStats::default() }
    }

    fn reset(&self) {
        for command in self.commands.iter().filter(|command| command.is_used()) {
            Counter::reset_all(&[&command.calls, &command.nanos, &command.rejected, &command.failed]);
            if let Some(times) = command.times.get() {
                times.reset();
            }
        }
        Counter::reset_all(&[
            &self.processed,
            &self.hits,
            &self.misses,
            &self.error_replies,
            &self.expired_lazily,
        ]);
        Counter::reset_all(&[&self.threaded_reads, &self.threaded_writes]);
        Counter::reset_all(&[&self.pipelines, &self.pipelined_requests]);
        Counter::reset_all(&[&self.prefetch_batches, &self.prefetched_keys]);
        Counter::reset_all(&[&self.connections, &self.reads, &self.writes]);
        Counter::reset_all(&[&self.net_in_bytes, &self.net_out_bytes]);
        Counter::reset_all(&[&self.repl_in_bytes, &self.repl_out_bytes]);
        Counter::reset_all(&[&self.output_limit_disconnections, &self.query_limit_disconnections]);
        Counter::reset_all(&[&self.command_nanos, &self.cron_nanos, &self.aof_nanos]);
        let EventLoopStats { count, nanos, with_commands, commands_max, nanos_max, commands_before } =
            &self.cycles;
        Counter::reset_all(&[count, nanos, with_commands, commands_max, nanos_max, commands_before]);
    }

    /// Records the total time of `calls` consecutive calls of a command.
    #[inline]
    pub fn ran(&self, command: usize, nanos: u64, calls: u32) {
        let stats = &self.commands[command];
        stats.nanos.add(nanos);
        self.command_nanos.add(nanos);
        if self.tracks_times.load(Ordering::Relaxed) {
            stats.times.get_or_init(Histogram::default).add(nanos / u64::from(calls), u64::from(calls));
        }
    }
}

/// The counters of all threads, and shared counters for rare events.
#[derive(Default)]
pub struct Stats {
    threads: Mutex<Vec<Arc<ThreadStats>>>,
    /// Those of `threads` that belong to IO threads, in the order of their indexes.
    io_threads: Mutex<Vec<Arc<ThreadStats>>>,
    tracks_times: AtomicBool,
    pub connected: AtomicI64,
    /// Counts monitoring connections through its reference count: each connection from `balas top`, a dashboard or a
    /// Sentinel holds a clone.
    pub monitoring_clients: Arc<()>,
    pub rejected_connections: AtomicU64,
    pub blocked: AtomicI64,
    /// The number of clients in WAIT or WAITAOF with a timeout.
    pub timed_waits: AtomicUsize,
    pub sync_full: AtomicU64,
    pub sync_partial_ok: AtomicU64,
    pub sync_partial_err: AtomicU64,
    /// The number of errors in commands from the master.
    pub unexpected_errors: AtomicU64,
    /// The number of RESTORE payloads validated.
    pub checked_payloads: AtomicU64,
    /// The number of snapshots started.
    pub snapshots: AtomicU64,
    /// How long commands were paused to start the last snapshot.
    pub snapshot_pause_micros: AtomicU64,
    /// The number of consecutive failed AOF rewrites.
    pub failed_rewrites: AtomicU64,
    /// The number of client certificates that named no enabled user, with `tls-auth-clients-user`.
    pub unknown_certificates: AtomicU64,
    pub expiry: expiry::ExpiryStats,
    pub transfer: transfer::TransferProgress,
    /// The highest memory usage in bytes, and its Unix time in milliseconds.
    peak_memory: Mutex<(u64, i64)>,
    /// The memory in use right after startup.
    pub startup_memory_bytes: AtomicU64,
    pub latency: latency::LatencyMonitor,
    pub commandlog: commandlog::CommandLog,
    pub hotkeys: hotkeys::HotKeysTracker,
    pub history: history::LoadHistory,
    errors: Mutex<std::collections::BTreeMap<Vec<u8>, u64>>,
    rates: Mutex<InstantaneousRates>,
}

const RATES: usize = 7;

/// The values of `instantaneous_*` in INFO: per second, averaged over the last 16 samples.
#[derive(Default)]
struct InstantaneousRates {
    last_ms: i64,
    last: [u64; RATES],
    samples: [[u64; 16]; RATES],
    at: usize,
}

/// The maximum number of error codes with a separate counter.
const ERROR_CODES_MAX: usize = 128;
/// The server's own error codes, which get a counter even if scripts have exhausted `ERROR_CODES_MAX`.
const OWN_ERROR_CODES: &str = "ERR WRONGTYPE MOVED ASK TRYAGAIN CROSSSLOT CLUSTERDOWN REDIRECT READONLY MASTERDOWN \
    NOREPLICAS LOADING BUSY MISCONF OOM NOAUTH NOPERM WRONGPASS NOSCRIPT NOGROUP BUSYGROUP BUSYKEY EXECABORT";

impl Stats {
    /// Creates and registers the counters for a thread.
    pub fn thread(&self) -> Arc<ThreadStats> {
        let stats = Arc::new(ThreadStats::unlisted());
        stats.tracks_times.store(self.tracks_times.load(Ordering::Relaxed), Ordering::Relaxed);
        self.threads.lock().push(stats.clone());
        stats
    }

    /// Records that `stats` belongs to the IO thread with the next index.
    pub fn add_io_thread(&self, stats: Arc<ThreadStats>) {
        self.io_threads.lock().push(stats);
    }

    /// Returns the counters of all IO threads that have been started, by index.
    pub fn io_threads(&self) -> Vec<Arc<ThreadStats>> {
        self.io_threads.lock().clone()
    }

    /// Records the current memory usage. Returns the highest usage so far, and its Unix time in milliseconds.
    pub fn note_memory(&self, used_bytes: u64) -> (u64, i64) {
        let mut peak = self.peak_memory.lock();
        if used_bytes > peak.0 {
            *peak = (used_bytes, os::clock::now_ms());
        }
        *peak
    }

    /// Returns the sum of a counter over all threads.
    pub fn sum(&self, counter: impl Fn(&ThreadStats) -> &Counter) -> u64 {
        self.threads.lock().iter().map(|thread| counter(thread).get()).sum()
    }

    /// Returns the commands for which anything has been counted since the last reset, in the order of the table.
    pub fn used_commands(&self) -> impl Iterator<Item = &'static Command> + use<> {
        let mut is_used = vec![false; table().id_count()];
        for thread in self.threads.lock().iter() {
            is_used.iter_mut().zip(&thread.commands).for_each(|(is_used, stats)| *is_used |= stats.is_used());
        }
        table().each().filter(move |command| is_used[command.id])
    }

    /// Returns a command's totals as `[calls, nanoseconds, rejected calls, failed calls]`.
    pub fn command(&self, id: usize) -> [u64; 4] {
        self.threads.lock().iter().fold([0; 4], |sums, thread| {
            let CommandStats { calls, nanos, rejected, failed, .. } = &thread.commands[id];
            [sums[0] + calls.get(), sums[1] + nanos.get(), sums[2] + rejected.get(), sums[3] + failed.get()]
        })
    }

    /// Turns `latency-tracking` on or off. Existing histograms are kept.
    pub fn track_times(&self, on: bool) {
        self.tracks_times.store(on, Ordering::Relaxed);
        self.threads.lock().iter().for_each(|thread| thread.tracks_times.store(on, Ordering::Relaxed));
    }

    /// Returns a command's latency distribution, or `None` if no latencies have been recorded.
    pub fn times(&self, id: usize) -> Option<MergedHistogram> {
        let threads = self.threads.lock();
        let mut counted = threads.iter().filter_map(|thread| thread.commands[id].times.get()).peekable();
        counted.peek()?;
        Some(MergedHistogram::of(counted)).filter(|times| times.total() > 0)
    }

    /// Returns the maximum of a counter over all threads.
    pub fn max(&self, counter: impl Fn(&ThreadStats) -> &Counter) -> u64 {
        self.threads.lock().iter().map(|thread| counter(thread).get()).max().unwrap_or(0)
    }

    /// Records the start of a snapshot. `pause` is how long commands were paused for it.
    pub fn count_snapshot(&self, pause: Duration) {
        self.snapshots.fetch_add(1, Ordering::Relaxed);
        self.snapshot_pause_micros.store(pause.as_nanos().div_ceil(1000) as u64, Ordering::Relaxed);
    }

    /// Records the end of an AOF rewrite.
    pub fn count_rewrite(&self, has_failed: bool) {
        let failures = if has_failed { self.failed_rewrites.load(Ordering::Relaxed) + 1 } else { 0 };
        self.failed_rewrites.store(failures, Ordering::Relaxed);
    }

    pub fn count_error(&self, code: &[u8]) {
        let mut errors = self.errors.lock();
        if let Some(count) = errors.get_mut(code) {
            *count += 1;
        } else if errors.len() < ERROR_CODES_MAX
            || OWN_ERROR_CODES.split(' ').any(|own| own.as_bytes() == code)
        {
            errors.insert(code.to_vec(), 1);
        } else {
            *errors.entry(b"ERRORSTATS_OVERFLOW".to_vec()).or_default() += 1;
        }
    }

    /// Returns the number of errors by code.
    pub fn errors(&self) -> Vec<(Vec<u8>, u64)> {
        self.errors.lock().iter().map(|(code, count)| (code.clone(), *count)).collect()
    }

    /// Takes a sample for the rates. Must be called about ten times per second.
    pub fn sample(&self, now_ms: i64) {
        let now = [
            self.sum(|t| &t.processed),
            self.sum(|t| &t.net_in_bytes),
            self.sum(|t| &t.net_out_bytes),
            self.sum(|t| &t.repl_in_bytes),
            self.sum(|t| &t.repl_out_bytes),
            self.sum(|t| &t.cycles.count),
            self.sum(|t| &t.cycles.nanos),
        ];
        let mut rates = self.rates.lock();
        let elapsed_ms = (now_ms - rates.last_ms).max(1) as u64;
        let at = rates.at;
        for (i, n) in now.into_iter().enumerate() {
            rates.samples[i][at] = n.saturating_sub(rates.last[i]) * 1000 / elapsed_ms;
        }
        rates.last = now;
        rates.last_ms = now_ms;
        rates.at = (at + 1) % 16;
    }

    /// Returns the rates per second: commands, bytes received and sent, bytes received and sent for
    /// replication, cycles, and their duration in nanoseconds.
    pub fn rates(&self) -> [u64; RATES] {
        self.rates.lock().samples.map(|samples| samples.iter().sum::<u64>() / 16)
    }

    /// Resets the counters, for CONFIG RESETSTAT.
    pub fn reset(&self) {
        self.threads.lock().iter().for_each(|thread| thread.reset());
        self.reset_slots(|_| true);
        self.errors.lock().clear();
        for counter in [
            &self.rejected_connections,
            &self.sync_full,
            &self.sync_partial_ok,
            &self.sync_partial_err,
            &self.unexpected_errors,
            &self.checked_payloads,
            &self.snapshots,
            &self.snapshot_pause_micros,
            &self.failed_rewrites,
            &self.unknown_certificates,
        ] {
            counter.store(0, Ordering::Relaxed);
        }
        self.expiry.reset();
        self.commandlog.reset_totals();
        *self.peak_memory.lock() = (os::memory::used_bytes(), os::clock::now_ms());
        *self.rates.lock() = InstantaneousRates::default();
    }
}
