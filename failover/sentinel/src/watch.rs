//! The monitored server's side of a fast failover, which replaces a crashed master before `down-after-milliseconds`.
//!
//! The server remembers across restarts that Sentinels monitor it. Whenever the Sentinels may have
//! [evidence](protocol::link) that a master's process has exited, that master pauses writes until they confirm its
//! role. This pause is called a *hold*. Sentinels report the role in periodic messages called *notices*.
//!
//! ```text
//!             loaded as a master               enough Sentinels say "master", REPLICAOF, or time
//!   Loading ─────────────────────▶ Unconfirmed ─────────────────────────────────────────────────▶ Settled
//!      │                                ▲                                                          │   ▲
//!      │                                └──────── a proxy has closed the links of Sentinels ───────┘   │
//!      └───────────────────────────────────── loaded as a replica ─────────────────────────────────────┘
//! ```
//!
//! A master without a record does not know that it has Sentinels, so it accepts writes until one tells it to wait. If none
//! shows up, it is `Unmonitored`, and becomes `Unconfirmed` again with the first notice.
//!
//! **Invariant:** any set of Sentinels that can confirm a master overlaps any set that can elect its successor.
//!
//! Every hold has a time limit, so a server whose Sentinels are gone works like one that never had any. The wait for
//! the [`confirmation`] of a drop has none. Nor have the holds of a [group](Group)'s member, whose voters always exist.

mod attendance;
mod confirmation;

use crate::group::Group;
use crate::notice::{AssignedRole, MasterConfirmation, MonitoredServerStatus, SentinelNotice};
use crate::settings::SentinelId;
use attendance::Attendance;
use confirmation::DropConfirmations;
use protocol::link::{CloseKind, EndpointsDigest, grace_period_ms, indicates_peer_exit};
use recovery::{Address, PLANNED_START_MS, RestartRules, RestartWaitReason};
use std::collections::{BTreeMap, BTreeSet};

/// How long writes are held initially, and again after each notice that does not confirm the role. This leaves time for
/// Sentinels to reconnect, which they attempt once a second.
pub(crate) const HOLD_MS: i64 = 3000;
/// The maximum time that the role stays unconfirmed, unless a replica or former master is missing.
pub(crate) const UNCONFIRMED_MS: i64 = 15_000;
/// The time after the start of a hold by which any fast failover has promoted its replica. A replica that still follows
/// this master after this time was therefore not promoted.
pub(crate) const FOLLOWS_MS: i64 = 2000;
/// The approximate time that Sentinels need to replace a master once it is marked down.
pub(crate) const FAILOVER_MS: i64 = 1000;
/// The maximum interval between notices from a Sentinel that can reach the master.
const NOTICE_PERIOD_MS: i64 = 2000;
/// How long notices are ignored after a stall, because they may have been queued during it.
const STALE_NOTICES_MS: i64 = 300;
/// How long a notice stays valid.
const NOTICE_MS: i64 = 10_000;
/// The server considers itself unmonitored once it has gone this long without notices from enough Sentinels.
const FORGET_MS: i64 = 60_000;
/// How long a replica waits for a failover after its master has lost data. After that, the replica syncs from that
/// master anyway.
const KEEP_DATA_MS: i64 = PLANNED_START_MS + UNCONFIRMED_MS;
/// The maximum number of tracked Sentinels, and of servers listed as waiting.
const NOTICES_MAX: usize = 128;

/// The role with which a server starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StartRole {
    /// `candidates` lists the replicas whose files may have writes that this server lacks. `None` means all replicas.
    Master {
        candidates: Option<Vec<Address>>,
        may_lack_writes: bool,
    },
    Replica,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum ConfirmationPhase {
    Loading,
    Unconfirmed(WriteHold),
    Unmonitored,
    Settled,
}

