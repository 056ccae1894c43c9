//! `daemonize yes`: moves the server to the background.
#![allow(unsafe_code)]

use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout, fork, setsid};
use std::fs::File;
use std::io;

/// Forks, and returns in the child, which has a new session and no terminal. The parent exits with 0.
///
/// The child does not re-execute the program, so it keeps the process name and the parsed configuration. This matters
/// because a configuration from a pipe or a temporary file may not be readable twice.
///
/// Requires: no other thread is running.
pub(super) fn detach() -> io::Result<()> {
    // SAFETY: there is only one thread, so the child cannot inherit a lock or a half-finished update from another one.
    if unsafe { fork() }?.is_parent() {
        std::process::exit(0);
    }
    setsid()?;
    // As in Redis, tolerate a missing /dev/null, for example in a chroot.
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        dup2_stdin(&null)?;
        dup2_stdout(&null)?;
        dup2_stderr(&null)?;
    }
    Ok(())
}
