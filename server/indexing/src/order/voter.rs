//! The side of an owner of slots.

use crate::{Result, SearchError};
use cluster_bus::NodeId;
use persistence::index_catalog::Catalog;

/// After this time, another master may begin a turn. The first one then gets no confirmation.
pub(super) const TURN_MS: i64 = 3000;

pub(crate) struct Voter {
    /// No version up to this one is granted.
    version: u64,
    /// The master that has got `version`.
    holder: Option<NodeId>,
    /// Until this time of the steady clock, other masters wait for the end of its turn.
    open_until_ms: Option<i64>,
}

impl Voter {
    /// Grants are not stored. But versions follow the time of day, so those that an earlier process or master of the shard has
    /// granted are below `unix_ms`.
    pub(crate) fn new(unix_ms: i64) -> Voter {
        Voter { version: unix_ms.max(0) as u64, holder: None, open_until_ms: None }
    }

    /// Returns a version above all known ones.
    pub(crate) fn next_version(&self, catalog: &Catalog, unix_ms: i64) -> u64 {
        self.version.max(catalog.last_version()).saturating_add(1).max(unix_ms.max(0) as u64)
    }

    /// Whether this node has granted this version or a later one.
    pub(crate) fn has_granted(&self, version: u64) -> bool {
        self.holder.is_some() && self.version >= version
    }

    fn has_open_turn(&self, now_ms: i64) -> bool {
        self.open_until_ms.is_some_and(|until_ms| now_ms < until_ms)
    }

    /// Returns the last version so far. The turn is granted if `version` is greater.
    pub(crate) fn begin(
        &mut self,
        sender: NodeId,
        version: u64,
        catalog: &Catalog,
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

    /// Returns whether this is the last turn that was granted.
    pub(crate) fn end(&mut self, sender: NodeId, version: u64) -> bool {
        let is_last = (self.holder, self.version) == (Some(sender), version);
        self.open_until_ms.take_if(|_| is_last);
        is_last
    }
}
