//! `balas restore`: checks the files and the target, asks the user to approve the plan, writes the keys as a client,
//! and verifies the result.
//!
//! **Invariant:** nothing is written to the target before the plan is approved.
//!
//! **Invariant:** sending a key is idempotent, so an interrupted restore can safely resume from its last checkpoint.

mod affected_keys;
mod aof_base;
mod calibration;
mod changes;
mod checkpoint;
mod checks;
mod clear;
mod compare;
mod compression;
mod disks;
mod index_size;
mod indexes;
mod large;
mod libraries;
mod load;
mod memory;
mod replicas;
mod scope;
mod target;

use crate::archive::BackupArchive;
use crate::args::RestoreArgs;
use crate::contents::ArchiveContents;
use crate::deployment::Deployment;
use crate::lease::RestoreStage;
use crate::manifest::hex;
use crate::series;
use changes::RestoreChanges;
use checkpoint::RestoreCheckpoint;
use client::RestoreState;
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss, LossKind, PlanApproval};
use common::clock::Stopwatch;
use common::progress::counted;
use common::{Error, print_error, print_line};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::{DatabaseMap, KeyFilter, KeyRecord, RdbRecord, ReadError};
use scope::RestoreScope;
use sha2::{Digest, Sha256};
use std::os::unix::ffi::OsStrExt;
use target::{RestoreTarget, TargetMaster};

pub use memory::usable_bytes;

/// The maximum number of attempts. All keys are sent again if a master is replaced during an attempt.
const PASSES_MAX: usize = 3;
const CHECKPOINT_AGE_MS_MAX: i64 = 600_000;

/// How the target's existing keys are handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExistingKeysPolicy {
    Refuse = 0,
    Replace = 1,
    Merge = 2,
}

/// The input of a restore: the files, the selected keys, and how to apply them to the target.
struct RestoreJob {
    archive: BackupArchive,
    selection: KeyFilter,
    contents: ArchiveContents,
    scope: RestoreScope,
    mode: ExistingKeysPolicy,
    map: Option<DatabaseMap>,
}

impl RestoreJob {
    /// Returns a hash of the files and options. An invocation can only resume a restore that has the same ID.
    fn id(&self) -> String {
        let mut hash =
            Sha256::new().chain_update(self.contents.sha256s.concat()).chain_update([self.mode as u8]);
        if let Some(pattern) = &self.selection.pattern {
            hash.update([b"match ", &pattern[..]].concat());
        }
        if let Some(db) = &self.selection.db {
            hash.update(format!("db {db}"));
        }
        if let Some(map) = &self.map {
            hash.update(format!("from {}", map.from));
        }
        SlotSet::all()
            .without(&self.selection.slots)
            .iter()
            .for_each(|slot| hash.update(format!("not {slot}")));
        hex(&hash.finalize())
    }

    /// Whether this job can resume from `checkpoint`. `--merge` needs a recent checkpoint, because resuming skips keys
    /// that clients may have changed since, and the backup's values must win. `--replace` never resumes, because it
    /// must also delete any keys that clients have written since.
    fn continues(&self, checkpoint: &RestoreCheckpoint) -> bool {
        let is_recent = self.selection.now_ms.saturating_sub(checkpoint.unix_ms) < CHECKPOINT_AGE_MS_MAX;
        checkpoint.job == self.id()
            && self.mode != ExistingKeysPolicy::Replace
            && (is_recent || self.mode == ExistingKeysPolicy::Refuse)
    }

    /// Whether all of the target's keys are deleted.
    fn replaces_all(&self) -> bool {
        self.mode == ExistingKeysPolicy::Replace && self.scope.has_all_keys()
    }

    /// Whether all of this master's keys are deleted.
    fn empties(&self, master: &TargetMaster) -> bool {
        self.mode == ExistingKeysPolicy::Replace
            && self.scope.pattern.is_none()
            && master.slots.without(&self.scope.slots).is_empty()
            && master.info.databases().all(|(db, _)| self.scope.has_db(db))
    }

    /// Whether the scope includes every key that an index could cover.
    fn has_all_documents(&self) -> bool {
        self.scope.pattern.is_none() && self.scope.with_doubtful().is_all() && self.scope.has_db(0)
    }

