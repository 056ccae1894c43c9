//! Compares the keys of the target with those of the files, after a restore.

use super::target::{Batch, Target};
use super::{Job, Mode};
use crate::backup::progress::{self, counted};
use crate::backup::records::Record;
use crate::error::Error;
use client::{Value, printable};

/// Allows for the error with which the clocks of the masters are known.
const CLOCK_MARGIN_MS: i64 = 1000;

#[derive(Default)]
struct Absent {
    expired: u64,
    missing: u64,
    first_missing: Option<Vec<u8>>,
}

/// Looks for each key, unless the numbers show that all are there.
pub fn run(target: &mut Target, job: &Job) -> Result<(), Error> {
    target.reconnect()?;
    let (sent, present) = (job.contents.keys, target.keys());
    let was_empty = job.mode == Mode::Refuse || job.replaces_all();
    let absent = if was_empty && sent == present { Absent::default() } else { look_for_keys(target, job)? };
    if let Some(key) = absent.first_missing {
        return Err(Error::Unhealthy(format!(
            "the target lacks {} of the {sent} keys, such as '{}'. It has evicted them, or clients have deleted them",
            absent.missing,
            printable(key)
        )));
    }
    let mut text = format!("Restored {}", counted(sent - absent.expired, "key", "keys"));
    if job.selection.pattern.is_none() && !job.contents.libraries.is_empty() {
        text += &format!(
            " and {}",
            counted(job.contents.libraries.len() as u64, "function library", "function libraries")
        );
    }
    match job.contents.expired_keys + absent.expired {
        0 => {}
        expired => text += &format!("; {} expired", counted(expired, "more has", "more have")),
    }
    print_line!("{text}. The target has {}.", counted(present, "key", "keys"));
    if was_empty && present > sent {
        print_line!("Clients have written to the target meanwhile, so restored keys may have changed, too.");
    }
    Ok(())
}

fn look_for_keys(target: &mut Target, job: &Job) -> Result<Absent, Error> {
    let bar = progress::of_keys("comparing", job.contents.keys);
    let (mut absent, mut batch, mut keys) = (Absent::default(), Batch::default(), Vec::new());
    // Each key comes with the time from which it may be gone.
    let mut ask = |batch: &mut Batch, keys: &mut Vec<(Vec<u8>, i64)>| {
        let replies = target.exchange(&std::mem::take(batch))?;
        let now_ms = target.now_ms() + CLOCK_MARGIN_MS;
        bar.inc(replies.len() as u64);
        for ((key, gone_ms), _) in
            keys.drain(..).zip(replies).filter(|(_, reply)| *reply == Value::Integer(0))
        {
            if gone_ms <= now_ms {
                absent.expired += 1;
            } else {
                absent.missing += 1;
                absent.first_missing.get_or_insert(key);
            }
        }
        Ok::<(), Error>(())
    };
    for (number, file) in job.archive.files.iter().enumerate() {
        file.read(&mut file.whole(), |record| {
            let Record::Key(key) = record else { return Ok(()) };
            if job.contents.has(number, &key, &job.selection) {
                if batch.is_due(key.db) {
                    ask(&mut batch, &mut keys)?;
                }
                batch.db = key.db;
                batch.push(key.slot, &[b"EXISTS", &key.raw.key]);
                let gone_ms = if key.raw.form.has_expiring_fields() { Some(0) } else { key.raw.expire_at_ms };
                keys.push((key.raw.key, gone_ms.unwrap_or(i64::MAX)));
            }
            Ok(())
        })?;
    }
    ask(&mut batch, &mut keys)?;
    Ok(absent)
}
