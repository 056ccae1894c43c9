//! Compresses strings again after commands have edited them in place.
//!
//! An edit decompresses a string, which then stays uncompressed for a second so that further edits are fast. The extra
//! memory does not count toward `maxmemory`, so it causes no evictions, but it is limited by a budget. If the budget is
//! exhausted, the command recompresses the string immediately.

use crate::Dataset;
use keyspace::compression::convert_key;
use keyspace::table::TableItem;
use keyspace::{Entry, EntryMut};
use os::clock;
use os::work_memory::{MemoryCharge, QUEUED};
use parking_lot::Mutex;
use std::collections::VecDeque;

const PLAIN_MS: i64 = 1000;
/// On a node at its memory limit, the budget is the limit divided by this value, capped at [`MAX_OVERSHOOT_BYTES`].
const OVERSHOOT_DIVISOR: u64 = 16;
const MAX_OVERSHOOT_BYTES: u64 = 64 << 20;
/// The maximum budget, however much memory is free. New writes can use up the free memory quickly, so the backlog must
/// stay small enough for the `compression` thread to recompress it before they do.
const MAX_BUDGET_BYTES: u64 = 256 << 20;

fn budget_bytes(limit_bytes: u64, used_bytes: u64) -> u64 {
    let overshoot_bytes = MAX_OVERSHOOT_BYTES.min(limit_bytes / OVERSHOOT_DIVISOR);
    (limit_bytes.saturating_sub(used_bytes) / 2).clamp(overshoot_bytes, MAX_BUDGET_BYTES)
}

#[derive(Default)]
pub(super) struct EditedStrings(Mutex<EditedStringQueue>);

#[derive(Default)]
struct EditedStringQueue {
    strings: VecDeque<EditedString>,
    /// The total extra memory that the queued strings use.
    bytes: usize,
}

struct EditedString {
    db: usize,
    key: Box<[u8]>,
    due_ms: i64,
    charge: MemoryCharge,
}

impl EditedStrings {
    /// Queues a string for recompression. Returns false if that would exceed the budget.
    fn push(&self, string: EditedString, budget_bytes: u64) -> bool {
        let mut queue = self.0.lock();
        let fits = (queue.bytes + string.charge.bytes()) as u64 <= budget_bytes;
        if fits {
            queue.bytes += string.charge.bytes();
            queue.strings.push_back(string);
        }
        fits
    }

    fn pop_due(&self, now_ms: i64) -> Option<EditedString> {
        let EditedStringQueue { strings, bytes } = &mut *self.0.lock();
        strings.front().filter(|string| string.due_ms <= now_ms)?;
        let string = strings.pop_front()?;
        *bytes -= string.charge.bytes();
        if strings.len() < strings.capacity() / 4 {
            strings.shrink_to_fit();
        }
        Some(string)
    }
}

impl Dataset {
    /// Applies `edit` to the string in `entry`, and arranges for it to be compressed afterward. Requires: compression
    /// is on.
    #[inline(never)]
    pub(crate) fn edit_and_compress<R>(
        &self,
        db: usize,
        entry: &mut EntryMut<'_>,
        edit: impl FnOnce(&mut EntryMut<'_>) -> R,
    ) -> R {
        let length_class = |entry: &Entry| entry.compressible().map(|string| string.len().ilog2());
        let old_class = length_class(entry);
        let compressed_bytes = entry.is_compressed().then(|| entry.unshared_bytes());
        let result = edit(entry);
        let must_compress = match (compressed_bytes, length_class(entry)) {
            (_, None) => false,
            (Some(compressed_bytes), _) => !self.compress_later(db, entry, compressed_bytes),
            // Try to compress an uncompressed string whenever its length crosses a power of two.
            (None, new_class) => new_class != old_class,
        };
        if must_compress {
            entry.compress(self.keyspace.compression());
        }
        result
    }

    /// Schedules the recompression of `entry`. Returns false if the budget is used up.
    fn compress_later(&self, db: usize, entry: &Entry, compressed_bytes: usize) -> bool {
        let key = entry.key();
        let due_ms = clock::steady_ms() + PLAIN_MS;
        let plain_bytes = entry.unshared_bytes();
        let charge = QUEUED
            .charge(plain_bytes.saturating_sub(compressed_bytes) + size_of::<EditedString>() + key.len());
        let budget_bytes = budget_bytes(self.smallest_limit_bytes(), os::memory::used_bytes());
        self.compression.edits.push(EditedString { db, key: key.into(), due_ms, charge }, budget_bytes)
    }

    /// Compresses one string that is due at `now_ms`. Returns false if there is none, or its slot is busy.
    ///
    /// Requires: no slot is locked.
    pub(super) fn compress_edited_string(&self, now_ms: i64) -> bool {
        let Some(string) = self.compression.edits.pop_due(now_ms) else { return false };
        let is_done = convert_key(&self.keyspace, string.db, &string.key);
        if !is_done {
            self.compression.edits.push(string, u64::MAX);
        }
        is_done
    }

    pub(super) fn compress_edited_strings(&self, now_ms: i64) {
        while self.compress_edited_string(now_ms) {}
    }
}
