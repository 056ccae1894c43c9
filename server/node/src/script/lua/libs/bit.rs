//! `bit`: operations on 32-bit integers, with the semantics of LuaBitOp 1.0.2.

use super::CheckedArgs;
use crate::script::lua::numbers::{self, BadCall, Calculation, Numbers};
use mlua::{Lua, MultiValue, Table};

const FUNCTIONS: &[(&str, Calculation)] = &[
    ("tobit", |args| unary(args, |bits| bits)),
    ("bnot", |args| unary(args, |bits| !bits)),
    ("bswap", |args| unary(args, u32::swap_bytes)),
    ("band", |args| fold(args, |a, b| a & b)),
    ("bor", |args| fold(args, |a, b| a | b)),
    ("bxor", |args| fold(args, |a, b| a ^ b)),
    ("lshift", |args| shift(args, |bits, n| bits << n)),
    ("rshift", |args| shift(args, |bits, n| bits >> n)),
    ("arshift", |args| shift(args, |bits, n| (bits as i32 >> n) as u32)),
    ("rol", |args| shift(args, u32::rotate_left)),
    ("ror", |args| shift(args, u32::rotate_right)),
];

pub fn library(lua: &Lua) -> mlua::Result<Table> {
    let bit = lua.create_table()?;
    for &(name, calculation) in FUNCTIONS {
        bit.set(name, numbers::function(lua, calculation)?)?;
    }
    bit.set("tohex", lua.create_function(tohex)?)?;
    Ok(bit)
}

fn unary(args: &Numbers, f: impl Fn(u32) -> u32) -> Result<f64, BadCall> {
    Ok(signed(f(low_bits(args.get(1)?))))
}

fn fold(args: &Numbers, f: impl Fn(u32, u32) -> u32) -> Result<f64, BadCall> {
    let mut bits = low_bits(args.get(1)?);
    // In the order of LuaBitOp, so that an error is about the same argument.
    for n in (2..=args.count()).rev() {
        bits = f(bits, low_bits(args.get(n)?));
    }
    Ok(signed(bits))
}

fn shift(args: &Numbers, f: impl Fn(u32, u32) -> u32) -> Result<f64, BadCall> {
    Ok(signed(f(low_bits(args.get(1)?), low_bits(args.get(2)?) & 31)))
}

/// Returns the low 32 bits of a number. Adding 2^52 + 2^51 moves them to the low bits of the double.
fn low_bits(number: f64) -> u32 {
    (number + 6_755_399_441_055_744.0).to_bits() as u32
}

fn signed(bits: u32) -> f64 {
    f64::from(bits as i32)
}

/// Returns up to eight digits, the lowest ones. A negative number of digits means upper case.
fn tohex(lua: &Lua, args: MultiValue) -> mlua::Result<String> {
    let checked = CheckedArgs { lua, args: &args, function: "tohex" };
    let bits = low_bits(checked.number(1)?);
    let digits = if args.len() < 2 { 8 } else { low_bits(checked.number(2)?) as i32 };
    let all = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    let shown = digits.unsigned_abs().min(8) as usize;
    Ok(all[8 - shown..].to_owned())
}
