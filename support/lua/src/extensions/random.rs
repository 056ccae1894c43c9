//! `math.random` and `math.randomseed`. They use the same 48-bit linear congruential generator as `drand48`, so a given
//! seed produces the same numbers on every platform.
//!
//! All Lua states and threads share one sequence. A script that sets a seed switches to a private sequence, so that
//! other threads cannot consume its numbers. When the script ends, that sequence becomes the shared one.

use crate::{Lua, Result};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The exclusive upper bound of the random integer that `math.random` scales to its result.
const RANDOM_END: i64 = i32::MAX as i64;

/// The state of the shared sequence. It starts with the same value as an unseeded `drand48`.
static COMMON: AtomicU64 = AtomicU64::new(0x1234_abcd_330e);

thread_local! {
    /// The state of the running script's sequence, if it has set a seed.
    static SEEDED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// If the last script on this thread set a seed, replaces the shared sequence with that script's private sequence.
#[inline]
pub fn share_random_seed() {
    if let Some(state) = SEEDED.take() {
        COMMON.store(state, Relaxed);
    }
}

fn seed(seed: i32) {
    SEEDED.set(Some(u64::from(seed as u32) << 16 | 0x330e));
}

/// Returns 31 random bits.
fn next() -> i64 {
    let step = |state: u64| state.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & 0xffff_ffff_ffff;
    let before = match SEEDED.get() {
        Some(state) => {
            SEEDED.set(Some(step(state)));
            state
        }
        None => COMMON.try_update(Relaxed, Relaxed, |state| Some(step(state))).unwrap_or_else(|state| state),
    };
    (step(before) >> 17) as i64
}

/// `math.random([m [, n]])`
pub(super) fn random(lua: &mut Lua) -> Result<usize> {
    let fraction = (next() % RANDOM_END) as f64 / RANDOM_END as f64;
    let (lower, upper) = match lua.arg_count() {
        0 => return lua.return_value(fraction),
        1 => (1, lua.check_int(1)?),
        2 => (lua.check_int(1)?, lua.check_int(2)?),
        _ => return Err(lua.error("wrong number of arguments")),
    };
    if lower > upper {
        return Err(lua.arg_error(lua.arg_count(), "interval is empty"));
    }
    let span = upper.wrapping_sub(lower).wrapping_add(1);
    lua.return_value((fraction * f64::from(span)).floor() + f64::from(lower))
}

/// `math.randomseed(seed)`
pub(super) fn randomseed(lua: &mut Lua) -> Result<usize> {
    seed(lua.check_int(1)?);
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After `math.randomseed(0)`, Redis gives these numbers, scaled by `math.random(0, 2^30)`.
    #[test]
    fn a_seed_gives_the_draws_of_lrand48() {
        seed(0);
        let draws: Vec<i64> = (0..3).map(|_| next()).collect();
        assert_eq!(draws, [366850414, 1610402240, 206956554]);
    }
}
