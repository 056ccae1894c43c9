//! Inspects and removes the files of an AOF or a journal in the working directory.

use super::record::AofId;
use crate::{digest_of, has_data};
use persistence::aof::{AofFileNames, Manifest};
use persistence::storage::{DiskStorage, Storage};
use std::{fs, io};

/// Returns the state of an AOF and the path of its last file, or `None` if it is missing or damaged.
pub(crate) fn identify(names: &AofFileNames) -> Option<(AofId, String)> {
    let (first, last, seq) = match fs::read(names.path(&names.manifest())) {
        Ok(text) => {
            let manifest = Manifest::parse(&text).ok()?;
            let mut entries = manifest.base.iter().chain(&manifest.incrs);
            let first = entries.next()?;
            let last = entries.next_back().unwrap_or(first);
            (names.path(&first.name), names.path(&last.name), last.seq)
        }
        // Redis 6 writes a single file.
        Err(_) => (names.file.clone(), names.file.clone(), 0),
    };
    Some((AofId { first: digest_of(&first)?, end: (seq, fs::metadata(&last).ok()?.len()) }, last))
}

pub(crate) fn id_of(names: &AofFileNames) -> Option<AofId> {
    identify(names).map(|(id, _)| id)
}

/// Whether there is a manifest, or a single file that needs none. A file that cannot be inspected counts, so that loading
/// reports the error.
pub(crate) fn has_manifest(names: &AofFileNames) -> bool {
    let is_missing =
        |error: io::Error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    [&names.path(&names.manifest()), &names.file]
        .iter()
        .any(|path| !fs::metadata(path).is_err_and(is_missing))
}

/// Returns the paths of all files except temporary ones, the manifest first.
pub(crate) fn paths(names: &AofFileNames) -> Vec<String> {
    let mut all = DiskStorage::new(".").list(&names.dir).unwrap_or_default();
    all.retain(|name| *name == names.file || *name == names.manifest() || names.number_of(name).is_some());
    all.sort_by_key(|name| *name != names.manifest());
    let single = fs::metadata(&names.file).is_ok_and(|file| file.is_file()).then(|| names.file.clone());
    all.iter().map(|name| names.path(name)).chain(single).collect()
}

/// Whether any base or increment may contain data.
pub(crate) fn has_writes(names: &AofFileNames) -> bool {
    paths(names).iter().filter(|path| !path.ends_with(".manifest")).any(|path| match path.ends_with(".rdb") {
        true => has_data(path),
        false => fs::metadata(path).is_ok_and(|file| file.len() > 0),
    })
}

/// Removes all files. The manifest goes first, so that a crash leaves no AOF with missing files.
pub(crate) fn remove(names: &AofFileNames) -> io::Result<()> {
    for path in paths(names) {
        fs::remove_file(&path).map_err(persistence::storage::naming(&path))?;
    }
    for name in [names.temporary_base(), names.temporary_incr(), names.temporary_manifest()] {
        // Ignore errors: there is usually no such file.
        let _ = fs::remove_file(names.path(&name));
    }
    Ok(())
}
