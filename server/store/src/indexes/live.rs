//! A live search index: its definition, its contents, and the progress of its scan of existing keys.

use super::contents::IndexContents;
use parking_lot::Mutex;
use protocol::SLOT_COUNT;
use search::IndexDefinition;
use std::ops::Deref;
use std::sync::Arc;

/// The position at which the scan of existing keys resumes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ScanPosition {
    pub slot: usize,
    pub cursor: u64,
}

/// Why an index reads the existing keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanReason {
    /// A command has created or altered the index. This kind of scan pauses while memory is full and eviction is not
    /// allowed.
    New,
    /// The keys have been loaded or replaced.
    Again,
}

pub struct LiveIndex {
    pub definition: Arc<IndexDefinition>,
    /// The version of the index's record in the catalog.
    pub version: u64,
    pub(super) last_use: super::temporary::LastUseTime,
    contents: Arc<IndexContents>,
    /// The scan's position, or `None` if no scan is in progress.
    pub(crate) scan: Mutex<Option<ScanPosition>>,
    /// Whether the index's scan is a [`ScanReason::New`].
    pub(crate) is_new: bool,
    /// The number of fields that were fully indexed before FT.ALTER. Searches that use only these fields need not wait
    /// for the scan.
    pub old_fields: Option<usize>,
}

impl LiveIndex {
    pub(super) fn new(definition: IndexDefinition, version: u64, scan: Option<ScanReason>) -> LiveIndex {
        let definition = Arc::new(definition);
        LiveIndex {
            contents: Arc::new(IndexContents::new(definition.clone())),
            definition,
            version,
            last_use: Default::default(),
            scan: Mutex::new(scan.map(|_| ScanPosition::default())),
            is_new: scan == Some(ScanReason::New),
            old_fields: None,
        }
    }

    /// Takes over the documents of an earlier index, if this definition only adds fields to it.
    pub(super) fn inherit(&mut self, earlier: &LiveIndex) {
        if self.definition.extends(&earlier.definition) {
            earlier.alter(self.definition.clone());
            self.contents = earlier.contents.clone();
            self.old_fields = if earlier.scan.lock().is_none() {
                Some(earlier.definition.field_count())
            } else {
                // If the earlier index was still scanning after a load, keep treating the scan as `ScanReason::Again`.
                // Restoring the saved vector graphs and reporting readiness must wait for it, and they ignore `New`
                // scans.
                self.is_new &= earlier.is_new;
                earlier.old_fields
            };
        }
    }

    pub fn shares_contents(&self, other: &LiveIndex) -> bool {
        Arc::ptr_eq(&self.contents, &other.contents)
    }

    /// Whether the index lags so far that clients writing its keys must wait.
    pub fn is_behind(&self) -> bool {
        self.queue.lock().is_behind()
    }

    /// Whether a search would have to wait for the scan after a load, or for changed keys whose indexing was deferred.
    pub fn has_backlog(&self) -> bool {
        !self.is_new && self.scan.lock().is_some() || self.stale_keys() > 0
    }

    /// Returns the scan's progress as a fraction of all slots, from 0 to 1.
    pub fn scanned(&self) -> f64 {
        self.scan.lock().map_or(1.0, |position| position.slot as f64 / SLOT_COUNT as f64)
    }
}

impl Deref for LiveIndex {
    type Target = IndexContents;

    fn deref(&self) -> &IndexContents {
        &self.contents
    }
}
