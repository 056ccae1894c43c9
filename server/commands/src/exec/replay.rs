//! Loads the dataset from an RDB file, or from the AOF by replaying its commands.
//!
//! A *seal* is an annotation in the AOF that records the replication offset and a checksum.

use super::json_replay::JsonReplay;
use crate::exec::{
    BatchContext, ClientReplyBuffer, ExecutionOutcome, Executor, Invocation, ThreadCapabilities,
};
use command_table::{Command, Flags, table};
use config::Settings;
use disk::{
    BACKUP_MARK, DataFile, DatasetLoader, Discarded, FileRetention, LoadError, ParsedSeal, Preserved,
    StartPlan, SyncMark, aof_names,
};
use keyspace::Db;
use node::Server;
use os::{clock, log};
use persistence::aof::{
    AofError, AofFileNames, AofReader, AofRecord, AofWriter, LoadPlan, PlannedFile, plan,
};
use persistence::rdb::{Reader, UnsupportedData, has_magic};
use persistence::storage::{DiskStorage, Storage};
use protocol::request::{ParseOutcome, RequestLimits, RequestParser};
use protocol::{ArgVec, Argv, ErrorKind, Slot};
use recovery::{Provenance, StartupFiles};
use session::{CommandFailure, ExclusiveAccess, Session};
use stats::ThreadStats;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use store::{ReplicationPosition, SlotImports};
use threads::{ExclusiveProof, SoleAccessProof};

/// Decides whether the dataset that was loaded from this file may be used.
type Accept<'a> = dyn Fn(DataFile) -> Result<(), LoadError> + 'a;

/// An AOF that has been loaded.
struct LoadedAof {
    found: LoadPlan,
    /// The last seal.
    seal: Option<ParsedSeal>,
    is_in_last_file: bool,
}

/// Loads the dataset from a directory. `check-config` passes a `Storage` implementation that leaves the files
/// unchanged.
pub struct DataDirLoader<'a, S> {
    server: &'a Arc<Server>,
    sole: &'a SoleAccessProof<'a>,
    settings: Arc<Settings>,
    storage: S,
    dump: PathBuf,
    /// The AOF or the journal to load.
    names: AofFileNames,
    json: RefCell<JsonReplay>,
}

