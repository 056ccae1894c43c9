//! Detects an RDB file that was copied beside an AOF. The AOF takes precedence, so such a restore would have no effect.
//!
//! A server with an AOF keeps a *dump note*: the file `APPENDFILENAME.dump-id`, which identifies the RDB file that the
//! server last saved or started with. The note goes by content, so it stays valid in a copy of the whole directory. It
//! also identifies the AOF, because it says nothing about an AOF that was replaced, or that another server has continued.
//!
//! **Invariant:** the result never decides which file is loaded. It only causes a warning, or a refusal to start.

use crate::{LoadError, aof_names};
use config::Settings;
use parking_lot::Mutex;
use persistence::aof::Manifest;
use persistence::rdb::{RdbReadEvent, ReadOptions, Reader};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The [`FileId`] of a missing file.
const NO_FILE: &str = "none@0";
/// How far apart two file times of the same moment can be, in seconds.
const SAME_MOMENT_S: u64 = 2;

/// Held while the note is updated, because a SAVE and a BGSAVE can end at the same time.
static UPDATING: Mutex<()> = Mutex::new(());

/// An RDB file that was not saved together with the AOF beside it.
pub struct CopiedDump {
    dump: String,
    aof_dir: String,
}

impl CopiedDump {
    /// Returns the RDB file in `dir`, if it was copied there and the AOF would be loaded instead.
    pub fn find(settings: &Settings) -> Option<CopiedDump> {
        let aof = AofFiles::read(settings)?;
        let (dump, base) = (FileId::of(&dump_path(settings))?, FileId::of(&aof.first)?);
        let is_copied = match DumpNote::read(settings) {
            // The server's last save was put back, unless the AOF was copied too.
            Some(note) if note.dump.digest == dump.digest => {
                note.dump != dump && note.base == base && note.describes(&aof, &base)
            }
            Some(note) if note.describes(&aof, &base) => true,
            _ => has_times_of_copy(&dump_path(settings), &aof).unwrap_or(false),
        };
        is_copied.then(|| CopiedDump {
            dump: settings.dbfilename.clone(),
            aof_dir: settings.appenddirname.clone(),
        })
    }

    /// Returns the error for a start with the restore marker, in which the AOF would replace the data of the whole shard.
    pub fn refusal(&self) -> LoadError {
        LoadError::AmbiguousRestore { dump: self.dump.clone(), aof_dir: self.aof_dir.clone() }
    }

    /// Returns the warning for a start without the restore marker.
    pub fn warning(&self) -> String {
        let CopiedDump { dump, aof_dir } = self;
        format!(
            "WARNING: {dump} was not saved together with the AOF, but is ignored, because the AOF takes precedence. \
             The next save overwrites it. To load it instead, stop the server with SHUTDOWN NOSAVE, move {aof_dir} \
             elsewhere, copy {dump} again if it has been overwritten, and start the server. In a cluster or under \
             Sentinel, also create the file this-backup-is-right."
        )
    }
}

/// Updates the note once the files are loaded. `copied` is the result of [`CopiedDump::find`] before the load. A copied
/// file does not become the server's own, so it is reported at each start.
pub fn note_dump_at_start(settings: &Settings, copied: Option<&CopiedDump>) {
    update(settings, false, |noted| if copied.is_some() { noted } else { FileId::of(&dump_path(settings)) });
}

/// Updates the note after this server has replaced its RDB file.
pub(crate) fn note_new_dump(settings: &Settings) {
    update(settings, false, |_| FileId::of(&dump_path(settings)));
}

/// Updates the note after an AOF rewrite.
pub(crate) fn note_new_aof(settings: &Settings) {
    update(settings, false, |noted| noted.or_else(|| FileId::of(&dump_path(settings))));
}

/// Updates the note after the last write to the AOF.
pub fn note_dump_at_shutdown(settings: &Settings) {
    update(settings, true, |noted| noted.or_else(|| FileId::of(&dump_path(settings))));
}

/// Writes the note, or removes it if the AOF is off. `own_dump` receives the RDB file in the previous note.
fn update(settings: &Settings, is_final: bool, own_dump: impl FnOnce(Option<FileId>) -> Option<FileId>) {
    let _updating = UPDATING.lock();
    let path = note_path(settings);
    let is_written = settings.appendonly && {
        let aof = AofFiles::read(settings);
        let dump = own_dump(DumpNote::read(settings).map(|note| note.dump));
        let [dump, base] = [dump, aof.as_ref().and_then(|aof| FileId::of(&aof.first))]
            .map(|id| id.map_or(NO_FILE.to_owned(), |id| format!("{}@{}", id.digest, id.modified)));
        let (increment, bytes) = aof.map_or((0, 0), |aof| aof.end);
        let state = if is_final { "stopped" } else { "running" };
        fs::write(&path, format!("{dump} {base} {increment} {bytes} {state} {}\n", settings.dbfilename))
            .is_ok()
    };
    if !is_written {
        // Ignore errors: there is usually no note, and an outdated one cannot cause data loss.
        let _ = fs::remove_file(path);
    }
}

