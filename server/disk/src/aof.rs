//! The append-only file (AOF), which persists the in-memory write log ("the log") to disk.
//!
//! ```text
//!  IO thread, before it replies ─┐               ┌─▶ reply gate: replies up to here may leave
//!                                ├─▶ log ─▶ file ┤
//!  `aof` thread, if it may wait ─┘               └─▶ `aof-sync` thread: fsync, once a second
//! ```
//!
//! After running a batch of commands, an IO thread writes their log entries to the file in one call, and then sends the
//! replies. If the write could block, the `aof` thread performs it instead, and the replies are held in the meantime.
//! The `aof` thread takes over during an fsync or a file switch, after an error or a slow write, for large writes, and
//! always with `appendfsync always`.
//!
//! **Data loss.** If the process is killed, acknowledged writes survive, because no reply precedes the write to the
//! file. On some file systems, a sync blocks that write, and with it the reply.
//!
//! If the machine crashes, `appendfsync everysec` loses everything written since the last completed sync began.
//! `aof-strict-everysec` limits this to two seconds: once the oldest unsynced write reaches that age, replies to writes
//! wait for the sync.
//!
//! A rewrite switches to a new *increment* (an INCR file in Redis), and writes a snapshot taken at the switch as the
//! new *base* file.
//!
//! The *journal* of a server without persistence settings is an AOF too, in a directory of its own.
//!
//! **Lock order:** `syncing`, then `core`.

mod journal;
mod mark;
mod rewrite;
mod rewrite_state;
mod seal;
mod writing;

pub use mark::SyncMark;
pub use rewrite::RewriteRequestOutcome;
pub use seal::ParsedSeal;

use crate::aof_names;
use crate::saves::SaveState;
use crate::snapshot::SnapshotService;
use config::{Config, Settings};
use os::clock;
use parking_lot::{Condvar, Mutex};
use persistence::aof::AofFileNames;
use persistence::storage::{self, Storage};
use rewrite_state::{RewritePhase, RewriteTracker};
use session::{IoThreadGate, Mailboxes, SharedHandles};
use stats::Stats;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use store::Dataset;
use threads::{ComponentMutex, ExclusiveProof, OrderedGuard, WakeSignal};
use write_log::AofReplyGate;
use writing::OpenAof;

/// The AOF of this server.
pub struct Aof {
    data: Arc<Dataset>,
    config: Arc<Config>,
    stats: Arc<Stats>,
    gate: Arc<IoThreadGate>,
    mailboxes: Arc<Mailboxes>,
    saves: Arc<SaveState>,
    snapshots: Arc<SnapshotService>,
    replies: AofReplyGate,
    core: ComponentMutex<Option<OpenAof>>,
    /// Held during an fsync. The `aof-sync` thread syncs without holding `core`; any other thread that syncs holds both
    /// locks.
    syncing: ComponentMutex<()>,
    /// Wakes the `aof` thread.
    write_wakeup: WakeSignal,
    /// Wakes the `aof-sync` thread.
    sync_wakeup: WakeSignal,
    /// Wakes [paused](Aof::pause_for_sync) IO threads when an fsync completes.
    sync_ended: (Mutex<()>, Condvar),
    /// One more than the log offset up to which the AOF is synced, or 0 if no file is open.
    durable: AtomicU64,
    /// The steady-clock time at which the AOF last made progress toward releasing held replies. Used for stall
    /// detection.
    progress_ms: AtomicI64,
    /// Set while a rewrite is switching files. New writes cannot be synced during that time.
    is_switching: AtomicBool,
    /// Number of times a sync was still running two seconds after a write (`aof_delayed_fsync` in INFO).
    pub delayed_syncs: AtomicU64,
    pub mark: SyncMark,
    rewrite: RewriteTracker,
    /// Set while the AOF is waiting for a rewrite to create its first base file.
    waits_for_base: AtomicBool,
    pub last_rewrite_failed: AtomicBool,
    /// The earliest time to retry a failed rewrite, on the steady clock.
    retry_at_ms: AtomicI64,
    /// An error that suspends the journal.
    journal_error: Mutex<Option<io::Error>>,
    pub rewrites: AtomicU64,
    /// The total size of the AOF after the last rewrite.
    pub base_bytes: AtomicU64,
    /// The current total size of the AOF.
    pub current_bytes: AtomicU64,
}

/// Removes a temporary file of a rewrite, if it exists.
fn remove_temporary(names: &AofFileNames, name: fn(&AofFileNames) -> String) {
    let _ = storage::DiskStorage::new(".").remove(&names.path(&name(names)));
}

impl Aof {
    pub(crate) fn new(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        saves: Arc<SaveState>,
        snapshots: Arc<SnapshotService>,
    ) -> Aof {
        Aof {
            data,
            config: shared.config.clone(),
            stats: shared.stats.clone(),
            gate: shared.gate.clone(),
            mailboxes: shared.mailboxes.clone(),
            saves,
            snapshots,
            replies: Default::default(),
            core: Default::default(),
            syncing: Default::default(),
            write_wakeup: Default::default(),
            sync_wakeup: Default::default(),
            sync_ended: Default::default(),
            durable: Default::default(),
            progress_ms: AtomicI64::new(clock::steady_ms()),
            is_switching: Default::default(),
            delayed_syncs: Default::default(),
            mark: Default::default(),
            rewrite: Default::default(),
            waits_for_base: Default::default(),
            last_rewrite_failed: Default::default(),
            retry_at_ms: Default::default(),
            journal_error: Default::default(),
            rewrites: Default::default(),
            base_bytes: Default::default(),
            current_bytes: Default::default(),
        }
    }

