//! The steps that `balas cluster up` and `balas sentinel up` have in common.

use super::certificates::Certificates;
use super::folder::{DeploymentFolder, NodeFolder};
use super::process::{self, Launcher, Started};
use crate::clock::pause;
use crate::error::Error;
use crate::interrupt::Interrupt;
use crate::table;
use client::{Auth, Info};
use std::fmt;
use std::io::{IsTerminal, Write};

/// The time between two updates of the printed state.
const WATCH_PERIOD_MS: u64 = 1000;

/// Returns the password and the TLS configuration for connections to the nodes. Renews certificates that expire soon.
pub fn prepare_auth(password: Option<String>, folder: &DeploymentFolder) -> Result<Auth, Error> {
    if folder.has_tls() {
        Certificates::of(&folder.path).renew()?;
    }
    Ok(Auth::new(password, folder.tls()?))
}

/// Starts the nodes that do not run, and waits until they reply. Appends them to `started`, also after an error.
pub fn start_stopped<'a>(
    launcher: &Launcher,
    nodes: impl Iterator<Item = &'a NodeFolder>,
    started: &mut Vec<Started>,
    auth: &Auth,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    let stopped: Vec<_> = nodes.filter(|node| process::pid_of(node).is_none()).collect();
    for port in stopped.iter().flat_map(|node| node.ports()) {
        process::check_port_free(port)?;
    }
    let first = started.len();
    for node in stopped {
        started.push(launcher.start(node)?);
    }
    for node in &mut started[first..] {
        node.wait_ready(auth, interrupt)?;
    }
    Ok(())
}

/// Stops the nodes that this command has started, and removes the folders that it has created.
pub fn undo(folder: &mut DeploymentFolder, started: &[Started], interrupt: &Interrupt) {
    let nodes: Vec<_> = started.iter().map(|started| started.node.clone()).collect();
    if let Err(error) = process::stop_all(&nodes, interrupt) {
        print_error!("balas: {error}");
    }
    folder.remove_created();
}

/// The state of a deployment for the user.
pub struct Summary {
    pub state: String,
    pub load: Load,
}

/// The load of several nodes together.
#[derive(Default)]
pub struct Load {
    keys: u64,
    memory_bytes: u64,
    commands_per_second: u64,
}

impl Load {
    /// Adds the load of a node. The keys of replicas do not count.
    pub fn add(&mut self, info: &Info) {
        self.keys += if info.text("role") == "master" { info.keys() } else { 0 };
        self.memory_bytes += info.number("used_memory").unwrap_or(0);
        self.commands_per_second += info.number("instantaneous_ops_per_sec").unwrap_or(0);
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let memory = table::bytes(self.memory_bytes);
        write!(f, "{} keys, {memory}, {} commands/s", self.keys, self.commands_per_second)
    }
}

/// Like [`watch`], but prints nothing.
pub fn wait_silently(started: &mut [Started], interrupt: &Interrupt) {
    while pause(WATCH_PERIOD_MS, interrupt).is_ok() {
        remove_zombies(started);
    }
}

pub fn remove_zombies(started: &mut [Started]) {
    for node in started {
        node.is_running();
    }
}

/// Prints the state until the user interrupts the command. On a terminal, updates one line. Otherwise, prints a line
/// each time the state changes.
pub fn watch(started: &mut [Started], interrupt: &Interrupt, summary: impl Fn() -> Summary) {
    let mut out = std::io::stdout();
    let is_terminal = out.is_terminal();
    let mut last_state = String::new();
    while pause(WATCH_PERIOD_MS, interrupt).is_ok() {
        remove_zombies(started);
        let Summary { state, load } = summary();
        // Errors are ignored: if the terminal is closed, SIGHUP ends the loop.
        if is_terminal {
            let _ = write!(out, "\r\x1b[K{state}, {load}");
        } else if state != last_state {
            let _ = writeln!(out, "{state}");
            last_state = state;
        }
        let _ = out.flush();
    }
    if is_terminal {
        let _ = writeln!(out);
    }
}
