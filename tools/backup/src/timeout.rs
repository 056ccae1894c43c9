//! Retry deadlines for transient errors, and signal handling for backups.

use common::clock::{self, POLL_MS, Stopwatch};
use common::{Error, InterruptCounter, print_line};
use indicatif::ProgressBar;
use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

/// How long a problem must last before it is printed. Also the maximum delay between retries.
const NOTICE_MS: u64 = 1000;
/// The grace period for cleanup after a signal.
const CLEANUP_MS: u64 = 5000;

static SIGNALS: OnceLock<InterruptCounter> = OnceLock::new();

/// Installs signal handlers, so that [`check_signal`] fails once a signal has arrived. The process exits at most
/// [`CLEANUP_MS`] after the signal, even if a node or a disk hangs.
pub(crate) fn catch_signals() -> Result<(), Error> {
    let interrupt = InterruptCounter::catch_signals()?;
    let interrupt = SIGNALS.get_or_init(|| interrupt);
    std::thread::spawn(move || {
        let _ = clock::pause(u64::MAX, interrupt);
        sleep(CLEANUP_MS);
        common::interrupt_message::print();
        std::process::exit(1);
    });
    Ok(())
}

pub(crate) fn check_signal() -> Result<(), Error> {
    SIGNALS.get().map_or(Ok(()), InterruptCounter::check)
}

pub(crate) fn has_signal() -> bool {
    check_signal().is_err()
}

pub(crate) fn unix_ms() -> i64 {
    clock::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

pub(crate) fn sleep(ms: u64) {
    let _ = clock::pause(ms, &InterruptCounter::default());
}

#[derive(Clone)]
pub(crate) struct RetryDeadline {
    limit_ms: u64,
    /// The time since the first error, or `None` if there has been no error since the last reset.
    waited: Option<Stopwatch>,
    /// The problem that was printed last.
    shown: String,
    /// The progress bar, which is suspended while a message is printed.
    pub bar: ProgressBar,
}

impl RetryDeadline {
    pub(crate) fn new(limit_s: u32) -> RetryDeadline {
        let limit_ms = u64::from(limit_s) * 1000;
        let bar = ProgressBar::hidden();
        RetryDeadline { limit_ms, waited: None, shown: String::new(), bar }
    }

    /// Resets the deadline after progress has been made.
    pub(crate) fn renew(&mut self) {
        self.waited = None;
    }

    /// Sleeps until the next retry. Returns the error instead if it is permanent or the deadline has passed.
    pub(crate) fn wait(&mut self, error: Error) -> Result<(), Error> {
        let waited_ms = self.waited.get_or_insert_with(Stopwatch::start).elapsed_ms();
        if !error.is_temporary() || waited_ms >= self.limit_ms {
            return Err(error);
        }
        if waited_ms >= NOTICE_MS {
            self.show(&error);
        }
        sleep((waited_ms / 4).clamp(POLL_MS, NOTICE_MS));
        Ok(())
    }

    /// Sleeps until the next retry, for an error that does not count toward the deadline.
    pub(crate) fn wait_without_limit(&mut self, error: &Error) {
        self.show(error);
        self.renew();
        sleep(NOTICE_MS);
    }

    fn show(&mut self, error: &Error) {
        let text = error.to_string();
        if text != self.shown {
            self.bar.suspend(|| print_line!("Waiting: {text}"));
            self.shown = text;
        }
    }
}
