//! Checks that a scan found as many keys as the node reports. A scan through a proxy can miss keys, for example during
//! resharding.

use crate::monitor::InfoMonitor;
use crate::spill::{self, SpillBuffer};
use client::{Client, InfoReply, attribute};
use common::Error;
use twox_hash::XxHash3_128;

const ABSENT: &[u8] = &[0];

/// The keys that the scan of one database has found.
pub(crate) struct ScanCoverage {
    db: u64,
    /// Hashes of the key names seen. A counter would not do, because SCAN can return a name more than once.
    names: SpillBuffer,
    keys_before: u64,
    changes_before: u64,
}

/// A scan that has found too few keys.
pub struct ScanShortfall {
    found: u64,
    counted: u64,
    /// The user's key permissions hide keys from SCAN.
    pub(crate) has_hidden_keys: bool,
}

impl std::fmt::Display for ScanShortfall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "returned only {} of its {} keys", self.found, self.counted)?;
        if self.has_hidden_keys {
            write!(f, " (to see all, the user needs the ACL rule %R~*)")?;
        }
        Ok(())
    }
}

impl ScanCoverage {
    /// Starts tracking a scan by recording the node's current key and write counts.
    ///
    /// Requires: `db` is selected.
    pub(crate) fn begin(
        db: u64,
        client: &mut Client,
        monitor: &mut InfoMonitor,
    ) -> Result<ScanCoverage, Error> {
        let keys_before = count_keys(db, client, monitor)?;
        Ok(ScanCoverage { db, names: SpillBuffer::default(), keys_before, changes_before: monitor.changes })
    }

    /// Records a name that SCAN has returned.
    pub(crate) fn add(&mut self, name: &[u8]) -> Result<(), Error> {
        self.names.push(&XxHash3_128::oneshot(name).to_le_bytes(), &[])
    }

    /// Records that a scanned key no longer existed when its value was read.
    pub(crate) fn add_absent(&mut self, name: &[u8]) -> Result<(), Error> {
        self.names.push(&XxHash3_128::oneshot(name).to_le_bytes(), ABSENT)
    }

    /// Returns a `ScanShortfall` if the scan missed keys. One missing key is tolerated per write that the node processed
    /// during the scan, because SCAN need not return keys that are created or deleted while it runs.
    pub(crate) fn finish(
        self,
        client: &mut Client,
        monitor: &mut InfoMonitor,
        is_restricted: bool,
    ) -> Result<Option<ScanShortfall>, Error> {
        // Use the lower of the key counts before and after the scan, so that new keys do not appear to be missing when
        // a proxy reports no write count.
        let counted = count_keys(self.db, client, monitor)?.min(self.keys_before);
        let mut found = 0;
        spill::for_each_name(&[(0, &self.names)], &mut |_, records| {
            found += u64::from(records.iter().all(|(_, data)| *data != ABSENT));
            Ok(())
        })?;
        if found < counted && is_restricted && monitor.info.is_balas() && has_hidden_keys(client)? {
            return Ok(Some(ScanShortfall { found, counted, has_hidden_keys: true }));
        }
        let missing = counted.saturating_sub(found).saturating_sub(monitor.changes - self.changes_before);
        let is_complete = missing == 0
            || monitor.has_uncounted_changes
            || missing <= expiring_keys(&monitor.info, self.db)
                && may_keep_expired_keys(client, &monitor.info)?;
        Ok((!is_complete).then_some(ScanShortfall { found, counted, has_hidden_keys: false }))
    }
}

/// Whether a Balas node has keys that the user may not read. `SCAN USAGE` returns an empty array for each.
fn has_hidden_keys(client: &mut Client) -> Result<bool, Error> {
    let mut cursor = "0".to_owned();
    loop {
        let page = client.request(&["SCAN", &cursor, "USAGE", "1", "1", "COUNT", "1000"])?;
        let [next, keys] = page.items() else { return Ok(false) };
        let is_found = keys.items().iter().any(|key| key.items().is_empty());
        cursor = next.text();
        if is_found || cursor == "0" {
            return Ok(is_found);
        }
    }
}

/// Returns the number of keys in `db`, or 0 if the node does not report it.
fn count_keys(db: u64, client: &mut Client, monitor: &mut InfoMonitor) -> Result<u64, Error> {
    monitor.refresh(client)?;
    if let Some(keys) = database_field(&monitor.info, db, "keys") {
        return Ok(keys);
    }
    // Fall back to DBSIZE, because a proxy may omit key counts from INFO.
    match client.request(&["DBSIZE"]) {
        Err(error) if error.cause.is_unavailable() => Ok(0),
        reply => Ok(reply?.integer().and_then(|keys| keys.try_into().ok()).unwrap_or(0)),
    }
}

fn database_field(info: &InfoReply, db: u64, name: &str) -> Option<u64> {
    attribute(info.text(&format!("db{db}")), ',', name)?.parse().ok()
}

/// Returns the number of keys with a TTL, plus the number of keys that contain fields with a TTL.
fn expiring_keys(info: &InfoReply, db: u64) -> u64 {
    let field = |name| database_field(info, db, name).unwrap_or(0);
    field("expires").saturating_add(field("subexpiry").max(field("keys_with_volatile_items")))
}

/// Whether the node's key count may include expired keys. On a master, SCAN deletes them, but a replica or a paused
/// master only hides them.
fn may_keep_expired_keys(client: &mut Client, info: &InfoReply) -> Result<bool, Error> {
    if !info.is_master() {
        return Ok(true);
    }
    match info.text("paused_actions") {
        // Redis does not report whether it is paused, so check whether CLIENT PAUSE was ever called. Redis 6 has no
        // per-subcommand statistics, so any CLIENT call counts there.
        "" => {
            let stats = client.info_section("commandstats")?;
            let calls = |name| attribute(stats.text(name), ',', "calls").unwrap_or("0");
            Ok(calls("cmdstat_client|pause") != "0" || calls("cmdstat_client") != "0")
        }
        actions => Ok(actions != "none"),
    }
}
