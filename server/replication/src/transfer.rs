//! The replica's side of full syncs: receives the snapshot and loads it.
//!
//! ```text
//!  repl-diskless-load   disabled        socket ─▶ file ─▶ (old dataset dropped) ─▶ dataset
//!                       swapdb, or on-empty-db and the dataset is empty
//!                                       socket ─▶ second keyspace ─▶ swapped with the dataset at the end
//!                       flushdb         likewise, but the old dataset is dropped after the first 4 KB
//! ```
//!
//! If an error occurs before the old dataset is removed or swapped, that dataset and its replication position stay
//! valid. After a later error, only its files remain. A successfully loaded snapshot file becomes this node's RDB file.

use crate::Replication;
use crate::attempt::{MasterLinkAttempt, sync_error};
use crate::master_check::MasterCheckResult;
use crate::payload::{PayloadFraming, PrefixHookReader, SnapshotFileError};
use crate::wire::keeping_alive;
use config::{DisklessLoad, strerror};
use disk::{LoadError, RdbMetadata, StagedDataset};
use os::{log, memory, random, supervised};
use peers::PeerConnection;
use persistence::index_catalog::{IndexCatalog, RecordKind};
use persistence::storage::{TemporaryFile, sync_dir};
use recovery::Event;
use scripting::LibrarySet;
use session::ExclusiveGuard;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use store::{ReplicationPosition, lazyfree};
use threads::SoleAccessProof;

/// The maximum memory usage at which a small snapshot is loaded without waiting for the old dataset to be freed.
const SMALL_DATASET_BYTES: u64 = 32 << 20;

impl Replication {
    /// Creates the file for the master's snapshot.
    pub(crate) fn create_received_file(&self) -> io::Result<TemporaryFile> {
        let _claim = self.disk.snapshots().claim_files()?;
        Ok(TemporaryFile::create(os::temporary_received()).map_err(SnapshotFileError::Open)?)
    }

    /// Installs the received snapshot as this node's RDB file, so that a restart does not bring back the old dataset.
    /// Returns an open handle to the replaced file, so that the caller can choose when to close it: freeing its disk
    /// blocks can be slow.
    ///
    /// Requires: `file` has been fsynced.
    pub(crate) fn keep_received_file(&self, file: TemporaryFile) -> io::Result<Option<File>> {
        let settings = self.settings();
        let replaced = File::open(&settings.dbfilename).ok();
        let _claim = self.disk.snapshots().claim_files()?;
        self.disk.current().announce_dump(&settings, file.path(), None)?;
        file.rename(Path::new(&settings.dbfilename))?;
        if settings.rdb_del_sync_files && !settings.persists() {
            log::notice("Removing the RDB file obtained from the master, because of rdb-del-sync-files");
            std::fs::remove_file(&settings.dbfilename)?;
        }
        self.disk.saves().note_own_dump(&self.settings(), self.data.history());
        self.disk.note_received_dump();
        Ok(replaced)
    }

    /// Removes all keys, indexes and functions. If `waits` is true, blocks until their memory is freed, so that a full
    /// sync does not need room for two datasets.
    pub(crate) fn free_dataset(&self, sole: &SoleAccessProof<'_>, waits: bool) {
        self.data.empty(sole);
        self.disk.scripts().libraries.replace(sole, LibrarySet::default());
        if waits {
            lazyfree::finish_and_purge(&self.mailboxes);
        }
    }
}

/// A full sync that the master has announced.
pub(crate) struct AnnouncedFullSync {
    /// The snapshot's replication ID and offset. `None` after SYNC, because only the reply to PSYNC includes them.
    pub position: Option<(String, u64)>,
    pub verdict: MasterCheckResult,
    pub is_balas: bool,
    /// The search indexes of this node before the transfer.
    pub own_indexes: IndexCatalog,
}

