//! The AOF manifest, which lists the AOF's files in load order.
//!
//! ```text
//! file <name> seq <n> type <b|h|i> [startoffset <n>]
//! ```
//!
//! The types are `b` for the base, `i` for an increment (an INCR file) and `h` for a history file, which is no longer
//! needed and will be removed. `startoffset` is the replication offset at the start of an increment. Redis 7 does not
//! write this field, but can still read the manifest because it ignores unknown fields.

use protocol::quoting::{split_quoted, to_word};
use std::fmt;

/// The maximum length of a line, including its line feed.
const MAX_LINE_BYTES: usize = 1024;

/// The names of the AOF's files, which depend on `appenddirname` and `appendfilename`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AofFileNames {
    pub dir: String,
    pub file: String,
    /// Whether new base files are written in RDB format rather than as commands.
    pub rdb_base: bool,
}

impl Default for AofFileNames {
    fn default() -> Self {
        AofFileNames { dir: "appendonlydir".to_owned(), file: "appendonly.aof".to_owned(), rdb_base: true }
    }
}

impl AofFileNames {
    /// Returns the path of an AOF file, relative to the data directory.
    pub fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.dir)
    }

    pub fn manifest(&self) -> String {
        format!("{}.manifest", self.file)
    }

    pub fn temporary_manifest(&self) -> String {
        format!("temp-{}.manifest", self.file)
    }

    /// Returns the name of the temporary increment, which receives writes until the first base exists.
    pub fn temporary_incr(&self) -> String {
        format!("temp-{}.incr", self.file)
    }

    /// Returns the temporary name under which a rewrite writes the new base.
    pub fn temporary_base(&self) -> String {
        format!("temp-{}.base.rdb", self.file)
    }

    pub fn base(&self, seq: u64) -> String {
        let suffix = if self.rdb_base { "rdb" } else { "aof" };
        format!("{}.{seq}.base.{suffix}", self.file)
    }

    pub fn incr(&self, seq: u64) -> String {
        format!("{}.{seq}.incr.aof", self.file)
    }

    /// Returns the sequence number in the name of a base or an increment, or `None` for other names.
    pub fn number_of(&self, name: &str) -> Option<u64> {
        let (number, kind) = name.strip_prefix(&self.file)?.strip_prefix('.')?.split_once('.')?;
        let is_known = matches!(kind, "base.rdb" | "base.aof" | "incr.aof");
        number.parse().ok().filter(|_| is_known)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AofFileKind {
    Base,
    History,
    Incr,
}

impl AofFileKind {
    const fn letter(self) -> char {
        match self {
            AofFileKind::Base => 'b',
            AofFileKind::History => 'h',
            AofFileKind::Incr => 'i',
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ManifestEntry {
    /// The file name, without its directory.
    pub name: String,
    pub seq: u64,
    /// The replication offset at the start of the file.
    pub start_offset: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Manifest {
    pub base: Option<ManifestEntry>,
    /// Files that are no longer needed and will be removed.
    pub history: Vec<ManifestEntry>,
    /// The increments, from the oldest to the newest.
    pub incrs: Vec<ManifestEntry>,
    base_seq: u64,
    incr_seq: u64,
}

/// The reason why a manifest is invalid. The messages match Redis.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ManifestError {
    /// The line number and text of the offending line, if the error can be attributed to one.
    pub line: Option<(usize, String)>,
    pub what: &'static str,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((number, line)) = &self.line {
            writeln!(f, "Reading the manifest file, at line {number}\n>>> '{line}'")?;
        }
        f.write_str(self.what)
    }
}

impl std::error::Error for ManifestError {}

const INVALID: &str = "Invalid AOF manifest file format";

impl Manifest {
    pub fn is_empty(&self) -> bool {
        self.base.is_none() && self.incrs.is_empty()
    }

    /// Returns an empty manifest. The sequence numbers of new files will be greater than `seq`.
    pub(super) fn after(seq: u64) -> Self {
        Manifest { base_seq: seq, incr_seq: seq, ..Manifest::default() }
    }

    pub fn parse(text: &[u8]) -> Result<Self, ManifestError> {
        let mut manifest = Manifest::default();
        if text.is_empty() {
            return Err(ManifestError { line: None, what: "Found an empty AOF manifest" });
        }
        for (index, line) in text.split_inclusive(|&byte| byte == b'\n').enumerate() {
            if line[0] == b'#' {
                continue;
            }
            if line.len() > MAX_LINE_BYTES || line.last() != Some(&b'\n') {
                let what = "The AOF manifest file contains too long line";
                return Err(ManifestError { line: None, what });
            }
            let text = String::from_utf8_lossy(line);
            let text = text.trim_matches([' ', '\t', '\r', '\n']);
            manifest
                .add_line(text)
                .map_err(|what| ManifestError { line: Some((index + 1, text.to_owned())), what })?;
        }
        Ok(manifest)
    }

    fn add_line(&mut self, line: &str) -> Result<(), &'static str> {
        let (info, kind) = parse_line(line)?;
        match kind {
            "b" if self.base.is_some() => return Err("Found duplicate base file information"),
            "b" => {
                self.base_seq = info.seq;
                self.base = Some(info);
            }
            "h" => self.history.push(info),
            "i" if info.seq <= self.incr_seq => return Err("Found a non-monotonic sequence number"),
            "i" => {
                self.incr_seq = info.seq;
                self.incrs.push(info);
            }
            _ => return Err("Unknown AOF file type"),
        }
        Ok(())
    }

    pub fn format(&self) -> String {
        let with_kind = |kind| move |info| format_line(info, kind);
        let base = self.base.iter().map(with_kind(AofFileKind::Base));
        let history = self.history.iter().map(with_kind(AofFileKind::History));
        base.chain(history).chain(self.incrs.iter().map(with_kind(AofFileKind::Incr))).collect()
    }

    /// Adds a new base and returns its name. The old base becomes a history file.
    pub fn add_base(&mut self, names: &AofFileNames) -> String {
        self.base_seq += 1;
        let name = names.base(self.base_seq);
        let info = ManifestEntry { name: name.clone(), seq: self.base_seq, start_offset: None };
        if let Some(old) = self.base.replace(info) {
            self.history.insert(0, old);
        }
        name
    }

    /// Adds a new increment and returns its name.
    pub fn add_incr(&mut self, names: &AofFileNames, start_offset: Option<u64>) -> String {
        self.incr_seq += 1;
        let name = names.incr(self.incr_seq);
        self.incrs.push(ManifestEntry { name: name.clone(), seq: self.incr_seq, start_offset });
        name
    }

    /// Turns all increments except the last `kept` ones into history files, because the base contains their writes.
    pub fn retire_incrs(&mut self, kept: usize) {
        let retired = self.incrs.len().saturating_sub(kept);
        for info in self.incrs.drain(..retired) {
            self.history.insert(0, info);
        }
    }

    /// Returns a manifest whose base is a single-file AOF from Redis 6 or older.
    pub fn of_old_file(names: &AofFileNames) -> Self {
        let base = ManifestEntry { name: names.file.clone(), seq: 1, start_offset: None };
        Manifest { base: Some(base), base_seq: 1, ..Manifest::default() }
    }
}

fn parse_line(line: &str) -> Result<(ManifestEntry, &str), &'static str> {
    let words = split_quoted(line.as_bytes()).ok_or(INVALID)?;
    let words = Vec::from_iter(words.as_argv().iter().map(|word| String::from_utf8_lossy(word).into_owned()));
    if words.len() < 6 || words.len() % 2 != 0 {
        return Err(INVALID);
    }
    let mut name = None;
    let mut seq = 0;
    let mut kind = None;
    let mut start_offset = None;
    for pair in words.chunks(2) {
        let (key, value) = (pair[0].as_str(), pair[1].as_str());
        if key.eq_ignore_ascii_case("file") {
            if value.contains(['/', '\\']) {
                return Err("File can't be a path, just a filename");
            }
            name = Some(value.to_owned());
        } else if key.eq_ignore_ascii_case("seq") {
            seq = value.parse().unwrap_or(0);
        } else if key.eq_ignore_ascii_case("type") {
            kind = value.chars().next();
        } else if key.eq_ignore_ascii_case("startoffset") {
            start_offset = value.parse().ok();
        }
    }
    let (Some(name), 1.., Some(kind)) = (name, seq, kind) else { return Err(INVALID) };
    let kind = match kind {
        'b' => "b",
        'h' => "h",
        'i' => "i",
        _ => "?",
    };
    Ok((ManifestEntry { name, seq, start_offset }, kind))
}

