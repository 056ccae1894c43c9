//! Records the keys written while searches are running. A search works on a snapshot of the index, so a key that it
//! finds may have changed since. Only the keys recorded here need to be checked again.

use foldhash::HashSet;
use keyspace::hash::hash;
use os::work_memory::{MemoryCharge, QUEUED};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::VecDeque;

/// The maximum number of key hashes that the journal, or any of its readers, keeps.
const KEYS_MAX: usize = 1 << 16;

pub struct WrittenKeysTracker(Mutex<WrittenKeysState>);

struct WrittenKeysState {
    readers: usize,
    /// The hashes of the most recently written keys. **Invariant:** empty if there is no reader.
    hashes: VecDeque<u64>,
    /// The total number of writes recorded, including those dropped from `hashes`.
    count: u64,
    memory: MemoryCharge,
}

impl Default for WrittenKeysTracker {
    fn default() -> WrittenKeysTracker {
        WrittenKeysTracker(Mutex::new(WrittenKeysState {
            readers: 0,
            hashes: VecDeque::new(),
            count: 0,
            memory: QUEUED.charge(0),
        }))
    }
}

impl WrittenKeysTracker {
    /// Records a write to `key`.
    ///
    /// Requires: the key's slot is locked, and the change is already queued, so that a later search finds it in the
    /// queue.
    pub(super) fn note(&self, key: &[u8]) {
        let entries = &mut *self.0.lock();
        if entries.readers == 0 {
            return;
        }
        if entries.hashes.len() == KEYS_MAX {
            entries.hashes.pop_front();
        }
        entries.hashes.push_back(hash(key));
        entries.count += 1;
        entries.memory.set(entries.hashes.capacity() * size_of::<u64>());
    }

    /// Starts tracking writes. A search must call this before it brings the index up to date.
    pub fn follow(&self) -> WrittenKeysReader<'_> {
        let mut entries = self.0.lock();
        entries.readers += 1;
        WrittenKeysReader { journal: self, seen: RefCell::new((entries.count, HashSet::default())) }
    }
}

/// A journal reader, which tracks the keys written since it was created.
pub struct WrittenKeysReader<'a> {
    journal: &'a WrittenKeysTracker,
    /// The [`WrittenKeysState::count`] at the last read, and the key hashes seen so far.
    seen: RefCell<(u64, HashSet<u64>)>,
}

impl WrittenKeysReader<'_> {
    /// Whether `key` may have been written since tracking began. Always true once [`KEYS_MAX`] is exceeded.
    ///
    /// Requires: the slot of the key is locked.
    pub fn may_contain(&self, key: &[u8]) -> bool {
        let (count, hashes) = &mut *self.seen.borrow_mut();
        let entries = self.journal.0.lock();
        let unread = (entries.count - *count) as usize;
        if hashes.len() + unread > KEYS_MAX {
            return true;
        }
        if unread > 0 {
            hashes.extend(entries.hashes.range(entries.hashes.len() - unread..));
            *count = entries.count;
        }
        drop(entries);
        !hashes.is_empty() && hashes.contains(&hash(key))
    }
}

impl Drop for WrittenKeysReader<'_> {
    fn drop(&mut self) {
        let mut entries = self.journal.0.lock();
        entries.readers -= 1;
        if entries.readers == 0 {
            // Account for this deallocation as data memory rather than search memory, to match how writers allocated
            // the buffer.
            os::memory::as_data(|| entries.hashes = VecDeque::new());
            entries.memory.set(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_knows_the_keys_since_its_start_up_to_a_limit() {
        let journal = WrittenKeysTracker::default();
        let write = |keys: std::ops::Range<usize>| keys.for_each(|key| journal.note(&key.to_le_bytes()));
        let count = |written: &WrittenKeysReader<'_>| {
            (0..5000_usize).filter(|key| written.may_contain(&key.to_le_bytes())).count()
        };
        write(0..1000);
        let first = journal.follow();
        write(1000..2000);
        let second = journal.follow();
        write(2000..3000);
        assert_eq!((count(&first), count(&second)), (2000, 1000));
        write(5000..4000 + KEYS_MAX);
        assert_eq!((count(&first), count(&second)), (5000, 1000));
        assert_eq!(journal.0.lock().hashes.len(), KEYS_MAX);
        drop((first, second));
        assert_eq!(journal.0.lock().hashes.capacity(), 0);
    }
}
