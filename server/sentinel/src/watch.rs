//! The part of a server in an early failover: it remembers that Sentinels watch it, and after a start as a master, it holds
//! writes until they have confirmed its role.
//!
//! ```text
//!             loaded as a master                enough Sentinels say "master", REPLICAOF, or time
//!   Loading ─────────────────────▶ Unconfirmed ──────────────────────────────────────────────────▶ Settled
//!      └───────────────────────────────── loaded as a replica ────────────────────────────────────────┘
//! ```
//!
//! **Invariant:** the Sentinels that confirm a master and those that elect its successor have a member in common.
//!
//! Every wait has a time limit, so a server whose Sentinels are gone works like one that never had any.

use crate::notice::{Fields, Notice, RoleState, Verdict, WatchState};
use crate::settings::SentinelId;
use std::collections::BTreeMap;
use std::fmt;

/// How long writes are held after the start, and after each notice that does not confirm the role. Sentinels connect
/// once a second.
pub(crate) const HOLD_MS: i64 = 3000;
/// This long after the start, the role is settled in any case.
pub(crate) const UNCONFIRMED_MS: i64 = 15_000;
/// A notice counts for this time.
const NOTICE_MS: i64 = 10_000;
/// After this time without notices of enough Sentinels, the server is not watched.
const FORGET_MS: i64 = 60_000;
/// A replica waits this long for the replacement of a master that has lost its data. Then it follows this master.
pub(crate) const GUARD_MS: i64 = 60_000;
/// The number of Sentinels whose notices are kept.
const NOTICES_MAX: usize = 128;

/// What a watched server keeps in its folder. `Display` returns the content of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Orders {
    /// After a start as a master, writes are held until this many Sentinels have confirmed the role. 0: they are not held.
    pub confirmations: usize,
    /// As a replica, the server keeps its data if its master has lost its own.
    pub guards_data: bool,
}

impl Orders {
    /// Returns `None` if the text does not have this format.
    pub fn parse(text: &str) -> Option<Orders> {
        let fields = Fields(text.trim());
        Some(Orders { confirmations: fields.number("confirmations")?, guards_data: fields.flag("guard") })
    }
}

impl fmt::Display for Orders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "confirmations={},guard={}", self.confirmations, u8::from(self.guards_data))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Loading,
    Unconfirmed {
        since_ms: i64,
        holds_until_ms: i64,
        /// The hold has lasted since the start.
        is_unbroken: bool,
    },
    Settled,
}

/// What a server knows about the Sentinels that watch it. All times are those of a clock that cannot be set.
#[derive(Debug)]
pub struct Watch {
    phase: Phase,
    started_empty: bool,
    is_leaving: bool,
    /// The last notice of each Sentinel, and its time.
    notices: BTreeMap<SentinelId, (Notice, i64)>,
    orders: Option<Orders>,
    /// When enough Sentinels last gave orders.
    ordered_ms: i64,
    /// The confirmations that the previous process has asked for.
    inherited_confirmations: usize,
    /// Since when the master of this replica has been without its data.
    lost_data_since_ms: Option<i64>,
}

impl Watch {
    /// Starts with the orders that the previous process has saved.
    pub fn new(orders: Option<Orders>) -> Watch {
        Watch {
            phase: Phase::Loading,
            started_empty: false,
            is_leaving: false,
            notices: BTreeMap::new(),
            orders,
            ordered_ms: 0,
            inherited_confirmations: orders.map_or(0, |orders| orders.confirmations),
            lost_data_since_ms: None,
        }
    }

    /// The server has loaded its data, and is about to accept commands.
    pub fn loaded(&mut self, now_ms: i64, is_master: bool, is_empty: bool) {
        self.started_empty = is_empty;
        self.ordered_ms = now_ms;
        let holds = self.inherited_confirmations > 0;
        let holds_until_ms = if holds { now_ms + HOLD_MS } else { 0 };
        self.phase = match is_master {
            true => Phase::Unconfirmed { since_ms: now_ms, holds_until_ms, is_unbroken: holds },
            false => Phase::Settled,
        };
    }

