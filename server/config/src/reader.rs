//! Parses redis.conf and its included files into directives. Used by both the server and the command-line tools.

use crate::text_file::{self, SyntaxMistake};
use crate::{PARAMS, ParamValues, REWRITE_MARKER, bytes_of, path_of, strerror, text_of};
use glob::MatchOptions;
use protocol::quoting::split_quoted;
use std::path::{Path, PathBuf};

/// The maximum nesting of `include`.
const INCLUDE_DEPTH_MAX: usize = 16;

/// Where a directive came from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DirectiveOrigin {
    File,
    /// The section that CONFIG REWRITE appended to the file.
    Generated,
    /// An included file, with its nesting depth.
    Included(usize),
    /// Standard input or the command line.
    Arguments,
}

impl DirectiveOrigin {
    /// Whether a `user` or `role` definition from this origin overrides a definition of the same name from `other`.
    pub fn replaces(self, other: DirectiveOrigin) -> bool {
        matches!(
            (self, other),
            (DirectiveOrigin::Generated, DirectiveOrigin::Included(_))
                | (DirectiveOrigin::Arguments, DirectiveOrigin::Generated)
        )
    }
}

#[derive(Clone)]
pub enum ErrorLocation {
    /// A source that could not be read.
    Source(String),
    Line {
        source: String,
        /// The 1-based line number.
        number: usize,
        /// The raw line. It may contain passwords, which error messages must hide.
        line: Vec<u8>,
    },
    /// The configuration as a whole: the lines are valid individually, but conflict or cannot be applied on this
    /// machine.
    Whole,
}

impl ErrorLocation {
    /// Returns a warning if the line is valid but probably a mistake, for example because of typographic quotes.
    pub fn warning(&self) -> Option<String> {
        let ErrorLocation::Line { source, number, line } = self else { return None };
        let pitfall = SyntaxMistake::of(line)
            .filter(|pitfall| *pitfall != SyntaxMistake::Comment && !line.contains(&b'"'))?;
        Some(format!("{source}, line {number}: {pitfall}"))
    }
}

/// An unreadable source or an invalid directive.
pub struct DirectiveError {
    pub place: ErrorLocation,
    pub reason: String,
}

/// Receives a configuration's directives in order.
pub trait DirectiveVisitor {
    /// Returns the value of `dir` at this point in the configuration.
    fn dir(&self) -> &str;

    /// Handles a directive other than `include`. `words` is never empty.
    fn accept(
        &mut self,
        words: &[String],
        place: &ErrorLocation,
        origin: DirectiveOrigin,
    ) -> Result<(), String>;

    /// Resolves `path` against the latest `dir` directive. Redis changes its working directory as soon as it parses
    /// `dir`, so relative paths on later lines refer to that directory.
    fn in_dir(&self, path: &str) -> String {
        let dir = self.dir();
        if dir == "." || path.starts_with('/') { path.to_owned() } else { format!("{dir}/{path}") }
    }

    fn read_path(&mut self, path: &Path, origin: DirectiveOrigin) -> Result<(), DirectiveError> {
        let source = path.display().to_string();
        let fault = |reason| DirectiveError { place: ErrorLocation::Source(source.clone()), reason };
        if matches!(origin, DirectiveOrigin::Included(depth) if depth > INCLUDE_DEPTH_MAX) {
            return Err(fault("include nests too deep".into()));
        }
        let text = std::fs::read(path).map_err(|error| fault(strerror(&error)))?;
        self.read_lines(&text, &source, origin)
    }

