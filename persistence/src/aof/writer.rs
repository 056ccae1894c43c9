//! Writes the AOF, and replaces its files after a rewrite. An AOF consists of a *base* snapshot and *increments*
//! (Redis' INCR files), which hold the later commands.
//!
//! ```text
//!  rotate           sync the old increment ▶ create a new one ▶ add it to the manifest ▶ write to it
//!  (the rewrite writes a snapshot of this moment to a temporary base)
//!  finish_rewrite   rename the base ▶ manifest with the new base ▶ remove the old files ▶ manifest without them
//! ```
//!
//! **Invariant:** if the server crashes at any moment, all files in the manifest exist, and they contain all synced
//! writes.

use std::fmt;
use std::io::{self, Write};

use super::checksum::{AofChecksum, ChecksumWriter};
use super::manifest::{AofFileNames, Manifest};
use crate::storage::{Storage, StorageFile, naming};

/// The error returned once a sync has failed or a partial write could not be rolled back. From then on, the contents on
/// disk are unknown, even if a later sync succeeds, so the server must stop acknowledging writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PoisonedError;

impl fmt::Display for PoisonedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the append only file is in an unknown state after an earlier error")
    }
}

impl std::error::Error for PoisonedError {}

pub struct AofWriter<S: Storage> {
    storage: S,
    names: AofFileNames,
    manifest: Manifest,
    file: S::File,
    /// The size of the current increment.
    size_bytes: u64,
    synced_bytes: u64,
    checksum: AofChecksum,
    /// The checksum of the base that the running rewrite has written.
    new_base: AofChecksum,
    /// Whether the AOF is waiting for its first base. Until then, the current increment is not in the manifest.
    is_waiting: bool,
    is_poisoned: bool,
}

/// A sync that another thread can run while the writer continues. It covers all bytes that were written before
/// [`AofWriter::begin_sync`].
pub struct BackgroundSync<F> {
    file: F,
    size_bytes: u64,
}

/// The result of a [`BackgroundSync`], for [`AofWriter::end_sync`].
pub struct SyncOutcome {
    size_bytes: u64,
    result: io::Result<()>,
}

impl<F: StorageFile> BackgroundSync<F> {
    /// Syncs the file, blocking until the data is on disk.
    pub fn run(mut self) -> SyncOutcome {
        SyncOutcome { size_bytes: self.size_bytes, result: self.file.sync() }
    }
}

/// The final step of a rewrite, which replaces the older files with the new base. It leaves the current increment's
/// contents alone, so it can run on another thread while writes continue.
pub struct RewriteCommit<S> {
    storage: S,
    names: AofFileNames,
    manifest: Manifest,
    /// Whether the increment still has its temporary name, because the AOF has had no base so far.
    is_waiting: bool,
    /// Whether the manifest that lists the new base has been saved.
    is_saved: bool,
}

impl<S: Storage> RewriteCommit<S> {
    /// Installs the new base and removes the files that it replaces. Returns their names.
    pub fn run(&mut self, start_offset: Option<u64>) -> io::Result<Vec<String>> {
        let RewriteCommit { storage, names, manifest, .. } = self;
        storage.rename(&names.path(&names.temporary_base()), &names.path(&manifest.add_base(names)))?;
        if self.is_waiting {
            let name = manifest.add_incr(names, start_offset);
            storage.rename(&names.path(&names.temporary_incr()), &names.path(&name))?;
            self.is_waiting = false;
        }
        manifest.retire_incrs(1);
        save_manifest(storage, names, manifest)?;
        self.is_saved = true;
        for path in manifest.history.iter().map(|info| names.path(&info.name)) {
            if storage.size(&path)?.is_some() {
                storage.remove(&path)?;
            }
        }
        let removed: Vec<String> = manifest.history.drain(..).map(|info| info.name).collect();
        if !removed.is_empty() {
            save_manifest(storage, names, manifest)?;
        }
        Ok(removed)
    }
}

