//! Finds the AOF that belongs to this server, because servers can share a directory.
//!
//! A server owns the AOF whose record names its `dbfilename`, unless a running server has locked that record. Among several,
//! it prefers those with its port, and then the one whose data changed last. Without such a record, only `appendonly yes` takes
//! over an existing AOF. A server whose usual name is taken uses a numbered one.

use crate::current::choice::Persistence;
use crate::current::survey::{AofFiles, has_aof_files, last_change_ms};
use crate::current::{Current, FileRecord};
use crate::{Disk, LoadError};
use config::Settings;
use os::log;
use std::cmp::Reverse;
use std::fs;
use std::io::{self, ErrorKind};
use threads::ExclusiveProof;

/// The maximum number of servers without an `appendfilename` of their own in one directory.
const SHARING_MAX: usize = 256;

fn with_name(settings: &Settings, name: &str) -> Settings {
    Settings { appendfilename: name.to_owned(), ..settings.clone() }
}

impl Disk {
    /// Locks the server's AOF, and sets `appendfilename` to it. Returns its record, if it has one.
    pub(crate) fn claim_aof(&self, proof: ExclusiveProof<'_>) -> Result<Option<FileRecord>, LoadError> {
        let settings = self.config.settings_shared();
        let usual = &settings.appendfilename;
        let numbered = (2..=SHARING_MAX).map(|number| format!("appendonly-{number}.aof"));
        let names =
            Vec::from_iter([usual.clone()].into_iter().chain(numbered.filter(|_| !self.config.names_aof())));
        let records = FileRecord::read_all();
        // Other errors only leave the server without a record, as in a read-only directory.
        let is_busy = |error: io::Error| error.kind() == ErrorKind::WouldBlock;
        let claim = |name: &str| self.config.is_check || !self.current.lock(name).is_err_and(is_busy);
        let use_name = |name: &str| self.config.adjust(proof, |values| values.set_aof_name(name));
        let is_explicit = Persistence::of(&settings) == Persistence::Aof;

        let is_own = |(name, record): &(&String, &FileRecord)| {
            names.contains(name) && record.has_name(&settings.dbfilename)
        };
        let mut own = Vec::from_iter(records.iter().filter(is_own));
        own.sort_by_cached_key(|(name, record)| {
            let changed_ms = last_change_ms(&with_name(&settings, name), record);
            (record.port != settings.own_port(), Reverse(changed_ms), *name != usual)
        });
        if let Some((name, record)) = own.into_iter().find(|(name, _)| claim(name)) {
            if is_explicit && name != usual && !records.contains_key(usual) && has_aof_files(&settings) {
                return Err(LoadError::TwoAofs { own: name.clone(), other: usual.clone() });
            }
            use_name(name);
            return Ok(Some(record.clone()));
        }
        let of_usual = records.get(usual);
        let is_of_other =
            of_usual.is_some_and(|record| record.is_implied && record.port != settings.own_port());
        if is_explicit && (!is_of_other || self.config.names_aof()) && claim(usual) {
            return Ok(of_usual.cloned());
        }
        if settings.appendonly {
            let is_free =
                |name: &&String| !records.contains_key(*name) && !has_aof_files(&with_name(&settings, name));
            match names.iter().filter(is_free).find(|name| claim(name)) {
                Some(name) => use_name(name),
                None if is_explicit => return Err(LoadError::AofInUse(usual.clone())),
                None => self.give_up_implied_aof(proof, &format!("{usual} may belong to another server")),
            }
        }
        Ok(None)
    }

    /// Handles `CONFIG SET appendonly yes`, or a new directory for the AOF. On error, the AOF stays disabled.
    pub fn switch_aof_on(&self, proof: ExclusiveProof<'_>) -> io::Result<()> {
        if !self.current.has_record() {
            let record = self.claim_aof(proof).inspect_err(|error| log::warning(&error.to_string()));
            self.current.continue_record(&self.config.settings_shared(), record.map_err(io::Error::other)?);
        }
        if self.config.settings().appendonly { self.aof.switch_on(proof) } else { Ok(()) }
    }

    /// Continues without the implied AOF, which must not prevent a start.
    pub fn give_up_implied_aof(&self, proof: ExclusiveProof<'_>, why: &str) {
        log::warning(&format!(
            "WARNING: The AOF stays off, so a crash loses the writes since the last save: {why}"
        ));
        self.config.adjust(proof, config::ParamValues::give_up_implied_aof);
        self.current.note_closed_aof(&self.config.settings_shared());
        self.aof.remove_temporary_base();
    }
}

/// Returns a warning if an AOF that the server does not use may have its newest data. `own` is the server's record.
pub(crate) fn warning_of_unused_aof(settings: &Settings, own: Option<&FileRecord>) -> Option<String> {
    let (dir, records) = (&settings.appenddirname, FileRecord::read_all());
    let saved = fs::metadata(&settings.dbfilename).and_then(|dump| dump.modified()).ok();
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names =
        files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".manifest")?.to_owned()));
    let may_be_newer = |name: &String| match records.get(name) {
        Some(record) => {
            let is_alike = record.port == settings.own_port() && record.has_name(&settings.dbfilename);
            own.is_none_or(|own| is_alike && record != own)
                && matches!(record.current, Current::OpenAof | Current::Aof)
                && !FileRecord::is_locked(name)
        }
        None if own.is_some() => false,
        // With the AOF on, this is the only start without a record, so do not rely on the files' times.
        None => {
            settings.appendonly
                || AofFiles::read(&with_name(settings, name)).is_some_and(|aof| aof.written() > saved)
        }
    };
    let is_loaded = |name: &String| settings.appendonly && *name == settings.appendfilename;
    let name = names.find(|name| !is_loaded(name) && may_be_newer(name))?;
    Some(format!(
        "{dir} has an AOF, which is not loaded. If it is this server's, start with 'appendonly yes' and 'appendfilename {name}'."
    ))
}
