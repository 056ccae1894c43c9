//! The *file record* of an AOF or a journal, and its lock. `docs/internals/formats.md` describes the format.

use persistence::aof::AofFileNames;
use persistence::storage::{naming, parent_dir, private_file, sync_dir};
use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

pub(crate) const SUFFIX: &str = ".current";
const FIRST_LINE: &str = "balas-files 2";
const LAST_LINE: &str = "end";
/// The file is padded to this size and overwritten in place, so that it keeps its lock, and needs no space on a full disk.
const FILE_BYTES: usize = 1024;

/// The file that has the newest data. "The AOF" is the one that the record belongs to, which can be a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, strum::Display, strum::EnumString)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Current {
    /// Each file may have writes that the other lacks.
    #[default]
    Unknown,
    /// The AOF, which was still being written.
    OpenAof,
    /// The AOF, which has ended.
    Aof,
    /// A shutdown has completed the AOF, and saved the same data in the RDB file.
    Both,
    Dump,
}

/// Identifies a state of an AOF.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AofId {
    /// The digest of the first file.
    pub first: String,
    /// The sequence number and the length of the last file.
    pub end: (u64, u64),
}

impl AofId {
    pub(super) fn parse(text: &str) -> Option<AofId> {
        let [first, increment, bytes] = Vec::from_iter(text.split(' '))[..] else { return None };
        Some(AofId { first: first.to_owned(), end: (increment.parse().ok()?, bytes.parse().ok()?) })
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileRecord {
    /// The port of the process that has last locked the record.
    pub port: u16,
    pub current: Current,
    /// The configuration with which the process started lacked this AOF.
    pub is_runtime: bool,
    pub aof: Option<AofId>,
    /// The digest of the RDB file that the process has loaded, saved or preserved.
    pub dump: Option<String>,
    /// The digest of the RDB file that is about to replace `dump`, and which file is current afterward.
    pub next: Option<(String, Current)>,
}

/// Returns a function that looks up the lines of a record, or `None` if the text is invalid or truncated.
pub(super) fn fields<'t>(
    text: &'t str,
    first_line: &str,
) -> Option<impl Fn(&str) -> Option<&'t str> + use<'t>> {
    let body = text.strip_prefix(first_line)?.trim_end().strip_suffix(LAST_LINE)?;
    Some(move |name: &str| body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')))
}

impl FileRecord {
    /// Returns which file is current beside the RDB file with this digest, or `None` if the record does not know that file.
    pub(crate) fn current_beside(&self, dump: Option<&str>) -> Option<Current> {
        let dump = dump?;
        match &self.next {
            Some((next, current)) if next == dump => Some(*current),
            _ => (self.dump.as_deref() == Some(dump)).then_some(self.current),
        }
    }

    /// Whether the record's writer can have left the AOF in this state.
    pub(crate) fn describes(&self, found: Option<&AofId>) -> bool {
        self.aof.as_ref().zip(found).is_some_and(|(own, found)| {
            own.first == found.first
                && (own.end == found.end || self.current == Current::OpenAof && own.end < found.end)
        })
    }

    /// Unknown lines are ignored.
    fn parse(text: &str) -> Option<FileRecord> {
        let field = fields(text, FIRST_LINE)?;
        let next = |text: &str| {
            let (digest, current) = text.split_once(' ')?;
            Some((digest.to_owned(), current.parse().ok()?))
        };
        Some(FileRecord {
            port: field("port")?.parse().ok()?,
            current: field("current")?.parse().ok()?,
            is_runtime: field("runtime").is_some(),
            aof: field("aof").and_then(AofId::parse),
            dump: field("dump").map(str::to_owned),
            next: field("next").and_then(next),
        })
    }
}

impl fmt::Display for FileRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [
            ("port", Some(self.port.to_string())),
            ("current", Some(self.current.to_string())),
            ("runtime", self.is_runtime.then(|| "1".to_owned())),
            ("aof", self.aof.as_ref().map(|AofId { first, end }| format!("{first} {} {}", end.0, end.1))),
            ("dump", self.dump.clone()),
            ("next", self.next.as_ref().map(|(digest, current)| format!("{digest} {current}"))),
        ];
        writeln!(f, "{FIRST_LINE}")?;
        for (name, value) in fields {
            value.map_or(Ok(()), |value| writeln!(f, "{name} {value}"))?;
        }
        writeln!(f, "{LAST_LINE}")
    }
}

