//! Decides whether a node preserves its data files before its master's data replaces them.
//!
//! **Invariant:** a node that started as a master never discards the files that it loaded. Even if it was demoted by
//! mistake, an operator can restore them.

use crate::event::Facts;
use crate::lineage::{FileOrigin, Lineage, LineageRelation};
use crate::state::{Consent, FileClaim, Recovery};

/// The facts that decide whether a node preserves its files before a sync.
#[derive(Clone, Copy)]
struct PreSyncState {
    loaded: FileClaim,
    origin: FileOrigin,
    master: DatasetComparison,
    is_master_blank: bool,
    /// This node is in a cluster, or monitored by Sentinels.
    is_member: bool,
    /// This node has persistence, and its dataset came from this master or has a term in common with it.
    is_same_master: bool,
    /// This node has keys that belong to the master's shard. False for a cluster replica that is moving to another
    /// shard: its keys need not be preserved, because its former master still has them.
    has_keys_of_shard: bool,
}

/// How the master's dataset relates to this node's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DatasetComparison {
    /// The datasets cannot be compared, because one side's *lineage* (its sequence of replication IDs) is unknown.
    Unknown,
    HasAllWrites,
    LacksWrites,
}

/// Why a node preserves its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PreserveReason {
    ReplacedFiles,
    /// The files match no recorded replication history. An operator may have imported them, or the node crashed before
    /// recording them.
    UnrecordedData,
    /// The same, on a replica whose master has data. This is normal for the files of a Redis or Valkey replica.
    Unverified,
    UniqueWrites,
    Superseded,
}

impl PreSyncState {
    fn reason_to_keep(self) -> Option<PreserveReason> {
        let is_continued = self.master == DatasetComparison::HasAllWrites;
        if is_continued && self.loaded.have_new_writes {
            // Nothing to preserve: the master has the writes that this node made after loading its files, so it also
            // has the data in those files.
            None
        } else if matches!(self.origin, FileOrigin::Replaced | FileOrigin::Restored) {
            Some(PreserveReason::ReplacedFiles)
        } else if self.loaded.are_foreign && (self.is_member || self.is_master_blank) {
            let may_be_import = self.loaded.as_master || self.is_master_blank;
            Some(if may_be_import { PreserveReason::UnrecordedData } else { PreserveReason::Unverified })
        } else if self.loaded.as_master {
            let is_superseded = is_continued && !self.loaded.are_open_ended;
            Some(if is_superseded { PreserveReason::Superseded } else { PreserveReason::UniqueWrites })
        } else {
            let is_accident = self.is_member || self.is_same_master;
            (is_accident && self.has_keys_of_shard && self.master == DatasetComparison::LacksWrites)
                .then_some(PreserveReason::UniqueWrites)
        }
    }
}

/// The decision to preserve the files before a sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PreservePlan {
    pub reason: PreserveReason,
    /// The master may lack writes that are only in memory here, so the files must be brought up to date first.
    pub saves_first: bool,
    /// An operator has accepted the master's dataset, so the sync continues even if the files cannot be preserved.
    pub is_optional: bool,
}

impl Recovery {
    /// Decides whether to preserve the files before the upcoming sync. `master` is empty if its lineage is unknown.
    /// `offset` is that of the snapshot, or `None` for a partial resync.
    pub fn preserve_plan(
        &self,
        facts: &Facts,
        master: &Lineage,
        offset: Option<u64>,
    ) -> Option<PreservePlan> {
        let is_full_sync = offset.is_some();
        let replica = self.replica()?;
        let own = self.lineage(facts);
        let has_common_term = own.terms.iter().any(|term| master.find(&term.replid).is_some());
        // Without a record, a restarted replica cannot tell where its files came from, so assume its configured master.
        let is_from_master = replica.has_history() || !self.is_member(facts) && self.loaded.claim.are_foreign;
        let state = PreSyncState {
            // A partial resync proves that the files belong to the master's history, even if no record says so.
            loaded: FileClaim {
                are_foreign: self.loaded.claim.are_foreign && is_full_sync,
                ..self.loaded.claim
            },
            origin: own.origin,
            master: match own.compare(master) {
                _ if !is_full_sync => DatasetComparison::HasAllWrites,
                _ if master.terms.is_empty() && offset < Some(facts.offset) && is_from_master => {
                    DatasetComparison::LacksWrites
                }
                _ if master.terms.is_empty() => DatasetComparison::Unknown,
                LineageRelation::Equal | LineageRelation::Behind if has_common_term => {
                    DatasetComparison::HasAllWrites
                }
                // Without a replication ID in common, the comparison proves nothing: files that have no ID compare as
                // behind every dataset, even an unrelated one.
                LineageRelation::Equal | LineageRelation::Behind => DatasetComparison::Unknown,
                _ => DatasetComparison::LacksWrites,
            },
            is_master_blank: master.is_blank,
            is_member: self.is_member(facts) || self.last.rules.is_some(),
            is_same_master: facts.persists() && (is_from_master || has_common_term),
            has_keys_of_shard: own.has_keys && (replica.has_history() || !self.is_cluster),
        };
        Some(PreservePlan {
            reason: state.reason_to_keep()?,
            saves_first: state.master != DatasetComparison::HasAllWrites,
            is_optional: replica.consent == Consent::Given,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::PreserveReason::*;
    use super::*;

    #[test]
    fn files_are_kept_if_they_were_loaded_as_a_master_or_have_unique_data() {
        // The results are for a master that has all writes, lacks some, or does not tell.
        for (facts, expected) in [
            ("keys", [None; 3]),
            ("member", [None; 3]),
            ("member keys", [None, Some(UniqueWrites), None]),
            ("same-master keys", [None, Some(UniqueWrites), None]),
            ("as-master", [Some(Superseded), Some(UniqueWrites), Some(UniqueWrites)]),
            ("as-master open-ended", [Some(UniqueWrites); 3]),
            ("as-master written", [None, Some(UniqueWrites), Some(UniqueWrites)]),
            ("replaced", [Some(ReplacedFiles); 3]),
            ("replaced written", [None, Some(ReplacedFiles), Some(ReplacedFiles)]),
            ("foreign", [None; 3]),
            ("foreign blank", [Some(UnrecordedData); 3]),
            ("foreign member", [Some(Unverified); 3]),
            ("foreign member as-master", [Some(UnrecordedData); 3]),
        ] {
            let has = |fact| facts.contains(fact);
            let before = |master| PreSyncState {
                loaded: FileClaim {
                    as_master: has("as-master"),
                    are_foreign: has("foreign"),
                    are_open_ended: has("open-ended"),
                    have_new_writes: has("written"),
                },
                origin: if has("replaced") { FileOrigin::Replaced } else { FileOrigin::Own },
                master,
                is_master_blank: has("blank"),
                is_member: has("member"),
                is_same_master: has("same-master"),
                has_keys_of_shard: has("keys"),
            };
            let masters =
                [DatasetComparison::HasAllWrites, DatasetComparison::LacksWrites, DatasetComparison::Unknown];
            assert_eq!(masters.map(|master| before(master).reason_to_keep()), expected, "{facts}");
        }
    }
}