impl<'a, S: Storage> DataDirLoader<'a, S> {
    /// Creates a loader for the files in `dir`, which must be the root of `storage`. `""` is the working directory.
    pub fn new(
        server: &'a Arc<Server>,
        sole: &'a SoleAccessProof<'a>,
        storage: S,
        dir: &str,
        source: Option<&AofFileNames>,
    ) -> DataDirLoader<'a, S> {
        let settings = server.settings();
        DataDirLoader {
            server,
            sole,
            storage,
            dump: Path::new(dir).join(&settings.dbfilename),
            names: source.cloned().unwrap_or_else(|| aof_names(&settings)),
            settings,
            json: RefCell::default(),
        }
    }

    /// Loads the RDB file, and starts a new AOF from it if the AOF is on. Calls `accept` between these steps, after which
    /// the files must be in the working directory, without an AOF.
    pub fn start_from_dump(&self, start: &StartPlan, accept: &Accept<'_>) -> Result<StartupFiles, LoadError> {
        let files = self.load_dump(start.provenance)?;
        accept(DataFile::Dump)?;
        if self.server.settings().aof_enabled
            && !self.server.config.is_check
            && files != StartupFiles::Missing
        {
            log::notice(&format!("A new append only file is created from {}.", self.settings.dbfilename));
        }
        self.create_aof().map(|()| files)
    }

    /// Starts a new AOF or journal from the loaded dataset, if one is on.
    pub fn create_aof(&self) -> Result<(), LoadError> {
        let settings = self.server.settings();
        if settings.appendonly && !self.server.config.is_check {
            self.begin_if_possible(plan(&DiskStorage::new("."), &aof_names(&settings))?, None)?;
        }
        Ok(())
    }

    /// Loads the AOF or the journal, and continues it if it is the one that is on. If there is none, [starts from the RDB
    /// file](DataDirLoader::start_from_dump). Calls `accept` between loading and opening, after which the files must be in
    /// the working directory.
    ///
    /// The returned replication position comes from the AOF's last seal. If a power failure truncated the AOF, up to
    /// one batch of writes may follow that seal, so the loaded data can be slightly ahead of the position.
    pub fn start_from_aof(&self, start: &StartPlan, accept: &Accept<'_>) -> Result<StartupFiles, LoadError> {
        let LoadedAof { found, seal, is_in_last_file } = match self.load_aof() {
            Ok(Some(loaded)) => loaded,
            Ok(None) => return self.start_from_dump(start, accept),
            Err(error) if start.may_fall_back && !(self.server.config.is_check && error.is_check_only()) => {
                let (dir, dump) = (&self.names.dir, &self.settings.dbfilename);
                log::warning(&format!(
                    "WARNING: {dir} cannot be loaded, so the older {dump} is loaded instead. {error}"
                ));
                self.discard_loaded();
                return self.start_from_dump(start, accept);
            }
            Err(error) => return Err(error),
        };
        if self.server.replication.is_first_import() && !start.supersedes_dump() {
            log::warning(&format!(
                "The AOF has never contained a key, but {} has data: it replaces the AOF.",
                self.settings.dbfilename
            ));
            return self.start_from_dump(start, accept);
        }
        accept(start.loads)?;
        let (end, is_cut) = if self.names == aof_names(&self.server.settings()) {
            self.begin_if_possible(found, seal.as_ref().filter(|_| is_in_last_file))?
        } else {
            self.create_aof().map(|()| (AofEnding::Open, false))?
        };
        let seal = seal.filter(|_| end != AofEnding::Edited);
        let quiet = seal.as_ref().filter(|_| end == AofEnding::Sealed).map(ParsedSeal::quiet);
        Ok(StartupFiles::Aof {
            point: seal.map(|seal| seal.position.point()),
            quiet,
            is_damaged: is_cut || end == AofEnding::Edited,
        })
    }

    /// Returns `None` if there is no AOF.
    fn load_aof(&self) -> Result<Option<LoadedAof>, LoadError> {
        let found = plan(&self.storage, &self.names)?;
        self.json.replace(JsonReplay::new(self.server, &self.storage, &self.names, &found.files));
        for name in &found.leftovers {
            log::notice(&format!("Removing {name}, left over from an incomplete AOF rewrite"));
            let removed = self.storage.remove(&self.names.path(name));
            removed.unwrap_or_else(|error| log::warning(&format!("Can't remove {name}: {error}")));
        }
        if found.files.is_empty() {
            return Ok(None);
        }
        let started = clock::monotonic();
        let (seal, is_in_last_file) = loop {
            match self.load_files(&found.files) {
                Err(_) if self.json.borrow_mut().next_attempt() => self.discard_loaded(),
                result => break result?,
            }
        };
        self.json.borrow().warning().inspect(|warning| log::warning(warning));
        // Redis and Valkey have different RDB formats (dialects), and the server infers which one to use from its
        // existing files. An AOF base in command format gives no hint, so inspect the RDB file too.
        self.server.disk.note_dialect_of(&self.dump);
        log::notice(&format!("DB loaded from append only file: {}", seconds_since(started)));
        Ok(Some(LoadedAof { found, seal, is_in_last_file }))
    }

    /// Loads the files of an AOF. Returns the last seal, and whether it is in the last INCR file.
    fn load_files(&self, files: &[PlannedFile]) -> Result<(Option<ParsedSeal>, bool), LoadError> {
        let mut seal = None;
        let mut is_in_last_file = false;
        for file in files {
            let own = self.load_file(file, None)?;
            is_in_last_file = own.is_some() && !file.is_base;
            seal = own.or(seal);
        }
        Ok((seal, is_in_last_file))
    }

    fn discard_loaded(&self) {
        self.server.data.empty(self.sole);
        self.server.data.imports().replace(SlotImports::default());
        self.server.scripts.libraries.replace(self.sole, Default::default());
    }

    /// Records in the AOF whether its JSON writes were replayed with Redis or Valkey semantics. If that choice may be
    /// wrong, backs up the original files first.
    fn record_json_rules(
        &self,
        proof: ExclusiveProof<'_>,
        writer: &mut AofWriter<DiskStorage>,
    ) -> io::Result<()> {
        let json = self.json.borrow();
        let Some(note) = json.note() else { return Ok(()) };
        let explain = |error| {
            io::Error::other(format!(
                "can't preserve its files: {error}. To start without that, set json-log-rules"
            ))
        };
        let original =
            json.warning().map_or(Discarded::Expendable, |_| Discarded::Files(proof, FileRetention::Unique));
        let preserved = self.server.disk.preserve(original).map_err(explain)?;
        if let Some(path) = preserved.dir() {
            log::warning(&format!(
                "The original files are kept in {}. To load them again, create the file {BACKUP_MARK} there, and restart \
                 with json-log-rules set.",
                path.display()
            ));
        }
        append_note(writer, &note, &preserved)
    }

    /// Calls [`DataDirLoader::begin`] if the AOF or the journal is on. A journal that cannot be written is suspended.
    fn begin_if_possible(
        &self,
        found: LoadPlan,
        seal: Option<&ParsedSeal>,
    ) -> Result<(AofEnding, bool), LoadError> {
        let server = self.server;
        if server.settings().appendonly && !server.config.is_check {
            match self.begin(found, seal) {
                Ok(ending) => {
                    server.disk.note_open_aof();
                    return Ok(ending);
                }
                Err(error) if server.settings().has_journal() => {
                    server.disk.aof().suspend_journal(server.gate.enter_exclusive().proof(), &error)
                }
                Err(error) => return Err(LoadError::AofStart(error)),
            }
        }
        Ok((AofEnding::Open, false))
    }

    /// Opens the loaded AOF for writing. Resumes the replication history if the last file's final seal (its offset and
    /// checksum annotation) is valid. Returns how the AOF ends, and whether it was truncated.
    fn begin(&self, found: LoadPlan, seal: Option<&ParsedSeal>) -> io::Result<(AofEnding, bool)> {
        let size: u64 = found.files.iter().map(|file| file.size_bytes).sum();
        let had_base = !found.manifest.is_empty();
        let had_increment = !found.manifest.incrs.is_empty();
        let write_base = |file: &mut <DiskStorage as Storage>::File| {
            self.server.disk.snapshots().write_aof_base(self.sole, file)
        };
        let names = aof_names(&self.server.settings());
        let mut writer = AofWriter::open(DiskStorage::new("."), names, found.manifest, None, write_base)?;
        let exclusive = self.server.gate.enter_exclusive();
        let end = match seal {
            Some(seal) if seal.is_valid(&writer) => {
                self.server.replication.resume_history(exclusive.proof(), &seal.position, seal.is_shared);
                AofEnding::Sealed
            }
            Some(seal) if seal.detects_edit(&writer) => AofEnding::Edited,
            _ => AofEnding::Open,
        };
        let is_cut = SyncMark::detects_truncation(&self.settings, &writer);
        if had_base {
            self.record_json_rules(exclusive.proof(), &mut writer)?;
        }
        let manifest = writer.manifest();
        if let Some(base) = manifest.base.as_ref().filter(|_| !had_base) {
            log::notice(&format!("Creating AOF base file {} on server start", base.name));
        }
        if let Some(increment) = manifest.incrs.last() {
            let doing = if had_increment { "Opening" } else { "Creating" };
            log::notice(&format!("{doing} AOF incr file {} on server start", increment.name));
        }
        self.server.disk.aof().base_bytes.store(size, Ordering::Relaxed);
        self.server.disk.aof().current_bytes.store(size, Ordering::Relaxed);
        self.server.disk.aof().start(exclusive.proof(), writer).map(|()| (end, is_cut))
    }

    /// Loads one file. Returns its last seal.
    fn load_file(
        &self,
        file: &PlannedFile,
        exclusive: Option<&mut dyn ExclusiveAccess>,
    ) -> Result<Option<ParsedSeal>, LoadError> {
        let started = clock::monotonic();
        let seal = self.read_file(file, exclusive)?;
        let kind = if file.is_base { "base" } else { "incr" };
        log::notice(&format!("DB loaded from {kind} file {}: {}", file.name, seconds_since(started)));
        Ok(seal)
    }

    fn read_file(
        &self,
        file: &PlannedFile,
        exclusive: Option<&mut dyn ExclusiveAccess>,
    ) -> Result<Option<ParsedSeal>, LoadError> {
        let path = self.names.path(&file.name);
        let failed = |doing| {
            let path = path.clone();
            move |source| LoadError::File { doing, path, source }
        };
        let source = self.storage.read(&path).map_err(failed("open"))?;
        let mut source = self.server.disk.saves().loading().watch_reads(source);
        let mut head = [0; 9];
        let len = read_head(&mut source, &mut head).map_err(failed("read"))?;
        let whole = io::Read::chain(io::Cursor::new(head[..len].to_vec()), source);
        if !has_magic(&head[..len]) {
            return self.replay(&path, file, (whole, 0), exclusive);
        }
        log::notice("Reading RDB base file on AOF loading...");
        let mut reader = Reader::new(whole, self.server.disk.read_options());
        // Keep keys that appear expired: later commands in the AOF may change their expiry.
        let loader = DatasetLoader::new(&self.server.disk, self.sole).keeping_expired();
        let loaded = loader
            .load(&mut reader)
            .map_err(|source| LoadError::Preamble { file: file.name.clone(), source })?;
        let offset = reader.offset();
        let (buffered, rest) = reader.into_parts();
        let rest = io::Cursor::new(buffered).chain(rest);
        let seal = self.replay(&path, file, (rest, offset), exclusive)?;
        let saved_at = loaded.replication.point();
        Ok(seal.or(saved_at.map(|(replid, offset)| {
            ParsedSeal::of_base(ReplicationPosition { replid, offset, stream_db: 0 })
        })))
    }

    /// Replays the commands from `input`, which is a reader and its starting offset in the file. `exclusive` must be
    /// `Some` if the caller has exclusive access.
    fn replay(
        &self,
        path: &str,
        file: &PlannedFile,
        input: (impl Read, u64),
        exclusive: Option<&mut dyn ExclusiveAccess>,
    ) -> Result<Option<ParsedSeal>, LoadError> {
        // Replayed commands are not client traffic. As in Redis, only their changes and key lookups are counted.
        let replayed = Arc::new(ThreadStats::unlisted());
        let executor = Executor::with_stats(replayed.clone(), self.server.clone(), 0);
        let result = self.replay_with(executor, path, file, input, exclusive);
        let stats = self.server.stats.thread();
        stats.changes.add(replayed.changes.get());
        stats.hits.add(replayed.hits.get());
        stats.misses.add(replayed.misses.get());
        result
    }

    fn replay_with(
        &self,
        mut executor: Executor,
        path: &str,
        file: &PlannedFile,
        (source, offset): (impl Read, u64),
        mut exclusive: Option<&mut dyn ExclusiveAccess>,
    ) -> Result<Option<ParsedSeal>, LoadError> {
        let mut session = Session::for_aof(clock::now_ms());
        // Assume that the server that wrote the base has also written the commands.
        session.log_writer = match self.server.disk.saves().dialect().last_producer() {
            _ if self.json.borrow().is_base_of_balas() => session::LogWriter::Balas,
            persistence::Dialect::Redis812 => session::LogWriter::Redis812,
            _ => session::LogWriter::Other,
        };
        let mut reader = AofReader::new(source, offset);
        let mut replies = ClientReplyBuffer::default();
        let mut batch = BatchContext::begin(self.server);
        let mut seal = None;
        let mut prefetcher = Prefetcher::default();
        let mut dictionaries = persistence::aof::dictionary::DictionaryReader::default();
        loop {
            let start = reader.offset();
            if let Some(db) = self.server.data.keyspace().db(session.db()) {
                prefetcher.advance(db, start, reader.ahead());
            }
            let argv = match reader.next() {
                Ok(None) => return Ok(seal),
                Ok(Some(AofRecord::Annotation(line))) => {
                    self.json.borrow_mut().pass_annotation(path, start, line);
                    ParsedSeal::read(&mut seal, line, start, session.db());
                    if let Some(dictionary) = dictionaries.read(line) {
                        self.server.data.replay_dictionary(dictionary);
                    }
                    continue;
                }
                Ok(Some(AofRecord::Command(command))) => command.iter().collect::<ArgVec>(),
                Ok(Some(_)) => continue,
                Err(AofError::Truncated { .. }) if file.is_last && self.storage.is_being_written(path) => {
                    return Ok(seal);
                }
                Err(AofError::Truncated { valid_up_to })
                    if file.is_last && self.settings.aof_load_truncated =>
                {
                    log::warning(&format!(
                        "!!! Warning: short read while loading the AOF file {}!!!",
                        file.name
                    ));
                    log::warning(&format!(
                        "AOF {} loaded anyway because aof-load-truncated is enabled; truncating it from offset {valid_up_to}",
                        file.name
                    ));
                    return self.storage.truncate(path, valid_up_to).map(|()| seal).map_err(|source| {
                        LoadError::File { doing: "truncate", path: path.to_owned(), source }
                    });
                }
                Err(AofError::Truncated { valid_up_to }) => {
                    return Err(LoadError::Truncated { file: file.name.clone(), valid_up_to });
                }
                Err(source @ AofError::Format { .. }) if file.is_last => {
                    if !self.server.config.is_check {
                        SyncMark::note_damage(&self.settings);
                    }
                    let is_cut = self.cuts_corrupt_tail(path, reader.valid_up_to())?;
                    return if is_cut {
                        Ok(seal)
                    } else {
                        Err(LoadError::AofFormat { file: file.name.clone(), source })
                    };
                }
                Err(source) => return Err(LoadError::AofFormat { file: file.name.clone(), source }),
            };
            let argv = argv.as_argv();
            let command = table().find(argv.name()).or_else(|| table().find_logged(argv));
            if command.is_none() && !super::foreign_indexes::is_index_command(argv.name()) {
                let name = String::from_utf8_lossy(argv.name()).into_owned();
                return Err(match argv.iter().nth(1).zip(UnsupportedData::of_command(argv.name())) {
                    Some((key, what)) => {
                        LoadError::Unsupported { file: file.name.clone(), key: key.to_vec(), what }
                    }
                    None => LoadError::UnknownCommand { file: file.name.clone(), name },
                });
            }
            if self.server.config.is_check && table().resolve(argv).is_some_and(has_external_effects) {
                let name = String::from_utf8_lossy(argv.name()).into_owned();
                return Err(LoadError::NotRehearsed { file: file.name.clone(), name });
            }
            if !command.is_some_and(|command| command.has(Flags::LOGGED_WITHOUT_DATA))
                && let Some(seal) = &mut seal
            {
                seal.note_write();
            }
            self.server.data.defrag().wait_while_urgent();
            if self
                .server
                .data
                .compress_while_loading(self.server.data.keyspace(), store::LoadedItem::Command)
            {
                self.server.data.review_loaded(self.server.data.keyspace());
            }
            self.json.borrow_mut().prepare(&mut session, command, argv, &self.storage, (path, start))?;
            replies.bytes.clear();
            // `Option::map` would not compile: the reborrow must shorten the trait object's lifetime.
            let is_exclusive: Option<&mut dyn ExclusiveAccess> = match &mut exclusive {
                Some(exclusive) => Some(&mut **exclusive),
                None => None,
            };
            let invocation = Invocation::from(argv);
            let access = ThreadCapabilities { exclusive: is_exclusive, busy_server: None };
            let outcome = executor.execute(&mut batch, &mut session, &invocation, access, &mut replies);
            if matches!(outcome, ExecutionOutcome::NeedsExclusive) {
                let mut exclusive = self.server.gate.enter_exclusive();
                let access = ThreadCapabilities { exclusive: Some(&mut exclusive), busy_server: None };
                executor.execute(&mut batch, &mut session, &invocation, access, &mut replies);
            }
            let failures = session.take_failures(0);
            self.json.borrow_mut().check(&mut session, &failures, argv, (file, start))?;
            failures.iter().try_for_each(|failure| check_failure(failure, argv, file, start))?;
        }
    }

    /// Removes the damaged end of a file, if `aof-load-corrupt-tail-max-size` allows it. Returns whether it did.
    fn cuts_corrupt_tail(&self, path: &str, valid_up_to: u64) -> Result<bool, LoadError> {
        let failed = |source| LoadError::File { doing: "truncate", path: path.to_owned(), source };
        let tail_bytes = self.storage.size(path).map_err(failed)?.unwrap_or(0).saturating_sub(valid_up_to);
        if !(1..=self.settings.aof_corrupt_tail_max_bytes).contains(&tail_bytes) {
            return Ok(false);
        }
        log::warning(&format!(
            "AOF {path} loaded anyway because aof-load-corrupt-tail-max-size is enabled; removing {tail_bytes} bytes from \
         offset {valid_up_to}"
        ));
        self.storage.truncate(path, valid_up_to).map_err(failed)?;
        Ok(true)
    }

    /// Continues the replication history in which the RDB file was saved, so that partial resyncs are possible.
    fn resume_history(&self, loaded: &disk::RdbMetadata) -> Option<ReplicationPosition> {
        let (replid, offset) = loaded.replication.point().filter(|(id, _)| id.len() == 40)?;
        let position = ReplicationPosition { replid, offset, stream_db: loaded.replication.stream_db };
        self.server.replication.resume_history(self.server.gate.enter_exclusive().proof(), &position, true);
        // Loading skipped the expired keys, but replicas that resume from this offset still have them, so propagate a
        // DEL for each.
        self.server.data.log_own(self.sole, loaded.expired.iter().map(|(db, key)| (*db, [&b"DEL"[..], key])));
        Some(position)
    }

    /// Loads the RDB file, if it exists.
    fn load_dump(&self, provenance: Provenance) -> Result<StartupFiles, LoadError> {
        let path = &self.dump;
        if !has_dump(path)? {
            return Ok(StartupFiles::Missing);
        }
        let started = os::clock::monotonic();
        let loaded = self.server.disk.load_file(self.sole, path).map_err(|error| {
            log::warning(&format!("Internal error in RDB reading: {error}"));
            log::warning("Terminating server after rdb file reading failure.");
            LoadError::Dataset { path: path.display().to_string(), source: Box::new(error) }
        })?;
        let position = self.resume_history(&loaded);
        log::notice(&format!("DB loaded from disk: {:.3} seconds", started.elapsed().as_secs_f64()));
        Ok(StartupFiles::Dump { point: position.map(|position| position.point()), provenance })
    }
}

