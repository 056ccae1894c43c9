//! A master's rules: when its term counts, and what it tells its replicas.

use crate::address::Address;
use crate::event::{Cx, Decision, Facts};
use crate::lineage::{FileOrigin, LineageTerm};
use crate::record::MissingWrites;
use crate::run::Run;
use crate::state::{Master, OperatorOverride, Recovery, Role, Standing};

/// Announced by a replica that has neither save points nor an AOF, and reported by a master whose whole shard has none.
pub const PERSISTS_NOTHING: &str = "balas-no-files";
/// Begins the word that gives the age of a master's last [`OperatorOverride`]. An age needs no synchronized clocks.
pub(crate) const AGE_PREFIX: &str = "recovered-ms-ago=";

impl Recovery {
    /// Returns the report for a replica whose replication ID is `replid`: `- OFFSET LINEAGE run=RUN`, followed by
    /// [`PERSISTS_NOTHING`] and the age of the last override, if they apply.
    ///
    /// OFFSET is where the term `replid` ended here, or `-`. Replicas find the first words by position.
    pub fn report(&self, facts: &Facts, replid: &str) -> String {
        let lineage = self.lineage(facts);
        let ended = lineage.find(replid).filter(|at| at + 1 < lineage.terms.len());
        let left_at = ended.map_or("-".to_owned(), |at| lineage.terms[at].end.to_string());
        let mut words = vec![format!("- {left_at} {lineage} {}{}", Run::PREFIX, facts.run)];
        if !facts.persists() && self.has_persistent_peer != Some(true) {
            words.push(PERSISTS_NOTHING.to_owned());
        }
        words.extend(self.last_override.age_ms(facts).map(|age_ms| format!("{AGE_PREFIX}{age_ms}")));
        words.join(" ")
    }

    /// Returns the master that this node replaced, and the offset of that promotion. Returns `None` unless this node lost
    /// data within the node timeout of that failover.
    ///
    /// Balas can replace a master before the node timeout has elapsed, whereas Redis would still be waiting for it. So in
    /// Redis, the old master could have restarted with its data and kept its role. To be equally safe, this node waits
    /// until the two nodes have compared their data.
    pub fn predecessor(&self) -> Option<(&str, u64)> {
        let Role::Master(master) = &self.role else { return None };
        Some((master.predecessor.as_deref().filter(|_| self.may_lack_data())?, master.promoted_at))
    }

    /// Settles this master's term once it has its own writes, which would be lost if a replica took over.
    pub(crate) fn settle_if_due(&mut self, cx: &mut Cx<'_>) {
        let facts = cx.facts;
        match self.standing() {
            Standing::Chosen if self.has_written(facts.changes) || facts.synced_replicas > 0 => {
                self.save_restored(cx);
                self.history.settle();
            }
            Standing::Provisional if self.has_written(facts.changes) => {
                if facts.has_waited {
                    self.history.settle();
                } else if facts.is_confirmed {
                    // No Sentinel has shown up, so an operator may have started this master afresh on purpose.
                    self.history.past.origin = FileOrigin::Unknown;
                }
            }
            Standing::Provisional
            | Standing::Chosen
            | Standing::Settled
            | Standing::Undecided
            | Standing::Refusing => {}
        }
    }

    /// Saves a restored dataset under its new replication ID, so that the backup is not mistaken for an outdated file
    /// after a crash.
    fn save_restored(&self, cx: &mut Cx<'_>) {
        if cx.facts.has_aof || !self.is_member(cx.facts) {
            return;
        }
        if cx.facts.has_save_points {
            cx.out.push(Decision::Save);
        } else if self.history.is_restored() {
            cx.out.push(Decision::ReplaceDump);
        }
    }

