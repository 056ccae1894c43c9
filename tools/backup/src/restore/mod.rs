//! `balas restore`: checks the files and the target, has its plan approved, writes the keys as a client, and compares the result.
//!
//! **Invariant:** sending a key twice does no harm. So after any interruption, the restore goes back to its last checkpoint.

mod census;
mod changes;
mod checkpoint;
mod checks;
mod clear;
mod compare;
mod headroom;
mod index_size;
mod indexes;
mod large;
mod libraries;
mod load;
mod memory;
mod replicas;
mod scope;
mod target;

use crate::archive::Archive;
use crate::args::Restore;
use crate::contents::Contents;
use crate::deployment::Deployment;
use crate::manifest::hex;
use crate::series;
use changes::Changes;
use checkpoint::Checkpoint;
use common::approval::Approval;
use common::progress::counted;
use common::{print_error, print_line};
use headroom::Headroom;
use protocol::slot_set::SlotSet;
use records::{DatabaseMap, Key, ReadError, Record, Selection};
use scope::Scope;
use sha2::{Digest, Sha256};
use std::os::unix::ffi::OsStrExt;
use survey::Error;
use survey::clock::Stopwatch;
use target::{Master, Target};

pub use memory::usable_bytes;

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
    scope: Scope,
    mode: Mode,
    map: Option<DatabaseMap>,
}

impl Job {
    /// Returns a text that is equal for two commands if one can continue the other.
    fn id(&self) -> String {
        let mut hash =
            Sha256::new().chain_update(self.contents.sha256s.concat()).chain_update([self.mode as u8]);
        self.selection.pattern.iter().for_each(|pattern| hash.update([b"match ", &pattern[..]].concat()));
        self.selection.db.iter().for_each(|db| hash.update(format!("db {db}")));
        self.map.iter().for_each(|map| hash.update(format!("from {}", map.from)));
        SlotSet::all()
            .without(&self.selection.slots)
            .iter()
            .for_each(|slot| hash.update(format!("not {slot}")));
        hex(&hash.finalize())
    }

    /// With `--merge`, the saved values must win, also over those that clients have written since an old checkpoint. With
    /// `--replace`, no key of clients may stay at all.
    fn continues(&self, checkpoint: &Checkpoint) -> bool {
        let is_recent = self.selection.now_ms.saturating_sub(checkpoint.unix_ms) < CHECKPOINT_AGE_MS_MAX;
        checkpoint.job == self.id() && self.mode != Mode::Replace && (is_recent || self.mode == Mode::Refuse)
    }

    /// Whether no key of the target stays.
    fn replaces_all(&self) -> bool {
        self.mode == Mode::Replace && self.scope.has_all_keys()
    }

    /// Whether no key of this master stays.
    fn empties(&self, master: &Master) -> bool {
        self.mode == Mode::Replace
            && self.scope.pattern.is_none()
            && master.slots.without(&self.scope.slots).is_empty()
            && master.info.databases().all(|(db, _)| self.scope.has_db(db))
    }

    /// Whether the scope has all keys that an index can have.
    fn has_all_documents(&self) -> bool {
        self.scope.pattern.is_none() && self.scope.with_doubtful().is_all() && self.scope.has_db(0)
    }

    /// Whether a new index can cover keys that are not from the files.
    fn may_keep_documents(&self, target: &Target) -> bool {
        target.keys_in(Some(0)) > 0 && !(self.mode == Mode::Replace && self.has_all_documents())
    }

