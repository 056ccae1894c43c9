//! Fast paths for commonly called functions. Each must return the same result as the full function.

use crate::Lua;
use crate::code::floor;
use crate::heap::PermanentObjects;
use crate::heap::objects::{FastPathFn, FunctionData};
use crate::heap::strings::StringInterner;
use crate::number;
use crate::value::{Table, Value};
use std::cell::Cell;

/// The library name, function name and fast path.
const SHORTCUTS: [(&str, &str, FastPathFn); 8] = [
    ("_G", "type", |args, _, fixed| Some(fixed.type_names[args.first()?.get().type_index()])),
    ("_G", "tonumber", tonumber),
    ("math", "abs", |args, _, _| Some(only_number(args)?.abs().into())),
    ("math", "ceil", |args, _, _| Some(only_number(args)?.ceil().into())),
    ("math", "floor", |args, _, _| Some(floor(only_number(args)?).into())),
    ("math", "max", |args, _, _| two_numbers(args).map(|(a, b)| if b > a { b } else { a }.into())),
    ("math", "min", |args, _, _| two_numbers(args).map(|(a, b)| if b < a { b } else { a }.into())),
    ("string", "byte", byte),
];

pub(super) fn install(lua: &mut Lua) {
    for (library, name, faster) in SHORTCUTS {
        if let Some(library) = lua.field(lua.globals(), library).as_table() {
            lua.set_shortcut(library, name, faster);
        }
    }
}

impl Lua {
    pub(crate) fn set_shortcut(&mut self, library: Table, name: &str, faster: FastPathFn) {
        if let Some(function) = self.field(library, name).as_function()
            && let FunctionData::Native { shortcut, .. } = &mut self.heap.functions[function.0]
        {
            *shortcut = Some(faster);
        }
    }
}

fn only_number(args: &[Cell<Value>]) -> Option<f64> {
    if let [only] = args { only.get().as_number() } else { None }
}

fn two_numbers(args: &[Cell<Value>]) -> Option<(f64, f64)> {
    if let [first, second] = args { first.get().as_number().zip(second.get().as_number()) } else { None }
}

fn tonumber(args: &[Cell<Value>], strings: &StringInterner, _: &PermanentObjects) -> Option<Value> {
    /// The maximum string length for this fast path. A fast path does not count its work toward the script's next
    /// interruption check, so longer strings go through the full function.
    const TEXT_MAX_BYTES: usize = 24;
    let [value] = args else { return None };
    let number = match value.get().as_str() {
        Some(string) => {
            number::parse(Some(&**strings.text(string)).filter(|text| text.len() <= TEXT_MAX_BYTES)?)
        }
        None => value.get().as_number(),
    };
    Some(number.map_or(Value::NIL, Value::from))
}

fn byte(args: &[Cell<Value>], strings: &StringInterner, _: &PermanentObjects) -> Option<Value> {
    let [string, position] = args else { return None };
    let position = position.get().as_number().filter(|&position| position >= 1.0)?;
    Some(usize::from(*strings.text(string.get().as_str()?).get(position as usize - 1)?).into())
}
