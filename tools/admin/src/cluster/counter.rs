//! A client that increments a key while the key's master fails. Replicas apply increments in order, so the value after
//! the failover shows how many acknowledged writes were lost.

use client::{Client, Value};
use common::clock::{POLL_MS, Stopwatch, pause};
use common::{Error, InterruptCounter};
use std::sync::atomic::{AtomicBool, Ordering};

/// How long the client writes before the master fails.
const WARM_UP_MS: u64 = 200;

/// The pipeline depth. Pipelining ensures that writes are almost always in flight to the replicas.
const PIPELINE: usize = 16;

/// The last increment that the master acknowledged.
pub(super) struct LastWrite {
    pub value: u64,
    /// The time since the acknowledgment.
    pub age: Stopwatch,
}

/// Increments `key` on `master` while `outage` runs. A partitioned master lets writes hang and then closes the
/// connection, so the client continues on the one that `reconnect` returns, if any.
///
/// Requires: when `outage` ends, the master has exited or replies again.
pub(super) fn increment_during<T>(
    master: Client,
    reconnect: impl Fn() -> Option<Client> + Send,
    key: &str,
    interrupt: &InterruptCounter,
    outage: impl FnOnce() -> Result<T, Error>,
) -> Result<(T, LastWrite), Error> {
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(move || {
            let mut last = LastWrite { value: 0, age: Stopwatch::start() };
            let mut next = Some(master);
            while let Some(master) = next {
                increment(master, key, stop, &mut last);
                rest();
                next = if stop.load(Ordering::Relaxed) { None } else { reconnect() };
            }
            last
        });
        let result = pause(WARM_UP_MS, interrupt).and_then(|()| outage());
        stop.store(true, Ordering::Relaxed);
        let last = writer.join().expect("the writer does not panic");
        Ok((result?, last))
    })
}

/// Increments `key` until `stop` is set or the connection closes. An error reply, such as UNCOMMITTED, acknowledges
/// nothing.
fn increment(mut master: Client, key: &str, stop: &AtomicBool, last: &mut LastWrite) {
    let connection = master.connection();
    while !stop.load(Ordering::Relaxed) {
        (0..PIPELINE).for_each(|_| connection.queue(&["INCR", key]));
        if connection.flush().is_err() {
            break;
        }
        let before = last.value;
        for _ in 0..PIPELINE {
            match connection.reply() {
                Ok(Value::Integer(value)) => {
                    *last = LastWrite { value: value.unsigned_abs().max(last.value), age: Stopwatch::start() }
                }
                Ok(_) => {}
                Err(_) => return,
            }
        }
        if last.value == before {
            rest();
        }
    }
}

fn rest() {
    // This cannot fail, because the default `InterruptCounter` never fires.
    let _ = pause(POLL_MS, &InterruptCounter::default());
}
