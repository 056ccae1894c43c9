//! `--lru-test`: simulates a cache workload, and prints the hit rate every second.

use super::scan::ratio;
use crate::clock;
use crate::error::Result;
use crate::output::Console;
use client::Connection;
use protocol::Value;
use std::time::Duration;

const PIPELINE_LEN: usize = 250;
const VALUE_LEN: usize = 5;
/// The power-law exponent, chosen so that 20% of the keys receive 80% of the requests.
const SKEW: f64 = 7.2;

pub(crate) fn run(connection: &mut Connection, console: &mut Console, keys: u64) -> Result {
    loop {
        let start = clock::now();
        let mut hits = 0;
        let mut misses = 0;
        while clock::now() - start < Duration::from_secs(1) {
            for _ in 0..PIPELINE_LEN {
                let value: String = std::iter::repeat_with(fastrand::alphabetic).take(VALUE_LEN).collect();
                connection.queue(&["SET", &random_key(keys), &value]);
            }
            replies(connection)?;
            for _ in 0..PIPELINE_LEN {
                connection.queue(&["GET", &random_key(keys)]);
            }
            for reply in replies(connection)? {
                match reply {
                    Value::Error(text) => console.warn(text),
                    Value::Null => misses += 1,
                    _ => hits += 1,
                }
            }
        }
        let gets = hits + misses;
        let hit_rate = ratio(100 * hits, gets);
        let miss_rate = ratio(100 * misses, gets);
        console.println(format!(
            "{gets} Gets/sec | Hits: {hits} ({hit_rate:.2}%) | Misses: {misses} ({miss_rate:.2}%)"
        ))?;
        console.flush()?;
    }
}

fn replies(connection: &mut Connection) -> Result<Vec<Value>> {
    connection.flush()?;
    (0..PIPELINE_LEN).map(|_| Ok(connection.reply()?)).collect()
}

fn random_key(keys: u64) -> String {
    format!("lru:{}", rank(keys, fastrand::f64()))
}

/// Maps a uniform number between 0 and 1 to a number from 1 to `keys`. Low numbers are the most frequent.
fn rank(keys: u64, uniform: f64) -> u64 {
    keys.saturating_sub((uniform.powf(SKEW.recip()) * keys as f64) as u64).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fifth_of_the_keys_gets_four_fifths_of_the_requests() {
        let ranks: Vec<u64> = (0..100).map(|percent| rank(1000, f64::from(percent) / 100.0)).collect();
        assert!(ranks.iter().all(|rank| (1..=1000).contains(rank)));
        assert!((79..=81).contains(&ranks.iter().filter(|&&rank| rank <= 200).count()));
    }
}
