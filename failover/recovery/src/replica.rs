//! A replica's rules: whether it accepts its master's dataset, and whether its own dataset lets it be elected.

use crate::event::{Cx, Decision, Facts};
use crate::history::Position;
use crate::lineage::{FileOrigin, Lineage};
use crate::master::{AGE_PREFIX, PERSISTS_NOTHING};
use crate::run::Run;
use crate::state::{Consent, FileClaim, Recovery, Replica, Role};

/// Voters can be late in reporting a process, so a replica remembers this many.
const MASTER_RUNS_MAX: usize = 8;

/// Where a replica's dataset came from, relative to its current master. Times are Unix time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DatasetOrigin {
    /// The server follows no master. In a cluster, that is also true of a replica until its role has been applied.
    #[default]
    Unassigned,
    /// The dataset is unrelated to the master.
    Foreign,
    /// The dataset came from the shard's current master or an earlier one. Its age is known only from the state of the
    /// replication link.
    Copy,
    /// An operator has declared the dataset authoritative.
    Restored,
    /// This node followed an earlier master of the shard until this time.
    Replica { until_ms: i64 },
    /// This node was the master of the shard until this time.
    Master { until_ms: i64 },
}

impl DatasetOrigin {
    /// Whether the dataset is known to belong to the master's shard.
    pub fn is_of_shard(self) -> bool {
        !matches!(self, DatasetOrigin::Unassigned | DatasetOrigin::Foreign)
    }
}

impl Recovery {
    pub fn origin(&self, now_ms: i64) -> DatasetOrigin {
        let Some(replica) = self.replica().filter(|replica| replica.master.is_some()) else {
            return DatasetOrigin::Unassigned;
        };
        // Shortly after a planned restart, a former master is not eligible, because its successor may still come back with
        // newer writes.
        let before_stop_ms = self.last.served_ms.filter(|_| self.is_planned_start(now_ms));
        match (self.linked_ms, self.served_ms) {
            _ if self.history.is_restored() => DatasetOrigin::Restored,
            _ if !replica.has_history() => DatasetOrigin::Foreign,
            (Some(until_ms), _) => DatasetOrigin::Replica { until_ms },
            (None, Some(until_ms)) if before_stop_ms != Some(until_ms) => DatasetOrigin::Master { until_ms },
            (None, _) => DatasetOrigin::Copy,
        }
    }

    /// Whether the dataset is a copy of the current master's.
    pub fn has_history(&self) -> bool {
        self.replica().is_some_and(Replica::has_history)
    }

    /// Whether this process has synced with its current master, and has not discarded that dataset since.
    pub fn was_linked(&self) -> bool {
        self.replica().is_some_and(|replica| replica.was_linked)
    }

    /// Whether this replica has no copy of its master's keys, not even a stale one, so that it cannot tell whether a key
    /// exists. Outside a cluster, any keys count as a copy, because an operator may have seeded them.
    pub fn lacks_dataset(&self, has_keys: bool) -> bool {
        let is_foreign = self.is_cluster && !self.has_history() && !self.history.is_restored();
        self.is_replica() && !self.was_linked() && (!has_keys || is_foreign || self.history.is_discarded())
    }

    /// If this replica refuses to sync, returns the `replid` of the refused [check](super::Event::MasterChecked).
    pub fn refused(&self) -> Option<&str> {
        if let Consent::Refused { replid } = &self.replica()?.consent { Some(replid) } else { None }
    }

    /// Returns the process of the master whose dataset this replica has accepted.
    pub fn accepted_run(&self) -> Option<Run> {
        self.replica()?.accepted
    }

    /// Records that the master runs as this process. Returns whether the link, or an attempt that `is_connecting`, must be
    /// abandoned. A machine that reboots closes no connections, and TCP can take a minute to find that out.
    pub fn master_runs_as(&mut self, run: Run, is_connecting: bool) -> bool {
        self.is_replica() && self.remember_run(run) && (is_connecting || self.accepted_run().is_some())
    }

    /// Returns whether the process is new.
    fn remember_run(&mut self, run: Run) -> bool {
        let is_new = !self.master_runs.contains(&run);
        self.master_runs.extend(is_new.then_some(run));
        self.master_runs.drain(..self.master_runs.len().saturating_sub(MASTER_RUNS_MAX));
        is_new
    }

    pub(crate) fn change_replica(&mut self, change: impl FnOnce(&mut Replica)) {
        if let Role::Replica(replica) = &mut self.role {
            change(replica);
        }
    }

    pub(crate) fn follow(&mut self, cx: &mut Cx<'_>, master: &str, is_successor: bool, heard_ms: i64) {
        let mut replica = Replica { master: Some(master.to_owned()), ..Replica::default() };
        if let Some(old) = self.replica() {
            // A cluster replica starts without a master, so only the saved source shows where its data came from.
            let has_history = old.has_history() || old.master.is_none() && old.source.is_some();
            replica.source = if is_successor && has_history { &replica.master } else { &old.source }.clone();
            self.linked_ms = old.was_linked.then_some(heard_ms).or(self.linked_ms);
        } else {
            replica.source = replica.master.clone().filter(|_| is_successor);
            self.was_master |= is_successor;
            if self.has_written(cx.facts.changes) {
                self.history.settle();
                self.loaded.claim.have_new_writes = true;
            }
        }
        self.role = Role::Replica(replica);
        self.yield_to_later_epoch(cx);
        self.peers.remember(master);
    }

