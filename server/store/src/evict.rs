//! Evicts keys before commands run, and computes the LRU/LFU data that lookups store in each key.

use crate::effects::CommandEffects;
use crate::removed::RemovalReason;
use crate::tracking::PendingInvalidations;
use crate::{Dataset, MemoryLimitAction, headroom, import_overshoot_bytes};
use config::Settings;
use crossbeam_utils::CachePadded;
use keyspace::access::{self, LfuConfig};
use keyspace::evict::{EvictionConfig, EvictionVictim, Evictor, NoVictimReason};
use lock_order::LockLevel;
use parking_lot::Mutex;
use stats::latency::LatencyEvent;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use threads::OrderedGuard;
use threads::sync::io_thread_index;

/// Computes a key's *access bits*: its LRU timestamp or LFU counter, depending on `maxmemory-policy`.
#[derive(Clone, Copy, Debug)]
pub struct AccessClock {
    now_ms: i64,
    lru: u32,
    counting: AccessMetric,
}

/// The metric stored in the access bits, as selected by `maxmemory-policy`.
#[derive(Clone, Copy, Debug)]
enum AccessMetric {
    LastUse,
    LastChange,
    Frequency(LfuConfig),
}

impl AccessClock {
    pub fn new(settings: &Settings, now_ms: i64) -> AccessClock {
        let counting = match settings.maxmemory_policy {
            policy if policy.is_lfu() => AccessMetric::Frequency(settings.lfu_config()),
            policy if policy.is_lrm() => AccessMetric::LastChange,
            _ => AccessMetric::LastUse,
        };
        AccessClock { now_ms, lru: access::lru(now_ms), counting }
    }

    /// Returns a key's updated access bits after a read. They stay unchanged if the policy tracks only modifications.
    #[inline]
    pub fn read(&self, before: u32, rng: &mut fastrand::Rng) -> u32 {
        if let AccessMetric::LastChange = self.counting { before } else { self.touched(before, rng) }
    }

    /// Returns a key's updated access bits after an access. `before` is their previous value.
    #[inline]
    pub(crate) fn touched(&self, before: u32, rng: &mut fastrand::Rng) -> u32 {
        match self.counting {
            AccessMetric::LastUse | AccessMetric::LastChange => self.lru,
            AccessMetric::Frequency(eviction_config) => {
                access::lfu_touch(before, self.now_ms, eviction_config, rng)
            }
        }
    }

    /// Returns the initial access bits for a new key.
    #[inline]
    pub(crate) fn created(&self) -> u32 {
        match self.counting {
            AccessMetric::LastUse | AccessMetric::LastChange => self.lru,
            AccessMetric::Frequency(_) => access::lfu_new(self.now_ms),
        }
    }
}

/// The number of IO threads that can evict at the same time.
const EVICTORS: usize = 32;

/// One thread's eviction candidates, scratch buffers and evicted key count.
struct ThreadEvictor {
    state: Mutex<(Evictor, fastrand::Rng, Option<Box<CommandEffects>>)>,
    evicted: AtomicU64,
}

/// The state of eviction.
pub struct EvictionState {
    evictors: Box<[CachePadded<ThreadEvictor>]>,
    /// Whether eviction must continue in the background. See [`EvictionState::is_unfinished`].
    is_unfinished: AtomicBool,
    /// When memory usage went over the limit, in microseconds since the Unix epoch, or 0 while usage is within the
    /// limit.
    exceeded_since: AtomicI64,
    /// The total time spent over the limit in microseconds, excluding the current period.
    exceeded_micros: AtomicU64,
    /// The highest total that was reported. A reader can miss a period while it is being added to `exceeded_micros`.
    reported_micros: AtomicU64,
    pauses: AtomicU64,
}

/// Suspends eviction and OOM errors until dropped. A slot migration holds one while it deletes keys, which frees memory
/// anyway, or imports keys without being allowed to evict. If memory runs out, the import fails instead of client
/// writes.
pub struct EvictionPause<'e>(&'e EvictionState);

impl Drop for EvictionPause<'_> {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Relaxed);
    }
}

