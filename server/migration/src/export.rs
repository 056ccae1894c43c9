//! The source side of a migration. It sends a snapshot of each slot in turn, and once a slot has been sent, forwards
//! all later writes to that slot. Finally, it *holds* the slots (blocks commands for them) while ownership is
//! transferred.
//!
//! ```text
//!  write log   ──────┬────────┬────────┬─────────────────────┬──
//!                  slot 1   slot 2   slot 3  SNAPSHOT-EOF   hold, PAUSED
//!  sent        snapshot of 1, then each write to 1 from its offset on; likewise for 2 and 3
//! ```

use crate::JobContext;
use crate::backpressure::Backoff;
use crate::job::{MigrationError, MigrationState, log_job};
use crate::link::{CATALOG, MigrationLink, SAVED_LIST_PREFIXES, SyncSlotsMessage, TICK_MS, size_prefixes};
use crate::memory_check::{MemorySize, TABLE_BYTES_PER_KEY};
use crate::writes::{PIECE_BYTES, PendingWrites};
use cluster_bus::TransferStage;
use disk::SlotSnapshotter;
use keyspace::Entry;
use keyspace::compression::{CompressionMode, CompressionTotals};
use os::work_memory::QUEUED;
use os::{clock, log};
use persistence::aof::commands;
use protocol::TypeSet;
use protocol::{SLOT_COUNT, Slot};
use std::io::{self, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use store::CommitStatus;

/// The slots are held for the ownership transfer once no more than this many bytes of writes remain unsent.
const HOLD_LAG_BYTES: u64 = 256 * 1024;
/// How long the source waits for the target to announce its types, and how often it checks the job meanwhile.
const ANNOUNCEMENT_MS: i64 = 2000;
const ANNOUNCEMENT_POLL_MS: u16 = 20;
/// The approximate fixed memory cost of an export: one offset per slot, and buffers for the snapshot, the log and the
/// connection.
const WORK_BYTES: usize = SLOT_COUNT * size_of::<u64>() + 6 * PIECE_BYTES;

struct SlotExporter<'t> {
    task: &'t JobContext<'t>,
    out: ExportWriter<'t>,
    /// The database that is selected on the connection.
    db: Option<usize>,
}

/// The buffered output of the connection.
struct ExportWriter<'t> {
    link: MigrationLink<'t>,
    watch: ExportMonitor<'t>,
    buffer: Vec<u8>,
}

/// Collects new writes and checks for failure while an export waits.
struct ExportMonitor<'t> {
    task: &'t JobContext<'t>,
    writes: PendingWrites<'t>,
    held_since: Option<Instant>,
}

