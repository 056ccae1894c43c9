//! Limits the memory that searches allocate. The limit is enforced through each search's [`Deadline`](crate::Deadline).

use crate::{Result, SearchError};
use config::Settings;
use config::container::{ProcessCgroups, system_memory_bytes};
use os::memory;
use os::work_memory::SEARCHES;
use std::cell::Cell;

/// A search that uses at most this much memory is exempt from the limits, so that large searches cannot starve small
/// ones.
const SMALL_BYTES: u64 = 1 << 20;
/// The minimum for automatic limits. Only an explicit `search-max-memory` can be lower.
const MIN_BYTES: u64 = 32 << 20;
/// The default limit is the container's or machine's memory divided by this.
const DEFAULT_DIVISOR: u64 = 8;
/// Roughly how many copies of a reply's content are in memory: in the hits, in shard messages and in a growing buffer.
const COPIES_OF_REPLY: u64 = 4;

thread_local! {
    static LIMIT: Cell<Option<MemoryLimit>> = const { Cell::new(None) };
    static IS_EXCEEDED: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Copy)]
pub struct MemoryLimit {
    own_bytes: u64,
    pub(crate) all_bytes: u64,
}

impl MemoryLimit {
    /// Computes the limits for one search. `reply_bytes` is the maximum reply size allowed for the client.
    pub fn new(settings: &Settings, reply_bytes: usize) -> MemoryLimit {
        let usable_bytes = ProcessCgroups::own().last_limit_bytes().unwrap_or_else(system_memory_bytes);
        let limits = [usable_bytes / DEFAULT_DIVISOR, settings.maxmemory_bytes];
        let all_bytes = match settings.search_max_memory_bytes {
            0 => limits.into_iter().filter(|&bytes| bytes > 0).min().unwrap_or(u64::MAX).max(MIN_BYTES),
            bytes => bytes,
        };
        MemoryLimit {
            own_bytes: COPIES_OF_REPLY.saturating_mul(reply_bytes as u64).max(MIN_BYTES),
            all_bytes,
        }
    }

    /// Returns the size that a reply may have now.
    pub fn reply_bytes_max(self) -> usize {
        self.all_bytes.saturating_sub(SEARCHES.bytes()).max(SMALL_BYTES) as usize
    }

    /// Runs a search under this limit. Its allocations do not count toward `maxmemory`.
    pub fn run(self, search: impl FnOnce() -> Result<()>) -> Result<()> {
        LIMIT.set(Some(self));
        let result = memory::as_search(search);
        LIMIT.set(None);
        let is_exceeded = IS_EXCEEDED.take();
        result.map_err(|error| if is_exceeded { SearchError::TooLarge } else { error })
    }
}

/// Whether this thread's search has exceeded its limit. Once true, stays true until the search ends.
pub(crate) fn is_exceeded() -> bool {
    !has_room_for(0)
}

/// Whether this thread's search may allocate `more_bytes`. If not, it counts as having exceeded its limit.
pub fn has_room_for(more_bytes: u64) -> bool {
    let bytes = memory::search_bytes().saturating_add(more_bytes);
    let all_bytes = || SEARCHES.bytes().saturating_add(more_bytes);
    if bytes > SMALL_BYTES
        && LIMIT.get().is_some_and(|limit| bytes > limit.own_bytes || all_bytes() > limit.all_bytes)
    {
        IS_EXCEEDED.set(true);
    }
    !IS_EXCEEDED.get()
}