    /// Reads the keys of the files. `visit` also learns whether each one is restored.
    fn for_each_saved_key(
        &self,
        mut visit: impl FnMut(Key<'_>, bool) -> Result<(), ReadError>,
    ) -> Result<(), Error> {
        for (number, file) in self.archive.files.iter().enumerate() {
            file.read(&mut file.whole(), |record| match record {
                Record::Key(key) => {
                    let is_restored = self.contents.has(number, &key, &self.selection);
                    visit(key, is_restored)
                }
                _ => Ok(()),
            })?;
        }
        Ok(())
    }
}

/// Returns the database of the target, if only one is restored.
fn database(args: &Restore) -> Result<Option<u64>, Error> {
    let db = args.access.login.servers.defaults.database.map(u64::try_from).transpose();
    match (db.map_err(|_| Error::Usage(client::UriError::Database.to_string()))?, args.map_db) {
        (Some(db), Some(map)) if db != map.to => Err(Error::Usage(format!(
            "the URL names database {db}, but --map-db restores into database {}",
            map.to
        ))),
        (db, map) => Ok(db.or(map.map(|map| map.to))),
    }
}

fn open(args: &Restore) -> Result<Archive, Error> {
    let sources: Vec<_> =
        args.sources.iter().map(|path| args.access.location(path)).collect::<Result<_, _>>()?;
    let mut archive = series::open(&sources, args.latest, args.access.series.as_deref())?;
    if !args.consent.dry_run {
        archive.lease_for(&args.access.node);
    }
    archive.map(args.map_db);
    Ok(archive)
}

/// Verifies the files, and finds the part of the target that they are for.
fn prepare(args: &Restore) -> Result<(Target, Job), Error> {
    let db = database(args)?;
    let archive = open(args)?;
    print_line!("{}", archive.description());
    let mut deployment = Deployment::find(&args.access)?;
    let mut slots = SlotSet::of(deployment.enter_cluster()?);
    if !args.slots.is_empty() {
        slots = slots.and(&SlotSet::of(args.slots.iter().copied()));
    }
    let mut target = Target::open(deployment, args.access.wait)?;
    print_line!("The target is {}.", args.access.node);
    if let Some(DatabaseMap { from, to }) = args.map_db {
        print_line!("Its database {to} gets the keys of database {from}.");
    }
    let mode = match (args.replace, args.merge) {
        (true, _) => Mode::Replace,
        (_, true) => Mode::Merge,
        _ => Mode::Refuse,
    };
    // Verifying can take long.
    if Checkpoint::read(&mut target)?.is_none() {
        checks::no_keys(&target, db, mode, false)?;
    }
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let selection = Selection { db, slots, pattern, now_ms: target.now_ms() };
    let contents = Contents::verify(&archive, &selection)?;
    contents.notes.iter().for_each(|note| print_line!("{note}"));
    target.reconnect()?;
    let scope = Scope::new(&archive, &contents, &selection, args, &target);
    Ok((target, Job { archive, selection, contents, scope, mode, map: args.map_db }))
}

pub fn run(args: &Restore) -> Result<(), Error> {
    let watch = Stopwatch::start();
    let (mut target, job) = prepare(args)?;
    let found = Checkpoint::read(&mut target)?;
    let earlier = found.as_ref().map(|checkpoint| checkpoint.limits.clone()).unwrap_or_default();
    let other = found.clone().filter(|checkpoint| {
        checkpoint.job != job.id() && checkpoint.scope != job.scope.id() && !job.scope.has_all_keys()
    });
    let (is_unfinished, found) = (found.is_some(), found.filter(|checkpoint| job.continues(checkpoint)));
    if found.is_none() {
        checks::no_keys(&target, job.selection.db, job.mode, is_unfinished)?;
    }
    checks::can_hold(&mut target, &job)?;
    let changes = Changes::find(&mut target, &job)?;
    target.retry(|target| checks::accepts_writes(target, &job, &changes.census))?;
    let mut headrooms = Vec::new();
    if args.no_memory_check {
        headroom::add_masters(&mut target, &mut headrooms, &earlier);
    } else {
        headrooms = memory::check(&mut target, &job, &changes, &earlier)?;
    }
    let mut plan = changes.plan(&target, &job);
    plan.steps.extend(headrooms.iter().map(Headroom::step));
    let Some(approval) = plan.approve(&changes.permit(&job), args.consent)? else {
        return Ok(());
    };
    // The user can have taken long to answer.
    target.reconnect()?;
    target.retry(|target| checks::accepts_writes(target, &job, &changes.census))?;
    headroom::check_allowed(&mut target, &headrooms)?;
    headrooms.extend(headroom::left_on_replicas(&target, &earlier));
    let written = write(&mut target, &job, found, &mut headrooms, |target, headrooms| {
        begin(target, &job, &changes, headrooms, &approval)
    });
    let is_written = written.is_ok();
    let outcome = written
        .inspect_err(|_| print_error!("The restore is unfinished. The same command finishes it."))
        .and_then(|()| compare::run(&mut target, &job, changes.libraries.restored()))
        .and_then(|()| target.retry(|target| changes.indexes.check_created(target, &job)));
    let lowered = headroom::lower(&target, &headrooms);
    // The checkpoint has the normal limits, so it stays until they are set.
    let removed = if is_written { Checkpoint::remove(&mut target, other) } else { Ok(()) };
    outcome.and(lowered).and(removed)?;
    print_line!("The restore is complete after {:.1} s.", watch.elapsed_ms() as f64 / 1000.0);
    Ok(())
}

/// Writes all keys. A master that has restarted or was replaced can have lost writes, so then it begins again.
fn write(
    target: &mut Target,
    job: &Job,
    mut found: Option<Checkpoint>,
    headrooms: &mut Vec<Headroom>,
    begin: impl Fn(&mut Target, &[Headroom]) -> Result<Checkpoint, Error>,
) -> Result<(), Error> {
    for _ in 0..PASSES_MAX {
        let limits = headroom::limits(headrooms);
        headroom::add_masters(target, headrooms, &limits);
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
                begin(target, headrooms)?
            }
        };
        checkpoint.limits = headroom::limits(headrooms);
        let sent = send(target, job, &mut checkpoint, headrooms);
        // A new master has its normal limit until the next pass.
        if sent.as_ref().is_err_and(|error| !is_out_of_memory(error)) {
            return sent;
        }
        target.reconnect()?;
        if sent.is_ok() {
            replicas::wait_for_copies(target, &checkpoint.masters)?;
        }
        if target.has_masters(&checkpoint.masters) {
            return sent;
        }
        found = Some(checkpoint);
    }
    Err(Error::Unhealthy("the masters of the target keep changing".into()))
}

