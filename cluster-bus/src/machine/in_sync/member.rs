//! The replica's side of a synchronous shard: renews the master's lease, and detects when the master goes silent.
//!
//! The replica sends periodic *echo* messages, which renew the *lease*: its promise not to replace the master for a
//! short time. The master sends a timestamped *beat* message only in response to an echo, so both sides notice a link
//! that fails in one direction.
//!
//! A replica is a *member* if it is in the shard's in-sync set, and *intact* if it has lost no acknowledged write. It
//! must be both to be elected by the *voters*, the masters with slots.

use super::LATE_MS;
use crate::id::NodeId;
use crate::in_sync::InSyncSetVersion;
use crate::machine::node::NodeIdx;
use crate::machine::send::PongRecipients;
use crate::machine::{BusStateMachine, Cx, DatasetOrigin, LinkId, LogLevel, MasterLinkState, log};
use crate::wire::{HeartbeatKind, ShortMessage};
use roster::STEP_MAX_MS;

/// How long a member waits without a beat before it runs for election. The master may serve clients for almost this
/// long on its last lease. A member that is promoted sooner, as in a manual failover, therefore needs its old master's
/// acknowledgment for every write until this time has passed.
pub(crate) const SILENCE_MS: i64 = 850;
/// After this time without a beat, the members exchange their offsets, and ping the voters.
const EXCHANGE_AFTER_MS: i64 = 500;
/// The election delay for each better-ranked member.
const TURN_MS: i64 = 150;

/// The maximum time between two beats for their timestamps to be compared. The 32-bit timestamps wrap, so their order
/// is lost after 24 days.
const COMPARABLE_MS: i64 = 20 * 24 * 3_600_000;

/// Tracks the beats that a replica receives from its master. Times are monotonic unless noted.
#[derive(Default)]
pub(super) struct MasterMonitor {
    /// When `silent_ms` was last updated. `None` before the first echo.
    counted_ms: Option<i64>,
    silent_ms: i64,
    /// When the silence began, as Unix time.
    began_unix_ms: i64,
    /// The sender's run ID and the timestamp of the newest beat.
    beat: Option<(Option<u64>, u32)>,
    /// This replica is intact when it has reached this offset.
    catches_up_at: Option<u64>,
    /// After a promotion: the old master.
    pub predecessor: Option<ReplacedMaster>,
}

/// The master that this node has replaced.
#[derive(Clone, Copy)]
pub(super) struct ReplacedMaster {
    pub id: NodeId,
    /// The old master's run ID, if it was replaced because it went silent.
    pub silent_run: Option<u64>,
}

impl BusStateMachine {
    /// Resets monitoring for the new master `next`. After a handover to `next`, silence is measured from its last
    /// message, because it may have failed before announcing its promotion.
    pub(crate) fn forget_watch(&mut self, cx: &Cx<'_>, next: NodeIdx) {
        self.in_sync.watch = MasterMonitor::default();
        if self.failover_replica() == Some(next) {
            self.in_sync.watch.silent_ms =
                (cx.now_ms - self.nodes[next].data_received_ms).clamp(0, EXCHANGE_AFTER_MS);
        }
        self.in_sync.is_intact &= self.follows_successor;
    }

    /// Sends the first echo to a master as soon as the shard is known to be synchronous.
    pub(super) fn begin_watch(&mut self, cx: &mut Cx<'_>) {
        if self.my_set().is_none() {
            self.in_sync.watch = MasterMonitor::default();
        } else if self.in_sync.watch.counted_ms.is_none()
            && self.me().master.is_some()
            && self.in_sync.has_started
        {
            // Announce this node's role first, because the master may not know yet that this node is its replica.
            if let Some(link) = self.me().master.and_then(|master| self.any_link(master)) {
                self.send_heartbeat(cx, link, HeartbeatKind::Pong);
            }
            self.watch_master(cx);
        }
    }

