//! Acknowledgments of writes. A master requests them, and [commits](store) the writes that they cover. For synchronous
//! replication, a replica confirms writes once they are as durable as its fsync policy requires.
//!
//! ```text
//!  master: a batch of writes, REPLCONF GETACK ──▶ replica: applies them
//!                      commits, sends replies ◀── REPLCONF ACK offset [SAFE offset], and again after its sync
//!                                             ◀── REPLCONF RECEIVED offset, if that is delayed
//! ```
//!
//! In a synchronous cluster shard, the bus state machine decides which replicas to wait for. Other masters
//! [decide by themselves](crate::awaited).

use crate::Replication;
use crate::round_trips::AckRequest;
use config::NoFailoverMode;
use os::clock;
use parking_lot::Mutex;
use protocol::{ReplyWriter, RespVersion};
use roster::RosterReviewContext;
use session::IoThreadMessage;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::time::Duration;
use store::{CommitProgress, EVERYTHING};
use threads::{ExclusiveProof, WakeSignal};

pub(crate) const GETACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

/// Room for REPLCONF ACK with two offsets.
const USUAL_ACK_BYTES: usize = 96;

/// How long a replica that is shutting down waits for its IO thread to tell the master.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_millis(100);

/// The conditions under which a master may send a reply.
#[derive(PartialEq, Eq)]
pub struct CommitRule {
    /// The [names](super::ConnectedReplica::name) of the replicas that must have the writes.
    pub awaited: Vec<String>,
    /// Whether the rule has taken effect. While this is false, no write is committed.
    pub is_in_force: bool,
    /// Whether reads and messages wait too, and `min-sync-replicas` applies.
    pub is_synchronous: bool,
    /// Whether writes fail instead of waiting.
    pub is_overdue: bool,
}

#[derive(Default)]
struct CommitRules {
    /// The rule of a synchronous cluster shard. It applies until the voters have stored a change of the mode.
    of_shard: Option<CommitRule>,
    own: Option<CommitRule>,
}

#[derive(Default)]
pub(crate) struct InSyncState {
    rules: Mutex<CommitRules>,
    awaits_replicas: AtomicBool,
    /// The log offset just past the last GETACK.
    asked_offset: AtomicU64,
    /// When that GETACK was appended, as a [`clock::steady_ms`] timestamp.
    asked_ms: AtomicI64,
    /// The [failover timeout](crate::Voters::timeout_ms) as of the last review.
    pub(crate) timeout_ms: AtomicI64,
    /// On a replica: an offset that was not yet on disk when GETACK arrived, and must be acknowledged again after the
    /// fsync. 0 if there is none.
    owed_offset: AtomicU64,
    /// On a replica: the monotonic time until which it counts as busy applying a write from its master. A synchronous
    /// master keeps waiting for a busy replica instead of treating it as unresponsive.
    pub(crate) applies_until_ms: AtomicI64,
    /// When the thread began to apply its current input.
    pub(crate) applies_since_ms: AtomicI64,
    /// The thread that applies the master's writes.
    pub(crate) applying_thread: AtomicU32,
    /// On a replica: whether acknowledgments may include the fields that only a Balas master understands. SAFE is the
    /// offset up to which writes are as durable as the fsync policy requires, and `PROMOTABLE 0` asks the master not to
    /// wait for this replica.
    pub(crate) has_balas_master: AtomicBool,
    /// Whether this node is shutting down.
    is_leaving: AtomicBool,
    /// Whether this node's dataset still has every write that the node has acknowledged. This field and
    /// `must_keep_data` mirror the `BusStateMachine` methods of the same names, so that they can be read without the cluster
    /// bus lock.
    pub(crate) is_intact: AtomicBool,
    pub(crate) must_keep_data: AtomicBool,
    wakeup: WakeSignal,
}

impl Replication {
    /// Asks the replicas to acknowledge their offsets immediately, ahead of their once-per-second ACK.
    ///
    /// Requires: this node is a master, and its role cannot change.
    pub fn request_acks(&self) {
        self.append_requests(GETACK);
    }

