//! `--rps`: a rate limiter that spaces the batches of all threads evenly in time.

use crate::clock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How far senders may fall behind schedule and still catch up. The limit prevents a burst after a server stall, but
/// some catching up is needed because threads cannot sleep for less than a millisecond.
const CATCH_UP_NS: u64 = 10_000_000;

pub(crate) struct RateLimiter {
    began: Instant,
    batch_ns: u64,
    /// When the next batch may be sent, relative to `began`.
    next_ns: AtomicU64,
}

impl RateLimiter {
    /// Creates a limiter for batches of `batch_len` requests. Requires: `requests_per_s` is not 0.
    pub(crate) fn new(requests_per_s: u64, batch_len: u64) -> RateLimiter {
        let batch_ns = batch_len.saturating_mul(1_000_000_000) / requests_per_s;
        RateLimiter { began: clock::now(), batch_ns, next_ns: AtomicU64::new(0) }
    }

    /// Reserves the next send time if it is due, or returns how long to wait.
    pub(crate) fn take_turn(&self) -> Result<(), Duration> {
        self.take_turn_at((clock::now() - self.began).as_nanos() as u64)
    }

    fn take_turn_at(&self, now_ns: u64) -> Result<(), Duration> {
        let following = |next_ns: u64| {
            let turn_ns = next_ns.max(now_ns.saturating_sub(CATCH_UP_NS));
            (next_ns <= now_ns).then(|| turn_ns.saturating_add(self.batch_ns))
        };
        let taken = self.next_ns.try_update(Relaxed, Relaxed, following);
        taken.map(drop).map_err(|next_ns| Duration::from_nanos(next_ns - now_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_have_the_rate_and_no_burst_follows_a_pause() {
        let pace = RateLimiter::new(4000, 2);
        let turns = |ms: u64| (0..).take_while(|_| pace.take_turn_at(ms * 1_000_000).is_ok()).count();
        assert_eq!((0..=1000).map(turns).sum::<usize>(), 2001);
        assert_eq!(pace.take_turn_at(1_000_000_000), Err(Duration::from_micros(500)));
        assert_eq!(turns(9000), 21);
    }
}