/// Makes a choice of JSON semantics permanent. Starts a new INCR file, because the preserved files are hard links.
fn append_note(writer: &mut AofWriter<DiskStorage>, note: &str, _: &Preserved) -> io::Result<()> {
    writer.rotate(None)?;
    writer.write(note.as_bytes())?;
    writer.sync()
}

/// Whether a command can change files or contact other processes, and so must not be replayed by `check-config`.
/// Servers never write such commands to the AOF, but an edited file could contain them.
fn has_external_effects(command: &Command) -> bool {
    let is_admin =
        command.has(Flags::ADMIN) && !command.spec.flags.intersects(Flags::CHANGES_NOTHING | Flags::WRITE);
    is_admin && command.full_name != "cluster|syncslots" || command.full_name == "migrate"
}

/// Handles a command that failed during replay. If the cause is the dataset's state, logs a warning and continues, as
/// Redis does. Any other failure is an error.
///
/// State errors can occur even in an undamaged AOF: the file lacks writes that a script excluded with `redis.set_repl`,
/// and a writable replica's own writes can conflict with its master's.
fn check_failure(
    failure: &CommandFailure,
    argv: Argv<'_>,
    file: &PlannedFile,
    offset: u64,
) -> Result<(), LoadError> {
    let command = failure.command_name(argv);
    let error = log::error_reply(failure.error.as_bytes()).to_string();
    let kind = failure.error.kind();
    if kind != ErrorKind::State {
        return Err(LoadError::NotApplied { file: file.name.clone(), offset, command, error, kind });
    }
    log::warning(&format!(
        "== CRITICAL == This server is sending an error to its AOF-loading-client: '{}' after processing the command '{command}'",
        error.trim_start_matches("ERR "),
    ));
    Ok(())
}

