//! Runs Sentinel's notification and reconfiguration scripts as child processes.

use super::Sentinel;
use super::links::InboxMessage;
use ::sentinel::{LogLevel, PendingScript, ScriptAction, ScriptExit, ScriptId, ScriptQueue, TimingConfig};
use config::path_of;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use os::{clock, log};
use std::collections::HashMap;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::sync::Arc;

/// The exit status reported for a script that cannot be started, as in Redis.
const NOT_STARTED: ScriptExit = ScriptExit::Signal(99);

/// The running and queued scripts.
#[derive(Default)]
pub(super) struct ScriptRunner {
    pub queue: ScriptQueue,
    processes: HashMap<ScriptId, Pid>,
}

/// A finished script and its exit status.
pub(super) type FinishedScript = (ScriptId, ScriptExit);

impl Sentinel {
    /// Returns the running and queued scripts, with the PID of each running one.
    pub fn pending_scripts(&self) -> Vec<(PendingScript, Option<i32>)> {
        let core = self.core.lock();
        let pending = core.scripts.queue.pending(clock::steady_ms()).into_iter();
        let pid_of = |script: &PendingScript| core.scripts.processes.get(&script.id).map(|pid| pid.as_raw());
        pending.map(|script| (pid_of(&script), script)).map(|(pid, script)| (script, pid)).collect()
    }

    /// Starts scripts that are due, and kills those that run for too long.
    pub(super) fn run_scripts(self: &Arc<Self>) {
        self.with_scripts(|scripts, timing, out| scripts.queue.tick(clock::steady_ms(), timing, out));
    }

    pub(super) fn script_ended(self: &Arc<Self>, (script, exit): FinishedScript) {
        let note_end = |scripts: &mut ScriptRunner, timing: &TimingConfig, out: &mut Vec<ScriptAction>| {
            scripts.processes.remove(&script);
            scripts.queue.ended(clock::steady_ms(), timing, script, exit, out);
        };
        self.with_scripts(note_end);
    }

    /// Spawns a script, and a thread that waits for it to exit.
    fn start_script(self: &Arc<Self>, path: &str, args: &[String], script: ScriptId) -> std::io::Result<Pid> {
        // Prefix relative paths with `./`, so that a bare name is resolved in the working directory instead of PATH.
        let program = Path::new(".").join(path_of(path));
        let mut child = Command::new(program).args(args.iter().map(|arg| path_of(arg))).spawn()?;
        let pid = Pid::from_raw(child.id() as i32);
        let sentinel = self.clone();
        let wait = move || {
            let exit = child.wait().map_or(NOT_STARTED, exit_of);
            sentinel.inbox.send(InboxMessage::ScriptEnded((script, exit)));
        };
        std::thread::Builder::new().name("script".to_owned()).spawn(wait)?;
        Ok(pid)
    }

    /// Calls `f` with the script queue, and performs the actions that it produces.
    fn with_scripts(
        self: &Arc<Self>,
        f: impl FnOnce(&mut ScriptRunner, &TimingConfig, &mut Vec<ScriptAction>),
    ) {
        let mut core = self.core.lock();
        let super::SentinelState { scripts, timing, .. } = &mut *core;
        let mut actions = Vec::new();
        f(scripts, timing, &mut actions);
        for action in actions {
            match action {
                ScriptAction::Start { script, path, args } => match self.start_script(&path, &args, script) {
                    Ok(pid) => drop(scripts.processes.insert(script, pid)),
                    Err(error) => {
                        log::warning(&format!("The script {path} cannot be started: {error}"));
                        self.inbox.send(InboxMessage::ScriptEnded((script, NOT_STARTED)));
                    }
                },
                ScriptAction::Kill { script, path } => {
                    if let Some(pid) = scripts.processes.get(&script) {
                        self.emit(LogLevel::Warning, "-script-timeout", &format!("{path} {pid}"));
                        // Ignore errors: the process may have just exited.
                        let _ = kill(*pid, Signal::SIGKILL);
                    }
                }
                ScriptAction::Emit { channel, text } => self.emit(LogLevel::Warning, channel, &text),
            }
        }
    }
}

fn exit_of(status: ExitStatus) -> ScriptExit {
    match (status.code(), status.signal()) {
        (Some(code), _) => ScriptExit::Code(code),
        (None, signal) => ScriptExit::Signal(signal.unwrap_or_default()),
    }
}
