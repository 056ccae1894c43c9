//! Starts and stops node processes.

use crate::dir::{LocalNodeRole, NodeDir};
use client::{Client, ClientError, ConnectConfig};
use common::clock::{Stopwatch, pause_since, wait_for};
use common::{Error, InterruptCounter, print_error};
use nix::sys::signal::{Signal, kill as send_signal, killpg};
use nix::unistd::Pid;
use platform::tools::{die_with_parent, is_paused, is_port_free, is_zombie, runs_in, working_directory};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The maximum time from the start of a node to its first reply, not including the time to load its data.
const START_TIMEOUT_MS: u64 = 30_000;

/// How long a node may take to save its data and exit before it is killed.
const STOP_TIMEOUT_MS: u64 = 60_000;

/// The message that a node logs when it fails to shut down after SIGTERM.
const SHUTDOWN_ERROR: &str = "Errors trying to shut down the server";

/// The maximum number of lines of node output to quote in an error message.
const OUTPUT_LINES_MAX: usize = 15;

/// The command that starts a node: `balas server <conf> …` or `balas sentinel <conf> …` with this binary, or
/// `<path> <conf> …` with another one.
pub struct NodeLauncher {
    program: PathBuf,
    role: Option<&'static str>,
    /// The path of the current executable, set only if nodes must die with this thread. Each node is then started
    /// through `balas cluster tied-node`, which requests a parent-death signal and execs the server (see
    /// [`exec_tied_to`]).
    tie: Option<PathBuf>,
    /// Whether tests can advance the nodes' clocks.
    pub(crate) has_test_clock: bool,
}

/// A node that this process has started.
pub struct SpawnedNode {
    pub node: NodeDir,
    child: Child,
    /// The size of the node's log in bytes, just before the process was spawned.
    log_start: u64,
}

impl NodeLauncher {
    /// Creates a launcher for nodes with this role. If `program` is set, it runs instead of this binary.
    pub fn new(role: LocalNodeRole, program: Option<&Path>) -> Result<NodeLauncher, Error> {
        let Some(path) = program else {
            let word = if role == LocalNodeRole::Sentinel { "sentinel" } else { "server" };
            return Ok(NodeLauncher {
                program: this_program()?,
                role: Some(word),
                tie: None,
                has_test_clock: false,
            });
        };
        // The path must be absolute, because each node is started in its own directory. Symbolic links are not
        // resolved, because a server can depend on the name with which it is called.
        let program = std::path::absolute(path).and_then(|program| program.metadata().map(|_| program));
        Ok(NodeLauncher {
            program: program.map_err(|error| Error::file("start", path, error))?,
            role: None,
            tie: None,
            has_test_clock: false,
        })
    }

    /// Makes the kernel kill each node when the thread that spawned it exits for any reason. Linux only.
    pub fn tied_to_this_thread(self) -> Result<NodeLauncher, Error> {
        Ok(NodeLauncher { tie: Some(this_program()?), ..self })
    }

    fn command(&self) -> Command {
        let Some(tie) = &self.tie else { return Command::new(&self.program) };
        let mut command = Command::new(tie);
        command.args(["cluster", "tied-node", &std::process::id().to_string(), "--"]).arg(&self.program);
        command
    }

    /// Starts a node in its directory. The node gets its own process group, so that Ctrl-C does not send it a signal.
    pub fn start(&self, node: &NodeDir) -> Result<SpawnedNode, Error> {
        let output = config::private_file()
            .truncate(true)
            .open(node.output_path())
            .map_err(|error| Error::file("write", node.output_path(), error))?;
        let errors = output.try_clone().map_err(|error| Error::file("open", node.output_path(), error))?;
        let log_start = log_len(node);
        // Start with the HTTP port disabled, so that a port conflict cannot prevent startup. `up` enables it later.
        let closes_http_port = self.tie.is_none()
            && matches!(
                node.role,
                LocalNodeRole::ClusterNode | LocalNodeRole::Member | LocalNodeRole::Sentinel
            )
            && node.http_port().is_some();
        let child = self
            .command()
            .args(self.role)
            .arg(node.conf_path())
            // Override the paths in redis.conf. They can be wrong if the directory was moved or copied.
            .arg("--dir")
            .arg(&node.path)
            .arg("--pidfile")
            .arg(node.pid_path())
            .args(if closes_http_port { &["--http-port", "0"][..] } else { &[] })
            .current_dir(&node.path)
            .envs(self.has_test_clock.then_some((config::test_clock::VARIABLE, &node.path)))
            .env(config::test_faults::VARIABLE, &node.path)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .process_group(0)
            .spawn()
            .map_err(|error| Error::file("start", &self.program, error))?;
        // Write the PID file now, because servers that write it themselves do so only once they are ready.
        fs::write(node.pid_path(), format!("{}\n", child.id()))
            .map_err(|error| Error::file("write", node.pid_path(), error))
            .map(|()| SpawnedNode { node: node.clone(), child, log_start })
    }
}

