//! Determines [which server wrote](persistence::json_writers) each JSON command to the AOF. The same command can have
//! different results on Redis and Valkey, so it must be replayed with the semantics of the server that first ran it.
//!
//! That server is called the *writer*. An annotation in the AOF can identify the writer of the commands before it. The
//! *tail* is the final part of the AOF, which no such annotation covers. If the tail's writer is uncertain, the loader
//! makes up to three [attempts](ReplayMode), each under a different assumption.

use command_table::Command;
use config::Identity;
use disk::LoadError;
use node::Server;
use os::log;
use persistence::aof::AofFileNames;
use persistence::aof::PlannedFile;
use persistence::json_writers::{
    AofBoundaries, AofPosition, BaseOrigin, OriginHints, ReplayMode, name_of, note,
};
use persistence::rdb::{Dialect, Reader, has_magic};
use persistence::storage::Storage;
use protocol::json_rules::{self, JsonSemantics, JsonWriteOrigin, SemanticsMark};
use protocol::{Argv, ErrorKind};
use session::{CommandFailure, Session};
use std::io::{self, Read};

#[derive(Default)]
pub(super) struct JsonReplay {
    /// The paths of all AOF files, in load order.
    paths: Vec<String>,
    base: BaseOrigin,
    /// The first file is an AOF base in command format rather than RDB format.
    has_command_base: bool,
    /// The `json-log-rules` setting, if any.
    given: Option<JsonSemantics>,
    boundaries: AofBoundaries,
    /// Whether `boundaries` is complete, rather than limited to the part replayed so far. The rest of the AOF is
    /// scanned at the first JSON write.
    has_searched: bool,
    /// The current attempt, followed by the remaining ones. Empty until the tail has a JSON write that is not marked
    /// with its semantics.
    attempts: Vec<ReplayMode>,
    progress: ReplayAttemptState,
}

/// What the current attempt has found.
#[derive(Default)]
struct ReplayAttemptState {
    is_in_tail: bool,
    /// A command has proved that this attempt assumes the wrong writer.
    is_ruled_out: bool,
    /// The file and offset of the first command whose result depends on the assumed writer.
    first_ambiguous: Option<(String, u64)>,
}

impl JsonReplay {
    /// Reads the base file's metadata to infer which server created the AOF. If a later load could mistake this
    /// server's JSON writes for that server's, also arranges for new writes to be tagged with their semantics.
    pub(super) fn new(
        server: &Server,
        storage: &impl Storage,
        names: &AofFileNames,
        files: &[PlannedFile],
    ) -> JsonReplay {
        let settings = server.settings();
        let paths: Vec<_> = files.iter().map(|file| names.path(&file.name)).collect();
        let has_valkey_identity = settings.identity == Identity::Valkey;
        let hints = OriginHints {
            is_first_base: files.first().is_some_and(|file| file.name.ends_with(".1.base.rdb")),
            configured_dialect: settings.rdb_dialect.or(has_valkey_identity.then_some(Dialect::Valkey8)),
            is_configured_as_valkey: has_valkey_identity || server.config.values().loads_valkey_json,
        };
        // Ignore read errors here: the loader reports them later.
        let base = paths.first().and_then(|path| {
            let mut file = storage.read(path).ok()?;
            let mut head = [0; 9];
            file.read_exact(&mut head).ok().filter(|()| has_magic(&head))?;
            let mut reader = Reader::new(io::Cursor::new(head).chain(file), server.disk.read_options());
            Some(BaseOrigin::of_rdb(&mut reader, hints))
        });
        let base = base.unwrap_or_default();
        if base.needs_marks && !files.is_empty() {
            server.disk.saves().dialect().require_json_marks();
        }
        let has_command_base = files.first().is_some_and(|file| file.name.ends_with(".base.aof"));
        JsonReplay { paths, base, has_command_base, given: settings.json_log_rules, ..JsonReplay::default() }
    }

    pub(super) fn is_base_of_balas(&self) -> bool {
        self.base.writer == JsonWriteOrigin::Balas
    }

    fn place(&self, path: &str, offset: u64) -> AofPosition {
        (self.paths.iter().position(|own| own == path).unwrap_or(0), offset)
    }

    pub(super) fn pass_annotation(&mut self, path: &str, offset: u64, line: &[u8]) {
        if !self.has_searched {
            self.boundaries.add(self.place(path, offset), line);
        }
    }

