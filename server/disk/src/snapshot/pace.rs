//! What slows a snapshot down: IO threads on the same core, and `rdb-key-save-delay`.

use config::Config;
use os::clock;
use std::time::{Duration, Instant};

/// Lets other threads run regularly, if the `snapshot` thread shares a core with IO threads. Otherwise, commands would
/// have to wait until the scheduler interrupts it, which takes milliseconds.
///
/// It works for as long as others have just worked. So it uses all the time in which the IO threads wait for clients, and
/// half of the core if they never do.
pub(crate) struct Throttle {
    shares_a_core: bool,
    /// The time when it began to work again.
    since: Instant,
    /// How long it works before it lets others run.
    turn: Duration,
}

impl Throttle {
    const MIN_TURN: Duration = Duration::from_micros(50);
    const MAX_TURN: Duration = Duration::from_millis(1);

    pub(crate) fn new(io_threads: usize) -> Throttle {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Throttle { shares_a_core: cores <= io_threads, since: clock::monotonic(), turn: Self::MIN_TURN }
    }

    pub(crate) fn pause_if_due(&mut self) {
        if !self.shares_a_core || self.since.elapsed() < self.turn {
            return;
        }
        let begin = clock::monotonic();
        std::thread::yield_now();
        self.since = clock::monotonic();
        self.turn = self.since.duration_since(begin).clamp(Self::MIN_TURN, Self::MAX_TURN);
    }
}

/// Makes a snapshot slow, for tests, as `rdb-key-save-delay` requires. A positive value is a delay for each key, in
/// microseconds. A negative value is a number of keys for which the delay is one microsecond.
///
/// Waits before so many keys, or until the setting changes. Returns false if the snapshot is not needed any more.
pub(super) fn delay_keys(config: &Config, keys: usize, is_wanted: impl Fn() -> bool) -> bool {
    /// The interval at which the delay checks whether the snapshot is still needed.
    const STEP: Duration = Duration::from_millis(10);
    let setting = || config.settings().rdb_key_save_delay_micros;
    let delay_micros = setting();
    let mut left = Duration::from_micros(match delay_micros {
        0.. => (keys as u64).saturating_mul(delay_micros.unsigned_abs()),
        _ => keys as u64 / delay_micros.unsigned_abs(),
    });
    while !left.is_zero() && setting() == delay_micros && is_wanted() {
        let step = left.min(STEP);
        std::thread::sleep(step);
        left -= step;
    }
    is_wanted()
}
