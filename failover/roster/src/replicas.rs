//! Decides which replicas a master waits for, in both cluster and standalone mode.
//!
//! The *in-sync set* names the nodes that may be promoted in a failover. A new set takes effect once it has been
//! *stored* by the *voters*, the nodes that decide failovers. A replica is *listed* if it is in the newest set. The
//! master checks its replicas periodically, in *review rounds*, and moves them between these states:
//!
//! ```text
//!               keeps up              has all committed writes
//!  outside ───────────────▶ joining ──────────────────────────▶ listed
//!     ▲                       ▲ │ too slow                        │ disconnected, silent or stuck
//!     │               is back │ ▼                                 │
//!     ╰── the set is stored ─ dropped ◀───────────────────────────╯
//! ```
//!
//! **Invariant:** the master starts waiting for a replica before listing it, and keeps waiting until a set without it
//! is stored. If no voter stores sets, a [confirmation](crate::ConfirmedRoster) takes the place of that step.

use std::collections::VecDeque;

/// How long a replica may be silent, or make no progress, before it is dropped.
const TIMEOUT_MS: i64 = 600;
/// How long a replica may be disconnected before it is dropped. This allows for its reconnect delay of 100 ms.
const RECONNECT_MS: i64 = 200;
/// The longer timeout that applies to a responsive but lagging replica when dropping it would leave too few replicas to
/// accept writes.
const TIMEOUT_IF_NEEDED_MS: i64 = 5000;
/// How far a replica may trail the master's requests for acknowledgments, and still join. This allows for a distant
/// replica, but not for one that was just dropped for lagging.
const JOIN_LAG_MS: i64 = 400;
/// The maximum time that one round or tick counts toward a peer's timeout. A longer gap means that this process was
/// stalled, which must not count against the peer.
pub const STEP_MAX_MS: i64 = 200;

/// The master's state during one review of its replicas. There are about ten rounds per second.
#[derive(Clone, Copy, Debug, Default)]
pub struct RosterReviewContext {
    /// Monotonic time.
    pub now_ms: i64,
    pub log_end: u64,
    /// The offset that the replicas have been asked to acknowledge.
    pub asked_offset: u64,
    /// `min-sync-replicas`.
    pub min_replicas: usize,
    /// Whether a slow command is preventing the master from reading acknowledgments.
    pub is_busy: bool,
}

/// A replica's status in one review round.
#[derive(Clone, Debug)]
pub struct ReplicaObservation<Id> {
    pub id: Id,
    /// The offset that the replica has acknowledged on its current connection.
    pub acked_offset: Option<u64>,
    /// Whether the replica has confirmed, since the last round, that it is receiving the master's messages.
    pub has_answered: bool,
    /// Whether the replica reports that it is receiving or applying a write. Time spent doing so does not count as lag.
    pub is_applying: bool,
    pub is_eligible: bool,
    /// The replica would be able to run for election if it were in the in-sync set.
    pub is_ready: bool,
    pub must_stay: bool,
}

/// Why a replica is dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DropReason {
    Disconnected,
    Silent,
    Behind,
    Distant,
    Ineligible,
}

/// A change in a replica's membership of the in-sync set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RosterChange {
    Listed,
    Dropped(DropReason),
}

impl DropReason {
    /// Completes the phrase "because it …".
    pub fn describe(self) -> &'static str {
        match self {
            DropReason::Disconnected => "is not connected",
            DropReason::Silent => "does not answer",
            DropReason::Behind => "does not acknowledge the writes in time",
            DropReason::Distant => "keeps delaying the writes",
            DropReason::Ineligible => "is not available for a failover",
        }
    }
}

