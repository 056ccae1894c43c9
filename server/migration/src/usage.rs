//! Transfers the keys' LRU idle times and LFU counters to the target, so that it does not evict hot keys before cold
//! ones.
//!
//! The message format is `CLUSTER SYNCSLOTS USAGE db key usage [key usage ...]`. Each `usage` is five bytes: the LFU
//! counter, followed by the idle time in seconds as a big-endian `u32`.

use crate::JobContext;
use crate::walk::walk;
use keyspace::access::{lfu_counter, lru_idle_ms};
use keyspace::table::TableItem;
use os::data_clock;
use persistence::rdb::AccessInfo;
use protocol::number::parse_u64;
use protocol::{Argv, Slot};
use store::encode_syncslots;

impl JobContext<'_> {
    /// Returns encoded USAGE messages covering all keys in the migrating slots.
    pub(crate) fn usage_messages(&self) -> impl Iterator<Item = Vec<u8>> {
        let config = self.settings().lfu_config();
        walk(self.data, self.job.slots.iter(), move |db, entries| {
            let db = db.to_string();
            let now_ms = data_clock::now_ms();
            let usages = Vec::from_iter(entries.map(|entry| {
                let [.., a, b, c, d] = (lru_idle_ms(entry.access(), now_ms) / 1000).to_be_bytes();
                (entry.key(), [lfu_counter(entry.access(), now_ms, config), a, b, c, d])
            }));
            let mut words = vec![&b"USAGE"[..], db.as_bytes()];
            words.extend(usages.iter().flat_map(|(key, usage)| [*key, &usage[..]]));
            encode_syncslots(&words)
        })
    }

    /// Applies a USAGE message to the imported keys. Returns `None` if it is invalid.
    pub(crate) fn apply_usage(&self, argv: Argv<'_>) -> Option<()> {
        let policy = self.settings().maxmemory_policy;
        let now_ms = data_clock::now_ms();
        let mut words = argv.iter().skip(3);
        let db = self.data.keyspace().db(parse_u64(words.next()?)? as usize)?;
        while let Some(key) = words.next() {
            let [freq, idle_s @ ..] = <[u8; 5]>::try_from(words.next()?).ok()?;
            let usage = AccessInfo {
                idle_s: Some(u32::from_be_bytes(idle_s).into()),
                freq: Some(freq),
                ..AccessInfo::default()
            };
            let slot = Some(Slot::of(key)).filter(|slot| self.job.slots.contains(*slot))?;
            if db.key_count(slot) > 0 {
                db.lock(slot).get_and_touch(key, |_| usage.access(policy, now_ms));
            }
        }
        Some(())
    }
}
