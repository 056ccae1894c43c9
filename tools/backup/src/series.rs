//! Finds and lists the backups under a directory, and opens the latest one. The backups of one deployment form a
//! *series*.

use crate::archive::BackupArchive;
use crate::manifest::{self, Manifest};
use crate::policy::{self, BackupEntry, BackupSeries};
use crate::storage::{DirectoryListing, StorageLocation, UNFINISHED, if_found};
use crate::timeout::{self, unix_ms};
use client::printable;
use common::parallel::in_parallel;
use common::progress::counted;
use common::table::{self, Align, Table};
use common::{Error, print_error, print_line};
use std::io;

/// Number of directories read concurrently.
const READERS: usize = 16;

/// Returns the name for a new backup, such as `2026-12-30T03-00-00.000Z`.
pub(crate) fn name_at(unix_ms: i64) -> String {
    manifest::utc(unix_ms).format("%FT%H-%M-%S%.3fZ").to_string()
}

/// A subdirectory that cannot be read.
struct UnreadableBackup {
    name: String,
    /// Whether retrying cannot help, for example because permission is denied or the S3 object is archived.
    is_permanent: bool,
    error: Error,
}

/// Returns all series in `directory`, or only the one called `name`. The directory itself may be a backup. Prints a
/// warning for each unreadable backup.
pub(crate) fn read(directory: &StorageLocation, name: Option<&str>) -> Result<Vec<BackupSeries>, Error> {
    Ok(read_all(directory, name)?.0)
}

/// Like [`read`], but fails if a transient error may be hiding the latest backup.
fn read_for_latest(directory: &StorageLocation, name: Option<&str>) -> Result<Vec<BackupSeries>, Error> {
    let (all, unreadable) = read_all(directory, name)?;
    let newest = all.iter().filter_map(|series| series.0.iter().rfind(|entry| entry.is_complete()));
    let newest = newest.map(|entry| name_at(entry.manifest.created_unix_ms)).min().unwrap_or_default();
    let is_older = |name: &str| name.len() == newest.len() && name.ends_with('Z') && *name < *newest;
    let hidden = unreadable.into_iter().find(|one| !one.is_permanent && !is_older(&one.name));
    hidden.map_or(Ok(all), |one| Err(one.error))
}

fn read_all(
    directory: &StorageLocation,
    name: Option<&str>,
) -> Result<(Vec<BackupSeries>, Vec<UnreadableBackup>), Error> {
    let failed = |error| directory.error("list", error);
    let listing = directory.list().map_err(failed)?;
    // Treat an empty S3 prefix as a missing directory. Apart from the bucket's root, a prefix exists only while it
    // contains objects.
    if listing.files.is_empty()
        && listing.directories.is_empty()
        && !directory.is_local()
        && directory.split().is_some()
    {
        return Err(failed(io::Error::other("the bucket has nothing with this prefix")));
    }
    let mut entries = Vec::from_iter(read_entry(".", directory, &listing).map_err(failed)?);
    let mut unreadable = Vec::new();
    for names in listing.directories.chunks(READERS) {
        let found = in_parallel(names, |name| {
            let location = directory.join(name);
            let entry = if_found(location.list().and_then(|listing| read_entry(name, &location, &listing)));
            timeout::check_signal().map(|()| (name, location, entry))
        })?;
        for (name, location, entry) in found {
            match entry {
                Ok(entry) => entries.extend(entry.flatten()),
                Err(error) => {
                    note_unusable(&location, &error.to_string());
                    let is_permanent = error.kind() == io::ErrorKind::PermissionDenied;
                    unreadable.push(UnreadableBackup {
                        name: name.clone(),
                        is_permanent,
                        error: location.error("read", error),
                    });
                }
            }
        }
    }
    // Fail if no subdirectory in S3 is readable, which points to a problem with the store or the credentials. Do not
    // fail on disk, where the unreadable directory may just be `lost+found`.
    if entries.is_empty() && !directory.is_local() && !unreadable.is_empty() {
        return Err(unreadable.swap_remove(0).error);
    }
    let mut all = policy::group(entries, unix_ms());
    if let Some(name) = name {
        let others = names(&all);
        all.retain(|series| series.name() == name);
        if all.is_empty() {
            return Err(Error::Usage(format!(
                "{} has no series {name}. It has: {others}",
                directory.path.display()
            )));
        }
    }
    Ok((all, unreadable))
}

pub(crate) fn names(all: &[BackupSeries]) -> String {
    printable(Vec::from_iter(all.iter().map(BackupSeries::name)).join(", "))
}

fn note_unusable(location: &StorageLocation, reason: &str) {
    print_error!("{}", printable(format!("{} is not a usable backup: {reason}.", location.path.display())));
}

fn read_entry(
    name: &str,
    location: &StorageLocation,
    DirectoryListing { files, .. }: &DirectoryListing,
) -> io::Result<Option<BackupEntry>> {
    if !files.contains_key(manifest::NAME) {
        if files.keys().any(|name| manifest::is_of_shard(name.trim_end_matches(UNFINISHED))) {
            note_unusable(location, "it is still being written, or was interrupted");
        }
        return Ok(None);
    }
    let note = |error| note_unusable(location, &format!("its manifest cannot be read ({error})"));
    let Ok(manifest) = Manifest::parse(&manifest::text_in(location)?).map_err(note) else { return Ok(None) };
    let name = name.to_owned();
    let files = files.clone();
    let entry = BackupEntry { name, location: location.clone(), manifest, files, is_held: false };
    if !entry.is_complete() {
        note_unusable(location, "a file is missing or has the wrong size");
    }
    Ok(Some(entry))
}