impl MasterLinkAttempt<'_> {
    /// Replaces the dataset with the master's. Returns bytes of the stream that were read after the snapshot.
    pub(crate) fn transfer(
        &self,
        wire: &mut PeerConnection<'_>,
        sync: &AnnouncedFullSync,
        _: &disk::Preserved,
    ) -> io::Result<Vec<u8>> {
        self.check_keys(sync, true)?;
        if sync.verdict != MasterCheckResult::Unknown {
            self.lock_target()?.was_in_sync = false;
        }
        let directly = self.loads_directly();
        let progress = &self.replication.stats.transfer;
        progress.begin(0, 0);
        let payload_end = self.payload_end(wire, if directly { "parser" } else { "disk" })?;
        let total_bytes = if let PayloadFraming::Length(len) = payload_end { len } else { 0 };
        progress.begin(total_bytes, wire.input.buffer().len());
        keeping_alive(wire, |wire| {
            if directly {
                return self.load_stream(wire, payload_end, sync);
            }
            let file = self.receive(wire, payload_end).inspect_err(|error| {
                if let Some(SnapshotFileError::Write(cause)) =
                    error.get_ref().and_then(|error| error.downcast_ref())
                {
                    self.replication.disk.make_room_for_sync(cause);
                }
            })?;
            file.file().sync_all().map_err(SnapshotFileError::Write)?;
            self.check_file(file.path(), sync)?;
            self.load(file, sync).map(|()| Vec::new())
        })
    }

    /// Fails if the snapshot shows that the master has lost its data.
    fn check_keys(&self, sync: &AnnouncedFullSync, has_keys: bool) -> io::Result<()> {
        match &sync.position {
            Some((replid, offset)) if sync.verdict == MasterCheckResult::Unknown => {
                self.check_snapshot(replid, *offset, has_keys)
            }
            _ => Ok(()),
        }
    }

    /// Validates the snapshot before the old dataset is removed, if the master is not Balas or its data has failed to
    /// apply before. Redis and Valkey can send RDB versions and types that Balas does not support.
    fn check_file(&self, path: &Path, sync: &AnnouncedFullSync) -> io::Result<()> {
        let replication = self.replication;
        if replication.data.keyspace().is_empty() || sync.is_balas && replication.failure().is_none() {
            return Ok(());
        }
        let keys = replication.disk.count_keys(path).map_err(|error| self.unloadable(&error, ""))?;
        self.check_keys(sync, keys > 0)
    }

    /// Builds the error for a snapshot that failed to load, with `source` included in the message. Also records a
    /// replication failure, unless the cause was an error reading the input.
    fn unloadable(&self, error: &LoadError, source: &str) -> io::Error {
        let text = format!("Failed trying to load the MASTER synchronization DB{source}: {error}");
        if !error.is_input_error()
            && let Ok(mut target) = self.lock_target()
        {
            target.fail(text.clone());
        }
        sync_error(text)
    }

    /// Whether the snapshot is loaded directly from the socket, without a file.
    fn loads_directly(&self) -> bool {
        match self.replication.settings().repl_diskless_load {
            DisklessLoad::Disabled => false,
            DisklessLoad::OnEmptyDb => self.replication.data.keyspace().is_empty(),
            DisklessLoad::SwapDb | DisklessLoad::FlushFirst => true,
        }
    }

    /// Fails if the snapshot file cannot be created, so that the master does not generate a snapshot needlessly.
    pub(crate) fn check_disk(&self) -> io::Result<()> {
        if !self.loads_directly() {
            self.replication.create_received_file()?;
        }
        Ok(())
    }

    /// Reads the transfer header. `destination` is used only in log messages.
    fn payload_end(&self, wire: &mut PeerConnection<'_>, destination: &str) -> io::Result<PayloadFraming> {
        let framing = PayloadFraming::read(wire)?;
        let what = match framing {
            PayloadFraming::Marker(_) => "streamed RDB from master with EOF".to_owned(),
            PayloadFraming::Length(len) => format!("{len} bytes from master"),
        };
        log::notice(&format!("MASTER <-> REPLICA sync: receiving {what} to {destination}"));
        Ok(framing)
    }

    /// Reads the snapshot into a file. The old dataset stays valid meanwhile.
    fn receive(
        &self,
        wire: &mut PeerConnection<'_>,
        payload_end: PayloadFraming,
    ) -> io::Result<TemporaryFile> {
        let mut file = self.replication.create_received_file()?;
        let len = payload_end.receive(wire, &mut file)?;
        log::notice(&format!("MASTER <-> REPLICA sync: received {len} bytes from master"));
        Ok(file)
    }

    /// Replaces the dataset with the snapshot in a file, and the replication history with the master's.
    ///
    /// A small snapshot is loaded with exclusive access, so clients wait instead of getting a LOADING error. This
    /// matches Redis, which serves no clients until it has loaded `loading-process-events-interval-bytes`. The old
    /// dataset must be small too, because this path does not wait for its memory to be freed.
    fn load(&self, file: TemporaryFile, sync: &AnnouncedFullSync) -> io::Result<()> {
        let replication = self.replication;
        let settings = replication.settings();
        let is_small = settings.key_load_delay_micros == 0
            && (replication.data.keyspace().is_empty() || memory::used_bytes() <= SMALL_DATASET_BYTES)
            && file.file().metadata().is_ok_and(|found| found.len() <= settings.loading_interval_bytes);
        let (sole, is_exclusive) = {
            let mut exclusive = self.enter_exclusive()?;
            (self.give_up_dataset(&mut exclusive), is_small.then_some(exclusive))
        };
        self.replication.free_dataset(&sole, !is_small);
        log::notice("MASTER <-> REPLICA sync: Loading DB in memory");
        let watch = replication.disk.saves().loading().watch_this_thread();
        let loaded = replication.disk.load_file(&sole, file.path());
        drop(watch);
        let kept = loaded.is_ok().then(|| replication.keep_received_file(file));
        let mut exclusive = is_exclusive.unwrap_or_else(|| replication.gate.enter_exclusive());
        match &loaded {
            Ok(loaded) => {
                self.keep_own_indexes(sync);
                self.take_over_history(&mut exclusive, sync, loaded);
            }
            // Discard the partially loaded dataset.
            Err(_) => replication.data.empty(&sole),
        }
        replication.data.loading().end_alone(exclusive.proof(), sole);
        // Resume the AOF only on success, so that it still contains the old dataset after a failure.
        if !replication.data.is_incomplete() {
            replication.disk.aof().resume(exclusive.proof());
        }
        drop(exclusive);
        if let Some(Err(error)) = kept.map(|kept| kept.and_then(|_replaced| sync_dir(Path::new(".")))) {
            log::warning(&format!(
                "Failed trying to rename the temp DB into {} in MASTER <-> REPLICA synchronization: {}",
                settings.dbfilename,
                strerror(&error)
            ));
        }
        loaded.map(|loaded| self.keep_dialect(&loaded)).map_err(|error| self.unloadable(&error, ""))
    }

    /// Schedules a BGSAVE if the master's snapshot, which is now the RDB file, is not in the data directory's
    /// *dialect*: the RDB variant of the server that an operator can roll back to.
    fn keep_dialect(&self, loaded: &RdbMetadata) {
        let saves = self.replication.disk.saves();
        let settings = self.replication.settings();
        let own = saves.dialect().get(&settings);
        // A node that started without data files has already adopted its master's dialect, so it needs no special case
        // here.
        let is_foreign = loaded.producer != own
            || !own.reads(loaded.written_in) && !persistence::Dialect::Redis72.reads(own);
        if is_foreign && Path::new(&settings.dbfilename).exists() {
            log::notice(&format!(
                "MASTER <-> REPLICA sync: The RDB file will be saved again, for {}",
                own.server()
            ));
            saves.schedule();
        }
    }

    /// Prepares to discard the dataset. Until a new one is loaded, commands fail with LOADING, the AOF is off, and this
    /// node has no replication offset and cannot be elected.
    fn give_up_dataset(&self, exclusive: &mut ExclusiveGuard<'_>) -> SoleAccessProof<'_> {
        let replication = self.replication;
        let data = &replication.data;
        assert!(replication.is_replica(), "a master gives up its dataset");
        log::notice("MASTER <-> REPLICA sync: Flushing old data");
        let sole = data.loading().begin_alone(exclusive.proof());
        replication.disk.aof().switch_off(exclusive.proof());
        replication.disk.snapshots().cancel_save();
        replication.close_feeds(exclusive.proof());
        replication.note(exclusive.proof(), Event::Discarding);
        data.log().restart_at(exclusive.proof(), 0);
        forget_offsets(exclusive, 0);
        replication.target.lock().was_in_sync = false;
        sole
    }

    /// Loads the snapshot into a second keyspace, then swaps that with the current one. Clients can keep reading the
    /// old dataset during the load if it has the same replication ID as the snapshot. Returns any bytes of the
    /// replication stream that were read past the snapshot.
    fn load_stream(
        &self,
        wire: &mut PeerConnection<'_>,
        payload_end: PayloadFraming,
        sync: &AnnouncedFullSync,
    ) -> io::Result<Vec<u8>> {
        let replication = self.replication;
        let own = replication.data.history().ids().replid;
        let is_served = sync.position.as_ref().is_some_and(|(replid, _)| *replid == own);
        replication.data.loading().begin_second(self.enter_exclusive()?.proof(), is_served);
        log::notice("MASTER <-> REPLICA sync: Loading DB in memory");
        let flushes = replication.settings().repl_diskless_load == DisklessLoad::FlushFirst;
        let mut is_flushed = false;
        let mut after_head = || {
            if flushes {
                let sole = self.give_up_dataset(&mut self.enter_exclusive()?);
                is_flushed = true;
                self.replication.free_dataset(&sole, true);
            }
            Ok(())
        };
        let read = read_staged(self, wire, &payload_end, &mut after_head)
            .and_then(|read| self.check_keys(sync, !read.0.keyspace.is_empty()).map(|()| read));
        let mut exclusive = replication.gate.enter_exclusive();
        // Abort the swap if the master has changed: after a promotion, the old dataset may have new writes.
        let read = if is_flushed { read } else { self.still_follows().and(read) };
        let result = match read {
            Ok((staged, mut loaded, leftover)) => {
                replication.disk.aof().switch_off(exclusive.proof());
                replication.disk.snapshots().cancel_save();
                log::notice("MASTER <-> REPLICA sync: Swapping active DB with loaded DB");
                replication.data.swap_keys(exclusive.proof(), &staged.keyspace);
                replication.data.restore().replace(loaded.restore_note.take());
                replication.data.indexes().replace(loaded.indexes.clone());
                replication.data.indexes().set_loaded_graphs(std::mem::take(&mut loaded.graphs));
                self.keep_own_indexes(sync);
                replication.disk.scripts().libraries.replace(&exclusive.proof().into(), staged.libraries);
                self.take_over_history(&mut exclusive, sync, &loaded);
                log::notice("MASTER <-> REPLICA sync: Discarding old DB in background");
                lazyfree::drop_keyspace(staged.keyspace);
                replication.disk.aof().resume(exclusive.proof());
                Ok(leftover)
            }
            Err(error) => {
                log::notice("MASTER <-> REPLICA sync: Discarding temporary DB in background");
                Err(error)
            }
        };
        replication.data.loading().end(exclusive.proof());
        result
    }

    /// Keeps this node's search indexes if the master is Redis or Valkey, which send no definitions that Balas can
    /// read.
    ///
    /// Requires: exclusive access.
    fn keep_own_indexes(&self, sync: &AnnouncedFullSync) {
        if !sync.is_balas && !sync.own_indexes.is_empty() {
            self.replication.data.indexes().add_loaded(sync.own_indexes.clone());
            self.replication.replace_dump_soon();
        }
    }

    pub(crate) fn report_lost_indexes(&self, sync: &AnnouncedFullSync) {
        let set = self.replication.data.indexes().current();
        for (name, _) in sync.own_indexes.iter(RecordKind::Index).filter(|(name, _)| set.get(name).is_none())
        {
            let name = String::from_utf8_lossy(name);
            log::warning(&format!(
                "The full synchronization has removed the search index '{}'",
                log::user_data(&name)
            ));
        }
    }

    /// Takes over the open slots in the snapshot of a Redis or Valkey master. A Balas master sends them over the bus.
    fn adopt_open_slots(&self, sync: &AnnouncedFullSync, loaded: &RdbMetadata) {
        if !sync.is_balas
            && let Some(master) = &self.master.node_id
            && let Some(keeper) = self.replication.disk.snapshots().open_slot_keeper()
        {
            keeper.adopt(master, &loaded.open_slots);
        }
    }

    /// Continues the master's replication history at the offset of the snapshot.
    fn take_over_history(
        &self,
        exclusive: &mut ExclusiveGuard<'_>,
        sync: &AnnouncedFullSync,
        loaded: &RdbMetadata,
    ) {
        let replication = self.replication;
        let position = sync.position.clone().or_else(|| loaded.replication.point());
        let (replid, offset) = position.unwrap_or_else(|| (random::hex(40), 0));
        *replication.quiet.lock() = None;
        replication.disk.remove_dump_if_kept();
        replication.dialects.forget_history();
        let position = ReplicationPosition { replid, offset, stream_db: loaded.replication.stream_db };
        replication.data.restart_log(exclusive.proof(), &position);
        self.note_synced(exclusive.proof(), &position.replid, &sync.verdict, true);
        self.adopt_open_slots(sync, loaded);
        forget_offsets(exclusive, offset);
        if !replication.is_replica() {
            // This node was promoted while it loaded the snapshot.
            replication.log_new_id();
        }
        // Disconnect this node's replicas, which still have the old dataset.
        replication.close_feeds(exclusive.proof());
        let master = self.master.name();
        log::event!(
            Notice,
            "full_sync_succeeded",
            "MASTER <-> REPLICA sync: Finished with success",
            master,
            offset
        );
        supervised::notify(
            "STATUS=MASTER <-> REPLICA sync: Finished with success. Ready to accept connections in read-write mode.\n",
        );
    }
}

