//! Values of all types and sizes, and keys that expire. At the end, replicas and files must have the same ones.

use super::transactions::transaction;
use crate::plan::{Fault, Kind, Timed, Work, pick};
use crate::report::violation;
use crate::run::{Actor, Run};
use crate::servers::{call, wait_for};
use balas_tests::generate::{DATABASES, Generator};
use std::io;
use std::time::Duration;

pub(super) const EXPIRING_KEYS: usize = 16;

/// Gives two keys the same time to live.
const SET_TWINS: &str = "for i = 1, 2 do redis.call('SET', KEYS[i], 'twin', 'PX', 3) end";
/// Reads two undeclared keys, one long after the other. Returns 0 if both exist, or none.
const COMPARE_TWINS: &str = "local first = redis.call('EXISTS', ARGV[1]) \
                             for i = 1, 100 do redis.call('LINDEX', 'none', 0) end \
                             return first - redis.call('EXISTS', ARGV[2])";

/// Sends commands of all types with random arguments, right and wrong.
pub(super) fn run_random_commands(actor: &mut Actor) -> io::Result<()> {
    let mut generator = Generator::new(actor.rng.u64(..)).without_corruption();
    if actor.run.plan.compresses() {
        generator = generator.with_long_strings();
    }
    let mut client = actor.run.connect_to_master()?;
    while actor.next_step() && !actor.one_in(50) {
        let commands: Vec<_> = (0..actor.rng.u32(1..8)).map(|_| generator.step_with_modules().argv).collect();
        client.try_send_all(&commands)?;
        commands.iter().try_for_each(|_| client.try_receive().map(drop))?;
    }
    Ok(())
}

/// Writes keys that expire, and can be evicted. None expires while a script runs.
pub(super) fn use_expiring_keys(actor: &mut Actor) -> io::Result<()> {
    let plan = actor.run.plan;
    // These can remove one of two keys with the same time to live.
    let separates = |timed: &Timed| matches!(timed.fault, Fault::Evict { .. } | Fault::Clock { .. });
    let has_twins = plan.kind == Kind::Group && !plan.faults.iter().any(separates);
    let mut client = actor.run.connect_to_master()?;
    while actor.next_step() {
        let (key, ms) = (&*actor.key("expiring", EXPIRING_KEYS), pick(&mut actor.rng, &["2", "30", "5000"]));
        match actor.rng.u32(0..4) {
            0 => transaction(&mut client, &[&["APPEND", key, "more"], &["PEXPIRE", key, ms]])?,
            1 => call(&mut client, &["GETEX", key, "PX", ms])?,
            _ => call(&mut client, &["SET", key, &"x".repeat(actor.rng.usize(0..500)), "PX", ms])?,
        };
        if has_twins && actor.one_in(4) {
            let (one, other) = (&*format!("twin:{}", actor.number), &*format!("other twin:{}", actor.number));
            call(&mut client, &["EVAL", SET_TWINS, "2", one, other])?;
            if call(&mut client, &["EVAL", COMPARE_TWINS, "0", one, other])?.as_i64() != Some(0) {
                violation("a key has expired while a script ran");
            }
        }
    }
    Ok(())
}

/// Removes the short times to live, so that the data does not change any more.
pub(crate) fn end_expiry(run: &Run) {
    if !run.plan.clients.contains(&Work::ExpiringKeys) {
        return;
    }
    // The expire cycle removes the twins.
    std::thread::sleep(Duration::from_millis(300));
    // SWAPDB may have moved the keys.
    for db in 0..if run.plan.kind == Kind::Cluster { 1 } else { DATABASES } {
        wait_for("the master accepts no writes", || {
            let mut client = run.connect_to_master()?;
            call(&mut client, &["SELECT", &db.to_string()])?;
            let keys: Vec<String> = (0..EXPIRING_KEYS).map(|number| run.key("expiring", number)).collect();
            let commands: Vec<_> = keys.iter().map(|key| ["PERSIST", key]).collect();
            transaction(&mut client, &commands.iter().map(|words| &words[..]).collect::<Vec<_>>())
        });
    }
}

/// Uses a string so large that connections, the write log and snapshots share its memory. All its bytes are always the
/// same.
pub(super) fn use_large_values(actor: &mut Actor) -> io::Result<()> {
    const BYTES: usize = 140_000;
    let (key, value) = (actor.run.key("large", 0), actor.rng.alphabetic().to_string().repeat(BYTES));
    actor.sleep_up_to(Duration::from_millis(actor.run.plan.duration_ms / 2));
    let mut reader = actor.connect_to_any()?;
    reader.try_send(&["GET", &key])?;
    let write =
        pick(&mut actor.rng, &[&["SET", &key, &value][..], &["SETRANGE", &key, "0", &value]]).to_vec();
    call(&mut actor.run.connect_to_master()?, &write)?;
    if let Some(bytes) = reader.try_receive()?.bytes()
        && (bytes.len() != BYTES || bytes[1..] != bytes[..BYTES - 1])
    {
        violation("GET has returned a mixture of two values");
    }
    Ok(())
}
