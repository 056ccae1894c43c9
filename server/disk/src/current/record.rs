//! The *file record*, `APPENDFILENAME.current`. `docs/internals/formats.md` describes its format.

use crate::FileId;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, DirEntry, File, Metadata};
use std::io;
use std::os::unix::fs::FileExt;
use std::time::SystemTime;

pub(crate) const SUFFIX: &str = ".current";
const FIRST_LINE: &str = "balas-files 1";
const LAST_LINE: &str = "end";
/// The file is padded to this size and overwritten in place, so that it keeps its lock, and needs no space on a full disk.
const FILE_BYTES: usize = 1024;

/// The file that has the newest data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, strum::Display, strum::EnumString)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Current {
    /// The AOF, which was still being written.
    OpenAof,
    /// The AOF, which a shutdown has completed.
    Aof,
    /// The AOF, although the server has continued without it.
    ClosedAof,
    /// A shutdown has completed the AOF, and saved the same data in the RDB file.
    Both,
    #[default]
    Dump,
}

/// Identifies a state of the AOF.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AofId {
    pub first: FileId,
    /// The sequence number and the length of the last file.
    pub end: (u64, u64),
}

/// The server's own RDB file under one `dbfilename`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NamedDump {
    pub name: String,
    /// `None` if there is no such file.
    pub id: Option<FileId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileRecord {
    pub current: Current,
    pub port: u16,
    /// The configuration of the record's server did not ask for the AOF.
    pub is_implied: bool,
    pub aof: Option<AofId>,
    pub dump: NamedDump,
    /// The RDB file that is about to replace `dump`, and which file is current afterward.
    pub next: Option<(FileId, Current)>,
    /// The RDB file from before a change of `dbfilename`.
    pub former: Option<NamedDump>,
    /// The digest of the last RDB file that the server has found at startup, but had not saved.
    pub seed: Option<String>,
    /// The Unix time by which the data had last changed. Starts, saves and rewrites without new writes keep it.
    pub changed_ms: Option<i64>,
    /// The directory has another server's record, and no client has written since startup. Growth of the AOF, as when
    /// keys expire, then does not count as a change.
    pub is_idle: bool,
    /// The modification time of the record's file.
    pub written: Option<SystemTime>,
}