    fn replaces_documents(&self) -> bool {
        self.mode == ExistingKeysPolicy::Replace && self.has_all_documents()
    }

    /// Fails unless the approved plan includes `effect` for the keys in scope.
    fn require(
        &self,
        target: &RestoreTarget,
        effect: LossKind,
        approval: &PlanApproval,
    ) -> Result<(), Error> {
        for master in target.masters.iter().filter(|master| master.slots.count_common(&self.scope.slots) > 0)
        {
            let data = AffectedData::Keys(self.scope.keys_in(&self.scope.slots.and(&master.slots)));
            approval.require(&[DataLoss { node: master.address().clone(), effect, data, keys: None }])?;
        }
        Ok(())
    }

    /// Whether the target may keep existing keys that a new search index would cover.
    fn may_keep_documents(&self, target: &RestoreTarget) -> bool {
        target.keys_in(Some(0)) > 0 && !self.replaces_documents()
    }

    /// Calls `visit` for each key in the files, with a flag that says whether the key is selected for the restore.
    fn for_each_saved_key(
        &self,
        mut visit: impl FnMut(KeyRecord<'_>, bool) -> Result<(), ReadError>,
    ) -> Result<(), Error> {
        for (number, file) in self.archive.files.iter().enumerate() {
            file.read_without(&self.contents.large[number], |record| match record {
                RdbRecord::Key(key) => {
                    let is_restored = self.contents.has(number, &key, &self.selection);
                    visit(key, is_restored)
                }
                _ => Ok(()),
            })?;
        }
        Ok(())
    }
}

/// Returns the database to restore into, or `None` if all databases are restored.
fn database(args: &RestoreArgs) -> Result<Option<u64>, Error> {
    let db = args.access.login.servers.defaults.database.map(u64::try_from).transpose();
    match (db.map_err(|_| Error::Usage(client::UriError::Database.to_string()))?, args.map_db) {
        (Some(db), Some(map)) if db != map.to => Err(Error::Usage(format!(
            "the URL selects database {db}, but --map-db restores into database {}",
            map.to
        ))),
        (db, map) => Ok(db.or(map.map(|map| map.to))),
    }
}

fn open(args: &RestoreArgs) -> Result<BackupArchive, Error> {
    let sources: Vec<_> =
        args.sources.iter().map(|path| args.access.location(path)).collect::<Result<_, _>>()?;
    let mut archive = series::open(&sources, args.latest, args.access.series.as_deref())?;
    if !args.consent.dry_run {
        archive.lease_for(&args.access.node);
    }
    archive.map(args.map_db);
    archive.postpone_expiry(args.postpone_expiry);
    Ok(archive)
}

/// Verifies the files, connects to the target, and determines which slots and databases the restore covers.
fn prepare(args: &RestoreArgs) -> Result<(RestoreTarget, RestoreJob), Error> {
    let db = database(args)?;
    let archive = open(args)?;
    print_line!("{}", archive.description());
    let mut deployment = Deployment::find(&args.access)?;
    let mut slots = SlotSet::of(deployment.enter_cluster()?);
    if !args.slots.is_empty() {
        slots = slots.and(&SlotSet::of(args.slots.iter().copied()));
    }
    let mut target = RestoreTarget::open(deployment, args.access.wait)?;
    print_line!("The target is {}.", args.access.node);
    if let Some(DatabaseMap { from, to }) = args.map_db {
        print_line!("Database {from} is restored into database {to}.");
    }
    let mode = match (args.replace, args.merge) {
        (true, _) => ExistingKeysPolicy::Replace,
        (_, true) => ExistingKeysPolicy::Merge,
        _ => ExistingKeysPolicy::Refuse,
    };
    // Reject a nonempty target early, because verifying the files can take a long time.
    if RestoreCheckpoint::read(&mut target)?.is_empty() {
        checks::no_keys(&target, db, mode, false)?;
    }
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let selection = KeyFilter { db, slots, pattern, now_ms: target.now_ms() };
    let contents = ArchiveContents::verify(&archive, &selection)?;
    aof_base::check(&archive, &contents)?;
    contents.notes.iter().for_each(|note| print_line!("{note}"));
    let written = match mode {
        ExistingKeysPolicy::Refuse | ExistingKeysPolicy::Merge if contents.keys > 0 => {
            Slot::all().filter(|slot| contents.slots[slot.index()].keys > 0).collect()
        }
        _ => archive.slots().and(&selection.slots),
    };
    target.reconnect()?;
    target.claim(written, args.consent.dry_run)?;
    let scope = RestoreScope::new(&archive, &contents, &selection, args, &target);
    Ok((target, RestoreJob { archive, selection, contents, scope, mode, map: args.map_db }))
}

pub fn run(args: &RestoreArgs) -> Result<(), Error> {
    if args.abandon {
        return abandon(args);
    }
    let watch = Stopwatch::start();
    let (mut target, job) = prepare(args)?;
    let earlier = RestoreCheckpoint::read(&mut target)?;
    let own = earlier.iter().filter(|found| job.continues(found)).min_by_key(|found| found.keys);
    if own.is_none() {
        checks::no_keys(&target, job.selection.db, job.mode, !earlier.is_empty())?;
    }
    checks::can_hold(&mut target, &job)?;
    let changes = RestoreChanges::find(&mut target, &job)?;
    target.retry(checks::accepts_writes)?;
    let room = memory::check(&mut target, &job, &changes, args, None)?;
    let Some(approval) = changes.plan(&target, &job).approve(&changes.permit(&job), args.consent)? else {
        return Ok(());
    };
    // Check the target again, because it may have changed while the confirmation prompt was waiting.
    target.allow(room)?;
    target.retry(checks::accepts_writes)?;
    if target.room.is_rough {
        let room = memory::check(&mut target, &job, &changes, args, Some(&approval))?;
        target.allow(room)?;
    }
    let checkpoint = RestoreCheckpoint {
        job: job.id(),
        scope: job.scope.id(),
        other: earlier.iter().find_map(|found| found.left_by(&job)),
        ..own.cloned().unwrap_or_default()
    };
    let evictions = memory::evictions(&target);
    let mut run = ApprovedRestore { target, job, changes, approval, checkpoint };
    let outcome = run.complete();
    memory::warn_of_evictions(&run.target, &evictions);
    outcome?;
    print_line!("The restore is complete after {:.1} s.", watch.elapsed_ms() as f64 / 1000.0);
    Ok(())
}

fn abandon(args: &RestoreArgs) -> Result<(), Error> {
    let mut deployment = Deployment::find(&args.access)?;
    deployment.enter_cluster()?;
    let mut target = RestoreTarget::open(deployment, args.access.wait)?;
    if let Some(master) =
        target.claimed().find(|master| !master.has_state() && master.info.restore().is_some())
    {
        return Err(Error::refused(master.address(), "does not let this user run RESTORE-STATE"));
    }
    let earlier = RestoreCheckpoint::read(&mut target)?;
    target.guard(SlotSet::all())?;
    let step = if earlier.is_empty() {
        "There is no unfinished restore."
    } else {
        "Abandons the unfinished restore. Keys are left unchanged."
    };
    if ChangePlan::of_steps([step.into()]).approve(&AllowedDataLoss::of(&[]), args.consent)?.is_some() {
        RestoreCheckpoint::remove(&mut target, |_| true)?;
        target.wait_for_replicas()?;
        target.reconnect()?;
        if !RestoreCheckpoint::read(&mut target)?.is_empty() {
            return Err(Error::refused(
                &args.access.node,
                "still has an unfinished restore. Stop the tool that is running it first",
            ));
        }
    }
    Ok(())
}

/// An approved restore.
struct ApprovedRestore {
    target: RestoreTarget,
    job: RestoreJob,
    changes: RestoreChanges,
    approval: PlanApproval,
    checkpoint: RestoreCheckpoint,
}

impl ApprovedRestore {
    fn complete(&mut self) -> Result<(), Error> {
        self.job.archive.tell_leases(RestoreStage::Writing);
        for _ in 0..PASSES_MAX {
            let is_continued = !self.checkpoint.masters.is_empty() && self.has_same_masters();
            let mut unreplicated = None;
            let verified = self.write(is_continued).and_then(|()| {
                unreplicated = replicas::wait_for_copies(&mut self.target, &self.checkpoint.masters)?;
                Ok(self.has_same_masters().then(|| self.compare()))
            });
            match verified {
                Ok(None) => {}
                // Verification failed after resuming. Keys written by the interrupted run may have been evicted or
                // deleted since, so clear `masters` to make the next attempt send all keys again.
                Ok(Some(Err(Error::Unhealthy(_)))) if is_continued => self.checkpoint.masters.clear(),
                Ok(Some(outcome @ (Ok(()) | Err(Error::Unhealthy(_))))) => {
                    // End the restore even if a replica lacks the keys, so that the masters save them.
                    if self.has_same_masters() && self.end()? {
                        outcome?;
                        if let Some(reason) = unreplicated {
                            return Err(Error::Unhealthy(format!(
                                "{reason}. The masters have all keys, but a failover would undo the restore. Let the \
                                 replica catch up before you start applications. After a failover, restore again"
                            )));
                        }
                        self.job.archive.tell_leases(RestoreStage::Ended);
                        return Ok(());
                    }
                }
                Ok(Some(Err(error))) | Err(error) => {
                    print_error!(
                        "The restore is unfinished. Run the same command again to finish it, or pass --abandon."
                    );
                    return Err(error);
                }
            }
        }
        Err(Error::Unhealthy("the target's masters keep changing".into()))
    }

