//! Decides which replicas a master waits for if no voter stores its in-sync set: with `replication-mode auto`, and with
//! `sync` outside a cluster. Any replica can then be elected, including one that the master has dropped.
//!
//! ```text
//!  awaited ── absent, stuck or distant ─▶ dropped, still awaited ── the voters confirm the master ──▶ outside
//!     ╰── announces that it cannot be promoted ─────────────────────────────────────────────────────────╯
//! ```
//!
//! **Invariant:** the master keeps waiting for a dropped replica until the voters have answered a request that was made
//! after the drop. A master that the voters can replace gets no such answer, so it acknowledges no write that its
//! successor lacks. `tests/models/dropping` checks this rule.

use crate::confirmation::DropConfirmation;
use crate::replicas::{DropReason, ReplicaObservation, ReplicaRoster, RosterChange, RosterReviewContext};

/// A confirmation that takes this long shows that the master itself was cut off. The voters may then be about to flag
/// it as failed, and the replica may be about to reconnect. The master therefore waits as long again, and asks once more.
const LATE_MS: i64 = 1000;
/// A replica's stalls are forgotten after this time without another one.
const STALL_MEMORY_MS: i64 = 60_000;
/// How much longer a replica must keep up before it rejoins, for each stall after its first. Every stall pauses writes.
const PROBATION_STEP_MS: i64 = 3000;
const PROBATION_MAX_MS: i64 = 9000;

/// A connected replica that has acknowledged its master's stream.
#[derive(Clone, Debug)]
pub struct ReplicaProgress<Id> {
    pub id: Id,
    pub acked_offset: u64,
    /// Whether the replica is receiving or running one of the master's writes. This time does not count as lag.
    pub is_applying: bool,
    /// Whether the master may start waiting for the replica.
    pub is_suitable: bool,
    /// Whether the master must stop waiting for the replica, because it makes progress but delays every write.
    pub is_distant: bool,
}

/// The recent stalls of one replica.
#[derive(Debug)]
struct Stalls<Id> {
    id: Id,
    last_ms: i64,
    /// How long the replica must keep up before it rejoins.
    probation_ms: i64,
    /// When the replica was last seen lagging.
    lagged_ms: i64,
}

/// The progress of the confirmation for the dropped replicas.
///
/// ```text
///  a drop ─▶ Due ─▶ Sent ── confirmed late ─▶ Postponed ─▶ Due ─▶ Sent ── confirmed ─▶ None
///                     ╰── confirmed ─▶ None
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Request {
    None,
    Due { is_repeated: bool },
    Sent { is_repeated: bool },
    Postponed { until_ms: i64 },
}

/// The replicas that a master waits for, and its pending drops.
#[derive(Debug)]
pub struct ConfirmedRoster<Id> {
    roster: ReplicaRoster<Id>,
    request: Request,
    /// How long dropped replicas have been awaited, while this process was running.
    unconfirmed_ms: i64,
    stalls: Vec<Stalls<Id>>,
}

impl<Id: Clone + PartialEq> Default for ConfirmedRoster<Id> {
    fn default() -> ConfirmedRoster<Id> {
        let roster = ReplicaRoster::new([]);
        ConfirmedRoster { roster, request: Request::None, unconfirmed_ms: 0, stalls: Vec::new() }
    }
}

impl<Id: Clone + PartialEq> ConfirmedRoster<Id> {
    /// Returns the replicas that must acknowledge a write before the master replies to the client.
    pub fn awaited(&self) -> impl Iterator<Item = &Id> {
        self.roster.awaited()
    }

    /// Returns the awaited replicas that have every acknowledged write.
    pub fn listed(&self) -> impl Iterator<Item = &Id> {
        self.roster.listed()
    }

    /// Returns how long the master has been waiting for a confirmation, or `None` if it needs none.
    pub fn unconfirmed_ms(&self) -> Option<i64> {
        self.roster.has_dropped().then_some(self.unconfirmed_ms)
    }

    /// Returns the time since the last round that counts toward timeouts.
    pub fn step_ms(&self, round: &RosterReviewContext) -> i64 {
        self.roster.step_ms(round)
    }

    /// Returns whether the caller must request a confirmation. It must do so before it reads the next one.
    pub fn take_request(&mut self) -> bool {
        let Request::Due { is_repeated } = self.request else { return false };
        self.request = Request::Sent { is_repeated };
        true
    }

    /// Whether a confirmation is taking longer than it does if the voters are reachable.
    pub fn is_confirmation_late(&self) -> bool {
        self.unconfirmed_ms() >= Some(LATE_MS)
    }

    /// Stops waiting for a replica without a confirmation. Returns whether the replica was awaited.
    pub fn release(&mut self, id: &Id) -> bool {
        self.roster.release(id)
    }

