//! The delay of `rdb-key-save-delay`.

use config::Config;
use std::time::Duration;

/// Makes a snapshot slow, for tests, as `rdb-key-save-delay` requires. A positive value is a delay for each key, in
/// microseconds. A negative value is a number of keys for which the delay is one microsecond.
///
/// Sleeps for the delay of `keys` keys, or until the setting changes. Returns false if the snapshot is no longer
/// needed.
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
