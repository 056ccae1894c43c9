//! Loading, locking and atomically replacing nodes.conf.
//!
//! **Invariant:** while the process runs, it holds a lock (`flock`) on the file, so that no second node can
//! use the same identity.
//!
//! Redis locks the file that it finds at startup, and later replaces it with one that is not locked. Here,
//! the new file is locked before it replaces the old one.
//!
//! **Invariant:** a power failure leaves the last fsynced version, or a later one. While nodes.conf has unsynced
//! content, the last fsynced version is kept as `nodes.conf.synced`.

use cluster_bus::NodesConf;
use config::strerror;
use config::text_file::{self, SyntaxMistake};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use os::log;
use parking_lot::Mutex;
use persistence::storage::{TemporaryFile, parent_dir, sync_dir};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(crate) struct ConfFile {
    pub path: PathBuf,
    /// The configured file name.
    name: String,
    /// The serial number of the newest fsynced `ConfDraft`. This mutex stays locked throughout a save, and must be
    /// locked before `held`.
    synced: Mutex<u64>,
    /// The current file. This mutex is not held during an fsync, so that `write` does not wait for the disk.
    held: Mutex<LockedFile>,
    /// Set when the server only checks its configuration. The file is not locked, and nothing is written to it.
    is_read_only: bool,
}

/// The locked file, and the serial number of the draft that it contains.
struct LockedFile {
    _locked: Option<Flock<File>>,
    serial: u64,
    is_synced: bool,
}

/// A version of the contents of nodes.conf. A higher serial number means a newer version.
pub(crate) struct ConfDraft {
    pub serial: u64,
    pub text: String,
    /// The number of changes to the set of in-sync replicas that this version includes. After the save, this count
    /// tells the state machine which of those changes are on disk.
    pub set_changes: u64,
}

impl ConfFile {
    /// Opens and locks the file, creating it if necessary, and returns it with its decoded contents. Error messages are
    /// suitable for showing to the user.
    pub(crate) fn open(dir: &Path, name: &str, is_read_only: bool) -> io::Result<(ConfFile, Vec<u8>)> {
        let path = dir.join(name);
        let has_existed = path.exists();
        let mut file = None;
        let mut bytes = Vec::new();
        while !is_read_only && file.is_none() {
            // Retry if another node has replaced the file since it was opened, because the lock would be on the old
            // file.
            file = Some(open_locked(&path, name)?).filter(|file| has_name(file, &path));
        }
        if let Some(file) = &mut file {
            file.read_to_end(&mut bytes)?;
        } else if has_existed {
            bytes = fs::read(&path).map_err(failed(&format!("Can't read {name}")))?;
        }
        if has_existed
            && let Ok(synced) = fs::read(synced_path(&path))
            && !is_whole(&bytes)
        {
            log::warning(&format!(
                "{name} is incomplete, as after a power failure. Loading {name}.synced instead."
            ));
            bytes = synced;
        }
        let bytes = decode(&bytes, &path)?;
        let held = Mutex::new(LockedFile { _locked: file, serial: 0, is_synced: false });
        Ok((ConfFile { path, name: name.to_owned(), synced: Mutex::new(0), held, is_read_only }, bytes))
    }

    /// Atomically replaces the file with `draft` and fsyncs it, so a crash leaves either the old or the new version. A
    /// newer version is never overwritten. Error messages match Redis'.
    pub(crate) fn save(&self, draft: &ConfDraft) -> io::Result<()> {
        let mut synced = self.synced.lock();
        if *synced > draft.serial || self.is_read_only {
            return Ok(());
        }
        let (temporary, locked) = self.prepare(draft, "tmp")?;
        temporary.file().sync_all().map_err(failed("Could not sync tmp cluster config file"))?;
        let mut held = self.held.lock();
        let fallback = synced_path(&self.path);
        let is_newest = held.serial <= draft.serial;
        let renamed = temporary.rename(if is_newest { &self.path } else { &fallback });
        renamed.map_err(failed("Could not rename tmp cluster config file"))?;
        if is_newest {
            *held = LockedFile { _locked: Some(locked), serial: draft.serial, is_synced: true };
            // nodes.conf is now fsynced, so `nodes.conf.synced` is obsolete. Ignore errors, because it usually does not
            // exist.
            let _ = fs::remove_file(fallback);
        }
        drop(held);
        sync_dir(parent_dir(&self.path)).map_err(failed("Could not sync cluster config file dir"))?;
        *synced = draft.serial;
        Ok(())
    }

    /// Like [`ConfFile::save`], but without fsync. The draft survives a process crash, but not necessarily a power
    /// failure.
    ///
    /// Requires: an earlier call to `save` has succeeded.
    pub(crate) fn write(&self, draft: &ConfDraft) -> io::Result<()> {
        let mut held = self.held.lock();
        if held.serial > draft.serial || self.is_read_only {
            return Ok(());
        }
        let (temporary, locked) = self.prepare(draft, "new")?;
        if held.is_synced {
            fs::hard_link(&self.path, synced_path(&self.path))?;
        }
        temporary.rename(&self.path)?;
        *held = LockedFile { _locked: Some(locked), serial: draft.serial, is_synced: false };
        Ok(())
    }