    /// REPLICAOF has set the role.
    pub fn role_was_set(&mut self) {
        if self.phase != Phase::Loading {
            self.phase = Phase::Settled;
        }
    }

    /// Asks the Sentinels for a successor, or withdraws the request.
    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    /// Returns whether a Sentinel names another master.
    pub fn has_successor(&self) -> bool {
        self.count(Verdict::Replica) > 0
    }

    /// Processes the notice of a Sentinel.
    pub fn notice(&mut self, now_ms: i64, notice: Notice) {
        self.notices.retain(|_, (_, at_ms)| now_ms - *at_ms <= NOTICE_MS);
        let is_full = self.notices.len() >= NOTICES_MAX && !self.notices.contains_key(&notice.sentinel);
        if self.phase == Phase::Loading || is_full {
            return;
        }
        let verdict = notice.verdict;
        self.notices.insert(notice.sentinel.clone(), (notice, now_ms));
        let votes_needed = self.notices().map(|notice| notice.votes_needed).max().unwrap_or_default();
        // The fewest Sentinels without which no election can be won.
        let blocking = |notice: &Notice| notice.sentinels.saturating_sub(notice.votes_needed) + 1;
        let confirmations = self.notices().map(blocking).max().unwrap_or_default();
        // Other kinds of Sentinels send no notices, and would not act on the orders.
        let is_watched = self.notices.len() >= votes_needed;
        if is_watched {
            let holds = self.notices().any(|notice| notice.wants_hold);
            let guards_data = self.notices().any(|notice| notice.wants_guard);
            self.orders = Some(Orders { confirmations: if holds { confirmations } else { 0 }, guards_data });
            self.ordered_ms = now_ms;
        }
        // A Sentinel that has lost its sentinel.conf does not know of the others yet.
        let is_confirmed = self.count(Verdict::Master) >= confirmations.max(self.inherited_confirmations);
        let Phase::Unconfirmed { since_ms, holds_until_ms, is_unbroken } = &mut self.phase else { return };
        if is_confirmed {
            self.phase = Phase::Settled;
        } else if verdict != Verdict::Master {
            *is_unbroken &= now_ms < *holds_until_ms;
            *holds_until_ms = (now_ms + HOLD_MS).min(*since_ms + UNCONFIRMED_MS);
        }
    }

    /// Applies the time limits. `master_lost_data`: this replica refuses to follow a master that has lost its data.
    pub fn tick(&mut self, now_ms: i64, master_lost_data: bool) {
        self.lost_data_since_ms = master_lost_data.then(|| self.lost_data_since_ms.unwrap_or(now_ms));
        match self.phase {
            Phase::Loading => return,
            Phase::Unconfirmed { since_ms, .. } if now_ms - since_ms >= UNCONFIRMED_MS => {
                self.phase = Phase::Settled;
            }
            _ => {}
        }
        if now_ms - self.ordered_ms > FORGET_MS {
            self.orders = None;
        }
    }

    /// Returns what the server must keep in its folder, or `None` if it is not watched.
    pub fn orders(&self) -> Option<Orders> {
        self.orders
    }

    /// Returns the time until which the server must accept no write, and start no full sync for a replica.
    pub fn holds_until_ms(&self) -> i64 {
        match self.phase {
            Phase::Unconfirmed { holds_until_ms, .. } => holds_until_ms,
            Phase::Loading | Phase::Settled => 0,
        }
    }

    pub fn is_guarded(&self) -> bool {
        self.orders.is_some_and(|orders| orders.guards_data)
    }

    /// Returns whether this replica has waited in vain for the replacement of a master that has lost its data.
    pub fn must_accept_master(&self, now_ms: i64) -> bool {
        self.lost_data_since_ms.is_some_and(|since_ms| now_ms - since_ms > GUARD_MS)
    }

