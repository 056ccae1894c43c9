//! Linux helpers for managing local processes and ports.

use crate::kernel_file::OWN_STATUS;
use crate::server::abstract_address;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File, Metadata};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// Takes an advisory lock on a port until the result is dropped. Returns `None` if the lock is already held.
pub fn lock_port(port: u16) -> Option<OwnedFd> {
    // Use an abstract socket as the lock: like a port, it is scoped to the network namespace and leaves no file behind.
    let name = abstract_address(&format!("balas-port-{port}")).ok()?;
    UnixListener::bind_addr(&name).ok().map(OwnedFd::from)
}

/// Whether a node can listen on this port of 127.0.0.1.
pub fn is_port_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Asks the kernel to kill this process when the thread that started it ends.
pub fn die_with_parent() -> nix::Result<()> {
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)
}

/// Whether this process ignores `signal`, for example because it was started by `nohup`.
pub fn is_ignored(signal: i32) -> bool {
    let status = OWN_STATUS.read().unwrap_or_default();
    let ignored =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
}

/// Returns a process's working directory, or `None` if it has exited or is a zombie.
pub fn working_directory(pid: Pid) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/cwd")).ok()
}

/// Whether a process is running in `directory`. Without `/proc`, only checks that the process exists.
pub fn runs_in(pid: Pid, directory: &Path) -> bool {
    if Path::new("/proc/self").exists() {
        working_directory(pid).is_some_and(|found| found == directory)
    } else {
        kill(pid, None).is_ok()
    }
}

/// Whether all threads of a process have ended. Returns `None` if the process cannot be found.
pub fn is_zombie(pid: Pid) -> Option<bool> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n"))
}

/// Whether SIGSTOP has stopped all threads of a process.
pub fn is_paused(pid: Pid) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    let mut statuses = threads.flatten().map(|thread| fs::read_to_string(thread.path().join("status")));
    statuses.all(|status| status.is_ok_and(|status| status.contains("\nState:\tT")))
}

/// Finds processes whose working directory is a deleted subdirectory of `parent`, and whose standard output was the
/// file `output` there. Returns each subdirectory name and process ID.
pub fn in_deleted_directories(parent: &Path, output: &str) -> Vec<(String, Pid)> {
    let find = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
        let directory = working_directory(pid)?;
        let name = directory.strip_prefix(parent).ok()?.to_str()?.strip_suffix(" (deleted)")?;
        let stdout = fs::read_link(entry.path().join("fd/1")).ok()?;
        (stdout == parent.join(format!("{name}/{output} (deleted)"))).then(|| (name.to_owned(), pid))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(find).collect()
}

/// Distinguishes a process from a later one with the same ID.
pub struct ProcessIdentity {
    /// The process's working directory. Keeping it open preserves its inode, even if the directory is moved or deleted.
    directory: File,
}

impl ProcessIdentity {
    /// Captures the identity of a process. Requires: the process [runs in](runs_in) `directory`.
    pub fn of(_pid: Pid, directory: &Path) -> Option<ProcessIdentity> {
        Some(ProcessIdentity { directory: File::open(directory).ok()? })
    }

    /// Whether `pid` still refers to the same running process.
    pub fn runs_as(&self, pid: Pid) -> bool {
        let inode = |found: Metadata| (found.dev(), found.ino());
        let cwd = fs::metadata(format!("/proc/{pid}/cwd")).map(inode);
        cwd.is_ok_and(|cwd| self.directory.metadata().is_ok_and(|own| inode(own) == cwd))
    }
}