    /// Appends GETACK commands to the log, and returns the offset after them.
    pub(crate) fn append_requests(&self, commands: &[u8]) -> u64 {
        debug_assert!(!self.is_replica(), "a replica appends to the stream of its master");
        let end = self.data.log().append_transient(commands);
        self.in_sync.asked_ms.store(clock::steady_ms(), Relaxed);
        self.in_sync.asked_offset.fetch_max(end, Relaxed);
        end
    }

    pub(crate) fn latest_request(&self) -> AckRequest {
        let InSyncState { asked_offset, asked_ms, .. } = &self.in_sync;
        AckRequest { offset: asked_offset.load(Relaxed), sent_ms: asked_ms.load(Relaxed) }
    }

    /// Asks the replicas to acknowledge their offsets immediately, from a background thread. Does nothing on a replica,
    /// or if `may_append` returns false. No thread can have exclusive access while `may_append` runs.
    pub fn request_acks_if(&self, may_append: impl FnOnce() -> bool) {
        // Block role changes: a replica must not append to its master's stream.
        let _no_exclusive = self.gate.enter_background();
        if !self.is_replica() && may_append() {
            self.request_acks();
            self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        }
    }

    /// Whether this master may wait for a connected replica, and the log has grown since the last GETACK.
    pub fn has_unasked_writes(&self) -> bool {
        self.has_replicas() && self.has_grown_since_asking() && self.has_candidates()
    }

    /// Whether the log has grown since the last GETACK.
    pub(crate) fn has_grown_since_asking(&self) -> bool {
        self.data.log().end() > self.in_sync.asked_offset.load(Relaxed)
    }

    /// Appends a GETACK to the log if client replies are waiting on writes logged since the previous GETACK. Returns
    /// whether one was appended.
    ///
    /// Requires: the role cannot change.
    pub fn request_commit(&self) -> bool {
        let is_needed = self.in_sync.awaits_replicas.load(Relaxed)
            && self.has_replicas()
            && self.has_grown_since_asking();
        if is_needed {
            self.request_acks();
        }
        is_needed
    }

    /// Returns the log offset that an acknowledgment of `offset` covers. The offset in a response to GETACK excludes
    /// the GETACK command itself, so its length is added here.
    pub fn confirmed_by(&self, offset: u64) -> u64 {
        let asked = self.in_sync.asked_offset.load(Relaxed);
        debug_assert!(
            asked <= self.data.log().end(),
            "the replicas were asked for {asked}, which is not written"
        );
        if offset.saturating_add(GETACK.len() as u64) == asked {
            asked
        } else {
            offset.min(self.data.log().end())
        }
    }

    /// Sets the rule that the bus state machine has decided on.
    pub fn set_commit_rule(&self, rule: Option<CommitRule>) {
        self.change_rule(|rules| &mut rules.of_shard, rule);
    }

    pub(crate) fn set_own_rule(&self, rule: Option<CommitRule>) {
        self.change_rule(|rules| &mut rules.own, rule);
    }

    fn change_rule(&self, which: fn(&mut CommitRules) -> &mut Option<CommitRule>, rule: Option<CommitRule>) {
        let mut rules = self.in_sync.rules.lock();
        let present = which(&mut rules);
        if *present != rule {
            *present = rule;
            drop(rules);
            self.commit_and_wake();
            self.request_review();
        }
    }

    fn commit_and_wake(&self) {
        self.commit();
        self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
    }

    /// Commits the writes that all awaited replicas have. The caller must wake the IO threads.
    pub(crate) fn commit(&self) {
        self.commit_by(&self.in_sync.rules.lock());
    }

