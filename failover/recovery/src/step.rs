//! Handles one event, and checks the invariants.

use crate::event::{Cx, Decision, Event, Facts};
use crate::history::Position;
use crate::state::{Consent, OperatorOverride, Recovery, Standing};

impl Recovery {
    /// Handles an event. `new_id` returns a new replication ID.
    pub fn step(
        &mut self,
        facts: &Facts,
        event: Event<'_>,
        new_id: &mut dyn FnMut() -> String,
    ) -> Vec<Decision> {
        let mut cx = Cx { facts, new_id, out: Vec::new() };
        self.handle(&mut cx, event);
        for number in self.violations(facts, event) {
            debug_assert!(false, "invariant {number} fails after {event:?}: {self:?}");
            cx.out.push(Decision::Violation(number));
        }
        cx.out
    }

    fn handle(&mut self, cx: &mut Cx<'_>, event: Event<'_>) {
        let facts = cx.facts;
        match event {
            Event::Loading { is_replica } => self.begin_loading(is_replica),
            Event::Resumed(point) => self.resume(cx, point),
            Event::Loaded(startup) => self.finish_loading(cx, startup),
            Event::Tick => {
                self.settle_if_due(cx);
                if self.is_member(facts) {
                    self.observe(facts);
                }
            }
            Event::HistoryReset => self.history.begin((cx.new_id)()),
            Event::Flushed { has_deleted } => self.flushed(facts, has_deleted),
            Event::Serving => self.begin_serving(facts),
            Event::ConfirmationChecked => self.use_marker(cx),
            Event::Elected => self.history.settle(),
            Event::ReplicaConnected { address, may_persist } => {
                self.share(cx);
                *self.has_persistent_peer.get_or_insert(false) |= may_persist;
                if !self.is_cluster {
                    self.peers.remember_replica(address);
                }
            }
            Event::BackupTaken => self.history.is_shared = true,
            Event::Followed { master, is_successor, heard_ms } => {
                self.follow(cx, master, is_successor, heard_ms)
            }
            Event::Promoted { heard_ms, timeout_ms } => self.promote(cx, heard_ms, timeout_ms),
            Event::RolledBack => self.roll_back(facts),
            Event::Recovered { replicas } => self.recover(facts, replicas),
            Event::Forced => self.last_override = OperatorOverride::Epoch(facts.now_ms),
            Event::Accepted => self.accept(cx),
            Event::RoleSet => self.forget_peers(),
            Event::SharesPassword(is_shared) => self.shares_password = is_shared,
            Event::Connected => self.drop_unused_term(cx),
            Event::MasterReported(report) => self.read_report(cx, report),
            Event::MasterChecked { lineage, replid, run } => self.check_master(cx, lineage, replid, run),
            Event::Discarding => self.discard(cx),
            Event::Synced { master, replid, lineage, is_full, has_dump } => {
                self.take_history(cx, replid, lineage, is_full);
                // A diskless sync leaves the old RDB file behind. If the dataset counted as blank, the next startup would
                // mistake that file for data to import.
                self.become_copy(facts, master, lineage.is_blank && !has_dump);
            }
            Event::Linked => self.change_replica(|replica| {
                replica.consent = Consent::Undecided;
                replica.was_linked = true;
            }),
            Event::StreamFailed => self.history.position = Position::Unknown,
        }
    }

    /// Returns the invariants that do not hold. The numbers are those of the crate's front page.
    fn violations(&self, facts: &Facts, event: Event<'_>) -> impl Iterator<Item = u8> + use<> {
        let is_marker_due = match event {
            Event::ConfirmationChecked => self.is_confirmed_master(facts),
            Event::Recovered { .. } | Event::Forced => true,
            _ => false,
        };
        let holds = [
            self.is_replica() || !self.history.is_unknown(),
            !self.is_replica() || !self.history.is_restored() || self.last_override != OperatorOverride::None,
            self.standing() != Standing::Refusing || !self.history.is_discarded(),
            !self.may_lack_data() || !self.loaded.is_intact,
            !matches!(event, Event::Synced { .. }) || !self.was_master && self.history.is_settled(),
            !is_marker_due || !self.has_unused_marker(),
        ];
        (1..).zip(holds).filter_map(|(number, holds)| (!holds).then_some(number))
    }
}
