//! Deletes old backups.
//!
//! **Invariant:** a backup is deleted only if a newer, complete one of the same deployment has all of its slots.

use crate::args::Retention;
use crate::manifest::{self, Listed, Manifest};
use crate::patience;
use crate::series::{self, Entry};
use crate::storage::Location;
use client::printable;
use common::approval::Consent;
use common::print_line;
use common::progress::counted;
use survey::{Error, prompt};

pub fn run(directory: &Location, retention: Retention, consent: Consent) -> Result<(), Error> {
    let (entries, now_ms) = (series::read(directory)?, patience::unix_ms());
    let (kept, old): (Vec<&Entry>, Vec<&Entry>) =
        entries.iter().partition(|entry| is_kept(&entry.manifest, &entries, retention, now_ms));
    for Entry { name, manifest, .. } in &old {
        let (name, source) = (printable(name), printable(&manifest.source));
        print_line!("Deletes {name}, a backup of {source} from {}.", manifest.created());
    }
    if consent.dry_run {
        print_line!("This was a dry run: nothing has changed.");
        return Ok(());
    }
    if !old.is_empty() && !consent.yes && prompt::is_interactive() && !prompt::confirm("Continue?") {
        return Err(Error::Usage("no backup was deleted. Answer 'yes', or give --yes".into()));
    }
    old.iter().copied().try_for_each(delete)?;
    let kept = kept.iter().filter(|entry| entry.is_complete).count();
    print_line!("Deleted {}, and kept {kept}.", counted(old.len() as u64, "backup", "backups"));
    Ok(())
}

fn is_kept(backup: &Manifest, all: &[Entry], retention: Retention, now_ms: i64) -> bool {
    let age_ms = now_ms.saturating_sub(backup.created_unix_ms).max(0) as u128;
    let count = retention.keep.unwrap_or(1) as usize;
    // A backup from a clock that was ahead must not displace those that are made after it.
    let usable = all.iter().filter(|entry| entry.is_complete && entry.manifest.created_unix_ms <= now_ms);
    retention.keep_for.is_some_and(|limit| age_ms < limit.as_millis())
        || usable.filter(|entry| supersedes(&entry.manifest, backup)).take(count).count() < count
}

fn supersedes(new: &Manifest, old: &Manifest) -> bool {
    let may_be_same_machine =
        new.machine.as_ref().zip(old.machine.as_ref()).is_none_or(|(new, old)| new == old);
    let is_of_old_shard = |file: &Listed| {
        old.files.iter().any(|old| {
            may_be_same_machine && old.node == file.node || old.replication_id == file.replication_id
        })
    };
    let has_same_source = may_be_same_machine && new.source == old.source && new.master == old.master;
    new.created_unix_ms > old.created_unix_ms
        && (has_same_source || new.files.iter().any(is_of_old_shard))
        && (!new.is_during_restore() || old.is_during_restore())
        && old.slots().without(&new.slots()).is_empty()
}

/// The manifest is the last, so that the next run finishes an interrupted one.
fn delete(entry: &Entry) -> Result<(), Error> {
    for name in entry.files.iter().map(String::as_str).chain([manifest::NAME]) {
        let file = entry.location.join(name);
        file.remove().map_err(|error| file.error("delete", error))?;
    }
    entry.location.remove_if_empty();
    Ok(())
}
