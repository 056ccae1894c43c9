//! Saves the graphs of vector indexes in snapshots, and restores them after a load.

use super::IndexRegistry;
use crate::Dataset;
use os::memory;
use os::work_memory::{MemoryCharge, QUEUED};
use std::io;
use std::sync::Arc;

/// The graphs from a loaded file, kept until the indexes have scanned the file's keys.
pub(super) struct LoadedGraphs {
    parts: Vec<Vec<u8>>,
    _charge: MemoryCharge,
}

impl IndexRegistry {
    /// Stores the serialized graphs from a loaded file until they can be restored. Requires: that file's keys and index
    /// definitions are installed.
    pub fn set_loaded_graphs(&self, parts: Vec<Vec<u8>>) {
        let _charge = QUEUED.charge_blocks(parts.iter().map(Vec::capacity));
        *self.loaded_graphs.lock() =
            (self.is_any() && !parts.is_empty()).then(|| Arc::new(LoadedGraphs { parts, _charge }));
        self.wake();
    }

    /// Whether loaded graphs are waiting to be restored. No graph may be built in the meantime.
    pub fn has_loaded_graphs(&self) -> bool {
        self.loaded_graphs.lock().is_some()
    }

    /// Serializes all graphs, calling `write` with each chunk.
    pub fn save_graphs(&self, mut write: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        // If loaded graphs have not been restored yet, write them back unchanged. This happens when a replica rewrites
        // its AOF right after a full sync.
        let loaded = self.loaded_graphs.lock().clone();
        if let Some(loaded) = loaded {
            return loaded.parts.iter().try_for_each(|part| write(part));
        }
        for live in self.current().iter() {
            live.read(&|| false, |index| index.save_graphs().try_for_each(|part| write(&part)))
                .transpose()?;
        }
        Ok(())
    }
}

impl Dataset {
    /// Installs the loaded graphs once the indexes have scanned all keys. Returns whether they were installed.
    pub fn restore_graphs(&self) -> bool {
        let loaded = self.indexes.loaded_graphs.lock().clone();
        let Some(loaded) = loaded.filter(|_| !self.loading.is_alone() && !self.is_scanning_after_load())
        else {
            return false;
        };
        for live in self.indexes.current().iter() {
            let count = live.changes();
            while live.apply_some(count) {}
            let complete =
                memory::as_search(|| live.read(&|| false, |index| index.restore_graphs(&loaded.parts)));
            if let Some(complete) = complete {
                live.change(complete);
            }
        }
        self.indexes.loaded_graphs.lock().take_if(|current| Arc::ptr_eq(current, &loaded));
        true
    }

    /// Whether the indexes are still reading the keys or graphs that were loaded.
    pub fn is_indexing_after_load(&self) -> bool {
        self.indexes.is_any() && (self.is_scanning_after_load() || self.indexes.has_loaded_graphs())
    }
}
