//! Says whose RDB file a start has found. The evidence is the journal's file record, and the [`KnownDump`] that the
//! previous process has left in its restart record.

use crate::current::choice::FoundAof;
use crate::dump_file::saved_at;
use crate::{Disk, FileId, digest_of, has_data};
use recovery::{DumpAtStop, KnownDump, Provenance};
use std::time::SystemTime;

impl Disk {
    /// Takes over what the previous process knew about the RDB file.
    pub fn inherit_dump(&self, known: KnownDump) {
        *self.known_dump.lock() = known;
    }

    /// Records that a full sync has just installed the RDB file.
    pub fn note_received_dump(&self) {
        let id = self.dump_id().filter(|_| !self.config.settings_shared().persists());
        self.known_dump.lock().sync_stamp = id.map(|id| id.stamp());
    }

    /// Returns what the next process needs after a crash.
    pub fn known_dump(&self) -> KnownDump {
        KnownDump { at_stop: DumpAtStop::Unrecorded, sync_stamp: self.known_dump.lock().sync_stamp.clone() }
    }

    /// Identifies the RDB file that a shutdown leaves.
    pub fn dump_at_stop(&self) -> DumpAtStop {
        digest_of(&self.config.settings_shared().dbfilename).map_or(DumpAtStop::Missing, DumpAtStop::Digest)
    }
}

/// Identifies the RDB file at `path`. `known` was saved at `recorded_at`, and `journal` is this server's.
pub(crate) fn identify(
    path: &str,
    known: &KnownDump,
    recorded_at: Option<SystemTime>,
    journal: Option<FoundAof>,
) -> Provenance {
    let Some(id) = FileId::of(path) else { return Provenance::Unknown };
    let has_changed_since_stop = match &known.at_stop {
        DumpAtStop::Unrecorded => false,
        DumpAtStop::Missing => true,
        DumpAtStop::Digest(digest) => digest != id.digest(),
    };
    // Redis or Valkey may have run in this directory since.
    let is_saved_here = || saved_at(path) > recorded_at;
    if has_changed_since_stop && !is_saved_here() && has_data(path) {
        Provenance::Foreign { is_copy: true }
    } else if journal.is_some_and(|journal| journal.current.is_some()) {
        Provenance::Own
    } else if has_changed_since_stop || journal.is_some() && has_data(path) {
        Provenance::Foreign { is_copy: false }
    } else if known.sync_stamp == Some(id.stamp()) {
        Provenance::LeftByFullSync
    } else {
        Provenance::Unknown
    }
}
