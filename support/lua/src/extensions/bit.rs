//! `bit`: operations on 32-bit integers, with the semantics of LuaBitOp 1.0.2.

use crate::value::Value;
use crate::{Lua, Result, Table};
use std::cell::Cell;

pub(super) fn library(lua: &mut Lua) -> Result<Table> {
    let bit = lua.table(0, 0)?;
    // Each operation has a fast path for numeric arguments.
    macro_rules! register {
        ($name:literal, $kind:ident, $operation:expr) => {
            lua.register(bit, $name, |lua| $kind(lua, $operation))?;
            lua.set_shortcut(bit, $name, |args, _, _| shortcuts::$kind(args, $operation).map(signed));
        };
    }
    register!("tobit", unary, |bits| bits);
    register!("bnot", unary, |bits| !bits);
    register!("band", fold, |a, b| a & b);
    register!("bor", fold, |a, b| a | b);
    register!("bxor", fold, |a, b| a ^ b);
    register!("lshift", shift, |bits, n| bits << n);
    register!("rshift", shift, |bits, n| bits >> n);
    register!("arshift", shift, |bits, n| (bits as i32 >> n) as u32);
    register!("rol", shift, u32::rotate_left);
    register!("ror", shift, u32::rotate_right);
    register!("bswap", unary, u32::swap_bytes);
    lua.register(bit, "tohex", tohex)?;
    Ok(bit)
}

mod shortcuts {
    use super::{Cell, Value, bits_of};

    fn bits(arg: &Cell<Value>) -> Option<u32> {
        arg.get().as_number().map(bits_of)
    }

    pub(super) fn unary(args: &[Cell<Value>], f: impl Fn(u32) -> u32) -> Option<u32> {
        bits(args.first()?).map(f)
    }

    pub(super) fn fold(args: &[Cell<Value>], f: impl Fn(u32, u32) -> u32) -> Option<u32> {
        // This fast path does not count its work toward the script's next interruption check, so it must stay short.
        // Calls with more arguments take the regular path.
        const ARGS_MAX: usize = 8;
        let (first, others) = args.split_first().filter(|_| args.len() <= ARGS_MAX)?;
        others.iter().try_fold(bits(first)?, |result, arg| Some(f(result, bits(arg)?)))
    }

    pub(super) fn shift(args: &[Cell<Value>], f: impl Fn(u32, u32) -> u32) -> Option<u32> {
        let [value, count] = args else { return None };
        Some(f(bits(value)?, bits(count)? & 31))
    }
}

fn unary(lua: &mut Lua, f: impl Fn(u32) -> u32) -> Result<usize> {
    let bits = f(low_bits(lua, 1)?);
    lua.return_value(signed(bits))
}

fn fold(lua: &mut Lua, f: impl Fn(u32, u32) -> u32) -> Result<usize> {
    let mut bits = low_bits(lua, 1)?;
    // Check arguments in the same order as LuaBitOp, so that an error names the same argument.
    for n in (2..lua.arg_count() + 1).rev() {
        bits = f(bits, low_bits(lua, n)?);
    }
    lua.return_value(signed(bits))
}

fn shift(lua: &mut Lua, f: impl Fn(u32, u32) -> u32) -> Result<usize> {
    let bits = f(low_bits(lua, 1)?, low_bits(lua, 2)? & 31);
    lua.return_value(signed(bits))
}

/// Returns the low 32 bits of an argument.
#[inline]
fn low_bits(lua: &mut Lua, n: usize) -> Result<u32> {
    lua.check_number(n).map(bits_of)
}

/// Rounds a number to an integer, and returns its low 32 bits. Adding 2^52 + 2^51 places that integer in the low bits
/// of the double's mantissa.
#[inline]
fn bits_of(number: f64) -> u32 {
    (number + 6_755_399_441_055_744.0).to_bits() as u32
}

#[inline]
fn signed(bits: u32) -> Value {
    f64::from(bits as i32).into()
}

/// `bit.tohex`: formats the low-order hex digits of a number, at most eight. A negative digit count selects uppercase.
fn tohex(lua: &mut Lua) -> Result<usize> {
    let bits = low_bits(lua, 1)?;
    let digits = if lua.arg_count() < 2 { 8 } else { low_bits(lua, 2)? as i32 };
    let all = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    let shown = digits.unsigned_abs().min(8) as usize;
    lua.return_bytes(&all.as_bytes()[8 - shown..])
}
