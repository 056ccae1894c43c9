//! Tracks which writes are *committed*: acknowledged by every replica that the master waits for. The reply to an
//! uncommitted write gets a [`CommitTicket`], and is held in its connection. On a synchronous master, so does all other
//! output that depends on such a write:
//!
//! ```text
//!  write log ──────── committed ─────┬─ slot 7 ─── slot 9 ──── end
//!                 readable now       │ a read of slot 7 waits for its write; unwritten slots do not wait
//! ```

use parking_lot::Mutex;
use protocol::{SLOT_COUNT, Slot};
use session::CommitTicket;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use threads::ExclusiveProof;
use write_log::WriteLog;

/// The value of the committed offset when there are no replicas to wait for, so that every write counts as committed.
pub const EVERYTHING: u64 = u64::MAX;

/// Whether the writes of a ticket are committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommitStatus {
    Committed,
    Pending,
    /// The writes may survive or be lost.
    Unknown,
}

/// How far the awaited replicas have come.
#[derive(Clone, Copy, Debug)]
pub struct CommitProgress {
    /// The offset that all of them have reached.
    pub reached: u64,
    /// If false, new writes are refused, and the outcome of uncommitted ones is unknown.
    pub are_enough: bool,
    /// Whether reads and messages wait too.
    pub holds_reads: bool,
}

pub struct CommitTracker {
    is_on: AtomicBool,
    holds_reads: AtomicBool,
    /// A client whose write has an unknown outcome is disconnected without an error.
    is_silent: AtomicBool,
    /// The number of the current *term*: one uninterrupted period as master. Incremented whenever this node stops being
    /// a master.
    term: AtomicU32,
    /// The previous term and its final committed offset.
    ended: Mutex<(u32, u64)>,
    committed: AtomicU64,
    /// The committed offset that has also reached at least `min-sync-replicas` replicas.
    replicated: AtomicU64,
    lacks_replicas: AtomicBool,
    /// Incremented whenever a ticket's status may have changed.
    version: AtomicU64,
    /// The write log's end offset when the current term began.
    began_at: AtomicU64,
    /// The offset after the last write that was not confined to a known slot.
    all_slots: AtomicU64,
    /// The offset after the last write to each slot, in any database. It is set and read while the slot is locked, and
    /// only if reads wait.
    by_slot: OnceLock<Box<[AtomicU64]>>,
    /// The number of connections with output waiting for a commit.
    waiting_clients: AtomicI64,
    /// The number of connections closed because a write's outcome was unknown.
    errors: AtomicU64,
}

impl Default for CommitTracker {
    fn default() -> CommitTracker {
        CommitTracker {
            is_on: AtomicBool::new(false),
            holds_reads: AtomicBool::new(false),
            is_silent: AtomicBool::new(false),
            term: AtomicU32::new(1),
            ended: Mutex::default(),
            committed: AtomicU64::new(EVERYTHING),
            replicated: AtomicU64::new(EVERYTHING),
            lacks_replicas: AtomicBool::new(false),
            version: AtomicU64::new(0),
            began_at: AtomicU64::new(0),
            all_slots: AtomicU64::new(0),
            by_slot: OnceLock::new(),
            waiting_clients: AtomicI64::new(0),
            errors: AtomicU64::new(0),
        }
    }
}

impl CommitTracker {
    session::reader!(atomic holds_reads: bool);
    session::reader!(atomic waiting_clients: i64);
    session::reader!(atomic errors: u64);
    session::reader!(atomic is_silent: bool);

    /// Stops sending UNCOMMITTED. Job queues treat an error as fatal, but ask for the master again if a connection closes.
    pub fn make_silent(&self) {
        self.is_silent.store(true, Relaxed);
    }

    pub fn count_waiting(&self, change: i64) {
        self.waiting_clients.fetch_add(change, Relaxed);
    }

    pub fn count_error(&self) {
        self.errors.fetch_add(1, Relaxed);
    }

    /// Returns the current term if this node is a master that waits for its replicas. A term is one uninterrupted period
    /// as master.
    #[inline]
    pub fn term(&self) -> Option<u32> {
        self.is_on.load(Relaxed).then(|| self.term.load(Relaxed))
    }