    /// Returns the watch state, without the fields about replication. `saved` is what the server's folder contains.
    pub fn state(&self, now_ms: i64, saved: Option<Orders>) -> WatchState {
        let sentinels = self.notices().map(|notice| notice.sentinels).max().unwrap_or_default();
        let is_replaced =
            self.count(Verdict::Replica) > (sentinels / 2).max(self.inherited_confirmations / 2);
        let (role, is_holding) = match self.phase {
            Phase::Loading => (RoleState::Unconfirmed, self.inherited_confirmations > 0),
            Phase::Unconfirmed { holds_until_ms, is_unbroken, .. } => {
                let role = if is_replaced { RoleState::Replaced } else { RoleState::Unconfirmed };
                (role, is_unbroken && now_ms < holds_until_ms)
            }
            Phase::Settled => (RoleState::Settled, false),
        };
        WatchState {
            role,
            is_holding,
            started_empty: self.started_empty,
            allows_early_failover: saved.is_some_and(|orders| orders.confirmations > 0),
            is_leaving: self.is_leaving,
            offset: 0,
            stream_ended_ms: None,
        }
    }

    fn notices(&self) -> impl Iterator<Item = &Notice> {
        self.notices.values().map(|(notice, _)| notice)
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.notices().filter(|notice| notice.verdict == verdict).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: Orders = Orders { confirmations: 2, guards_data: true };

    fn notice(sentinel: &str, verdict: Verdict) -> Notice {
        let sentinel = sentinel.to_owned();
        Notice { sentinel, verdict, sentinels: 3, votes_needed: 2, wants_hold: true, wants_guard: true }
    }

    fn restarted_master() -> Watch {
        let mut watch = Watch::new(Orders::parse(&ORDERS.to_string()));
        watch.loaded(1000, true, false);
        watch
    }

    #[test]
    fn orders_need_enough_sentinels_and_expire() {
        let mut watch = Watch::new(None);
        watch.loaded(1000, true, true);
        watch.notice(1000, notice("a", Verdict::Master));
        assert_eq!((watch.orders(), watch.holds_until_ms()), (None, 0));
        watch.notice(1000, notice("b", Verdict::Master));
        assert_eq!(watch.orders(), Some(ORDERS));
        watch.tick(1001 + FORGET_MS, false);
        assert_eq!(watch.orders(), None);
    }

    #[test]
    fn one_sentinel_that_knows_no_others_does_not_confirm_a_master() {
        let mut watch = restarted_master();
        watch.notice(1100, Notice { sentinels: 1, votes_needed: 1, ..notice("a", Verdict::Master) });
        assert_eq!(watch.holds_until_ms(), 1000 + HOLD_MS);
        watch.notice(1100, notice("b", Verdict::Master));
        assert_eq!(watch.holds_until_ms(), 0);
    }

    #[test]
    fn sentinels_extend_the_hold_up_to_a_limit() {
        let mut watch = restarted_master();
        for now_ms in (1000..1000 + UNCONFIRMED_MS).step_by(500) {
            watch.notice(now_ms, notice("a", Verdict::Replica));
            watch.notice(now_ms, notice("b", Verdict::Replica));
            let watch_state = watch.state(now_ms, None);
            assert_eq!((watch_state.role, watch_state.is_holding), (RoleState::Replaced, true));
        }
        assert_eq!(watch.holds_until_ms(), 1000 + UNCONFIRMED_MS);
    }

    #[test]
    fn a_replica_does_not_wait_for_ever() {
        let mut watch = Watch::new(Some(ORDERS));
        watch.loaded(1000, false, false);
        assert!(watch.is_guarded() && watch.holds_until_ms() == 0);
        watch.tick(2000, true);
        assert!(!watch.must_accept_master(2000 + GUARD_MS) && watch.must_accept_master(2001 + GUARD_MS));
    }
}
