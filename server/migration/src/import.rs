//! The target side of a migration: applies the source's commands to slots that are hidden from clients, and propagates
//! the commands to the replicas and the AOF.

use crate::JobContext;
use crate::backpressure::{Backoff, LogAppendThrottle};
use crate::job::{MigrationError, MigrationState, log_job};
use crate::link::{MigrationLink, SyncSlotsMessage, TICK_MS, USAGE};
use cluster_bus::TransferStage;
use os::{Socket, clock, log};
use persistence::aof::wrapped::WrappedCommand;
use protocol::{Argv, Slot};
use replication::{LogEntry, LogEntryScope};
use scripting::LibrarySet;
use session::ExclusiveAccess;
use std::sync::atomic::Ordering::Relaxed;
use store::{CommitStatus, EvictionPause, IndexProgress};

/// How often the job's count of imported keys is updated.
const COUNT_INTERVAL_MS: i64 = 100;

/// Executes the commands that an import receives from the source.
pub trait CommandApplier {
    /// Starts a batch of commands. Must be called each time this thread acquires exclusive access (which stops all
    /// other commands), and each time it takes the lock that blocks exclusive access.
    fn begin_batch(&mut self);

    /// Runs a command. `slot` is the slot of its first argument, if that is a key.
    fn apply(
        &mut self,
        argv: Argv<'_>,
        slot: Option<Slot>,
        exclusive: Option<&mut dyn ExclusiveAccess>,
    ) -> ApplyResult;

    fn select_first_db(&mut self);

    /// Switches to Valkey's semantics for JSON writes, because the source runs Valkey.
    fn follow_valkey(&mut self);

    /// Ends a batch, and finalizes its command statistics.
    fn end_batch(&mut self);
}

pub enum ApplyResult {
    Done,
    /// The command did not run, and must be retried with exclusive access.
    NeedsExclusive,
    /// The command has failed with this error text.
    Failed(Vec<u8>),
}

/// How far the target's replicas and search indexes have caught up with the snapshot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CatchUpProgress {
    /// The sum of the replicas' acknowledged offsets, each capped at the end of the snapshot.
    replicas: u64,
    indexes: IndexProgress,
}

struct SlotImporter<'t> {
    task: &'t JobContext<'t>,
    link: MigrationLink<'t>,
    applier: Box<dyn CommandApplier + Send>,
    has_keys: bool,
    /// Suspends memory limit enforcement for clients, so that running out of memory fails the import instead of client
    /// writes. Held while there are imported keys and this node cannot evict.
    eviction_pause: Option<EvictionPause<'t>>,
    /// The write log offset at which the imported snapshot ends.
    snapshot_end: Option<u64>,
    /// The furthest progress since the snapshot ended, and the monotonic time at which it was reached.
    progress: Option<(CatchUpProgress, i64)>,
    /// The replicas that have not reached `snapshot_end` in time.
    lagging: Vec<String>,
    /// The dataset's change count at the end of the snapshot. An RDB file saved at this count or later contains the
    /// imported snapshot. `is_saving` is set once the import has started such a save.
    changes_to_save: u64,
    is_saving: bool,
    /// The lowest estimate so far of the additional memory that the search indexes need, and when it was made.
    least_growth: (u64, i64),
    counted_ms: i64,
}

