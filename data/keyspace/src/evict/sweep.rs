//! Key sampling for eviction.
//!
//! A database's keys are ordered by slot, then by bucket. A cursor reads a few adjacent keys, which amortizes the cache
//! misses for their slot and bucket. It then jumps ahead by 0.618 of all keys (the golden ratio), wrapping around at
//! the end.
//!
//! ```text
//!  keys   ├─1────6───────3───────8────5───────2────7───────4───────┤
//! ```
//!
//! The visited positions, numbered in order above, are spread evenly after any number of jumps. Without jumps, the
//! cursor would linger among the keys of one hash tag, which may all be hot.

use std::ops::Range;

use protocol::Slot;

use super::NoVictimReason;
use crate::db::Db;
use crate::entry::Entry;
use crate::key_counts::VisibleKeyCounts;

/// The number of keys that the cursor reads between jumps: about one bucket's worth.
pub(super) const STEP_KEYS: usize = 4;
/// Minimum sample size. A smaller sample would cover too few positions, and thus too few hash tags.
pub(super) const SPREAD_KEYS: usize = 8 * STEP_KEYS;
/// The jump distance: 0.618 of the cursor's range of 2^64.
const JUMP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The keys of a database that may be evicted.
#[derive(Clone, Copy)]
pub(super) struct EvictableKeys<'k> {
    pub db: &'k Db,
    pub keys: usize,
    key_counts: VisibleKeyCounts<'k>,
    only_expiring: bool,
}

impl EvictableKeys<'_> {
    /// Returns the evictable keys of `db`, or `None` if it has none.
    pub(super) fn of(db: &Db, only_expiring: bool) -> Option<EvictableKeys<'_>> {
        let key_counts = if only_expiring { db.visible_expires() } else { db.visible_keys() }?;
        let key_counts = key_counts.without(db.blessed_key_counts(only_expiring)?);
        let keys = key_counts.total();
        (keys > 0).then_some(EvictableKeys { db, keys, key_counts, only_expiring })
    }

    /// Locates `count` consecutive keys that follow the first `skipped` keys, wrapping around at the end. Yields each
    /// slot that they occupy, with the range of key indices within that slot.
    fn places(self, skipped: usize, mut count: usize) -> impl Iterator<Item = (Slot, Range<usize>)> {
        let mut next = self.key_counts.locate_key(skipped);
        std::iter::from_fn(move || {
            let (slot, first) = next.take()?;
            // Take at least one key so that the iterator makes progress, even if another thread has just emptied the
            // slot.
            let len = self.key_counts.count(slot).saturating_sub(first).clamp(1, count);
            count -= len;
            if count > 0 {
                next =
                    self.key_counts.next(slot.index() + 1).or_else(|| self.key_counts.next(0)).zip(Some(0));
            }
            Some((slot, first..first + len))
        })
    }
}

/// The cursor of one database.
pub(super) struct SampleCursor {
    /// The fraction of keys before the cursor, in units of 2^-64.
    position: u64,
}

impl SampleCursor {
    /// Starts at a random position, so that different threads sample different keys.
    pub(super) fn new(rng: &mut fastrand::Rng) -> SampleCursor {
        SampleCursor { position: rng.u64(..) }
    }

    /// Calls `visit` for about `wanted` keys, or for every key if the population is smaller. Polls `gives_up` while
    /// waiting for a slot lock, and stops waiting if it returns true.
    pub(super) fn sample(
        &mut self,
        population: EvictableKeys<'_>,
        wanted: usize,
        gives_up: &dyn Fn() -> bool,
        mut visit: impl FnMut(Slot, &Entry),
    ) -> Result<(), NoVictimReason> {
        let EvictableKeys { db, keys, only_expiring, .. } = population;
        let (steps, step_keys) =
            if keys <= wanted { (1, keys) } else { (wanted.div_ceil(STEP_KEYS), STEP_KEYS) };
        let mut places = Vec::with_capacity(2 * steps);
        for _ in 0..steps {
            self.position = self.position.wrapping_add(JUMP);
            let skipped = (u128::from(self.position) * keys as u128) >> 64;
            places.extend(population.places(skipped as usize, step_keys));
        }
        db.prefetch_slots(&places);
        db.prefetch_in_slots(&places, 1, |data, ranks| data.sample_address(only_expiring, ranks));
        for (slot, ranks) in places {
            let mut guard = db.lock_unless(slot, gives_up).ok_or(NoVictimReason::GaveUp)?;
            guard.sample(only_expiring, &ranks, |entry| visit(slot, entry));
        }
        Ok(())
    }
}
