//! The limits that the [memory policy](crate::memory_policy) sets for commands, and the memory that counts toward them.
//!
//! *Work in progress* is temporary memory that does not count toward these limits, such as data retained for a
//! snapshot. The *ceiling* is the usage above which keys are evicted to stay within the container's limit.

use crate::Dataset;
use crate::memory_policy::MemoryPlan;
use os::memory;
use os::work_memory::{BUS, LUA, QUEUED, SEARCHES, SHARED_WITH_SNAPSHOT, SNAPSHOT, UNMEASURED};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::LocalKey;
use std::time::Duration;
use threads::WakeSignal;

/// Number of bytes that a thread evicts or receives between checks of resident memory.
const CHECK_INTERVAL_BYTES: u64 = 256 << 10;

/// The limits from the memory policy's latest `MemoryPlan`, in bytes. 0 means no limit.
#[derive(Default)]
pub struct MemoryLimits {
    ceiling_bytes: AtomicU64,
    snapshot_bytes: AtomicU64,
    link_bytes: AtomicU64,
    resident_bytes: AtomicU64,
    is_outgrown: AtomicBool,
    /// The memory of the keys in other masters' slots, which does not count toward `maxmemory`.
    pub(crate) foreign_bytes: AtomicU64,
    /// The resident size above which commands ask for a new plan ahead of schedule.
    outdated_above_bytes: AtomicU64,
    outdated: WakeSignal,
    /// Whether the dataset is known to exceed `maxmemory`.
    ///
    /// A running snapshot shares large values with the keyspace, and retains their old contents when commands change
    /// them. That memory does not count toward `maxmemory`, but is measured only periodically, so an apparent excess
    /// may not be real. This flag is updated at each measurement, and cleared once eviction has freed enough.
    exceeds_maxmemory: AtomicBool,
}

impl MemoryLimits {
    pub fn set(&self, plan: &MemoryPlan) {
        self.ceiling_bytes.store(plan.ceiling_bytes.unwrap_or(0), Relaxed);
        self.snapshot_bytes.store(plan.snapshot_limit_bytes.unwrap_or(0), Relaxed);
        self.link_bytes.store(plan.link_limit_bytes.unwrap_or(0), Relaxed);
        self.resident_bytes.store(plan.resident_limit_bytes.unwrap_or(0), Relaxed);
        self.outdated_above_bytes.store(plan.outdated_above_bytes.unwrap_or(0), Relaxed);
        self.is_outgrown.fetch_and(!plan.resumes_writes, Relaxed);
        if let Some(exceeds) = plan.exceeds_maxmemory {
            self.set_exceeds_maxmemory(exceeds);
        }
    }

    pub fn set_foreign_bytes(&self, bytes: u64) {
        self.foreign_bytes.store(bytes, Relaxed);
    }

    pub(crate) fn set_exceeds_maxmemory(&self, exceeds: bool) {
        // Avoid a redundant store, which would invalidate the cache line on other cores.
        if self.exceeds_maxmemory.load(Relaxed) != exceeds {
            self.exceeds_maxmemory.store(exceeds, Relaxed);
        }
    }

    /// Returns the usage above which keys are evicted to stay within the container's limit.
    #[inline]
    pub fn ceiling_bytes(&self) -> Option<u64> {
        Some(self.ceiling_bytes.load(Relaxed)).filter(|&bytes| bytes > 0)
    }

    /// Returns how much memory a snapshot may retain before writes pause.
    #[inline]
    pub fn snapshot_bytes(&self) -> Option<u64> {
        Some(self.snapshot_bytes.load(Relaxed)).filter(|&bytes| bytes > 0)
    }

    /// Returns the send queue size above which a cluster bus link is closed, unless `cluster-link-sendbuf-limit` is
    /// set.
    pub fn link_bytes(&self) -> Option<u64> {
        Some(self.link_bytes.load(Relaxed)).filter(|&bytes| bytes > 0)
    }

    /// Counts evicted bytes, and periodically checks resident memory against [`MemoryPlan::resident_limit_bytes`]. Must be
    /// called before evicting `bytes` bytes.
    pub(crate) fn note_eviction(&self, bytes: u64) {
        thread_local!(static EVICTED_BYTES: Cell<u64> = const { Cell::new(0) });
        self.check_resident_if_due(&EVICTED_BYTES, bytes, self.resident_bytes.load(Relaxed));
    }

