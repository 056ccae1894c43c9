//! Counts Ctrl-C, SIGTERM and SIGHUP instead of ending the process, so that commands can stop their nodes first.

use crate::error::Error;
use crate::{interrupt_message, prompt};
use nix::sys::signal::Signal;
use parking_lot::{Mutex, MutexGuard};
use platform::tools::is_ignored;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};
use std::time::Duration;

/// The one thread that receives the signals. It either counts a signal or ends the process, and holds the lock for
/// both, so no signal is lost and none ends the process once `counter` is set.
struct SignalListener {
    handle: Option<Handle>,
    /// Set if the command polls for signals.
    counter: Option<InterruptCounter>,
}

static LISTENER: Mutex<SignalListener> = Mutex::new(SignalListener { handle: None, counter: None });
/// Held during [`InterruptCounter::delay_exit_during`].
static STEP: Mutex<()> = Mutex::new(());
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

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
        let hangup = (!is_ignored(SIGHUP)).then_some(SIGHUP);
        let mut listener = LISTENER.lock();
        listener.take_over([SIGINT, SIGTERM].into_iter().chain(hangup))?;
        Ok(listener.counter.get_or_insert_default().clone())
    }

    /// Arranges to print the [`interrupt_message`] message if a signal ends the process, even without
    /// [`InterruptCounter::catch_signals`].
    pub fn explain_signals() -> Result<(), Error> {
        LISTENER.lock().take_over([SIGINT, SIGTERM, SIGHUP].into_iter().filter(|signal| !is_ignored(*signal)))
    }

    /// Runs `step`. After [`InterruptCounter::explain_signals`], a signal ends the process only when the step has
    /// finished, or after 5 seconds if it hangs.
    pub fn delay_exit_during<T>(step: impl FnOnce() -> T) -> T {
        let mut running = STEP.lock();
        let result = step();
        // If a signal is waiting, this hands it the lock and does not return.
        MutexGuard::bump(&mut running);
        result
    }

    /// Whether any signal has been caught.
    pub fn has_happened() -> bool {
        LISTENER.lock().counter.as_ref().is_some_and(|counter| counter.count() > 0)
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

impl SignalListener {
    fn take_over(&mut self, mut signals: impl Iterator<Item = i32>) -> Result<(), Error> {
        let result = match &self.handle {
            Some(handle) => signals.try_for_each(|signal| handle.add_signal(signal)),
            None => Signals::new(signals).map(|mut signals| {
                self.handle = Some(signals.handle());
                std::thread::spawn(move || {
                    signals.forever().for_each(|signal| LISTENER.lock().receive(signal))
                });
            }),
        };
        result.map_err(|error| Error::file("take over", "the signals", error))
    }

    fn receive(&self, signal: i32) {
        match &self.counter {
            Some(InterruptCounter(received)) if !prompt::is_asking() => {
                received.last.store(signal, Ordering::SeqCst);
                received.count.fetch_add(1, Ordering::SeqCst);
            }
            _ => end_process(signal),
        }
    }
}

fn end_process(signal: i32) {
    let _no_step = STEP.try_lock_for(STEP_TIMEOUT);
    // Ignore the result: the call fails only for an unknown signal.
    interrupt_message::print_and(|| drop(signal_hook::low_level::emulate_default_handler(signal)));
}
