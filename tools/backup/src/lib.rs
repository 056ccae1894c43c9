//! `balas backup`, `balas restore` and `balas diff`. See `docs/internals/backup.md` for the design and the manifest
//! format.
//!
//! Start at [`run`], `restore::run` or `diff::run`. A `Manifest` describes a backup, a `BackupArchive` reads one, and a
//! [`StorageLocation`] says where it is stored.
//!
//! ```text
//!  nodes ──▶ save ──▶ RDB files, manifest ──▶ archive ──▶ contents ──▶ restore ──▶ nodes
//!    ▲                                        opens       verifies,                  ▲
//!    │                                                    counts                     │
//!    ╰────────────────────────── deployment: finds the shards ───────────────────────╯
//! ```
//!
//! `storage` accesses files on disk or in S3. `series` and `prune` manage a directory of backups, using the rules in
//! `policy`.
//! `scanning` reads nodes key by key, for `save` and `diff`. `diff` compares two datasets, each from live nodes or an
//! archive.

#![forbid(unsafe_code)]

pub mod args;
pub mod index_info;
mod timeout;
mod deployment;
mod storage;
mod gzip;
mod manifest;
mod lease;
mod archive;
mod scanning;
mod save;
mod contents;
mod policy;
mod series;
mod prune;
mod restore;
pub mod diff;
mod source_deployment;

pub use restore::usable_bytes;

use crate::args::{BackupAccessArgs, BackupArgs};
use archive::BackupArchive;
use common::progress::counted;
use common::table::plural;
use common::{Error, print_line};
use contents::ArchiveContents;
use protocol::slot_set::SlotSet;
use records::KeyFilter;
use std::path::Path;
pub use storage::StorageLocation;

pub use contents::check_value;
pub use records::RdbRecord;
pub use restore::run as restore;
pub use series::open;
pub use source_deployment::SourceDeployment;

/// Runs `balas backup`. Requires: [`BackupArgs::read_words`] has succeeded.
pub fn run(args: &BackupArgs) -> Result<(), Error> {
    let directory = args.access.location(&args.directory)?;
    let name = args.access.series.as_deref();
    if args.verify {
        let backups = if args.latest { series::to_verify(&directory, name)? } else { vec![directory] };
        return backups.iter().try_for_each(|backup| verify(backup, args.json));
    }
    if args.list {
        return series::list(&directory, name, args.json);
    }
    let own = directory.join(&series::name_at(timeout::unix_ms()));
    if args.dated {
        save::run(args, &own).inspect_err(|_| own.remove_if_empty())?;
    } else if args.saves() {
        save::run(args, &directory)?;
    }
    // With `--dated`, consider only the new backup's series: a scheduled backup must not prune the backups of other
    // deployments.
    let read = || -> Result<_, Error> {
        let mut all = series::read(&directory, name)?;
        all.retain(|series| !args.dated || series.0.iter().any(|entry| entry.location.path == own.path));
        Ok(all)
    };
    if args.release {
        prune::release(read()?)?;
    }
    if args.retention.is_given() { prune::run(&read()?, args.retention, args.consent) } else { Ok(()) }
}

impl BackupAccessArgs {
    fn location(&self, path: &Path) -> Result<StorageLocation, Error> {
        StorageLocation::parse(path, self.storage, self.wait)
    }
}

fn verify(directory: &StorageLocation, is_json: bool) -> Result<(), Error> {
    let archive = BackupArchive::of_backup(directory)?;
    if !is_json {
        print_line!("{}", archive.description());
    }
    let all = KeyFilter { db: None, slots: SlotSet::all(), pattern: None, now_ms: timeout::unix_ms() };
    let contents = ArchiveContents::verify(&archive, &all)?;
    if let Some(manifest) = archive.manifest.as_ref().filter(|manifest| manifest.lacks_slots()) {
        let missing = protocol::SLOT_COUNT - manifest.slot_count;
        return Err(Error::Unhealthy(format!(
            "the files are intact, but the backup is incomplete: it is missing {}",
            plural(missing, "slot")
        )));
    }
    if is_json {
        let report = serde_json::json!({
            "location": directory.path.to_string_lossy(),
            "keys": contents.keys + contents.expired_keys,
            "expired_keys": contents.expired_keys,
            "libraries": contents.libraries.len(),
            "point_in_time": archive.manifest.as_ref().map(|manifest| manifest.one_moment),
        });
        print_line!("{report}");
        return Ok(());
    }
    print_line!(
        "The backup is intact: {}, of which {} expired, and {}.",
        counted(contents.keys + contents.expired_keys, "key", "keys"),
        counted(contents.expired_keys, "has", "have"),
        counted(contents.libraries.len() as u64, "function library", "function libraries"),
    );
    Ok(())
}