    /// Stops this server from announcing itself to its former peers.
    pub(crate) fn forget_peers(&mut self) {
        self.peers.former.clear();
        self.peers.overruled.clear();
        self.was_master = false;
        if let Some(master) = self.replica().and_then(|replica| replica.master.clone()) {
            self.peers.remember(&master);
        }
    }

    /// A node becomes a replica because another has a later epoch. Only an unused marker overrides that.
    pub(crate) fn yield_to_later_epoch(&mut self, cx: &mut Cx<'_>) {
        if !self.has_unused_marker() {
            self.end_restore(cx);
        }
    }

    /// Stops treating the dataset as authoritative. Its files are still preserved before a sync.
    fn end_restore(&mut self, cx: &mut Cx<'_>) {
        if self.history.is_restored() {
            self.history.past.origin = FileOrigin::Replaced;
            cx.out.push(Decision::RestoreOverruled);
        }
    }

    /// Drops the term of a master that restarted, and then learned that it had been replaced.
    pub(crate) fn drop_unused_term(&mut self, cx: &mut Cx<'_>) {
        if self.history.is_unused(cx.facts.offset, cx.facts.is_logging) {
            self.history.drop_term();
            self.share(cx);
        }
    }

    pub(crate) fn read_report(&mut self, cx: &mut Cx<'_>, report: &str) {
        *self.has_persistent_peer.get_or_insert(false) |=
            !report.split(' ').any(|word| word == PERSISTS_NOTHING);
        let age_ms = report.split(' ').find_map(|word| word.strip_prefix(AGE_PREFIX)?.parse::<i64>().ok());
        if age_ms.zip(self.last_override.age_ms(cx.facts)).is_some_and(|(age_ms, own_ms)| age_ms <= own_ms) {
            self.end_restore(cx);
        }
    }

    /// Refuses the master if this node's data [outranks](Lineage::outranks) it.
    pub(crate) fn check_master(&mut self, cx: &mut Cx<'_>, master: &Lineage, replid: &str, run: Option<Run>) {
        let own = self.lineage(cx.facts);
        run.inspect(|&run| _ = self.remember_run(run));
        let Role::Replica(replica) = &mut self.role else { return };
        replica.accepted = None;
        if replica.consent != Consent::Given {
            let can_take_over = match self.is_cluster {
                true => !cx.facts.never_fails_over,
                false => cx.facts.rules.is_some_and(|rules| rules.keeps_data),
            };
            let has_claim = replica.has_history() || self.loaded.claim.are_foreign && master.is_blank;
            let may_refuse = own.origin == FileOrigin::Restored || has_claim && can_take_over;
            // Outside a cluster, an outdated configuration file can still point to the master that this node replaced.
            let is_successor = self.was_master && !self.is_cluster && own.succeeds(master);
            if may_refuse && (is_successor || own.outranks(master, replica.was_linked)) {
                cx.out.push(Decision::Refuse { is_new: replica.consent == Consent::Undecided });
                replica.consent = Consent::Refused { replid: replid.to_owned() };
                return;
            }
            replica.consent = Consent::Undecided;
        }
        replica.accepted = run;
        self.was_master = false;
    }

    pub(crate) fn accept(&mut self, cx: &mut Cx<'_>) {
        cx.out.extend(self.refused().map(|_| Decision::Reconnect));
        self.change_replica(|replica| replica.consent = Consent::Given);
    }

    pub(crate) fn discard(&mut self, cx: &mut Cx<'_>) {
        self.history.begin((cx.new_id)());
        self.history.position = Position::Discarded;
        self.history.is_provisional = true;
        self.change_replica(|replica| {
            replica.source = None;
            replica.consent = Consent::Undecided;
            replica.was_linked = false;
        });
    }

    /// Continues the master's history under the ID `replid`.
    pub(crate) fn take_history(&mut self, cx: &mut Cx<'_>, replid: &str, lineage: &Lineage, is_full: bool) {
        if is_full {
            self.history.begin(replid.to_owned());
            self.history.position = Position::Known;
            self.history.adopt(lineage);
        } else {
            self.history.resync_partially(replid, lineage, cx.facts.offset);
        }
        self.share(cx);
        if !self.is_replica() {
            // This node was promoted while it loaded the snapshot, so its next writes begin a new term.
            self.history.begin_own_term(cx.facts.offset, cx.new_id);
        }
    }

    /// Forgets what applied to the dataset before a sync.
    pub(crate) fn become_copy(&mut self, facts: &Facts, master: &str, is_blank: bool) {
        *self.source() = self.is_replica().then(|| master.to_owned());
        self.loaded.claim = FileClaim::default();
        self.blank_until = (is_blank && !facts.has_data).then_some(facts.changes);
        self.was_master = false;
        self.served_ms = None;
        self.linked_ms = None;
    }
}