    /// Updates the time since the last beat, and sends an echo to request the next one. A replica that is loading its
    /// files does neither.
    pub(super) fn watch_master(&mut self, cx: &mut Cx<'_>) {
        let is_watching = self.my_set().is_some() && self.in_sync.has_started;
        let Some(master) = self.me().master.filter(|_| is_watching) else { return };
        let watch = &mut self.in_sync.watch;
        if watch.counted_ms.is_none() {
            watch.began_unix_ms = cx.now_ms - watch.silent_ms;
        }
        let before_ms = watch.silent_ms;
        watch.silent_ms +=
            watch.counted_ms.replace(cx.steady_ms).map_or(0, |ms| (cx.steady_ms - ms).min(STEP_MAX_MS));
        if (before_ms..watch.silent_ms).contains(&EXCHANGE_AFTER_MS) {
            self.broadcast_pong(cx, PongRecipients::MyShard);
            self.ping_quiet_voters(cx);
        }
        self.send_echo(cx, master);
    }

    /// Returns the Unix time at which the master went silent, plus an allowance for messages in flight. Any message
    /// that arrives later proves that this replica can still receive.
    fn silence_began_ms(&self) -> i64 {
        self.in_sync.watch.began_unix_ms + LATE_MS
    }

    /// Pings the voters that have been silent for as long as the master. Uses both links, so that the replies also show
    /// which link works.
    fn ping_quiet_voters(&mut self, cx: &mut Cx<'_>) {
        for idx in self.nodes.indices() {
            let node = &self.nodes[idx];
            if node.is_voter() && node.data_received_ms <= self.silence_began_ms() {
                let outgoing = self.link_to(idx).filter(|_| node.ping_sent_ms == 0);
                for link in outgoing.into_iter().chain(node.inbound) {
                    self.send_heartbeat(cx, link, HeartbeatKind::Ping);
                }
            }
        }
    }

    /// Whether the master is silent but the voters are not. A replica that cannot receive votes must not run for
    /// election: once the voters have voted for it, they would not let the master remove it from the in-sync set.
    pub(crate) fn is_only_master_silent(&self) -> bool {
        self.master_silent_ms().is_some() && self.hears_voters_after(self.silence_began_ms())
    }

    /// Sends an echo on both links, because Pub/Sub traffic can delay either one.
    fn send_echo(&self, cx: &mut Cx<'_>, master: NodeIdx) {
        if !self.nodes[master].abilities.is_balas {
            return;
        }
        let is_intact = self.is_intact_replica();
        let is_leaving = self.handover.is_leaving();
        let is_applying = self.replication.is_applying;
        for link in self.answered_links(master) {
            // Echo a beat's timestamp only to the process that sent it, because it is meaningless to a restarted
            // master.
            let run = self.links.get(link).and_then(|link| link.peer_run);
            let beat_ms = self.in_sync.watch.beat.filter(|(of, _)| *of == run).map(|(_, sent_ms)| sent_ms);
            self.send_short(cx, link, ShortMessage::Echo { beat_ms, is_intact, is_leaving, is_applying });
        }
    }

    pub(crate) fn process_beat(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        sender: NodeIdx,
        sent_ms: u32,
        log_end: Option<u64>,
    ) {
        let run = self.links.get(link).and_then(|link| link.peer_run);
        let last_ms = self.in_sync.watch.beat.filter(|(of, _)| *of == run).map(|(_, sent_ms)| sent_ms);
        let promised_ms = self.nodes[sender].in_sync.promised_until_ms.unwrap_or(cx.steady_ms);
        let last_ms = last_ms.filter(|_| cx.steady_ms - promised_ms < COMPARABLE_MS);
        let is_old = last_ms.is_some_and(|last_ms| sent_ms.wrapping_sub(last_ms).cast_signed() <= 0);
        if self.me().master != Some(sender) || is_old {
            return;
        }
        self.nodes[sender].in_sync.promised_until_ms = Some(cx.steady_ms + SILENCE_MS);
        let watch = &mut self.in_sync.watch;
        watch.beat = Some((run, sent_ms));
        // A beat has no offset (`log_end`) if the master has restarted and may lack writes. Such a beat resets the
        // silence timer only if the replication link is up, which means that this replica has accepted the master's
        // data. Otherwise, the timer runs out and this replica can take over.
        if log_end.is_some() || matches!(self.replication.master_link, MasterLinkState::Up { .. }) {
            watch.counted_ms = Some(cx.steady_ms);
            watch.silent_ms = 0;
            watch.began_unix_ms = cx.now_ms;
        }
        watch.catches_up_at = watch.catches_up_at.or(log_end);
        self.check_caught_up();
        self.todo.failover |= self.election.cause().is_some();
        if last_ms.is_none() {
            self.send_echo(cx, sender);
        }
    }

