//! Saves the RDB file soon after this shard gains slots, because the previous owner will no longer persist the keys in
//! those slots.
//!
//! This is needed on replicas and after key-by-key migrations. The target of an atomic migration already saves before
//! it takes the slots.

use cluster::Routing;
use config::Settings;
use disk::Disk;
use os::clock;
use protocol::{SLOT_COUNT, Slot};
use std::sync::Arc;
use store::Dataset;

/// The delay before saving, so that slots gained in quick succession share one save.
const DELAY_MS: i64 = 1000;

pub(crate) struct PostImportSaveScheduler {
    routing: Arc<Routing>,
    /// When the next save is due, in monotonic time.
    save_at_ms: Option<i64>,
}

impl PostImportSaveScheduler {
    pub(crate) fn new(routing: Arc<Routing>) -> PostImportSaveScheduler {
        PostImportSaveScheduler { routing, save_at_ms: None }
    }

    pub(crate) fn cron(&mut self, routing: Arc<Routing>, settings: &Settings, data: &Dataset, disk: &Disk) {
        let now_ms = clock::steady_ms();
        let before = std::mem::replace(&mut self.routing, routing);
        let now = &self.routing;
        if settings.appendonly || settings.save.is_empty() {
            self.save_at_ms = None;
            return;
        }
        let master = |routing: &Routing| routing.myself().master.map(|index| routing.node(index).id);
        let is_gained =
            |slot| now.is_in_my_shard(slot) && !before.is_in_my_shard(slot) && before.owner(slot).is_some();
        if !Arc::ptr_eq(&before, now)
            && master(&before) == master(now)
            && (0..SLOT_COUNT as u16).filter_map(Slot::new).any(is_gained)
        {
            self.save_at_ms.get_or_insert(now_ms + DELAY_MS);
        }
        self.save_at_ms.take_if(|at_ms| {
            *at_ms <= now_ms
                && !data.is_incomplete()
                && (data.changes() <= disk.saves().changes_at_save() || disk.snapshots().start_save())
        });
    }
}