    /// Returns the gate that holds replies to writes until the writes are in the AOF.
    #[inline]
    pub fn replies(&self) -> &AofReplyGate {
        &self.replies
    }

    /// Whether the AOF has failed with `appendfsync always`, so that replies to writes cannot be sent.
    pub fn cannot_acknowledge(&self) -> bool {
        self.config.settings().syncs_each_write() && !self.saves.aof_write_ok.load(Ordering::Relaxed)
    }

    /// If writes are waiting for the disk, returns the steady-clock time of the last progress.
    pub fn stalled_since_ms(&self) -> Option<i64> {
        // An AOF error counts as a stall only with `appendfsync always`. With other policies, writes are rejected
        // rather than left waiting.
        let waits =
            self.saves.aof_write_ok.load(Ordering::Relaxed) && self.replies.is_shut(self.data.log().end());
        (waits || self.cannot_acknowledge()).then(|| self.progress_ms.load(Ordering::Relaxed))
    }

    /// Returns a counter that advances with each sync while a rewrite is switching files, and 0 otherwise. Stall
    /// detection uses it to tell a slow switch from a hung disk.
    pub fn switch_progress(&self) -> u64 {
        if self.is_switching.load(Ordering::Relaxed) { storage::finished_syncs() } else { 0 }
    }

    fn note_progress(&self) {
        if !self.cannot_acknowledge() {
            self.progress_ms.store(clock::steady_ms(), Ordering::Relaxed);
        }
    }

    /// Waits for any running sync to finish, then locks the file.
    fn lock_idle(&self) -> (OrderedGuard<'_, ()>, OrderedGuard<'_, Option<OpenAof>>) {
        let syncing = self.syncing.lock();
        (syncing, self.core.lock())
    }

    pub fn is_rewriting(&self) -> bool {
        self.rewrite.phase() == Some(RewritePhase::InProgress)
    }

    /// Whether a rewrite is pending: it is waiting for another snapshot, or a failed rewrite left the AOF without a
    /// base.
    pub fn is_scheduled(&self, settings: &Settings) -> bool {
        match self.rewrite.phase() {
            Some(phase) => phase == RewritePhase::Scheduled,
            None => {
                let lacks_base = settings.appendonly && self.durable_offset().is_none();
                lacks_base && self.last_rewrite_failed.load(Ordering::Relaxed)
            }
        }
    }

    /// Whether the running rewrite creates the first base. The dataset is not in the AOF until then.
    pub fn writes_first_base(&self) -> bool {
        self.waits_for_base.load(Ordering::Relaxed) && self.is_rewriting()
    }

    /// Returns the log offset up to which writes would survive a restart. Returns `None` if the AOF is closed or has no
    /// base file yet.
    pub fn durable_offset(&self) -> Option<u64> {
        if self.waits_for_base.load(Ordering::Relaxed) { None } else { self.synced_offset() }
    }

    /// Returns the offset up to which the log is synced. `None` if no file is open.
    fn synced_offset(&self) -> Option<u64> {
        self.durable.load(Ordering::Acquire).checked_sub(1)
    }

    pub fn is_open(&self) -> bool {
        self.synced_offset().is_some()
    }

    /// Whether a failed write or fsync has left the file in an unknown state, which only a rewrite can repair.
    fn has_failed(&self) -> bool {
        self.core.try_lock().is_some_and(|core| core.as_ref().is_some_and(|core| core.writer.is_poisoned()))
    }

    /// Whether a sync is running.
    pub fn is_syncing(&self) -> bool {
        self.syncing.is_locked()
    }

    /// Removes the files of an unfinished rewrite when the process ends.
    pub fn end(&self) {
        let (_idle, mut core) = self.lock_idle();
        let Some(core) = core.take() else { return };
        remove_temporary(core.writer.names(), AofFileNames::temporary_base);
        if core.writer.is_waiting() {
            remove_temporary(core.writer.names(), AofFileNames::temporary_incr);
        }
    }

    /// Writes and syncs the rest of the log for an orderly shutdown. Also records the replication position in the AOF,
    /// so that the node can use a partial resync after it restarts.
    pub fn finish_for_shutdown(&self, proof: ExclusiveProof<'_>) -> io::Result<()> {
        if let Some(core) = &mut *self.lock_idle().1 {
            core.drain(self)?;
            if let Some(position) = self.data.position(proof) {
                core.sealer.write_final(&mut core.writer, &position)?;
            }
        }
        self.finish(proof)
    }

    /// Flushes the whole log to the AOF, then truncates the log to `offset`.
    ///
    /// Requires: the log contains no write commands after `offset`.
    pub fn go_back_to(&self, proof: ExclusiveProof<'_>, offset: u64) -> io::Result<()> {
        assert!(offset <= self.data.log().end(), "the log cannot go back to a later offset");
        let (_idle, mut core) = self.lock_idle();
        core.as_mut().map_or(Ok(()), |core| core.drain(self))?;
        self.data.log().restart_at(proof, offset);
        if let Some(core) = core.as_mut() {
            core.handle_log_truncation(self);
        }
        Ok(())
    }

    /// Writes and syncs the log up to its end.
    pub fn finish(&self, _: ExclusiveProof<'_>) -> io::Result<()> {
        let (_idle, mut core) = self.lock_idle();
        core.as_mut().map_or(Ok(()), |core| core.drain(self).and_then(|()| core.sync(self)))
    }
}
