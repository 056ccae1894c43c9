//! Single-slot snapshots for slot migration. Each has its own log offset and needs no exclusive access, so these
//! snapshots and full snapshots never block each other.

use super::collector::KeyCollector;
use super::pace::delay_keys;
use super::writer::{KeyEncoder, SnapshotWriter};
use super::{Progress, Snapshots};
use keyspace::SlotSaver;
use protocol::Slot;
use std::io::{self, Write};
use std::sync::Arc;
use store::Throttle;

/// Snapshots one slot at a time. Must be used on the thread that created it.
pub struct SlotSnapshots<'s> {
    snapshots: &'s Snapshots,
    collector: Arc<KeyCollector>,
    throttle: Throttle,
}

impl Snapshots {
    pub fn of_slots(&self) -> SlotSnapshots<'_> {
        let collector = KeyCollector::new(KeyEncoder::Migration, Arc::default());
        self.running.lock().push((None, collector.clone()));
        SlotSnapshots { snapshots: self, collector, throttle: Throttle::new(self.gate.threads()) }
    }
}

impl SlotSnapshots<'_> {
    pub fn progress(&self) -> &Progress {
        &self.collector.progress
    }

    /// Begins the snapshot of a slot, and returns its offset in the write log. Returns `None` if the slot stays locked.
    pub fn begin(&self, slot: Slot) -> Option<u64> {
        let data = &self.snapshots.data;
        let saver: Arc<dyn SlotSaver> = self.collector.clone();
        let _no_exclusive = self.snapshots.gate.enter_background();
        data.keyspace().begin_slot_snapshot(slot, &saver, || data.log().end())
    }

    /// Writes the commands that create the keys of that slot. `db` is the database that is selected in `out`.
    pub fn write(
        &mut self,
        slot: Slot,
        out: impl Write,
        db: &mut Option<usize>,
        is_wanted: impl Fn() -> bool,
    ) -> io::Result<()> {
        let data = &self.snapshots.data;
        let mut writer = SnapshotWriter::Commands(out);
        loop {
            let is_complete = data.keyspace().step_slot_snapshot(slot);
            let delay = |keys| delay_keys(&self.snapshots.config, keys, &is_wanted);
            self.collector
                .drain(data.keyspace(), &mut writer, db, delay, || _ = self.throttle.pause_if_due())?;
            if is_complete {
                return Ok(());
            }
        }
    }
}

impl Drop for SlotSnapshots<'_> {
    fn drop(&mut self) {
        self.collector.close();
        self.snapshots.note_ended(&self.collector);
    }
}
