//! Counts Ctrl-C, SIGTERM and SIGHUP instead of ending the process, so that commands can stop their nodes first.

use crate::error::Error;
use crate::{interrupt_message, prompt};
use nix::sys::signal::Signal;
use platform::tools::is_ignored;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};

/// Whether the command checks an [`InterruptCounter`], in which case a signal need not end the process.
static IS_CAUGHT: AtomicBool = AtomicBool::new(false);
static HAS_SIGNAL: AtomicBool = AtomicBool::new(false);

/// A shared count of the signals received. Blocking functions must poll it and return after the first signal.
#[derive(Clone, Default)]
pub struct InterruptCounter(Arc<ReceivedSignals>);

#[derive(Default)]
struct ReceivedSignals {
    count: AtomicUsize,
    last: AtomicI32,
}

impl InterruptCounter {
    /// Installs the signal handlers. From then on, a signal ends the process only during a prompt.
    pub fn catch_signals() -> Result<InterruptCounter, Error> {
        let interrupt = InterruptCounter::default();
        let hangup = (!is_ignored(SIGHUP)).then_some(SIGHUP);
        let mut signals = take_over([SIGINT, SIGTERM].into_iter().chain(hangup))?;
        IS_CAUGHT.store(true, Ordering::SeqCst);
        let received = Arc::clone(&interrupt.0);
        std::thread::spawn(move || {
            for signal in signals.forever() {
                if prompt::is_asking() {
                    end_process(signal);
                }
                HAS_SIGNAL.store(true, Ordering::SeqCst);
                received.last.store(signal, Ordering::SeqCst);
                received.count.fetch_add(1, Ordering::SeqCst);
            }
        });
        Ok(interrupt)
    }

    /// Arranges to print the [`interrupt_message`] message if a signal ends the process, even without
    /// [`InterruptCounter::catch_signals`].
    pub fn explain_signals() -> Result<(), Error> {
        let mut signals =
            take_over([SIGINT, SIGTERM, SIGHUP].into_iter().filter(|signal| !is_ignored(*signal)))?;
        std::thread::spawn(move || {
            signals.forever().filter(|_| !IS_CAUGHT.load(Ordering::SeqCst)).for_each(end_process)
        });
        Ok(())
    }

    /// Whether any signal has been caught.
    pub fn has_happened() -> bool {
        HAS_SIGNAL.load(Ordering::SeqCst)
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

fn take_over(signals: impl Iterator<Item = i32>) -> Result<Signals, Error> {
    Signals::new(signals).map_err(|error| Error::file("take over", "the signals", error))
}

fn end_process(signal: i32) {
    // Ignore the result: the call fails only for an unknown signal.
    interrupt_message::print_and(|| drop(signal_hook::low_level::emulate_default_handler(signal)));
}
