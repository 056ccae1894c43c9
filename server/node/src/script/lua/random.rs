//! math.random. It is the 48-bit linear congruential generator of drand48, so a seed gives the same numbers
//! everywhere.

use super::convert::{to_integer, to_number};
use super::errors;
use super::numbers::{BadCall, Numbers};
use mlua::{Lua, MultiValue};
use std::cell::Cell;

/// Random numbers are smaller than this.
const RANDOM_END: i64 = i32::MAX as i64;

thread_local! {
    /// The generator of this thread's Lua state. It begins like a drand48 that was never seeded.
    static STATE: Cell<u64> = const { Cell::new(0x1234_abcd_330e) };
}

fn seed(seed: i32) {
    STATE.set(u64::from(seed as u32) << 16 | 0x330e);
}

/// Returns 31 random bits.
fn next() -> i64 {
    let next = STATE.get().wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & 0xffff_ffff_ffff;
    STATE.set(next);
    (next >> 17) as i64
}

/// math.random
pub fn random(args: &Numbers) -> Result<f64, BadCall> {
    let fraction = (next() % RANDOM_END) as f64 / RANDOM_END as f64;
    let (lower, upper) = match args.count() {
        0 => return Ok(fraction),
        1 => (1, integer(args.get(1)?)),
        2 => (integer(args.get(1)?), integer(args.get(2)?)),
        _ => return Err(BadCall::Other(c"wrong number of arguments")),
    };
    if lower > upper {
        return Err(BadCall::Argument(args.count(), c"interval is empty"));
    }
    let span = upper.wrapping_sub(lower).wrapping_add(1);
    Ok((fraction * f64::from(span)).floor() + f64::from(lower))
}

/// math.randomseed
pub fn randomseed(lua: &Lua, args: MultiValue) -> mlua::Result<()> {
    let number = to_number(lua, args.front())?;
    seed(integer(number.ok_or_else(|| errors::argument_type(lua, 1, "randomseed", "number", args.front()))?));
    Ok(())
}

/// Converts a number like `luaL_checkint`: returns its low 32 bits.
fn integer(number: f64) -> i32 {
    to_integer(number) as i32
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
