//! Frees memory before a command runs. Evicts keys to stay within `maxmemory` and the *ceiling*, an eviction threshold
//! derived from the container's memory limit. Also helps with urgent defragmentation.

use crate::memory_policy::URGENT_PERCENT;
use crate::tracking::PendingInvalidations;
use crate::{Dataset, MemoryLimitAction, evict, headroom};
use config::Settings;
use os::clock;

/// While usage is more than `1 / OVERSHOOT_FRACTION` above the ceiling, a command evicts for up to [`MAX_SLICES`] time
/// slices, whose length is set by `maxmemory-eviction-tenacity`. One slice is not enough, because large values can be
/// written faster than small ones are evicted.
const OVERSHOOT_FRACTION: u64 = 128;
const MAX_SLICES: usize = 64;

/// Evicts keys for `maxmemory` and the container's ceiling. Returns false if a command that needs memory must fail with
/// OOM.
///
/// Requires: no slot is locked. The caller sends the invalidations in `changes` afterwards.
#[inline]
pub fn make_room(
    data: &Dataset,
    settings: &Settings,
    now_ms: i64,
    changes: &mut PendingInvalidations,
) -> bool {
    match data.limits.ceiling_bytes().is_some() || data.defrag.cpu_percent() == URGENT_PERCENT {
        true => make_room_near_limit(data, settings, now_ms, changes),
        false => evict::make_room(data, settings, now_ms, changes),
    }
}

#[inline(never)]
fn make_room_near_limit(
    data: &Dataset,
    settings: &Settings,
    now_ms: i64,
    changes: &mut PendingInvalidations,
) -> bool {
    if headroom::is_left(now_ms) {
        return true;
    }
    let has_room = evict::make_room(data, settings, now_ms, changes);
    if let Some(ceiling_bytes) = data
        .limits
        .ceiling_bytes()
        .filter(|_| MemoryLimitAction::of(data, settings) == MemoryLimitAction::Evict)
    {
        let used_bytes = evict_for_ceiling(data, settings, ceiling_bytes, now_ms, changes);
        let limit_bytes = match settings.maxmemory_bytes {
            0 => ceiling_bytes,
            maxmemory_bytes => maxmemory_bytes.min(ceiling_bytes),
        };
        match (limit_bytes.checked_sub(used_bytes), data.gate.threads()) {
            (Some(free_bytes), threads @ 2..) => headroom::claim(free_bytes, threads, now_ms),
            _ => headroom::give_up(),
        }
    }
    if data.defrag.cpu_percent() == URGENT_PERCENT {
        data.defrag.help(data.defrag.newly_evicted(data.eviction.evicted_keys()), &data.keyspace, settings);
    }
    has_room
}

/// Helps an urgent defragmentation pass. Must be called after each command from the master that may have removed a key,
/// because replicated evictions fragment memory just like local ones.
///
/// Requires: no slot is locked.
#[inline]
pub fn note_removal_by_master(data: &Dataset) {
    if data.defrag.cpu_percent() == URGENT_PERCENT {
        data.defrag.help(1, &data.keyspace, &data.settings());
    }
}

/// Evicts keys down to `ceiling_bytes`. Returns the remaining usage that counts toward `maxmemory`.
fn evict_for_ceiling(
    data: &Dataset,
    settings: &Settings,
    ceiling_bytes: u64,
    now_ms: i64,
    changes: &mut PendingInvalidations,
) -> u64 {
    let mut used_bytes = data.counted_bytes();
    let mut tolerated_bytes = ceiling_bytes;
    for _ in 0..MAX_SLICES {
        if used_bytes <= tolerated_bytes {
            break;
        }
        clock::note_wait();
        evict::evict_down_to(data, settings, ceiling_bytes, now_ms, changes);
        let before_bytes = std::mem::replace(&mut used_bytes, data.counted_bytes());
        // If nothing was freed, tolerate the current usage so that the loop ends.
        tolerated_bytes = if used_bytes < before_bytes {
            ceiling_bytes + ceiling_bytes / OVERSHOOT_FRACTION
        } else {
            used_bytes
        };
    }
    used_bytes
}
