//! Counts Ctrl-C, SIGTERM and SIGHUP instead of ending the process, so that commands can stop their nodes first.

use crate::error::Error;
use nix::sys::signal::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};

/// The number of signals so far. Functions that wait must check it, and return after the first signal.
#[derive(Clone, Default)]
pub struct Interrupt(Arc<Received>);

#[derive(Default)]
struct Received {
    count: AtomicUsize,
    last: AtomicI32,
}

impl Interrupt {
    /// Installs the signal handlers. From then on, the signals end the process only at a question.
    pub fn catch_signals() -> Result<Interrupt, Error> {
        let interrupt = Interrupt::default();
        let hangup = (!ignores_hangup()).then_some(SIGHUP);
        let mut signals = Signals::new([SIGINT, SIGTERM].into_iter().chain(hangup))
            .map_err(|error| Error::file("take over", "the signals", error))?;
        let received = Arc::clone(&interrupt.0);
        std::thread::spawn(move || {
            for signal in signals.forever() {
                if crate::prompt::is_asking() {
                    // This fails only for an unknown signal.
                    let _ = signal_hook::low_level::emulate_default_handler(signal);
                }
                received.last.store(signal, Ordering::SeqCst);
                received.count.fetch_add(1, Ordering::SeqCst);
            }
        });
        Ok(interrupt)
    }

    pub fn count(&self) -> usize {
        self.0.count.load(Ordering::SeqCst)
    }

    pub fn last_signal(&self) -> Option<Signal> {
        Signal::try_from(self.0.last.load(Ordering::SeqCst)).ok()
    }

    pub fn check(&self) -> Result<(), Error> {
        if self.count() > 0 { Err(Error::Interrupted) } else { Ok(()) }
    }
}

/// Whether the process was started by `nohup`.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) != 0)
}
