//! Polls a node's INFO during a scan, to track its free memory, evictions and writes.
//!
//! Unsent replies count toward `maxmemory`, so a reply that exceeds the free memory evicts keys or makes writes fail.

use client::{Client, InfoReply, NodeError};
use common::clock::Stopwatch;
use std::time::UNIX_EPOCH;

/// The margin of error in our estimate of a server's clock.
pub const CLOCK_MARGIN_MS: i64 = 1000;
const REFRESH_MS: u64 = 100;
const CHANGES_FIELD: &str = "rdb_changes_since_last_save";
/// The lower bound on a pipeline's reply budget. Redis allocates a reply buffer of this size for every client, so even
/// a full node has room for it.
const PIPELINE_BYTES_MIN: u64 = 16 << 10;
const PIPELINE_BYTES_MAX: u64 = 1 << 20;
/// Values up to this size are always read with a single DUMP. Redis sends such a reply in one write, so splitting the
/// value would gain little.
const DUMP_BYTES_MIN: u64 = 64 << 10;
/// A value that cannot be read in pieces is still read if it is no larger than this, even if the node has no free
/// memory. An application that reads the value puts the same pressure on the node.
const INDIVISIBLE_BYTES_MIN: u64 = 1 << 20;

/// Returns the current Unix time on this machine.
pub(crate) fn unix_ms() -> i64 {
    common::clock::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Whether a directive is set to `yes`. Returns `None` if the node does not tell.
pub(crate) fn is_enabled(client: &mut Client, directive: &str) -> Result<Option<bool>, NodeError> {
    Ok(client.config_get(directive)?.ok().flatten().map(|value| value == "yes"))
}

pub(crate) struct InfoMonitor {
    /// The latest INFO.
    pub info: InfoReply,
    age: Stopwatch,
    /// The value of `replica-ignore-maxmemory`, if it is known.
    replica_ignores_limit: Option<bool>,
    /// The number of keys evicted since the first INFO.
    pub evicted_keys: u64,
    /// The number of changes since the first INFO. Each new key counts at least once.
    pub changes: u64,
    /// Whether the node has added or removed keys without reporting a change count in INFO.
    pub has_uncounted_changes: bool,
}

impl InfoMonitor {
    pub(crate) fn new(client: &mut Client, info: InfoReply) -> Result<InfoMonitor, NodeError> {
        let matters = !info.is_master() && info.free_bytes().is_some();
        let replica_ignores_limit =
            if matters { is_enabled(client, "replica-ignore-maxmemory")? } else { None };
        Ok(InfoMonitor {
            info,
            age: Stopwatch::start(),
            replica_ignores_limit,
            evicted_keys: 0,
            changes: 0,
            has_uncounted_changes: false,
        })
    }

    pub(crate) fn refresh(&mut self, client: &mut Client) -> Result<(), NodeError> {
        let info = client.info()?;
        let increase = |name| {
            let [before, now] = [&self.info, &info].map(|info| info.number(name).unwrap_or(0));
            // If the counter decreased, a save or CONFIG RESETSTAT has reset it, so count from zero.
            now.checked_sub(before).unwrap_or(now)
        };
        self.evicted_keys = self.evicted_keys.saturating_add(increase("evicted_keys"));
        self.changes = self.changes.saturating_add(increase(CHANGES_FIELD));
        self.has_uncounted_changes |= info.number(CHANGES_FIELD).is_none()
            && (info.keys() != self.info.keys()
                || increase("expired_keys") > 0
                || increase("evicted_keys") > 0);
        self.info = info;
        self.age = Stopwatch::start();
        Ok(())
    }

    pub(crate) fn refresh_if_stale(&mut self, client: &mut Client) -> Result<(), NodeError> {
        if self.age.elapsed_ms() >= REFRESH_MS { self.refresh(client) } else { Ok(()) }
    }

    fn free_bytes(&self) -> u64 {
        // By default, a replica ignores its limit. One that has evicted keys probably does not.
        let has_not_evicted = || self.info.number("evicted_keys") == Some(0);
        if self.info.link().is_some() && self.replica_ignores_limit.unwrap_or_else(has_not_evicted) {
            return u64::MAX;
        }
        self.info.free_bytes().unwrap_or(u64::MAX)
    }

    /// Returns the byte limit for one pipeline's replies. Most of the free memory is left for other clients.
    pub(crate) fn pipeline_bytes(&self) -> u64 {
        (self.free_bytes() / 4).clamp(PIPELINE_BYTES_MIN, PIPELINE_BYTES_MAX)
    }

    /// Returns the size above which a value is read in pieces.
    pub(crate) fn dump_bytes(&self) -> u64 {
        (self.free_bytes() / 4).max(DUMP_BYTES_MIN)
    }

    /// Returns the size above which a value or element that cannot be split is not read at all.
    pub(crate) fn indivisible_bytes(&self) -> u64 {
        (self.free_bytes() / 2).max(INDIVISIBLE_BYTES_MIN)
    }

    /// Whether the whole dataset fits in half of the free memory, so that keys of unknown size can be read safely.
    pub(crate) fn has_room_for_dataset(&self) -> bool {
        self.info.counted_bytes() <= self.free_bytes() / 2
    }
}
