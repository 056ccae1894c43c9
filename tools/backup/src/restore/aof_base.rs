//! Refuses the base file of an AOF if later writes lie beside it, which a restore of that file would lose.

use crate::archive::{BackupArchive, RdbFile};
use crate::contents::ArchiveContents;
use crate::manifest::AOF_ADVICE;
use crate::storage::StorageLocation;
use common::Error;
use persistence::aof::{AofError, AofReader, AofRecord};
use std::io;

pub(super) fn check(archive: &BackupArchive, contents: &ArchiveContents) -> Result<(), Error> {
    contents.aof_bases.iter().try_for_each(|&number| check_file(&archive.files[number]))
}

fn check_file(base: &RdbFile) -> Result<(), Error> {
    let Some((directory, name)) = base.location.split() else { return Ok(()) };
    let listing = directory.list().map_err(|error| directory.error("list", error))?;
    for other in listing.files.keys().filter(|other| is_increment_of(&name, other)) {
        let increment = directory.join(other);
        if has_writes(&increment).map_err(|error| increment.error("read", error))? {
            return Err(base.fault(format!(
                "it is only the base of an AOF, and lacks the later writes in {}. {AOF_ADVICE}. To restore the base \
                 alone, copy it to another directory",
                increment.path.display()
            )));
        }
    }
    Ok(())
}

/// Whether the file `other` may continue the file `base`. Several AOFs can share a directory, and their files are named
/// `AOF.NUMBER.base.rdb` and `AOF.NUMBER.incr.aof`. A renamed base may belong to any of them.
fn is_increment_of(base: &str, other: &str) -> bool {
    let aof_of = |name: &str, kind| Some(name.rsplit_once(kind)?.0.rsplit_once('.')?.0.to_owned());
    aof_of(other, ".incr.aof").is_some_and(|aof| aof_of(base, ".base.rdb").is_none_or(|own| own == aof))
}

/// Whether an increment has more than annotations. A damaged or compressed one counts as having writes.
fn has_writes(increment: &StorageLocation) -> io::Result<bool> {
    let file = increment.open()?;
    let mut reader = AofReader::new(file.section(0..file.bytes), 0);
    loop {
        match reader.next() {
            Ok(None) => return Ok(false),
            Ok(Some(AofRecord::Timestamp(_) | AofRecord::Annotation(_))) => {}
            Err(AofError::Io { source, .. }) => return Err(source),
            Ok(Some(AofRecord::Command(_))) | Err(_) => return Ok(true),
        }
    }
}
