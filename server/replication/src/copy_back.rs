//! Replaces the dataset of a crashed master without voters with that of a replica that has [more of it](crate::calls).
//! This is part of loading, so clients get LOADING meanwhile, and the roles never change.

use crate::Replication;
use crate::master_check::{CAPABILITY, READS_RDB_17};
use crate::payload::PayloadFraming;
use crate::preserve_files::advise;
use config::strerror;
use disk::{Discarded, FileRetention, LoadError};
use os::log;
use persistence::storage::{TemporaryFile, sync_dir};
use recovery::{Address, PreserveReason, Provenance, StartupFiles};
use std::io;
use std::path::Path;
use std::time::Duration;
use store::ReplicationPosition;
use threads::SoleAccessProof;

impl Replication {
    /// Copies back the writes that this master has lost in a crash. Returns what it has loaded instead of `files`, if
    /// anything. The caller then creates a new AOF. Calls `admit_clients` before anything slow.
    ///
    /// Requires: [`Replication::note_start`] was called, and no command has used the dataset.
    pub fn copy_back(
        &self,
        sole: &SoleAccessProof<'_>,
        files: &StartupFiles,
        admit_clients: &dyn Fn(),
    ) -> Result<Option<StartupFiles>, LoadError> {
        let Some(replica) = self.replica_with_lost_writes(files, admit_clients) else { return Ok(None) };
        log::warning(&format!(
            "This master has lost its last writes, and copies them back from replica {replica}."
        ));
        admit_clients();
        match self.download(&replica) {
            Ok((file, position)) => self.load_copy(sole, file, position).map(Some),
            Err(error) => {
                log::warning(&format!(
                    "Cannot copy the dataset of replica {replica}: {}. The replica preserves its files.",
                    strerror(&error)
                ));
                Ok(None)
            }
        }
    }

    /// Fetches and validates a snapshot as a backup does, because a replica without a link serves no other kind of sync.
    fn download(&self, replica: &Address) -> io::Result<(TemporaryFile, (String, u64))> {
        let timeout = Duration::from_secs(self.settings().repl_timeout_seconds);
        let mut file = self.create_received_file()?;
        let mut wire = self.connect_to_replica(replica, &timeout)?;
        let capabilities = ["eof", "psync2", "stale-snapshot", CAPABILITY, READS_RDB_17];
        let capabilities = capabilities.into_iter().chain(protocol::TypeSet::supported().capabilities());
        let capabilities =
            capabilities.chain(persistence::rdb::Capability::ALL.map(|capability| capability.word()));
        let words =
            ["REPLCONF", "rdb-only", "1"].into_iter().chain(capabilities.flat_map(|name| ["capa", name]));
        wire.ask(&Vec::from_iter(words.map(str::as_bytes)))?;
        let reply = wire.ask(&[b"PSYNC", b"?", b"-1"])?;
        let position = reply.strip_prefix("+FULLRESYNC ").and_then(|words| words.split_once(' '));
        let position = position.and_then(|(replid, offset)| Some((replid.to_owned(), offset.parse().ok()?)));
        let position = position.ok_or_else(|| io::Error::other(format!("unexpected reply '{reply}'")))?;
        PayloadFraming::read(&mut wire)?.receive(&mut wire, &mut file)?;
        file.file().sync_all()?;
        self.disk.count_keys(file.path()).map_err(io::Error::other)?;
        Ok((file, position))
    }

    /// Keeps the loaded files, because an operator may have killed the server to undo a mistake.
    fn preserve_loaded_files(&self) {
        let exclusive = self.gate.enter_exclusive();
        match self.disk.preserve(Discarded::Files(exclusive.proof(), FileRetention::Superseded)) {
            Ok(preserved) => {
                let why = "The replica's dataset replaces the one that this master has loaded.";
                preserved.dir().inspect(|dir| advise(PreserveReason::Superseded, why, dir));
            }
            Err(error) => log::warning(&format!("The old files can't be kept: {}", strerror(&error))),
        }
    }

    fn load_copy(
        &self,
        sole: &SoleAccessProof<'_>,
        file: TemporaryFile,
        (replid, offset): (String, u64),
    ) -> Result<StartupFiles, LoadError> {
        self.preserve_loaded_files();
        self.disk.aof().switch_off(self.gate.enter_exclusive().proof());
        self.free_dataset(sole, true);
        let loaded = self.disk.load_file(sole, file.path())?;
        let position = ReplicationPosition { replid, offset, stream_db: loaded.replication.stream_db };
        *self.quiet.lock() = None;
        self.resume_history(self.gate.enter_exclusive().proof(), &position, true);
        if self.settings().persists() {
            self.keep_received_file(file)?;
            sync_dir(Path::new("."))?;
            self.disk.remove_replaced_aof()?;
        }
        // Loading skipped the expired keys, but the replicas that resume from this offset still have them.
        self.data.log_own(sole, loaded.expired.iter().map(|(db, key)| (*db, [&b"DEL"[..], key])));
        Ok(StartupFiles::Dump { point: Some(position.point()), provenance: Provenance::Own })
    }
}
