//! A client that increments a key while the key's master is being killed. Replicas apply increments in order, so the
//! value after the failover shows how many acknowledged writes were lost.

use client::{Client, Value};
use std::sync::atomic::{AtomicBool, Ordering};
use survey::clock::pause;
use survey::{Error, InterruptCounter};

/// How long the client writes before the master is killed.
const WARM_UP_MS: u64 = 200;

/// The pipeline depth. Pipelining ensures that writes are almost always in flight to the replicas.
const PIPELINE: usize = 16;

/// Increments `key` on `master` while `kill` runs. Returns the result of `kill` and the highest acknowledged value.
pub(super) fn increment_during<T>(
    master: Client,
    key: &str,
    interrupt: &InterruptCounter,
    kill: impl FnOnce() -> Result<T, Error>,
) -> Result<(T, u64), Error> {
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(move || increment(master, key, stop));
        let result = pause(WARM_UP_MS, interrupt).and_then(|()| kill());
        stop.store(true, Ordering::Relaxed);
        let acknowledged = writer.join().expect("the writer does not panic");
        Ok((result?, acknowledged))
    })
}

/// Increments `key` until `stop` is set or the connection closes. Returns the last acknowledged value.
fn increment(mut master: Client, key: &str, stop: &AtomicBool) -> u64 {
    let connection = master.connection();
    let mut acknowledged = 0;
    while !stop.load(Ordering::Relaxed) {
        (0..PIPELINE).for_each(|_| connection.queue(&["INCR", key]));
        if connection.flush().is_err() {
            break;
        }
        for _ in 0..PIPELINE {
            match connection.reply() {
                Ok(Value::Integer(value)) => acknowledged = value.unsigned_abs(),
                Ok(_) => {}
                Err(_) => return acknowledged,
            }
        }
    }
    acknowledged
}
