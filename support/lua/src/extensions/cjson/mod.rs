//! `cjson`: JSON with the behavior, settings and errors of lua-cjson 2.1.

mod decode;
mod encode;

use super::{DEPTH_MAX, set_text};
use crate::{Lua, Result, Table, Value, ValueView};
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;

/// How infinity and NaN are encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NonFinitePolicy {
    Refused,
    Written,
    Null,
}

/// The settings of one `cjson` table.
#[derive(Clone, PartialEq, Eq)]
pub struct CjsonSettings {
    sparse_convert: Cell<bool>,
    sparse_ratio: Cell<i32>,
    sparse_safe: Cell<i32>,
    encode_max_depth: Cell<i32>,
    decode_max_depth: Cell<i32>,
    precision: Cell<i32>,
    keep_buffer: Cell<bool>,
    encode_invalid: Cell<NonFinitePolicy>,
    decode_invalid: Cell<bool>,
}

impl Default for CjsonSettings {
    fn default() -> CjsonSettings {
        CjsonSettings {
            sparse_convert: Cell::new(false),
            sparse_ratio: Cell::new(2),
            sparse_safe: Cell::new(10),
            encode_max_depth: Cell::new(DEPTH_MAX as i32),
            decode_max_depth: Cell::new(DEPTH_MAX as i32),
            precision: Cell::new(14),
            keep_buffer: Cell::new(true),
            encode_invalid: Cell::new(NonFinitePolicy::Refused),
            decode_invalid: Cell::new(true),
        }
    }
}

impl CjsonSettings {
    /// Copies all settings from `other`.
    pub fn assign(&self, other: &CjsonSettings) {
        self.sparse_convert.set(other.sparse_convert.get());
        self.sparse_ratio.set(other.sparse_ratio.get());
        self.sparse_safe.set(other.sparse_safe.get());
        self.encode_max_depth.set(other.encode_max_depth.get());
        self.decode_max_depth.set(other.decode_max_depth.get());
        self.precision.set(other.precision.get());
        self.keep_buffer.set(other.keep_buffer.get());
        self.encode_invalid.set(other.encode_invalid.get());
        self.decode_invalid.set(other.decode_invalid.get());
    }
}

type CjsonFn = fn(&mut Lua, &CjsonSettings) -> Result<usize>;

const METHODS: &[(&str, CjsonFn)] = &[
    ("encode", encode::encode),
    ("decode", decode::decode),
    ("encode_sparse_array", encode_sparse_array),
    ("encode_max_depth", |lua, s| only_integer(lua, &s.encode_max_depth, 1..=i32::MAX)),
    ("decode_max_depth", |lua, s| only_integer(lua, &s.decode_max_depth, 1..=i32::MAX)),
    ("encode_number_precision", |lua, s| only_integer(lua, &s.precision, 1..=14)),
    ("encode_keep_buffer", |lua, s| only_switch(lua, &s.keep_buffer)),
    ("encode_invalid_numbers", encode_invalid_numbers),
    ("decode_invalid_numbers", |lua, s| only_switch(lua, &s.decode_invalid)),
    ("new", |lua, _| library(lua, &Rc::default()).and_then(|library| lua.return_value(library))),
];

pub(super) fn library(lua: &mut Lua, settings: &Rc<CjsonSettings>) -> Result<Table> {
    let library = lua.table(0, 0)?;
    for &(name, method) in METHODS {
        let settings = settings.clone();
        lua.register(library, name, move |lua| method(lua, &settings))?;
    }
    lua.set_field(library, "null", Value::NULL)?;
    set_text(lua, library, "_NAME", "cjson")?;
    set_text(lua, library, "_VERSION", "2.1.0")?;
    Ok(library)
}

fn check_at_most(lua: &mut Lua, count: usize) -> Result<()> {
    if lua.arg_count() > count { Err(lua.arg_error(count + 1, "found too many arguments")) } else { Ok(()) }
}

/// Updates a setting from argument `n`, unless the argument is nil. Returns the setting's resulting value.
fn set_integer(lua: &mut Lua, n: usize, setting: &Cell<i32>, range: RangeInclusive<i32>) -> Result<f64> {
    if !lua.arg(n).is_nil() {
        let value = lua.check_int(n)?;
        if !range.contains(&value) {
            let (min, max) = range.into_inner();
            return Err(lua.arg_error(1, &format!("expected integer between {min} and {max}")));
        }
        setting.set(value);
    }
    Ok(setting.get().into())
}

/// Updates a setting to the choice named by the first argument, unless the argument is nil. `false` selects the first
/// choice and `true` the second. Returns the setting's resulting value.
fn set_choice<T: Copy>(lua: &mut Lua, setting: &Cell<T>, choices: &[(&str, T)]) -> Result<T> {
    match lua.arg(1).view() {
        ValueView::Nil => {}
        ValueView::Bool(is_on) => setting.set(choices[usize::from(is_on)].1),
        _ => {
            const SHOWN_BYTES: usize = 1024;
            let word = lua.check_text(1)?;
            let word = String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES)]);
            let found = choices.iter().find(|(name, _)| *name == word);
            setting.set(found.ok_or_else(|| lua.arg_error(1, &format!("invalid option '{word}'")))?.1);
        }
    }
    Ok(setting.get())
}

const SWITCH: &[(&str, bool)] = &[("off", false), ("on", true)];

fn only_integer(lua: &mut Lua, setting: &Cell<i32>, range: RangeInclusive<i32>) -> Result<usize> {
    check_at_most(lua, 1)?;
    let value = set_integer(lua, 1, setting, range)?;
    lua.return_value(value)
}

fn only_switch(lua: &mut Lua, setting: &Cell<bool>) -> Result<usize> {
    check_at_most(lua, 1)?;
    let is_on = set_choice(lua, setting, SWITCH)?;
    lua.return_value(is_on)
}

fn encode_sparse_array(lua: &mut Lua, settings: &CjsonSettings) -> Result<usize> {
    check_at_most(lua, 3)?;
    let converts = set_choice(lua, &settings.sparse_convert, SWITCH)?;
    let ratio = set_integer(lua, 2, &settings.sparse_ratio, 0..=i32::MAX)?;
    let safe = set_integer(lua, 3, &settings.sparse_safe, 0..=i32::MAX)?;
    lua.push(converts)?;
    lua.push(ratio)?;
    lua.push(safe)?;
    Ok(3)
}

fn encode_invalid_numbers(lua: &mut Lua, settings: &CjsonSettings) -> Result<usize> {
    use NonFinitePolicy::{Null, Refused, Written};
    check_at_most(lua, 1)?;
    match set_choice(lua, &settings.encode_invalid, &[("off", Refused), ("on", Written), ("null", Null)])? {
        Null => lua.return_bytes(b"null"),
        choice => lua.return_value(choice == Written),
    }
}
