//! Compares the keys on the target with the keys in the backup files.

use super::checkpoint::RestoreCheckpoint;
use super::target::RestoreTarget;
use super::{ExistingKeysPolicy, RestoreJob};
use client::{Value, printable};
use common::progress::{self, counted};
use common::{Error, print_line};
use records::{CLOCK_MARGIN_MS, CommandBatch};

#[derive(Default)]
struct AbsentKeyCounts {
    expired: u64,
    missing: u64,
    first_missing: Option<Vec<u8>>,
}

/// Checks that every restored key exists, and prints a summary. Skips the per-key lookups if the target started out
/// empty and now has exactly as many keys as were sent.
pub(super) fn run(target: &mut RestoreTarget, job: &RestoreJob, libraries: u64) -> Result<(), Error> {
    target.reconnect()?;
    let checkpoints = u64::from(RestoreCheckpoint::in_key(target)?.is_some());
    let sent = job.contents.keys;
    let present = target.keys().saturating_sub(checkpoints);
    let was_empty = job.mode == ExistingKeysPolicy::Refuse && job.scope.db.is_none() || job.replaces_all();
    let absent =
        if was_empty && sent == present { AbsentKeyCounts::default() } else { look_for_keys(target, job)? };
    if let Some(key) = absent.first_missing {
        return Err(Error::Unhealthy(format!(
            "the target is missing {} of the {sent} keys, such as '{}'. They were evicted, or deleted by clients",
            absent.missing,
            printable(key)
        )));
    }
    let mut text = format!("Restored {}", counted(sent - absent.expired, "key", "keys"));
    if libraries > 0 {
        text += &format!(" and {}", counted(libraries, "function library", "function libraries"));
    }
    match job.contents.expired_keys + absent.expired {
        0 => {}
        expired => text += &format!("; {} expired", counted(expired, "more has", "more have")),
    }
    print_line!("{text}. The target has {}.", counted(present, "key", "keys"));
    if was_empty && present > sent {
        print_line!(
            "Clients wrote to the target during the restore, so restored keys may also have changed."
        );
    }
    Ok(())
}

fn look_for_keys(target: &mut RestoreTarget, job: &RestoreJob) -> Result<AbsentKeyCounts, Error> {
    let mut absent = AbsentKeyCounts::default();
    ask_for_keys(target, job, "comparing", &[b"EXISTS"], |key, reply| match reply {
        Value::Integer(0) if key.may_have_expired => absent.expired += 1,
        Value::Integer(0) => {
            absent.missing += 1;
            absent.first_missing.get_or_insert(key.name);
        }
        _ => {}
    })?;
    Ok(absent)
}

pub(super) struct QueriedKey {
    pub db: u64,
    pub name: Vec<u8>,
    may_have_expired: bool,
}

/// Runs `command` with each restored key as its last argument, and passes the replies to `take`.
pub(super) fn ask_for_keys(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    activity: &'static str,
    command: &[&[u8]],
    mut take: impl FnMut(QueriedKey, Value),
) -> Result<(), Error> {
    let bar = progress::of_keys(activity, job.contents.keys);
    let mut batch = CommandBatch::default();
    let mut keys = Vec::new();
    // Each key is paired with the time at which it expires.
    let mut ask = |batch: CommandBatch, keys: &mut Vec<(Vec<u8>, i64)>| {
        let replies = target.exchange(&batch)?;
        let now_ms = target.now_ms() + CLOCK_MARGIN_MS;
        bar.inc(replies.len() as u64);
        for ((name, gone_ms), reply) in keys.drain(..).zip(replies) {
            take(QueriedKey { db: batch.db, name, may_have_expired: gone_ms <= now_ms }, reply);
        }
        Ok::<(), Error>(())
    };
    job.for_each_saved_key(|key, is_restored| {
        if !is_restored {
            return Ok(());
        }
        if batch.is_due(key.db) {
            ask(std::mem::take(&mut batch), &mut keys)?;
        }
        batch.db = key.db;
        batch.push(key.slot, &[command, &[&key.raw.key]].concat());
        // A key is gone after its own expiry time, or after that of its last element.
        let facts = key.raw.form.has_expiring_fields().then(|| key.raw.check(|_| ()).ok()?).flatten();
        let times = key.raw.expire_at_ms.into_iter().chain(facts.map(|facts| facts.emptied_at_ms));
        keys.push((key.raw.key, times.min().unwrap_or(i64::MAX)));
        Ok(())
    })?;
    ask(batch, &mut keys)
}