/// A file's [content](digest) and modification time.
#[derive(PartialEq, Eq)]
struct FileId {
    digest: String,
    modified: String,
}

impl FileId {
    fn of(path: &Path) -> Option<FileId> {
        let file = path.metadata().ok()?;
        Some(FileId { digest: digest(path)?, modified: format!("{}.{}", file.mtime(), file.mtime_nsec()) })
    }

    fn parse(word: &str) -> Option<FileId> {
        let (digest, modified) = word.split_once('@')?;
        Some(FileId { digest: digest.to_owned(), modified: modified.to_owned() })
    }
}

struct DumpNote {
    dump: FileId,
    /// The first file of the AOF.
    base: FileId,
    aof_end: (u64, u64),
    /// The note was written during a shutdown.
    is_final: bool,
}

impl DumpNote {
    /// Returns `None` if the note is missing, is damaged, or is about another `dbfilename`.
    fn read(settings: &Settings) -> Option<DumpNote> {
        let text = fs::read_to_string(note_path(settings)).ok()?;
        let words = Vec::from_iter(text.strip_suffix('\n')?.splitn(6, ' '));
        let [dump, base, increment, bytes, state, name] = words[..] else { return None };
        let aof_end = (increment.parse().ok()?, bytes.parse().ok()?);
        let (dump, base) = (FileId::parse(dump)?, FileId::parse(base)?);
        (name == settings.dbfilename).then(|| DumpNote { dump, base, aof_end, is_final: state == "stopped" })
    }

    /// Whether the writer of this note can have left `aof` behind, whose first file is `base`.
    fn describes(&self, aof: &AofFiles, base: &FileId) -> bool {
        self.base.digest == base.digest
            && if self.is_final { aof.end == self.aof_end } else { aof.end >= self.aof_end }
    }
}

/// The AOF that a start would load.
struct AofFiles {
    first: PathBuf,
    last: PathBuf,
    /// The sequence number and the length of the last file.
    end: (u64, u64),
}

impl AofFiles {
    fn read(settings: &Settings) -> Option<AofFiles> {
        let names = settings.appendonly.then(|| aof_names(settings))?;
        let path = |name: &str| settings.dir.join(names.path(name));
        let manifest = Manifest::parse(&fs::read(path(&names.manifest())).ok()?).ok()?;
        let mut entries = manifest.base.iter().chain(&manifest.incrs);
        let first = entries.next()?;
        let last = entries.next_back().unwrap_or(first);
        let end = (last.seq, path(&last.name).metadata().ok()?.len());
        Some(AofFiles { first: path(&first.name), last: path(&last.name), end })
    }
}

/// Judges the files of a server that keeps no note, such as Redis: whether the AOF is still where it was written, and a
/// copy of the RDB file was put beside it later.
fn has_times_of_copy(dump: &Path, aof: &AofFiles) -> Option<bool> {
    // Compare inode change times, because `cp -p` preserves the modification time.
    let changed_s = |path: &Path| path.metadata().ok().map(|file| file.ctime());
    let is_later = changed_s(dump)? - changed_s(&aof.last)? >= SAME_MOMENT_S as i64;
    Some(is_original(&aof.first)? && is_later && !is_original(dump)?)
}

/// Whether an RDB file was created when its snapshot began, so that it is not a copy.
fn is_original(path: &Path) -> Option<bool> {
    let created = path.metadata().ok().filter(fs::Metadata::is_file)?.created().ok()?;
    let created_s = created.duration_since(UNIX_EPOCH).ok()?.as_secs();
    let mut reader = Reader::new(File::open(path).ok()?, ReadOptions::default());
    loop {
        let RdbReadEvent::Aux { name, value } = reader.next().ok()? else { return None };
        if name == b"ctime" {
            return Some(created_s.abs_diff(protocol::number::parse_u64(&value)?) <= SAME_MOMENT_S);
        }
    }
}

/// Returns the length of the RDB file and a checksum of its last bytes, which include its own CRC.
pub fn dump_digest(settings: &Settings) -> Option<String> {
    digest(&dump_path(settings))
}

fn digest(path: &Path) -> Option<String> {
    const TAIL_BYTES: u64 = 4096;
    let file = path.is_file().then(|| File::open(path).ok())??;
    let len = file.metadata().ok()?.len();
    let mut tail = vec![0; len.min(TAIL_BYTES) as usize];
    file.read_exact_at(&mut tail, len.saturating_sub(TAIL_BYTES)).ok()?;
    // Reverse the bytes first. An RDB file ends with its own CRC, and the CRC of any data followed by its CRC is 0, so
    // every file of up to `TAIL_BYTES` would otherwise get the same checksum.
    tail.reverse();
    Some(format!("{len}:{:x}", persistence::crc64::crc64(0, &tail)))
}

fn dump_path(settings: &Settings) -> PathBuf {
    settings.dir.join(&settings.dbfilename)
}

fn note_path(settings: &Settings) -> PathBuf {
    settings.dir.join(format!("{}.dump-id", settings.appendfilename))
}