    /// Parses a file's contents. `source` names the file in error messages.
    fn read_lines(
        &mut self,
        text: &[u8],
        source: &str,
        mut origin: DirectiveOrigin,
    ) -> Result<(), DirectiveError> {
        let text = text_file::decode(text).map_err(|error| DirectiveError {
            place: ErrorLocation::Source(source.to_owned()),
            reason: error.to_string(),
        })?;
        for (i, line) in text.split(|&byte| byte == b'\n').enumerate() {
            let line = line.trim_ascii();
            if origin == DirectiveOrigin::File && line == REWRITE_MARKER.as_bytes() {
                origin = DirectiveOrigin::Generated;
            }
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let place =
                ErrorLocation::Line { source: source.to_owned(), number: i + 1, line: line.to_owned() };
            let Some(words) = split_quoted(line) else {
                return Err(DirectiveError {
                    place,
                    reason: "Unbalanced quotes in configuration line".into(),
                });
            };
            let words: Vec<String> = words.as_argv().iter().map(text_of).collect();
            self.read_directive(&words, &place, origin)?;
        }
        Ok(())
    }

    /// Passes a directive to `accept`. For an `include`, reads the included files instead.
    fn read_directive(
        &mut self,
        words: &[String],
        place: &ErrorLocation,
        origin: DirectiveOrigin,
    ) -> Result<(), DirectiveError> {
        let fault = |reason| DirectiveError { place: place.clone(), reason };
        match words {
            [] => Ok(()),
            [name, pattern] if name.eq_ignore_ascii_case("include") => {
                let depth = if let DirectiveOrigin::Included(depth) = origin { depth + 1 } else { 1 };
                let paths = include_paths(&self.in_dir(pattern)).map_err(fault)?;
                paths.iter().try_for_each(|path| self.read_path(path, DirectiveOrigin::Included(depth)))
            }
            _ => self.accept(words, place, origin).map_err(fault),
        }
    }
}

impl ParamValues {
    /// Sets the parameter `PARAMS[row]` from a config line's arguments. `is_first` matters only for `save`: the first
    /// `save` line replaces the save points, and later lines add to them.
    pub fn apply_line(&mut self, row: usize, args: &[String], is_first: bool) -> Result<(), String> {
        let param = &PARAMS[row];
        if args.len() != 1 && !param.flags.multi {
            return Err("wrong number of arguments".into());
        }
        // `save` without a value means `save ""`.
        let mut args = if args.is_empty() { vec![String::new()] } else { args.to_vec() };
        if param.flags.multi && args.len() == 1 {
            args = split_again(&args[0]);
        }
        if param.name == "save" && !is_first && args.iter().any(|word| !word.is_empty()) {
            let known = self.text("save").to_owned();
            // Skip save points that are already set: after CONFIG REWRITE, the main file repeats those from included
            // files.
            if has_save_points(&known, &args) {
                return Ok(());
            }
            args.insert(0, known);
        }
        self.set(row, &args)
    }
}

/// Splits a multi-word value that was passed as one argument. The words may themselves be quoted: `--save "''"` removes
/// all save points.
fn split_again(arg: &str) -> Vec<String> {
    match split_quoted(&bytes_of(arg)) {
        Some(words) if !words.is_empty() => words.as_argv().iter().map(text_of).collect(),
        _ => vec![arg.to_owned()],
    }
}

/// Whether every save point in `args` is already in `known`.
fn has_save_points(known: &str, args: &[String]) -> bool {
    let words: Vec<&str> = args.iter().flat_map(|arg| arg.split_ascii_whitespace()).collect();
    let known: Vec<&str> = known.split_ascii_whitespace().collect();
    !words.is_empty() && words.chunks(2).all(|point| known.chunks(2).any(|pair| pair == point))
}

/// Expands an `include` pattern like glob(3): results are sorted by name, and wildcards do not match a leading dot. A
/// pattern may match nothing, but a path without wildcards must exist.
fn include_paths(pattern: &str) -> Result<Vec<PathBuf>, String> {
    const LIKE_GLOB_3: MatchOptions = MatchOptions {
        case_sensitive: true,
        require_literal_separator: true,
        require_literal_leading_dot: true,
    };
    if !pattern.contains(['*', '?', '[']) {
        return Ok(vec![path_of(pattern)]);
    }
    let found = glob::glob_with(pattern, LIKE_GLOB_3).map_err(|error| error.to_string())?;
    // As in Redis, skip directories that cannot be read while expanding the pattern.
    Ok(found.flatten().collect())
}
