//! One side of a comparison.

use super::definitions::Definitions;
use super::files::FileSide;
use super::progress::Progress;
use super::servers::LiveSide;
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::{KeySummaries, Scope};
use survey::Error;

pub(super) enum Side {
    Files(Box<FileSide>),
    Servers(Box<LiveSide>),
}

impl Side {
    pub(super) fn servers(&self) -> Option<&LiveSide> {
        if let Side::Servers(servers) = self { Some(servers) } else { None }
    }

    pub(super) fn description(&self) -> String {
        match self {
            Side::Files(files) => files.description.clone(),
            Side::Servers(servers) => servers.description(),
        }
    }

    /// Returns the slots that this side covers.
    pub(super) fn slots(&self) -> SlotSet {
        match self {
            Side::Files(files) => files.archive.slots(),
            Side::Servers(servers) => servers.slots(),
        }
    }

    pub(super) fn read(&mut self, scope: &Scope, progress: &Progress) -> Result<Vec<KeySummaries>, Error> {
        match self {
            Side::Files(files) => files.read(scope, progress),
            Side::Servers(servers) => servers.read(scope, progress),
        }
    }

    /// Returns the function libraries and search indexes of each node or file.
    ///
    /// Requires: [read](Side::read) has been called.
    pub(super) fn definitions(&mut self) -> Result<Vec<Definitions>, Error> {
        match self {
            Side::Files(files) => Ok(files.definitions.clone()),
            Side::Servers(servers) => servers.definitions(),
        }
    }
}

/// Converts the local time `unix_ms` to the clock of the node that owns `slot` on each side. A file has no clock, so it
/// uses the other side's, which would decide when its keys expire if it were restored there.
pub(super) fn clocks(sides: &[Side; 2], slot: Slot, unix_ms: i64) -> [i64; 2] {
    let [a, b] = sides.each_ref().map(|side| side.servers().map(|servers| servers.clock_offset_ms(slot)));
    [a.or(b), b.or(a)].map(|offset_ms| unix_ms + offset_ms.unwrap_or(0))
}
