//! `--replace`: deletes the target's keys within the scope of the restore. The checkpoint is kept, so that backups can
//! detect the unfinished restore.

use super::RestoreJob;
use super::checkpoint::RestoreCheckpoint;
use super::target::{RestoreTarget, TargetMaster};
use crate::timeout::sleep;
use client::InfoReply;
use common::Error;
use common::approval::{LossKind, PlanApproval};
use common::clock::{POLL_MS, Stopwatch};
use common::parallel::in_parallel;
use protocol::Slot;
use records::CHECKPOINT_KEY;

/// The maximum wait for lazy freeing. A limit is needed because other clients can keep queuing objects to free.
const FREEING_MS_MAX: u64 = 600_000;

pub(super) fn run(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    checkpoint: &RestoreCheckpoint,
    may_flush: bool,
    approval: &PlanApproval,
) -> Result<(), Error> {
    job.require(target, LossKind::Delete, approval)?;
    let in_key = target.needs_key().then_some(checkpoint);
    in_parallel(target.claimed(), |master| {
        if !(job.replaces_all() && may_flush && flush(master, in_key)?) {
            let keys = job.scope.keys_in(&job.scope.slots.and(&master.slots));
            master.call_for_keys(&keys, &[b"UNLINK"], |_, _, _| {})?;
        }
        wait_until_freed(master)
    })
    .map(drop)
}

/// Runs FLUSHALL, and recreates the checkpoint key if needed. Returns false if FLUSHALL is renamed or forbidden.
fn flush(master: &mut TargetMaster, in_key: Option<&RestoreCheckpoint>) -> Result<bool, Error> {
    master.select(0)?;
    if master.client.ask(&["FLUSHALL", "ASYNC"])?.is_err() {
        return Ok(false);
    }
    if let Some(checkpoint) = in_key.filter(|_| master.slots.contains(Slot::of(CHECKPOINT_KEY))) {
        checkpoint.write_key(|command| Ok(master.client.request(command)?))?;
    }
    Ok(true)
}

/// Waits for lazy freeing to finish, because the old and new keys may not fit in memory together.
pub(super) fn wait_until_freed(master: &mut TargetMaster) -> Result<(), Error> {
    let watch = Stopwatch::start();
    while watch.elapsed_ms() < FREEING_MS_MAX {
        let info = InfoReply::parse(&master.client.request(&["INFO", "memory"])?.text());
        if info.number("lazyfree_pending_objects").unwrap_or(0) == 0 {
            break;
        }
        sleep(POLL_MS);
    }
    Ok(())
}
