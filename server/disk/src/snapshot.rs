//! Snapshots of the dataset, for BGSAVE, full syncs and AOF rewrites. All of them use [`SnapshotService::take`]. The
//! `snapshot` thread runs them one at a time.
//!
//! A snapshot begins with *exclusive access*, during which no command runs. That moment determines its replication
//! offset. Commands then resume, while the `snapshot` thread visits each slot in turn, encodes its keys and puts them
//! into a queue. If a command is about to change a key that has not been visited, the command's thread encodes and
//! queues that key first. The `snapshot` thread also writes the queue to the file or to the replicas.
//!
//! ```text
//!  snapshot thread, visits all slots ──┐
//!                                      ├──▶ queue of encoded keys ──▶ snapshot thread ──▶ file or replicas
//!  IO thread, is about to change one ──┘
//! ```

mod collector;
mod dump;
mod format;
mod inserter;
mod load;
mod open_slots;
mod pace;
mod progress;
mod slots;
mod writer;

pub use format::{KeyEncodingOptions, SnapshotFormat, SnapshotPurpose, SnapshotRecipient};
pub use load::{DatasetLoader, RdbMetadata, StagedDataset, log_caveats};
pub use open_slots::OpenSlotKeeper;
pub(crate) use progress::SnapshotProgressTracker;
pub use slots::SlotSnapshotter;

use crate::Disk;
use crate::saves::SaveState;
use collector::KeyCollector;
use config::{Config, Settings};
use keyspace::compression::DictionaryContent;
use keyspace::{SlotSaver, SnapshotId};
use os::work_memory::{SNAPSHOT, UNMEASURED};
use os::{clock, log};
use pace::delay_keys;
use parking_lot::Mutex;
use persistence::index_catalog::{GRAPH_FIELD, IndexCatalog};
use persistence::rdb::{Dialect, SaveMetadata};
use scripting::{LibrarySet, ScriptingState};
use session::{ExclusiveGuard, IoThreadGate, Mailboxes, SharedHandles};
use stats::Stats;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak, mpsc};
use store::{BackgroundThrottle, Dataset};
use threads::SoleAccessProof;
use writer::SnapshotWriter;

/// A job for the `snapshot` thread, such as a BGSAVE, an AOF rewrite or a full sync.
type SnapshotJob = Box<dyn FnOnce(&Disk) + Send>;

/// Queues jobs for the `snapshot` thread and tracks their progress.
pub struct SnapshotService {
    data: Arc<Dataset>,
    config: Arc<Config>,
    stats: Arc<Stats>,
    gate: Arc<IoThreadGate>,
    mailboxes: Arc<Mailboxes>,
    scripts: Arc<ScriptingState>,
    saves: Arc<SaveState>,
    queue: Mutex<Option<mpsc::Sender<SnapshotJob>>>,
    /// Set when the running BGSAVE is no longer needed and must not replace the RDB file.
    save_cancelled: AtomicBool,
    /// Set by BGSAVE CANCEL. Unlike `save_cancelled`, this also applies to a BGSAVE that is still queued.
    save_withdrawn: AtomicBool,
    /// Set when the process is exiting, after which no RDB file may be created or renamed. Threads hold this lock while
    /// they create or rename an RDB file.
    ended: Mutex<bool>,
    /// The running background snapshots: at most one full snapshot, which has an ID, plus any for slot migrations.
    running: Mutex<Vec<(Option<SnapshotId>, Arc<KeyCollector>)>>,
    /// Whether the `snapshot` thread is running a job.
    busy: AtomicBool,
    is_writing_alone: AtomicBool,
    /// The number of snapshots since startup.
    taken: AtomicU64,
    open_slot_keeper: OnceLock<Weak<dyn OpenSlotKeeper>>,
    pub progress: Arc<SnapshotProgressTracker>,
}

impl SnapshotService {
    pub(crate) fn new(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        scripts: Arc<ScriptingState>,
        saves: Arc<SaveState>,
    ) -> SnapshotService {
        SnapshotService {
            data,
            config: shared.config.clone(),
            stats: shared.stats.clone(),
            gate: shared.gate.clone(),
            mailboxes: shared.mailboxes.clone(),
            scripts,
            saves,
            queue: Default::default(),
            save_cancelled: Default::default(),
            save_withdrawn: Default::default(),
            ended: Default::default(),
            running: Default::default(),
            busy: Default::default(),
            is_writing_alone: Default::default(),
            taken: Default::default(),
            open_slot_keeper: OnceLock::new(),
            progress: Default::default(),
        }
    }

