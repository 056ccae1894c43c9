//! How snapshots, expiry and defragmentation give way to commands.

use os::clock;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Lets other threads run regularly, if a background thread shares a core with IO threads. Otherwise, commands would
/// have to wait until the scheduler interrupts it, which takes milliseconds.
///
/// The background thread works for as long as others have just worked. So it uses all the time in which the IO threads wait for clients, and
/// half of the core if they never do.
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

    pub fn new(io_threads: usize) -> Throttle {
        static CORES: LazyLock<usize> =
            LazyLock::new(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get));
        Throttle { shares_a_core: *CORES <= io_threads, since: clock::monotonic(), turn: Self::MIN_TURN }
    }

    /// Returns how long others have run.
    pub fn pause_if_due(&mut self) -> Duration {
        if !self.shares_a_core || self.since.elapsed() < self.turn {
            return Duration::ZERO;
        }
        let begin = clock::monotonic();
        std::thread::yield_now();
        self.since = clock::monotonic();
        let waited = self.since.duration_since(begin);
        self.turn = waited.clamp(Self::MIN_TURN, Self::MAX_TURN);
        waited
    }
}
