//! The `math` library.

use super::{FunctionList, integer, open_library};
use crate::Lua;
use crate::code::floor;
use crate::number::scale;
use crate::value::Result;
use std::f64::consts::PI;

const RADIANS_PER_DEGREE: f64 = PI / 180.0;

const FUNCTIONS: FunctionList = &[
    ("abs", |lua| unary(lua, f64::abs)),
    ("acos", |lua| unary(lua, f64::acos)),
    ("asin", |lua| unary(lua, f64::asin)),
    ("atan2", |lua| binary(lua, f64::atan2)),
    ("atan", |lua| unary(lua, f64::atan)),
    ("ceil", |lua| unary(lua, f64::ceil)),
    ("cosh", |lua| unary(lua, f64::cosh)),
    ("cos", |lua| unary(lua, f64::cos)),
    ("deg", |lua| unary(lua, |radians| radians / RADIANS_PER_DEGREE)),
    ("exp", |lua| unary(lua, f64::exp)),
    ("floor", |lua| unary(lua, floor)),
    ("fmod", |lua| binary(lua, |left, right| left % right)),
    ("frexp", frexp),
    ("ldexp", ldexp),
    ("log10", |lua| unary(lua, f64::log10)),
    ("log", |lua| unary(lua, f64::ln)),
    ("max", |lua| extreme(lua, |candidate, best| candidate > best)),
    ("min", |lua| extreme(lua, |candidate, best| candidate < best)),
    ("modf", modf),
    ("pow", |lua| binary(lua, f64::powf)),
    ("rad", |lua| unary(lua, |degrees| degrees * RADIANS_PER_DEGREE)),
    ("random", random),
    ("randomseed", randomseed),
    ("sinh", |lua| unary(lua, f64::sinh)),
    ("sin", |lua| unary(lua, f64::sin)),
    ("sqrt", |lua| unary(lua, f64::sqrt)),
    ("tanh", |lua| unary(lua, f64::tanh)),
    ("tan", |lua| unary(lua, f64::tan)),
];

pub(super) fn open(lua: &mut Lua) -> Result<()> {
    let library = open_library(lua, "math", FUNCTIONS)?;
    lua.set_field(library, "pi", PI)?;
    lua.set_field(library, "huge", f64::INFINITY)?;
    lua.set_field(library, "mod", lua.field(library, "fmod"))
}

#[inline]
fn unary(lua: &mut Lua, function: impl Fn(f64) -> f64) -> Result<usize> {
    let number = lua.check_number(1)?;
    lua.return_value(function(number))
}

fn binary(lua: &mut Lua, function: impl Fn(f64, f64) -> f64) -> Result<usize> {
    // Check the second argument first, so that the error matches Redis' when both are invalid. Lua's C code leaves the
    // order to the C compiler, and Redis builds evaluate right to left.
    let (right, left) = (lua.check_number(2)?, lua.check_number(1)?);
    lua.return_value(function(left, right))
}

fn extreme(lua: &mut Lua, is_better: impl Fn(f64, f64) -> bool) -> Result<usize> {
    let mut best = lua.check_number(1)?;
    for number in 2..=lua.arg_count() {
        lua.charge(1)?;
        let candidate = lua.check_number(number)?;
        if is_better(candidate, best) {
            best = candidate;
        }
    }
    lua.return_value(best)
}

fn modf(lua: &mut Lua) -> Result<usize> {
    let number = lua.check_number(1)?;
    let fraction = if number.is_infinite() { 0.0 } else { number.fract() };
    lua.return_values(&[number.trunc().into(), fraction.copysign(number).into()])
}

fn frexp(lua: &mut Lua) -> Result<usize> {
    let number = lua.check_number(1)?;
    let mut exponent = 0;
    if number != 0.0 && number.is_finite() {
        let shift = if number.is_normal() { 0 } else { 64 };
        exponent = (scale(number, shift).abs().to_bits() >> 52) as i64 - 1022 - shift;
    }
    lua.return_values(&[scale(number, -exponent).into(), integer(exponent)])
}

fn ldexp(lua: &mut Lua) -> Result<usize> {
    let exponent = lua.check_int(2)?;
    let number = lua.check_number(1)?;
    lua.return_value(scale(number, exponent.into()))
}

fn random(lua: &mut Lua) -> Result<usize> {
    let fraction = lua.random.f64();
    let count = lua.arg_count();
    let (low, high) = match count {
        0 => return lua.return_value(fraction),
        1 => (1, lua.check_int(1)?),
        2 => (lua.check_int(1)?, lua.check_int(2)?),
        _ => return Err(lua.error("wrong number of arguments")),
    };
    if low > high {
        return Err(lua.arg_error(count, "interval is empty"));
    }
    lua.return_value(floor(fraction * (f64::from(high) - f64::from(low) + 1.0)) + f64::from(low))
}

fn randomseed(lua: &mut Lua) -> Result<usize> {
    let seed = lua.check_int(1)?;
    lua.random.seed(seed as u64);
    Ok(0)
}
