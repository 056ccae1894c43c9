//! Drops an index and deletes its keys, either for FT.DROPINDEX DD or when an idle TEMPORARY index expires.

use crate::catalog_sync::TIMEOUT_MS;
use crate::{Deadline, Result, SearchError, SearchService};
use cluster_bus::{NodeId, RouteNode};
use persistence::index_catalog::{FIRST_CLUSTER_VERSION, IndexCatalog};
use protocol::{Slot, Value};
use search::Index;
use session::IoThreadMessage;
use std::ops::Range;
use std::time::Duration;
use store::{IndexSet, IndexerLockMode, LiveIndex, RemovalReason, RequiredFields};

/// The maximum number of keys deleted per step. Each step takes exclusive access, which blocks all commands.
const STEP_KEYS: usize = 2000;
/// The pause between steps, which lets other clients' commands run.
const STEP_GAP: Duration = Duration::from_millis(1);
/// How long to wait for another shard to delete its keys, or for a write pause to end.
const PURGE_TIMEOUT_MS: u64 = 600_000;
const RETRY: Duration = Duration::from_millis(10);

/// Whether an index is small enough to delete its keys in one step, while other clients wait.
pub fn is_quick_to_purge(index: &LiveIndex) -> bool {
    index.scanned() >= 1.0 && index.documents() + index.pending_changes() <= STEP_KEYS
}

/// Fails if another change has dropped or replaced the index.
fn check_unchanged(set: &IndexSet, index: &LiveIndex) -> Result<()> {
    let own = set.get(index.definition.name()).ok_or(SearchError::NothingToDrop)?;
    if own.version == index.version && own.shares_contents(index) {
        Ok(())
    } else {
        Err(SearchError::Unsettled)
    }
}

impl SearchService {
    fn other_owners(&self) -> Vec<RouteNode> {
        let Some(claim) = self.routing().map(|routing| self.claims.of(routing)) else { return Vec::new() };
        let others = claim.owners.iter().filter(|&&owner| owner != claim.routing.me);
        others.map(|&owner| claim.routing.node(owner).clone()).collect()
    }

    fn owners_by_slot(&self) -> Vec<Option<NodeId>> {
        let Some(routing) = self.routing() else { return Vec::new() };
        Slot::all().map(|slot| routing.owner(slot).map(|node| node.id)).collect()
    }

    /// Runs `write` with exclusive access through [`SearchService::write_here`], after waiting for any write pause or
    /// slot handover to end. Fails if the index has been dropped or replaced.
    fn write_for(&self, index: &LiveIndex, mut write: impl FnMut() -> Result<IndexCatalog>) -> Result<()> {
        let deadline = Deadline::after(PURGE_TIMEOUT_MS);
        loop {
            let mut has_begun = false;
            let result = self.write_here(|| {
                if self.routing().is_some_and(|routing| !routing.held.is_empty()) {
                    return Err(SearchError::Unsettled);
                }
                has_begun = true;
                check_unchanged(&self.data.indexes().current(), index)?;
                write()
            });
            if has_begun || self.data.is_replica() || deadline.has_passed() {
                return result;
            }
            std::thread::sleep(RETRY);
        }
    }

    /// Deletes the indexed keys that this node serves, one batch at a time. Keys added in the meantime may survive.
    pub fn purge_here(&self, index: &LiveIndex, why: RemovalReason) -> Result<()> {
        // Check that the index is idle only in the first step, because deleting a key resets the index's idle time.
        let mut must_be_overdue = why == RemovalReason::Expired;
        // The keys to delete come from the index, which may still be scanning preexisting keys. If that scan runs out
        // of memory, pause it and free memory by deleting the keys found so far.
        let stops_scan = || self.data.lacks_memory_for(index) || self.is_gone(index);
        // Do not wait for the scan of preexisting keys if this index deletes only keys written since its creation.
        let fields = if index.definition.deletes_only_written_keys() {
            RequiredFields::Old
        } else {
            RequiredFields::All
        };
        let mut deleted = 0;
        let result = os::memory::as_data(|| {
            loop {
                let is_complete =
                    self.data.catch_up(index, fields, IndexerLockMode::Background, &stops_scan).is_some();
                let mut numbers = None;
                while !numbers.as_ref().is_some_and(Range::<u32>::is_empty) {
                    self.write_for(index, || {
                        if std::mem::take(&mut must_be_overdue) {
                            if !index.is_overdue() {
                                return Err(SearchError::Unsettled);
                            }
                            index.log(&format!(
                                "is TEMPORARY, and expires after {} seconds without use on a master",
                                index.idle_ms() / 1000
                            ));
                        }
                        deleted += self.purge_step(index, &mut numbers, why);
                        Ok(IndexCatalog::default())
                    })?;
                    self.data.catch_up(index, RequiredFields::Old, IndexerLockMode::Background, &|| false);
                    std::thread::sleep(STEP_GAP);
                }
                if is_complete {
                    return Ok(());
                }
            }
        });
        index.log_deletion(deleted);
        result
    }

