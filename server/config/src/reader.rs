//! Splits redis.conf and the files that it includes into directives, for the server and for the tools.

use crate::text_file::{self, Pitfall, Syntax};
use crate::{PARAMS, REWRITE_MARKER, Values, bytes_of, path_of, strerror, text_of};
use glob::MatchOptions;
use protocol::request::split_quoted;
use std::path::{Path, PathBuf};

/// The maximum nesting of `include`.
const INCLUDE_DEPTH_MAX: usize = 16;

/// The part of the configuration that a directive is in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    File,
    /// The end of the file, which CONFIG REWRITE has added.
    Generated,
    /// The number is the depth.
    Included(usize),
    /// Standard input or the command line.
    Arguments,
}

impl Origin {
    /// Whether a `user` or `role` line from here replaces one with the same name from `other`.
    pub fn replaces(self, other: Origin) -> bool {
        matches!(
            (self, other),
            (Origin::Generated, Origin::Included(_)) | (Origin::Arguments, Origin::Generated)
        )
    }
}

#[derive(Clone)]
pub enum Location {
    /// A source that could not be read.
    Source(String),
    Line {
        source: String,
        /// From 1.
        number: usize,
        /// With passwords, which errors do not show.
        line: Vec<u8>,
    },
    /// Each line is valid, but not all of them together, or not on this machine.
    Whole,
}

impl Location {
    /// Describes a valid line that probably does not mean what it seems to mean.
    pub fn warning(&self) -> Option<String> {
        let Location::Line { source, number, line } = self else { return None };
        let pitfall =
            Pitfall::of(line).filter(|pitfall| *pitfall != Pitfall::Comment && !line.contains(&b'"'))?;
        Some(format!("{source}, line {number}: {pitfall}"))
    }
}

/// A source or a directive that is invalid.
pub struct Fault {
    pub place: Location,
    pub reason: String,
}

/// Receives the directives of a configuration in their order.
pub trait Reader {
    /// Returns the value that `dir` has so far.
    fn dir(&self) -> &str;

    /// Takes a directive other than `include`. It has at least one word.
    fn accept(&mut self, words: &[String], place: &Location, origin: Origin) -> Result<(), String>;

    /// Returns a path relative to the `dir` that has been set so far. Redis changes to this directory at once.
    fn in_dir(&self, path: &str) -> String {
        let dir = self.dir();
        if dir == "." || path.starts_with('/') { path.to_owned() } else { format!("{dir}/{path}") }
    }

    fn read_path(&mut self, path: &Path, origin: Origin) -> Result<(), Fault> {
        let source = path.display().to_string();
        let fault = |reason| Fault { place: Location::Source(source.clone()), reason };
        if matches!(origin, Origin::Included(depth) if depth > INCLUDE_DEPTH_MAX) {
            return Err(fault("include nests too deep".into()));
        }
        let text = std::fs::read(path).map_err(|error| fault(strerror(&error)))?;
        self.read_lines(&text, &source, origin)
    }

    /// Reads the content of a file. Errors call it `source`.
    fn read_lines(&mut self, text: &[u8], source: &str, mut origin: Origin) -> Result<(), Fault> {
        let text = text_file::decode(text, Syntax::Directives).map_err(|error| Fault {
            place: Location::Source(source.to_owned()),
            reason: error.to_string(),
        })?;
        for (i, line) in text.split(|&byte| byte == b'\n').enumerate() {
            let line = line.trim_ascii();
            if origin == Origin::File && line == REWRITE_MARKER.as_bytes() {
                origin = Origin::Generated;
            }
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let place = Location::Line { source: source.to_owned(), number: i + 1, line: line.to_owned() };
            let Some(words) = split_quoted(line) else {
                return Err(Fault { place, reason: "Unbalanced quotes in configuration line".into() });
            };
            let words: Vec<String> = words.as_argv().iter().map(text_of).collect();
            self.read_directive(&words, &place, origin)?;
        }
        Ok(())
    }

    /// Reads one directive, or the files of an `include`.
    fn read_directive(&mut self, words: &[String], place: &Location, origin: Origin) -> Result<(), Fault> {
        let fault = |reason| Fault { place: place.clone(), reason };
        match words {
            [] => Ok(()),
            [name, pattern] if name.eq_ignore_ascii_case("include") => {
                let depth = if let Origin::Included(depth) = origin { depth + 1 } else { 1 };
                let paths = include_paths(&self.in_dir(pattern)).map_err(fault)?;
                paths.iter().try_for_each(|path| self.read_path(path, Origin::Included(depth)))
            }
            _ => self.accept(words, place, origin).map_err(fault),
        }
    }
}

impl Values {
    /// Sets a row from the arguments of a line. The first `save` line replaces the save points, and later ones add to them.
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
            // After CONFIG REWRITE, the main file also contains the save points of included files.
            if has_save_points(&known, &args) {
                return Ok(());
            }
            args.insert(0, known);
        }
        self.set(row, &args)
    }
}

/// Splits a directive that is given in one argument. Its words may have quotes of their own: `--save "''"`
/// removes all save points.
fn split_again(arg: &str) -> Vec<String> {
    match split_quoted(&bytes_of(arg)) {
        Some(words) if !words.is_empty() => words.as_argv().iter().map(text_of).collect(),
        _ => vec![arg.to_owned()],
    }
}

/// Whether `args` are save points that are all among the save points `known`.
fn has_save_points(known: &str, args: &[String]) -> bool {
    let words: Vec<&str> = args.iter().flat_map(|arg| arg.split_ascii_whitespace()).collect();
    let known: Vec<&str> = known.split_ascii_whitespace().collect();
    !words.is_empty() && words.chunks(2).all(|point| known.chunks(2).any(|pair| pair == point))
}

/// Returns the files that an `include` names, by the rules of glob(3): sorted by name, and with hidden files
/// only if the pattern contains their dot. A pattern may match nothing, but a name without wildcards must
/// exist.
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
    // Files that cannot be read are skipped, as in Redis.
    Ok(found.flatten().collect())
}