impl<S: Storage> AofWriter<S> {
    /// Opens a loaded AOF for appending. `manifest` comes from the [`super::LoadPlan`]. If the manifest is empty,
    /// creates a new AOF and calls `write_base` to write its base. If an increment has to be created, `start_offset` is
    /// recorded as its starting replication offset.
    pub fn open(
        storage: S,
        names: AofFileNames,
        mut manifest: Manifest,
        start_offset: Option<u64>,
        write_base: impl FnOnce(&mut S::File) -> io::Result<()>,
    ) -> io::Result<Self> {
        storage.create_dir(&names.dir)?;
        storage.sync_dir("")?;
        if manifest.is_empty() {
            let temporary = names.path(&names.temporary_base());
            let mut base = storage.create(&temporary).map_err(naming(&temporary))?;
            write_base(&mut base).and_then(|()| base.sync()).map_err(naming(&temporary))?;
            let name = manifest.add_base(&names);
            storage.rename(&temporary, &names.path(&name))?;
        }
        let (path, file) = if let Some(info) = manifest.incrs.last() {
            let path = names.path(&info.name);
            let file = storage.append(&path).map_err(naming(&path))?;
            (path, file)
        } else {
            let path = names.path(&manifest.add_incr(&names, start_offset));
            let file = storage.create(&path).map_err(naming(&path))?;
            save_manifest(&storage, &names, &manifest).map_err(naming(&names.path(&names.manifest())))?;
            (path, file)
        };
        let size_bytes = storage.size(&path)?.unwrap_or(0);
        let checksum = checksum_of(&storage, &names, &manifest)?;
        let mut writer = AofWriter {
            storage,
            names,
            manifest,
            file,
            size_bytes,
            synced_bytes: size_bytes,
            checksum,
            new_base: AofChecksum::default(),
            is_waiting: false,
            is_poisoned: false,
        };
        // Sync now: the process that wrote the loaded data may have crashed before syncing it.
        writer.sync()?;
        Ok(writer)
    }

    /// Creates an AOF while the server runs. Writes go to a temporary increment until the first rewrite has created a
    /// base.
    pub fn open_waiting(storage: S, names: AofFileNames, manifest: Manifest) -> io::Result<Self> {
        let file = Self::create_temporary_incr(&storage, &names)?;
        Ok(AofWriter {
            storage,
            names,
            manifest,
            file,
            size_bytes: 0,
            synced_bytes: 0,
            checksum: AofChecksum::default(),
            new_base: AofChecksum::default(),
            is_waiting: true,
            is_poisoned: false,
        })
    }

    fn create_temporary_incr(storage: &S, names: &AofFileNames) -> io::Result<S::File> {
        storage.create_dir(&names.dir)?;
        storage.sync_dir("")?;
        storage.create(&names.path(&names.temporary_incr()))
    }

    /// Continues as the AOF called `names`, whose current files are listed in `manifest` and become history. `link` must
    /// give a file a second name. The files keep their old names too. After an error, this writer is unchanged.
    ///
    /// Requires: the AOF has a base, and no rewrite is running.
    pub fn continue_as(
        &mut self,
        mut names: AofFileNames,
        mut manifest: Manifest,
        link: impl Fn(&str, &str) -> io::Result<()>,
    ) -> io::Result<()> {
        self.sync()?;
        self.storage.create_dir(&names.dir)?;
        self.storage.sync_dir("")?;
        manifest.retire_incrs(0);
        if let Some(base) = &self.manifest.base {
            names.rdb_base = base.name.ends_with(".rdb");
            link(&self.names.path(&base.name), &names.path(&manifest.add_base(&names)))?;
        }
        for incr in &self.manifest.incrs {
            link(&self.names.path(&incr.name), &names.path(&manifest.add_incr(&names, incr.start_offset)))?;
        }
        save_manifest(&self.storage, &names, &manifest)?;
        (self.names, self.manifest) = (names, manifest);
        Ok(())
    }

    pub fn names(&self) -> &AofFileNames {
        &self.names
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the size of the current increment.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub fn checksum(&self) -> AofChecksum {
        self.checksum
    }

    /// Returns how many bytes of the current increment are synced.
    pub fn synced_bytes(&self) -> u64 {
        self.synced_bytes
    }

    /// Whether the AOF has no base yet, because it was created by [`AofWriter::open_waiting`] and not rewritten since.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    pub fn is_poisoned(&self) -> bool {
        self.is_poisoned
    }

