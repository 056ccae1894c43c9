//! Implements `rdb-key-save-delay`, which slows down snapshots for tests.

use config::Config;
use std::time::Duration;

/// Sleeps for the delay that `rdb-key-save-delay` prescribes for `keys` keys. A positive setting is the delay per key
/// in microseconds. A negative setting `-n` means one microsecond per `n` keys.
///
/// Wakes early if the setting changes. Returns false if the snapshot is no longer needed.
pub(super) fn delay_keys(config: &Config, keys: usize, is_wanted: impl Fn() -> bool) -> bool {
    /// How often to check whether the snapshot is still needed.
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
