//! Makes snapshots, expiry and defragmentation yield the CPU to commands.

use os::clock;
use std::cell::Cell;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get));

thread_local! {
    /// The time until which this thread does not yield, because other processes would get its core.
    static CONTESTED_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Makes a background thread yield regularly if it shares a core with IO threads. Otherwise, commands would wait
/// milliseconds for the scheduler to preempt it.
///
/// After each yield, the thread runs for as long as the yield lasted. It thus gets the whole core while the IO threads
/// are idle, and half of it while they are busy. If other processes compete for the core, the thread rarely yields,
/// because yielding would leave it far less than its fair share.
pub struct BackgroundThrottle {
    shares_a_core: bool,
    /// When the thread last resumed work.
    since: Instant,
    /// How long the thread runs before it yields again.
    time_slice: Duration,
}

impl BackgroundThrottle {
    const MIN_SLICE: Duration = Duration::from_micros(20);
    const MAX_SLICE: Duration = Duration::from_millis(1);
    /// After losing the core to other processes, the thread stops yielding for this multiple of the lost time, up to
    /// `MAX_CONTEST`.
    const CONTEST_FACTOR: u32 = 8;
    const MAX_CONTEST: Duration = Duration::from_millis(100);

    pub fn new(io_threads: usize) -> BackgroundThrottle {
        BackgroundThrottle {
            shares_a_core: *CORES <= io_threads,
            since: clock::monotonic(),
            time_slice: Self::MIN_SLICE,
        }
    }

    /// Yields the CPU if the time slice is used up. Returns how long other threads ran.
    pub fn pause_if_due(&mut self) -> Duration {
        if !self.shares_a_core || self.since.elapsed() < self.time_slice {
            return Duration::ZERO;
        }
        let begin = clock::monotonic();
        if CONTESTED_UNTIL.get().is_some_and(|until| begin < until) {
            return Duration::ZERO;
        }
        let cpu_before = clock::process_cpu_time();
        std::thread::yield_now();
        self.since = clock::monotonic();
        let waited = self.since.duration_since(begin);
        self.time_slice = waited.clamp(Self::MIN_SLICE, Self::MAX_SLICE);
        if waited > Self::MAX_SLICE {
            let own_per_core = clock::process_cpu_time().saturating_sub(cpu_before) / *CORES as u32;
            CONTESTED_UNTIL.set(Some(self.since + Self::contest(waited, own_per_core)));
        }
        waited
    }

    /// Returns how long to stop yielding. The last yield lasted `waited`, during which this process used `own` of CPU
    /// time per core. The remainder is attributed to other processes.
    fn contest(waited: Duration, own: Duration) -> Duration {
        let foreign = waited.saturating_sub(own);
        if foreign > Self::MAX_SLICE {
            (foreign * Self::CONTEST_FACTOR).min(Self::MAX_CONTEST)
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wait_for_other_processes_ends_the_yielding() {
        let contest_ms = |(waited_ms, own_ms)| {
            BackgroundThrottle::contest(Duration::from_millis(waited_ms), Duration::from_millis(own_ms))
                .as_millis()
        };
        assert_eq!([(3, 3), (4, 3), (3, 5), (9, 3), (5000, 0)].map(contest_ms), [0, 0, 0, 48, 100]);
    }
}
