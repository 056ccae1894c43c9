//! The file-based side of a diff: a backup, an RDB file, or a directory of RDB files.

use super::args::DiffArgs;
use super::definitions::LibrariesAndIndexes;
use super::progress::DiffProgress;
use crate::archive::{BackupArchive, RdbFile};
use crate::scanning::in_few_threads;
use crate::storage::StorageLocation;
use crate::{manifest, series};
use client::printable;
use common::Error;
use persistence::rdb::LargeValueMode;
use records::{ComparisonScope, KeySummaries, RdbRecord};
use std::io::Read;
use std::path::Path;

/// Number of keys read between progress updates.
const KEYS_PER_UPDATE: u64 = 4096;

pub(super) struct FileDiffSide {
    pub archive: BackupArchive,
    pub description: String,
    /// The definitions found in each file, filled in as the files are read.
    pub definitions: Vec<LibrariesAndIndexes>,
}

impl FileDiffSide {
    pub(super) fn open(path: &Path, args: &DiffArgs) -> Result<FileDiffSide, Error> {
        let location = StorageLocation::parse(path, args.storage, args.wait)?;
        let failed = |error| location.error("read", error);
        let mut sources = vec![location.clone()];
        let mut is_series = false;
        if location.is_directory().map_err(failed)? {
            let listing = location.list().map_err(failed)?;
            let files = &listing.files;
            // Reject a data directory that contains an AOF, because its RDB files lack the latest writes.
            if listing.has_aof() && !files.contains_key(manifest::NAME) && !args.latest {
                return Err(Error::Usage(format!(
                    "{} has an AOF, which cannot be compared. Specify the running server or an RDB file",
                    printable(path.display().to_string())
                )));
            }
            let names = Vec::from_iter(
                files.keys().filter(|name| name.ends_with(".rdb") || name.ends_with(".rdb.gz")),
            );
            if files.contains_key(manifest::NAME) || names.is_empty() {
                is_series = args.latest;
            } else {
                sources = names.into_iter().map(|name| location.join(name)).collect();
            }
        }
        let archive = series::open(&sources, is_series, args.series.as_deref().filter(|_| is_series))?;
        let description = format!("{}. {}", printable(path.display().to_string()), archive.description());
        Ok(FileDiffSide { archive, description, definitions: Vec::new() })
    }

    pub(super) fn read(
        &mut self,
        scope: &ComparisonScope,
        progress: &DiffProgress,
    ) -> Result<Vec<KeySummaries>, Error> {
        let manifest = self.archive.manifest.as_ref();
        progress.bar.inc_length(manifest.and_then(|manifest| manifest.keys()).unwrap_or(0));
        let lacking = manifest
            .map(|manifest| LibrariesAndIndexes::lacking(manifest.lacks_functions, manifest.lacks_indexes));
        self.definitions = vec![lacking.unwrap_or_default(); self.archive.files.len()];
        let all = self.archive.files.iter().zip(&mut self.definitions).collect();
        in_few_threads(all, &progress.abort, |inventory, (file, definitions)| {
            read_file(file, scope, progress, inventory, definitions)
        })
    }
}

fn read_file(
    file: &RdbFile,
    scope: &ComparisonScope,
    progress: &DiffProgress,
    inventory: &mut KeySummaries,
    definitions: &mut LibrariesAndIndexes,
) -> Result<(), Error> {
    let (mut keys, sections) = (0, |range| file.section(range) as Box<dyn Read>);
    let end = file.scan(&mut file.whole(), LargeValueMode::Skipping, |record| {
        if let RdbRecord::Key(key) = &record {
            inventory.add_saved(key, scope, &sections)?;
            keys += 1;
            if keys % KEYS_PER_UPDATE == 0 {
                progress.advance(KEYS_PER_UPDATE)?;
            }
        } else {
            definitions.add(record);
        }
        Ok(())
    })?;
    progress.advance(keys % KEYS_PER_UPDATE)?;
    file.check_end(&end)?;
    file.check_shard(&scope.slots, keys, end.other_keys)
}