    fn commit_by(&self, rules: &CommitRules) {
        let rule = rules.of_shard.as_ref().or(rules.own.as_ref()).filter(|_| !self.is_replica());
        let progress = rule.map(|&CommitRule { ref awaited, is_in_force, is_synchronous, is_overdue }| {
            let replicas = self.replicas.lock();
            // Use each replica's newest connection, because an older one may still be listed.
            let newest = |name: &String| replicas.values().rfind(|replica| replica.name == *name);
            let reached = awaited.iter().map(|name| {
                newest(name).and_then(|replica| replica.commit_offset(is_synchronous)).unwrap_or(0)
            });
            let are_too_few = is_synchronous && awaited.len() < self.config.settings().min_sync_replicas;
            CommitProgress {
                reached: if is_in_force { reached.min().unwrap_or(EVERYTHING) } else { 0 },
                are_enough: !(is_in_force && are_too_few || is_overdue),
                holds_reads: is_synchronous,
            }
        });
        self.in_sync.awaits_replicas.store(rule.is_some_and(|rule| !rule.awaited.is_empty()), Relaxed);
        self.data.commits().advance(self.data.log(), progress);
    }

    /// Commits the writes up to `reached`, because the replica that takes over has them. The other replicas may acknowledge
    /// them only after the role has changed.
    pub(crate) fn commit_for_successor(&self, _: ExclusiveProof<'_>, reached: u64) {
        let (commits, log) = (self.data.commits(), self.data.log());
        let _rules = self.in_sync.rules.lock();
        let progress = CommitProgress {
            reached,
            are_enough: !commits.lacks_replicas(),
            holds_reads: commits.holds_reads(),
        };
        commits.advance(log, commits.term().map(|_| progress));
    }

    /// Sends the event that sets the role, at startup or on a role change. Writes that are uncommitted at this point are
    /// never committed.
    pub(crate) fn begin_role(&self, proof: ExclusiveProof<'_>, event: recovery::Event<'_>) {
        *self.awaited.lock() = None;
        let mut rules = self.in_sync.rules.lock();
        let commits = self.data.commits();
        commits.end_term(proof);
        self.step(event);
        self.data.history().set_replica(proof, self.recovery().is_replica());
        commits.begin_term(proof, self.data.log());
        self.in_sync.asked_offset.store(0, Relaxed);
        rules.own = None;
        self.commit_by(&rules);
        drop(rules);
        self.apply_replication_mode();
        self.request_review();
        self.mailboxes.post_all(|| IoThreadMessage::LogMoved);
    }

    /// Applies new settings.
    pub fn reconfigure_commits(&self, _: ExclusiveProof<'_>) {
        self.apply_replication_mode();
        self.commit_and_wake();
        self.request_review();
        self.recorder.notify();
    }

    /// Wakes the thread that reviews the replicas.
    pub(crate) fn request_review(&self) {
        self.in_sync.wakeup.notify();
    }

    /// Waits until the commit rule or a replica changes, or until `at_most` has elapsed.
    pub fn wait_for_review(&self, at_most: Duration) {
        self.in_sync.wakeup.wait(at_most);
    }

    /// Returns the data needed to decide which replicas are in sync: this master's state, and the names and
    /// acknowledged offsets of the online replicas.
    pub fn round(&self, is_busy: bool) -> (RosterReviewContext, Vec<(String, u64)>) {
        let round = RosterReviewContext {
            now_ms: clock::steady_ms(),
            log_end: self.data.log().end(),
            asked_offset: self.in_sync.asked_offset.load(Relaxed),
            min_replicas: self.config.settings().min_sync_replicas,
            is_busy,
        };
        let replicas = self.replicas.lock();
        let acked = replicas.values().rev().filter(|replica| replica.is_online());
        (round, acked.filter_map(|replica| Some((replica.name.clone(), replica.safe_offset?))).collect())
    }

    /// Returns the highest log offset that this replica may confirm to a synchronous master.
    fn safe_offset(&self, end: u64) -> u64 {
        let aof = self.disk.aof();
        let settings = self.config.settings();
        match () {
            () if self.record_overstates_durability() => 0,
            () if settings.syncs_each_write() && !aof.avoids_syncs(&settings) => {
                aof.durable_offset().unwrap_or(0).min(end)
            }
            () => end,
        }
    }

