//! Replaces a file atomically: after a crash, the file has either its old contents or its complete new contents.
//!
//! ```text
//!  create a temporary file ─▶ write it ─▶ sync it ─▶ rename it ─▶ sync the directory
//! ```

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::{parent_dir, private_file, sync_dir};

/// A file that will replace another in the same directory. It is deleted if dropped before the rename.
pub struct TemporaryFile {
    path: PathBuf,
    file: File,
    is_renamed: bool,
    /// Whether the file takes the permissions of the one that it replaces, if those admit the group and no other user.
    /// Any other mode is likely to have come with a restored backup.
    inherits_mode: bool,
}

impl TemporaryFile {
    pub fn create(path: impl Into<PathBuf>) -> io::Result<TemporaryFile> {
        let path = path.into();
        Ok(TemporaryFile {
            file: private_file().truncate(true).open(&path)?,
            path,
            is_renamed: false,
            inherits_mode: true,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Syncs the file, renames it to `target`, and syncs the directory.
    pub fn replace(self, target: &Path) -> io::Result<()> {
        self.replace_if(target, || Ok(()))
    }

    /// Replaces `target` unless the caller cancels at the last moment. `claim` is called after the file is synced. If
    /// it fails, `target` is left unchanged. Otherwise, its result (such as a lock guard) is held during the rename,
    /// and the directory is then synced.
    pub fn replace_if<G>(self, target: &Path, claim: impl FnOnce() -> io::Result<G>) -> io::Result<()> {
        self.file.sync_all()?;
        claim().and_then(|_claim| self.rename(target))?;
        sync_dir(parent_dir(target))
    }

    /// Renames the file without syncing, for a caller that cannot wait for the disk. The caller must sync the file
    /// beforehand, and the directory afterward.
    pub fn rename(mut self, target: &Path) -> io::Result<()> {
        if self.inherits_mode
            && let Ok(old) = fs::metadata(target)
            && old.is_file()
            && old.permissions().mode() & 0o047 == 0o040
        {
            // Some file systems have no permissions, and saving must work there too.
            let _ = self.file.set_permissions(old.permissions());
        }
        fs::rename(&self.path, target)?;
        self.is_renamed = true;
        Ok(())
    }
}

impl Write for TemporaryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl AsFd for TemporaryFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            // Best-effort cleanup: the caller reports the original error.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Atomically replaces a small file in the data directory, with the permissions of a data file.
pub fn replace_data_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = TemporaryFile::create(path.with_added_extension(format!("tmp-{}", std::process::id())))?;
    file.write_all(bytes)?;
    file.replace(path)
}

/// Atomically replaces the file `name` with the output of `write`, using the file `temporary` in the same directory.
///
/// The new file is created with mode 0600, so only its owner can open it unless `write` changes the permissions.
pub fn write_atomically(
    dir: &Path,
    name: impl AsRef<Path>,
    temporary: impl AsRef<Path>,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let path = dir.join(temporary);
    let _ = fs::remove_file(&path);
    let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    let mut temporary = TemporaryFile { path, file, is_renamed: false, inherits_mode: false };
    write(&mut temporary)?;
    temporary.replace(&dir.join(name))
}