impl RosterChange {
    /// Returns the log message for this change.
    pub fn describe(self, replica: &str) -> String {
        match self {
            RosterChange::Listed => format!("Replica {replica} joins the in-sync set."),
            RosterChange::Dropped(reason) => {
                format!("Replica {replica} leaves the in-sync set, because it {}.", reason.describe())
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MembershipState {
    /// The replica will be listed once it reaches this offset, which is set in the first round after the master starts
    /// waiting for it.
    Joining(Option<u64>),
    Listed,
    Dropped,
}

#[derive(Debug)]
struct AwaitedReplica<Id> {
    id: Id,
    state: MembershipState,
    /// Whether the replica could be elected, because some voter may consider it a member of the in-sync set.
    is_electable: bool,
    /// Whether the replica has rejoined since the last set was stored. It may rejoin only once, so that a flapping
    /// replica cannot keep delaying the next set.
    has_returned: bool,
    acked_offset: u64,
    offline_ms: i64,
    silent_ms: i64,
    behind_ms: i64,
}

/// The replicas that a master waits for.
#[derive(Debug)]
pub struct ReplicaRoster<Id> {
    awaited: Vec<AwaitedReplica<Id>>,
    /// Dropped replicas that still hold every acknowledged write, because the master has refused writes since dropping
    /// them.
    still_complete: Vec<Id>,
    last: Option<RosterReviewContext>,
    /// The time and the asked offset of recent rounds, back to the newest one that is `JOIN_LAG_MS` old.
    asked: VecDeque<(i64, u64)>,
}

impl<Id> AwaitedReplica<Id> {
    fn new(id: Id, state: MembershipState) -> AwaitedReplica<Id> {
        let is_electable = state == MembershipState::Listed;
        AwaitedReplica {
            id,
            state,
            is_electable,
            has_returned: false,
            acked_offset: 0,
            offline_ms: 0,
            silent_ms: 0,
            behind_ms: 0,
        }
    }

    fn is_dropped(&self) -> bool {
        self.state == MembershipState::Dropped
    }

    /// Updates how long the replica has been silent, disconnected or lagging.
    fn measure(
        &mut self,
        peer: Option<&ReplicaObservation<Id>>,
        round: &RosterReviewContext,
        last: &RosterReviewContext,
        step_ms: i64,
    ) {
        let lasted = |ms: i64, lasts: bool, step_ms: i64| if lasts { ms + step_ms } else { 0 };
        self.silent_ms = lasted(self.silent_ms, !peer.is_some_and(|peer| peer.has_answered), step_ms);
        let acked = peer.and_then(|peer| peer.acked_offset);
        let step_ms = if round.is_busy { 0 } else { step_ms };
        self.offline_ms = lasted(self.offline_ms, acked.is_none(), step_ms);
        let is_behind = acked.is_some_and(|acked| match self.state {
            MembershipState::Joining(Some(offset)) if acked < offset => true,
            _ => acked < last.asked_offset && acked <= self.acked_offset,
        });
        let is_applying = peer.is_some_and(|peer| peer.is_applying);
        self.behind_ms = lasted(self.behind_ms, is_behind, if is_applying { 0 } else { step_ms });
        self.acked_offset = acked.unwrap_or(0);
    }

    fn fault(&self, peer: Option<&ReplicaObservation<Id>>, is_needed: bool) -> Option<DropReason> {
        match () {
            () if peer.is_some_and(|peer| peer.must_stay) => None,
            () if peer.is_some_and(|peer| !peer.is_eligible) => Some(DropReason::Ineligible),
            () if self.offline_ms >= RECONNECT_MS => Some(DropReason::Disconnected),
            () if self.silent_ms >= TIMEOUT_MS => Some(DropReason::Silent),
            () if self.behind_ms >= if is_needed { TIMEOUT_IF_NEEDED_MS } else { TIMEOUT_MS } => {
                Some(DropReason::Behind)
            }
            () => None,
        }
    }
}

impl<Id: Clone + PartialEq> ReplicaRoster<Id> {
    /// Creates a roster with `members` already listed. Each member must hold every acknowledged write.
    pub fn new(members: impl IntoIterator<Item = Id>) -> ReplicaRoster<Id> {
        let awaited =
            members.into_iter().map(|id| AwaitedReplica::new(id, MembershipState::Listed)).collect();
        ReplicaRoster { awaited, still_complete: Vec::new(), last: None, asked: VecDeque::new() }
    }

    /// Returns the replicas that must acknowledge a write before the master replies to the client.
    pub fn awaited(&self) -> impl Iterator<Item = &Id> {
        self.awaited.iter().map(|replica| &replica.id)
    }

    /// Returns the replicas in the newest in-sync set.
    pub fn listed(&self) -> impl Iterator<Item = &Id> {
        self.awaited
            .iter()
            .filter(|replica| replica.state == MembershipState::Listed)
            .map(|replica| &replica.id)
    }

    /// Returns the replicas that could be elected.
    pub fn electable(&self) -> impl Iterator<Item = &Id> {
        self.awaited.iter().filter(|replica| replica.is_electable).map(|replica| &replica.id)
    }

    /// Returns the unlisted replicas that still matter for a failover: those that may be in the stored set, and those
    /// that hold the only other copy of acknowledged writes.
    pub fn leaving(&self) -> impl Iterator<Item = &Id> {
        let complete = self.still_complete.iter().filter(|id| self.electable().all(|other| other != *id));
        self.electable().chain(complete).filter(|id| self.listed().all(|listed| listed != *id))
    }

    /// Whether an awaited replica has been silent for long enough to be dropped.
    pub fn is_silent(&self, id: &Id) -> bool {
        self.awaited.iter().any(|replica| replica.id == *id && replica.silent_ms >= TIMEOUT_MS)
    }

    /// Whether the master is still waiting for a replica that it has dropped.
    pub(crate) fn has_dropped(&self) -> bool {
        self.awaited.iter().any(AwaitedReplica::is_dropped)
    }

    /// Stops waiting for a replica immediately. Returns whether it was awaited.
    pub(crate) fn release(&mut self, id: &Id) -> bool {
        self.awaited.extract_if(.., |replica| replica.id == *id).count() > 0
    }

    /// Whether a replica that has acknowledged `offset` is close enough to join.
    pub(crate) fn keeps_up(&self, offset: u64) -> bool {
        self.asked.front().is_none_or(|(_, asked_offset)| offset >= *asked_offset)
    }

    /// Returns the time since the last round that counts toward timeouts.
    pub(crate) fn step_ms(&self, round: &RosterReviewContext) -> i64 {
        self.last.map_or(0, |last| (round.now_ms - last.now_ms).clamp(0, STEP_MAX_MS))
    }

    /// Starts waiting for a replica that may be elected although it is not listed.
    pub fn admit(&mut self, id: Id) {
        match self.awaited.iter_mut().find(|replica| replica.id == id) {
            Some(replica) if replica.is_dropped() => {
                (replica.state, replica.is_electable) = (MembershipState::Joining(None), true)
            }
            Some(replica) => replica.is_electable = true,
            None => self.awaited.push(AwaitedReplica {
                is_electable: true,
                ..AwaitedReplica::new(id, MembershipState::Joining(None))
            }),
        }
    }

    /// Runs one review round, and returns the membership changes. If there are any, a new set must be stored.
    ///
    /// Requires: when `round` was sampled, client replies were already waiting for every replica in
    /// [`ReplicaRoster::awaited`]. This guarantees that a joining replica has every acknowledged write once it reaches
    /// `round.log_end`.
    pub fn review(
        &mut self,
        round: RosterReviewContext,
        peers: &[ReplicaObservation<Id>],
    ) -> Vec<(Id, RosterChange)> {
        let is_first = self.last.is_none();
        let step_ms = self.step_ms(&round);
        let last = self.last.replace(round).unwrap_or_default();
        while self.asked.get(1).is_some_and(|(at_ms, _)| round.now_ms - at_ms >= JOIN_LAG_MS) {
            self.asked.pop_front();
        }
        let mut staying = self.awaited.iter().filter(|replica| !replica.is_dropped()).count();
        let mut changes = Vec::new();
        for replica in &mut self.awaited {
            let peer = peers.iter().find(|peer| peer.id == replica.id);
            replica.measure(peer, &round, &last, step_ms);
            match (replica.fault(peer, staying <= round.min_replicas && !replica.is_dropped()), replica.state)
            {
                (Some(_), MembershipState::Dropped) => {}
                (Some(reason), _) => {
                    replica.state = MembershipState::Dropped;
                    staying -= 1;
                    changes.push((replica.id.clone(), RosterChange::Dropped(reason)));
                }
                (None, MembershipState::Dropped) if std::mem::replace(&mut replica.has_returned, true) => {}
                (None, MembershipState::Dropped) => {
                    (replica.state, staying) = (MembershipState::Joining(None), staying + 1)
                }
                (None, MembershipState::Joining(offset)) => {
                    let offset = offset.unwrap_or(round.log_end);
                    let has_all = |peer: &ReplicaObservation<Id>| peer.acked_offset >= Some(offset);
                    replica.state = MembershipState::Joining(Some(offset));
                    if peer.is_some_and(|peer| peer.is_eligible && peer.is_ready && has_all(peer)) {
                        replica.state = MembershipState::Listed;
                        replica.is_electable = true;
                        changes.push((replica.id.clone(), RosterChange::Listed));
                    }
                }
                (None, MembershipState::Listed) => {}
            }
        }
        for peer in peers {
            let keeps_up = (peer.has_answered || is_first)
                && peer.acked_offset.is_some_and(|acked| self.keeps_up(acked));
            if peer.is_eligible && keeps_up && self.awaited().all(|id| *id != peer.id) {
                self.awaited.push(AwaitedReplica::new(peer.id.clone(), MembershipState::Joining(None)));
            }
        }
        self.asked.push_back((round.now_ms, round.asked_offset));
        self.forget_complete();
        changes
    }

    /// Stops waiting for dropped replicas. Requires: the voters have stored a set that includes the latest membership
    /// change.
    pub fn set_stored(&mut self) {
        for replica in self.awaited.extract_if(.., |replica| replica.is_dropped()) {
            if replica.is_electable && !self.still_complete.contains(&replica.id) {
                self.still_complete.push(replica.id);
            }
        }
        for replica in &mut self.awaited {
            replica.has_returned = false;
        }
        self.forget_complete();
    }

    /// Clears `still_complete` if there are enough members for writes to continue without the dropped replicas.
    fn forget_complete(&mut self) {
        if self.listed().count() >= self.last.map_or(0, |round| round.min_replicas) {
            self.still_complete.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A master that writes 100 bytes per round, with one replica.
    struct Shard {
        roster: ReplicaRoster<u8>,
        round: RosterReviewContext,
        is_applying: bool,
    }

    impl Shard {
        fn new(members: &[u8], min_replicas: usize) -> Shard {
            Shard {
                roster: ReplicaRoster::new(members.iter().copied()),
                round: RosterReviewContext { min_replicas, ..RosterReviewContext::default() },
                is_applying: false,
            }
        }

        /// Runs rounds until there is a change, and returns it with the time that this took.
        fn until_change(
            &mut self,
            acked: impl Fn(u64) -> Option<u64>,
            has_answered: bool,
        ) -> Option<(RosterChange, i64)> {
            (1..300).find_map(|rounds| {
                let acked_offset = acked(self.round.log_end);
                let peer = ReplicaObservation {
                    id: 1,
                    acked_offset,
                    has_answered,
                    is_applying: self.is_applying,
                    is_eligible: true,
                    is_ready: true,
                    must_stay: false,
                };
                let RosterReviewContext { now_ms, log_end, asked_offset, .. } = &mut self.round;
                (*now_ms, *log_end, *asked_offset) = (*now_ms + 100, *log_end + 100, *log_end + 100);
                self.roster.review(self.round, &[peer]).first().map(|(_, change)| (*change, rounds * 100))
            })
        }
    }

    #[test]
    fn a_replica_is_awaited_before_it_is_listed_and_until_its_drop_is_stored() {
        let mut shard = Shard::new(&[], 0);
        assert_eq!(shard.until_change(Some, true), Some((RosterChange::Listed, 300)));
        assert_eq!(shard.until_change(Some, true), None);
        assert_eq!(shard.until_change(Some, false), Some((RosterChange::Dropped(DropReason::Silent), 600)));
        let roster = &mut shard.roster;
        assert_eq!(
            (roster.listed().count(), roster.electable().count(), roster.awaited().count()),
            (0, 1, 1)
        );
        roster.set_stored();
        assert_eq!(roster.awaited().count(), 0);
    }

    #[test]
    fn the_patience_depends_on_the_fault() {
        let dropped = |reason, ms| Some((RosterChange::Dropped(reason), ms));
        assert_eq!(Shard::new(&[1], 0).until_change(|_| None, true), dropped(DropReason::Disconnected, 300));
        assert_eq!(Shard::new(&[1], 0).until_change(|_| Some(0), true), dropped(DropReason::Behind, 700));
        assert_eq!(Shard::new(&[1], 1).until_change(|_| Some(0), true), dropped(DropReason::Behind, 5100));
        assert_eq!(Shard::new(&[1], 0).until_change(|end| Some(end / 2), true), None, "it makes progress");
        let mut busy = Shard::new(&[1], 0);
        busy.round.is_busy = true;
        assert_eq!(busy.until_change(|_| Some(0), true), None);
        let mut slow = Shard { is_applying: true, ..Shard::new(&[1], 0) };
        assert_eq!(slow.until_change(|_| Some(0), true), None);
        assert_eq!(slow.until_change(|_| Some(0), false), dropped(DropReason::Silent, 600));
    }

    #[test]
    fn a_distant_replica_rejoins_while_clients_write() {
        let mut shard = Shard::new(&[1], 0);
        shard.until_change(|_| Some(0), true).expect("a drop");
        shard.roster.set_stored();
        assert_eq!(shard.until_change(|end| Some(end - 700), true), None, "it is too far behind");
        assert_eq!(shard.until_change(|end| Some(end - 200), true), Some((RosterChange::Listed, 500)));
    }

    #[test]
    fn a_replica_that_has_caught_up_is_listed_at_once_however_often_it_was_dropped() {
        let mut shard = Shard::new(&[1], 0);
        for _ in 0..4 {
            shard.until_change(|_| None, false).expect("a drop");
            shard.roster.set_stored();
            assert_eq!(shard.until_change(Some, true), Some((RosterChange::Listed, 300)));
        }
    }
}