    /// Samples what a master could not learn from its data files after a restart.
    pub(crate) fn observe(&mut self, facts: &Facts) {
        if self.is_replica() {
            self.empty = None;
            return;
        }
        // The loaded dataset counts as complete once all replicas have accepted it, because none of them has newer writes.
        let has_all = facts.rules.is_some_and(|rules| (1..=facts.synced_replicas).contains(&rules.replicas));
        let has_waited = self.loaded.missing == MissingWrites::Latest && facts.has_waited;
        if (has_all || has_waited) && self.is_confirmed_master(facts) {
            self.loaded.missing = MissingWrites::None;
        }
        if !facts.has_aof && self.empty.as_ref().is_none_or(|(_, changes)| *changes != facts.changes) {
            self.note_empty(facts, 0);
        }
        if self.history.is_shared && facts.has_lease {
            self.served_ms = Some(facts.wall_ms);
            self.linked_ms = None;
        }
        if !self.may_lack_data()
            && let Role::Master(master) = &mut self.role
            && facts.now_ms >= master.predecessor_until_ms
        {
            *master = Master::default();
        }
    }

    /// If the dataset is empty, records that for the offset `ahead` bytes past the end of the log.
    fn note_empty(&mut self, facts: &Facts, ahead: u64) {
        if !facts.has_data
            && let Some(term) = self.lineage(facts).terms.pop()
        {
            self.empty = Some((LineageTerm::new(term.replid, term.end + ahead), facts.changes));
        }
    }

    /// Keeps replicas from mistaking a flushed dataset for data loss.
    pub(crate) fn flushed(&mut self, facts: &Facts, has_deleted: bool) {
        // A blank dataset stays blank, although FLUSHALL can count as a change even if there were no keys.
        self.blank_until = (!has_deleted && self.is_blank(facts)).then_some(facts.changes + 1);
        if !self.is_replica() {
            self.history.settle();
            self.note_empty(facts, 1);
        }
    }

    pub(crate) fn begin_serving(&mut self, facts: &Facts) {
        if self.awaits_replicas() {
            self.loaded.changes = facts.changes;
        }
        self.has_served = true;
    }

    /// Whether this is a master that accepts writes.
    pub(crate) fn is_confirmed_master(&self, facts: &Facts) -> bool {
        !self.is_replica() && facts.is_confirmed && (self.has_served || !self.is_cluster)
    }

    /// Uses up the marker of a confirmed master, so that it cannot undo a later failover.
    pub(crate) fn use_marker(&mut self, cx: &mut Cx<'_>) {
        if let OperatorOverride::UnusedMarker(at_ms) = self.last_override
            && self.is_confirmed_master(cx.facts)
        {
            self.last_override = OperatorOverride::Epoch(at_ms);
            cx.out.push(Decision::MarkerUsed);
        }
    }

    pub(crate) fn promote(&mut self, cx: &mut Cx<'_>, heard_ms: i64, timeout_ms: i64) {
        let Role::Replica(replica) = &mut self.role else { return };
        // If the old master is reelected before this node serves, this node must remain eligible to replace it.
        self.linked_ms = replica.was_linked.then_some(heard_ms);
        let predecessor = replica.source.take();
        let promoted_at = cx.facts.offset;
        self.role = Role::Master(Master { predecessor, predecessor_until_ms: timeout_ms, promoted_at });
        self.history.begin_own_term(promoted_at, cx.new_id);
    }

    /// Makes a promoted node behave like a restarted master that may lack data.
    pub(crate) fn roll_back(&mut self, facts: &Facts) {
        self.history.past.has_keys = facts.has_data;
        self.history.is_provisional = true;
        self.loaded.missing = MissingWrites::Any;
        self.loaded.is_intact = false;
        self.loaded.claim.as_master = facts.has_data;
        *self.source() = None;
    }

    /// Marks the dataset as authoritative, so that no other node in the shard refuses it.
    pub(crate) fn recover(&mut self, facts: &Facts, connected: &[Address]) {
        self.history.settle();
        self.history.past.origin = FileOrigin::Restored;
        self.last_override = OperatorOverride::Epoch(facts.now_ms);
        self.loaded.changes = facts.changes;
        self.loaded.missing = MissingWrites::None;
        self.blank_until = None;
        *self.source() = None;
        self.peers.overruled =
            self.peers.former.iter().filter(|peer| !connected.contains(peer)).cloned().collect();
    }
}
