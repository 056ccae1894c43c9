//! `balas backup` and `balas restore`. `docs/internals/backup.md` has the reasons, and the format of the manifest.
//!
//! ```text
//!  nodes ──▶ save ──▶ RDB files, manifest ──▶ archive ──▶ contents ──▶ restore ──▶ nodes
//!    ▲                                        opens       verifies,                  ▲
//!    │                                                    counts                     │
//!    ╰────────────────────────── deployment: finds the shards ───────────────────────╯
//! ```
//!
//! `storage` has the files, on a disk or in S3. `series` and `prune` work on a directory of backups.

mod archive;
mod contents;
mod deployment;
mod manifest;
mod patience;
pub(crate) mod progress;
mod prune;
mod restore;
mod save;
mod series;
mod storage;

pub use restore::usable_bytes;

use crate::args::backup::{Access, Backup};
use archive::Archive;
use contents::Contents;
use progress::counted;
use records::{Selection, SlotSet};
use std::path::Path;
pub(crate) use storage::Location;
use survey::Error;

pub(crate) use contents::check_value;
pub(crate) use records::Record;
pub use restore::run as restore;
pub(crate) use series::open;

pub fn run(args: &Backup) -> Result<(), Error> {
    args.check()?;
    let directory = args.access.location(&args.directory)?;
    if args.verify {
        return verify(&if args.latest { series::latest(&directory)? } else { directory });
    }
    if args.list {
        return series::list(&directory, args.json);
    }
    if args.dated {
        let own = directory.join(&series::name_at(patience::unix_ms()));
        save::run(args, &own).inspect_err(|_| own.remove_if_empty())?;
    } else if !args.prune {
        save::run(args, &directory)?;
    }
    if args.retention.is_given() { prune::run(&directory, args.retention, args.consent) } else { Ok(()) }
}

impl Access {
    fn location(&self, path: &Path) -> Result<Location, Error> {
        Location::parse(path, self.storage, self.wait)
    }
}

fn verify(directory: &Location) -> Result<(), Error> {
    let archive = Archive::of_backup(directory)?;
    print_line!("{}", archive.description());
    let all = Selection { db: None, slots: SlotSet::all(), pattern: None, now_ms: patience::unix_ms() };
    let contents = Contents::verify(&archive, &all)?;
    print_line!(
        "The backup is intact: {}, of which {} expired, and {}.",
        counted(contents.keys + contents.expired_keys, "key", "keys"),
        counted(contents.expired_keys, "has", "have"),
        counted(contents.libraries.len() as u64, "function library", "function libraries"),
    );
    Ok(())
}
