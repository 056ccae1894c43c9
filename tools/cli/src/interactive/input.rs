//! Line input: from the line editor on a terminal, and otherwise directly from standard input.

use super::editor::{self, LineEditor};
use crate::docs::CommandDocTable;
use crate::error::{Error, Result};
use std::io::{self, BufRead, BufReader, IsTerminal, Stdin};
use std::rc::Rc;

/// The read buffer size in bytes. It exceeds [`Stdin`]'s internal buffer, so reads bypass that buffer and `has_pending`
/// sees all buffered input.
const BUFFER_LEN: usize = 64 << 10;
const CONTEXT: &str = "Reading from standard input";

pub(super) enum LineSource {
    Terminal(Box<LineEditor>),
    Stream(BufReader<Stdin>),
}

impl LineSource {
    pub(super) fn open() -> Result<LineSource> {
        if io::stdin().is_terminal() {
            Ok(LineSource::Terminal(Box::new(LineEditor::new().map_err(Error::local(CONTEXT))?)))
        } else {
            Ok(LineSource::Stream(BufReader::with_capacity(BUFFER_LEN, io::stdin())))
        }
    }

    pub(super) fn is_terminal(&self) -> bool {
        matches!(self, LineSource::Terminal(_))
    }

    /// Whether the read buffer contains unconsumed input.
    pub(super) fn has_pending(&self) -> bool {
        matches!(self, LineSource::Stream(reader) if !reader.buffer().is_empty())
    }

    pub(super) fn lacks_docs(&self) -> bool {
        matches!(self, LineSource::Terminal(editor) if !editor.has_docs())
    }

    pub(super) fn set_docs(&mut self, docs: Rc<CommandDocTable>) {
        if let LineSource::Terminal(editor) = self {
            editor.set_docs(docs);
        }
    }

    pub(super) fn show_hints(&mut self, is_on: bool) {
        if let LineSource::Terminal(editor) = self {
            editor.show_hints(is_on);
        }
    }

    /// Returns the next line, or `None` on end of input, Ctrl-C or Ctrl-D.
    pub(super) fn read_line(&mut self, prompt: impl FnOnce() -> String) -> Result<Option<Vec<u8>>> {
        let line = match self {
            LineSource::Terminal(editor) => {
                editor.read_line(&prompt()).map(|line| line.map(String::into_bytes))
            }
            LineSource::Stream(reader) => reader.split(b'\n').next().transpose(),
        };
        line.map_err(Error::local(CONTEXT))
    }
}

/// Reads one line without echoing it, and without consuming any further input.
pub(crate) fn ask_password(prompt: &str) -> Result<Option<Vec<u8>>> {
    if io::stdin().is_terminal() {
        return Ok(editor::read_masked(prompt).map_err(Error::local(CONTEXT))?.map(String::into_bytes));
    }
    let mut line = Vec::new();
    let mut byte = [0];
    while nix::unistd::read(io::stdin(), &mut byte).map_err(Error::local(CONTEXT))? == 1 {
        if byte == *b"\n" {
            return Ok(Some(line));
        }
        line.extend(byte);
    }
    Ok((!line.is_empty()).then_some(line))
}
