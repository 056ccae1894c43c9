//! Ctrl-C handling for modes that need to do something other than exit immediately.

use crate::error::{Error, Result};
use signal_hook::consts::SIGINT;
use signal_hook::{flag, low_level};
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const CONTEXT: &str = "Can't handle Ctrl-C";

/// A stop flag for loops that end with a summary. The first Ctrl-C sets it, and the second exits the program.
pub(crate) struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    pub(crate) fn install() -> Result<StopFlag> {
        let is_made = Arc::new(AtomicBool::new(false));
        flag::register_conditional_default(SIGINT, is_made.clone()).map_err(Error::local(CONTEXT))?;
        flag::register(SIGINT, is_made.clone()).map_err(Error::local(CONTEXT))?;
        Ok(StopFlag(is_made))
    }

    pub(crate) fn is_made(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The Ctrl-C handler for interactive mode. Ctrl-C exits the process with code 1 unless an [`InterruptGuard`] exists.
pub(crate) struct InterruptHandler {
    ends_program: Arc<AtomicBool>,
    /// Receives a byte for each Ctrl-C.
    signals: UnixStream,
}

impl InterruptHandler {
    pub(crate) fn install() -> Result<InterruptHandler> {
        let install = || -> io::Result<InterruptHandler> {
            let ends_program = Arc::new(AtomicBool::new(true));
            let (signals, sender) = UnixStream::pair()?;
            signals.set_nonblocking(true)?;
            flag::register_conditional_shutdown(SIGINT, 1, ends_program.clone())?;
            low_level::pipe::register(SIGINT, sender)?;
            Ok(InterruptHandler { ends_program, signals })
        };
        install().map_err(Error::local(CONTEXT))
    }

    pub(crate) fn catch(&self) -> InterruptGuard<'_> {
        self.ends_program.store(false, Ordering::SeqCst);
        InterruptGuard(self)
    }
}

/// While this guard exists, Ctrl-C makes the guard's file descriptor readable instead of exiting the process.
pub(crate) struct InterruptGuard<'a>(&'a InterruptHandler);

impl AsFd for InterruptGuard<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.signals.as_fd()
    }
}

impl Drop for InterruptGuard<'_> {
    fn drop(&mut self) {
        self.0.ends_program.store(true, Ordering::SeqCst);
        while (&self.0.signals).read(&mut [0; 16]).is_ok_and(|len| len > 0) {}
    }
}
