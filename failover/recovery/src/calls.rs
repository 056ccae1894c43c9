//! A master without voters cannot be replaced by a replica that has more data. After a crash, it *calls* its replicas
//! instead, and copies its lost writes back. For that, it keeps a record while it has replicas that it can call.

use crate::address::Address;
use crate::event::Facts;
use crate::files::{Provenance, StartupFiles};
use crate::lineage::{Lineage, LineageTerm};
use crate::peers::{ADDRESSES_MAX, Peers};
use crate::record::{MissingWrites, RestartRecord};
use crate::save::FileFacts;
use crate::state::Recovery;

impl Recovery {
    /// Returns the record of a master without voters, or `None` if it has no replica to call.
    pub fn record_for_calls(
        &self,
        facts: &Facts,
        files: FileFacts,
        mut replicas: Vec<Address>,
    ) -> Option<RestartRecord> {
        replicas.truncate(ADDRESSES_MAX);
        let RestartRecord { lineage, files_at, .. } = self.record(facts, files);
        (!self.is_replica() && !replicas.is_empty()).then(|| RestartRecord {
            lineage,
            files_at,
            has_aof: facts.has_aof,
            peers: Peers { replicas, ..Peers::default() },
            ..RestartRecord::default()
        })
    }

    /// Returns the replicas that this starting master must call after loading `files`. There are none if an operator has
    /// chosen its files.
    pub fn replicas_to_call(&self, files: &StartupFiles) -> &[Address] {
        let has_voters = self.is_cluster || self.last.rules.is_some();
        // A crash does not remove an AOF and leave the RDB file. If no file is left, only the replicas have the data.
        let is_restored = self.last.has_aof
            && matches!(files, StartupFiles::Dump { provenance, .. } if *provenance != Provenance::Own);
        if has_voters || is_restored || self.missing_writes() == MissingWrites::None {
            &[]
        } else {
            &self.last.peers.replicas
        }
    }

    /// Returns the current term if this replica has received more of it than its restarted master has loaded.
    /// `replids` are the master's [known IDs](Recovery::known_replids).
    pub fn term_ahead_of(&self, facts: &Facts, master: &Lineage, replids: &str) -> Option<LineageTerm> {
        let mut own = self.lineage(facts);
        let is_ahead = self.is_replica()
            && !self.history.is_unknown()
            && !self.history.is_restored()
            && replids.split(',').any(|replid| replid == self.history.ids.replid)
            && own.outranks(master, self.was_linked());
        own.terms.pop().filter(|_| is_ahead)
    }
}
