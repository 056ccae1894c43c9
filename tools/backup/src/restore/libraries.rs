//! Restores function libraries. They are global, so a partial restore never replaces one.

use super::RestoreJob;
use super::target::{RestoreTarget, TargetMaster};
use client::printable;
use common::Error;
use common::approval::{AffectedData, ChangePlan, DataLoss, LossKind, PlanApproval};
use persistence::rdb::functions;
use protocol::slot_set::SlotSet;

#[derive(Default)]
pub(super) struct LibraryRestorePlan {
    /// The code of each library to load.
    codes: Vec<Vec<u8>>,
    /// The slots whose masters receive the libraries.
    slots: SlotSet,
    /// The libraries for which the target keeps its own, different version.
    kept: Vec<Vec<u8>>,
    losses: Vec<DataLoss>,
}

impl LibraryRestorePlan {
    pub(super) fn compare(target: &mut RestoreTarget, job: &RestoreJob) -> Result<LibraryRestorePlan, Error> {
        let mut libraries =
            LibraryRestorePlan { slots: job.scope.with_doubtful(), ..LibraryRestorePlan::default() };
        if job.scope.pattern.is_some() || job.contents.libraries.is_empty() {
            return Ok(libraries);
        }
        if target.keys() == 0 {
            libraries.slots = SlotSet::all();
        }
        let list = |master: &mut TargetMaster| {
            master.client.request(&["FUNCTION", "LIST", "WITHCODE"]).map(|reply| client::libraries(&reply))
        };
        let present: Vec<_> = target.masters.iter_mut().map(list).collect::<Result<_, _>>()?;
        for (name, mut code) in &job.contents.libraries {
            for (master, own) in target.masters.iter().zip(&present) {
                let Some(other) = own.get(name).filter(|own| *own != code) else { continue };
                if !job.scope.is_whole {
                    // Keep the target's version, and also load it on any master that lacks the library.
                    code = other;
                    libraries.kept.push(name.clone());
                    break;
                }
                let node = master.address().clone();
                let data = AffectedData::Library(name.clone());
                libraries.losses.push(DataLoss { node, effect: LossKind::Overwrite, data, keys: None });
            }
            libraries.codes.push(code.clone());
        }
        Ok(libraries)
    }

    pub(super) fn declare(&self, plan: &mut ChangePlan, job: &RestoreJob) {
        let reason = if job.scope.may_be_whole {
            "the files may cover only some shards. To replace it, pass --slots 0-16383"
        } else {
            "this is a partial restore"
        };
        plan.losses.extend(self.losses.iter().cloned());
        plan.steps.extend(self.kept.iter().map(printable).map(|name| {
            format!("Keeps the target's version of the function library '{name}', because {reason}.")
        }));
    }

    /// Returns the number of libraries that match the backup after the restore.
    pub(super) fn restored(&self) -> u64 {
        (self.codes.len() - self.kept.len()) as u64
    }

    pub(super) fn load(
        &self,
        target: &mut RestoreTarget,
        job: &RestoreJob,
        approval: &PlanApproval,
    ) -> Result<(), Error> {
        approval.require(&self.losses)?;
        let all = functions::dump(self.codes.iter().map(Vec::as_slice));
        // In a full restore, replace all libraries with one command. If a function has moved between libraries, loading
        // them one at a time could fail because the old library still defines that name.
        let commands: Vec<Vec<&[u8]>> = if job.scope.is_whole && !self.codes.is_empty() {
            vec![vec![b"FUNCTION", b"RESTORE", &all, b"REPLACE"]]
        } else {
            self.codes.iter().map(|code| vec![&b"FUNCTION"[..], b"LOAD", code]).collect()
        };
        for command in commands {
            let load = |target: &mut RestoreTarget| {
                for master in
                    target.masters.iter_mut().filter(|master| !master.slots.and(&self.slots).is_empty())
                {
                    match master.client.request(&command) {
                        Err(error) if !job.scope.is_whole && error.cause.is_name_taken() => {}
                        reply => drop(reply?),
                    }
                }
                Ok(())
            };
            target
                .retry(load)
                .map_err(|error| Error::Unhealthy(format!("a function library cannot be loaded: {error}")))?;
        }
        Ok(())
    }
}