impl JobContext<'_> {
    pub(crate) fn import(&self, socket: Socket, applier: Box<dyn CommandApplier + Send>) {
        let mut link = MigrationLink::new(self, socket);
        if let Err(failure) = self.begin_import() {
            let _ = link.write_unchecked(format!("-ERR {failure}\r\n").as_bytes());
            return self.fail(failure);
        }
        let mut import = SlotImporter {
            task: self,
            link,
            applier,
            has_keys: false,
            eviction_pause: None,
            snapshot_end: None,
            progress: None,
            lagging: Vec::new(),
            changes_to_save: 0,
            is_saving: false,
            least_growth: (u64::MAX, 0),
            counted_ms: 0,
        };
        match import.receive_all() {
            Ok(()) => import.await_decision(),
            Err(failure) => {
                self.give_up(failure.clone());
                import.link.tell_failure(&self.job.failure().unwrap_or(failure));
            }
        }
        let _eviction_pause = import.eviction_pause.take();
        drop(import);
        self.conclude();
    }

    /// Records the import in the cluster state machine, and waits until the imported slots are hidden from clients.
    fn begin_import(&self) -> Result<(), MigrationError> {
        let job = self.job;
        let mut backoff = Backoff::default();
        self.begin(TransferStage::Importing)?;
        log_job!(job, Notice, "migration_started", "New slot import job created: {job}.");
        while !self.cluster.is_settled() {
            backoff.sleep();
        }
        self.announce_import();
        Ok(())
    }

    /// Adds a function library, unless this node has one of that name.
    fn add_library(&self, argv: Argv<'_>) {
        let scripts = self.disk.scripts();
        let code = argv.get(2);
        if scripts.libraries.current().iter().any(|library| *library.body == *code) {
            return;
        }
        let exclusive = self.gate.enter_exclusive();
        let mut set = LibrarySet::clone(&scripts.libraries.current());
        match scripts.load_library(&mut set, code, false, None) {
            _ if self.data.is_replica() => {}
            Ok(_) => {
                scripts.libraries.replace(&exclusive.proof().into(), set);
                self.data.log_own(&exclusive.proof().into(), [(0, Vec::from_iter(argv.iter()))]);
            }
            Err(error) => log::warning(&format!(
                "Slot migration {}: a function library on the source differs from this node's, and is skipped: {}",
                self.job,
                log::error_reply(&error)
            )),
        }
    }
}

fn unsaved() -> MigrationError {
    MigrationError::Other("Unable to save the imported keys".to_owned())
}

