//! Confirmation of *drops*: a master stops waiting for a replica only after enough Sentinels have confirmed that it is
//! still the master.
//!
//! The master increments a counter in its status, and the Sentinels echo it in their notices. An echo proves that the
//! Sentinel has heard the master after the request, which an ordinary notice does not.
//!
//! ```text
//!                  the capable Sentinels heard recently can block an election
//!   not needed ──────────────────────────────────────────────────────────────▶ needed
//!        ▲                                                                       │
//!        └─── the Sentinels shown to be incapable can win one, or `async` ───────┘
//! ```
//!
//! **Invariant:** silence never makes confirmation unnecessary, because a partitioned master hears nothing either.

use super::{NOTICE_MS, NOTICE_PERIOD_MS, NOTICES_MAX, SentinelWatch};
use crate::group::Group;
use crate::notice::{AssignedRole, SentinelCapability, SentinelNotice};
use crate::settings::SentinelId;
use crate::timing::TimingConfig;
use protocol::link::EndpointsDigest;
use roster::DropConfirmation;
use std::collections::{BTreeMap, BTreeSet};

/// The size of the group of Sentinels, as one of them sees it.
#[derive(Clone, Copy, Debug)]
struct Electorate {
    sentinels: usize,
    votes_needed: usize,
}

impl Electorate {
    /// Returns `None` if no election is possible, for example because the Sentinel has not discovered its peers.
    fn of(&SentinelNotice { sentinels, votes_needed, .. }: &SentinelNotice) -> Option<Electorate> {
        (1..=sentinels).contains(&votes_needed).then_some(Electorate { sentinels, votes_needed })
    }

    /// Returns the minimum number of Sentinels that can block an election.
    fn blocking(&self) -> usize {
        self.sentinels - self.votes_needed + 1
    }
}

/// The latest notice of a Sentinel that can confirm drops.
#[derive(Debug)]
struct CapableSentinel {
    heard_ms: i64,
    electorate: Option<Electorate>,
    echo: Option<u64>,
}

/// The state of the confirmation protocol. Replicas keep it too, so that it applies as soon as they are promoted.
#[derive(Default, Debug)]
pub(super) struct DropConfirmations {
    waits_for_replicas: bool,
    counter: u64,
    /// Enough Sentinels have echoed `counter`.
    is_confirmed: bool,
    /// The Sentinels that must confirm drops, or `None` if no confirmation is needed.
    electorate: Option<Electorate>,
    /// The voters of this server's group. They take the place of `electorate`, and nothing makes them unnecessary.
    group: Option<Electorate>,
    capable: BTreeMap<SentinelId, CapableSentinel>,
    /// The Sentinels that are shown to be unable to confirm.
    incapable: BTreeSet<SentinelId>,
    /// The open command connections of capable Sentinels, identified by [`EndpointsDigest::bits`].
    capable_links: BTreeSet<u64>,
    down_after_ms: Option<i64>,
}

impl DropConfirmations {
    /// Returns the counter to report, or `None` if this server does not wait for replicas.
    pub(super) fn counter(&self) -> Option<u64> {
        self.waits_for_replicas.then_some(self.counter)
    }

    pub(super) fn join(&mut self, group: &Group, voters: &BTreeSet<SentinelId>) {
        self.group = Some(Electorate { sentinels: voters.len(), votes_needed: group.majority() });
        self.capable.retain(|id, _| voters.contains(id));
        self.down_after_ms = Some(group.timeout_ms());
    }

    /// Returns the Sentinels that must confirm drops, if any.
    fn needed(&self) -> Option<Electorate> {
        self.group.filter(|_| self.waits_for_replicas).or(self.electorate)
    }

    /// Invalidates all echoes, including those in transit.
    pub(super) fn request(&mut self) {
        self.counter += 1;
        self.is_confirmed = false;
    }

    pub(super) fn link_ended(&mut self, link: EndpointsDigest) {
        self.capable_links.remove(&link.bits());
    }

