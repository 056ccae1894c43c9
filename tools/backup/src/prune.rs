//! Deletes old backups. Also releases held backups, which are exempt from pruning because they precede a large data
//! loss.

use crate::args::RetentionArgs;
use crate::policy::{ACCEPTED, BackupEntry, BackupSeries, HELD};
use crate::storage::if_found;
use crate::timeout::{self, unix_ms};
use crate::{lease, manifest, series};
use client::printable;
use common::approval::ConfirmArgs;
use common::progress::counted;
use common::{Error, InterruptCounter, interrupt_message, print_error, print_line, prompt};

pub(crate) fn run(all: &[BackupSeries], retention: RetentionArgs, consent: ConfirmArgs) -> Result<(), Error> {
    let (entries, now_ms, mut old) = (|| all.iter().flat_map(|series| &series.0), unix_ms(), Vec::new());
    for series in all {
        for entry @ BackupEntry { name, manifest, .. } in &series.0 {
            if series.should_prune(entry, retention, now_ms) {
                let name = printable(name);
                let source = printable(&manifest.source);
                print_line!("Deletes {name}, a backup of {source} from {}.", manifest.created());
                old.push(entry);
            } else if let Some(remark) = series::remark(entry) {
                print_error!("Warning: {remark}");
            }
        }
    }
    if consent.dry_run {
        print_line!("This was a dry run: nothing has changed.");
        return Ok(());
    }
    if !old.is_empty() && !consent.yes && prompt::is_interactive() && !prompt::confirm("Continue?") {
        return Err(Error::Usage("no backup was deleted. Answer 'yes' or pass --yes".into()));
    }
    for entry in entries().filter(|entry| entry.is_held && !entry.files.contains_key(HELD)) {
        entry.location.mark(HELD)?;
    }
    let mut deleted = 0;
    let mut kept = entries().filter(|entry| entry.is_complete()).count();
    interrupt_message::set(
        "Some old backups may remain or be partly deleted. 'balas backup prune' deletes them.",
    );
    let mut failures = Vec::new();
    for entry in old {
        timeout::check_signal()?;
        // A directory that has lost its manifest is no longer a backup, so no later run would remove it.
        match InterruptCounter::delay_exit_during(|| delete(entry)) {
            Ok(true) => (deleted, kept) = (deleted + 1, kept - usize::from(entry.is_complete())),
            Ok(false) => {}
            Err(error) => failures.push(error),
        }
    }
    print_line!("Deleted {} and kept {kept}.", counted(deleted, "backup", "backups"));
    let last = failures.pop();
    failures.iter().for_each(|error| print_error!("balas: {error}"));
    last.map_or(Ok(()), Err)
}

/// Deletes a backup, or returns false if a restore from it has started. The manifest is deleted last, so that the next
/// run can finish an interrupted deletion.
fn delete(BackupEntry { name, location, manifest, .. }: &BackupEntry) -> Result<bool, Error> {
    let list = || {
        Ok::<_, Error>(
            if_found(location.list())
                .map_err(|error| location.error("list", error))?
                .unwrap_or_default()
                .files,
        )
    };
    let files = list()?;
    if files.keys().any(|name| lease::end_ms(name) > Some(unix_ms())) {
        print_line!("Keeps {} because a restore from it has started.", printable(name));
        return Ok(false);
    }
    let names = files.keys().map(String::as_str);
    let shards = names.clone().filter(|name| manifest.files.iter().any(|file| file.name == *name));
    let marks = names.filter(|name| [HELD, ACCEPTED].contains(name) || lease::end_ms(name).is_some());
    for file in shards.chain(marks).chain([manifest::NAME]).map(|name| location.join(name)) {
        file.remove().map_err(|error| file.error("delete", error))?;
    }
    if list()?.contains_key(manifest::NAME) {
        return Err(location.error("delete", std::io::Error::other("its manifest still exists")));
    }
    location.remove_if_empty();
    Ok(true)
}

pub(crate) fn release(mut all: Vec<BackupSeries>) -> Result<(), Error> {
    all.retain(|series| series.0.iter().any(|entry| entry.is_held));
    if all.len() > 1 {
        return Err(Error::Usage(format!("pass --series with one of these names: {}", series::names(&all))));
    }
    let entries = all.first().map_or(&[][..], |series| &series.0);
    if let Some(newest) = entries.iter().rfind(|entry| entry.counts(unix_ms())) {
        newest.location.mark(ACCEPTED)?;
    }
    for entry in entries.iter().filter(|entry| entry.files.contains_key(HELD)) {
        entry.location.join(HELD).remove().map_err(|error| entry.location.error("release", error))?;
    }
    let count = entries.iter().filter(|entry| entry.is_held).count();
    print_line!("Released {}.", counted(count as u64, "backup", "backups"));
    Ok(())
}