impl JobContext<'_> {
    pub(crate) fn export(&self) {
        let _work = QUEUED.charge(WORK_BYTES);
        let job = self.job;
        log_job!(job, Notice, "migration_started", "Connecting slot migration {job}");
        let held_since = match self.establish() {
            Ok(mut export) => {
                match export.send_all() {
                    Ok(()) => export.await_decision(),
                    Err(failure @ MigrationError::Disconnected(_)) => {
                        let failure = export.out.link.read_final_error().unwrap_or(failure);
                        self.give_up(export.with_module_key(failure))
                    }
                    Err(failure @ MigrationError::Other(_)) => self.give_up(export.with_module_key(failure)),
                    Err(failure) => self.give_up(failure),
                }
                export.out.watch.held_since
            }
            Err(failure) => {
                self.give_up(failure);
                None
            }
        };
        self.cluster.with(|machine, cx| machine.note_disconnected(cx, &self.job.name));
        if let Some(since) = held_since {
            let mut backoff = Backoff::default();
            while self.is_held() {
                backoff.sleep();
            }
            let micros = since.elapsed().as_micros() as u64;
            self.job.hold_micros.store(micros, Relaxed);
            self.migrations.totals.lock().last_hold_micros = micros;
        }
        self.conclude();
    }

    /// Returns the CAPA arguments that tell the target how much memory the keys will need there.
    fn announced_sizes(&self) -> Vec<String> {
        let measure = |bytes: &dyn Fn(&Entry) -> usize| -> MemorySize {
            self.sizes_by(self.job.slots.iter(), bytes).take_while(|_| self.job.failure().is_none()).sum()
        };
        let in_mode = |mode| measure(&|entry| entry.memory_bytes_in(mode) + TABLE_BYTES_PER_KEY);
        let words_of = |[all, volatile]: [&str; 2], size: MemorySize| {
            [format!("{all}{}", size.bytes), format!("{volatile}{}", size.volatile_bytes)]
        };
        let totals = CompressionTotals::now();
        let (mut size, mut lost_bytes) = (in_mode(CompressionMode::All), 0);
        let mut words = Vec::new();
        for mode in CompressionMode::ALL.into_iter().rev() {
            if totals.lost_bytes(mode) != lost_bytes {
                (size, lost_bytes) = (in_mode(mode), totals.lost_bytes(mode));
            }
            words.extend(words_of(size_prefixes(mode), size));
        }
        if totals.saved_list_bytes > 0 {
            words.extend(words_of(SAVED_LIST_PREFIXES, measure(&Entry::saved_list_bytes)));
        }
        words
    }

    fn establish(&self) -> Result<SlotExporter<'_>, MigrationError> {
        let mut words = self.announced_sizes();
        let mut link = MigrationLink::open(self, &[b"ESTABLISH", b"SOURCE", self.job.source.as_bytes()])?;
        let indexes = self.data.indexes();
        let catalog_version = if indexes.is_any() { indexes.current().catalog.last_version() } else { 0 };
        words.push(format!("{CATALOG}{catalog_version}"));
        link.introduce(&Vec::from_iter(words.iter().map(String::as_str)))?;
        link.send(SyncSlotsMessage::Ack)?;
        self.check_types(&mut link)?;
        link.valkey_reader = Some(self.replication.add_valkey_reader());
        let log = self.data.log();
        let exclusive = self.gate.enter_exclusive();
        self.check()?;
        log.activate(exclusive.proof());
        log.forget_db();
        let cursor = log.cursor_at(log.end()).map_err(|_| MigrationError::Demoted)?;
        drop(exclusive);
        let watch = ExportMonitor { task: self, writes: PendingWrites::new(log, cursor), held_since: None };
        Ok(SlotExporter { task: self, db: None, out: ExportWriter { link, watch, buffer: Vec::new() } })
    }

    /// Describes a migrating key that a target with the optional types `known` cannot store, if there is one.
    fn unfit_key(&self, known: TypeSet) -> Option<String> {
        if TypeSet::supported().without(known).is_empty() {
            return None;
        }
        let (key, of) = self.data.keyspace().dbs().iter().find_map(|db| {
            let mut slots = self.job.slots.iter().filter(|&slot| db.key_count(slot) > 0);
            slots.find_map(|slot| db.lock(slot).first_beyond(known))
        })?;
        Some(format!(
            "the key '{}' needs {} on the target and its replicas",
            log::key(&key),
            of.requirement()
        ))
    }

    /// Describes a migrating key that BLESS protects, if there is one.
    fn blessed_key(&self) -> Option<String> {
        let key = self.data.keyspace().dbs().iter().find_map(|db| {
            let mut slots = self.job.slots.iter().filter(|&slot| db.key_count(slot) > 0);
            slots.find_map(|slot| db.lock(slot).first_blessed())
        })?;
        Some(format!("the key '{}' needs BLESS on the target and its replicas", log::key(&key)))
    }

    /// If the slots have keys of optional types, waits for the target to announce its types, and fails if one is missing.
    /// Valkey announces nothing, and rejects such a key when it arrives.
    fn check_types(&self, link: &mut MigrationLink<'_>) -> Result<(), MigrationError> {
        if self.unfit_key(TypeSet::NONE).is_none() {
            return Ok(());
        }
        let deadline_ms = clock::steady_ms() + ANNOUNCEMENT_MS;
        while !link.peer.is_balas && clock::steady_ms() < deadline_ms {
            self.check()?;
            link.receive(ANNOUNCEMENT_POLL_MS)?;
            if link.next_message()?.is_some() {
                return Err(MigrationError::UnexpectedMessage);
            }
        }
        let reason = link.peer.is_balas.then(|| self.unfit_key(link.peer.types)).flatten();
        reason.map_or(Ok(()), |reason| {
            Err(MigrationError::Other(format!("Nothing was sent, because {reason}")))
        })
    }

    /// Whether the published routing table blocks commands for the slots.
    fn is_held(&self) -> bool {
        let routing = self.cluster.routing();
        let first = self.job.slots.iter().next();
        first.is_some_and(|slot| routing.held.contains(slot) || routing.stranded.contains(slot))
    }
}