impl EvictionState {
    pub fn new(seed: u64) -> EvictionState {
        let mut rng = fastrand::Rng::with_seed(seed);
        let evictor = |_| ThreadEvictor {
            state: Mutex::new((Evictor::default(), rng.fork(), None)),
            evicted: AtomicU64::new(0),
        };
        EvictionState {
            evictors: (0..EVICTORS).map(evictor).map(CachePadded::new).collect(),
            is_unfinished: AtomicBool::new(false),
            exceeded_since: AtomicI64::new(0),
            exceeded_micros: AtomicU64::new(0),
            reported_micros: AtomicU64::new(0),
            pauses: AtomicU64::new(0),
        }
    }

    pub fn eviction_pause(&self) -> EvictionPause<'_> {
        self.pauses.fetch_add(1, Relaxed);
        EvictionPause(self)
    }

    /// Whether eviction must continue in the background, because `maxmemory` was lowered or a command's eviction time
    /// slice ran out. Exceeding the limit only because of a large pending reply does not set this flag, since the reply
    /// will soon be freed.
    pub fn is_unfinished(&self) -> bool {
        self.is_unfinished.load(Relaxed)
    }

    pub fn set_unfinished(&self, is_unfinished: bool) {
        // Avoid a redundant store, which would invalidate the cache line on other cores.
        if self.is_unfinished() != is_unfinished {
            self.is_unfinished.store(is_unfinished, Relaxed);
        }
    }

    fn own_evictor(&self) -> &ThreadEvictor {
        &self.evictors[io_thread_index() % EVICTORS]
    }

    /// Returns the time spent over the memory limit in microseconds, as `(total, current period)`.
    pub fn exceeded_micros(&self) -> (u64, u64) {
        let earlier = self.exceeded_micros.load(Relaxed);
        let since = self.exceeded_since.load(Relaxed);
        let current = if since == 0 { 0 } else { (os::clock::now_micros() - since).max(0) as u64 };
        let total = earlier + current;
        (self.reported_micros.fetch_max(total, Relaxed).max(total), current)
    }

    #[inline]
    fn note(&self, exceeds: bool) {
        if exceeds != (self.exceeded_since.load(Relaxed) != 0) {
            self.note_change(exceeds);
        }
    }

    #[cold]
    fn note_change(&self, exceeds: bool) {
        let now = os::clock::now_micros();
        let since = self.exceeded_since.swap(if exceeds { now } else { 0 }, Relaxed);
        if since != 0 {
            self.exceeded_micros.fetch_add((now - since).max(0) as u64, Relaxed);
        }
    }

    /// Resets the counters, for CONFIG RESETSTAT.
    pub fn reset(&self) {
        for evictor in self.evictors.iter() {
            evictor.evicted.store(0, Relaxed);
        }
        self.exceeded_since.store(0, Relaxed);
        self.exceeded_micros.store(0, Relaxed);
        self.reported_micros.store(0, Relaxed);
    }

    /// Returns `evicted_keys` of INFO.
    pub fn evicted_keys(&self) -> u64 {
        self.evictors.iter().map(|evictor| evictor.evicted.load(Relaxed)).sum()
    }
}

/// The result of an eviction cycle.
enum EvictionOutcome {
    Enough,
    /// The time slice ran out, or a slow script or a migration holds the remaining keys. The command runs anyway, and
    /// the next one continues evicting.
    InProgress,
    Failed,
}

/// Returns the current action at the memory limit. A write pause or a live [`EvictionPause`] suspends both eviction and OOM
/// errors.
fn at_limit_now(data: &Dataset, settings: &Settings) -> MemoryLimitAction {
    let is_postponed = data.are_writes_paused() || data.eviction.pauses.load(Relaxed) > 0;
    if is_postponed { MemoryLimitAction::Exempt } else { MemoryLimitAction::of(data, settings) }
}

/// Whether memory is over the limit, and commands that need more must fail.
pub fn is_full(data: &Dataset, settings: &Settings) -> bool {
    at_limit_now(data, settings) == MemoryLimitAction::Refuse
        && crate::exceeds(data.certainly_counted_bytes(), data.limit_bytes(settings))
}

