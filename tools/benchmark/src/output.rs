//! Writes to stdout and stderr without panicking if they are closed.

use crate::error::Error;
use std::fmt::Display;
use std::io::{self, Write};

pub(crate) fn print(text: impl Display) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    out.write_all(text.to_string().as_bytes()).and_then(|()| out.flush()).map_err(Error::Output)
}

/// Writes a line to stderr, with secrets redacted.
pub(crate) fn complain(text: impl Display) {
    // Ignore write errors: there is nowhere else to report them.
    let _ = io::stderr().write_all(client::secrets::hide(format_args!("{text}\n")).as_bytes());
}

pub(crate) fn warn(text: impl Display) {
    complain(format_args!("WARNING: {text}"));
}

/// A status line that is updated in place.
#[derive(Default)]
pub(crate) struct ProgressLine {
    len: usize,
}

impl ProgressLine {
    pub(crate) fn show(&mut self, text: &str) -> Result<(), Error> {
        print(format_args!("{}{text}\r", self.blanks()))?;
        self.len = text.len() + 1;
        Ok(())
    }

    pub(crate) fn clear(self) -> Result<(), Error> {
        print(self.blanks())
    }

    fn blanks(&self) -> String {
        " ".repeat(self.len.max(1)) + "\r"
    }
}