pub fn this_program() -> Result<PathBuf, Error> {
    std::env::current_exe().map_err(|error| Error::file("find", "this program", error))
}

/// Replaces this process with `command`, arranging for it to be killed when `parent` exits. Returns only on error.
pub fn exec_tied_to(parent: i32, command: &[OsString]) -> Error {
    let (program, args) = command.split_first().expect("the command is required");
    if let Err(error) = die_with_parent() {
        return Error::file("start", program, error.into());
    }
    // Check that the parent is still alive. If it has already exited, the parent-death signal will never arrive.
    if Pid::parent().as_raw() != parent {
        return Error::Usage(format!("process {parent} is not the parent"));
    }
    Error::file("start", program, Command::new(program).args(args).exec())
}

impl SpawnedNode {
    /// Waits until the node replies to PING. There is no timeout while the node is loading its data.
    pub fn wait_ready(&mut self, auth: &ConnectConfig, interrupt: &InterruptCounter) -> Result<(), Error> {
        let address = self.node.address();
        let start = Stopwatch::start();
        let mut watch = start;
        loop {
            if !self.is_running() {
                return Err(Error::DidNotStart { port: self.node.port, output: self.output() });
            }
            match Client::connect(&address, auth).and_then(|mut client| client.call(&["PING"])) {
                Ok(_) => return Ok(()),
                Err(error) if error.code() == "LOADING" => watch = Stopwatch::start(),
                Err(error) if ["NOAUTH", "WRONGPASS", "NOPERM"].contains(&error.code()) => {
                    let reason = "does not let the user 'default' in. It must be on and have all rights. Give its password with -a";
                    return Err(Error::refused(&address, reason));
                }
                Err(error @ ClientError::Reply(_)) => return Err(error.at(&address).into()),
                Err(_) if watch.elapsed_ms() < START_TIMEOUT_MS => {}
                Err(error) => return Err(error.at(&address).into()),
            }
            pause_since(start, interrupt)?;
        }
    }

    /// Whether the process is still running. Reaps it if it has exited.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Kills the process and waits for it to exit.
    pub fn kill(&mut self) {
        // Ignore errors: this fails only if the process has already exited.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }

    /// Like [`SpawnedNode::kill`], but also kills the processes that a wrapper script has started.
    pub fn kill_group(&mut self) {
        // Once the process has been reaped, its ID can be reused.
        if self.is_running() {
            let _ = killpg(Pid::from_raw(self.child.id() as i32), Signal::SIGKILL);
        }
        self.kill();
    }

    /// Returns the last lines that the process has written to its output file and log.
    pub fn output(&self) -> String {
        let output = read_from(&self.node.output_path(), 0);
        let log = read_from(&self.node.log_path(), self.log_start);
        let all = format!("{output}\n{log}");
        let lines: Vec<&str> = all.lines().filter(|line| !line.trim().is_empty()).collect();
        lines[lines.len().saturating_sub(OUTPUT_LINES_MAX)..].join("\n")
    }
}

pub fn read_from(path: &Path, offset: u64) -> String {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(offset))?;
        file.read_to_end(&mut bytes)
    });
    // A missing file counts as empty.
    read.map_or(String::new(), |_| String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns a node's PID, or `None` if the node is not running.
///
/// A crash leaves a stale PID file, and the PID may be reused. The PID is therefore trusted only if that process has
/// the node's directory as its working directory.
pub fn pid_of(node: &NodeDir) -> Option<Pid> {
    let pid: i32 = fs::read_to_string(node.pid_path()).ok()?.trim().parse().ok()?;
    // Zero and negative PIDs would refer to process groups.
    let pid = Some(pid).filter(|&pid| pid > 0).map(Pid::from_raw)?;
    runs_in(pid, &node.path).then_some(pid)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    Running,
    Paused,
    Stopped,
}

impl ProcessState {
    pub fn of(node: &NodeDir) -> ProcessState {
        match pid_of(node) {
            Some(pid) if is_paused(pid) => ProcessState::Paused,
            Some(_) => ProcessState::Running,
            None => ProcessState::Stopped,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            ProcessState::Running => "running",
            ProcessState::Paused => "paused",
            ProcessState::Stopped => "stopped",
        }
    }
}

/// Freezes a node with SIGSTOP, and waits until that has taken effect.
pub fn pause(node: &NodeDir) -> Result<(), Error> {
    signal(node, Signal::SIGSTOP)?;
    wait_for("the node to pause", STOP_TIMEOUT_MS, &InterruptCounter::default(), || {
        Ok((ProcessState::of(node) != ProcessState::Running).then_some(()))
    })
}

pub fn resume(node: &NodeDir) -> Result<(), Error> {
    signal(node, Signal::SIGCONT)
}

/// Kills a node with SIGKILL, so that it cannot save its data.
pub fn kill(node: &NodeDir) -> Result<(), Error> {
    signal(node, Signal::SIGKILL)
}

/// Kills a node, and waits until it has released its ports.
pub fn kill_and_wait(node: &NodeDir) -> Result<(), Error> {
    let stopping = pid_of(node).map(|pid| StoppingNode { dir: node, pid, log_start: 0 });
    kill(node)?;
    wait_for("the node to exit", STOP_TIMEOUT_MS, &InterruptCounter::default(), || {
        Ok(stopping.as_ref().is_none_or(StoppingNode::has_stopped).then_some(()))
    })
}

pub fn signal(node: &NodeDir, signal: Signal) -> Result<(), Error> {
    let pid = pid_of(node).ok_or_else(|| Error::refused(&node.address(), "is not running"))?;
    send_signal(pid, signal)
        .map_err(|error| Error::file(&format!("send {signal} to the process in"), &node.path, error.into()))
}

/// Sends SIGTERM to all nodes and waits until they have stopped. Kills them if the user interrupts the command again,
/// or after a timeout. Returns the number of nodes that were running.
///
/// Sentinels are stopped first, so that stopping the master does not trigger a failover.
pub fn stop_all(nodes: &[NodeDir], interrupt: &InterruptCounter) -> Result<usize, Error> {
    let (sentinels, servers): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| node.role == LocalNodeRole::Sentinel);
    Ok(stop_together(&sentinels, interrupt)? + stop_together(&servers, interrupt)?)
}

