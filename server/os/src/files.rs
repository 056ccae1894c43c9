//! Temporary file names in the data directory, and file permission checks.

use crate::log;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use std::io;
use std::path::Path;

/// Returns the temporary file name for SAVE and for the save at shutdown.
pub fn temporary_dump() -> String {
    format!("temp-{}.rdb", std::process::id())
}

/// Returns the temporary file name for BGSAVE.
pub fn temporary_background_dump() -> String {
    format!("temp-bgsave-{}.rdb", std::process::id())
}

/// Returns the name for a snapshot that is sent to replicas.
pub fn temporary_full_sync() -> String {
    format!("temp-sync-{}.rdb", std::process::id())
}

/// Returns the name for a snapshot that is received from the master.
pub fn temporary_received() -> String {
    format!("temp-repl-{}.rdb", std::process::id())
}

/// Returns whether a file exists and this process may run it.
pub fn is_executable(path: &str) -> bool {
    access(path, AccessFlags::X_OK).is_ok()
}

/// Checks that this process could write or create `path`, without modifying it. On a read-only file system, logs a
/// warning instead of failing, because configuration checks are often run against a read-only mount on purpose.
pub fn check_writable(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let verdict = match path.metadata() {
        Ok(found) if found.is_dir() => Err(Errno::EISDIR),
        Ok(_) => access(path, AccessFlags::W_OK),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            access(dir, AccessFlags::W_OK | AccessFlags::X_OK)
        }
        Err(error) => return Err(error),
    };
    if verdict == Err(Errno::EROFS) {
        log::warning(&format!(
            "WARNING: {} is mounted read-only, but the server must write there at startup.",
            dir.display()
        ));
        return Ok(());
    }
    Ok(verdict?)
}

/// Removes the temporary files of unfinished background saves and full syncs. Called at exit.
pub fn remove_temporary() {
    for name in [temporary_background_dump(), temporary_full_sync(), temporary_received()] {
        // Ignore errors, because these files usually do not exist.
        let _: io::Result<()> = std::fs::remove_file(name);
    }
}