    /// Whether the voters may promote this replica.
    fn is_promotable(&self) -> bool {
        let settings = self.config.settings();
        let is_excluded = match settings.cluster_enabled {
            true => settings.cluster_replica_no_failover == NoFailoverMode::Yes,
            false => settings.replica_priority == 0,
        };
        !is_excluded && !self.in_sync.is_leaving.load(Relaxed)
    }

    /// Tells the master that this replica is shutting down, so that its writes do not pause, or that it is not.
    pub fn set_leaving(&self, is_leaving: bool) {
        self.in_sync.is_leaving.store(is_leaving, Relaxed);
        if self.link() != 0 && self.in_sync.has_balas_master.load(Relaxed) {
            self.acknowledge();
            let (sender, is_read) = std::sync::mpsc::channel();
            self.mailboxes.post(0, IoThreadMessage::Barrier(sender));
            // Ignore the result: without the announcement, the master drops this replica like one that has crashed.
            let _ = is_read.recv_timeout(ANNOUNCEMENT_TIMEOUT);
        }
    }

    /// Sends the master an acknowledgment that it has not asked for.
    pub(crate) fn acknowledge(&self) {
        self.mailboxes
            .post(0, IoThreadMessage::Acknowledge { client: self.link(), bytes: self.acknowledgement() });
    }

    /// Builds the REPLCONF ACK command for the master. If the AOF is enabled, the command includes the fsynced offset.
    pub(crate) fn acknowledgement(&self) -> Vec<u8> {
        let end = self.data.log().end();
        let settings = self.config.settings();
        let on_disk = settings.appendonly.then(|| self.disk.aof().durable_offset().unwrap_or(0).min(end));
        let has_balas_master = self.in_sync.has_balas_master.load(Relaxed);
        let safe = Some(self.safe_offset(end)).filter(|safe| *safe < end && has_balas_master);
        let unless = |is_true: bool| (has_balas_master && !is_true).then_some(0);
        let fields = [
            ("ACK", Some(end)),
            ("FACK", on_disk),
            ("SAFE", safe),
            ("PROMOTABLE", unless(self.is_promotable())),
            ("PERSISTS", unless(settings.persists())),
            ("WRITABLE", unless(!self.disk.saves().refuses_writes(&settings))),
        ];
        let fields = fields.iter().filter_map(|&(name, offset)| Some((name, offset?)));
        let mut command = Vec::with_capacity(USUAL_ACK_BYTES);
        let mut words = ReplyWriter::new(&mut command, RespVersion::V2);
        words.array(1 + 2 * fields.clone().count());
        words.bulk(b"REPLCONF");
        for (name, offset) in fields {
            words.bulk(name.as_bytes());
            words.bulk(itoa::Buffer::new().format(offset).as_bytes());
        }
        command
    }

    /// Returns the response to GETACK. If some writes are not on disk yet, [`Replication::owed_acknowledgement`]
    /// acknowledges them later.
    pub(crate) fn answer_getack(&self) -> Vec<u8> {
        let end = self.data.log().end();
        let is_owed = self.safe_offset(end) < end && self.in_sync.has_balas_master.load(Relaxed);
        self.in_sync.owed_offset.store(if is_owed { end } else { 0 }, Relaxed);
        self.acknowledgement()
    }

    /// Returns an acknowledgment if the master is waiting for an AOF fsync. Must be called by the master link's thread.
    #[inline]
    pub fn owed_acknowledgement(&self) -> Option<Vec<u8>> {
        let owed = Some(self.in_sync.owed_offset.load(Relaxed)).filter(|owed| *owed > 0)?;
        let end = self.data.log().end();
        if self.safe_offset(end) >= owed.min(end) {
            self.in_sync.owed_offset.store(0, Relaxed);
        }
        Some(self.acknowledgement())
    }

    /// Copies this node's in-sync status from the bus state machine.
    pub fn set_standing_in_shard(&self, machine: &cluster_bus::BusStateMachine) {
        self.in_sync.must_keep_data.store(machine.must_keep_data(), SeqCst);
        if self.in_sync.is_intact.swap(machine.is_intact(), Relaxed) != machine.is_intact() {
            self.recorder.notify();
        }
    }
}
