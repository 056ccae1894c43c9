//! Portable helpers for managing local processes and ports. `linux/tools.rs` documents the interface.

use nix::unistd::Pid;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use sysinfo::{Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

/// Locks a TCP port by binding the UDP port with the same number. Unlike a lock file, this works across users and
/// leaves nothing behind.
pub fn lock_port(port: u16) -> Option<OwnedFd> {
    UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok().map(OwnedFd::from)
}

/// Whether the port can be bound and nothing accepts connections on it. Binding alone is not enough: macOS allows
/// binding 127.0.0.1 while another program listens on all addresses.
pub fn is_port_free(port: u16) -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let can_bind = TcpListener::bind(address).is_ok();
    can_bind && TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_err()
}

/// Does nothing, because macOS has no parent-death signal. A temporary deployment also runs a cleanup process, which
/// kills the nodes when its pipe to the parent closes.
pub fn die_with_parent() -> nix::Result<()> {
    Ok(())
}

/// Whether this process ignores `signal`. Calling `sigaction` would need `unsafe`, so this tests whether a child
/// process, which inherits ignored signals, survives the signal.
pub fn is_ignored(signal: i32) -> bool {
    let shell = Command::new("/bin/sh").args(["-c", &format!("kill -{signal} $$")]).output();
    shell.is_ok_and(|shell| shell.status.success())
}

pub fn working_directory(pid: Pid) -> Option<PathBuf> {
    let details = basics().with_cwd(UpdateKind::Always);
    inspect(id(pid), details, |process| process.cwd().map(Path::to_owned))?
}

pub fn runs_in(pid: Pid, directory: &Path) -> bool {
    working_directory(pid).is_some_and(|found| found == directory)
}

pub fn is_zombie(pid: Pid) -> Option<bool> {
    all_threads_are(pid, ProcessStatus::Zombie)
}

pub fn is_paused(pid: Pid) -> bool {
    all_threads_are(pid, ProcessStatus::Stop) == Some(true)
}

/// Finds nothing, because there is no portable way to get the former path of a deleted file.
pub fn in_deleted_directories(_parent: &Path, _output: &str) -> Vec<(String, Pid)> {
    Vec::new()
}

pub struct ProcessIdentity {
    start_seconds: u64,
}

impl ProcessIdentity {
    pub fn of(pid: Pid, _directory: &Path) -> Option<ProcessIdentity> {
        inspect(id(pid), basics(), |process| ProcessIdentity { start_seconds: process.start_time() })
    }

    pub fn runs_as(&self, pid: Pid) -> bool {
        inspect(id(pid), basics(), Process::start_time) == Some(self.start_seconds)
            && is_zombie(pid) == Some(false)
    }
}

/// Whether all threads have the `wanted` status. macOS lists no threads, so only the process status is checked there.
fn all_threads_are(pid: Pid, wanted: ProcessStatus) -> Option<bool> {
    inspect(id(pid), basics().with_tasks(), |process| {
        let threads = process.tasks().into_iter().flatten();
        let mut statuses = threads.filter_map(|&thread| inspect(thread, basics(), Process::status));
        process.status() == wanted && statuses.all(|status| status == wanted)
    })
}

fn inspect<T>(pid: sysinfo::Pid, details: ProcessRefreshKind, read: impl FnOnce(&Process) -> T) -> Option<T> {
    // Use a fresh `System`, because a reused one keeps stale values.
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, details);
    system.process(pid).map(read)
}

fn basics() -> ProcessRefreshKind {
    ProcessRefreshKind::nothing().without_tasks()
}

fn id(pid: Pid) -> sysinfo::Pid {
    sysinfo::Pid::from_u32(pid.as_raw().cast_unsigned())
}