/// Describes anything unusual about a backup.
pub(crate) fn remark(entry: &BackupEntry) -> Option<String> {
    let text = if entry.is_held {
        "is the last backup taken before data loss. It is kept until you run 'balas backup release'"
    } else if entry.manifest.lacks_shard() {
        "is incomplete: it has one shard twice and is missing another"
    } else if entry.manifest.is_during_restore() {
        "was taken during a restore and may be missing keys"
    } else if entry.is_in_use(unix_ms()) {
        "is the source of an unfinished restore"
    } else {
        ""
    };
    let texts =
        Some(text.to_owned()).filter(|text| !text.is_empty()).into_iter().chain(entry.manifest.scan_remark());
    texts
        .map(|text| format!("{} {text}.", printable(&entry.name)))
        .reduce(|first, second| first + "\n" + &second)
}

/// Formats the backups as a table, followed by any remarks about them.
fn describe(entries: &[(&BackupSeries, &BackupEntry)]) -> String {
    use Align::{Left, Right};
    let titles = ["name", "created", "source", "slots", "keys", "size", "series"];
    let columns = titles.into_iter().zip([Left, Left, Left, Right, Right, Right, Left]);
    let mut rows = Table::new(&Vec::from_iter(columns));
    for (series, BackupEntry { name, manifest, .. }) in entries {
        let keys = manifest.keys().map_or("?".to_owned(), |keys| keys.to_string());
        let slots = manifest.slot_count.to_string();
        let size = table::bytes(manifest.bytes());
        rows.row([
            name.clone(),
            manifest.created(),
            manifest.source.clone(),
            slots,
            keys,
            size,
            series.name(),
        ]);
    }
    let remarks = entries.iter().filter_map(|(_, entry)| remark(entry));
    remarks.fold(rows.to_string().trim_end().to_owned(), |text, remark| text + "\n" + &remark)
}

/// Returns the backups that `of` selects from each series, oldest first.
fn select(
    all: &[BackupSeries],
    of: impl Fn(&BackupSeries) -> Vec<&BackupEntry>,
) -> Vec<(&BackupSeries, &BackupEntry)> {
    let mut entries = Vec::from_iter(all.iter().flat_map(|series| std::iter::repeat(series).zip(of(series))));
    entries.sort_by_key(|(_, entry)| entry.manifest.created_unix_ms);
    entries
}

/// Returns the backups for `--verify --latest`. After a large data loss, "latest" can mean either the newest backup or
/// the last one before the loss. A restore makes the user choose, but verification is read-only, so it covers all such
/// candidates.
pub(crate) fn to_verify(
    directory: &StorageLocation,
    name: Option<&str>,
) -> Result<Vec<StorageLocation>, Error> {
    let all = read_for_latest(directory, name)?;
    if let [series] = &all[..]
        && let candidates @ [earlier @ .., _] = &series.candidates()[..]
        && earlier.iter().all(|entry| entry.is_held)
    {
        return Ok(candidates.iter().copied().map(announce).collect());
    }
    Ok(vec![latest(directory, &all)?])
}

/// Prints the chosen backup to stderr, and returns its directory.
fn announce(entry: &BackupEntry) -> StorageLocation {
    let which = if entry.is_held { "latest good" } else { "latest" };
    print_error!("The {which} backup is {}.", printable(entry.location.path.display().to_string()));
    if let Some(remark) = remark(entry) {
        print_error!("{remark}");
    }
    entry.location.clone()
}

/// Returns the backup that `--latest` selects. Fails unless there is exactly one candidate.
fn latest(directory: &StorageLocation, all: &[BackupSeries]) -> Result<StorageLocation, Error> {
    let path = directory.path.display();
    match &select(all, BackupSeries::candidates)[..] {
        [] => Err(Error::Usage(format!("{path} has no complete backup"))),
        [(_, entry)] => Ok(announce(entry)),
        several => Err(Error::Usage(format!(
            "--latest could refer to any of these backups:\n{}\nPass {path}/NAME without --latest{}",
            describe(several),
            if all.len() > 1 { ", or choose with --series" } else { "" }
        ))),
    }
}

/// Opens `sources` or, if `takes_latest`, the latest backup in the single source directory.
pub fn open(
    sources: &[StorageLocation],
    takes_latest: bool,
    name: Option<&str>,
) -> Result<BackupArchive, Error> {
    match sources {
        _ if !takes_latest && name.is_some() => Err(Error::Usage("--series requires --latest".into())),
        _ if !takes_latest => BackupArchive::open(sources),
        [directory] => BackupArchive::of_backup(&latest(directory, &read_for_latest(directory, name)?)?),
        _ => Err(Error::Usage("--latest requires a single directory".into())),
    }
}

pub(crate) fn list(directory: &StorageLocation, name: Option<&str>, is_json: bool) -> Result<(), Error> {
    let all = read(directory, name)?;
    let entries = select(&all, |series| series.0.iter().filter(|entry| entry.is_complete()).collect());
    let to_json = |(series, entry): &(&BackupSeries, &BackupEntry)| {
        serde_json::json!({
            "name": entry.name,
            "location": entry.location.path.to_string_lossy(),
            "series": series.name(),
            "held": entry.is_held,
            "point_in_time": entry.manifest.one_moment,
            "keys": entry.manifest.keys(),
            "bytes": entry.manifest.bytes(),
            "manifest": entry.manifest,
        })
    };
    if is_json {
        print_line!("{:#}", entries.iter().map(to_json).collect::<serde_json::Value>());
        return Ok(());
    }
    if !entries.is_empty() {
        print_line!("{}", describe(&entries));
    }
    print_line!("{} has {}.", directory.path.display(), counted(entries.len() as u64, "backup", "backups"));
    Ok(())
}