fn send(
    target: &mut Target,
    job: &Job,
    checkpoint: &mut Checkpoint,
    headrooms: &[Headroom],
) -> Result<(), Error> {
    let is_noted = checkpoint.write(target)?;
    target.retry(|target| headroom::raise(target, headrooms))?;
    // A master that an earlier pass has filled takes the checkpoint only with the raised limit.
    if !is_noted {
        checkpoint.write(target)?;
    }
    load::run(target, job, checkpoint)?;
    target.wait_for_replicas()
}

fn is_out_of_memory(error: &Error) -> bool {
    matches!(error, Error::Node(error) if error.cause.code() == "OOM")
}

/// The libraries come before the deletion, because a server can refuse them.
fn begin(
    target: &mut Target,
    job: &Job,
    changes: &Changes,
    headrooms: &[Headroom],
    approval: &Approval,
) -> Result<Checkpoint, Error> {
    let mut checkpoint = Checkpoint {
        job: job.id(),
        scope: job.scope.id(),
        masters: target.run_ids(),
        limits: headroom::limits(headrooms),
        ..Checkpoint::default()
    };
    changes.libraries.load(target, job, headrooms, approval)?;
    if job.mode == Mode::Replace {
        if job.replaces_all() {
            headroom::suspend(target, headrooms);
        }
        checkpoint.write(target)?;
        target
            .retry(|target| clear::run(target, job, &checkpoint, !changes.indexes.forbid_flush, approval))?;
    }
    target.retry(|target| changes.indexes.create(target, job, approval))?;
    Ok(checkpoint)
}