fn stop_together(nodes: &[&NodeDir], interrupt: &InterruptCounter) -> Result<usize, Error> {
    let running = |&dir| Some(StoppingNode { dir, pid: pid_of(dir)?, log_start: 0 });
    let mut stopping: Vec<StoppingNode<'_>> = nodes.iter().filter_map(running).collect();
    for node in &mut stopping {
        node.send_sigterm()?;
    }
    let earlier_interrupts = interrupt.count();
    let waited = wait_for("the nodes to stop", STOP_TIMEOUT_MS, &InterruptCounter::default(), || {
        let mut running = 0;
        for node in stopping.iter_mut().filter(|node| !node.has_stopped()) {
            running += 1;
            if node.has_failed_to_stop() {
                node.send_sigterm()?;
            }
        }
        Ok((running == 0 || interrupt.count() > earlier_interrupts).then_some(()))
    });
    for node in stopping.iter().filter(|node| !node.has_stopped()) {
        print_error!("balas: the node on port {} has not stopped: killing it", node.dir.port);
        // Ignore errors: this fails only if the node has already exited.
        let _ = send_signal(node.pid, Signal::SIGKILL);
    }
    for node in &stopping {
        // Ignore errors: most servers remove their own PID file.
        let _ = fs::remove_file(node.dir.pid_path());
    }
    match waited {
        Ok(()) | Err(Error::TimedOut { .. }) => Ok(stopping.len()),
        Err(error) => Err(error),
    }
}

/// A running node that [`stop_all`] stops.
struct StoppingNode<'a> {
    dir: &'a NodeDir,
    pid: Pid,
    /// The size of the node's log in bytes, just before the last SIGTERM.
    log_start: u64,
}

impl StoppingNode<'_> {
    fn send_sigterm(&mut self) -> Result<(), Error> {
        self.log_start = log_len(self.dir);
        // A paused node acts on the signal only when it continues.
        match send_signal(self.pid, Signal::SIGTERM).and_then(|()| send_signal(self.pid, Signal::SIGCONT)) {
            // An error is expected if the node has stopped in the meantime.
            Err(error) if !self.has_stopped() => {
                Err(Error::file("stop the process in", &self.dir.path, error.into()))
            }
            _ => Ok(()),
        }
    }

    /// Whether the process has exited. The PID file is not enough: a server removes it early, but holds its ports until
    /// its last thread exits.
    fn has_stopped(&self) -> bool {
        let Some(is_zombie) = is_zombie(self.pid) else {
            return pid_of(self.dir) != Some(self.pid);
        };
        let is_another = working_directory(self.pid).is_some_and(|dir| dir != self.dir.path);
        is_another || is_zombie
    }

    /// Whether the node has ignored the last SIGTERM. Redis does this while it writes its first AOF, and logs an error.
    fn has_failed_to_stop(&self) -> bool {
        read_from(&self.dir.log_path(), self.log_start).contains(SHUTDOWN_ERROR)
    }
}

pub fn log_len(node: &NodeDir) -> u64 {
    fs::metadata(node.log_path()).map_or(0, |log| log.len())
}

/// Fails if any of a node's ports is in use. `ports` holds the client port, followed by any bus or voter port.
pub(crate) fn check_ports_free(role: LocalNodeRole, ports: &[u16]) -> Result<(), Error> {
    let Some(&port) = ports.iter().find(|&&port| !is_port_free(port)) else { return Ok(()) };
    let option = if role == LocalNodeRole::Sentinel { "--sentinel-port" } else { "--port" };
    let mut advice = format!("Stop that process, or create the nodes with a different {option}");
    if let Some((name, _)) = role.second_port().filter(|_| port != ports[0]) {
        advice = format!("Node {} needs it as its {name}. {advice}", ports[0]);
    }
    Err(Error::PortTaken { port, advice })
}
