//! `--memory`: measures the memory per key.

use crate::error::BenchError;
use crate::metrics::Metric;
use crate::proc;
use crate::server::Server;
use crate::table;
use client::Value;
use protocol::reply::write_command;
use std::path::Path;

pub const KEY_BYTES: usize = 16;
pub const VALUE_BYTES: usize = 32;

/// The number of commands that are sent before their replies are read.
const BATCH: u64 = 1000;

/// Starts a server of each program, writes `keys` keys, and prints and returns the resident bytes per key.
pub fn compare(programs: &[&Path], base: usize, keys: u64) -> Result<Vec<Metric>, BenchError> {
    println!("\nMemory: {keys} keys of {KEY_BYTES} bytes with values of {VALUE_BYTES} bytes");
    let mut measured = Vec::new();
    for program in programs {
        let server = Server::start(program)?;
        let empty = proc::rss_bytes(server.pid());
        fill(&server, keys)?;
        let full = proc::rss_bytes(server.pid());
        let per_key = full.zip(empty).map(|(full, empty)| full.saturating_sub(empty) as f64 / keys as f64);
        measured.push((server.name.clone(), per_key));
        eprint!(".");
    }
    eprintln!();
    let payload = (KEY_BYTES + VALUE_BYTES) as f64;
    let rows: Vec<Vec<String>> = measured
        .iter()
        .map(|(name, per_key)| {
            let beyond = per_key.map(|bytes| bytes - payload);
            let ratio = table::ratio(*per_key, measured[base].1);
            vec![name.clone(), table::number(*per_key, 1), table::number(beyond, 1), ratio]
        })
        .collect();
    let head = ["server", "RSS bytes/key", "beyond key and value", "×"].map(str::to_owned);
    table::print(&head, &rows);
    let case = format!("{keys} keys");
    let metric = |(name, bytes): &(String, Option<f64>)| {
        Metric::of("Memory per key, bytes", &case, name, bytes.as_slice())
    };
    Ok(measured.iter().filter_map(metric).collect())
}

/// Sets the keys `0..keys`.
pub fn fill(server: &Server, keys: u64) -> Result<(), BenchError> {
    let mut client = server.client()?;
    let (mut batch, value) = (Vec::new(), [b'v'; VALUE_BYTES]);
    for start in (0..keys).step_by(BATCH as usize) {
        let end = keys.min(start + BATCH);
        batch.clear();
        for n in start..end {
            write_command(&mut batch, [&b"SET"[..], &key(n), &value].into_iter());
        }
        let replies =
            client.pipeline(&batch, (end - start) as usize).map_err(BenchError::client(&server.name))?;
        if let Some(text) = replies.iter().find_map(Value::error) {
            return Err(BenchError::Failed(format!("{}: {text}", server.name)));
        }
    }
    Ok(())
}

/// Returns the key with number `n`: `key:` and twelve digits.
pub fn key(n: u64) -> [u8; KEY_BYTES] {
    let mut key = *b"key:000000000000";
    let mut rest = n;
    for digit in key[4..].iter_mut().rev() {
        *digit = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    key
}
