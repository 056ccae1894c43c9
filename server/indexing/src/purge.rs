//! Drops an index together with its keys: for FT.DROPINDEX DD, and when a TEMPORARY index is not used.

use crate::spread::TIMEOUT_MS;
use crate::{Deadline, Result, SearchError, Searches};
use cluster_bus::RouteNode;
use persistence::index_catalog::{Catalog, FIRST_CLUSTER_VERSION};
use protocol::{Slot, Value};
use store::{IndexSet, LiveIndex, RemovalReason};

/// Fails if another change has replaced the index.
fn check_unchanged(set: &IndexSet, index: &LiveIndex) -> Result<()> {
    let is_same = set.get(index.definition.name()).is_some_and(|own| own.version == index.version);
    if is_same { Ok(()) } else { Err(SearchError::Unsettled) }
}

impl Searches {
    fn other_owners(&self) -> Vec<RouteNode> {
        let Some(claim) = self.routing().map(|routing| self.claims.of(routing)) else { return Vec::new() };
        let others = claim.owners.iter().filter(|&&owner| owner != claim.routing.me);
        others.map(|&owner| claim.routing.node(owner).clone()).collect()
    }

    /// Removes the keys of an index that this node serves. Requires: exclusive access.
    fn purge_here(&self, index: &LiveIndex, why: RemovalReason) -> Result<()> {
        let set = self.data.indexes.current();
        check_unchanged(&set, index)?;
        let index = set
            .get(index.definition.name())
            .filter(|index| why != RemovalReason::Expired || index.is_overdue());
        let is_served =
            |key: &[u8]| self.routing().is_none_or(|routing| !routing.hidden.contains(Slot::of(key)));
        let keys = self.indexed_keys(index.ok_or(SearchError::Unsettled)?);
        keys.iter().filter(|key| is_served(key)).for_each(|key| self.data.remove_document(key, why));
        Ok(())
    }

    fn drop_everywhere(&self, index: &LiveIndex) -> Result<()> {
        self.change_catalog(|set| {
            check_unchanged(set, index).map(|()| (set.catalog.dropping(index.definition.name()), ()))
        })
    }

    /// Has all shards delete the keys of an index, and then drops it. After an error, the index stays, so that the
    /// command can be repeated.
    pub fn purge_and_drop(&self, index: &LiveIndex, why: RemovalReason) -> Result<()> {
        let (name, deadline) =
            (index.definition.name(), Deadline::after(self.data.settings().search_timeout_ms));
        // Each node deletes by its own definition, and any of them may have missed a change.
        self.change_catalog(|set| check_unchanged(set, index).map(|()| (Vec::new(), ())))?;
        for node in self.other_owners() {
            self.send_catalog(&node, &self.data.indexes.current(), &deadline)?;
        }
        self.write_here(|| self.purge_here(index, why).map(|()| Catalog::default()))?;
        let command = peers::command(&[b"FT._PURGE", name]);
        let calls: Vec<_> =
            self.other_owners().iter().map(|node| self.send(node, &command, &deadline)).collect();
        calls.into_iter().map(|call| call.reply(|_| Some(()))).fold(Ok(()), Result::and)?;
        self.drop_everywhere(index)
    }

    pub(crate) fn drop_idle_indexes(&self) {
        for index in self.data.indexes.current().iter() {
            // A replica does not see the searches of its master, so the time begins again with its promotion.
            let cannot_tell = self.data.is_replica() || self.data.loading.is_alone();
            if cannot_tell || index.is_overdue() && self.drop_if_idle_everywhere(index).is_err() {
                index.note_use();
            }
        }
    }

    /// In a cluster, the owner of the slot of its name does this.
    fn drop_if_idle_everywhere(&self, index: &LiveIndex) -> Result<()> {
        let (name, routing) = (index.definition.name(), self.routing());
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
        match routing {
            // A node has brought the index along, so it was not meant for the keys of this cluster.
            Some(_) if index.version < FIRST_CLUSTER_VERSION => self.drop_everywhere(index),
            Some(_) => self.purge_and_drop(index, RemovalReason::Expired),
            None => self.write_here(|| {
                self.purge_here(index, RemovalReason::Expired)?;
                Ok(Catalog::of_edits(self.data.indexes.current().catalog.dropping(name), self.next_version()))
            }),
        }
    }
}
