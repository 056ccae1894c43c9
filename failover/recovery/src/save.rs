//! Turns the state into its [record](RestartRecord).

use crate::address::Address;
use crate::event::Facts;
use crate::files::KnownDump;
use crate::lineage::LineageTerm;
use crate::peers::ADDRESSES_MAX;
use crate::record::{RestartRecord, ShutdownKind};
use crate::state::{Recovery, Role};

/// What the server knows about its data files.
#[derive(Clone, Debug, Default)]
pub struct FileFacts {
    pub dump_point: Option<LineageTerm>,
    pub dump: KnownDump,
    /// The dataset has not changed since the RDB file was saved.
    pub is_saved: bool,
    /// The files contain every write that this node has acknowledged in its synchronous shard.
    pub is_intact: bool,
}

impl Recovery {
    /// Returns the record of a running process.
    pub fn record(&self, facts: &Facts, files: FileFacts) -> RestartRecord {
        // Save the terms' full ends. Only the data files will show how far a replica has caught up.
        let mut lineage = self.lineage_after(self.history.past.clone(), facts);
        // Include the current replication ID, even if its term does not begin until the first full sync. A data file with
        // that ID may be saved before the record is next updated.
        let replid = &self.history.ids.replid;
        if lineage.find(replid).is_none() {
            lineage.push(LineageTerm {
                is_provisional: self.history.is_provisional,
                ..LineageTerm::new(replid, 0)
            });
        }
        if let Some(term) = lineage.terms.last_mut() {
            term.end = 0;
        }
        // `has_keys` matters only in a provisional term. In other terms, keep it true, so that the record is not rewritten
        // each time the dataset becomes empty.
        lineage.has_keys |= !lineage.is_provisional();
        let (source, promoted_at) = match &self.role {
            Role::Master(master) => (master.predecessor.clone(), master.promoted_at),
            Role::Replica(replica) => (replica.source.clone(), 0),
        };
        RestartRecord {
            lineage,
            resumed: self.history.resumed.clone(),
            source,
            promoted_at,
            missing: self.missing_own_writes(),
            is_intact: files.is_intact,
            files_at: files.dump_point.filter(|_| !facts.has_aof),
            rules: facts.rules,
            empty_at: self.empty.as_ref().map(|(point, _)| point.clone()),
            served_ms: self.served_ms,
            was_master: self.was_master || !self.is_replica(),
            is_cache: !self.has_persistent_peer.unwrap_or(!self.last.is_cache) && !facts.persists(),
            dump: files.dump,
            is_unchanged: !facts.persists() && files.is_saved,
            peers: self.peers.clone(),
            shares_password: self.shares_password,
            ..RestartRecord::default()
        }
    }

    /// Returns the record of a clean shutdown, with these replicas connected. `has_saved` means that the shutdown has
    /// written everything to the data files.
    pub fn final_record(
        &self,
        facts: &Facts,
        files: FileFacts,
        has_saved: bool,
        replicas: Vec<Address>,
    ) -> RestartRecord {
        let mut record = self.record(facts, files);
        record.shutdown = match (has_saved, facts.has_aof) {
            (true, _) => ShutdownKind::Saved,
            (false, false) => ShutdownKind::Unsaved,
            // The AOF may be incomplete, so make the next startup treat this shutdown as a crash.
            (false, true) => ShutdownKind::Open,
        };
        if !self.is_cluster
            && self.is_confirmed_master(facts)
            && !self.misses_replica()
            && replicas.len() <= ADDRESSES_MAX
        {
            record.peers.replicas = replicas;
            record.has_final_replicas = true;
        }
        if has_saved && facts.has_aof {
            record.files_at = self.history.point(facts.offset, facts.is_logging);
        }
        record
    }
}
