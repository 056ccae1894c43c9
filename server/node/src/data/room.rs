//! Makes room before a command: evicts for `maxmemory` and for the container's limit, and helps an urgent defragmentation.

use super::defrag::URGENT_PERCENT;
use super::tracking::Invalidations;
use super::{Dataset, evict, headroom};
use crate::config::Settings;
use crate::os::{clock, memory};
use keyspace::evict::Policy;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Large values can be written faster than small ones are evicted. So if used memory exceeds the ceiling by this fraction, a
/// command evicts for up to [`MAX_SLICES`] times what `maxmemory-eviction-tenacity` allows.
const OVERSHOOT_FRACTION: u64 = 128;
const MAX_SLICES: usize = 64;

/// How much a command helps an urgent pass.
struct Help {
    /// What each evicted key adds to the debt.
    visits_per_eviction: usize,
    at_most: Duration,
}

/// The pass is complete before a sixteenth of the keys has been evicted.
const USUAL: Help = Help { visits_per_eviction: 16, at_most: Duration::from_millis(1) };
/// In an [overfull](crate::os::ceiling::Pressure::Overfull) container, clients must wait for the end of the pass.
const OVERFULL: Help = Help { visits_per_eviction: 256, at_most: Duration::from_millis(64) };

/// The used memory that [fits into the container](crate::os::ceiling), if `maxmemory` does not ensure this. Keys are
/// evicted above it, but no command is refused: it is an estimate, and Redis would go on.
#[derive(Default)]
pub struct Ceiling {
    /// 0 for none.
    bytes: AtomicU64,
    is_overfull: AtomicBool,
}

impl Ceiling {
    #[inline]
    pub fn bytes(&self) -> Option<u64> {
        Some(self.bytes.load(Relaxed)).filter(|&bytes| bytes > 0)
    }

    pub fn set(&self, bytes: Option<u64>, is_overfull: bool) {
        self.bytes.store(bytes.unwrap_or(0), Relaxed);
        self.is_overfull.store(is_overfull, Relaxed);
    }
}

/// Like [`evict::make_room`], which has the conditions.
#[inline]
pub fn make_room(data: &Dataset, settings: &Settings, now_ms: i64, changes: &mut Invalidations) -> bool {
    let has_room = match data.ceiling.bytes().is_some() || data.defrag.cpu_percent() == URGENT_PERCENT {
        true => make_room_near_limit(data, settings, now_ms, changes),
        false => evict::make_room(data, settings, now_ms, changes),
    };
    has_room || try_again(data, settings, now_ms, changes)
}

#[inline(never)]
fn make_room_near_limit(
    data: &Dataset,
    settings: &Settings,
    now_ms: i64,
    changes: &mut Invalidations,
) -> bool {
    if headroom::is_left(now_ms) {
        return true;
    }
    let has_room = evict::make_room(data, settings, now_ms, changes);
    if let Some(ceiling_bytes) =
        data.ceiling.bytes().filter(|_| settings.maxmemory_policy != Policy::NoEviction)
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
        help_pass(data, settings, data.defrag.newly_evicted(data.eviction.evicted_keys()));
    }
    has_room
}

/// Must be called after a command of the master that may have removed a key. A replica does not evict, but the master's
/// evictions leave the same gaps.
///
/// Requires: no slot is locked.
#[inline]
pub fn note_removal_by_master(data: &Dataset) {
    if data.defrag.cpu_percent() == URGENT_PERCENT {
        help_pass(data, &data.settings(), 1);
    }
}

#[inline(never)]
fn help_pass(data: &Dataset, settings: &Settings, removed_keys: usize) {
    clock::note_wait();
    let help = if data.ceiling.is_overfull.load(Relaxed) { OVERFULL } else { USUAL };
    data.defrag.help(removed_keys * help.visits_per_eviction, help.at_most, &data.keyspace, settings);
}

/// Returns the used memory afterwards.
fn evict_for_ceiling(
    data: &Dataset,
    settings: &Settings,
    ceiling_bytes: u64,
    now_ms: i64,
    changes: &mut Invalidations,
) -> u64 {
    let (mut used_bytes, mut tolerated_bytes) = (memory::used_bytes(), ceiling_bytes);
    for _ in 0..MAX_SLICES {
        if used_bytes <= tolerated_bytes {
            break;
        }
        clock::note_wait();
        evict::evict_down_to(data, settings, ceiling_bytes, now_ms, changes);
        let before_bytes = std::mem::replace(&mut used_bytes, memory::used_bytes());
        // If nothing was freed, the loop ends, too.
        tolerated_bytes = if used_bytes < before_bytes {
            ceiling_bytes + ceiling_bytes / OVERSHOOT_FRACTION
        } else {
            used_bytes
        };
    }
    used_bytes
}

/// Eviction skips locked slots. If all keys have the same hash tag, it finds none while defragmentation makes a step.
#[cold]
fn try_again(data: &Dataset, settings: &Settings, now_ms: i64, changes: &mut Invalidations) -> bool {
    let has_candidates = match settings.maxmemory_policy {
        Policy::NoEviction => false,
        policy if policy.is_volatile() => data.keyspace.dbs().iter().any(|db| db.expires() > 0),
        _ => !data.keyspace.is_empty(),
    };
    clock::note_wait();
    has_candidates && data.defrag.between_steps(|| evict::make_room(data, settings, now_ms, changes))
}