    /// Appends complete commands. After an error, the file contains none of them, and the caller can write the same
    /// bytes again later.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.append(bytes, self.checksum.after(bytes))
    }

    /// Like [`AofWriter::write`], but adds an annotation after the commands. `annotate` receives the buffer and the
    /// AOF's checksum up to that point, and must append the annotation. `commands` is truncated to its original length
    /// before returning.
    pub fn write_with_annotation(
        &mut self,
        commands: &mut Vec<u8>,
        annotate: impl FnOnce(&mut Vec<u8>, u32) -> io::Result<()>,
    ) -> io::Result<()> {
        let len = commands.len();
        let checksum = self.checksum.after(commands);
        let written = annotate(commands, checksum.value())
            .and_then(|()| self.append(commands, checksum.after(&commands[len..])));
        commands.truncate(len);
        written
    }

    fn append(&mut self, bytes: &[u8], checksum_after: AofChecksum) -> io::Result<()> {
        self.refuse_if_poisoned()?;
        if let Err(error) = self.file.write_all(bytes) {
            self.is_poisoned = self.file.truncate(self.size_bytes).is_err();
            return Err(error);
        }
        self.size_bytes += bytes.len() as u64;
        self.checksum = checksum_after;
        Ok(())
    }

    /// Syncs the current increment. An error poisons the writer, so all further writes fail. Retrying would be unsafe:
    /// the kernel may drop the pages that it could not write, and then report success for the next sync.
    pub fn sync(&mut self) -> io::Result<()> {
        self.refuse_if_poisoned()?;
        if let Err(error) = self.file.sync() {
            self.is_poisoned = true;
            return Err(error);
        }
        self.synced_bytes = self.size_bytes;
        Ok(())
    }

    /// Prepares a sync to run on another thread while writes continue.
    ///
    /// Requires: `sync`, `rotate`, `finish_rewrite` and `close` are not called until [`AofWriter::end_sync`]. The
    /// kernel reports a write failure only once, so one of two concurrent syncs could miss it.
    pub fn begin_sync(&self) -> io::Result<BackgroundSync<S::File>> {
        self.refuse_if_poisoned()?;
        Ok(BackgroundSync { file: self.file.duplicate(), size_bytes: self.size_bytes })
    }

    /// Applies the result of a sync that [`AofWriter::begin_sync`] returned.
    pub fn end_sync(&mut self, outcome: SyncOutcome) -> io::Result<()> {
        if outcome.result.is_err() {
            self.is_poisoned = true;
        } else {
            self.synced_bytes = outcome.size_bytes;
        }
        outcome.result
    }

    /// Begins a rewrite by switching writes to a new increment. The caller must snapshot the dataset at this point, and
    /// write the snapshot to the file returned by [`AofWriter::create_base`]. On error, writes continue to go to the
    /// old increment.
    pub fn rotate(&mut self, start_offset: Option<u64>) -> io::Result<()> {
        // Sync first, or a crash could lose the end of this increment but keep the start of the next one.
        self.sync()?;
        if self.is_waiting {
            return self.restart_waiting();
        }
        let mut manifest = self.manifest.clone();
        let name = manifest.add_incr(&self.names, start_offset);
        let file = self.storage.create(&self.names.path(&name))?;
        if let Err(error) = self.save(&manifest) {
            // The manifest on disk may or may not list the new file. Both states are valid as long as the file exists
            // and stays empty, so consume its sequence number to prevent reuse.
            self.manifest.add_incr(&self.names, start_offset);
            self.manifest.incrs.pop();
            return Err(error);
        }
        self.manifest = manifest;
        self.file = file;
        self.checksum = self.checksum.with_next_file();
        self.size_bytes = 0;
        self.synced_bytes = 0;
        Ok(())
    }

    /// Empties the temporary increment, because the rewrite's snapshot will include those writes. The file is created
    /// again, because it may have been removed: a canceled rewrite cleans up a file of the same name.
    fn restart_waiting(&mut self) -> io::Result<()> {
        self.file = Self::create_temporary_incr(&self.storage, &self.names)?;
        self.checksum = AofChecksum::default();
        self.size_bytes = 0;
        self.synced_bytes = 0;
        Ok(())
    }

    /// Creates the temporary file for the base of a rewrite. The caller must sync it before
    /// [`AofWriter::finish_rewrite`].
    pub fn create_base(&self) -> io::Result<S::File> {
        self.storage.create(&self.names.path(&self.names.temporary_base()))
    }

    /// Sets whether the next base is in RDB format, which determines its file extension.
    pub fn set_rdb_base(&mut self, rdb_base: bool) {
        self.names.rdb_base = rdb_base;
    }

    /// Sets the checksum of the new base. Call this before the rewrite ends, or [`AofWriter::checksum`] will be wrong
    /// afterward.
    pub fn set_base_checksum(&mut self, checksum: AofChecksum) {
        self.new_base = checksum;
    }

    /// Ends a rewrite: the new base replaces the old one and all increments except the current one. Returns the names
    /// of the removed files.
    ///
    /// Requires: the file from [`AofWriter::create_base`] is complete and synced.
    pub fn finish_rewrite(&mut self, start_offset: Option<u64>) -> io::Result<Vec<String>>
    where
        S: Clone,
    {
        self.sync()?;
        let mut switch = self.begin_switch()?;
        let result = switch.run(start_offset);
        self.end_switch(switch);
        result
    }

    /// Prepares the file operations of [`AofWriter::finish_rewrite`] to run on another thread while writes continue.
    ///
    /// Requires: `rotate`, `finish_rewrite` and `close` are not called until [`AofWriter::end_switch`].
    pub fn begin_switch(&self) -> io::Result<RewriteCommit<S>>
    where
        S: Clone,
    {
        self.refuse_if_poisoned()?;
        Ok(RewriteCommit {
            storage: self.storage.clone(),
            names: self.names.clone(),
            manifest: self.manifest.clone(),
            is_waiting: self.is_waiting,
            is_saved: false,
        })
    }

    /// Applies the outcome of a [`RewriteCommit`]. Must be called even if the switch failed.
    pub fn end_switch(&mut self, switch: RewriteCommit<S>) {
        if switch.is_saved {
            self.manifest = switch.manifest;
            self.checksum = self.checksum.with_base(self.new_base);
            self.is_waiting = false;
        }
        // If the switch failed after renaming the temporary increment, writes would go to a file that the manifest may
        // not list, and that a retry would not find under its temporary name. Poison the writer in that case.
        self.is_poisoned |= self.is_waiting && !switch.is_waiting;
    }

    /// Syncs the current increment and closes it.
    pub fn close(mut self) -> io::Result<()> {
        self.sync()
    }

    fn save(&self, manifest: &Manifest) -> io::Result<()> {
        save_manifest(&self.storage, &self.names, manifest)
    }

    fn refuse_if_poisoned(&self) -> io::Result<()> {
        if self.is_poisoned { Err(io::Error::other(PoisonedError)) } else { Ok(()) }
    }
}

/// Reads the files of a manifest, and returns their checksum.
fn checksum_of(storage: &impl Storage, names: &AofFileNames, manifest: &Manifest) -> io::Result<AofChecksum> {
    let mut sink = ChecksumWriter { inner: io::sink(), checksum: AofChecksum::default() };
    for (index, info) in manifest.base.iter().chain(&manifest.incrs).enumerate() {
        if index > 0 {
            sink.checksum = sink.checksum.with_next_file();
        }
        let file = storage.read(&names.path(&info.name))?;
        io::copy(&mut io::BufReader::with_capacity(256 << 10, file), &mut sink)?;
    }
    Ok(sink.checksum)
}

/// Replaces the manifest on disk.
pub(super) fn save_manifest(
    storage: &impl Storage,
    names: &AofFileNames,
    manifest: &Manifest,
) -> io::Result<()> {
    let temporary = names.path(&names.temporary_manifest());
    let mut file = storage.create(&temporary)?;
    file.write_all(manifest.format().as_bytes())?;
    file.sync()?;
    // Sync the directory first: the listed files must be durable before the manifest is.
    storage.sync_dir(&names.dir)?;
    storage.rename(&temporary, &names.path(&names.manifest()))?;
    storage.sync_dir(&names.dir)
}
