//! Tells the replay of an AOF [who has logged](persistence::json_writers) each JSON write.

use disk::{LoadError, aof_names};
use node::Server;
use os::log;
use persistence::aof::PlannedFile;
use persistence::json_writers::{Base, Boundaries, Place, note};
use persistence::rdb::{Reader, has_magic};
use persistence::storage::Storage;
use protocol::json_rules::{self, Mark, Rules, Writer};
use protocol::{Argv, ErrorKind};
use session::{Failure, Session};
use std::io::{self, Read};

#[derive(Default)]
pub(super) struct JsonReplay {
    /// The paths of all files, in the order of loading.
    paths: Vec<String>,
    base: Base,
    /// The first file is a base that a rewrite has made of commands.
    has_command_base: bool,
    /// `json-log-rules`.
    given: Option<Rules>,
    boundaries: Boundaries,
    /// `boundaries` has all of them, not only those that the replay has passed. They are searched at the first JSON write.
    has_searched: bool,
    /// The writer of the tail, if that has a JSON write without a mark.
    tail: Option<Writer>,
}

impl JsonReplay {
    /// Reads what the base tells, and lets the server mark its own writes if that is necessary.
    pub(super) fn new(server: &Server, storage: &impl Storage, files: &[PlannedFile]) -> JsonReplay {
        let settings = server.settings();
        let paths: Vec<_> = files.iter().map(|file| aof_names(&settings).path(&file.name)).collect();
        // The loader reports a file that cannot be read.
        let base = paths.first().and_then(|path| {
            let (mut file, mut head) = (storage.read(path).ok()?, [0; 9]);
            file.read_exact(&mut head).ok().filter(|()| has_magic(&head))?;
            Some(Base::of_rdb(&mut Reader::new(
                io::Cursor::new(head).chain(file),
                server.disk.read_options(),
            )))
        });
        let base = base.unwrap_or_default();
        if base.needs_marks && !files.is_empty() {
            server.disk.saves().dialect().require_json_marks();
        }
        let has_command_base = files.first().is_some_and(|file| file.name.ends_with(".base.aof"));
        JsonReplay { paths, base, has_command_base, given: settings.json_log_rules, ..JsonReplay::default() }
    }

    fn place(&self, path: &str, offset: u64) -> Place {
        (self.paths.iter().position(|own| own == path).unwrap_or(0), offset)
    }

    pub(super) fn pass_annotation(&mut self, path: &str, offset: u64, line: &[u8]) {
        if !self.has_searched {
            self.boundaries.add(self.place(path, offset), line);
        }
    }

    /// Tells the session the writer of the command that it runs next.
    #[inline]
    pub(super) fn prepare(
        &mut self,
        session: &mut Session,
        argv: Argv<'_>,
        storage: &impl Storage,
        (path, offset): (&str, u64),
    ) -> io::Result<()> {
        if !json_rules::is_write(argv.name()) || Mark::of(argv.name()).is_some() {
            return Ok(());
        }
        let place = self.place(path, offset);
        if !self.has_searched {
            self.search(storage, place)?;
            if self.has_command_base && place.0 == 0 && argv.len() > 2 {
                self.base = Base::of_commands(argv.get(2));
            }
        }
        let writer = match self.boundaries.rules_at(place) {
            Some(rules) => Writer::with(rules),
            None => {
                *self.tail.insert(self.given.map_or(self.boundaries.writer_of_tail(self.base), Writer::with))
            }
        };
        session.set_json_writer(writer);
        Ok(())
    }

    #[cold]
    fn search(&mut self, storage: &impl Storage, from: Place) -> io::Result<()> {
        self.has_searched = true;
        for (number, path) in self.paths.iter().enumerate().skip(from.0) {
            let (mut file, start) = (storage.read(path)?, if number == from.0 { from.1 } else { 0 });
            io::copy(&mut file.by_ref().take(start), &mut io::sink())?;
            self.boundaries.search(file, (number, start));
        }
        Ok(())
    }

    /// Fails if a JSON write of another server has failed. That server has logged none that failed, so it had other rules.
    pub(super) fn check(
        &self,
        failure: &Failure,
        argv: Argv<'_>,
        file: &PlannedFile,
        offset: u64,
    ) -> Result<(), LoadError> {
        let is_foreign = self.given.is_none() && self.tail.is_some_and(|writer| writer != Writer::Balas);
        let command = failure.command_name(argv);
        if is_foreign && json_rules::is_write(command.as_bytes()) && failure.error.kind() != ErrorKind::Memory
        {
            let error = log::error_reply(failure.error.as_bytes()).to_string();
            return Err(LoadError::ForeignJson { file: file.name.clone(), offset, command, error });
        }
        Ok(())
    }

    /// Returns the annotation that must follow the tail, so that later starts give it the same rules.
    pub(super) fn note(&self) -> Option<String> {
        let writer = self.tail.filter(|&writer| writer != Writer::Balas || self.given.is_some())?;
        Some(note(if writer == Writer::Valkey { Rules::Valkey } else { Rules::Redis }))
    }
}
