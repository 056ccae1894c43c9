//! The dataset's replication IDs, and the terms that precede them.

use crate::lineage::{FileOrigin, Lineage, LineageTerm};

/// The current and previous replication IDs. A replica must present one of them to get a partial resync.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ReplicationIds {
    pub replid: String,
    /// The previous ID, valid up to `second_offset`.
    pub replid2: String,
    pub second_offset: i64,
}

impl ReplicationIds {
    /// Whether a log that ends at `end` continues the stream that a replica asks for with `PSYNC replid offset`.
    pub fn continues(&self, replid: &[u8], offset: i64, end: u64) -> bool {
        replid == self.replid.as_bytes() && offset <= end as i64 + 1
            || replid == self.replid2.as_bytes() && offset <= self.second_offset
    }
}

/// Whether the replication ID and offset describe the dataset.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Position {
    #[default]
    Known,
    Unknown,
    /// The dataset was emptied for a full sync that has not succeeded yet.
    Discarded,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct History {
    pub ids: ReplicationIds,
    /// Incremented whenever the IDs may have changed.
    pub id_version: u64,
    /// Another node or a backup has the replication ID.
    pub is_shared: bool,
    pub(crate) position: Position,
    /// The terms that precede the current replication ID. `has_keys` reflects the state at startup.
    pub(crate) past: Lineage,
    /// The oldest term in `past` that was unfinished at the last partial resync. A replica adopts the ends of its master's
    /// terms before it has their writes. Offsets can restart between earlier terms, but not after this one.
    pub(crate) resumed: Option<String>,
    /// The current term is provisional.
    pub(crate) is_provisional: bool,
}

impl History {
    pub fn new(replid: String) -> History {
        let mut history = History::default();
        history.begin(replid);
        history
    }

    /// Whether the dataset belongs to no known history, so that a partial resync is not possible.
    pub fn is_unknown(&self) -> bool {
        self.position != Position::Known
    }

    /// Whether the dataset was emptied for a full sync. This holds until a full sync succeeds or the node is promoted.
    pub fn is_discarded(&self) -> bool {
        self.position == Position::Discarded
    }

    /// Whether the current term is settled, and the data counts as this node's own. If so, how the node started no longer
    /// matters when datasets are compared.
    pub fn is_settled(&self) -> bool {
        !self.is_provisional && self.past.origin == FileOrigin::Own
    }

    /// Whether an operator has declared the dataset authoritative. This lasts until the term is settled.
    pub fn is_restored(&self) -> bool {
        self.past.origin == FileOrigin::Restored
    }

    /// Returns the replication ID and offset to record for a dataset saved while the log was inactive.
    pub fn uncounted_point(&self) -> LineageTerm {
        LineageTerm::new(self.past.terms.last().map_or("-", |term| &term.replid), 0)
    }

    /// Returns the dataset's replication position, if known. `is_logging` is whether writes advance `offset`.
    pub fn point(&self, offset: u64, is_logging: bool) -> Option<LineageTerm> {
        let ReplicationIds { replid, replid2, .. } = &self.ids;
        let replid = if self.is_unused(offset, is_logging) { replid2 } else { replid };
        (!self.is_unknown()).then(|| LineageTerm::new(replid, offset))
    }

    /// Whether the current ID has no writes, and is unknown to other nodes.
    pub(crate) fn is_unused(&self, offset: u64, is_logging: bool) -> bool {
        !self.is_shared && is_logging && self.ids.second_offset == offset as i64 + 1
    }

    pub(crate) fn change_ids(&mut self) -> &mut ReplicationIds {
        self.id_version += 1;
        &mut self.ids
    }

    /// Sets the replication ID, without a previous one.
    pub(crate) fn set_only_id(&mut self, replid: String) {
        *self.change_ids() = ReplicationIds { replid, replid2: "0".repeat(40), second_offset: -1 };
    }

    /// Begins a new history, without earlier terms.
    pub(crate) fn begin(&mut self, replid: String) {
        self.set_only_id(replid);
        self.past = Lineage::default();
        self.resumed = None;
        self.is_provisional = false;
    }

    /// Ends the current term at `offset`, and begins one with the ID `replid`.
    fn begin_term(&mut self, replid: String, offset: u64) {
        let ids = self.change_ids();
        ids.replid2 = std::mem::replace(&mut ids.replid, replid);
        ids.second_offset = offset as i64 + 1;
        self.past.push(LineageTerm::new(&self.ids.replid2, offset));
        self.past.settle();
        self.is_provisional = false;
    }

    /// Returns the earlier terms, as far as a dataset at `offset` has their writes.
    pub(crate) fn received_past(&self, offset: u64) -> Lineage {
        let mut past = self.past.clone();
        if let Some(first) = self.resumed.as_ref().and_then(|replid| past.find(replid)) {
            past.terms[first..].iter_mut().for_each(|term| term.end = term.end.min(offset));
        }
        past
    }

    /// Gives up the writes after `offset` that the dataset has not received.
    pub(crate) fn stop_catching_up(&mut self, offset: u64) {
        self.past = self.received_past(offset);
        self.resumed = None;
    }

    /// Continues a master's history after a partial resync at `offset`.
    pub(crate) fn resync_partially(&mut self, replid: &str, master: &Lineage, offset: u64) {
        let own = self.ids.replid.clone();
        if replid != own {
            self.begin_term(replid.to_owned(), offset);
        }
        self.adopt(master);
        let first = self.resumed.iter().chain([&own]).find_map(|replid| self.past.find(replid));
        let unfinished =
            first.and_then(|first| self.past.terms[first..].iter().find(|term| term.end > offset));
        self.resumed = unfinished.map(|term| term.replid.clone());
    }

    /// Begins the term of a promoted replica.
    pub(crate) fn begin_own_term(&mut self, offset: u64, new_id: &mut dyn FnMut() -> String) {
        if std::mem::take(&mut self.position) != Position::Known {
            // Discard the old ID, to keep replicas from using it for a partial resync.
            self.set_only_id(new_id());
        }
        self.is_shared = false;
        self.stop_catching_up(offset);
        self.begin_term(new_id(), offset);
    }

    /// Returns to the previous replication ID.
    pub(crate) fn drop_term(&mut self) {
        self.past.terms.truncate(self.past.find(&self.ids.replid2).unwrap_or(0));
        self.set_only_id(self.ids.replid2.clone());
        self.is_provisional = false;
    }

    pub(crate) fn settle(&mut self) {
        self.past.settle();
        self.past.origin = FileOrigin::Own;
        self.is_provisional = false;
    }

    /// Adopts the master's earlier terms after a sync, if the master sent any.
    pub(crate) fn adopt(&mut self, master: &Lineage) {
        if !master.terms.is_empty() {
            let count = master.find(&self.ids.replid).unwrap_or(master.terms.len());
            self.past.terms = master.terms[..count].to_vec();
        }
        self.settle();
    }
}