/// Evicts keys until memory is below the limit. Returns false if a command that needs memory must fail with
/// OOM.
///
/// Requires: no slot is locked. The caller sends the invalidations in `changes` afterwards.
pub(crate) fn make_room(
    data: &Dataset,
    settings: &Settings,
    now_ms: i64,
    changes: &mut PendingInvalidations,
) -> bool {
    let limit = settings.maxmemory_bytes;
    if limit == 0 || headroom::is_left(now_ms) {
        return true;
    }
    if let Some(free_bytes) = limit.checked_sub(os::memory::used_bytes()) {
        data.eviction.note(false);
        let threads = data.gate.threads();
        if threads > 1 {
            headroom::claim(free_bytes, threads, now_ms);
        }
        return true;
    }
    let at_limit = at_limit_now(data, settings);
    if at_limit == MemoryLimitAction::Exempt {
        return true;
    }
    let room = free(data, settings, at_limit, now_ms, changes);
    data.eviction.note(!matches!(room, EvictionOutcome::Enough));
    data.eviction.set_unfinished(matches!(room, EvictionOutcome::InProgress));
    if matches!(room, EvictionOutcome::Enough) {
        data.limits.set_exceeds_maxmemory(false);
    }
    !matches!(room, EvictionOutcome::Failed)
}

#[inline(never)]
fn free(
    data: &Dataset,
    settings: &Settings,
    at_limit: MemoryLimitAction,
    now_ms: i64,
    changes: &mut PendingInvalidations,
) -> EvictionOutcome {
    let excess_bytes = || data.certainly_counted_bytes().saturating_sub(data.limit_bytes(settings));
    let wanted_bytes = excess_bytes();
    if wanted_bytes == 0 {
        return EvictionOutcome::Enough;
    }
    os::clock::note_wait();
    let started = os::clock::monotonic();
    let slice = time_slice(settings.maxmemory_eviction_tenacity);
    if await_flush(data, started, slice) {
        return if excess_bytes() == 0 { EvictionOutcome::Enough } else { EvictionOutcome::InProgress };
    }
    if at_limit == MemoryLimitAction::Refuse {
        return EvictionOutcome::Failed;
    }
    data.limits.note_eviction(wanted_bytes);
    let cycle = || evict(data, settings, excess_bytes, now_ms, started, changes);
    let room = timed(data, settings, LatencyEvent::EvictionCycle, cycle);
    // Tolerate some excess during a slot migration: its keys cannot be evicted now, but will soon be deleted or become
    // evictable. A slot import fails once it exceeds the limit by `import_overshoot_bytes`. Allow clients twice that,
    // so that the import fails well before their writes do.
    let is_tolerated = || excess_bytes() <= 2 * import_overshoot_bytes(settings);
    match room {
        EvictionOutcome::Failed if data.keyspace.has_hidden_keys() && is_tolerated() => {
            EvictionOutcome::InProgress
        }
        room => room,
    }
}

/// Evicts keys until the usage that counts toward `maxmemory` is at most `limit_bytes`, or the
/// `maxmemory-eviction-tenacity` time slice ends. Does nothing if eviction is not allowed, or while a flushed database
/// is being freed.
///
/// Has the same requirements as [`make_room`].
pub(crate) fn evict_down_to(
    data: &Dataset,
    settings: &Settings,
    limit_bytes: u64,
    now_ms: i64,
    changes: &mut PendingInvalidations,
) {
    if at_limit_now(data, settings) == MemoryLimitAction::Evict && !crate::lazyfree::is_flushing() {
        let excess_bytes = || data.counted_bytes().saturating_sub(limit_bytes);
        data.limits.note_eviction(excess_bytes());
        evict(data, settings, excess_bytes, now_ms, os::clock::monotonic(), changes);
    }
}

/// Once memory usage has been over the limit for this long, eviction stops waiting for FLUSHALL ASYNC to free memory.
const FLUSH_MICROS: u64 = 1_000_000;

