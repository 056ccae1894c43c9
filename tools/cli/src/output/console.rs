//! Standard output and standard error. All CLI output goes through this module.

use super::escape::{self, EscapeStyle};
use crate::error::{Error, Result};
use std::env;
use std::io::{self, IsTerminal, Write};

/// The buffer size at which output is flushed.
const BUFFER_LEN: usize = 64 * 1024;

/// Returns whether standard output is a terminal. Setting the `FAKETTY` environment variable forces this to true.
pub(crate) fn is_terminal() -> bool {
    io::stdout().is_terminal() || env::var_os("FAKETTY").is_some()
}

/// Returns whether to use colors, based on the same `TERM` check as redis-cli.
pub(crate) fn has_colors() -> bool {
    env::var("TERM").is_ok_and(|name| name.contains("xterm"))
}

/// Buffered output that escapes control characters when writing to a terminal.
///
/// **Invariant:** unless `--raw` was passed, only [`Console::control`] sends control sequences to a terminal.
pub(crate) struct Console {
    pending: Vec<u8>,
    escapes_output: bool,
    escapes_errors: bool,
}

impl Console {
    pub(crate) fn new(is_raw: bool) -> Console {
        Console {
            pending: Vec::new(),
            escapes_output: !is_raw && is_terminal(),
            escapes_errors: !is_raw && io::stderr().is_terminal(),
        }
    }

    pub(crate) fn print(&mut self, text: impl AsRef<[u8]>) -> Result {
        self.print_with(text.as_ref(), EscapeStyle::Hex)
    }

    pub(crate) fn println(&mut self, text: impl AsRef<[u8]>) -> Result {
        self.print(text)?;
        self.print("\n")
    }

    /// Prints `text`. On a terminal, control characters are escaped using `notation`.
    pub(crate) fn print_with(&mut self, text: &[u8], notation: EscapeStyle) -> Result {
        if self.escapes_output {
            escape::harmless(&mut self.pending, text, notation);
        } else if text.len() >= BUFFER_LEN {
            self.flush()?;
            return write_out(text);
        } else {
            self.pending.extend(text);
        }
        if self.pending.len() >= BUFFER_LEN { self.flush() } else { Ok(()) }
    }

    /// Prints a control sequence. Requires: it contains no data from a server.
    pub(crate) fn control(&mut self, sequence: &str) {
        self.pending.extend(sequence.as_bytes());
    }

    /// Prints `text` with the attributes of an SGR sequence, such as "1" for bold.
    pub(crate) fn styled(&mut self, attributes: &str, text: impl AsRef<[u8]>) -> Result {
        self.control(&format!("\x1b[{attributes}m"));
        self.print(text)?;
        self.control("\x1b[0m");
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> Result {
        if self.pending.is_empty() {
            return Ok(());
        }
        let written = write_out(&self.pending);
        self.pending.clear();
        written
    }

    /// Flushes standard output, then prints a line to standard error.
    pub(crate) fn warn(&mut self, text: impl AsRef<[u8]>) {
        // Ignore flush errors, so that the warning is printed even if standard output is closed.
        let _ = self.flush();
        let hidden = std::str::from_utf8(text.as_ref()).map(client::secrets::hide);
        let mut line = [hidden.as_ref().map_or(text.as_ref(), String::as_bytes), b"\n"].concat();
        if self.escapes_errors {
            let text = std::mem::take(&mut line);
            escape::harmless(&mut line, &text, EscapeStyle::Hex);
        }
        // Ignore write errors: there is nowhere else to report them.
        let _ = io::stderr().write_all(&line);
    }
}

fn write_out(bytes: &[u8]) -> Result {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(Error::Output)
}