/// Loads the current AOF into the dataset, for DEBUG LOADAOF.
pub(crate) fn read_again(server: &Arc<Server>, exclusive: &mut dyn ExclusiveAccess) -> Result<(), LoadError> {
    let proof = ExclusiveProof::of(&exclusive);
    server.disk.aof().finish(proof)?;
    let sole = proof.into();
    let loader = DataDirLoader::new(server, &sole, DiskStorage::new("."), "", None);
    let found = plan(&loader.storage, &loader.names)?;
    if found.files.is_empty() {
        return Err(LoadError::NoAof);
    }
    loader.json.replace(JsonReplay::new(server, &loader.storage, &loader.names, &found.files));
    found.files.iter().try_for_each(|file| loader.load_file(file, Some(&mut *exclusive)).map(|_| ()))
}

/// Prefetches the likely keys of upcoming commands, as an IO thread does for a pipeline.
#[derive(Default)]
struct Prefetcher {
    /// The offset of the first command that has not been prefetched.
    end: u64,
    progress: RequestParser,
    keys: Vec<(Slot, u64)>,
}

impl Prefetcher {
    /// Prefetches keys for the commands in `ahead`, which starts at file offset `offset`.
    fn advance(&mut self, db: &Db, offset: u64, ahead: &[u8]) {
        const COMMANDS: usize = 16;
        const LIMITS: RequestLimits = RequestLimits { bulk_max: 4096, unauthenticated: false };
        if offset < self.end {
            return;
        }
        let mut rest = ahead;
        self.keys.clear();
        for _ in 0..COMMANDS {
            self.progress.reset();
            let Ok(ParseOutcome::Command { consumed }) = self.progress.advance(rest, &LIMITS) else { break };
            let key = Argv::new(rest, &self.progress.ranges).iter().nth(1);
            self.keys.extend(key.map(|key| (Slot::of(key), keyspace::hash::hash(key))));
            rest = &rest[consumed..];
        }
        db.prefetch_keys(&self.keys);
        self.end = offset + (ahead.len() - rest.len()) as u64;
    }
}

fn seconds_since(started: Instant) -> String {
    format!("{:.3} seconds", started.elapsed().as_secs_f64())
}

/// How an AOF ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AofEnding {
    Sealed,
    /// The AOF ends with a seal, but the bytes before it have been modified.
    Edited,
    Open,
}

fn read_head(source: &mut impl Read, head: &mut [u8]) -> io::Result<usize> {
    let mut len = 0;
    while len < head.len() {
        match source.read(&mut head[len..])? {
            0 => break,
            n => len += n,
        }
    }
    Ok(len)
}

/// Returns whether the RDB file exists. An unreadable file is an error: if it were treated as missing, the server would
/// start with an empty dataset and overwrite the file on its next save.
pub(crate) fn has_dump(path: &Path) -> Result<bool, LoadError> {
    match File::open(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(LoadError::Dump { path: path.display().to_string(), source }),
    }
}
