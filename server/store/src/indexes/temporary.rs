//! The idle time of TEMPORARY indexes, and the removal of their keys.

use super::LiveIndex;
use os::{ShrinkIfSparse, clock, log};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// When an index was last used, in steady-clock milliseconds.
pub(super) struct LastUseTime(AtomicI64);

impl Default for LastUseTime {
    fn default() -> LastUseTime {
        LastUseTime(clock::steady_ms().into())
    }
}

impl LiveIndex {
    pub fn note_use(&self) {
        self.note_earlier_use(0);
    }

    pub fn note_earlier_use(&self, ago_ms: i64) {
        if self.definition.idle_max_ms.is_some() {
            self.last_use.0.fetch_max(clock::steady_ms().saturating_sub(ago_ms), Relaxed);
        }
    }

    pub fn idle_ms(&self) -> i64 {
        clock::steady_ms() - self.last_use.0.load(Relaxed)
    }

    /// Records whether a key's current value was written by a client of this node.
    pub(crate) fn set_written(&self, key: &[u8], is_written: bool) {
        if !self.definition.deletes_only_written_keys() {
            return;
        }
        let mut written = self.written.lock();
        if is_written {
            written.insert(key.into());
        } else if written.remove(key) {
            written.shrink_if_sparse();
        }
    }

    /// Whether this indexed key may be deleted together with the index.
    pub fn may_delete(&self, key: &[u8]) -> bool {
        !self.definition.deletes_only_written_keys() || self.written.lock().contains(key)
    }

    /// Logs `The search index 'NAME' {predicate}.`
    pub fn log(&self, predicate: &str) {
        let name = self.definition.name().escape_ascii().to_string();
        log::notice(&format!("The search index '{}' {predicate}.", log::user_data(&name)));
    }

    pub fn log_deletion(&self, keys: usize) {
        if keys > 0 {
            self.log(&format!("has deleted {keys} of this node's keys"));
        }
    }

    pub fn is_overdue(&self) -> bool {
        self.definition.idle_max_ms.is_some_and(|max_ms| self.idle_ms() >= max_ms)
    }
}
