//! Prints streaming output from the server: MONITOR lines and Pub/Sub messages.

use super::{CliSession, tracking};
use crate::error::Result;
use crate::output::{self, OutputFormat};
use nix::sys::termios::{self, LocalFlags, SetArg, Termios};
use std::io;
use std::os::fd::AsFd;

const BANNER: &str = "Reading messages... (press Ctrl-C to quit or any key to type command)\r";

impl CliSession<'_> {
    /// Prints MONITOR output until the connection closes. In interactive mode, Ctrl-C stops monitoring by reconnecting.
    pub(super) fn monitor(&mut self) -> Result {
        let interrupt = self.interrupt.clone();
        let caught = interrupt.as_ref().map(|interrupt| interrupt.catch());
        loop {
            self.print_arrived()?;
            self.console.flush()?;
            match &caught {
                None => self.link.connection()?.read()?,
                Some(ctrl_c) if self.link.wait(&[ctrl_c.as_fd()])?.is_some() => break,
                Some(_) => {}
            }
        }
        drop(caught);
        self.connect()
    }

    /// Prints messages as long as there is a subscription.
    pub(crate) fn print_messages(&mut self) -> Result {
        while self.link.state.is_subscribed() {
            let message = self.link.receive(self.console)?;
            tracking::observe_message(&mut self.link.state, &message);
            self.style.print(self.console, &message)?;
        }
        Ok(())
    }

    /// Prints Pub/Sub messages until standard input is readable. Ctrl-C drops all subscriptions by reconnecting.
    pub(crate) fn print_messages_until_input(&mut self, has_input: bool) -> Result {
        let Some(interrupt) = self.interrupt.clone() else { return self.print_messages() };
        let ctrl_c = interrupt.catch();
        let single_keys = CbreakGuard::enter();
        let stdin = io::stdin();
        let has_banner = self.style.format != OutputFormat::Raw && output::is_terminal();
        loop {
            self.print_arrived()?;
            if has_input || !self.link.state.is_subscribed() {
                return Ok(());
            }
            if has_banner && output::has_colors() {
                self.console.control(&format!("\x1b[1;90m{BANNER}\x1b[0m"));
            } else if has_banner {
                self.console.control(BANNER);
            }
            self.console.flush()?;
            let ready = self.link.wait(&[ctrl_c.as_fd(), stdin.as_fd()]);
            if has_banner {
                self.console.control("\x1b[K");
            }
            match ready? {
                Some(0) => break,
                Some(_) => return self.print_arrived(),
                None => {}
            }
        }
        drop((single_keys, ctrl_c));
        self.connect()
    }

    fn print_arrived(&mut self) -> Result {
        while let Some(value) = self.link.connection()?.decode()? {
            tracking::observe_message(&mut self.link.state, &value);
            self.style.print(self.console, &value)?;
        }
        Ok(())
    }
}

/// A guard that disables the terminal's line buffering and echo until it is dropped.
struct CbreakGuard {
    before: Termios,
}

impl CbreakGuard {
    /// Puts the terminal into cbreak mode. Returns `None` if standard input is not a terminal.
    fn enter() -> Option<CbreakGuard> {
        let before = termios::tcgetattr(io::stdin()).ok()?;
        let mut changed = before.clone();
        changed.local_flags.remove(LocalFlags::ECHO | LocalFlags::ICANON);
        termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &changed).ok()?;
        Some(CbreakGuard { before })
    }
}

impl Drop for CbreakGuard {
    fn drop(&mut self) {
        // Ignore errors: this fails only if the terminal is gone.
        let _ = termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &self.before);
    }
}