    /// Whether writes are refused because of `min-sync-replicas`, or because the voters do not let this master
    /// continue without a replica.
    pub fn lacks_replicas(&self) -> bool {
        self.lacks_replicas.load(SeqCst)
    }

    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(SeqCst)
    }

    /// Returns the number of log bytes written in this term but not yet committed.
    pub fn pending_bytes(&self, log: &WriteLog) -> u64 {
        log.end().saturating_sub(self.committed.load(Relaxed).max(self.began_at.load(Relaxed)))
    }

    /// Records a write that ends at `offset`. `slot` is `None` if the write may affect any slot.
    #[inline]
    pub fn note_write(&self, slot: Option<Slot>, offset: u64) {
        slot.map_or(&self.all_slots, |slot| self.of_slot(slot)).fetch_max(offset, Relaxed);
    }

    /// Returns the offset after the last write that may have affected `slot`.
    #[inline]
    pub(crate) fn last_write(&self, slot: Slot) -> u64 {
        self.of_slot(slot).load(Relaxed).max(self.all_slots.load(Relaxed))
    }

    fn of_slot(&self, slot: Slot) -> &AtomicU64 {
        &self.by_slot.get_or_init(|| (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect())[slot.index()]
    }

    /// Returns the ticket for output that depends on the log up to `offset`. The ticket is empty if that offset is
    /// already committed.
    #[inline]
    pub fn ticket(&self, term: u32, offset: u64, confirms_write: bool) -> CommitTicket {
        debug_assert!(term <= self.term.load(SeqCst), "a ticket is of a term that has not begun");
        let ticket = CommitTicket { offset, term, confirms_write };
        if self.commit_status(ticket) == CommitStatus::Committed { CommitTicket::default() } else { ticket }
    }

    /// Returns the ticket for a read or message that may reveal any write so far. It is empty unless reads wait.
    #[inline]
    pub fn ticket_for_reader(&self, log: &WriteLog) -> CommitTicket {
        if self.holds_reads() { self.ticket_for_all(log) } else { CommitTicket::default() }
    }

    /// Returns the ticket for output that must wait for all writes so far.
    #[inline]
    pub fn ticket_for_all(&self, log: &WriteLog) -> CommitTicket {
        self.term().map_or(CommitTicket::default(), |term| self.ticket(term, log.end(), false))
    }

    #[inline]
    pub fn commit_status(&self, ticket: CommitTicket) -> CommitStatus {
        if ticket.term != self.term.load(SeqCst) {
            let (term, committed) = *self.ended.lock();
            let is_committed = ticket.is_none() || ticket.term == term && ticket.offset <= committed;
            return if is_committed { CommitStatus::Committed } else { CommitStatus::Unknown };
        }
        let reached = if ticket.confirms_write { &self.replicated } else { &self.committed };
        match () {
            () if ticket.offset <= reached.load(SeqCst) => CommitStatus::Committed,
            () if ticket.confirms_write && self.lacks_replicas() => CommitStatus::Unknown,
            () => CommitStatus::Pending,
        }
    }

    /// Updates the committed offset. `progress` is `None` on an asynchronous master or a replica.
    ///
    /// Requires: only one thread calls this at a time. A call that makes more kinds of output wait also needs
    /// exclusive access.
    pub fn advance(&self, log: &WriteLog, progress: Option<CommitProgress>) {
        let CommitProgress { reached, are_enough, holds_reads } =
            progress.unwrap_or(CommitProgress { reached: EVERYTHING, are_enough: true, holds_reads: false });
        debug_assert!(
            reached == EVERYTHING || reached <= log.end(),
            "{reached} is committed before it is written"
        );
        let raise = |offset: &AtomicU64, reached: u64| {
            // If there was no replica to wait for until now, start from the end of the log: all earlier writes have
            // already been acknowledged to clients.
            let before = Some(offset.load(SeqCst)).filter(|before| *before != EVERYTHING);
            offset.store(before.unwrap_or_else(|| log.end()).max(reached), SeqCst);
        };
        raise(&self.committed, reached);
        raise(&self.replicated, if are_enough { reached } else { 0 });
        self.lacks_replicas.store(!are_enough, SeqCst);
        if !self.holds_reads.swap(holds_reads, Relaxed) && holds_reads {
            // The slots of earlier writes were not recorded.
            self.note_write(None, log.end());
        }
        self.is_on.store(progress.is_some(), Relaxed);
        self.version.fetch_add(1, SeqCst);
    }

    /// Begins a term as master. All existing data starts out uncommitted, because the replicas may lack writes that
    /// this node loaded from its files or received from its former master.
    pub fn begin_term(&self, _: ExclusiveProof<'_>, log: &WriteLog) {
        if let Some(offsets) = self.by_slot.get() {
            for offset in offsets.iter() {
                offset.store(0, Relaxed);
            }
        }
        self.all_slots.store(log.end(), Relaxed);
        self.began_at.store(log.end(), Relaxed);
        self.committed.store(0, SeqCst);
        self.replicated.store(0, SeqCst);
    }

    /// Ends the term as master. The outcome of pending writes becomes unknown.
    pub fn end_term(&self, _: ExclusiveProof<'_>) {
        let mut ended = self.ended.lock();
        *ended = (self.term.fetch_add(1, SeqCst), self.replicated.load(SeqCst));
    }
}