    /// Processes a notice that arrived on `link`. `may_be_stale` is true if this server has just stalled.
    pub(super) fn notice(
        &mut self,
        now_ms: i64,
        notice: &SentinelNotice,
        link: Option<EndpointsDigest>,
        may_be_stale: bool,
    ) {
        self.down_after_ms = Some(notice.down_after_ms);
        self.note_capability(&notice.sentinel, notice.can_confirm, link);
        self.capable.retain(|_, sentinel| now_ms - sentinel.heard_ms <= NOTICE_MS);
        let has_room = self.capable.len() < NOTICES_MAX || self.capable.contains_key(&notice.sentinel);
        if notice.can_confirm && has_room {
            let echo =
                notice.confirmed_drops.filter(|_| notice.verdict == AssignedRole::Master && !may_be_stale);
            let sentinel = CapableSentinel { heard_ms: now_ms, electorate: Electorate::of(notice), echo };
            self.capable.insert(notice.sentinel.clone(), sentinel);
            self.update_electorate();
            self.count_echoes(now_ms);
        }
    }

    fn note_capability(&mut self, sentinel: &SentinelId, can_confirm: bool, link: Option<EndpointsDigest>) {
        if can_confirm {
            self.incapable.remove(sentinel);
            self.capable_links.extend(link.map(EndpointsDigest::bits));
            return;
        }
        self.capable.remove(sentinel);
        if self.incapable.len() < NOTICES_MAX {
            self.incapable.insert(sentinel.clone());
        }
        self.electorate.take_if(|electorate| self.incapable.len() >= electorate.votes_needed);
    }

    fn update_electorate(&mut self) {
        let views = self.capable.values().filter_map(|sentinel| sentinel.electorate);
        let Some(electorate) = views.max_by_key(Electorate::blocking) else { return };
        let can_block = self.capable.len() >= electorate.blocking();
        // Forget incapable Sentinels once others have replaced them. Those that still run show themselves again.
        if can_block && self.capable.len() + self.incapable.len() > electorate.sentinels {
            self.incapable.clear();
        }
        if self.waits_for_replicas && (can_block || self.electorate.is_some()) {
            self.electorate = Some(electorate);
        }
    }

    /// Counts only recent echoes, because a Sentinel that has fallen silent since its echo may have voted.
    fn count_echoes(&mut self, now_ms: i64) {
        let echoes = self.capable.values().filter(|sentinel| {
            sentinel.echo == Some(self.counter) && now_ms - sentinel.heard_ms <= NOTICE_PERIOD_MS
        });
        self.is_confirmed |= self.needed().is_some_and(|electorate| echoes.count() >= electorate.blocking());
    }
}

impl SentinelWatch {
    /// Sets whether this server, as a master, acknowledges writes only once its replicas have them. If not, drops need
    /// no confirmation.
    pub fn set_waits_for_replicas(&mut self, waits: bool) {
        self.drops.waits_for_replicas = waits;
        self.drops.electorate.take_if(|_| !waits);
    }

    /// Asks the Sentinels to confirm that this server is still the master. They find the request in its status.
    pub fn request_confirmation(&mut self) {
        self.drops.request();
    }

    /// Returns the answer to the latest request.
    pub fn drop_confirmation(&self) -> DropConfirmation {
        match self.drops.needed() {
            None => DropConfirmation::NotNeeded,
            Some(_) if self.drops.is_confirmed => DropConfirmation::Confirmed,
            Some(_) => DropConfirmation::Pending,
        }
    }

    /// Returns the last known `down-after-milliseconds`, or its default.
    pub fn confirmation_timeout_ms(&self) -> i64 {
        let saved_ms = self.rules.map(|rules| rules.down_after_ms);
        self.drops.down_after_ms.or(saved_ms).unwrap_or(TimingConfig::default().default_down_after_ms)
    }

    /// Returns the number of replicas that the Sentinels count, or 0 if this server is not monitored.
    pub fn expected_replicas(&self) -> usize {
        self.rules.map_or(0, |rules| rules.replicas)
    }

    /// Processes a hello message that a Sentinel has published on the connection `link`. A capable Sentinel identifies
    /// itself before its first hello on each connection, so any other sender cannot confirm drops.
    pub fn hello(&mut self, link: EndpointsDigest, sentinel: SentinelId) {
        if !self.drops.capable_links.contains(&link.bits()) {
            self.drops.note_capability(&sentinel, false, Some(link));
        }
    }

    /// Processes a capability message that a Sentinel has published on the connection `link`.
    pub fn capability(&mut self, capability: &SentinelCapability, link: Option<EndpointsDigest>) {
        self.drops.note_capability(&capability.sentinel, capability.can_confirm, link);
    }
}