    /// Records in the session which server logged the next command.
    #[inline]
    pub(super) fn prepare(
        &mut self,
        session: &mut Session,
        command: Option<&Command>,
        argv: Argv<'_>,
        storage: &impl Storage,
        (path, offset): (&str, u64),
    ) -> io::Result<()> {
        // Identify JSON writes by `command` rather than the logged name, which `rename-command` may have changed.
        if !command.is_some_and(is_json_write) || SemanticsMark::of(argv.name()).is_some() {
            return Ok(());
        }
        let place = self.place(path, offset);
        if !self.has_searched {
            self.search(storage, place)?;
            if self.has_command_base && place.0 == 0 && argv.len() > 2 {
                self.base = BaseOrigin::of_commands(argv.get(2));
            }
        }
        let writer = match self.boundaries.rules_at(place) {
            Some(rules) => JsonWriteOrigin::with(rules),
            None => self.enter_tail().writer(),
        };
        session.set_json_writer(writer);
        Ok(())
    }

    fn enter_tail(&mut self) -> ReplayMode {
        if self.attempts.is_empty() {
            self.attempts = match self.given {
                Some(rules) => vec![ReplayMode::Certain(JsonWriteOrigin::with(rules))],
                None => self.boundaries.attempts(self.base),
            };
        }
        self.progress.is_in_tail = true;
        self.attempts[0]
    }

    #[cold]
    fn search(&mut self, storage: &impl Storage, from: AofPosition) -> io::Result<()> {
        self.has_searched = true;
        for (number, path) in self.paths.iter().enumerate().skip(from.0) {
            let mut file = storage.read(path)?;
            let start = if number == from.0 { from.1 } else { 0 };
            io::copy(&mut file.by_ref().take(start), &mut io::sink())?;
            self.boundaries.search(file, (number, start));
        }
        Ok(())
    }

    /// Records the last command's evidence about the writer. Returns an error if the current attempt must be abandoned.
    #[inline]
    pub(super) fn check(
        &mut self,
        session: &mut Session,
        failures: &[CommandFailure],
        argv: Argv<'_>,
        (file, offset): (&PlannedFile, u64),
    ) -> Result<(), LoadError> {
        let evidence = std::mem::take(&mut session.json_evidence);
        let Some(&attempt) = self.attempts.first().filter(|_| self.progress.is_in_tail) else {
            return Ok(());
        };
        let lacks_memory = failures.iter().any(|failure| failure.error.kind() == ErrorKind::Memory);
        if lacks_memory || matches!(attempt, ReplayMode::Certain(_)) {
            return Ok(());
        }
        let failure = failures.iter().find(|failure| failure.command.is_some_and(is_json_write));
        if evidence.is_ambiguous || failure.is_some() {
            self.progress.first_ambiguous.get_or_insert_with(|| (file.name.clone(), offset));
        }
        if matches!(attempt, ReplayMode::Lenient(_)) || failure.is_none() && !evidence.contradicts_writer {
            return Ok(());
        }
        // A failed write rules out Redis as the writer, but not Valkey: Valkey logs some writes with an undefined
        // result, which Balas refuses to replay.
        self.progress.is_ruled_out = evidence.contradicts_writer || attempt.rules() == JsonSemantics::Redis;
        let (command, error) = match failure {
            Some(failure) => {
                (failure.command_name(argv), log::error_reply(failure.error.as_bytes()).to_string())
            }
            None => (argv.name().escape_ascii().to_string(), "the write has no effect".to_owned()),
        };
        Err(LoadError::ForeignJson { file: file.name.clone(), offset, command, error })
    }

    /// Switches to the next attempt if the current one was ruled out. Returns whether the AOF must be loaded again.
    pub(super) fn next_attempt(&mut self) -> bool {
        if !self.progress.is_ruled_out || self.attempts.len() < 2 {
            return false;
        }
        let rules = name_of(self.attempts.remove(0).rules());
        log::notice(&format!("The JSON writes in the AOF do not fit the '{rules}' rules. Loading it again."));
        self.progress = ReplayAttemptState::default();
        true
    }

    /// Returns a warning if a document's contents may depend on an unconfirmed guess about the writer.
    pub(super) fn warning(&self) -> Option<String> {
        let (file, offset) = self.progress.first_ambiguous.as_ref()?;
        Some(format!(
            "WARNING: The AOF does not prove which server logged its JSON writes, and some results depend on that \
             (first in {file}, at offset {offset}). They were replayed as with 'json-log-rules {}'. The right value is \
             'valkey' for valkey-json, and 'redis' for Redis and Balas 0.3.",
            name_of(self.attempts.first()?.rules())
        ))
    }

    /// Returns the annotation to append to the AOF, so that future startups replay its tail with the same rules.
    pub(super) fn note(&self) -> Option<String> {
        let attempt = self.attempts.first()?;
        (attempt.writer() != JsonWriteOrigin::Balas || self.given.is_some()).then(|| note(attempt.rules()))
    }
}

fn is_json_write(command: &Command) -> bool {
    json_rules::is_write(command.full_name.as_bytes())
}
