//! A key's access bits, which record how recently or how often it was used. The low 24 bits, OBJECT IDLETIME, OBJECT
//! FREQ and the related settings mean the same as in Redis.
//!
//! ```text
//!  LRU   │ 0 │ seconds since the epoch, modulo 2^24 (194 days)       │
//!  LFU   │ 1 │ minutes since the epoch, modulo 2^16 │ counter, 0…255 │
//! ```
//!
//! When `maxmemory-policy` changes, a key keeps its format until its next access. Both formats must therefore yield an
//! idle time and an LFU counter. A key in LRU format is treated as having been used once.
//!
//! The LFU counter is logarithmic: the higher it is, the less likely an access increments it. It decreases by
//! one per `lfu-decay-time` minutes without an access.

const LRU_MAX: u32 = (1 << 24) - 1;
/// The bit that marks the LFU format.
const IS_LFU: u32 = 1 << 24;
const MINUTES_MAX: u32 = (1 << 16) - 1;
/// How far in the future an access time may be and still count as now, rather than as a clock wraparound. An access
/// time can be later than `now_ms` if the key was used after the caller read the clock, for example by another thread
/// during a long snapshot.
const AHEAD_MINUTES: u32 = 4 * 60;
const IDLE_MAX_S: u32 = LRU_MAX - 60 * AHEAD_MINUTES;
/// The initial LFU counter. It is above 0 so that a new key is not evicted before it has a chance to be read.
const LFU_INITIAL: u8 = 5;

/// `lfu-log-factor` and `lfu-decay-time`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LfuConfig {
    pub log_factor: u32,
    /// The idle minutes per counter decrement, or 0 to disable decay.
    pub decay_time_min: u32,
}

impl Default for LfuConfig {
    fn default() -> LfuConfig {
        LfuConfig { log_factor: 10, decay_time_min: 1 }
    }
}

/// Returns LRU-format access bits for a key accessed at `now_ms`. All policies except LFU use this format.
#[inline]
pub fn lru(now_ms: i64) -> u32 {
    (now_ms / 1_000) as u32 & LRU_MAX
}

/// Returns the access bits of a key that was last used `idle_s` seconds ago.
pub fn lru_idle_for(idle_s: u32, now_ms: i64) -> u32 {
    let now = lru(now_ms);
    let idle = idle_s.min(IDLE_MAX_S);
    if now >= idle { now - idle } else { now + (LRU_MAX - idle) }
}

/// Returns only the 24 bits that Redis stores.
pub fn as_in_redis(access: u32) -> u32 {
    access & !IS_LFU
}

/// Returns the idle time in milliseconds, with a precision of one second. In LFU format, idle time is measured from the
/// end of the minute of the last access.
#[inline]
pub fn lru_idle_ms(access: u32, now_ms: i64) -> u64 {
    if access & IS_LFU != 0 {
        let since_start_s = u64::from(lfu_idle_minutes(access, now_ms)) * 60 + (now_ms / 1_000 % 60) as u64;
        return since_start_s.saturating_sub(60) * 1_000;
    }
    let now = lru(now_ms);
    let idle_s = if now >= access { now - access } else { now + (LRU_MAX - access) };
    if idle_s > IDLE_MAX_S { 0 } else { idle_s as u64 * 1_000 }
}

/// Returns the access bits of a new key for an LFU policy.
pub fn lfu_new(now_ms: i64) -> u32 {
    lfu_with(LFU_INITIAL, now_ms)
}

/// Returns the access bits for a given LFU counter.
pub fn lfu_with(counter: u8, now_ms: i64) -> u32 {
    IS_LFU | minutes(now_ms) << 8 | counter as u32
}

/// Returns the LFU counter, decayed for the time since the last access.
#[inline]
pub fn lfu_counter(access: u32, now_ms: i64, config: LfuConfig) -> u8 {
    let (counter, elapsed) = if access & IS_LFU != 0 {
        (access as u8, lfu_idle_minutes(access, now_ms))
    } else {
        (LFU_INITIAL, (lru_idle_ms(access, now_ms) / 60_000) as u32)
    };
    let fallen = elapsed.checked_div(config.decay_time_min).unwrap_or(0);
    (counter as u32).saturating_sub(fallen) as u8
}

/// Returns a key's LFU eviction score. Keys with higher scores are evicted first.
///
/// The lower the counter, the higher the score. Among keys with the same counter, the one that has been idle longest
/// goes first, so that formerly popular keys make room for new ones.
///
/// The tie-break does not apply at or below the initial counter value. An old key that has decayed to that value would
/// always lose the tie to a new key, even though it has been used more often.
#[inline]
pub(crate) fn lfu_score(access: u32, now_ms: i64, config: LfuConfig) -> u64 {
    let counter = lfu_counter(access, now_ms, config);
    let idle_minutes = if counter > LFU_INITIAL { lfu_idle_minutes(access, now_ms) } else { 0 };
    u64::from(u8::MAX - counter) << 32 | u64::from(idle_minutes)
}