impl SlotExporter<'_> {
    /// If any migrating key has a type that the target has not announced, or a flag that Valkey lacks, adds one such key
    /// to the failure message.
    fn with_module_key(&self, failure: MigrationError) -> MigrationError {
        let peer = &self.out.link.peer;
        let blessed = || (!peer.is_balas).then(|| self.task.blessed_key()).flatten();
        match self.task.unfit_key(peer.types).or_else(blessed) {
            Some(reason) => MigrationError::Other(format!("{failure} ({reason})")),
            None => failure,
        }
    }

    /// Runs the export up to and including FAILOVER-GRANTED.
    fn send_all(&mut self) -> Result<(), MigrationError> {
        let JobContext { job, cluster, data, .. } = self.task;
        let name = &self.task.job.name;
        job.set_state(MigrationState::Snapshotting);
        self.send_snapshot()?;
        self.send_usage()?;
        self.out.send(SyncSlotsMessage::SnapshotEof)?;
        self.db = None;
        job.set_state(MigrationState::Replicating);
        self.await_message(SyncSlotsMessage::RequestPause)?;
        // A short snapshot can finish before the target's request for LRU/LFU data arrives, so check again.
        self.send_usage()?;
        let has_stock_peer = !self.out.link.peer.is_balas;
        if !has_stock_peer {
            self.send_functions();
        }
        cluster.with(|machine, cx| machine.offer_slots(cx, name, has_stock_peer));
        let is_offered = |export: &SlotExporter<'_>| {
            export.task.stage() == Some((TransferStage::Offered, true)) && cluster.is_settled()
        };
        self.forward_until(|export| {
            is_offered(export) && export.out.watch.writes.queued_bytes() <= HOLD_LAG_BYTES
        })?;
        self.out.watch.held_since = Some(clock::monotonic());
        cluster.with(|machine, cx| machine.hold_slots(cx, name));
        self.forward_until(|export| export.task.is_held())?;
        job.set_state(MigrationState::FailoverPaused);
        // Wait until the last writes are forwarded to the target, and committed (confirmed by this node's replicas, if
        // replies have to wait for that). A node that gives away its last slot becomes a replica, and could then no
        // longer acknowledge those writes to its clients.
        let end = data.log().end();
        let ticket = data.commits().ticket_for_all(data.log());
        self.forward_until(|export| {
            export.out.watch.writes.are_taken_up_to(end)
                && data.commits().commit_status(ticket) != CommitStatus::Pending
        })?;
        // A client may have created a key since the first check. The target stores it, but its replicas may be unable to.
        let peer = &self.out.link.peer;
        if peer.is_balas && self.task.unfit_key(peer.types).is_some() {
            return Err(MigrationError::Other("A key of a new type was created meanwhile".to_owned()));
        }
        // Stop forwarding writes. Keys can still expire or be evicted on this node, but the target expires and evicts
        // keys itself, so it does not need those deletions.
        self.out.watch.writes.follow_none();
        self.out.send(SyncSlotsMessage::Paused)?;
        self.await_message(SyncSlotsMessage::RequestFailover)?;
        if !cluster.with(|machine, cx| machine.grant_slots(cx, name)) {
            return Err(MigrationError::SlotsLost);
        }
        job.set_state(MigrationState::FailoverGranted);
        self.out.send(SyncSlotsMessage::FailoverGranted)
    }

    /// Waits until slot ownership is decided, or the connection closes.
    fn await_decision(&mut self) {
        let task = self.task;
        let link = &mut self.out.link;
        let mut backoff = Backoff::default();
        let mut is_late = false;
        while let Some((TransferStage::Offered | TransferStage::Released, _)) = task.stage() {
            if let Err(failure) = link.receive(0).and_then(|_| link.next_message()) {
                return task.give_up(failure);
            }
            if !is_late && self.out.watch.is_overdue() {
                is_late = true;
                // The slots have been held for too long, so try to abort. That may still be possible with a Balas
                // target, which does not own the slots until a further exchange over the cluster bus. Any other target
                // may take them as soon as it reads FAILOVER-GRANTED, so half-close the connection to make it either
                // take the slots or disconnect.
                task.give_up(MigrationError::HoldTimeout);
                if !link.peer.is_balas {
                    link.socket.end_output();
                }
            }
            backoff.sleep();
        }
    }

    fn send_snapshot(&mut self) -> Result<(), MigrationError> {
        let JobContext { job, data, disk, .. } = self.task;
        job.keys_total.store(job.slots.iter().map(|slot| data.keys_in_slot(slot) as u64).sum(), Relaxed);
        let mut snapshots = disk.snapshots().of_slots(self.out.link.peer.restores_parts);
        for slot in job.slots.iter() {
            self.send_slot(&mut snapshots, slot)?;
            job.keys.store(snapshots.progress().keys_processed.load(Relaxed), Relaxed);
            job.copied_bytes.store(snapshots.progress().copied_bytes.load(Relaxed), Relaxed);
            if self.out.watch.writes.pieces() > 0 {
                self.forward()?;
            }
        }
        self.forward()
    }

    fn send_slot(&mut self, snapshots: &mut SlotSnapshotter<'_>, slot: Slot) -> Result<(), MigrationError> {
        let offset = loop {
            if let Some(offset) = snapshots.begin(slot) {
                break offset;
            }
            // A slow script has locked the slot. Keep the connection alive, and retry.
            self.out.watch.check()?;
            self.out.flush_buffer()?;
            self.out.link.keep_alive()?;
        };
        self.out.watch.writes.follow(slot, offset);
        let job = self.task.job;
        let written = snapshots.write(slot, &mut self.out, &mut self.db, || job.failure().is_none());
        written.map_err(|_| {
            job.failure().unwrap_or_else(|| MigrationError::Other("Failed to perform snapshot".to_owned()))
        })
    }

    /// Sends the keys' LRU idle times and LFU access frequencies, if the target has requested them and they have not
    /// been sent yet.
    fn send_usage(&mut self) -> Result<(), MigrationError> {
        if std::mem::take(&mut self.out.link.peer.wants_usage) {
            for message in self.task.usage_messages() {
                self.out.add(&message)?;
                if self.out.watch.writes.pieces() > 0 {
                    self.forward()?;
                }
            }
        }
        Ok(())
    }

    fn send_functions(&mut self) {
        let libraries = self.task.disk.scripts().libraries.current();
        libraries.iter().for_each(|library| commands::function(&mut self.out.buffer, &library.body));
    }

    fn await_message(&mut self, wanted: SyncSlotsMessage) -> Result<(), MigrationError> {
        loop {
            match self.out.link.next_message()? {
                Some(message) if message == wanted => return Ok(()),
                Some(_) => return Err(MigrationError::UnexpectedMessage),
                None => {}
            }
            self.forward()?;
            let is_idle = self.out.buffer.is_empty() && self.out.watch.writes.pieces() == 0;
            self.out.flush_buffer()?;
            self.out.link.keep_alive()?;
            self.out.link.receive(if is_idle { TICK_MS / 10 } else { 1 })?;
        }
    }

    fn forward_until(&mut self, is_reached: impl Fn(&Self) -> bool) -> Result<(), MigrationError> {
        let mut backoff = Backoff::default();
        loop {
            self.forward()?;
            self.out.flush_buffer()?;
            if is_reached(self) {
                return Ok(());
            }
            self.out.link.keep_alive()?;
            self.out.link.receive(0)?;
            if self.out.link.next_message()?.is_some() {
                return Err(MigrationError::UnexpectedMessage);
            }
            backoff.sleep();
        }
    }

    /// Forwards the queued writes, which were made after their slot's snapshot was taken.
    fn forward(&mut self) -> Result<(), MigrationError> {
        self.out.watch.check()?;
        for _ in 0..self.out.watch.writes.pieces() {
            let Some(piece) = self.out.watch.writes.take() else { break };
            if self.db.replace(piece.db) != Some(piece.db) {
                commands::select_db(&mut self.out.buffer, piece.db as u64);
            }
            self.out.add(&piece.commands)?;
        }
        Ok(())
    }
}