    /// Whether the `snapshot` thread is running a job, so that a new job would have to wait.
    pub fn is_busy(&self) -> bool {
        self.busy.load(Ordering::Relaxed)
    }

    /// Whether a job is running, or a BGSAVE has been requested and may not have started yet.
    pub(crate) fn is_busy_or_saving(&self) -> bool {
        self.is_busy() || self.saves.saving.load(Ordering::Acquire)
    }

    /// Whether a background snapshot is running.
    pub fn is_running(&self) -> bool {
        !self.running.lock().is_empty()
    }

    /// Whether snapshots are running, and all of them have been aborted by [`SnapshotService::give_up`].
    pub fn is_given_up(&self) -> bool {
        let running = self.running.lock();
        !running.is_empty() && running.iter().all(|(_, collector)| collector.is_closed())
    }

    /// Remeasures the memory that only the running snapshots keep alive. Snapshots share large values with the
    /// keyspace, so this amount grows as commands change or delete those values. It does not count toward `maxmemory`.
    ///
    /// Returns the memory usage that does count toward `maxmemory`, corrected by the new measurement. Total usage is
    /// sampled before measuring. A later sample would include copies that commands made in the meantime, which the
    /// measurement may have missed.
    pub fn measure(&self) -> u64 {
        let guessed_bytes = UNMEASURED.bytes();
        let running = self.running.lock().clone();
        let counted_bytes = os::memory::used_bytes().saturating_sub(self.data.work_bytes());
        let added_bytes =
            running.iter().map(|(_, collector)| collector.measure(self.data.keyspace())).sum::<i64>();
        UNMEASURED.add(-(guessed_bytes as i64));
        counted_bytes.saturating_add_signed(-added_bytes)
    }

    /// Aborts one running snapshot and frees its queue, even if the `snapshot` thread is blocked on a disk or a
    /// replica.
    pub fn give_up(&self, limit_bytes: u64) {
        let running = self.running.lock().clone();
        let Some((id, collector)) = running.into_iter().find(|(_, collector)| !collector.is_closed()) else {
            return;
        };
        log::warning(&format!(
            "Giving up the snapshot: it holds {} bytes of changed and deleted keys, and there is room for \
             {limit_bytes} (snapshot_buffer_limit in INFO).",
            SNAPSHOT.bytes()
        ));
        // Close the collector first, so that the snapshot fails. `end_snapshot` alone would only stop the traversal,
        // and the snapshot could then succeed without the keys that were not yet visited.
        collector.close();
        if let Some(id) = id {
            self.data.keyspace().end_snapshot(id);
        }
    }

    fn note_ended(&self, collector: &Arc<KeyCollector>) {
        self.running.lock().retain(|(_, other)| !Arc::ptr_eq(other, collector));
    }

    /// Whether a foreground snapshot, such as SAVE, is blocking commands.
    pub fn is_writing_alone(&self) -> bool {
        self.is_writing_alone.load(Ordering::Relaxed)
    }

    /// Returns the number of snapshots since startup.
    pub fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }

    /// Adds a job to the queue of the `snapshot` thread.
    pub fn submit(&self, job: impl FnOnce(&Disk) + Send + 'static) {
        if let Some(queue) = &*self.queue.lock() {
            // Ignore the error: sending fails only if the process is exiting.
            let _ = queue.send(Box::new(job));
        }
    }
}

impl Disk {
    /// Starts the `snapshot` thread.
    pub fn start_snapshot_thread(self: &Arc<Self>) -> io::Result<()> {
        let (queue, jobs) = mpsc::channel();
        *self.snapshots.queue.lock() = Some(queue);
        let disk = self.clone();
        std::thread::Builder::new().name("snapshot".into()).spawn(move || {
            os::memory::use_own_counter();
            for job in jobs {
                disk.snapshots.busy.store(true, Ordering::Relaxed);
                job(&disk);
                disk.snapshots.busy.store(false, Ordering::Relaxed);
            }
        })?;
        Ok(())
    }
}

/// The state of the server at the beginning of a snapshot, apart from the keys.
struct SnapshotContext {
    settings: Arc<Settings>,
    dialect: Dialect,
    head: SaveMetadata,
    /// Empty unless the snapshot is for replicas.
    open_slots: String,
    libraries: Arc<LibrarySet>,
    indexes: IndexCatalog,
    restore_note: Option<Vec<u8>>,
    dictionary: Option<DictionaryContent>,
    collector: Arc<KeyCollector>,
    /// The expected number of keys, or `None` if another thread is loading the dataset.
    keys: Option<usize>,
}