/// The state of a master that holds writes, because a fast failover may have replaced it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct WriteHold {
    since_ms: i64,
    /// The deadline for hearing from the Sentinels.
    sentinels_until_ms: i64,
    /// The deadline for the replicas to connect. The server waits for them because a missing replica may be the new
    /// master. The wait covers the time by which a fast failover can precede a regular one, so accepting writes
    /// afterward is no riskier than with Redis Sentinels.
    replicas_until_ms: i64,
    /// The deadline for hearing from a replica that may have become master while this server was down.
    start_until_ms: i64,
    /// When a Sentinel last reported that it was waiting for a server to load its data. Initially the start of the
    /// hold.
    renewed_ms: i64,
    /// Notices are ignored until this time, because they may be stale data from the socket buffer.
    hears_from_ms: i64,
    expected_replicas: usize,
    /// The addresses of the replicas that are known to follow this server.
    followers: BTreeSet<Address>,
    /// The only replicas that could have won a fast failover, if known.
    candidates: Option<Vec<Address>>,
    /// Writes have been held continuously since startup.
    is_unbroken: bool,
    /// No deadline ends the hold.
    is_unlimited: bool,
}

impl WriteHold {
    fn until_ms(&self) -> i64 {
        if self.is_unlimited {
            return i64::MAX;
        }
        let start_ms = if self.misses_candidate() { self.start_until_ms } else { 0 };
        self.sentinels_until_ms.max(self.replicas_until_ms).max(start_ms)
    }

    /// Returns the deadline at which the role becomes settled even without confirmation from the Sentinels.
    fn limit_ms(&self) -> i64 {
        if self.is_unlimited {
            return i64::MAX;
        }
        (self.renewed_ms + UNCONFIRMED_MS).max(self.replicas_until_ms.max(self.start_until_ms) + HOLD_MS)
    }

    /// Returns the number of replicas to wait for, which is the number known before the restart. Returns 0 once every
    /// possible successor has connected or the wait has timed out.
    fn awaited_replicas(&self, now_ms: i64) -> usize {
        let is_over = now_ms >= self.start_until_ms || !self.misses_candidate();
        if is_over { 0 } else { self.expected_replicas }
    }

    /// Whether a replica that may have replaced this server has not connected. Addresses can change, so reaching the
    /// expected count also ends the wait.
    fn misses_candidate(&self) -> bool {
        let is_missing = |address| !self.followers.contains(address);
        self.followers.len() < self.expected_replicas
            && self.candidates.as_ref().is_none_or(|list| list.iter().any(is_missing))
    }

    fn has_held_all(&self, now_ms: i64) -> bool {
        self.is_unbroken && now_ms < self.until_ms()
    }
}

/// The latest notice received from one Sentinel.
#[derive(Debug)]
struct ReceivedNotice {
    notice: SentinelNotice,
    at_ms: i64,
    /// The notice's connection has closed in a way that the Sentinel may interpret as this process exiting.
    has_evidence: bool,
    /// The notice arrived before this server asked for a handover.
    precedes_handover: bool,
}

/// A monitored server's state machine, which tracks its Sentinels and their confirmations. All times are monotonic.
#[derive(Debug)]
pub struct SentinelWatch {
    phase: ConfirmationPhase,
    /// This process began with a hold, so no write precedes its wait.
    began_with_hold: bool,
    is_leaving: bool,
    notices: BTreeMap<SentinelId, ReceivedNotice>,
    /// The Sentinels that have named this server as the master since its role was set.
    named_by: BTreeSet<SentinelId>,
    /// The open connections from Sentinels, identified by [`EndpointsDigest::bits`].
    links: BTreeSet<u64>,
    /// The servers that have announced themselves but are not replicating from this one, with the time of their last
    /// announcement.
    waiting: BTreeMap<Address, i64>,
    /// Since the last hold began, a Sentinel may have seen evidence that this process exited.
    has_new_evidence: bool,
    rules: Option<RestartRules>,
    /// When enough Sentinels last confirmed the rules.
    rules_ms: i64,
    /// The number of confirmations required by the previous process's rules.
    inherited_confirmations: usize,
    /// When this replica found that its master had lost data.
    lost_data_since_ms: Option<i64>,
    /// When this server was last known to be responsive.
    served_ms: Option<i64>,
    drops: DropConfirmations,
    attendance: Attendance,
    /// The voters of this server's group, once it has joined one. No other Sentinel counts then.
    voters: Option<BTreeSet<SentinelId>>,
}