    /// Whether the masters are unchanged since the checkpoint. A restarted or replaced master may have lost writes.
    fn has_same_masters(&self) -> bool {
        self.target.has_masters(&self.checkpoint.masters)
    }

    fn write(&mut self, is_continued: bool) -> Result<(), Error> {
        let ApprovedRestore { target, job, changes, approval, checkpoint } = self;
        if is_continued {
            print_line!(
                "Continuing an unfinished restore after {}.",
                counted(checkpoint.keys, "key", "keys")
            );
        } else {
            if !checkpoint.masters.is_empty() {
                print_line!("A master restarted or was replaced, so the restore is starting over.");
            }
            let masters = target.run_ids();
            // Load the libraries before deleting anything, because a server may reject them.
            changes.libraries.load(target, job, approval)?;
            // Leave `masters` empty until the setup below is done, so that an interruption starts over: a checkpoint
            // that lists no masters is never resumed.
            (checkpoint.masters, checkpoint.done, checkpoint.keys) = Default::default();
            checkpoint.write(target)?;
            if job.mode == ExistingKeysPolicy::Replace {
                target.retry(|target| {
                    clear::run(target, job, checkpoint, !changes.indexes.forbid_flush, approval)
                })?;
            }
            target.retry(|target| compression::send_dictionaries(target, job))?;
            target.retry(|target| changes.indexes.create(target, job, approval))?;
            checkpoint.masters = masters;
        }
        checkpoint.write(target)?;
        load::run(target, job, checkpoint, approval)?;
        target.wait_for_replicas()?;
        target.reconnect()
    }

    /// Verifies the result. [`Error::Unhealthy`] means that everything was written, but the target differs from the
    /// files.
    fn compare(&mut self) -> Result<(), Error> {
        compare::run(&mut self.target, &self.job, self.changes.libraries.restored())?;
        self.target.retry(|target| self.changes.indexes.check_created(target, &self.job))?;
        memory::check_result(&self.target)
    }

    /// Removes the checkpoint and waits for the masters to save. Returns false if a master restarted or was replaced in
    /// the meantime.
    fn end(&mut self) -> Result<bool, Error> {
        let ApprovedRestore { target, job, checkpoint, .. } = self;
        RestoreCheckpoint::remove(target, |found| found.left_by(job).is_none())?;
        if let Some(other) = &mut checkpoint.other {
            other.write(target)?;
        }
        target.wait_for_replicas()?;
        target.retry(disks::wait_until_saved)?;
        target.reconnect()?;
        if checkpoint.other.is_some()
            || target.masters.iter().any(|master| master.info.restore() == Some(RestoreState::Unfinished))
        {
            print_error!(
                "Warning: an earlier restore is unfinished. Finish it, or run 'balas restore --abandon'."
            );
        }
        Ok(self.has_same_masters())
    }
}
