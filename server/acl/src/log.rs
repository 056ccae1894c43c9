//! ACL LOG: denied commands and logins, newest first. Repeated denials are merged into one entry with a count.

use crate::selector::DenialReason;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use strum::EnumCount;

/// Number of recent entries searched for a matching denial.
const MERGE_SEARCH_DEPTH: usize = 10;
/// The maximum time between two denials that are merged.
const MERGE_WINDOW_MS: i64 = 60_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr, strum::EnumCount)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum AclLogReason {
    Command,
    Key,
    Channel,
    Auth,
    Database,
}

impl From<DenialReason> for AclLogReason {
    fn from(denied: DenialReason) -> AclLogReason {
        match denied {
            DenialReason::Database(_) => AclLogReason::Database,
            DenialReason::Command => AclLogReason::Command,
            DenialReason::AllKeys | DenialReason::Key(_) => AclLogReason::Key,
            DenialReason::Channel(_) | DenialReason::SentinelHello => AclLogReason::Channel,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum AclLogContext {
    Toplevel,
    Multi,
    Lua,
}

/// An access that was denied.
pub struct Denial {
    pub reason: AclLogReason,
    pub context: AclLogContext,
    /// The command, key or channel.
    pub object: Box<[u8]>,
    pub user: Box<[u8]>,
    /// The client as CLIENT LIST shows it.
    pub client: String,
}

pub struct AclLogEntry {
    pub id: u64,
    pub count: u64,
    pub created_ms: i64,
    pub updated_ms: i64,
    pub what: Denial,
}

#[derive(Default)]
pub struct AclLog {
    entries: Mutex<(u64, VecDeque<AclLogEntry>)>,
    counts: [AtomicU64; AclLogReason::COUNT],
}

impl AclLog {
    pub fn add(&self, max_len: usize, now_ms: i64, what: Denial) {
        self.counts[what.reason as usize].fetch_add(1, Ordering::Relaxed);
        let mut guard = self.entries.lock();
        let (next_id, entries) = &mut *guard;
        let repeats = |entry: &AclLogEntry| {
            let other = &entry.what;
            (other.reason, other.context) == (what.reason, what.context)
                && (now_ms - entry.updated_ms).abs() <= MERGE_WINDOW_MS
                && (&other.object, &other.user) == (&what.object, &what.user)
        };
        if let Some(at) = entries.iter().take(MERGE_SEARCH_DEPTH).position(repeats)
            && let Some(mut entry) = entries.remove(at)
        {
            entry.count += 1;
            entry.updated_ms = now_ms;
            entry.what.client = what.client;
            entries.push_front(entry);
            return;
        }
        entries.push_front(AclLogEntry {
            id: *next_id,
            count: 1,
            created_ms: now_ms,
            updated_ms: now_ms,
            what,
        });
        *next_id += 1;
        entries.truncate(max_len);
    }

    pub fn reset(&self) {
        self.entries.lock().1.clear();
    }

    /// Selects up to `count` of the newest entries, and calls `show` with their number and an iterator over them.
    pub fn show(&self, count: usize, mut show: impl FnMut(usize, &mut dyn Iterator<Item = &AclLogEntry>)) {
        let entries = &self.entries.lock().1;
        let count = count.min(entries.len());
        show(count, &mut entries.iter().take(count));
    }

    /// Returns the total number of denials for this reason.
    pub fn count(&self, reason: AclLogReason) -> u64 {
        self.counts[reason as usize].load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_are_counted_and_old_entries_are_removed() {
        let log = AclLog::default();
        let what = |object: &[u8]| Denial {
            reason: AclLogReason::Key,
            context: AclLogContext::Toplevel,
            object: object.into(),
            user: b"u".as_slice().into(),
            client: String::new(),
        };
        for (now_ms, object) in [(0, b"a"), (1, b"b"), (2, b"a"), (3, b"c"), (90_000, b"a")] {
            log.add(3, now_ms, what(object));
        }
        let mut seen = Vec::new();
        log.show(9, |len, entries| {
            seen.push((len as u64, 0, 0));
            seen.extend(entries.map(|entry| (entry.id, entry.count, entry.updated_ms)));
        });
        assert_eq!(seen, [(3, 0, 0), (3, 1, 90_000), (2, 1, 3), (0, 2, 2)]);
        assert_eq!((log.count(AclLogReason::Key), log.count(AclLogReason::Auth)), (5, 0));
    }
}