impl SentinelWatch {
    /// Creates the state machine with the restart rules saved by the previous process.
    pub fn new(rules: Option<RestartRules>) -> SentinelWatch {
        SentinelWatch {
            phase: ConfirmationPhase::Loading,
            began_with_hold: false,
            is_leaving: false,
            notices: BTreeMap::new(),
            named_by: BTreeSet::new(),
            links: BTreeSet::new(),
            waiting: BTreeMap::new(),
            has_new_evidence: false,
            rules,
            rules_ms: 0,
            inherited_confirmations: rules.map_or(0, |rules| rules.confirmations),
            lost_data_since_ms: None,
            served_ms: None,
            drops: DropConfirmations::default(),
            attendance: Attendance::default(),
            voters: None,
        }
    }

    /// Records that this server's voter has its file. From now on, only the group decides on this server's role.
    pub fn join(&mut self, group: &Group) {
        let own = group.restart_rules();
        let replicas = self.rules.map_or(own.replicas, |saved| saved.replicas.min(own.replicas));
        let voters = BTreeSet::from_iter(group.members().iter().map(|member| group.id_of(member)));
        self.rules = Some(RestartRules { replicas, ..own });
        self.inherited_confirmations = own.confirmations;
        self.notices.retain(|id, _| voters.contains(id));
        self.drops.join(group, &voters);
        self.voters = Some(voters);
    }

    pub fn is_member(&self) -> bool {
        self.voters.is_some()
    }

    /// Returns whether this server is a member of a group to which the Sentinel does not belong.
    fn is_outsider(&self, sentinel: &SentinelId) -> bool {
        self.voters.as_ref().is_some_and(|voters| !voters.contains(sentinel))
    }

    /// Starts a hold. Writes are held only if `rules` requires confirmations.
    fn new_hold(&self, now_ms: i64, rules: Option<RestartRules>, is_unbroken: bool) -> WriteHold {
        let rules = rules.filter(|rules| rules.confirmations > 0);
        let with_replicas = rules.filter(|rules| rules.replicas > 0);
        WriteHold {
            since_ms: now_ms,
            sentinels_until_ms: rules.map_or(0, |_| now_ms + HOLD_MS),
            replicas_until_ms: with_replicas.map_or(0, |rules| now_ms + rules.down_after_ms + FAILOVER_MS),
            start_until_ms: 0,
            renewed_ms: now_ms,
            hears_from_ms: now_ms,
            expected_replicas: rules.map_or(0, |rules| rules.replicas),
            followers: BTreeSet::new(),
            candidates: None,
            is_unbroken: is_unbroken && rules.is_some(),
            is_unlimited: rules.is_some() && self.is_member(),
        }
    }

    /// Records that the server has loaded its data, and is about to accept commands.
    pub fn loaded(&mut self, now_ms: i64, role: StartRole) {
        debug_assert_eq!(self.phase, ConfirmationPhase::Loading);
        self.rules_ms = now_ms;
        let StartRole::Master { candidates, may_lack_writes } = role else {
            self.phase = ConfirmationPhase::Settled;
            return;
        };
        // Without `crash-detection`, the rules ask for no hold. A replica may still have writes that this server has lost.
        let rules = self.rules.map(|rules| RestartRules {
            confirmations: rules.confirmations.max(usize::from(may_lack_writes && rules.replicas > 0)),
            ..rules
        });
        let may_have_successor = rules.is_some() && candidates.as_ref().is_none_or(|list| !list.is_empty());
        let hold = WriteHold {
            start_until_ms: if may_have_successor { now_ms + PLANNED_START_MS } else { 0 },
            candidates,
            ..self.new_hold(now_ms, rules, true)
        };
        self.began_with_hold = hold.is_unbroken;
        self.phase = ConfirmationPhase::Unconfirmed(hold);
    }

    /// Records that REPLICAOF has set the role, which ends any hold.
    pub fn role_was_set(&mut self) {
        if self.phase != ConfirmationPhase::Loading {
            self.phase = ConfirmationPhase::Settled;
            self.has_new_evidence = false;
            self.named_by.clear();
        }
    }

