//! Works out the changes that a restore will make to its target, and which data the files and options permit it to
//! destroy.

use super::affected_keys::AffectedKeyTotals;
use super::indexes::IndexRestorePlan;
use super::libraries::LibraryRestorePlan;
use super::target::RestoreTarget;
use super::{ExistingKeysPolicy, RestoreJob};
use common::Error;
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss, LossKind};
use common::progress::counted;

pub(super) struct RestoreChanges {
    pub census: AffectedKeyTotals,
    pub libraries: LibraryRestorePlan,
    pub indexes: IndexRestorePlan,
}

impl RestoreChanges {
    pub(super) fn find(target: &mut RestoreTarget, job: &RestoreJob) -> Result<RestoreChanges, Error> {
        let libraries = target.retry(|target| LibraryRestorePlan::compare(target, job))?;
        let indexes = target.retry(|target| IndexRestorePlan::compare(target, job))?;
        Ok(RestoreChanges { census: AffectedKeyTotals::take(target, job, &indexes)?, libraries, indexes })
    }

    /// Returns the restore's effect on existing keys. `Refuse` mode requires an empty target only when the restore
    /// first starts, so it too can overwrite keys: clients may have written some before an interrupted restore resumes.
    fn effect(&self, job: &RestoreJob) -> Option<LossKind> {
        match job.mode {
            ExistingKeysPolicy::Refuse if self.census.databases.is_empty() => None,
            ExistingKeysPolicy::Refuse | ExistingKeysPolicy::Merge => Some(LossKind::Overwrite),
            ExistingKeysPolicy::Replace => Some(LossKind::Delete),
        }
    }

    pub(super) fn plan(&self, target: &RestoreTarget, job: &RestoreJob) -> ChangePlan {
        let keys = |count| counted(count, "key", "keys");
        let present = keys(target.keys());
        let new = keys(job.contents.keys);
        let mut plan = ChangePlan::default();
        plan.steps.push(format!("The target has {present}. The files provide {new}."));
        if job.contents.other_keys > 0 {
            plan.steps.push(format!("Skips {} in other databases or slots.", keys(job.contents.other_keys)));
        }
        if let Some(effect) = self.effect(job) {
            // The losses below already announce the deletions.
            let verb = if job.mode == ExistingKeysPolicy::Replace { "This affects" } else { "Overwrites" };
            let databases = self.census.databases.iter();
            plan.steps
                .extend(databases.map(|(db, count)| format!("{verb} {} in database {db}.", keys(*count))));
            plan.losses = self.lost_keys(target, job, effect);
        }
        self.libraries.declare(&mut plan, job);
        self.indexes.declare(&mut plan);
        plan
    }

    /// Lists the keys that will be lost.
    ///
    /// The `doubtful` slots are those that the files probably do not cover. `--replace` can neither keep the target's
    /// keys in these slots, because it promises that no old key remains, nor safely delete them. Any such keys are
    /// therefore listed as a loss that `permit` does not allow, which rejects the plan.
    fn lost_keys(&self, target: &RestoreTarget, job: &RestoreJob, effect: LossKind) -> Vec<DataLoss> {
        let mut losses = Vec::new();
        for master in &target.masters {
            let loss = |slots| {
                let keys = job.scope.keys_in(&master.slots.and(slots));
                let counted = self.census.of(keys.slots.iter().copied()).keys;
                let count = if job.replaces_all() { master.info.keys() } else { counted };
                let node = master.address().clone();
                (!keys.slots.is_empty()).then_some(DataLoss {
                    node,
                    effect,
                    data: AffectedData::Keys(keys),
                    keys: Some(count),
                })
            };
            losses.extend(loss(&job.scope.slots));
            losses.extend(loss(&job.scope.doubtful).filter(|loss| loss.keys != Some(0)));
        }
        losses
    }

    pub(super) fn permit(&self, job: &RestoreJob) -> AllowedDataLoss {
        let keys = AffectedData::Keys(job.scope.keys_in(&job.scope.slots));
        let mut allowed = Vec::from_iter(self.effect(job).map(|effect| (effect, keys)));
        if job.scope.is_whole {
            let names = job.contents.libraries.keys();
            allowed.extend(names.map(|name| (LossKind::Overwrite, AffectedData::Library(name.clone()))));
        }
        if job.replaces_documents() {
            allowed.extend(self.indexes.lost().map(|index| (LossKind::Delete, index)));
        }
        let advice = if job.mode == ExistingKeysPolicy::Replace {
            "The files have no keys in these slots and may come from other shards. Specify the slots to replace \
             with --slots (0-16383 for all), or pass --merge"
        } else {
            "Pass --replace to use the definitions in the files, or --merge to keep the target's"
        };
        AllowedDataLoss { allowed, advice }
    }
}