    /// Runs one review round, and returns the membership changes. See [`ReplicaRoster::review`].
    pub fn review(
        &mut self,
        round: RosterReviewContext,
        replicas: &[ReplicaProgress<Id>],
        confirmation: DropConfirmation,
    ) -> Vec<(Id, RosterChange)> {
        self.unconfirmed_ms = self.unconfirmed_ms().map_or(0, |ms| ms + self.roster.step_ms(&round));
        self.watch_probations(round.now_ms, replicas);
        let peers =
            Vec::from_iter(replicas.iter().filter(|replica| self.is_reviewed(round.now_ms, replica)).map(
                |replica| ReplicaObservation {
                    id: replica.id.clone(),
                    acked_offset: Some(replica.acked_offset),
                    has_answered: true,
                    is_applying: replica.is_applying,
                    is_eligible: !replica.is_distant,
                    is_ready: true,
                    must_stay: false,
                },
            ));
        let mut changes = self.roster.review(round, &peers);
        for (id, change) in &mut changes {
            if let RosterChange::Dropped(reason @ DropReason::Ineligible) = change {
                *reason = DropReason::Distant;
            }
            if *change != RosterChange::Listed {
                self.request = Request::Due { is_repeated: false };
            }
            if matches!(change, RosterChange::Dropped(DropReason::Behind | DropReason::Distant)) {
                self.note_stall(round.now_ms, id);
            }
        }
        let is_confirmed = confirmation == DropConfirmation::Confirmed;
        self.request = match self.request {
            _ if confirmation == DropConfirmation::NotNeeded || !self.roster.has_dropped() => Request::None,
            Request::Sent { is_repeated: false } if is_confirmed && self.is_confirmation_late() => {
                Request::Postponed { until_ms: round.now_ms + LATE_MS }
            }
            Request::Sent { .. } if is_confirmed => Request::None,
            Request::Postponed { until_ms } if round.now_ms >= until_ms => Request::Due { is_repeated: true },
            unchanged => unchanged,
        };
        if self.request == Request::None {
            self.roster.set_stored();
        }
        changes
    }

    /// Whether a replica is awaited, or may join.
    fn is_reviewed(&self, now_ms: i64, replica: &ReplicaProgress<Id>) -> bool {
        let is_on_probation =
            |stalls: &Stalls<Id>| stalls.id == replica.id && now_ms - stalls.lagged_ms < stalls.probation_ms;
        self.awaited().any(|id| *id == replica.id)
            || replica.is_suitable && !self.stalls.iter().any(is_on_probation)
    }

    fn watch_probations(&mut self, now_ms: i64, replicas: &[ReplicaProgress<Id>]) {
        self.stalls.retain(|stalls| now_ms - stalls.last_ms < STALL_MEMORY_MS);
        for stalls in &mut self.stalls {
            let replica = replicas.iter().find(|replica| replica.id == stalls.id);
            if replica.is_none_or(|replica| !self.roster.keeps_up(replica.acked_offset)) {
                stalls.lagged_ms = now_ms;
            }
        }
    }