    /// Asks the Sentinels for a coordinated failover before shutdown, or withdraws that request.
    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
        self.notices.values_mut().for_each(|heard| heard.precedes_handover |= is_leaving);
    }

    /// Returns whether a Sentinel has reported a different server as the master since the handover began. An earlier
    /// notice can be about this server's predecessor.
    pub fn has_successor(&self) -> bool {
        self.notices
            .values()
            .any(|heard| !heard.precedes_handover && heard.notice.verdict == AssignedRole::Replica)
    }

    /// Records a Sentinel's new connection. `link` is this server's view of its endpoints.
    pub fn link_opened(&mut self, link: EndpointsDigest) {
        self.links.insert(link.bits());
    }

    /// Records a server in this replication group that is running but not replicating from this server, so that
    /// Sentinels can discover it through [`SentinelWatch::waiting`]. Returns whether the address was newly added.
    pub fn server_waits(&mut self, now_ms: i64, address: Address) -> bool {
        self.waiting.retain(|_, at_ms| now_ms - *at_ms < HOLD_MS);
        self.waiting.len() < NOTICES_MAX && self.waiting.insert(address, now_ms).is_none()
    }

    /// Records that the replica at `address` has disconnected. It has stopped waiting, so a Sentinel must not discover it
    /// again unless it announces itself again.
    pub fn replica_left(&mut self, address: &Address) {
        self.waiting.remove(address);
    }

    pub fn waiting(&self, now_ms: i64) -> impl Iterator<Item = &Address> {
        self.waiting.iter().filter(move |(_, at_ms)| now_ms - **at_ms < HOLD_MS).map(|(address, _)| address)
    }

    /// Returns whether this server is a master whose role is not confirmed.
    pub fn is_unconfirmed(&self) -> bool {
        matches!(self.phase, ConfirmationPhase::Unconfirmed(_))
    }

    /// Returns whether the replicas have had their chance to compare data with this process, or get it before any write.
    pub fn has_waited(&self) -> bool {
        self.began_with_hold || self.phase == ConfirmationPhase::Settled
    }

    /// Returns whether separate Sentinels monitor this server, but it has recently heard from fewer Sentinels than an election needs.
    pub fn has_lost_sentinels(&self, now_ms: i64) -> bool {
        let recent = self.notices.values().filter(|heard| now_ms - heard.at_ms <= 2 * NOTICE_PERIOD_MS);
        let needed = self.notices().map(|notice| notice.votes_needed).max().unwrap_or(1);
        self.rules.is_some() && !self.is_member() && recent.count() < needed
    }

    /// Returns whether a Sentinel is connected.
    pub fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    /// Handles a closed Sentinel connection. Sentinels always reset their Pub/Sub connections, even when killed, so a
    /// graceful close must come from a proxy. The Sentinel then sees a graceful close too, and may conclude that this
    /// process has exited, so a hold may be needed.
    pub fn link_ended(&mut self, now_ms: i64, link: EndpointsDigest, end: CloseKind) {
        self.links.remove(&link.bits());
        self.drops.link_ended(link);
        for heard in
            self.notices.values_mut().filter(|heard| indicates_peer_exit(end, link, heard.notice.link))
        {
            heard.has_evidence = true;
            self.has_new_evidence = true;
        }
        self.hold_if_suspected(now_ms);
    }

    /// Starts holding writes if a Sentinel may consider this process dead, unless enough other Sentinels still confirm
    /// the master role to block a failover.
    fn hold_if_suspected(&mut self, now_ms: i64) {
        self.has_new_evidence &= self.notices.values().any(|heard| heard.has_evidence);
        let is_replaceable = self.rules.is_some_and(|rules| rules.confirmations > 0 && rules.replicas > 0);
        if self.has_new_evidence && is_replaceable && self.supporters(now_ms) < self.confirmations() {
            let is_unbroken =
                matches!(&self.phase, ConfirmationPhase::Unconfirmed(hold) if hold.has_held_all(now_ms));
            self.phase = ConfirmationPhase::Unconfirmed(self.new_hold(now_ms, self.rules, is_unbroken));
            self.has_new_evidence = false;
        }
    }

    /// Returns the number of Sentinels that consider this server the master.
    fn supporters(&self, now_ms: i64) -> usize {
        let supports = |heard: &&ReceivedNotice| {
            let valid_ms = heard.notice.down_after_ms.clamp(NOTICE_PERIOD_MS, NOTICE_MS);
            heard.notice.verdict == AssignedRole::Master
                && !heard.has_evidence
                && now_ms - heard.at_ms <= valid_ms
        };
        self.notices.values().filter(supports).count()
    }

    /// Returns the minimum number of Sentinels that can block an election.
    fn confirmations(&self) -> usize {
        let blocking = |notice: &SentinelNotice| notice.sentinels.saturating_sub(notice.votes_needed) + 1;
        self.notices().map(blocking).max().unwrap_or_default()
    }

    /// Records that the replica at `address` acknowledged or requested the replication stream at `at_ms`.
    pub fn replica_follows(&mut self, at_ms: i64, address: Address) {
        let ConfirmationPhase::Unconfirmed(hold) = &mut self.phase else { return };
        if hold.replicas_until_ms > 0 && at_ms - hold.since_ms >= FOLLOWS_MS {
            hold.followers.insert(address);
            if hold.followers.len() >= hold.expected_replicas {
                hold.replicas_until_ms = 0;
            }
        }
    }

    /// Processes a Sentinel's notice, which arrived on the connection `command_link`. Returns the notice's link if this
    /// server has a connection with the same endpoints.
    pub fn notice(
        &mut self,
        now_ms: i64,
        notice: SentinelNotice,
        command_link: Option<EndpointsDigest>,
    ) -> Option<EndpointsDigest> {
        if self.is_outsider(&notice.sentinel) {
            return None;
        }
        self.drops.notice(now_ms, &notice, command_link, self.has_been_silent(now_ms));
        self.notices.retain(|_, heard| now_ms - heard.at_ms <= NOTICE_MS);
        let last = self.notices.get(&notice.sentinel);
        let is_full = self.notices.len() >= NOTICES_MAX && last.is_none();
        // If this Sentinel's Pub/Sub connection has closed, ignore a notice that still names that connection. The
        // notice was sent before the Sentinel saw the close, which may have changed its verdict.
        let is_outdated = last.is_some_and(|last| last.has_evidence && last.notice.link == notice.link);
        let is_stale =
            matches!(&self.phase, ConfirmationPhase::Unconfirmed(hold) if now_ms < hold.hears_from_ms);
        if self.phase == ConfirmationPhase::Loading || is_full || is_outdated || is_stale {
            return None;
        }
        if self.phase == ConfirmationPhase::Unmonitored {
            self.phase = ConfirmationPhase::Unconfirmed(self.new_hold(now_ms, None, false));
        }
        let votes_needed = notice.votes_needed;
        let verdict = notice.verdict;
        let link = notice.link;
        let awaits_loading = notice.awaits_loading;
        if verdict != AssignedRole::Replica && self.named_by.len() < NOTICES_MAX {
            self.named_by.insert(notice.sentinel.clone());
        }
        self.notices.insert(
            notice.sentinel.clone(),
            ReceivedNotice { notice, at_ms: now_ms, has_evidence: false, precedes_handover: false },
        );
        self.derive_rules(now_ms);
        self.lost_data_since_ms.take_if(|_| awaits_loading);
        // A Sentinel that has lost its sentinel.conf knows neither its peers nor the replicas. So require as many
        // confirmations as before the restart or, if that is unknown, as an election needs votes.
        let at_least = match self.inherited_confirmations {
            0 if !self.has_waited() => votes_needed,
            inherited => inherited,
        };
        let is_confirmed = self.supporters(now_ms) >= self.confirmations().max(at_least);
        if is_confirmed {
            self.phase = ConfirmationPhase::Settled;
        } else if let ConfirmationPhase::Unconfirmed(hold) = &mut self.phase
            && verdict != AssignedRole::Master
        {
            if awaits_loading {
                hold.renewed_ms = now_ms;
            }
            hold.is_unbroken = hold.has_held_all(now_ms);
            hold.sentinels_until_ms = (now_ms + HOLD_MS).min(hold.limit_ms());
        }
        link.filter(|link| self.links.contains(&link.bits()))
    }

    /// Derives the restart rules from the notices.
    fn derive_rules(&mut self, now_ms: i64) {
        let votes_needed = self.notices().map(|notice| notice.votes_needed).max().unwrap_or_default();
        // Update the rules only if the Sentinels that send notices are enough to win an election. Redis and Valkey
        // Sentinels send no notices, and would not act on the restart rules.
        if self.notices.len() < votes_needed {
            return;
        }
        let holds = self.notices().any(|notice| notice.wants_hold);
        let keeps_data = self.notices().any(|notice| notice.wants_data_kept);
        self.rules = Some(RestartRules {
            confirmations: if holds { self.confirmations() } else { 0 },
            keeps_data,
            replicas: self
                .notices()
                .map(|notice| notice.replicas)
                .fold(self.awaited_replicas(now_ms), usize::max),
            down_after_ms: self.notices().map(|notice| notice.down_after_ms).max().unwrap_or_default(),
        });
        self.rules_ms = now_ms;
    }

    /// Returns the number of replicas that this restarted master is waiting for because one of them may have been
    /// promoted, or 0 if it is not waiting. Reported as [`MonitoredServerStatus::awaited_replicas`].
    pub fn awaited_replicas(&self, now_ms: i64) -> usize {
        match &self.phase {
            ConfirmationPhase::Unconfirmed(hold) => hold.awaited_replicas(now_ms),
            ConfirmationPhase::Loading | ConfirmationPhase::Unmonitored | ConfirmationPhase::Settled => 0,
        }
    }

    /// Records that this replica's link to its master is down, which keeps the restart rules from expiring. Sentinels
    /// discover replicas through the master, so a disconnected replica may get no notices even though its group is
    /// still monitored.
    pub fn note_link_down(&mut self, now_ms: i64) {
        self.rules_ms = now_ms;
    }

    /// Records whether this server is responsive. After a stall or suspension long enough for a failover, it holds
    /// writes as it would after a restart.
    pub fn note_service(&mut self, now_ms: i64, is_serving: bool) {
        self.served_ms.get_or_insert(now_ms);
        if self.has_been_silent(now_ms) && self.phase != ConfirmationPhase::Loading {
            self.notices.clear();
            self.drops.request();
            self.rules_ms = now_ms;
            let hold = self.new_hold(now_ms, self.rules, false);
            self.phase = ConfirmationPhase::Unconfirmed(WriteHold {
                hears_from_ms: now_ms + STALE_NOTICES_MS,
                ..hold
            });
        }
        if is_serving {
            self.served_ms = Some(now_ms);
        }
    }

    /// Returns whether this server has been unresponsive long enough for the Sentinels to consider it down.
    fn has_been_silent(&self, now_ms: i64) -> bool {
        let silent_ms = self.served_ms.map_or(0, |at_ms| now_ms - at_ms);
        self.rules.is_some_and(|rules| silent_ms >= rules.down_after_ms.max(NOTICE_PERIOD_MS))
    }

    /// Returns whether this master may have been replaced. The result is valid immediately after the process resumes,
    /// even before [`SentinelWatch::note_service`] starts the hold. Unreachable Sentinels alone do not count.
    pub fn may_be_replaced(&self, now_ms: i64) -> bool {
        self.phase == ConfirmationPhase::Loading
            || now_ms < self.holds_until_ms()
            || self.has_been_silent(now_ms)
            || self.state(now_ms, None).role == MasterConfirmation::Replaced
    }

    /// Processes timeouts. `master_lost_data` is true while this replica refuses to sync from a master that has lost
    /// data.
    pub fn tick(&mut self, now_ms: i64, master_lost_data: bool) {
        self.lost_data_since_ms = master_lost_data.then(|| self.lost_data_since_ms.unwrap_or(now_ms));
        match &self.phase {
            ConfirmationPhase::Loading => return,
            ConfirmationPhase::Unconfirmed(hold) if now_ms >= hold.limit_ms() => {
                let is_monitored = self.rules.is_some() || !self.notices.is_empty();
                self.phase =
                    if is_monitored { ConfirmationPhase::Settled } else { ConfirmationPhase::Unmonitored };
            }
            _ => {}
        }
        self.hold_if_suspected(now_ms);
        if self.phase == ConfirmationPhase::Settled && now_ms - self.rules_ms > FORGET_MS && !self.is_member()
        {
            self.rules = None;
        }
    }

    /// Returns the rules that the server must save, or `None` if it is not monitored.
    pub fn restart_rules(&self) -> Option<RestartRules> {
        self.rules
    }

    /// Returns the time until which the server must accept no write, and start no full sync for a replica.
    pub fn holds_until_ms(&self) -> i64 {
        match &self.phase {
            ConfirmationPhase::Unconfirmed(hold) => hold.until_ms(),
            ConfirmationPhase::Loading | ConfirmationPhase::Unmonitored | ConfirmationPhase::Settled => 0,
        }
    }

    /// Returns why this server is holding writes, if it is.
    pub fn restart_wait(&self, now_ms: i64) -> Option<RestartWaitReason> {
        let wait = if self.awaited_replicas(now_ms) > 0 {
            RestartWaitReason::Successor
        } else {
            RestartWaitReason::Sentinels
        };
        (now_ms < self.holds_until_ms()).then_some(wait)
    }

    /// Returns whether a master that shut down cleanly `down_ms` ago still keeps its role.
    pub fn is_in_grace_period(&self, down_ms: i64) -> bool {
        self.rules.is_none_or(|rules| down_ms < grace_period_ms(rules.down_after_ms))
    }

    /// Returns whether this replica must sync from a master that has lost data, because the wait for a failover has
    /// timed out. A group's member never must.
    pub fn must_accept_master(&self, now_ms: i64) -> bool {
        !self.is_member() && self.lost_data_since_ms.is_some_and(|since_ms| now_ms - since_ms > KEEP_DATA_MS)
    }

    /// Returns the status to report to Sentinels, with defaults for the replication fields. `saved` contains the
    /// restart rules currently on disk.
    pub fn state(&self, now_ms: i64, saved: Option<RestartRules>) -> MonitoredServerStatus {
        let sentinels = self.notices().map(|notice| notice.sentinels).max().unwrap_or_default();
        // If the role is settled, ignore Sentinels that have never named this server as master. They may not know of
        // its promotion yet.
        let names_successor = |notice: &&SentinelNotice| {
            notice.verdict == AssignedRole::Replica
                && (self.phase != ConfirmationPhase::Settled || self.named_by.contains(&notice.sentinel))
        };
        let is_replaced = self.notices().filter(names_successor).count()
            > (sentinels / 2).max(self.inherited_confirmations / 2);
        let (role, is_holding) = match &self.phase {
            ConfirmationPhase::Loading => (MasterConfirmation::Unconfirmed, self.inherited_confirmations > 0),
            ConfirmationPhase::Unconfirmed(hold) => {
                let role =
                    if is_replaced { MasterConfirmation::Replaced } else { MasterConfirmation::Unconfirmed };
                (role, hold.has_held_all(now_ms))
            }
            ConfirmationPhase::Unmonitored => (MasterConfirmation::Unconfirmed, false),
            ConfirmationPhase::Settled if is_replaced => (MasterConfirmation::Replaced, false),
            ConfirmationPhase::Settled => (MasterConfirmation::Settled, false),
        };
        MonitoredServerStatus {
            role,
            is_holding,
            started_empty: false,
            may_lack_data: false,
            may_lack_latest: false,
            accepted: None,
            is_stopped_cache: false,
            is_planned_start: false,
            was_master: false,
            awaited_replicas: self.awaited_replicas(now_ms),
            allows_fast_failover: saved.is_some_and(|rules| rules.confirmations > 0),
            is_leaving: self.is_leaving,
            drops: self.drops.counter(),
            offset: 0,
            stream_ended_ms: None,
            link: None,
        }
    }

    fn notices(&self) -> impl Iterator<Item = &SentinelNotice> {
        self.notices.values().map(|heard| &heard.notice)
    }
}

#[cfg(test)]
mod tests;