impl SlotImporter<'_> {
    /// Applies the source's commands up to FAILOVER-GRANTED, and waits until they reach this node's replicas and AOF.
    fn receive_all(&mut self) -> Result<(), MigrationError> {
        let JobContext { job, data, cluster, .. } = self.task;
        let mut pace = LogAppendThrottle::default();
        self.link.write_unchecked(b"+OK\r\n")?;
        // If this node fails during the import, the replica that replaces it has to delete the partially imported keys,
        // so it must know about the import. Replicas learn of it over the cluster bus, which can be slower than the
        // replication stream, so wait for their confirmation before applying any keys.
        let mut backoff = Backoff::default();
        while self.task.stage() != Some((TransferStage::Importing, true)) {
            self.task.check()?;
            backoff.sleep();
        }
        // Delete any keys left by an earlier, unfinished migration. They would become visible once this node owns the
        // slots.
        if job.slots.iter().any(|slot| data.keys_in_slot(slot) > 0) {
            self.task.delete_keys();
        }
        loop {
            self.task.check()?;
            if self.has_keys && self.snapshot_end.is_none() && self.task.must_await_compression() {
                self.link.keep_alive()?;
                std::thread::sleep(std::time::Duration::from_millis(1));
                continue;
            }
            self.check_memory()?;
            if job.status().state != MigrationState::WaitingForAck {
                self.link.keep_alive()?;
            }
            if pace.must_wait(self.task) {
                std::thread::sleep(std::time::Duration::from_millis(1));
                continue;
            }
            if self.has_keys && self.task.evict_some() {
                std::thread::sleep(clock::MIN_REST);
                continue;
            }
            let message = self.apply_input()?;
            match (job.status().state, message) {
                (MigrationState::WaitingForAck, Some(SyncSlotsMessage::Ack)) => {
                    job.set_state(MigrationState::ReceivingSnapshot);
                    if !self.link.peer.is_balas {
                        self.applier.follow_valkey();
                    }
                    self.greet_source()?;
                }
                (_, Some(SyncSlotsMessage::Ack)) => {}
                (MigrationState::ReceivingSnapshot, Some(SyncSlotsMessage::SnapshotEof))
                    if self.snapshot_end.is_none() =>
                {
                    // After its snapshot, Valkey assumes database 0 without sending SELECT, whichever database the
                    // snapshot ended in.
                    self.applier.select_first_db();
                    self.sync_aof(true)?;
                    self.changes_to_save = data.changes();
                    self.snapshot_end = Some(self.request_acks());
                }
                (MigrationState::WaitingForPaused, Some(SyncSlotsMessage::Paused)) => {
                    job.set_state(MigrationState::FailoverRequested);
                    self.link.send(SyncSlotsMessage::RequestFailover)?;
                }
                (MigrationState::FailoverRequested, Some(SyncSlotsMessage::FailoverGranted)) => break,
                (_, Some(_)) => return Err(MigrationError::UnexpectedMessage),
                (state, None) => {
                    let is_snapshot_complete =
                        state == MigrationState::ReceivingSnapshot && self.snapshot_end.is_some();
                    let has_more = self.link.receive(if is_snapshot_complete { 0 } else { TICK_MS })?;
                    if is_snapshot_complete {
                        self.request_pause_if_due(has_more)?;
                    }
                }
            }
        }
        job.set_state(MigrationState::FailoverGranted);
        self.await_shard()?;
        // Enforce the memory limit on clients again. Until now, running out of memory would abort the import and free
        // its keys. From here on, the keys must be kept until ownership is decided.
        self.eviction_pause = None;
        let has_stock_peer = !self.link.peer.is_balas;
        cluster.with(|machine, cx| machine.prepare_import(cx, &job.name, has_stock_peer));
        Ok(())
    }

    fn greet_source(&mut self) -> Result<(), MigrationError> {
        if !self.link.peer.is_balas {
            log::warning(&format!(
                "Slot migration {}: the source is not Balas. Valkey 9.1.0 does not pass on MSETEX, so such writes during the \
                 migration are lost.",
                self.task.job
            ));
            return Ok(());
        }
        let wants_usage = self.task.settings().maxmemory_policy.uses_access_bits();
        self.link.introduce(wants_usage.then_some(USAGE).as_slice())?;
        let refuses_writes = self.task.disk.saves().refuses_writes(&self.task.settings());
        if refuses_writes && self.link.peer.size.bytes > 0 {
            return Err(unsaved());
        }
        self.task.admit(self.link.peer.size)
    }

    /// Keeps the connection open until ownership is decided. The source would treat a close as a failure.
    fn await_decision(&mut self) {
        let mut backoff = Backoff::default();
        while let Some((TransferStage::Prepared, _)) = self.task.stage() {
            if let Err(failure) = self.link.receive(0).and_then(|_| self.link.next_message()) {
                // The connection has failed. A Redis or Valkey source may then resume serving the slots, so abort. With
                // a Balas source, only record the failure: ownership can still be decided over the cluster bus.
                return if self.link.peer.is_balas {
                    self.task.job.fail(failure)
                } else {
                    self.task.give_up(failure)
                };
            }
            backoff.sleep();
        }
    }

    /// Asks the source to pause the slots once the replicas, the search indexes and the AOF or RDB file have caught up
    /// with the snapshot. Waiting for them first keeps the pause short.
    fn request_pause_if_due(&mut self, has_more: bool) -> Result<(), MigrationError> {
        let Some(offset) = self.snapshot_end else { return Ok(()) };
        self.lagging = self.replicas_behind(offset);
        if (!self.lagging.is_empty() || !self.can_search(has_more)) && self.makes_progress(offset)
            || self.awaits_indexes()?
            || self.awaits_save()?
        {
            return if has_more { Ok(()) } else { self.link.receive(1).map(drop) };
        }
        for replica in &self.lagging {
            log::warning(&format!(
                "Slot migration {} continues without replica {replica}, which lacks the keys.",
                self.task.job
            ));
        }
        self.task.job.set_state(MigrationState::WaitingForPaused);
        self.link.send(SyncSlotsMessage::RequestPause)
    }

    /// Whether the search indexes contain the imported keys. `has_more` means that there is pending input, which would
    /// be indexed only after the handover.
    fn can_search(&self, has_more: bool) -> bool {
        let indexes = self.task.data.indexes();
        let has_definitions = indexes.current().catalog.last_version() >= self.link.peer.catalog_version;
        let has_work = indexes.is_any() && (has_more || indexes.are_building());
        !self.has_keys || has_definitions && !has_work
    }

    /// Whether the replicas or the search indexes have come closer to the end of the snapshot within the node timeout.
    fn makes_progress(&mut self, offset: u64) -> bool {
        let JobContext { data, replication, .. } = self.task;
        let now_ms = clock::steady_ms();
        let replicas = replication.replicas().iter().map(|replica| replica.acked_offset.min(offset)).sum();
        let progress = CatchUpProgress { replicas, indexes: data.indexes().progress() };
        self.progress.take_if(|(greatest, _)| *greatest < progress);
        let (_, since_ms) = *self.progress.get_or_insert((progress, now_ms));
        now_ms.abs_diff(since_ms) < self.task.settings().cluster_node_timeout_ms
    }

    /// Whether the import must wait, because indexing the remaining keys might exceed the memory limit.
    fn awaits_indexes(&mut self) -> Result<bool, MigrationError> {
        let data = self.task.data;
        let now_ms = clock::steady_ms();
        let bytes = data.indexes().growth_bytes();
        if !self.has_keys || self.task.require_room(bytes, self.link.peer.size).is_ok() {
            self.least_growth.0 = u64::MAX;
            return Ok(false);
        }
        // Give up after a node timeout without progress: under continuous writes, the indexes might never catch up.
        self.least_growth = self.least_growth.min((bytes, now_ms));
        let is_stuck = now_ms.abs_diff(self.least_growth.1) > self.task.settings().cluster_node_timeout_ms;
        if is_stuck { Err(MigrationError::OutOfMemory) } else { Ok(true) }
    }

    /// Whether the imported keys still have to be saved before the source may delete its copy. Starts a save if
    /// necessary.
    fn awaits_save(&mut self) -> Result<bool, MigrationError> {
        let JobContext { data, disk, .. } = self.task;
        let settings = self.task.settings();
        let saves = disk.saves();
        let aof = disk.aof();
        if self.has_keys && settings.appendonly && aof.durable_offset().is_none() {
            let is_stuck = aof.last_rewrite_failed.load(Relaxed) && !aof.is_rewriting();
            return if is_stuck { Err(unsaved()) } else { Ok(true) };
        }
        if !self.has_keys || settings.appendonly || settings.save.is_empty() {
            return Ok(false);
        }
        match (saves.is_saving(), saves.changes_at_save() >= self.changes_to_save) {
            (_, true) => return Ok(false),
            (true, false) => {}
            (false, false) if self.is_saving && !settings.stop_writes_on_bgsave_error => return Ok(false),
            (false, false) if self.is_saving || data.is_incomplete() => return Err(unsaved()),
            (false, false) => self.is_saving = disk.snapshots().start_save(),
        }
        Ok(true)
    }

    /// Waits until the imported keys are as safe from a restart or a failover as this node's own keys.
    fn await_shard(&mut self) -> Result<(), MigrationError> {
        let data = self.task.data;
        let mut backoff = Backoff::default();
        let ticket = data.commits().term().map(|term| data.commits().ticket(term, data.log().end(), true));
        let offset = self.request_acks();
        let timeout_ms = self.task.settings().cluster_manual_failover_timeout_ms;
        let until_ms = clock::steady_ms() + timeout_ms;
        self.sync_aof(self.task.settings().syncs_each_write())?;
        loop {
            let commit_status =
                ticket.map_or(CommitStatus::Committed, |ticket| data.commits().commit_status(ticket));
            if commit_status == CommitStatus::Committed
                && self.replicas_behind(offset).iter().all(|replica| self.lagging.contains(replica))
            {
                return self.task.check();
            }
            if commit_status == CommitStatus::Unknown || clock::steady_ms() > until_ms {
                return Err(MigrationError::Other(
                    "The replicas of the target have not confirmed the imported keys".to_owned(),
                ));
            }
            self.task.check()?;
            self.link.receive(0).and_then(|_| self.link.next_message())?;
            backoff.sleep();
        }
    }

    /// Requests acknowledgments from the replicas, and returns the offset to wait for.
    fn request_acks(&self) -> u64 {
        let data = self.task.data;
        let replication = self.task.replication;
        let offset = data.log().end();
        replication.request_acks_if(|| replication.has_replicas() && !data.are_writes_paused());
        offset
    }

    fn replicas_behind(&self, offset: u64) -> Vec<String> {
        let replicas = self.task.replication.replicas().into_iter();
        let behind = replicas
            .filter(|replica| replica.port != 0 && !(replica.has_data && replica.acked_offset >= offset));
        behind.map(|replica| replica.address()).collect()
    }

    /// Writes pending write log entries to the AOF, if there is one. Also fsyncs if `must_sync` is set.
    fn sync_aof(&self, must_sync: bool) -> Result<(), MigrationError> {
        let written = self.task.disk.aof().catch_up(must_sync);
        written.map_err(|error| {
            MigrationError::Other(format!("Unable to write the imported keys to the AOF: {error}"))
        })
    }

    fn check_memory(&mut self) -> Result<(), MigrationError> {
        let JobContext { data, job, .. } = self.task;
        let now_ms = clock::steady_ms();
        if now_ms - self.counted_ms >= COUNT_INTERVAL_MS {
            self.counted_ms = now_ms;
            job.keys.store(job.slots.iter().map(|slot| data.keys_in_slot(slot) as u64).sum(), Relaxed);
        }
        if !self.has_keys {
            return Ok(());
        }
        self.eviction_pause = (!self.task.can_evict()).then(|| data.eviction().eviction_pause());
        // Leave room to store a partially received command.
        self.task.require_room(self.link.input.len() as u64, self.link.peer.size)
    }

    /// Applies the complete commands in the input, up to the next control message.
    fn apply_input(&mut self) -> Result<Option<SyncSlotsMessage>, MigrationError> {
        let task = self.task;
        let MigrationLink { input, peer, .. } = &mut self.link;
        let mut step = None;
        let mut last_slot = None;
        let result = loop {
            let (argv, _) = match input.next() {
                Ok(Some(command)) => command,
                Ok(None) => break Ok(None),
                Err(_) => break Err(MigrationError::UnexpectedMessage),
            };
            let is = |name: &[u8]| argv.name().eq_ignore_ascii_case(name);
            let slot = match (LogEntry { argv, in_transaction: false }).kind() {
                LogEntryScope::Slot(slot)
                    if task.job.slots.contains(slot)
                        && (!is(b"EVAL") || WrappedCommand::of(argv).is_some()) =>
                {
                    Some(slot)
                }
                LogEntryScope::WithoutData if is(b"SELECT") => None,
                // Skip entries such as MULTI and EXEC: the slots are hidden from clients, so transactions need no
                // isolation.
                LogEntryScope::WithoutData => continue,
                _ if is(b"FUNCTION") && argv.len() == 3 && argv.get(1).eq_ignore_ascii_case(b"LOAD") => {
                    if let Some(step) = step.take() {
                        task.leave(step);
                    }
                    task.add_library(argv);
                    continue;
                }
                _ if is(b"CLUSTER") => match peer.process_command(task, argv) {
                    Ok(None) => continue,
                    result => break result,
                },
                _ => break Err(refused(argv, b"it is not a write to a slot in this migration")),
            };
            let is_next_slot = std::mem::replace(&mut last_slot, slot) != slot && slot.is_some();
            if is_next_slot && !task.can_evict() {
                if let Err(failure) = task.require_room(0, peer.size) {
                    break Err(failure);
                }
                self.eviction_pause.get_or_insert_with(|| task.data.eviction().eviction_pause());
            }
            if step.is_none() {
                step = Some(task.await_step()?);
                self.applier.begin_batch();
            }
            self.has_keys |= slot.is_some();
            let mut applied = self.applier.apply(argv, slot, None);
            if let ApplyResult::NeedsExclusive = applied {
                if let Some(step) = step.take() {
                    task.leave(step);
                }
                let mut exclusive = task.gate.enter_exclusive();
                task.check()?;
                self.applier.begin_batch();
                applied = self.applier.apply(argv, slot, Some(&mut exclusive));
            }
            if let ApplyResult::Failed(error) = applied {
                break Err(refused(argv, &error));
            }
        };
        self.applier.end_batch();
        if let Some(step) = step {
            task.leave(step);
        }
        result
    }
}

fn refused(argv: Argv<'_>, reason: &[u8]) -> MigrationError {
    let name = argv.name()[..argv.name().len().min(64)].escape_ascii();
    let reason = log::error_reply(reason);
    MigrationError::Other(format!("Failed to process command {name} during slot migration: {reason}"))
}
