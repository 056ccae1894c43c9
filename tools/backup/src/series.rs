//! The backups in the subdirectories of a directory: finds and lists them.

use crate::archive::Archive;
use crate::manifest::{self, Manifest};
use crate::storage::{Listing, Location, UNFINISHED, if_found};
use client::printable;
use common::parallel::in_parallel;
use common::progress::counted;
use common::{print_error, print_line};
use std::io;
use survey::Error;
use survey::table::{self, Align, Table};

/// So many directories are read at once.
const READERS: usize = 16;

/// A directory with a manifest.
pub struct Entry {
    pub name: String,
    pub location: Location,
    pub manifest: Manifest,
    /// The files of the manifest that exist.
    pub files: Vec<String>,
    /// All files exist, and have the right length.
    pub is_complete: bool,
}

/// Returns the name for a new backup, such as `2026-12-30T03-00-00.000Z`.
pub fn name_at(unix_ms: i64) -> String {
    let at = manifest::utc(unix_ms);
    format!("{}T{:02}-{:02}-{:02}.{:03}Z", at.date(), at.hour(), at.minute(), at.second(), at.millisecond())
}

/// Returns the backups from the oldest to the newest. The directory itself can be one.
pub fn read(directory: &Location) -> Result<Vec<Entry>, Error> {
    let failed = |error| directory.error("list", error);
    let listing = directory.list().map_err(failed)?;
    // A bucket has no empty directories, apart from its root.
    if listing.files.is_empty()
        && listing.directories.is_empty()
        && !directory.is_local()
        && directory.split().is_some()
    {
        return Err(failed(io::Error::other("the bucket has nothing with this prefix")));
    }
    let mut entries = Vec::from_iter(Entry::read(".", directory, &listing).map_err(failed)?);
    for names in listing.directories.chunks(READERS) {
        let found = in_parallel(names, |name| {
            let location = directory.join(name);
            match if_found(location.list().and_then(|listing| Entry::read(name, &location, &listing))) {
                // Such as lost+found.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    note_unusable(&location, &error.to_string());
                    Ok(None)
                }
                entry => Ok(entry.map_err(|error| location.error("read", error))?.flatten()),
            }
        })?;
        entries.extend(found.into_iter().flatten());
    }
    entries.sort_by_key(|entry| entry.manifest.created_unix_ms);
    Ok(entries)
}

fn note_unusable(location: &Location, reason: &str) {
    print_error!("{}", printable(format!("{} is no usable backup: {reason}.", location.path.display())));
}

impl Entry {
    fn read(name: &str, location: &Location, listing: &Listing) -> io::Result<Option<Entry>> {
        let lengths = &listing.files;
        if !lengths.contains_key(manifest::NAME) {
            if lengths.keys().any(|name| manifest::is_of_shard(name.trim_end_matches(UNFINISHED))) {
                note_unusable(location, "it is still being written, or was interrupted");
            }
            return Ok(None);
        }
        let manifest = match Manifest::parse(&manifest::text_in(location)?) {
            Ok(manifest) => manifest,
            Err(error) => {
                note_unusable(location, &format!("its manifest cannot be read ({error})"));
                return Ok(None);
            }
        };
        let damaged = manifest.files.iter().find(|file| lengths.get(&file.name) != Some(&file.bytes));
        if let Some(file) = damaged {
            note_unusable(location, &format!("{} is missing, or has the wrong length", file.name));
        }
        let names = manifest.files.iter().map(|file| file.name.clone());
        Ok(Some(Entry {
            name: name.to_owned(),
            location: location.clone(),
            files: names.filter(|name| lengths.contains_key(name)).collect(),
            is_complete: damaged.is_none(),
            manifest,
        }))
    }

    fn to_json(&self) -> serde_json::Value {
        let manifest = &self.manifest;
        serde_json::json!({
            "name": self.name,
            "location": self.location.path.to_string_lossy(),
            "keys": manifest.keys(),
            "bytes": manifest.bytes(),
            "manifest": manifest,
        })
    }
}

fn complete(directory: &Location) -> Result<Vec<Entry>, Error> {
    Ok(read(directory)?.into_iter().filter(|entry| entry.is_complete).collect())
}

/// Returns the newest complete backup, and names it on stderr. That of one shard does not stand for its cluster.
pub fn latest(directory: &Location) -> Result<Location, Error> {
    let mut entries = complete(directory)?;
    let Some(entry) = entries.pop() else {
        return Err(Error::Usage(format!("{} has no complete backup", directory.path.display())));
    };
    let name_of = |entry: &Entry| printable(entry.location.path.display().to_string());
    let (newest, slots) = (name_of(&entry), entry.manifest.slots());
    if entry.manifest.is_during_restore()
        && let Some(other) = entries.iter().rfind(|other| !other.manifest.is_during_restore()).map(name_of)
    {
        return Err(Error::Usage(format!(
            "the latest backup, {newest}, was made during a restore. The last one before that is {other}. Name a \
             backup, without --latest"
        )));
    }
    if let Some(other) = entries.iter().rfind(|other| !other.manifest.slots().without(&slots).is_empty()) {
        let other = name_of(other);
        return Err(Error::Usage(format!(
            "the latest backup, {newest}, lacks slots that {other} has. Name a backup, without --latest"
        )));
    }
    print_error!("The latest backup is {newest}.");
    Ok(entry.location)
}

/// Opens the sources, or else the newest backup in the only one.
pub fn open(sources: &[Location], takes_latest: bool) -> Result<Archive, Error> {
    match sources {
        _ if !takes_latest => Archive::open(sources),
        [directory] => Archive::of_backup(&latest(directory)?),
        _ => Err(Error::Usage("--latest needs one directory".into())),
    }
}

pub fn list(directory: &Location, is_json: bool) -> Result<(), Error> {
    use Align::{Left, Right};
    let entries = complete(directory)?;
    if is_json {
        print_line!("{:#}", entries.iter().map(Entry::to_json).collect::<serde_json::Value>());
        return Ok(());
    }
    let mut rows = Table::new(&[
        ("name", Left),
        ("created", Left),
        ("source", Left),
        ("slots", Right),
        ("keys", Right),
        ("size", Right),
    ]);
    for Entry { name, manifest, .. } in &entries {
        rows.row([
            name.clone(),
            manifest.created(),
            manifest.source.clone(),
            manifest.slot_count.to_string(),
            manifest.keys().map_or("?".to_owned(), |keys| keys.to_string()),
            table::bytes(manifest.bytes()),
        ]);
    }
    if !entries.is_empty() {
        print_line!("{}", rows.to_string().trim_end());
    }
    for entry in entries.iter().filter(|entry| entry.manifest.is_during_restore()) {
        print_line!("{} was made during a restore, and can lack keys.", printable(&entry.name));
    }
    print_line!("{} has {}.", directory.path.display(), counted(entries.len() as u64, "backup", "backups"));
    Ok(())
}
