//! How snapshots, expiry and defragmentation give way to commands.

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

/// Lets other threads run regularly, if a background thread shares a core with IO threads. Otherwise, commands would
/// have to wait until the scheduler interrupts it, which takes milliseconds.
///
/// The background thread works for as long as others have just worked. So it uses all the time in which the IO threads wait for clients, and
/// half of the core if they never do. Beside other busy processes it seldom yields, or it would get far less than its share.
pub struct Throttle {
    shares_a_core: bool,
    /// The time when it began to work again.
    since: Instant,
    /// How long it works before it lets others run.
    turn: Duration,
}

impl Throttle {
    const MIN_TURN: Duration = Duration::from_micros(20);
    const MAX_TURN: Duration = Duration::from_millis(1);
    /// The thread does not yield for so many times as long as other processes have run, up to a limit.
    const CONTEST_FACTOR: u32 = 8;
    const MAX_CONTEST: Duration = Duration::from_millis(100);

    pub fn new(io_threads: usize) -> Throttle {
        Throttle { shares_a_core: *CORES <= io_threads, since: clock::monotonic(), turn: Self::MIN_TURN }
    }

    /// Returns how long others have run.
    pub fn pause_if_due(&mut self) -> Duration {
        if !self.shares_a_core || self.since.elapsed() < self.turn {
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
        self.turn = waited.clamp(Self::MIN_TURN, Self::MAX_TURN);
        if waited > Self::MAX_TURN {
            let own_per_core = clock::process_cpu_time().saturating_sub(cpu_before) / *CORES as u32;
            CONTESTED_UNTIL.set(Some(self.since + Self::contest(waited, own_per_core)));
        }
        waited
    }

    /// Returns for how long not to yield after a wait, of which this process has used `own`.
    fn contest(waited: Duration, own: Duration) -> Duration {
        let foreign = waited.saturating_sub(own);
        if foreign > Self::MAX_TURN {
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
            Throttle::contest(Duration::from_millis(waited_ms), Duration::from_millis(own_ms)).as_millis()
        };
        assert_eq!([(3, 3), (4, 3), (3, 5), (9, 3), (5000, 0)].map(contest_ms), [0, 0, 0, 48, 100]);
    }
}
