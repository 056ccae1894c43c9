//! How long the commands wait for the end of a temporary error.

use common::print_line;
use indicatif::ProgressBar;
use std::time::UNIX_EPOCH;
use survey::clock::{self, POLL_MS, Stopwatch};
use survey::{Error, Interrupt};

/// The user hears of a problem that lasts this long. It is also the longest time between two attempts.
const NOTICE_MS: u64 = 1000;

pub fn unix_ms() -> i64 {
    clock::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Signals end these commands at once, because they leave nothing behind that they would have to undo.
pub fn sleep(ms: u64) {
    let _ = clock::pause(ms, &Interrupt::default());
}

#[derive(Clone)]
pub struct Patience {
    limit_ms: u64,
    /// The time since the first of the present problems.
    waited: Option<Stopwatch>,
    /// The problem that was printed last.
    shown: String,
    /// It is hidden while a line is printed.
    pub bar: ProgressBar,
}

impl Patience {
    pub fn new(limit_s: u32) -> Patience {
        let (limit_ms, bar) = (u64::from(limit_s) * 1000, ProgressBar::hidden());
        Patience { limit_ms, waited: None, shown: String::new(), bar }
    }

    /// Notes progress: the next problem gets the whole time.
    pub fn renew(&mut self) {
        self.waited = None;
    }

    /// Returns the error if it cannot pass, or if the time is over. Otherwise, waits until the next attempt is due.
    pub fn wait(&mut self, error: Error) -> Result<(), Error> {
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

    /// Waits until the next attempt is due, after a problem that does not count for the limit.
    pub fn wait_without_limit(&mut self, error: &Error) {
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