impl ExportMonitor<'_> {
    fn is_overdue(&self) -> bool {
        let timeout =
            Duration::from_millis(self.task.config.settings().cluster_manual_failover_timeout_ms as u64);
        self.held_since.is_some_and(|since| since.elapsed() > timeout)
    }

    /// Queues new writes from the write log. Returns an error if the export must be aborted.
    fn check(&mut self) -> Result<(), MigrationError> {
        self.writes.collect()?;
        let lag_bytes = self.writes.queued_bytes();
        let limit_bytes = self.task.config.settings().buffer_limits.replica.hard_bytes;
        self.task.job.lag_bytes.store(lag_bytes, Relaxed);
        match () {
            () if limit_bytes > 0 && lag_bytes > limit_bytes => Err(MigrationError::Other(
                "The target is further behind than client-output-buffer-limit allows for replicas".to_owned(),
            )),
            () if self.is_overdue() => Err(MigrationError::HoldTimeout),
            () => self.task.check(),
        }
    }
}

impl ExportWriter<'_> {
    fn add(&mut self, bytes: &[u8]) -> Result<(), MigrationError> {
        if bytes.len() >= PIECE_BYTES {
            self.flush_buffer()?;
            return self.send_bytes(bytes);
        }
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PIECE_BYTES { self.flush_buffer() } else { Ok(()) }
    }

    fn flush_buffer(&mut self) -> Result<(), MigrationError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let result = if buffer.is_empty() { Ok(()) } else { self.send_bytes(&buffer) };
        buffer.clear();
        self.buffer = buffer;
        result
    }

    fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), MigrationError> {
        self.watch.check()?;
        self.link.write(bytes, &mut || self.watch.check())
    }

    fn send(&mut self, message: SyncSlotsMessage) -> Result<(), MigrationError> {
        self.flush_buffer()?;
        self.link.send(message)
    }
}

/// The writer for the snapshot. The reason for an error is stored in the job, not in the `io::Error`.
impl Write for ExportWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.add(bytes).map(|()| bytes.len()).map_err(|failure| {
            let told = matches!(failure, MigrationError::Disconnected(_))
                .then(|| self.link.read_final_error())
                .flatten();
            self.watch.task.job.fail(told.unwrap_or(failure));
            io::ErrorKind::Other.into()
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