/// Waits for up to about `slice` while a flushed database is being freed. Returns false without waiting if no flush is
/// in progress, or if memory usage has been over the limit for too long. The caller must then evict keys.
fn await_flush(data: &Dataset, started: Instant, slice: Option<Duration>) -> bool {
    const STEP: Duration = Duration::from_micros(50);
    if !crate::lazyfree::is_flushing() || data.eviction.exceeded_micros().1 >= FLUSH_MICROS {
        return false;
    }
    let at_most = slice.map_or(STEP * 100, |slice| slice.max(STEP));
    while crate::lazyfree::is_flushing() && started.elapsed() < at_most {
        std::thread::sleep(STEP);
    }
    true
}

fn evict(
    data: &Dataset,
    settings: &Settings,
    excess_bytes: impl Fn() -> u64,
    now_ms: i64,
    started: Instant,
    changes: &mut PendingInvalidations,
) -> EvictionOutcome {
    let slice = time_slice(settings.maxmemory_eviction_tenacity);
    let eviction_config = EvictionConfig {
        policy: settings.maxmemory_policy,
        samples: settings.maxmemory_samples,
        lfu: settings.lfu_config(),
    };
    let mut evict_with =
        |(evictor, rng, effects): &mut (Evictor, fastrand::Rng, Option<Box<CommandEffects>>)| loop {
            let effects = effects.get_or_insert_default();
            for _ in 0..16 {
                // Disregard the memory of pending invalidation messages, because evicting more keys would only add to it.
                if excess_bytes() <= changes.memory_bytes() as u64 {
                    return EvictionOutcome::Enough;
                }
                match evictor.pick(&data.keyspace, eviction_config, now_ms, rng, &|| data.busy.is_any()) {
                    Ok(victim) => timed(data, settings, LatencyEvent::EvictionDel, || {
                        delete(data, victim, effects, changes)
                    }),
                    Err(NoVictimReason::NoneAllowed) => return EvictionOutcome::Failed,
                    Err(NoVictimReason::GaveUp) => return EvictionOutcome::InProgress,
                }
            }
            if slice.is_some_and(|slice| started.elapsed() > slice) {
                return EvictionOutcome::InProgress;
            }
        };
    let result = evict_with(&mut OrderedGuard::new(LockLevel::Eviction, &data.eviction.own_evictor().state));
    let in_use = &data.eviction.evictors[..data.gate.threads().min(EVICTORS)];
    if !matches!(result, EvictionOutcome::Failed) || in_use.len() == 1 {
        return result;
    }
    // Other threads may have been holding the only candidates. Retry with all evictors locked before failing.
    let mut first = OrderedGuard::new(LockLevel::Eviction, &in_use[0].state);
    let _others: Vec<_> = in_use[1..].iter().map(|evictor| evictor.state.lock()).collect();
    evict_with(&mut first)
}

/// Runs `work`, and reports its duration to the latency monitor if monitoring is enabled.
fn timed<R>(data: &Dataset, settings: &Settings, event: LatencyEvent, work: impl FnOnce() -> R) -> R {
    let threshold_ms = settings.latency_monitor_threshold_ms;
    if threshold_ms == 0 {
        return work();
    }
    let started = os::clock::monotonic();
    let result = work();
    data.stats.latency.note(threshold_ms, event, started.elapsed().as_micros() as u64);
    result
}

/// Returns how long one command may evict keys, or `None` for no limit. Uses Redis' formula: 50 µs per step up to a
/// tenacity of 10, then 15% more per step.
fn time_slice(tenacity: u32) -> Option<Duration> {
    match tenacity {
        0..=10 => Some(Duration::from_micros(50 * u64::from(tenacity))),
        11..=99 => Some(Duration::from_micros((500.0 * 1.15f64.powi(tenacity as i32 - 10)) as u64)),
        _ => None,
    }
}

fn delete(
    data: &Dataset,
    victim: EvictionVictim<'_>,
    effects: &mut CommandEffects,
    changes: &mut PendingInvalidations,
) {
    let EvictionVictim { mut slot, key } = victim;
    data.write_slot(&mut slot, effects, |slot, effects| {
        if os::memory::recycling(|| data.remove(slot, &key, RemovalReason::Evicted, effects)) {
            data.eviction.own_evictor().evicted.fetch_add(1, Relaxed);
        }
        // Hand the invalidations to the caller, which sends them before replying to the command that triggered the
        // eviction.
        changes.append(&mut effects.tracked);
    });
}