    /// Deletes the keys for the next batch of document IDs in `numbers`, which the first call initializes. Returns the
    /// number deleted. Requires: exclusive access.
    fn purge_step(&self, live: &LiveIndex, numbers: &mut Option<Range<u32>>, why: RemovalReason) -> usize {
        // Apply pending changes first, so that a key is not deleted if a write since the last step has removed it from
        // the index.
        self.data.catch_up(live, RequiredFields::Old, IndexerLockMode::Exclusive, &|| false);
        let next_keys = |index: &Index| -> Vec<Box<[u8]>> {
            let numbers = numbers.get_or_insert_with(|| index.document_numbers());
            numbers.filter_map(|number| index.key_of(number)).take(STEP_KEYS).map(Box::from).collect()
        };
        let mut keys = live.read(&|| false, next_keys).unwrap_or_default();
        keys.retain(|key| live.may_delete(key));
        if let Some(routing) = self.routing() {
            keys.retain(|key| !routing.hidden.contains(Slot::of(key)));
        }
        keys.iter().for_each(|key| self.data.remove_document(key, why));
        self.count_changes(keys.len() as u64);
        self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        keys.len()
    }

    fn drop_everywhere(&self, index: &LiveIndex) -> Result<()> {
        self.change_catalog(|set| {
            check_unchanged(set, index).map(|()| (set.catalog.dropping(index.definition.name()), ()))
        })
    }

    /// Deletes an index's keys on all shards, then drops the index. After an error, the index remains, so that the
    /// command can be retried.
    pub fn purge_and_drop(&self, index: &LiveIndex, why: RemovalReason) -> Result<()> {
        let name = index.definition.name();
        let deadline = Deadline::after(self.config.settings_shared().search_timeout_ms);
        if !self.has_other_masters() {
            self.purge_here(index, why)?;
            return self.write_for(index, || {
                let edits = self.data.indexes().current().catalog.dropping(name);
                Ok(IndexCatalog::of_edits(edits, self.next_version()))
            });
        }
        // Synchronize the catalog first: each node deletes keys according to its own definition, which may be outdated.
        self.change_catalog(|set| check_unchanged(set, index).map(|()| (Vec::new(), ())))?;
        for node in self.other_owners() {
            self.send_catalog(&node, &self.data.indexes().current(), &deadline)?;
        }
        let owners = self.owners_by_slot();
        self.purge_here(index, why)?;
        let command = peers::command(&[b"FT._PURGE", name]);
        let deadline = Deadline::after(PURGE_TIMEOUT_MS);
        let calls: Vec<_> =
            self.other_owners().iter().map(|node| self.send(node, &command, &deadline)).collect();
        calls.into_iter().map(|call| call.reply(|_| Some(()))).fold(Ok(()), Result::and)?;
        if owners != self.owners_by_slot() {
            // Start over: slot ownership has changed, so keys may have moved to a shard that had already finished
            // deleting.
            return self.purge_and_drop(index, RemovalReason::Deleted);
        }
        self.drop_everywhere(index)
    }

    pub(crate) fn drop_idle_indexes(&self) {
        for index in self.data.indexes().current().iter() {
            // A replica cannot see its master's searches, so its idle time starts only when it is promoted.
            let cannot_tell = self.data.is_replica() || self.data.loading().is_alone();
            if cannot_tell || index.is_overdue() && self.drop_if_idle_everywhere(index).is_err() {
                index.note_use();
            }
        }
    }

    /// Drops a TEMPORARY index if it is idle on all shards. In a cluster, only one master makes this decision: the
    /// owner of the slot that the index name hashes to.
    fn drop_if_idle_everywhere(&self, index: &LiveIndex) -> Result<()> {
        let name = index.definition.name();
        let routing = self.routing();
        if routing.as_ref().is_some_and(|routing| {
            !routing.state_ok || routing.owner_index(Slot::of(name)) != Some(routing.me)
        }) {
            return Ok(());
        }
        for node in self.other_owners() {
            let deadline = Deadline::after(TIMEOUT_MS);
            index.note_earlier_use(
                self.ask_about_catalog(&node, &[b"IDLE", name], &deadline).reply(Value::integer)?,
            );
        }
        if !index.is_overdue() {
            return Ok(());
        }
        if self.data.are_writes_paused() {
            return Err(SearchError::Unsettled);
        }
        match routing {
            // Drop the index but keep the keys: it was created before its node joined the cluster, so it must not
            // delete the cluster's data.
            Some(_) if index.version < FIRST_CLUSTER_VERSION => self.drop_everywhere(index),
            _ => self.purge_and_drop(index, RemovalReason::Expired),
        }
    }
}