/// Loads a snapshot from the connection into a new keyspace. Also returns the bytes that were read after it.
fn read_staged(
    attempt: &MasterLinkAttempt<'_>,
    wire: &mut PeerConnection<'_>,
    payload_end: &PayloadFraming,
    after_head: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<(StagedDataset, RdbMetadata, Vec<u8>)> {
    let len = match payload_end {
        PayloadFraming::Length(len) => *len,
        // No read limit is needed: the master sends nothing after the marker until this node acknowledges the snapshot.
        PayloadFraming::Marker(_) => u64::MAX,
    };
    let failed = |error: &str| {
        sync_error(format!("Failed trying to load the MASTER synchronization DB from socket: {error}"))
    };
    let read = attempt
        .replication
        .disk
        .load_staged(PrefixHookReader::new(Read::take(&mut wire.input, len), after_head));
    let (staged, loaded, mut leftover) = read.map_err(|error| attempt.unloadable(&error, " from socket"))?;
    if let PayloadFraming::Marker(mark) = payload_end {
        let mut found = leftover.drain(..leftover.len().min(mark.len())).collect::<Vec<u8>>();
        let read = found.len();
        found.resize(mark.len(), 0);
        wire.input.read_exact(&mut found[read..])?;
        if found != *mark {
            return Err(failed("Replication stream EOF marker is broken"));
        }
    } else if !leftover.is_empty() {
        return Err(failed("it contains extra data after the dataset"));
    }
    Ok((staged, loaded, leftover))
}

/// Releases the client replies that are waiting on offsets in the old replication history. Called when a new history
/// begins at `offset`.
pub(crate) fn forget_offsets(exclusive: &mut ExclusiveGuard<'_>, offset: u64) {
    for (_, conn) in exclusive.threads.iter_mut().flat_map(|state| state.iter_mut()) {
        conn.forget_offsets(offset);
    }
}