/// The file of a record.
pub(crate) struct RecordFile {
    pub path: String,
    /// The locked file.
    file: Option<File>,
}

impl RecordFile {
    pub(crate) fn of_aof(names: &AofFileNames) -> RecordFile {
        RecordFile { path: format!("{}{SUFFIX}", names.file), file: None }
    }

    pub(crate) fn of_journal(names: &AofFileNames) -> RecordFile {
        RecordFile { path: names.path("current"), file: None }
    }

    pub(crate) fn text(&self) -> String {
        // Reading anything else, such as a FIFO, could block.
        Path::new(&self.path)
            .is_file()
            .then(|| fs::read_to_string(&self.path).ok())
            .flatten()
            .unwrap_or_default()
    }

    pub(crate) fn read(&self) -> Option<FileRecord> {
        FileRecord::parse(&self.text())
    }

    pub(crate) fn is_held(&self) -> bool {
        self.file.is_some()
    }

    /// Whether another process holds the lock.
    pub(crate) fn is_busy(&self) -> bool {
        let is_locked = |file: File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        !self.is_held() && Path::new(&self.path).is_file() && File::open(&self.path).is_ok_and(is_locked)
    }

    /// Takes the lock, which lasts until this is dropped. With `creates`, creates the file and its directory if necessary.
    /// Fails with [`ErrorKind::WouldBlock`] if another process holds it.
    pub(crate) fn lock(&mut self, creates: bool) -> io::Result<()> {
        let path = Path::new(&self.path);
        let busy =
            || io::Error::new(ErrorKind::WouldBlock, format!("another server has locked {}", self.path));
        loop {
            let made = if creates { fs::create_dir_all(parent_dir(path)) } else { Ok(()) };
            let file = match made.and_then(|()| private_file().create(creates).open(path)) {
                Ok(file) => file,
                Err(_) if self.is_busy() => return Err(busy()),
                Err(error) => return Err(naming(&self.path)(error)),
            };
            // A file system without locks is no reason to do without the record.
            if let Err(TryLockError::WouldBlock) = file.try_lock() {
                return Err(busy());
            }
            // The previous holder may have removed the file after this process opened it.
            if file.metadata()?.nlink() > 0 {
                self.file = Some(file);
                return Ok(());
            }
        }
    }

    /// Writes the record, if the lock is held.
    pub(crate) fn write(&self, record: &FileRecord) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let mut bytes = record.to_string().into_bytes();
        bytes.resize(bytes.len().max(FILE_BYTES), b'\n');
        file.write_all_at(&bytes, 0).map_err(naming(&self.path))
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), File::sync_data).map_err(naming(&self.path))
    }

    /// Puts this process's port into the record, so that a second process knows whether to wait.
    pub(crate) fn take_over(&self, port: u16) -> io::Result<()> {
        match self.read() {
            Some(record) => self.write(&FileRecord { port, ..record }),
            None if self.is_held() && self.text().is_empty() => {
                self.write(&FileRecord { port, ..FileRecord::default() })?;
                sync_dir(parent_dir(Path::new(&self.path)))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str =
        "balas-files 2\nport 6379\ncurrent aof\nruntime 1\naof 88:a 2 70\ndump 90:b\nnext 90:c dump\nend\n";

    #[test]
    fn only_a_whole_record_counts() {
        assert_eq!(FileRecord::parse(&format!("{TEXT}\n\n")).expect("a record").to_string(), TEXT);
        assert!((0..TEXT.len() - 1).all(|len| FileRecord::parse(&TEXT[..len]).is_none()));
    }

    #[test]
    fn the_own_dump_is_known_before_and_after_its_rename_and_a_missing_one_never() {
        let record = FileRecord::parse(TEXT).expect("a record");
        let known = [Some("90:b"), Some("90:c"), Some("90:d"), None].map(|dump| record.current_beside(dump));
        assert_eq!(known, [Some(Current::Aof), Some(Current::Dump), None, None]);
        assert_eq!(FileRecord::default().current_beside(None), None);
    }
}
