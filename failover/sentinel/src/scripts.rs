//! Schedules the user scripts requested by the state machine ([`SentinelAction::RunScript`](crate::SentinelAction::RunScript)).
//!
//! ```text
//!              Start                          exit code 0 or from 2 on, or the tenth attempt
//!   scheduled ───────▶ running ─────────────────────────────────────────────────────────────▶ (removed)
//!       ▲                 │ exit code 1, or ended by a signal: wait 30 s, then 60 s, 120 s…
//!       └─────────────────┘
//! ```
//!
//! A script that runs for more than a minute is killed, and then retried like any other script terminated by a signal.

use crate::timing::TimingConfig;
use std::collections::VecDeque;

const MAX_RUNNING: usize = 16;
const MAX_QUEUED: usize = 256;
const MAX_ATTEMPTS: u32 = 10;

/// Identifies a script in the queue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ScriptId(u64);

/// A script's exit status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptExit {
    Code(i32),
    Signal(i32),
}

/// A task for the caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScriptAction {
    /// Start this process. Call [`ScriptQueue::ended`] when it exits, or immediately with signal 99 if it cannot be
    /// started.
    Start { script: ScriptId, path: String, args: Vec<String> },
    /// Emit `-script-timeout PATH PID`, and kill the process with SIGKILL.
    Kill { script: ScriptId, path: String },
    /// Write `channel text` to the log as a warning, and publish `text` on `channel`.
    Emit { channel: &'static str, text: String },
}

/// A script in the reply to SENTINEL PENDING-SCRIPTS. The caller adds the process ID.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingScript {
    pub id: ScriptId,
    /// The path and the arguments.
    pub argv: Vec<String>,
    pub is_running: bool,
    /// `run-time` of a running script, `run-delay` of a scheduled one.
    pub time_ms: i64,
    pub attempts: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ScriptJobState {
    Scheduled { not_before_ms: i64 },
    Running { since_ms: i64, is_killed: bool },
}

struct ScriptJob {
    id: ScriptId,
    path: String,
    args: Vec<String>,
    attempts: u32,
    state: ScriptJobState,
}

impl ScriptJob {
    fn is_running(&self) -> bool {
        matches!(self.state, ScriptJobState::Running { .. })
    }
}

/// The running and scheduled scripts, oldest first.
#[derive(Default)]
pub struct ScriptQueue {
    jobs: VecDeque<ScriptJob>,
    added: u64,
}

impl ScriptQueue {
    /// Adds a script. If the queue is full, drops the oldest script that is not running.
    pub fn push(&mut self, now_ms: i64, path: String, args: Vec<String>) {
        self.added += 1;
        let state = ScriptJobState::Scheduled { not_before_ms: now_ms };
        self.jobs.push_back(ScriptJob { id: ScriptId(self.added), path, args, attempts: 0, state });
        if self.jobs.len() > MAX_QUEUED
            && let Some(oldest) = self.jobs.iter().position(|job| !job.is_running())
        {
            self.jobs.remove(oldest);
        }
    }

    /// Starts scripts that are due, and kills those that have timed out. Must be called on every tick.
    pub fn tick(&mut self, now_ms: i64, timing: &TimingConfig, out: &mut Vec<ScriptAction>) {
        let mut running = self.running();
        for job in &mut self.jobs {
            match &mut job.state {
                ScriptJobState::Scheduled { not_before_ms }
                    if *not_before_ms <= now_ms && running < MAX_RUNNING =>
                {
                    running += 1;
                    job.attempts += 1;
                    job.state = ScriptJobState::Running { since_ms: now_ms, is_killed: false };
                    let path = job.path.clone();
                    let args = job.args.clone();
                    out.push(ScriptAction::Start { script: job.id, path, args });
                }
                ScriptJobState::Running { since_ms, is_killed }
                    if !*is_killed && now_ms - *since_ms > timing.script_runtime_ms =>
                {
                    *is_killed = true;
                    out.push(ScriptAction::Kill { script: job.id, path: job.path.clone() });
                }
                _ => {}
            }
        }
    }