/// How a snapshot traverses the keyspace.
enum TraversalMode<'w> {
    /// The snapshot has no keys.
    None,
    /// A background traversal. Commands keep running, and capture unvisited keys before changing them. The traversal
    /// stops when `is_wanted` returns false.
    BesideCommands { id: SnapshotId, is_wanted: &'w dyn Fn() -> bool },
    /// A foreground traversal while no commands run. It works even if a background snapshot is in progress.
    Alone,
}

impl SnapshotService {
    /// Takes a snapshot of the dataset and writes it:
    ///
    /// 1. Calls `begin` with exclusive access. The snapshot captures the dataset at this point.
    /// 2. Passes the result of `begin` to `create`, which returns the writer for the snapshot.
    /// 3. Writes the functions and all keys while commands continue. Stops with an error when `is_wanted` returns false.
    ///
    /// Returns the writer.
    pub fn take<W: Write, T>(
        &self,
        format: &SnapshotFormat,
        is_wanted: impl Fn() -> bool,
        create: impl FnOnce(T) -> io::Result<W>,
        begin: impl FnOnce(&mut ExclusiveGuard<'_>) -> io::Result<T>,
    ) -> io::Result<W> {
        let mut exclusive = self.gate.enter_exclusive();
        let paused_at = clock::monotonic();
        // Choose the encoding before calling `begin`: that locks slots, and `begin` may return guards for
        // locks that come later in the lock order.
        let encoding = self.begin_encoding(format);
        let begun = begin(&mut exclusive)?;
        let moment = self.moment(&exclusive.proof().into(), format, encoding, self.progress.clone());
        // From here on, commands capture unvisited keys for the snapshot before changing them.
        let id = self.data.keyspace().begin_snapshot(moment.collector.clone());
        let id = id.ok_or_else(|| io::Error::other("another snapshot is running"))?;
        self.running.lock().push((Some(id), moment.collector.clone()));
        self.data.limits().request_plan();
        self.taken.fetch_add(1, Ordering::Relaxed);
        self.stats.count_snapshot(paused_at.elapsed());
        drop(exclusive);
        let walk = match format.purpose {
            SnapshotPurpose::FunctionsForReplicas => TraversalMode::None,
            _ => TraversalMode::BesideCommands { id, is_wanted: &is_wanted },
        };
        let result = create(begun).and_then(|out| self.write(&moment, &walk, out));
        self.data.keyspace().end_snapshot(id);
        self.note_ended(&moment.collector);
        moment.collector.close();
        if result.is_err() || matches!(walk, TraversalMode::None) {
            self.data.keyspace().tidy_after_snapshot();
        }
        self.progress.end(format.purpose == SnapshotPurpose::AofBase);
        result
    }

    /// Like [`SnapshotService::take`], but runs in the foreground, while no command can change the dataset.
    fn take_alone(
        &self,
        sole: &SoleAccessProof<'_>,
        format: &SnapshotFormat,
        out: impl Write,
    ) -> io::Result<()> {
        self.is_writing_alone.store(true, Ordering::Relaxed);
        // Use a separate `SnapshotProgressTracker`, because INFO may be reporting on a background snapshot.
        let result = self.write(
            &self.moment(sole, format, self.begin_encoding(format), Arc::default()),
            &TraversalMode::Alone,
            out,
        );
        self.is_writing_alone.store(false, Ordering::Relaxed);
        result.map(drop)
    }

    /// Chooses the encoding of a snapshot that begins now, and records it for this node's own files.
    fn begin_encoding(&self, format: &SnapshotFormat) -> KeyEncodingOptions {
        let (dialect, settings) = (&self.saves.dialect, self.config.settings_shared());
        if matches!(format.purpose, SnapshotPurpose::Dump | SnapshotPurpose::AofBase) {
            dialect.note_file(&settings);
        }
        if format.purpose == SnapshotPurpose::AofBase {
            dialect.note_aof_base(&settings, self.data.keyspace(), &self.scripts.libraries.current());
        }
        self.encoding_for(format)
    }

    /// Captures the server state that a snapshot needs besides the keys, and creates its key collector.
    fn moment(
        &self,
        sole: &SoleAccessProof<'_>,
        format: &SnapshotFormat,
        encoding: KeyEncodingOptions,
        progress: Arc<SnapshotProgressTracker>,
    ) -> SnapshotContext {
        let settings = self.config.settings_shared();
        let keys = self.data.keyspace().len();
        progress.begin(keys as u64);
        let keeper = self.open_slot_keeper().filter(|_| format.purpose == SnapshotPurpose::Replicas);
        SnapshotContext {
            keys: (!self.data.loading().is_alone()).then_some(keys),
            collector: KeyCollector::new(format.encoder(encoding, &settings), progress),
            head: self.saved_by(sole, format),
            open_slots: keeper.map(|keeper| keeper.encode()).unwrap_or_default(),
            libraries: self.scripts.libraries.current(),
            indexes: self.data.indexes().current().catalog.clone(),
            restore_note: self.data.restore().note(),
            dictionary: self.data.keyspace().compression().dictionary(),
            settings,
            dialect: encoding.dialect,
        }
    }

    /// Writes a snapshot to `out`: the header, the search indexes, the functions and the keys.
    fn write<W: Write>(&self, moment: &SnapshotContext, walk: &TraversalMode<'_>, out: W) -> io::Result<W> {
        let SnapshotContext {
            settings,
            dialect,
            head,
            open_slots,
            libraries,
            indexes,
            restore_note,
            dictionary,
            collector,
            keys,
        } = moment;
        let mut writer = SnapshotWriter::new(collector.encoder, out, *dialect, settings.rdb_checksum)?;
        writer.head(head, settings.aof_timestamp_enabled)?;
        if !open_slots.is_empty()
            && let SnapshotWriter::Rdb(writer) = &mut writer
        {
            writer.aux(open_slots::FIELD, open_slots.as_bytes())?;
        }
        if !indexes.is_empty() {
            writer.indexes(&indexes.encode())?;
        }
        restore_note.iter().try_for_each(|note| writer.restore_note(note))?;
        if let Some(dictionary) = dictionary.as_ref().filter(|_| !matches!(walk, TraversalMode::None)) {
            writer.dictionary(dictionary)?;
        }
        libraries.iter().try_for_each(|library| writer.function(&library.body))?;
        let keyspace = self.data.keyspace();
        let mut current_db = None;
        let mut write_queue = |is_wanted: &dyn Fn() -> bool, pause: &mut dyn FnMut()| {
            let delay = |keys| delay_keys(&self.config, keys, || is_wanted() && !collector.is_closed());
            collector.drain(keyspace, &mut writer, &mut current_db, delay, pause)
        };
        match *walk {
            TraversalMode::None => return writer.finish(),
            TraversalMode::BesideCommands { id, is_wanted } => {
                let mut throttle = BackgroundThrottle::new(self.gate.threads());
                let mut result = Ok(());
                // Capture the keys that commands have not already captured, writing out the queue after each step.
                keyspace.walk_snapshot(id, || {
                    result = write_queue(is_wanted, &mut || _ = throttle.pause_if_due());
                    if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
                result?;
                // Write the queue once more, because commands may have queued keys since the last slot was visited.
                write_queue(is_wanted, &mut || _ = throttle.pause_if_due())?;
            }
            TraversalMode::Alone => {
                for db in keyspace.dbs().iter() {
                    for slot in keyspace.used_slots(&[db.index()]) {
                        let mut cursor = Some(0);
                        while let Some(from) = cursor {
                            cursor = db
                                .lock(slot)
                                .scan_some(from, |entries| collector.save(db.index(), slot, None, entries));
                            write_queue(&|| true, &mut || ())?;
                        }
                    }
                }
            }
        }
        let saved = collector.keys();
        debug_assert!(
            keys.is_none_or(|keys| keys == saved),
            "the snapshot has {saved} keys instead of {keys:?}"
        );
        if let SnapshotWriter::Rdb(writer) = &mut writer {
            self.data.indexes().save_graphs(|part| writer.aux(GRAPH_FIELD, part))?;
        }
        writer.finish()
    }

    /// Writes the dataset as the base of a new AOF.
    pub fn write_aof_base(&self, sole: &SoleAccessProof<'_>, file: impl Write) -> io::Result<()> {
        let format = SnapshotFormat::aof_base(&self.config.settings_shared());
        let mut file = io::BufWriter::with_capacity(256 * 1024, file);
        self.take_alone(sole, &format, &mut file)?;
        file.flush()
    }
}
