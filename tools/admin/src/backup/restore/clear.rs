//! `--replace`: deletes the keys of the target that the files could have.

use super::Job;
use super::target::{Master, Target};
use crate::backup::deployment::in_parallel;
use crate::backup::patience::sleep;
use crate::backup::records::SlotSet;
use crate::clock::{POLL_MS, Stopwatch};
use crate::error::Error;
use client::{Info, Value};
use protocol::Slot;
use protocol::reply::write_command;

/// Other clients can keep a server freeing values.
const FREEING_MS_MAX: u64 = 600_000;

pub fn run(target: &mut Target, job: &Job) -> Result<(), Error> {
    let (slots, pattern) = (job.archive.slots(), job.selection.pattern.as_deref().unwrap_or(b"*"));
    in_parallel(&mut target.masters, |master| {
        if !(job.replaces_all() && flush(master)?) {
            for (db, _) in master.client.info()?.numbered("db") {
                master.select(db.into())?;
                delete_matching(master, pattern, &slots)?;
            }
        }
        wait_until_freed(master)
    })
    .map(drop)
}

/// Returns false if FLUSHALL is renamed or forbidden.
fn flush(master: &mut Master) -> Result<bool, Error> {
    match master.client.request(&["FLUSHALL", "ASYNC"]) {
        Err(error) if ["ERR", "NOPERM"].contains(&error.cause.code()) => Ok(false),
        reply => Ok(reply.map(|_| true)?),
    }
}

fn delete_matching(master: &mut Master, pattern: &[u8], slots: &SlotSet) -> Result<(), Error> {
    let mut cursor = b"0".to_vec();
    loop {
        let reply = master.client.request(&[b"SCAN", &cursor[..], b"MATCH", pattern, b"COUNT", b"1000"])?;
        let [next, keys] = reply.items() else {
            return Err(Error::refused(master.address(), "answers SCAN with something else"));
        };
        let (mut commands, mut count) = (Vec::new(), 0);
        for key in keys.items().iter().filter_map(Value::bytes).filter(|key| slots.contains(Slot::of(key))) {
            write_command(&mut commands, [b"UNLINK", key].into_iter());
            count += 1;
        }
        master.write(&commands)?;
        (0..count).try_for_each(|_| master.reply().map(drop))?;
        cursor = next.text().into_bytes();
        if cursor == b"0" {
            return Ok(());
        }
    }
}

/// The old and the new keys may not fit together.
fn wait_until_freed(master: &mut Master) -> Result<(), Error> {
    let watch = Stopwatch::start();
    while watch.elapsed_ms() < FREEING_MS_MAX {
        let info = Info::parse(&master.client.request(&["INFO", "memory"])?.text());
        if info.number("lazyfree_pending_objects").unwrap_or(0) == 0 {
            break;
        }
        sleep(POLL_MS);
    }
    Ok(())
}
