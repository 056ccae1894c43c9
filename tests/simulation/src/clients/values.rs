//! Values of all types and sizes, and keys that expire. At the end, replicas and files must have the same ones.

use super::transactions::transaction;
use crate::plan::{Kind, Work, pick};
use crate::report::violation;
use crate::run::{Actor, Run};
use crate::servers::{call, wait_for};
use balas_tests::generate::{DATABASES, Generator};
use std::io;
use std::time::Duration;

pub const EXPIRING_KEYS: usize = 16;

/// Returns 1 if a key appears or disappears while the script runs. KEYS leaves no slot locked, unlike EXISTS.
const OBSERVE: &str = "local first = #redis.call('KEYS', ARGV[1]) \
                       for i = 1, 20 do if #redis.call('KEYS', ARGV[1]) ~= first then return 1 end end return 0";

/// Sends commands of all types with random arguments, right and wrong.
pub fn run_random_commands(actor: &mut Actor) -> io::Result<()> {
    let mut generator = Generator::new(actor.rng.u64(..)).without_corruption();
    let mut client = actor.run.connect_to_master()?;
    while actor.next_step() && !actor.one_in(50) {
        let commands: Vec<_> = (0..actor.rng.u32(1..8)).map(|_| generator.step().argv).collect();
        client.try_send_all(&commands)?;
        commands.iter().try_for_each(|_| client.try_receive().map(drop))?;
    }
    Ok(())
}

/// Writes keys that expire, and can be evicted. None disappears while a script runs.
pub fn use_expiring_keys(actor: &mut Actor) -> io::Result<()> {
    let mut client = actor.run.connect_to_master()?;
    while actor.next_step() {
        let (key, ms) = (&*actor.key("expiring", EXPIRING_KEYS), pick(&mut actor.rng, &["2", "30", "5000"]));
        match actor.rng.u32(0..4) {
            0 => transaction(&mut client, &[&["APPEND", key, "more"], &["PEXPIRE", key, ms]])?,
            1 => call(&mut client, &["GETEX", key, "PX", ms])?,
            _ => call(&mut client, &["SET", key, &"x".repeat(actor.rng.usize(0..500)), "PX", ms])?,
        };
        if actor.one_in(4) && call(&mut client, &["EVAL", OBSERVE, "0", "*expiring:*"])?.as_i64() != Some(0) {
            violation("a key has appeared or disappeared while a script ran");
        }
    }
    Ok(())
}

/// Removes the short times to live, so that the data does not change any more.
pub fn end_expiry(run: &Run) {
    if !run.plan.clients.contains(&Work::ExpiringKeys) {
        return;
    }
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
pub fn use_large_values(actor: &mut Actor) -> io::Result<()> {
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
