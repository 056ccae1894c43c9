//! `balas restore`: checks the files and the target, writes the keys as a client, and compares the result.
//!
//! **Invariant:** sending a key twice does no harm. So after any interruption, the restore goes back to its last checkpoint.

mod checkpoint;
mod checks;
mod clear;
mod compare;
mod indexes;
mod large;
mod load;
mod target;

use super::archive::Archive;
use super::contents::{Contents, Position};
use super::deployment::Deployment;
use super::manifest::hex;
use super::progress::counted;
use super::records::Selection;
use crate::args::backup::Restore;
use crate::clock::Stopwatch;
use crate::error::Error;
use checkpoint::Checkpoint;
use client::printable;
use sha2::{Digest, Sha256};
use std::os::unix::ffi::OsStrExt;
use target::Target;

/// How often the keys are sent if masters are replaced meanwhile.
const PASSES_MAX: usize = 3;
const CHECKPOINT_AGE_MS_MAX: i64 = 600_000;

/// What happens to the keys that the target has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Refuse = 0,
    Replace = 1,
    Merge = 2,
}

/// What is restored.
struct Job {
    archive: Archive,
    selection: Selection,
    contents: Contents,
    mode: Mode,
}

impl Job {
    /// Returns a text that is equal for two commands if one can continue the other.
    fn id(&self) -> String {
        let mut hash =
            Sha256::new().chain_update(self.contents.sha256s.concat()).chain_update([self.mode as u8]);
        self.selection.pattern.iter().for_each(|pattern| hash.update([b"match ", &pattern[..]].concat()));
        hex(&hash.finalize())
    }

    /// With `--replace` and `--merge`, the saved values must win, also over those that clients have written since an old
    /// checkpoint.
    fn continues(&self, checkpoint: &Checkpoint) -> bool {
        let is_recent = self.selection.now_ms.saturating_sub(checkpoint.unix_ms) < CHECKPOINT_AGE_MS_MAX;
        checkpoint.job == self.id() && (is_recent || self.mode == Mode::Refuse)
    }

    /// Whether no key of the target stays.
    fn replaces_all(&self) -> bool {
        self.mode == Mode::Replace && self.selection.pattern.is_none() && self.archive.slots().is_all()
    }
}

pub fn run(args: &Restore) -> Result<(), Error> {
    let (watch, archive) = (Stopwatch::start(), Archive::open(&args.sources)?);
    print_line!("{}", archive.description());
    let mut target = Target::open(Deployment::find(&args.access)?, args.access.wait)?;
    print_line!("The target is {}.", args.access.node);
    let mode = match (args.replace, args.merge) {
        (true, _) => Mode::Replace,
        (_, true) => Mode::Merge,
        _ => Mode::Refuse,
    };
    // Verifying can take long.
    if Checkpoint::read(&mut target)?.is_none() {
        checks::no_keys(&target, mode, false)?;
    }
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let selection = Selection { pattern, now_ms: target.now_ms() };
    let contents = Contents::verify(&archive, &selection)?;
    contents.notes.iter().for_each(|note| print_line!("{note}"));
    let job = Job { archive, selection, contents, mode };

    target.reconnect()?;
    let found = Checkpoint::read(&mut target)?;
    let (is_unfinished, found) = (found.is_some(), found.filter(|checkpoint| job.continues(checkpoint)));
    if found.is_none() {
        checks::no_keys(&target, mode, is_unfinished)?;
    }
    checks::can_hold(&mut target, &job)?;
    if found.is_none() && !args.no_memory_check {
        checks::memory(&target, &job)?;
    }
    if args.dry_run {
        let (keys, present) =
            (counted(job.contents.keys, "key", "keys"), counted(target.keys(), "key", "keys"));
        print_line!("The target has {present}, and can take {keys} from the files. Nothing was changed.");
        return Ok(());
    }
    write(&mut target, &job, found).inspect_err(|_| {
        print_error!("The restore is unfinished. The same command continues it.");
    })?;
    compare::run(&mut target, &job)?;
    print_line!("The restore is complete after {:.1} s.", watch.elapsed_ms() as f64 / 1000.0);
    Ok(())
}

/// Writes all keys. A master that has restarted or was replaced can have lost writes, so then it begins again.
fn write(target: &mut Target, job: &Job, mut found: Option<Checkpoint>) -> Result<(), Error> {
    for _ in 0..PASSES_MAX {
        let mut checkpoint = match found.take() {
            Some(checkpoint) if target.has_masters(&checkpoint.masters) => {
                print_line!(
                    "Continuing an unfinished restore after {}.",
                    counted(checkpoint.keys, "key", "keys")
                );
                checkpoint
            }
            earlier => {
                if earlier.is_some() {
                    print_line!("A master has restarted or was replaced, so the restore begins again.");
                }
                begin(target, job)?
            }
        };
        load::run(target, job, &mut checkpoint)?;
        target.wait_for_replicas()?;
        target.reconnect()?;
        if target.has_masters(&checkpoint.masters) {
            return Checkpoint::remove(target);
        }
        found = Some(checkpoint);
    }
    Err(Error::Unhealthy("the masters of the target keep changing".into()))
}

/// The libraries come before the deletion, because a server can refuse them.
fn begin(target: &mut Target, job: &Job) -> Result<Checkpoint, Error> {
    let mut checkpoint = Checkpoint {
        job: job.id(),
        masters: target.run_ids(),
        done: Position::default(),
        keys: 0,
        unix_ms: 0,
    };
    for (name, code) in job.contents.libraries.iter().filter(|_| job.selection.pattern.is_none()) {
        let load = |target: &mut Target| target.call_all(&[b"FUNCTION", b"LOAD", b"REPLACE", code]);
        target.retry(load).map_err(|error| {
            Error::Unhealthy(format!("the function library '{}' cannot be loaded: {error}", printable(name)))
        })?;
    }
    if job.mode == Mode::Replace {
        target.retry(|target| clear::run(target, job))?;
    }
    if job.selection.pattern.is_none() {
        indexes::create(target, &job.contents.indexes)?;
    }
    checkpoint.write(target)?;
    Ok(checkpoint)
}
