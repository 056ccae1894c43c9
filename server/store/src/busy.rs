//! Tracks and kills slow scripts.
//!
//! A script registers here once it exceeds `busy-reply-threshold`. From then on, commands that would have to wait for
//! it fail with BUSY, and SCRIPT KILL, FUNCTION KILL and SHUTDOWN NOSAVE can stop it.

use parking_lot::Mutex;
use protocol::{ArgVec, ReplyError};
use session::reader;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

/// A running script or function that has exceeded `busy-reply-threshold`.
pub struct SlowScript {
    /// The SHA1 of a script or the name of a function.
    name: String,
    /// True for EVAL and EVALSHA, false for FCALL.
    is_eval: bool,
    from_master: bool,
    /// The script has run a write command, so killing it would break its atomicity.
    wrote: AtomicBool,
    killed: AtomicBool,
    /// The command that invoked the script.
    argv: ArgVec,
    started: Instant,
}

impl SlowScript {
    reader!(name: &str);
    reader!(is_eval: bool);
    reader!(argv: &ArgVec);
    reader!(started: Instant);

    pub fn new(name: String, is_eval: bool, from_master: bool, argv: ArgVec, started: Instant) -> SlowScript {
        SlowScript { name, is_eval, from_master, wrote: false.into(), killed: false.into(), argv, started }
    }

    /// Records that the script has written, after which [`SlowScripts::kill`] refuses to kill it.
    pub fn note_write(&self) {
        self.wrote.store(true, Ordering::Relaxed);
    }

    pub fn is_killed(&self) -> bool {
        self.killed.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
pub struct SlowScripts {
    count: AtomicUsize,
    runs: Mutex<Vec<Arc<SlowScript>>>,
    /// The process is about to exit without saving, so all scripts must stop without propagating their writes.
    ending: AtomicBool,
}

impl SlowScripts {
    #[inline]
    pub fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    pub fn register(&self, run: Arc<SlowScript>) {
        let mut runs = self.runs.lock();
        runs.push(run);
        self.count.store(runs.len(), Ordering::Relaxed);
    }

    pub fn unregister(&self, run: &Arc<SlowScript>) {
        let mut runs = self.runs.lock();
        runs.retain(|other| !Arc::ptr_eq(other, run));
        self.count.store(runs.len(), Ordering::Relaxed);
    }

    pub fn set_ending(&self, ending: bool) {
        self.ending.store(ending, Ordering::Relaxed);
    }

    #[inline]
    pub fn is_ending(&self) -> bool {
        self.ending.load(Ordering::Relaxed)
    }

    /// Returns the longest-running slow script.
    pub fn oldest(&self) -> Option<Arc<SlowScript>> {
        self.runs.lock().iter().min_by_key(|run| run.started).cloned()
    }

    /// Returns the BUSY error for commands that would have to wait for a slow script.
    pub fn refusal(&self) -> ReplyError {
        let is_eval = self.oldest().is_none_or(|run| run.is_eval);
        os::identity::naming_server(if is_eval { SLOW_SCRIPT } else { SLOW_FUNCTION })
    }

    /// Kills one slow script. `eval` is true for SCRIPT KILL and false for FUNCTION KILL.
    pub fn kill(&self, eval: bool) -> Result<(), ReplyError> {
        let runs = self.runs.lock();
        let mut error = NOT_BUSY;
        for run in runs.iter() {
            error = if run.from_master {
                FROM_MASTER
            } else if run.wrote.load(Ordering::Relaxed) {
                HAS_WRITTEN
            } else if eval && !run.is_eval {
                SLOW_FUNCTION
            } else if !eval && run.is_eval {
                SLOW_SCRIPT
            } else {
                run.killed.store(true, Ordering::Relaxed);
                return Ok(());
            };
        }
        Err(error)
    }
}

pub(crate) const SLOW_SCRIPT: ReplyError = ReplyError::fixed(
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
);
pub(crate) const SLOW_FUNCTION: ReplyError = ReplyError::fixed(
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
);
const NOT_BUSY: ReplyError = ReplyError::fixed("NOTBUSY No scripts in execution right now.");
const FROM_MASTER: ReplyError = ReplyError::fixed(
    "UNKILLABLE The busy script was sent by a master instance in the context of replication and cannot be killed.",
);
const HAS_WRITTEN: ReplyError = ReplyError::fixed(
    "UNKILLABLE Sorry the script already executed write commands against the dataset. Stopping it would \
     leave its changes half done. Let it finish, or run SHUTDOWN NOSAVE to exit without saving.",
);
