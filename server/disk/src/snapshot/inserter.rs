//! Inserts loaded entries into a keyspace. If more than one core is available, a helper thread inserts entries while
//! the caller decodes the next ones.

use crate::EntryError;
use keyspace::hash::hash;
use keyspace::table::TableItem;
use keyspace::{Db, Entry};
use protocol::Slot;
use std::mem;
use std::num::NonZero;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, Scope, ScopedJoinHandle};

const BATCH_ENTRIES: usize = 1024;
/// The capacity of the channel to the helper thread. A larger one makes the threads block less often.
const QUEUED_BATCHES: usize = 16;
/// The number of entries whose buckets are prefetched together.
const PREFETCHED: usize = 16;

type EntryBatch<'k> = (&'k Db, Vec<Entry>);

/// Inserts entries in batches.
///
/// **Invariant:** entries are inserted in order, so the last entry for a key wins.
pub(super) struct BatchInserter<'scope, 'k> {
    scope: &'scope Scope<'scope, 'k>,
    /// If set, a duplicate key overwrites the existing entry. Otherwise, it is an error.
    replaces: bool,
    batch: Option<EntryBatch<'k>>,
    /// The helper thread. It is spawned for the first full batch, so small files need no thread.
    helper: Option<InserterThread<'scope, 'k>>,
    may_start_helper: bool,
}

struct InserterThread<'scope, 'k> {
    batches: SyncSender<EntryBatch<'k>>,
    thread: ScopedJoinHandle<'scope, Result<(), EntryError>>,
}

impl<'scope, 'k> BatchInserter<'scope, 'k> {
    pub(super) fn new(scope: &'scope Scope<'scope, 'k>, replaces: bool) -> Self {
        BatchInserter { scope, replaces, batch: None, helper: None, may_start_helper: true }
    }

    /// Queues an entry for insertion. A returned error may come from an earlier entry.
    #[inline]
    pub(super) fn add(&mut self, db: &'k Db, entry: Entry) -> Result<(), EntryError> {
        let is_due =
            |(of, entries): &mut EntryBatch<'k>| entries.len() == BATCH_ENTRIES || of.index() != db.index();
        if let Some(batch) = self.batch.take_if(is_due) {
            self.send(batch)?;
        }
        self.batch.get_or_insert_with(|| (db, Vec::with_capacity(BATCH_ENTRIES))).1.push(entry);
        Ok(())
    }

    /// Blocks until all queued entries are in the keyspace. More entries can be added afterward.
    pub(super) fn finish(&mut self) -> Result<(), EntryError> {
        self.may_start_helper = true;
        self.end_helper()?;
        self.batch.take().map_or(Ok(()), |batch| insert(batch, self.replaces))
    }

    fn send(&mut self, batch: EntryBatch<'k>) -> Result<(), EntryError> {
        if batch.1.len() == BATCH_ENTRIES && mem::take(&mut self.may_start_helper) {
            self.helper = self.start_helper();
        }
        match &self.helper {
            None => insert(batch, self.replaces),
            // Sending fails only if the helper has exited with an error, so return that error.
            Some(helper) => helper.batches.send(batch).or_else(|_| self.end_helper()),
        }
    }

    fn start_helper(&self) -> Option<InserterThread<'scope, 'k>> {
        if thread::available_parallelism().map_or(1, NonZero::get) == 1 {
            return None;
        }
        let (batches, received) = sync_channel(QUEUED_BATCHES);
        let replaces = self.replaces;
        let work = move || received.into_iter().try_for_each(|batch| insert(batch, replaces));
        let thread = thread::Builder::new().name("inserter".into()).spawn_scoped(self.scope, work).ok()?;
        Some(InserterThread { batches, thread })
    }

    fn end_helper(&mut self) -> Result<(), EntryError> {
        let Some(InserterThread { batches, thread }) = self.helper.take() else { return Ok(()) };
        drop(batches);
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn insert((db, entries): EntryBatch<'_>, replaces: bool) -> Result<(), EntryError> {
    let places = Vec::from_iter(entries.iter().map(|entry| (Slot::of(entry.key()), hash(entry.key()))));
    let mut entries = entries.into_iter();
    for some in places.chunks(PREFETCHED) {
        // Skip the prefetch if the keys are in one slot, whose hash table is already in the CPU cache. That is common,
        // because files from Balas and from cluster nodes are sorted by slot.
        if some[0].0 != some[some.len() - 1].0 {
            db.prefetch_keys(some);
        }
        for run in some.chunk_by(|a, b| a.0 == b.0) {
            let mut slot = db.lock_write(run[0].0);
            for entry in entries.by_ref().take(run.len()) {
                if !replaces && slot.get(entry.key()).is_some() {
                    return Err(EntryError::DuplicateKey(entry.key().to_vec()));
                }
                slot.insert_entry(entry);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::{Keyspace, NewValue, ValueRef};

    /// Adds `count` entries with their numbers as values, the keys of which repeat after `keys`. Each third batch is for
    /// database 1.
    fn load(keyspace: &Keyspace, count: usize, keys: usize, replaces: bool) -> Result<(), EntryError> {
        thread::scope(|scope| {
            let mut inserter = BatchInserter::new(scope, replaces);
            let added = (0..count).try_for_each(|n| {
                let entry = Entry::new((n % keys).to_string().as_bytes(), NewValue::Int(n as i64), None);
                inserter.add(&keyspace.dbs()[usize::from(n / BATCH_ENTRIES % 3 == 2)], entry)
            });
            inserter.finish().and(added)
        })
    }

    #[test]
    fn the_last_entry_of_a_key_counts_in_its_database() {
        let keyspace = Keyspace::new(2);
        load(&keyspace, 30 * BATCH_ENTRIES + 1, BATCH_ENTRIES, true).unwrap();
        let value = |db: usize, key: &[u8]| match keyspace.dbs()[db].lock(Slot::of(key)).get(key)?.value() {
            ValueRef::Int(n) => Some(n as usize),
            _ => None,
        };
        assert_eq!(keyspace.len(), 2 * BATCH_ENTRIES);
        assert_eq!(
            [value(0, b"0"), value(0, b"1")],
            [Some(30 * BATCH_ENTRIES), Some(28 * BATCH_ENTRIES + 1)]
        );
        assert_eq!(value(1, b"0"), Some(29 * BATCH_ENTRIES));
    }

    #[test]
    fn a_duplicate_key_is_an_error_in_any_batch() {
        for (count, keys) in [(3, 2), (BATCH_ENTRIES + 1, BATCH_ENTRIES), (100 * BATCH_ENTRIES, 1500)] {
            let result = load(&Keyspace::new(2), count, keys, false);
            assert!(matches!(result, Err(EntryError::DuplicateKey(key)) if key == b"0"), "{count}");
        }
    }
}
