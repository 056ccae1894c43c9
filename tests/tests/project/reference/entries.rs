//! The options, replies and examples of commands. They are read from `entries/*.txt`, so an edit needs no build.
//!
//! ```text
//! == NAME, OTHER NAME
//! A paragraph of Markdown, on one line.
//! - `OPTION`, `OTHER`: What they do.
//! Reply: what the command returns.
//! > NAME argument
//! the output
//! ```
//!
//! Every part of a block is optional. A command's entry is the sum of all blocks that name it, so related commands can share text.
//! An example extends to the end of its block; [`super::examples`] runs it.

use crate::project::docs::{read, root};
use std::collections::BTreeMap;
use std::fs;

#[derive(Default)]
pub(super) struct Entry {
    pub paragraphs: Vec<String>,
    /// The items of a Markdown list.
    pub options: Vec<String>,
    pub reply: Option<String>,
    pub example: Option<String>,
}

/// Returns the entries by names such as `CONFIG GET`.
pub(super) fn load() -> BTreeMap<String, Entry> {
    let files = fs::read_dir(root().join("tests/tests/project/reference/entries")).expect("the entries");
    let mut paths = Vec::from_iter(files.map(|file| file.expect("a file").path()));
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    paths.sort();
    let mut entries = BTreeMap::<String, Entry>::new();
    for path in paths {
        let text = read(&path);
        let blocks = text.strip_prefix("== ").unwrap_or_else(|| panic!("{path:?} must begin with a block"));
        for block in blocks.split("\n== ") {
            let (names, body) = block.split_at(block.find('\n').unwrap_or(block.len()));
            for name in names.split(", ") {
                entries.entry(name.into()).or_default().add(name, body);
            }
        }
    }
    entries
}

impl Entry {
    fn add(&mut self, name: &str, body: &str) {
        let (text, example) = body.split_at(body.find("\n> ").unwrap_or(body.len()));
        for line in text.lines().filter(|line| !line.is_empty()) {
            if line.starts_with("- ") {
                self.options.push(line.into());
            } else if let Some(reply) = line.strip_prefix("Reply: ") {
                assert!(self.reply.replace(reply.into()).is_none(), "{name} has two replies");
            } else {
                self.paragraphs.push(line.into());
            }
        }
        if !example.is_empty() {
            assert!(self.example.replace(example.trim().into()).is_none(), "{name} has two examples");
        }
    }

    /// Returns the Markdown that follows the syntax.
    pub(super) fn text(&self) -> String {
        let mut parts = self.paragraphs.clone();
        parts.extend((!self.options.is_empty()).then(|| self.options.join("\n")));
        parts.extend(self.reply.iter().map(|reply| format!("Reply: {reply}")));
        parts.extend(self.example.iter().map(|example| format!("Example:\n\n```text\n{example}\n```")));
        parts.join("\n\n")
    }
}