/// Returns the access bits after one more access, for an LFU policy.
#[inline]
pub fn lfu_touch(access: u32, now_ms: i64, config: LfuConfig, rng: &mut fastrand::Rng) -> u32 {
    let counter = lfu_counter(access, now_ms, config);
    let above = counter.saturating_sub(LFU_INITIAL) as f64;
    let is_raised = counter < u8::MAX && rng.f64() < 1.0 / (above * config.log_factor as f64 + 1.0);
    lfu_with(counter + is_raised as u8, now_ms)
}

#[inline]
fn lfu_idle_minutes(access: u32, now_ms: i64) -> u32 {
    let since = access >> 8 & MINUTES_MAX;
    let now = minutes(now_ms);
    let idle = if now >= since { now - since } else { MINUTES_MAX - since + now };
    if idle > MINUTES_MAX - AHEAD_MINUTES { 0 } else { idle }
}

fn minutes(now_ms: i64) -> u32 {
    (now_ms / 60_000) as u32 & MINUTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;
    const NOW_MS: i64 = 1_700_000_000_000;

    #[test]
    fn idle_time_is_in_seconds_and_wraps() {
        assert_eq!(lru_idle_ms(lru(NOW_MS), NOW_MS + 999), 0);
        assert_eq!(lru_idle_ms(lru(NOW_MS), NOW_MS + 5_000), 5_000);
        let wrap_ms = (LRU_MAX as i64 + 1) * 1_000;
        // As in Redis, one second is lost when the clock wraps.
        assert_eq!(lru_idle_ms(lru(wrap_ms - 3_000), wrap_ms + 2_000), 4_000);
        for idle_s in [0, 1, 1_000, 10_000_000] {
            assert_eq!(lru_idle_ms(lru_idle_for(idle_s, NOW_MS), NOW_MS), idle_s as u64 * 1_000);
        }
        assert!(lru_idle_for(u32::MAX, 5_000) <= LRU_MAX);
    }

    #[test]
    fn a_key_that_was_used_a_moment_later_is_not_the_oldest() {
        for later_ms in [NOW_MS + 1_000, NOW_MS + 90 * MINUTE_MS] {
            assert_eq!(lru_idle_ms(lru(later_ms), NOW_MS), 0);
            assert_eq!(lfu_counter(lfu_with(77, later_ms), NOW_MS, LfuConfig::default()), 77);
        }
    }

    #[test]
    fn each_form_can_be_read_as_the_other() {
        let config = LfuConfig::default();
        // The access is 20 seconds after the beginning of a minute.
        for (later_s, counter, idle_s) in [(0, 5, 0), (45, 5, 5), (130, 3, 90), (86_400, 0, 86_360)] {
            let now_ms = NOW_MS + later_s * 1_000;
            assert_eq!(lfu_counter(lru(NOW_MS), now_ms, config), counter);
            assert_eq!(lru_idle_ms(lfu_with(200, NOW_MS), now_ms), idle_s * 1_000);
        }
        let touched = lfu_touch(lru(NOW_MS), NOW_MS, config, &mut fastrand::Rng::with_seed(1));
        assert_eq!(touched, lfu_with(LFU_INITIAL + 1, NOW_MS));
    }

    #[test]
    fn counters_decrease_every_minute() {
        let config = LfuConfig::default();
        let access = lfu_with(20, NOW_MS);
        for (minutes, counter) in [(0, 20), (1, 19), (19, 1), (20, 0), (500, 0)] {
            assert_eq!(lfu_counter(access, NOW_MS + minutes * MINUTE_MS, config), counter);
        }
        let slow = LfuConfig { decay_time_min: 10, ..config };
        assert_eq!(lfu_counter(access, NOW_MS + 25 * MINUTE_MS, slow), 18);
        let never = LfuConfig { decay_time_min: 0, ..config };
        assert_eq!(lfu_counter(access, NOW_MS + 500 * MINUTE_MS, never), 20);
    }

    #[test]
    fn counters_increase_as_documented_in_redis_conf() {
        // The columns are factor, hits and counter. The values in redis.conf are rounded, so the test has a
        // tolerance.
        let table = [(0, 100, 104), (1, 1_000, 49), (10, 1_000, 18), (10, 100_000, 142), (100, 100_000, 49)];
        let mut rng = fastrand::Rng::with_seed(9);
        for (log_factor, hits, expected) in table {
            let config = LfuConfig { log_factor, decay_time_min: 1 };
            let access =
                (0..hits).fold(lfu_new(NOW_MS), |access, _| lfu_touch(access, NOW_MS, config, &mut rng));
            let counter = lfu_counter(access, NOW_MS, config) as i32;
            assert!((counter - expected).abs() <= 3 + expected / 6, "{log_factor} {hits}: {counter}");
        }
        assert_eq!(lfu_touch(lfu_with(255, NOW_MS), NOW_MS, LfuConfig::default(), &mut rng) as u8, 255);
    }
}
