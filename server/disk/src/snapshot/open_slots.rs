//! The open slots (those in the MIGRATING or IMPORTING state) in the snapshot of a full sync.
//!
//! As in Valkey, they are neither saved in data files nor loaded from them: nodes.conf has a newer state than any file.

use super::SnapshotService;
use std::sync::{Arc, Weak};

/// The AUX field that lists the open slots. Redis ignores it.
pub(super) const FIELD: &[u8] = b"cluster-slot-states";

/// The owner of a cluster node's open slots.
pub trait OpenSlotKeeper: Send + Sync {
    /// Returns the value of the AUX field, which is empty if no slot is open.
    fn encode(&self) -> String;

    /// Replaces the open slots with those in a snapshot from the node with the ID `master`.
    fn adopt(&self, master: &str, field: &[u8]);
}

impl SnapshotService {
    /// Called once in cluster mode, before the first snapshot.
    pub fn set_open_slot_keeper(&self, keeper: Weak<dyn OpenSlotKeeper>) {
        self.open_slot_keeper.get_or_init(|| keeper);
    }

    /// Returns `None` outside cluster mode.
    pub fn open_slot_keeper(&self) -> Option<Arc<dyn OpenSlotKeeper>> {
        self.open_slot_keeper.get()?.upgrade()
    }
}