fn format_line(info: &ManifestEntry, kind: AofFileKind) -> String {
    let start = info.start_offset.map(|offset| format!(" startoffset {offset}")).unwrap_or_default();
    format!("file {} seq {} type {}{start}\n", to_word(info.name.as_bytes(), false), info.seq, kind.letter())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "file appendonly.aof.2.base.rdb seq 2 type b\n\
                        file appendonly.aof.1.base.rdb seq 1 type h\n\
                        file appendonly.aof.3.incr.aof seq 3 type i\n\
                        file appendonly.aof.4.incr.aof seq 4 type i startoffset 77\n";

    #[test]
    fn a_parsed_manifest_formats_to_the_same_text() {
        let manifest = Manifest::parse(TEXT.as_bytes()).unwrap();
        assert_eq!(manifest.format(), TEXT);
        assert_eq!(manifest.incrs[1].start_offset, Some(77));
        let odd = AofFileNames { file: "my \"own\".aof".to_owned(), ..AofFileNames::default() };
        let mut manifest = Manifest::default();
        manifest.add_base(&odd);
        manifest.add_incr(&odd, None);
        assert_eq!(Manifest::parse(manifest.format().as_bytes()), Ok(manifest));
    }

    #[test]
    fn new_files_continue_the_sequence_numbers() {
        let names = AofFileNames::default();
        let mut manifest = Manifest::parse(TEXT.as_bytes()).unwrap();
        assert_eq!(manifest.add_base(&names), "appendonly.aof.3.base.rdb");
        assert_eq!(manifest.add_incr(&names, None), "appendonly.aof.5.incr.aof");
        manifest.retire_incrs(1);
        assert_eq!(manifest.incrs.len(), 1);
        let history: Vec<_> = manifest.history.iter().map(|info| info.name.as_str()).collect();
        assert_eq!(
            history,
            [
                "appendonly.aof.4.incr.aof",
                "appendonly.aof.3.incr.aof",
                "appendonly.aof.2.base.rdb",
                "appendonly.aof.1.base.rdb"
            ]
        );
    }

    #[test]
    fn error_texts_are_those_of_redis() {
        let long = format!("file {} seq 1 type b\n", "x".repeat(1100));
        for (text, what) in [
            ("", "Found an empty AOF manifest"),
            ("\n", INVALID),
            ("file x seq 1\n", INVALID),
            ("file x seq 1 type b extra\n", INVALID),
            ("file x seq 0 type b\n", INVALID),
            ("file \"x seq 1 type b\n", INVALID),
            ("file x seq 1 type b", "The AOF manifest file contains too long line"),
            (&long, "The AOF manifest file contains too long line"),
            ("file a/x seq 1 type b\n", "File can't be a path, just a filename"),
            ("file x seq 1 type z\n", "Unknown AOF file type"),
            ("file x seq 1 type b\nfile y seq 2 type b\n", "Found duplicate base file information"),
            ("file x seq 2 type i\nfile y seq 2 type i\n", "Found a non-monotonic sequence number"),
        ] {
            assert_eq!(Manifest::parse(text.as_bytes()).map_err(|error| error.what), Err(what), "{text:?}");
        }
        let error = Manifest::parse(b"# comment\nfile x seq 1 type z\n").unwrap_err();
        assert_eq!(
            error.to_string(),
            "Reading the manifest file, at line 2\n>>> 'file x seq 1 type z'\nUnknown AOF file type"
        );
    }
}