    /// Removes a script that has ended, or schedules its next attempt.
    pub fn ended(
        &mut self,
        now_ms: i64,
        timing: &TimingConfig,
        script: ScriptId,
        exit: ScriptExit,
        out: &mut Vec<ScriptAction>,
    ) {
        let Some(at) = self.jobs.iter().position(|job| job.id == script) else { return };
        let job = &mut self.jobs[at];
        let wants_retry = matches!(exit, ScriptExit::Code(1) | ScriptExit::Signal(_));
        if wants_retry && job.attempts < MAX_ATTEMPTS {
            let pause_ms = timing.script_retry_ms << (job.attempts.max(1) - 1);
            job.state = ScriptJobState::Scheduled { not_before_ms: now_ms + pause_ms };
            return;
        }
        let (signal, code) = match exit {
            ScriptExit::Code(code) => (0, code),
            ScriptExit::Signal(signal) => (signal, 0),
        };
        if exit != ScriptExit::Code(0) {
            let text = format!("{} {signal} {code}", job.path);
            out.push(ScriptAction::Emit { channel: "-script-error", text });
        }
        self.jobs.remove(at);
    }

    /// Returns the number of running scripts, for INFO.
    pub fn running(&self) -> usize {
        self.jobs.iter().filter(|job| job.is_running()).count()
    }

    /// SENTINEL PENDING-SCRIPTS.
    pub fn pending(&self, now_ms: i64) -> Vec<PendingScript> {
        let view = |job: &ScriptJob| PendingScript {
            id: job.id,
            argv: std::iter::once(&job.path).chain(&job.args).cloned().collect(),
            is_running: job.is_running(),
            time_ms: match job.state {
                ScriptJobState::Scheduled { not_before_ms } => (not_before_ms - now_ms).max(0),
                ScriptJobState::Running { since_ms, .. } => now_ms - since_ms,
            },
            attempts: job.attempts,
        };
        self.jobs.iter().map(view).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tick(queue: &mut ScriptQueue, now_ms: i64) -> Vec<ScriptAction> {
        let mut out = Vec::new();
        queue.tick(now_ms, &TimingConfig::default(), &mut out);
        out
    }

    fn end(queue: &mut ScriptQueue, now_ms: i64, exit: ScriptExit) -> Vec<ScriptAction> {
        let mut out = Vec::new();
        let id = queue.pending(now_ms)[0].id;
        queue.ended(now_ms, &TimingConfig::default(), id, exit, &mut out);
        out
    }

    #[test]
    fn exit_code_1_causes_ten_attempts() {
        let mut queue = ScriptQueue::default();
        queue.push(0, "/script".to_owned(), vec!["+sdown".to_owned()]);
        let mut now_ms = 0;
        for attempt in 1..=10 {
            assert_eq!(tick(&mut queue, now_ms).len(), 1, "attempt {attempt}");
            let actions = end(&mut queue, now_ms, ScriptExit::Code(1));
            if attempt == 10 {
                let text = "/script 0 1".to_owned();
                assert_eq!(actions, [ScriptAction::Emit { channel: "-script-error", text }]);
                break;
            }
            let pause_ms = queue.pending(now_ms)[0].time_ms;
            assert_eq!(pause_ms, 30_000 << (attempt - 1));
            assert_eq!(tick(&mut queue, now_ms + pause_ms - 1), []);
            now_ms += pause_ms;
        }
        assert_eq!(queue.pending(now_ms), []);
    }

    #[test]
    fn a_script_that_hangs_is_killed_once() {
        let mut queue = ScriptQueue::default();
        queue.push(0, "/script".to_owned(), Vec::new());
        tick(&mut queue, 0);
        assert_eq!(tick(&mut queue, 60_000), []);
        assert_eq!(tick(&mut queue, 60_001).len(), 1);
        assert_eq!(tick(&mut queue, 60_100), []);
        assert_eq!(end(&mut queue, 60_200, ScriptExit::Signal(9)), []);
        assert!(!queue.pending(60_200)[0].is_running);
    }

    #[test]
    fn the_queue_is_limited() {
        let mut queue = ScriptQueue::default();
        for number in 0..300 {
            queue.push(0, format!("/{number}"), Vec::new());
            if number == 20 {
                assert_eq!(tick(&mut queue, 0).len(), 16);
            }
        }
        let pending = queue.pending(0);
        assert_eq!((pending.len(), queue.running()), (256, 16));
        assert_eq!(pending[16].argv, ["/60"], "the oldest scheduled scripts are removed");
    }
}
