//! One side of a comparison.

use super::definitions::LibrariesAndIndexes;
use super::files::FileDiffSide;
use super::progress::DiffProgress;
use super::servers::LiveDiffSide;
use common::Error;
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::{ComparisonScope, KeySummaries};

pub(super) enum DiffSide {
    Files(Box<FileDiffSide>),
    Servers(Box<LiveDiffSide>),
}

impl DiffSide {
    pub(super) fn servers(&self) -> Option<&LiveDiffSide> {
        if let DiffSide::Servers(servers) = self { Some(servers) } else { None }
    }

    pub(super) fn description(&self) -> String {
        match self {
            DiffSide::Files(files) => files.description.clone(),
            DiffSide::Servers(servers) => servers.description(),
        }
    }

    /// Returns the slots that this side covers.
    pub(super) fn slots(&self) -> SlotSet {
        match self {
            DiffSide::Files(files) => files.archive.slots(),
            DiffSide::Servers(servers) => servers.slots(),
        }
    }

    pub(super) fn read(
        &mut self,
        scope: &ComparisonScope,
        progress: &DiffProgress,
    ) -> Result<Vec<KeySummaries>, Error> {
        match self {
            DiffSide::Files(files) => files.read(scope, progress),
            DiffSide::Servers(servers) => servers.read(scope, progress),
        }
    }

    /// Returns the function libraries and search indexes of each node or file.
    ///
    /// Requires: [read](DiffSide::read) has been called.
    pub(super) fn definitions(&mut self) -> Result<Vec<LibrariesAndIndexes>, Error> {
        match self {
            DiffSide::Files(files) => Ok(files.definitions.clone()),
            DiffSide::Servers(servers) => servers.definitions(),
        }
    }
}

/// Converts the local time `unix_ms` to the clock of the node that owns `slot` on each side. A file has no clock, so it
/// uses the other side's, which would decide when its keys expire if it were restored there.
pub(super) fn clocks(sides: &[DiffSide; 2], slot: Slot, unix_ms: i64) -> [i64; 2] {
    let [a, b] = sides.each_ref().map(|side| side.servers().map(|servers| servers.clock_offset_ms(slot)));
    [a.or(b), b.or(a)].map(|offset_ms| unix_ms + offset_ms.unwrap_or(0))
}