    /// Marks this replica as intact once it reaches the offset announced in a beat. That offset covers every write that
    /// this replica acknowledged earlier.
    pub(super) fn check_caught_up(&mut self) {
        let facts = &self.replication;
        let watch = &mut self.in_sync.watch;
        if !matches!(facts.master_link, MasterLinkState::Up { .. }) {
            watch.catches_up_at = None;
        }
        self.in_sync.is_intact |= watch.catches_up_at.is_some_and(|offset| facts.repl_offset >= offset);
    }

    /// Whether this replica is intact, and its dataset is usable. A master may overwrite a replica that denies this, so
    /// it must not be false merely because the server has yet to follow a new master.
    fn is_intact_replica(&self) -> bool {
        let facts = &self.replication;
        self.in_sync.is_intact
            && facts.provenance != DatasetOrigin::Foreign
            && !facts.is_replacing_data
            && !facts.has_skipped_writes
    }

    /// Returns whether this replica may be elected, or `None` if its shard is asynchronous.
    pub(crate) fn is_electable_member(&self) -> Option<bool> {
        let is_usable = self.is_intact_replica() && self.replication.provenance.is_of_shard();
        self.my_set().map(|set| set.members.contains(&self.me().id) && is_usable)
    }

    pub(crate) fn set_stamp(&self) -> Option<InSyncSetVersion> {
        self.my_set().map(|set| set.stamp)
    }

    /// Whether the master has proposed an in-sync set that is newer than `stamp` and excludes this replica.
    pub(crate) fn is_left_out_since(&self, stamp: Option<InSyncSetVersion>) -> bool {
        self.my_set().is_some_and(|set| Some(set.stamp) > stamp && !set.members.contains(&self.me().id))
    }

    /// Whether a full sync must not replace the dataset, because this node may be promoted with it.
    pub fn must_keep_data(&self) -> bool {
        self.is_synchronous() && (self.election.is_candidate() || self.me().is_master())
    }

    /// Returns the time since the master's last beat, or `None` if the timeout has not been reached.
    pub(crate) fn master_silent_ms(&self) -> Option<i64> {
        Some(self.in_sync.watch.silent_ms).filter(|silent_ms| *silent_ms >= self.timeout_ms())
    }

    /// Returns how long the master may be silent before it counts as failed. The timeout grows after unnecessary
    /// failovers.
    pub(super) fn timeout_ms(&self) -> i64 {
        let doublings = self.my_set().map_or(0, |set| set.false_failovers.saturating_sub(1).min(4));
        (SILENCE_MS << doublings).min(self.config.node_timeout_ms.max(SILENCE_MS))
    }

    /// Returns this member's election delay. The member with the most data goes first, so that the others need no full
    /// sync.
    pub(crate) fn member_delay_ms(&self, master: NodeIdx) -> i64 {
        let members = self
            .rivals(master)
            .filter(|node| self.my_set().is_some_and(|set| set.members.contains(&node.id)));
        members.filter(|node| self.goes_before_me(node)).count() as i64 * TURN_MS
    }

    /// Records that this replica is replacing `old`, which makes its dataset authoritative.
    pub(crate) fn note_promotion(&mut self, cx: &mut Cx<'_>, old: NodeIdx) {
        if self.is_electable_member() == Some(false) && !self.manual.has_caught_up() {
            let text = "This replica is taking over although it may lack acknowledged writes. Any such writes will be lost.";
            log(cx, LogLevel::Warning, text.to_owned());
        }
        let silent_run = self.master_silent_ms().and(self.in_sync.watch.beat).and_then(|(run, _)| run);
        let predecessor = Some(ReplacedMaster { id: self.nodes[old].id, silent_run });
        self.in_sync.watch = MasterMonitor { predecessor, ..MasterMonitor::default() };
        self.in_sync.is_intact = true;
    }
}
