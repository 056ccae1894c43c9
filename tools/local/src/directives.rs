//! A configuration as a list of directives. It is parsed by the server's own reader, so included files are expanded.

use common::Error;
use config::reader::{DirectiveError, DirectiveOrigin, DirectiveVisitor, ErrorLocation};
use config::text_file::SyntaxMistake;
use config::{PARAMS, ParamValues, bytes_of, quoted, row_of, text_of};
use std::path::Path;

#[derive(Clone)]
pub(crate) struct Directive {
    /// The canonical lowercase name, with aliases resolved.
    pub name: String,
    pub args: Vec<String>,
    /// Where the user specified the directive, or `None` if the tool added it.
    pub source: Option<(ErrorLocation, DirectiveOrigin)>,
}

#[derive(Clone)]
pub(crate) struct DirectiveList {
    pub list: Vec<Directive>,
    dir: String,
}

impl Default for DirectiveList {
    fn default() -> DirectiveList {
        DirectiveList { list: Vec::new(), dir: ".".into() }
    }
}

impl DirectiveVisitor for DirectiveList {
    fn dir(&self) -> &str {
        &self.dir
    }

    fn accept(
        &mut self,
        words: &[String],
        place: &ErrorLocation,
        origin: DirectiveOrigin,
    ) -> Result<(), String> {
        let name =
            row_of(&words[0]).map_or_else(|| words[0].to_ascii_lowercase(), |row| PARAMS[row].name.into());
        match (name.as_str(), &words[1..]) {
            ("dir", [dir]) => self.dir = self.in_dir(dir),
            ("user" | "role", [own, ..]) => {
                let rival = |old: &Directive| {
                    let is_same = old.name == name && old.args.first() == Some(own);
                    old.source.as_ref().filter(|_| is_same).map(|(_, origin)| *origin)
                };
                if self.list.iter().filter_map(rival).any(|old| old.replaces(origin)) {
                    return Ok(());
                }
                self.list.retain(|old| !rival(old).is_some_and(|old| origin.replaces(old)));
            }
            _ => {}
        }
        self.list.push(Directive { name, args: words[1..].to_vec(), source: Some((place.clone(), origin)) });
        Ok(())
    }
}

impl DirectiveList {
    /// Reads the config file of a node that runs in `dir`. Stops at the first error, which the node itself will report.
    pub(crate) fn of_node(file: &Path, dir: &Path) -> DirectiveList {
        let mut directives =
            DirectiveList { list: Vec::new(), dir: text_of(dir.as_os_str().as_encoded_bytes()) };
        let _ = directives.read_path(file, DirectiveOrigin::File);
        directives
    }

    pub(crate) fn built_in(text: &str) -> DirectiveList {
        let mut directives = DirectiveList::default();
        assert!(
            directives.read_lines(text.as_bytes(), "", DirectiveOrigin::File).is_ok(),
            "the defaults are valid"
        );
        directives.list.iter_mut().for_each(|directive| directive.source = None);
        directives
    }

    /// Reads the user's config file, followed by the directives from command-line options, and validates the values.
    pub(crate) fn of_user(file: Option<&Path>, options: &[(&str, String)]) -> Result<DirectiveList, Error> {
        let mut directives = DirectiveList::default();
        if let Some(file) = file {
            directives.read_path(file, DirectiveOrigin::File).map_err(explain)?;
        }
        for (option, line) in options {
            directives.read_lines(&bytes_of(line), option, DirectiveOrigin::Arguments).map_err(explain)?;
        }
        let mut values = ParamValues::default();
        // Skip validating the `dir` directive: each node gets its own directory, so the configured one need not exist.
        for Directive { name, args, source } in directives.list.iter().filter(|line| line.name != "dir") {
            if let (Some(row), Some((place, _))) = (row_of(name), source)
                && let Err(reason) = values.apply_line(row, args, true)
            {
                return Err(explain(DirectiveError {
                    place: place.clone(),
                    reason: format!("{name}: {reason}"),
                }));
            }
        }
        Ok(directives)
    }

    pub(crate) fn last(&self, name: &str) -> Option<&Directive> {
        self.list.iter().rfind(|directive| directive.name == name)
    }

    /// Returns the space-joined arguments of the last `name` directive, or `None` if it is missing or empty.
    pub(crate) fn value(&self, name: &str) -> Option<String> {
        Some(self.last(name)?.args.join(" ")).filter(|value| !value.is_empty())
    }

    pub(crate) fn is(&self, name: &str, word: &str) -> bool {
        self.value(name).is_some_and(|value| value.eq_ignore_ascii_case(word))
    }

    /// Returns the value of a port directive, or `None` if it is unset or 0.
    pub(crate) fn port(&self, name: &str) -> Option<u16> {
        self.value(name)?.parse().ok().filter(|&port| port != 0)
    }

    pub(crate) fn add(&mut self, name: &str, args: &[&str]) {
        let args = args.iter().map(|&arg| arg.to_owned()).collect();
        self.list.push(Directive { name: name.to_owned(), args, source: None });
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.list.retain(|directive| directive.name != name);
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.remove(name);
        self.add(name, &[value]);
    }

    pub(crate) fn set_default(&mut self, name: &str, value: &str) {
        if self.last(name).is_none() {
            self.add(name, &[value]);
        }
    }

    /// Renders a config file. Lines keep their numbers from the user's file where possible, so that the server's error
    /// messages point to the right place.
    pub(crate) fn text(&self) -> String {
        let mut lines = Vec::new();
        for directive in &self.list {
            if let Some((ErrorLocation::Line { number, .. }, DirectiveOrigin::File)) = directive.source {
                lines.resize(lines.len().max(number - 1), String::new());
            }
            lines.push(directive.text());
        }
        lines.join("\n") + "\n"
    }
}

impl Directive {
    pub(crate) fn text(&self) -> String {
        let words = [&self.name].into_iter().chain(&self.args);
        words.map(|word| quoted(word, false)).collect::<Vec<_>>().join(" ")
    }
}

/// Reads and validates a config file. Returns the canonical name and the arguments of each directive.
pub fn read_directives(file: &Path) -> Result<Vec<(String, Vec<String>)>, Error> {
    Ok(DirectiveList::of_user(Some(file), &[])?.list.into_iter().map(|line| (line.name, line.args)).collect())
}

/// Describes where a directive came from: a file and line number, or a command-line option.
pub(crate) fn describe(place: &ErrorLocation) -> String {
    match place {
        ErrorLocation::Line { source, number, .. } if !source.starts_with("--") => {
            format!("{source}, line {number}")
        }
        ErrorLocation::Line { source, .. } | ErrorLocation::Source(source) => source.clone(),
        ErrorLocation::Whole => "the settings".into(),
    }
}

/// Converts a config error. The offending line is omitted, because it may contain a password.
fn explain(DirectiveError { place, reason }: DirectiveError) -> Error {
    let pitfall = if let ErrorLocation::Line { line, .. } = &place { SyntaxMistake::of(line) } else { None };
    let hint = pitfall.map(|pitfall| format!(". {pitfall}")).unwrap_or_default();
    Error::Usage(format!("{}: {reason}{hint}", describe(&place)))
}
