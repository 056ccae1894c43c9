//! The state machine of a master that owns slots. It grants *turns*: versioned, temporary locks that let one master at
//! a time change the index catalog.

use crate::{Result, SearchError};
use cluster_bus::NodeId;
use persistence::index_catalog::IndexCatalog;

/// How long a turn stays exclusive. After that, another master can be granted a turn, in which case the first turn can
/// no longer be confirmed.
pub(super) const TURN_MS: i64 = 3000;

pub(crate) struct Voter {
    /// The last granted version, initially the Unix time in milliseconds. A new turn must have a higher version.
    version: u64,
    /// The master that was granted `version`.
    holder: Option<NodeId>,
    /// Other masters are refused until this steady-clock time, or until the holder ends its turn.
    open_until_ms: Option<i64>,
}

impl Voter {
    /// Creates a voter that grants only versions above `unix_ms`. A voter must never grant an older version again, but
    /// it forgets its grants in a restart or failover. Versions track wall-clock time, so all of those grants are below
    /// `unix_ms`.
    pub(crate) fn new(unix_ms: i64) -> Voter {
        Voter { version: unix_ms.max(0) as u64, holder: None, open_until_ms: None }
    }

    /// Returns a version above all known ones.
    pub(crate) fn next_version(&self, catalog: &IndexCatalog, unix_ms: i64) -> u64 {
        self.version.max(catalog.last_version()).saturating_add(1).max(unix_ms.max(0) as u64)
    }

    /// Whether this node has granted this version or a later one.
    pub(crate) fn has_granted(&self, version: u64) -> bool {
        self.holder.is_some() && self.version >= version
    }

    fn has_open_turn(&self, now_ms: i64) -> bool {
        self.open_until_ms.is_some_and(|until_ms| now_ms < until_ms)
    }

    /// Handles a request for a turn. Returns the highest version seen before the request. The turn has been granted if
    /// `version` exceeds the returned value.
    pub(crate) fn begin(
        &mut self,
        sender: NodeId,
        version: u64,
        catalog: &IndexCatalog,
        now_ms: i64,
    ) -> Result<u64> {
        if self.has_open_turn(now_ms) && self.holder != Some(sender) {
            return Err(SearchError::Unsettled);
        }
        let last = self.version.max(catalog.last_version());
        if version > last {
            *self = Voter { version, holder: Some(sender), open_until_ms: Some(now_ms + TURN_MS) };
        }
        Ok(last)
    }

    /// Ends a turn and returns whether it is confirmed. A turn is confirmed if it is still the last one that this voter
    /// granted.
    pub(crate) fn end(&mut self, sender: NodeId, version: u64) -> bool {
        let is_last = (self.holder, self.version) == (Some(sender), version);
        self.open_until_ms.take_if(|_| is_last);
        is_last
    }
}
