//! Takes the samples for eviction.
//!
//! The keys of a database have an order: by slot, and then by bucket. Cursors at equal distances move through this order.
//!
//! ```text
//!  keys   ├──▓▓───────────▓▓───────────▓▓───────────▓▓─────────┤   ▓ this sample
//!         ├────▒▒───────────▒▒───────────▒▒───────────▒▒───────┤   ▒ the next one
//! ```
//!
//! So neighbors share the cache misses for their slot and bucket. And each key is read at regular intervals, whereas random
//! samples miss some old keys for long. One cursor would not do: all keys around it can have the same hash tag, and be in use.

use std::ops::Range;

use protocol::Slot;

use super::NoVictim;
use crate::census::Visible;
use crate::db::Db;
use crate::entry::Entry;

/// A cursor reads this many keys for a sample, which is about one bucket.
pub(super) const STEP_KEYS: usize = 4;

/// The keys of a database that may be evicted.
#[derive(Clone, Copy)]
pub(super) struct Population<'k> {
    pub db: &'k Db,
    pub keys: usize,
    census: Visible<'k>,
    only_expiring: bool,
}

impl Population<'_> {
    /// Returns `None` if there are no such keys.
    pub(super) fn of(db: &Db, only_expiring: bool) -> Option<Population<'_>> {
        let census = if only_expiring { db.visible_expires() } else { db.visible_keys() }?;
        let keys = census.total();
        (keys > 0).then_some(Population { db, keys, census, only_expiring })
    }

    /// Returns the places of `count` consecutive keys, after the first `skipped`. The first key follows the last.
    fn places(self, skipped: usize, mut count: usize) -> impl Iterator<Item = (Slot, Range<usize>)> {
        let mut next = self.census.place_of_key(skipped % self.keys);
        std::iter::from_fn(move || {
            let (slot, first) = next.take()?;
            // Another thread may have removed keys meanwhile.
            let len = self.census.count(slot).saturating_sub(first).clamp(1, count);
            count -= len;
            if count > 0 {
                next = self.census.next(slot.index() + 1).or_else(|| self.census.next(0)).zip(Some(0));
            }
            Some((slot, first..first + len))
        })
    }
}

/// The cursors of one database.
pub(super) struct Sweep {
    /// The number of keys before the first one.
    offset: usize,
}

impl Sweep {
    /// Begins at a random place, so that threads find different keys.
    pub(super) fn new(rng: &mut fastrand::Rng) -> Sweep {
        Sweep { offset: rng.u32(..) as usize }
    }

    /// Calls `visit` for about `wanted` keys, or for all if there are no more. For `gives_up`, see [`Db::lock_unless`].
    pub(super) fn sample(
        &mut self,
        population: Population<'_>,
        wanted: usize,
        gives_up: &dyn Fn() -> bool,
        mut visit: impl FnMut(Slot, &Entry),
    ) -> Result<(), NoVictim> {
        let Population { db, keys, only_expiring, .. } = population;
        let (cursors, step) =
            if keys <= wanted { (1, keys) } else { (wanted.div_ceil(STEP_KEYS), STEP_KEYS) };
        self.offset = (self.offset + step) % keys;
        let mut places = Vec::with_capacity(2 * cursors);
        for cursor in 0..cursors {
            places.extend(population.places(self.offset + cursor * keys / cursors, step));
        }
        db.prefetch_slots(&places);
        db.prefetch_in_slots(&places, 1, |data, ranks| data.sample_address(only_expiring, ranks));
        for (slot, ranks) in places {
            let mut guard = db.lock_unless(slot, gives_up).ok_or(NoVictim::GaveUp)?;
            guard.sample(only_expiring, &ranks, |entry| visit(slot, entry));
        }
        Ok(())
    }
}
