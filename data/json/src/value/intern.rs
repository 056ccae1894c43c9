//! Interns frequent strings and member name lists, so that they share memory within and across documents.
//!
//! Each thread has fixed-size, direct-mapped caches. A string is cached when it hits the same entry twice in a row, so
//! strings that occur only once are never cached. No lock is needed, and dropping a value does not touch the cache.

use super::block::SharedAllocation;
use foldhash::fast::FixedState;
use std::cell::RefCell;
use std::hash::BuildHasher;

const CACHE_ENTRIES: usize = 2048;
/// Strings longer than this use a separate cache with fewer entries. This limits wasted memory, because a cache keeps
/// strings alive after their documents are deleted.
const MAX_TEXT_BYTES: usize = 256;
/// Maximum length of an interned string.
const MAX_LONG_TEXT_BYTES: usize = 32 << 10;
/// Maximum size of an interned list of member names.
const MAX_NAMES_BYTES: usize = 4096;

#[derive(Clone, Default)]
struct CacheEntry {
    last_hash: u64,
    kept: Option<SharedAllocation<(), u8>>,
}

struct InternCache(Vec<CacheEntry>);

thread_local! {
    static TEXTS: RefCell<InternCache> = RefCell::new(InternCache(vec![CacheEntry::default(); CACHE_ENTRIES]));
    static LONG_TEXTS: RefCell<InternCache> = RefCell::new(InternCache(vec![CacheEntry::default(); CACHE_ENTRIES / 32]));
    static NAMES: RefCell<InternCache> = RefCell::new(InternCache(vec![CacheEntry::default(); CACHE_ENTRIES / 4]));
}

impl InternCache {
    /// Returns a block containing `bytes`, from the cache if possible. Calls `is_valid` only on a cache miss, and
    /// returns `None` if that check fails.
    #[inline]
    fn share(&mut self, bytes: &[u8], is_valid: impl FnOnce() -> bool) -> Option<SharedAllocation<(), u8>> {
        let hash = FixedState::default().hash_one(bytes);
        let index = hash as usize & (self.0.len() - 1);
        let place = &mut self.0[index];
        if let Some(kept) = &place.kept
            && kept.slice == *bytes
        {
            return Some(kept.clone());
        }
        let block = is_valid().then(|| SharedAllocation::from_header_and_slice((), bytes))?;
        if place.last_hash == hash {
            place.kept = Some(block.clone());
        }
        place.last_hash = hash;
        Some(block)
    }
}

pub(super) fn text(bytes: &[u8]) -> SharedAllocation<(), u8> {
    let table = if bytes.len() <= MAX_TEXT_BYTES { &TEXTS } else { &LONG_TEXTS };
    let shared = (bytes.len() <= MAX_LONG_TEXT_BYTES)
        .then(|| table.with_borrow_mut(|table| table.share(bytes, || true)));
    shared.flatten().unwrap_or_else(|| SharedAllocation::from_header_and_slice((), bytes))
}

/// Interns an encoded list of member names. If the list is not cached, calls `is_valid` and returns `None` if the check
/// fails.
pub(super) fn names(bytes: &[u8], is_valid: impl FnOnce() -> bool) -> Option<SharedAllocation<(), u8>> {
    if bytes.len() > MAX_NAMES_BYTES {
        return is_valid().then(|| SharedAllocation::from_header_and_slice((), bytes));
    }
    NAMES.with_borrow_mut(|table| table.share(bytes, is_valid))
}

/// Interns a list of member names that is known to be valid.
pub(super) fn valid_names(bytes: &[u8]) -> SharedAllocation<(), u8> {
    names(bytes, || true).expect("the list is not refused")
}