impl FileRecord {
    /// Whether this is the record of the server that uses the RDB file `name`.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.dump.name == name || self.former.as_ref().is_some_and(|former| former.name == name)
    }

    /// Returns the server's own version of the RDB file `name`, and which file is current beside it. `found` is the file
    /// on disk, which shows whether `next` has taken effect.
    pub(crate) fn own_dump(&self, name: &str, found: Option<&FileId>) -> Option<(Option<&FileId>, Current)> {
        if self.dump.name != name {
            let former = self.former.as_ref().filter(|former| former.name == name)?;
            let current = if self.current == Current::Both { Current::Aof } else { self.current };
            return Some((former.id.as_ref(), current));
        }
        Some(match &self.next {
            Some((next, current)) if Some(next.digest()) == found.map(FileId::digest) => {
                (Some(next), *current)
            }
            _ => (self.dump.id.as_ref(), self.current),
        })
    }

    /// Returns `None` if the text is invalid or truncated. Unknown lines are ignored.
    fn parse(text: &str) -> Option<FileRecord> {
        let body = text.strip_prefix(FIRST_LINE)?.trim_end().strip_suffix(LAST_LINE)?;
        let field = |name: &str| body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let dump = |name| {
            let (id, name) = field(name)?.split_once(' ')?;
            Some(NamedDump { name: name.to_owned(), id: FileId::parse(id) })
        };
        let aof = |text: &str| {
            let [first, increment, bytes] = Vec::from_iter(text.split(' '))[..] else { return None };
            Some(AofId { first: FileId::parse(first)?, end: (increment.parse().ok()?, bytes.parse().ok()?) })
        };
        let next = |text: &str| {
            let (id, current) = text.split_once(' ')?;
            FileId::parse(id).zip(current.parse().ok())
        };
        Some(FileRecord {
            current: field("current")?.parse().ok()?,
            port: field("port")?.parse().ok()?,
            is_implied: field("implied").is_some(),
            written: None,
            aof: field("aof").and_then(aof),
            dump: dump("dump")?,
            next: field("next").and_then(next),
            former: dump("former"),
            seed: field("seed").map(str::to_owned),
            changed_ms: field("changed").and_then(|ms| ms.parse().ok()),
            is_idle: field("idle").is_some(),
        })
    }

    /// Returns the records in the working directory, by `appendfilename`.
    pub(crate) fn read_all() -> BTreeMap<String, FileRecord> {
        let read = |file: DirEntry| {
            let name = file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned();
            let written = file.metadata().ok().filter(Metadata::is_file)?.modified().ok();
            Some((name, FileRecord { written, ..FileRecord::parse(&fs::read_to_string(file.path()).ok()?)? }))
        };
        fs::read_dir(".").into_iter().flatten().flatten().filter_map(read).collect()
    }

    /// Whether a running server uses the AOF with this `appendfilename`.
    pub(crate) fn is_locked(aof_name: &str) -> bool {
        File::open(format!("{aof_name}{SUFFIX}")).is_ok_and(|file| file.try_lock_shared().is_err())
    }

    pub(crate) fn write(&self, file: &File) -> io::Result<()> {
        let mut bytes = self.to_string().into_bytes();
        bytes.resize(bytes.len().max(FILE_BYTES), b'\n');
        file.write_all_at(&bytes, 0)
    }
}

impl fmt::Display for FileRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dump = |NamedDump { name, id }: &NamedDump| {
            format!("{} {name}", id.as_ref().map_or("none".to_owned(), FileId::to_string))
        };
        let fields = [
            ("current", Some(self.current.to_string())),
            ("port", Some(self.port.to_string())),
            ("implied", self.is_implied.then(|| "1".to_owned())),
            ("aof", self.aof.as_ref().map(|AofId { first, end }| format!("{first} {} {}", end.0, end.1))),
            ("next", self.next.as_ref().map(|(id, current)| format!("{id} {current}"))),
            ("seed", self.seed.clone()),
            ("changed", self.changed_ms.map(|ms| ms.to_string())),
            ("idle", self.is_idle.then(|| "1".to_owned())),
            ("dump", Some(dump(&self.dump))),
            ("former", self.former.as_ref().map(dump)),
        ];
        writeln!(f, "{FIRST_LINE}")?;
        for (name, value) in fields {
            value.map_or(Ok(()), |value| writeln!(f, "{name} {value}"))?;
        }
        writeln!(f, "{LAST_LINE}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "balas-files 1\ncurrent closed-aof\nport 6379\nimplied 1\naof 88:a@5.1 2 70\nnext 90:c@7.0 dump\n\
                        seed 9:f\nchanged 5000\nidle 1\ndump 90:b@6.0 my dump.rdb\nformer none old.rdb\nend\n";

    #[test]
    fn only_a_whole_record_counts() {
        assert_eq!(FileRecord::parse(&format!("{TEXT}\n\n")).expect("a record").to_string(), TEXT);
        assert!((0..TEXT.len() - 1).all(|len| FileRecord::parse(&TEXT[..len]).is_none()));
    }

    #[test]
    fn the_own_dump_is_known_before_and_after_its_rename() {
        let record = FileRecord::parse(TEXT).expect("a record");
        for (found, current) in [("90:b@6.0", Current::ClosedAof), ("90:c@7.0", Current::Dump)] {
            let found = FileId::parse(found);
            assert_eq!(record.own_dump("my dump.rdb", found.as_ref()), Some((found.as_ref(), current)));
        }
        assert_eq!(record.own_dump("other.rdb", None), None);
    }
}
