//! The hashes of `--data` and `--shapes` that have a few short fields and a long one. Each ends with the field `count`.

use crate::error::BenchError;
use crate::script::Script;
use std::ops::Range;

const NOW_MS: u64 = 1_790_000_000_000;

fn random_text(s: &mut Script<'_>, lengths: Range<usize>) -> String {
    (0..s.rng.usize(lengths)).map(|_| s.rng.alphanumeric()).collect()
}

pub(crate) fn store_session(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    let (token, csrf, at_ms) = (random_text(s, 100..200), random_text(s, 32..33), NOW_MS + n);
    s.words(&format!(
        "HSET session:{n} state active user_id {n} email user{n}@example.com role member locale en-US ip 10.1.20.30 \
         token {token} csrf {csrf} created_at {at_ms} last_seen {at_ms} mfa 1 count 0"
    ))
}

/// Stores a job in two steps, as a producer and a worker do.
pub(crate) fn store_job(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    let (data, options, at_ms) = (random_text(s, 100..300), r#"{"attempts":3,"backoff":1000}"#, NOW_MS + n);
    s.words(&format!("HSET job:{n} state new name send-email data {data} opts {options} timestamp {at_ms} delay 0 priority 0"))?;
    s.words(&format!("HSET job:{n} processedOn {at_ms} finishedOn {at_ms} returnvalue null ats 1 count 0"))
}

/// Stores a hash that is just small enough for Balas to search it linearly: 32 fields, and almost 2 KB.
pub(crate) fn store_largest(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    let fields = String::from_iter((10..39).map(|field| format!(" field{field} some-text")));
    let data = random_text(s, 1400..1480);
    s.words(&format!("HSET largest:{n} state new data {data}{fields} count 0"))
}
