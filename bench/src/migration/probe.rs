//! Clients that write one key at a steady pace, and record how long each write waits.

use super::VALUE;
use super::pair::{self, MOVING_SLOTS, Pair};
use crate::clock::{Stopwatch, sleep_us};
use crate::error::BenchError;
use crate::memory::KEY_BYTES;
use crate::server::Server;
use client::{Client, ClientError};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const WRITE_EVERY_US: u64 = 500;

pub(super) struct Probe<'a> {
    /// The owner of the key, and the node to which MOVED leads.
    nodes: [&'a Server; 2],
    key: [u8; KEY_BYTES],
}

impl<'a> Probe<'a> {
    pub(super) fn of_moving_slot(pair: &'a Pair) -> Probe<'a> {
        Probe::new([pair.source(), pair.target()], MOVING_SLOTS)
    }

    pub(super) fn of_source(pair: &'a Pair) -> Probe<'a> {
        let [slots, _] = pair.own_slots();
        Probe::new([pair.source(), pair.target()], slots)
    }

    pub(super) fn of_target(pair: &'a Pair) -> Probe<'a> {
        let [_, slots] = pair.own_slots();
        Probe::new([pair.target(), pair.source()], slots)
    }

    fn new(nodes: [&'a Server; 2], slots: RangeInclusive<u16>) -> Probe<'a> {
        Probe { nodes, key: pair::keys_in(slots).next().unwrap_or_default() }
    }

    fn write_until(&self, stop: &AtomicBool) -> Result<Waits, BenchError> {
        let mut clients = [self.nodes[0].client()?, self.nodes[1].client()?];
        for client in &mut clients {
            client.connection().socket().set_timeout(None).map_err(BenchError::io("setting a timeout"))?;
        }
        let mut waits = Waits::default();
        while !stop.load(Relaxed) {
            let watch = Stopwatch::start();
            self.write(&mut clients).map_err(BenchError::client(&self.nodes[0].name))?;
            waits.add(watch.elapsed_us());
            sleep_us(WRITE_EVERY_US.saturating_sub(watch.elapsed_us()));
        }
        Ok(waits)
    }

    /// Writes to the first client, which changes with each MOVED.
    fn write(&self, clients: &mut [Client; 2]) -> Result<(), ClientError> {
        loop {
            match clients[0].call(&[&b"SET"[..], &self.key, &VALUE]) {
                Err(error) if error.code() == "MOVED" => clients.swap(0, 1),
                result => return result.map(drop),
            }
        }
    }
}

/// Runs an action while the probes write, each in a thread of its own.
pub(super) fn during<const N: usize>(
    probes: [Probe<'_>; N],
    action: impl FnOnce() -> Result<(), BenchError>,
) -> Result<[Waits; N], BenchError> {
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let threads = probes.map(|probe| scope.spawn(move || probe.write_until(stop)));
        let result = action();
        stop.store(true, Relaxed);
        let mut all = std::array::from_fn(|_| Waits::default());
        for (waits, thread) in all.iter_mut().zip(threads) {
            *waits = thread.join().expect("a probe does not panic")?;
        }
        result.map(|()| all)
    })
}

/// The waits of a probe in microseconds.
#[derive(Default)]
pub(super) struct Waits(Vec<u64>);

impl Waits {
    /// Also adds the waits of the writes that were due meanwhile. Otherwise, a long pause would count only once.
    fn add(&mut self, wait_us: u64) {
        self.0.extend((0..=wait_us).rev().step_by(WRITE_EVERY_US as usize));
    }

    pub(super) fn longest_ms(&self) -> f64 {
        self.0.iter().max().map_or(0.0, |&us| us as f64 / 1000.0)
    }

    /// Returns the 99.9th percentile.
    pub(super) fn tail_ms(&self) -> f64 {
        let mut descending = self.0.clone();
        descending.sort_unstable_by(|a, b| b.cmp(a));
        descending.get(descending.len() / 1000).map_or(0.0, |&us| us as f64 / 1000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_for_each_write_that_was_due() {
        let mut waits = Waits::default();
        (0..1980).for_each(|_| waits.add(100));
        waits.add(10_100);
        assert_eq!((waits.0.len(), waits.longest_ms(), waits.tail_ms()), (2001, 10.1, 9.1));
    }
}
