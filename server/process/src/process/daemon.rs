//! `daemonize yes`: the process starts itself again in a new session, and ends.
//!
//! It does not fork, because a fork copies only the calling thread. Starting again also needs no unsafe code.

use config::bytes_of;
use std::io::{self, Write};
use std::process::{Command, Stdio};

/// The environment variable that marks the new process.
const MARK: &str = "BALAS_DAEMON";

/// Whether this is the new process.
pub(super) fn is_daemon() -> bool {
    std::env::var_os(MARK).is_some()
}

/// Starts the new process. `stdin` is the text that was read from standard input, which it reads again.
pub(super) fn start(stdin: Option<&str>) -> io::Result<()> {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let mut command = Command::new(std::env::current_exe()?);
    std::os::unix::process::CommandExt::arg0(&mut command, name);
    command.args(args).env(MARK, "1").stdout(Stdio::null()).stderr(Stdio::null());
    command.stdin(if stdin.is_some() { Stdio::piped() } else { Stdio::null() });
    let mut child = command.spawn()?;
    if let (Some(text), Some(mut pipe)) = (stdin, child.stdin.take()) {
        pipe.write_all(&bytes_of(text))?;
    }
    Ok(())
}

/// Leaves the terminal's session, if this is the new process.
pub(super) fn detach() {
    if is_daemon() {
        // This fails only for the leader of a process group, which has its own session already.
        let _ = nix::unistd::setsid();
    }
}