    fn note_stall(&mut self, now_ms: i64, id: &Id) {
        let earlier = self.stalls.extract_if(.., |stalls| stalls.id == *id).last();
        let probation_ms =
            earlier.map_or(0, |stalls| (stalls.probation_ms + PROBATION_STEP_MS).min(PROBATION_MAX_MS));
        self.stalls.push(Stalls { id: id.clone(), last_ms: now_ms, probation_ms, lagged_ms: now_ms });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DropConfirmation::{Confirmed, NotNeeded, Pending};

    #[derive(Clone, Copy)]
    enum Replica {
        Healthy,
        Unsuitable,
        Distant,
        Frozen,
        Applying,
        Gone,
    }
    use Replica::*;

    /// A master that writes 100 bytes in each round of 100 ms.
    #[derive(Default)]
    struct Master {
        roster: ConfirmedRoster<usize>,
        round: RosterReviewContext,
        acked: [u64; 2],
    }

    impl Master {
        fn with_replicas(count: usize) -> Master {
            let mut master = Master::default();
            master.run(300, &vec![Healthy; count], Pending);
            assert_eq!(master.roster.listed().count(), count);
            master
        }

        /// Returns the replicas that are awaited afterward.
        fn run(&mut self, ms: i64, replicas: &[Replica], confirmation: DropConfirmation) -> Vec<usize> {
            for _ in 0..ms / 100 {
                let mut progress = Vec::new();
                for (id, replica) in replicas.iter().enumerate().filter(|(_, one)| !matches!(one, Gone)) {
                    if !matches!(replica, Frozen | Applying) {
                        self.acked[id] = self.round.log_end;
                    }
                    let is_suitable = !matches!(replica, Unsuitable);
                    progress.push(ReplicaProgress {
                        id,
                        acked_offset: self.acked[id],
                        is_applying: matches!(replica, Applying),
                        is_suitable,
                        is_distant: matches!(replica, Distant),
                    });
                }
                let RosterReviewContext { now_ms, log_end, asked_offset, .. } = &mut self.round;
                (*now_ms, *log_end, *asked_offset) = (*now_ms + 100, *log_end + 100, *log_end + 100);
                self.roster.review(self.round, &progress, confirmation);
            }
            self.roster.awaited().copied().collect()
        }
    }

    #[test]
    fn a_dropped_replica_is_awaited_until_a_later_request_is_confirmed() {
        for fault in [Frozen, Gone] {
            let mut master = Master::with_replicas(1);
            assert_eq!(master.run(700, &[fault], Confirmed), [0], "this confirms an earlier request");
            assert!(master.roster.take_request());
            assert_eq!(master.run(200, &[fault], Pending), [0]);
            assert_eq!(master.run(100, &[fault], Confirmed), []);
            assert_eq!(master.run(10_000, &[fault], Pending), [], "it pauses writes only once");
            assert_eq!(master.roster.unconfirmed_ms(), None);
        }
    }

    #[test]
    fn a_late_confirmation_must_be_repeated() {
        let mut master = Master::with_replicas(1);
        master.run(200, &[Gone], Pending);
        assert!(master.roster.take_request());
        assert_eq!(master.run(100_000, &[Gone], Pending), [0]);
        assert_eq!(master.roster.unconfirmed_ms(), Some(100_000));
        master.run(1000, &[Gone], Confirmed);
        assert!(!master.roster.take_request());
        assert_eq!(master.run(100, &[Gone], Confirmed), [0]);
        assert!(master.roster.take_request());
        assert_eq!(master.run(5000, &[Gone], Pending), [0]);
        assert_eq!(master.run(100, &[Gone], Confirmed), []);
    }

    #[test]
    fn a_second_drop_needs_a_second_request() {
        let mut master = Master::with_replicas(2);
        master.run(200, &[Gone, Healthy], Pending);
        assert!(master.roster.take_request());
        master.run(100, &[Gone, Gone], Pending);
        assert_eq!(master.run(100, &[Gone, Gone], Confirmed), [0, 1]);
        assert!(master.roster.take_request());
        assert_eq!(master.run(100, &[Gone, Gone], Confirmed), []);
    }

    #[test]
    fn a_master_without_voters_drops_by_itself() {
        let mut master = Master::with_replicas(1);
        assert_eq!(master.run(5000, &[Applying], NotNeeded), [0]);
        assert_eq!(master.run(500, &[Frozen], NotNeeded), [0]);
        assert_eq!(master.run(100, &[Frozen], NotNeeded), []);
    }

    #[test]
    fn a_replica_that_returns_before_the_confirmation_ends_the_wait_for_it() {
        let mut master = Master::with_replicas(1);
        for _ in 0..3 {
            master.run(1000, &[Frozen], Pending);
            assert!(master.roster.unconfirmed_ms().is_some());
            master.run(300, &[Healthy], Pending);
            assert_eq!((master.roster.unconfirmed_ms(), master.roster.listed().count()), (None, 1));
        }
    }

    #[test]
    fn a_distant_replica_is_awaited_until_the_voters_confirm_its_drop() {
        let mut master = Master::with_replicas(2);
        assert_eq!(master.run(500, &[Distant, Healthy], Pending), [0, 1]);
        assert_eq!(Vec::from_iter(master.roster.listed()), [&1]);
        assert!(master.roster.take_request());
        assert_eq!(master.run(5000, &[Distant, Healthy], Confirmed), [1]);
        assert_eq!(master.run(100, &[Healthy, Healthy], Pending), [1, 0]);
    }

    #[test]
    fn suitability_decides_only_who_joins() {
        assert_eq!(Master::default().run(1000, &[Unsuitable, Healthy], Pending), [1]);
        assert_eq!(Master::with_replicas(1).run(1000, &[Unsuitable], NotNeeded), [0]);
    }

    #[test]
    fn a_replica_that_stalls_repeatedly_must_keep_up_for_longer() {
        let mut master = Master::with_replicas(1);
        let mut rejoin_ms = |healthy_ms| {
            master.run(healthy_ms, &[Healthy], NotNeeded);
            assert_eq!(master.run(1500, &[Frozen], NotNeeded), []);
            (1..).find(|_| master.run(100, &[Healthy], NotNeeded) == [0]).unwrap() * 100
        };
        assert_eq!([300, 300, 300, 300, 300, 60_000].map(&mut rejoin_ms), [100, 3000, 6000, 9000, 9000, 100]);
    }
}
