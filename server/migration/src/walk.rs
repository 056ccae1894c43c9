//! Iterates over the keys in a set of slots, without taking a snapshot or stalling commands.

use keyspace::{Db, Entry};
use protocol::Slot;
use store::Dataset;

/// Calls `read` with each small batch of keys and its database index, and yields the results. No lock is held between
/// batches. Slots locked by a slow script are skipped.
pub(crate) fn walk<'d, T>(
    data: &'d Dataset,
    slots: impl Iterator<Item = Slot>,
    read: impl Fn(usize, &mut dyn Iterator<Item = &Entry>) -> T + Copy,
) -> impl Iterator<Item = T> {
    let walk_slot = move |db: &'d Db, slot| {
        let mut cursor = (db.key_count(slot) > 0).then_some(0);
        std::iter::from_fn(move || {
            let from = cursor?;
            let mut result = None;
            let keys = db.lock_unless(slot, || data.busy().is_any())?;
            cursor = keys.scan_some(from, |entries| result = Some(read(db.index(), entries)));
            result
        })
    };
    slots.flat_map(move |slot| data.keyspace().dbs().iter().flat_map(move |db| walk_slot(db, slot)))
}
