//! The process that removes a temporary cluster: it kills the nodes and removes the directory.
//!
//! Cleanup starts when this process's standard input closes, as it does if `balas cluster run` is killed, or when the
//! directory disappears. Nodes that the user's command has restarted are killed too.

use common::clock::wait_for;
use common::{Error, InterruptCounter};
use local::dir::{DeploymentDir, DeploymentKind, NodeDir};
use local::process;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use platform::tools::ProcessIdentity;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The prefix of a temporary cluster's directory name. The cleaner refuses to remove any other directory.
pub(super) const PREFIX: &str = "balas-run-";

/// How often the directory is checked.
const POLL: Duration = Duration::from_millis(100);
const KILL_TIMEOUT_MS: u64 = 10_000;

/// A handle to the child process that executes [`run`]. Dropping it triggers the cleanup and waits for it.
pub(super) struct CleanupProcess(Child);

impl CleanupProcess {
    pub(super) fn start(path: &Path) -> Result<CleanupProcess, Error> {
        let program = process::this_program()?;
        let mut command = Command::new(&program);
        command.args(["cluster", "clean-up", "--"]).arg(path).stdin(Stdio::piped()).stdout(Stdio::null());
        // A separate process group shields the cleaner from Ctrl-C.
        command
            .process_group(0)
            .spawn()
            .map(CleanupProcess)
            .map_err(|error| Error::file("start", program, error))
    }
}

impl Drop for CleanupProcess {
    fn drop(&mut self) {
        // `wait` closes the child's standard input, which starts the cleanup. Ignore the result: the child prints its
        // own errors.
        let _ = self.0.wait();
    }
}

/// A node's process, with enough information to identify it after its PID file has been deleted.
struct NodeProcess {
    pid: Pid,
    identity: ProcessIdentity,
}

impl NodeProcess {
    fn of(node: &NodeDir) -> Option<NodeProcess> {
        let pid = process::pid_of(node)?;
        Some(NodeProcess { pid, identity: ProcessIdentity::of(pid, &node.path)? })
    }

    /// Kills the process. Returns false if it has already exited.
    fn kill(&self) -> bool {
        self.identity.runs_as(self.pid) && kill(self.pid, Signal::SIGKILL).is_ok()
    }
}

/// Waits until standard input is closed or `path` is gone, then kills the nodes and removes `path`.
pub(super) fn run(path: &Path) -> Result<(), Error> {
    if !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX)) {
        return Err(Error::Usage(format!("{} was not created by 'balas cluster run'", path.display())));
    }
    let (input_open, input_end) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        // Treat an error as the end of the input.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(input_open);
    });
    let mut nodes = BTreeMap::new();
    let mut is_needed = true;
    while is_needed && path.exists() {
        is_needed = input_end.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout);
        // Ignore read errors: another process may be removing the directory.
        let find = |deployment| DeploymentDir::find(path, deployment);
        if let Ok(Some(dir)) = find(DeploymentKind::Cluster).or_else(|_| find(DeploymentKind::Sentinel)) {
            nodes.extend(dir.nodes.iter().filter_map(|node| Some((node.port, NodeProcess::of(node)?))));
        }
    }
    wait_for("the nodes to exit", KILL_TIMEOUT_MS, &InterruptCounter::default(), || {
        let killed = nodes.values().filter(|node| node.kill()).count();
        Ok((killed == 0).then_some(()))
    })?;
    local::dir::remove(path)
}
