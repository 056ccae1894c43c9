//! The line editor, with history, completion and hints.

use super::history::{HistoryFile, LINES_MAX, is_secret};
use crate::docs::CommandDocTable;
use crate::options::dotfile;
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::{Hint, Hinter};
use rustyline::history::MemHistory;
use rustyline::validate::Validator;
use rustyline::{ColorMode, Config, Context, Editor, Helper};
use std::borrow::Cow;
use std::io;
use std::rc::Rc;

pub(super) struct LineEditor {
    editor: Editor<EditorHelper, MemHistory>,
    file: Option<HistoryFile>,
}

impl LineEditor {
    pub(super) fn new() -> io::Result<LineEditor> {
        // Disable bracketed paste, so that each pasted line runs as a separate command.
        let config =
            Config::builder().bracketed_paste(false).max_history_size(LINES_MAX).map_err(io::Error::other)?;
        let mut editor = new_editor(config.build(), EditorHelper::default())?;
        let file = dotfile("HISTFILE", ".rediscli_history").map(HistoryFile);
        for line in file.iter().flat_map(HistoryFile::load) {
            editor.add_history_entry(line).map_err(io::Error::other)?;
        }
        Ok(LineEditor { editor, file })
    }

    pub(super) fn set_docs(&mut self, docs: Rc<CommandDocTable>) {
        if let Some(assistant) = self.editor.helper_mut() {
            assistant.docs = Some(docs);
        }
    }

    pub(super) fn has_docs(&self) -> bool {
        self.editor.helper().is_some_and(|assistant| assistant.docs.is_some())
    }

    pub(super) fn show_hints(&mut self, is_on: bool) {
        if let Some(assistant) = self.editor.helper_mut() {
            assistant.hides_hints = !is_on;
        }
    }

    /// Reads a line, and adds it to the history unless it may contain a password.
    pub(super) fn read_line(&mut self, prompt: &str) -> io::Result<Option<String>> {
        let line = read(&mut self.editor, prompt)?;
        if let Some(line) =
            line.as_deref().filter(|line| !line.trim().is_empty() && !line.lines().any(is_secret))
        {
            self.editor.add_history_entry(line).map_err(io::Error::other)?;
            // Ignore write errors: in a container, the home directory is often missing or read-only.
            let _ = self.file.as_ref().map(|file| file.add(line));
        }
        Ok(line)
    }
}

/// Reads a line, echoing each character as an asterisk.
pub(super) fn read_masked(prompt: &str) -> io::Result<Option<String>> {
    let config = Config::builder().bracketed_paste(false).color_mode(ColorMode::Forced).build();
    read(&mut new_editor(config, EditorHelper { masks_line: true, ..EditorHelper::default() })?, prompt)
}

fn new_editor(config: Config, assistant: EditorHelper) -> io::Result<Editor<EditorHelper, MemHistory>> {
    let history = MemHistory::with_config(&config);
    let mut editor = Editor::with_history(config, history).map_err(io::Error::other)?;
    editor.set_helper(Some(assistant));
    Ok(editor)
}

fn read(editor: &mut Editor<EditorHelper, MemHistory>, prompt: &str) -> io::Result<Option<String>> {
    loop {
        match editor.readline(prompt) {
            Ok(line) => return Ok(Some(line)),
            Err(ReadlineError::Eof | ReadlineError::Interrupted) => return Ok(None),
            // Discard a line that is not valid UTF-8, and prompt again.
            Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {}
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}

#[derive(Default)]
struct EditorHelper {
    docs: Option<Rc<CommandDocTable>>,
    hides_hints: bool,
    masks_line: bool,
}

/// A display-only hint, which cannot be accepted as a completion.
struct SyntaxHint(String);

impl Hint for SyntaxHint {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Hinter for EditorHelper {
    type Hint = SyntaxHint;

    fn hint(&self, line: &str, _: usize, _: &Context<'_>) -> Option<SyntaxHint> {
        let docs = self.docs.as_ref().filter(|_| !self.hides_hints)?;
        let hint = shortened(docs.hint(line.as_bytes()).filter(|hint| !hint.is_empty())?);
        Some(SyntaxHint(if line.ends_with(' ') { hint } else { format!(" {hint}") }))
    }
}

/// Truncates a hint that would fill the screen, such as FT.CREATE's. `help` shows the full syntax.
fn shortened(hint: String) -> String {
    const BYTES_MAX: usize = 320;
    match hint.match_indices(' ').find(|&(at, _)| at >= BYTES_MAX) {
        Some((end, _)) => format!("{} ...", &hint[..end]),
        None => hint,
    }
}

impl Completer for EditorHelper {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(self.docs.as_ref().map(|docs| docs.completions(&line[..cursor])).unwrap_or_default())
    }
}

impl Highlighter for EditorHelper {
    fn highlight<'l>(&self, line: &'l str, _: usize) -> Cow<'l, str> {
        if self.masks_line { "*".repeat(line.chars().count()).into() } else { line.into() }
    }

    fn highlight_char(&self, _: &str, _: usize, _: CmdKind) -> bool {
        self.masks_line
    }

    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        format!("\x1b[0;90;49m{hint}\x1b[0m").into()
    }
}

impl Validator for EditorHelper {}

impl Helper for EditorHelper {}

#[cfg(test)]
mod tests {
    #[test]
    fn a_long_hint_is_cut_between_words() {
        assert_eq!(super::shortened("key value".into()), "key value");
        assert_eq!(super::shortened("word ".repeat(500)), "word ".repeat(65) + "...");
    }
}