    /// Counts bytes received from clients or the master, and periodically checks resident memory.
    #[inline]
    pub fn note_input(&self, bytes: u64) {
        thread_local!(static RECEIVED_BYTES: Cell<u64> = const { Cell::new(0) });
        self.check_resident_if_due(&RECEIVED_BYTES, bytes, 0);
    }

    #[inline]
    fn check_resident_if_due(&self, sum: &'static LocalKey<Cell<u64>>, bytes: u64, limit_bytes: u64) {
        match sum.take() + bytes {
            bytes @ ..CHECK_INTERVAL_BYTES => sum.set(bytes),
            _ => self.check_resident(limit_bytes),
        }
    }

    /// Asks the `memory` thread for a new plan if resident memory has outgrown the current plan. If resident memory
    /// exceeds `limit_bytes`, also pauses writes until that thread resumes them.
    #[cold]
    fn check_resident(&self, limit_bytes: u64) {
        let resident_bytes = std::cell::LazyCell::new(|| memory::resident().anonymous_bytes);
        let exceeds = |bytes: u64| bytes > 0 && *resident_bytes > bytes;
        if exceeds(limit_bytes) {
            self.is_outgrown.store(true, Relaxed);
        }
        if exceeds(limit_bytes) || exceeds(self.outdated_above_bytes.load(Relaxed)) {
            self.request_plan();
        }
    }

    /// Asks the `memory` thread for a new plan.
    pub fn request_plan(&self) {
        self.outdated.notify();
    }

    /// Waits until a new plan is requested. Returns false on timeout.
    pub fn wait_until_outdated(&self, at_most: Duration) -> bool {
        self.outdated.wait_timeout(at_most)
    }

    /// Whether writes are paused because resident memory has exceeded the plan's limit despite eviction.
    #[inline]
    pub fn is_outgrown(&self) -> bool {
        self.is_outgrown.load(Relaxed)
    }

    /// Whether writes are paused until resident memory shrinks or the snapshot drains its queue.
    #[inline]
    pub fn holds_writes(&self) -> bool {
        self.is_outgrown() || self.snapshot_bytes().is_some_and(|limit_bytes| SNAPSHOT.bytes() > limit_bytes)
    }
}

impl Dataset {
    /// Returns the size of the work in progress, which INFO reports as `mem_not_counted_for_evict`.
    pub fn work_bytes(&self) -> u64 {
        self.charged_bytes() + memory::http_bytes()
    }

    /// Returns the work in progress without the HTTP port, whose memory the allocator counts separately.
    fn charged_bytes(&self) -> u64 {
        let log_bytes =
            if self.log.is_active() { self.log.excess_bytes() + self.log.offered_bytes() } else { 0 };
        log_bytes
            + SNAPSHOT.bytes()
            + BUS.bytes()
            + QUEUED.bytes()
            + search::transient_bytes() as u64
            + LUA.bytes()
            + SEARCHES.bytes()
    }

    /// Returns used memory minus work in progress. This is what counts toward the container's ceiling.
    pub fn counted_bytes(&self) -> u64 {
        memory::used_bytes_without_http().saturating_sub(self.charged_bytes() + UNMEASURED.bytes())
    }

    /// Whether allocating `bytes` more would exceed `maxmemory` or the container's ceiling.
    pub fn lacks_room_for(&self, bytes: u64) -> bool {
        self.missing_bytes(bytes, 0) > 0
    }

    /// Returns how much must be freed to fit `bytes` more, allowing `maxmemory` to be exceeded by `overshoot_bytes`.
    pub fn missing_bytes(&self, bytes: u64, overshoot_bytes: u64) -> u64 {
        let excess = |used: u64, limit: u64| used.saturating_add(bytes).saturating_sub(limit);
        let for_maxmemory = match self.limit_bytes(&self.config.settings()) {
            0 => 0,
            limit => excess(self.certainly_counted_bytes(), limit.saturating_add(overshoot_bytes)),
        };
        for_maxmemory.max(self.limits.ceiling_bytes().map_or(0, |limit| excess(self.counted_bytes(), limit)))
    }

    /// Returns a lower bound on the memory that counts toward `maxmemory`.
    pub(crate) fn certainly_counted_bytes(&self) -> u64 {
        let unknown_bytes = match self.limits.exceeds_maxmemory.load(Relaxed) {
            true => 0,
            false => SHARED_WITH_SNAPSHOT.bytes(),
        };
        self.counted_bytes().saturating_sub(unknown_bytes)
    }
}
