//! What the `disk` crate reports about the data files. That crate says whose files were loaded, and this one decides what
//! that means for the shard.

use crate::lineage::LineageTerm;
use std::ops::Range;

/// The origin of the RDB file that the server finds at startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Provenance {
    /// Only the file's replication position can tell.
    #[default]
    Unknown,
    /// The previous process's, however old the file is.
    Own,
    /// A full sync has left the file on a node without persistence, and nobody has touched it since.
    LeftByFullSync,
    /// The previous process has left another file, or none.
    Foreign {
        /// The file has data, and was copied here after a clean shutdown. No server has saved it here.
        is_copy: bool,
    },
}

/// Lets the next process recognize the RDB file. The restart record stores this, but only `disk` compares it with a file.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct KnownDump {
    pub at_stop: DumpAtStop,
    /// The size and modification time of the file that a full sync has left on a node without persistence.
    pub sync_stamp: Option<String>,
}

/// The RDB file at a clean shutdown. It is recorded after a handover, and if the file contains no replication position.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub enum DumpAtStop {
    #[default]
    Unrecorded,
    /// Saved only after a handover.
    Missing,
    /// The file's size and checksum.
    Digest(String),
}

/// The data files loaded at startup. `point` is a lower bound on their replication position.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum StartupFiles {
    #[default]
    Missing,
    Dump {
        point: Option<LineageTerm>,
        provenance: Provenance,
    },
    /// If the AOF ends exactly at `point`, `quiet` is the range of offsets after its last write command.
    Aof {
        point: Option<LineageTerm>,
        quiet: Option<Range<u64>>,
        /// The AOF was edited, or is shorter than the length that the previous process synced.
        is_damaged: bool,
    },
}

impl StartupFiles {
    /// Returns the position at which the files end, if it is known exactly.
    pub fn exact_point(&self) -> Option<&LineageTerm> {
        match self {
            StartupFiles::Dump { point, .. } | StartupFiles::Aof { point, quiet: Some(_), .. } => {
                point.as_ref()
            }
            _ => None,
        }
    }
}
