//! Locks the AOF and the journal at startup, because servers can share a directory.
//!
//! A process that holds a lock and has the same port is taken for this one's predecessor, as in a rolling update of
//! containers that share a volume. The new process waits for it, and loads the files that it leaves.

use crate::Disk;
use crate::current::choice::Persistence;
use crate::current::format_10::{self, OldAof};
use crate::current::record::RecordFile;
use crate::file_names::{configured_names, journal_names};
use config::Settings;
use os::{clock, log};
use persistence::aof::AofFileNames;
use std::io::{self, ErrorKind};
use std::time::Duration;

const WAIT_MS: i64 = 60_000;
const POLL: Duration = Duration::from_millis(10);

/// An AOF or a journal, which need not exist, and the attempt to lock it.
pub(crate) struct LockedAof {
    pub names: AofFileNames,
    pub file: RecordFile,
    /// Why the lock is not held. A check takes no locks, and has no error.
    pub error: Option<io::Error>,
}

impl LockedAof {
    pub(crate) fn is_busy(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Whether the lock's holder has this port, or has not written its record yet.
    fn is_held_by_predecessor(&self, port: u16) -> bool {
        let is_same = || self.file.read().map_or(self.file.text().is_empty(), |record| record.port == port);
        self.is_busy() && port != 0 && is_same()
    }
}

/// The locks of a start.
pub struct StartLocks {
    pub(crate) aof: LockedAof,
    pub(crate) journal: LockedAof,
    /// The record of `aof`, if it has the previous format.
    pub(crate) old: Option<OldAof>,
    /// Further AOFs of that format, which earlier runs of this server have left.
    pub(crate) rivals: Vec<OldAof>,
}

impl Disk {
    /// Takes the locks that the configuration needs. Calls `on_wait` if a predecessor must exit first.
    pub fn lock_files(&self, on_wait: impl FnOnce()) -> StartLocks {
        let deadline_ms = clock::steady_ms() + if self.config.is_check { 0 } else { WAIT_MS };
        let mut on_wait = Some(on_wait);
        loop {
            let settings = &self.config.settings_shared();
            let path = match self.try_locks(settings, clock::steady_ms() < deadline_ms) {
                Ok(locks) => {
                    self.saves.loading.end_waiting();
                    return locks;
                }
                Err(path) => path,
            };
            if let Some(on_wait) = on_wait.take() {
                self.saves.loading.begin_waiting();
                log::warning(&format!(
                    "Another process with port {} has locked {path}. Waiting up to {} seconds for it to exit.",
                    settings.own_port(),
                    WAIT_MS / 1000
                ));
                on_wait();
            }
            std::thread::sleep(POLL);
        }
    }

    /// With `may_wait`, fails with the path of a record that a predecessor has locked.
    fn try_locks(&self, settings: &Settings, may_wait: bool) -> Result<StartLocks, String> {
        let (configured, port) = (Persistence::of(settings), settings.own_port());
        let is_aof = configured == Persistence::Aof;
        let mut olds = match configured {
            Persistence::None => Vec::new(),
            _ => format_10::find(settings, self.config.names_aof()),
        };
        let kept = format_10::kept_names(settings, self.config.names_aof()).filter(|_| is_aof);
        // A predecessor's AOF stays this server's, so that it is not passed over if the predecessor never exits.
        olds.retain(|old| old.has_port(settings) || kept.is_none() && !old.is_busy());
        if let Some(busy) = olds.iter().find(|old| may_wait && old.is_busy()) {
            return Err(RecordFile::of_aof(&busy.names).path);
        }
        let old = (!olds.is_empty()).then(|| olds.remove(0));
        olds.retain(|old| old.has_port(settings));
        let lock = |names: AofFileNames, file_of: fn(&AofFileNames) -> RecordFile, creates| {
            let mut file = file_of(&names);
            let is_needed = configured != Persistence::None && !self.config.is_check;
            let error = if is_needed { file.lock(creates).err() } else { None };
            let locked = LockedAof { names, file, error };
            if may_wait && locked.is_held_by_predecessor(port) {
                return Err(locked.file.path);
            }
            if creates {
                // Ignore errors: the next write of the record reports them.
                let _ = locked.file.take_over(port);
            }
            Ok(locked)
        };
        let names = old.as_ref().map(|old| old.names.clone()).or(kept).unwrap_or(configured_names(settings));
        let aof = lock(names, RecordFile::of_aof, is_aof)?;
        let journal = lock(journal_names(settings), RecordFile::of_journal, settings.has_journal())?;
        Ok(StartLocks { aof, journal, old, rivals: olds })
    }
}