    /// Writes a draft to a new, locked temporary file.
    fn prepare(&self, draft: &ConfDraft, extension: &str) -> io::Result<(TemporaryFile, Flock<File>)> {
        const OPEN: &str = "Could not open temp cluster config file";
        let path = self.path.with_extension(format!("{extension}-{}", std::process::id()));
        let mut temporary = TemporaryFile::create(path).map_err(failed(OPEN))?;
        // No other process can hold this lock, because the file name contains this process's ID.
        let locked = lock(temporary.file().try_clone().map_err(failed(OPEN))?, &self.name)?;
        let written = temporary.write_all(draft.text.as_bytes());
        written.map_err(failed("Failed after writing to tmp cluster config file"))?;
        Ok((temporary, locked))
    }
}

fn failed(what: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{what}: {}", strerror(&error)))
}

pub(crate) fn corrupted(path: &Path, reason: impl std::fmt::Display) -> io::Error {
    let text = format!("Unrecoverable error: corrupted cluster config file {}: {reason}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn synced_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".synced");
    name.into()
}

/// Whether `file` is a complete nodes.conf, as opposed to one that was only partly written to disk.
fn is_whole(file: &[u8]) -> bool {
    file.ends_with(b"\n")
        && !file.contains(&0)
        && NodesConf::parse(file, false).is_ok_and(|conf| conf.saw_vars)
}

/// Decodes the file's text. Reports common editing mistakes that the parser's own error would not explain.
fn decode(file: &[u8], path: &Path) -> io::Result<Vec<u8>> {
    let text = text_file::decode(file).map_err(|error| corrupted(path, error))?;
    if let Err(error) = NodesConf::parse(&text, false)
        && let Some(line) = text.split(|&byte| byte == b'\n').nth(error.line.saturating_sub(1))
        && let Some(pitfall) = SyntaxMistake::of(line)
    {
        return Err(corrupted(
            path,
            match pitfall {
                SyntaxMistake::Comment => format!("{error}. This file cannot have comments"),
                other => format!("{error}. {other}"),
            },
        ));
    }
    Ok(text)
}

fn open_locked(path: &Path, name: &str) -> io::Result<Flock<File>> {
    let opened = persistence::storage::private_file().read(true).open(path);
    lock(opened.map_err(failed(&format!("Can't open {name} in order to acquire a lock")))?, name)
}

fn lock(file: File, name: &str) -> io::Result<Flock<File>> {
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno {
        Errno::EWOULDBLOCK => io::Error::other(format!(
            "Sorry, the cluster configuration file {name} is already used by a different Redis Cluster node. \
             Each node needs its own dir or cluster-config-file."
        )),
        errno => io::Error::other(format!("Impossible to lock {name}: {}", errno.desc())),
    })
}

fn has_name(file: &File, path: &Path) -> bool {
    let inode = |found: std::fs::Metadata| (found.dev(), found.ino());
    match (file.metadata(), std::fs::metadata(path)) {
        (Ok(held), Ok(named)) => inode(held) == inode(named),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_stays_locked_after_each_save() {
        let dir = tempfile::tempdir().unwrap();
        let open = || ConfFile::open(dir.path(), "nodes.conf", false);
        let (held, bytes) = open().unwrap();
        assert!(bytes.is_empty());
        for (serial, text) in [(1, "one"), (3, "three"), (2, "two")] {
            let error = open().err().expect("the file is locked");
            assert!(error.to_string().contains("nodes.conf is already used"), "{error}");
            held.save(&ConfDraft { serial, text: text.to_owned(), set_changes: 0 }).unwrap();
        }
        drop(held);
        assert_eq!(open().unwrap().1, b"three", "the newest");
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1, "no temporary files are left");
    }

    #[test]
    fn a_power_failure_leaves_the_newest_synced_version_or_a_later_one() {
        let text = |serial| {
            format!(
                "{} :0@0 myself,master - 0 0 0 connected\nvars currentEpoch {serial} lastVoteEpoch 10\n",
                "a".repeat(40)
            )
        };
        let draft = |serial| ConfDraft { serial, text: text(serial), set_changes: 0 };
        for (lost_bytes, is_overtaken, left) in
            [(0, false, 4), (0, true, 4), (2, false, 1), (text(4).len(), true, 3)]
        {
            let dir = tempfile::tempdir().unwrap();
            let open = || ConfFile::open(dir.path(), "nodes.conf", false).unwrap();
            let (held, _) = open();
            held.save(&draft(1)).unwrap();
            held.write(&draft(2)).unwrap();
            held.write(&draft(4)).unwrap();
            if is_overtaken {
                held.save(&draft(3)).unwrap();
            }
            let file = File::options().write(true).open(&held.path).unwrap();
            file.set_len((text(4).len() - lost_bytes) as u64).unwrap();
            drop(held);
            let (held, bytes) = open();
            assert_eq!(bytes, text(left).as_bytes());
            held.save(&draft(1)).unwrap();
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        }
    }

    #[test]
    fn a_failed_save_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let (held, _) = ConfFile::open(dir.path(), "nodes.conf", false).unwrap();
        // A file cannot replace a directory, so the save fails.
        std::fs::remove_file(&held.path).unwrap();
        std::fs::create_dir(&held.path).unwrap();
        let error = held
            .save(&ConfDraft { serial: 1, text: "text".to_owned(), set_changes: 0 })
            .expect_err("the rename must fail");
        assert_eq!(error.to_string(), "Could not rename tmp cluster config file: Is a directory");
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1);
    }
}
