//! The global functions.

use super::{FunctionList, integer};
use crate::Lua;
use crate::compiler::until_nul;
use crate::heap::MetaField;
use crate::number::{skip_spaces, split_sign};
use crate::value::{Error, Function, Result, Value, ValueView};
use crate::vm::calls::{FRAMES_MAX, NATIVE_DEPTH_MAX, StackMark};
use crate::vm::inspect::StackLevel;

const FUNCTIONS: FunctionList = &[
    ("assert", assert),
    ("collectgarbage", collectgarbage),
    ("error", error),
    ("gcinfo", |lua| lua.return_value(lua.heap.occupied_bytes() >> 10)),
    ("getfenv", getfenv),
    ("getmetatable", getmetatable),
    ("load", load),
    ("loadstring", loadstring),
    ("pcall", pcall),
    ("rawequal", rawequal),
    ("rawget", rawget),
    ("rawset", rawset),
    ("select", select),
    ("setfenv", setfenv),
    ("setmetatable", setmetatable),
    ("tonumber", tonumber),
    ("tostring", tostring),
    ("unpack", unpack),
    ("xpcall", xpcall),
    ("ipairs", |lua| begin_traversal(lua, lua.heap.fixed.next_item, 0.0.into())),
    ("pairs", |lua| begin_traversal(lua, lua.heap.fixed.next_entry, Value::NIL)),
    ("type", type_of),
];

pub(crate) fn open(lua: &mut Lua) -> Result<()> {
    let globals = lua.globals();
    lua.set_field(globals, "_G", globals)?;
    FUNCTIONS.iter().try_for_each(|&(name, body)| lua.register(globals, name, body))?;
    lua.heap.fixed.next_item = lua.function(next_item)?.into();
    lua.heap.fixed.next_entry = lua.function(next)?.into();
    lua.set_field(globals, "next", lua.heap.fixed.next_entry)?;
    let version = lua.string(b"Lua 5.1")?;
    lua.set_field(globals, "_VERSION", version)
}

fn assert(lua: &mut Lua) -> Result<usize> {
    if lua.check_any(1)?.is_truthy() {
        return Ok(lua.arg_count());
    }
    let message = lua.opt_str(2)?.map(|message| lua.text(message));
    Err(lua.error(message.as_deref().map_or(&b"assertion failed!"[..], until_nul)))
}

fn error(lua: &mut Lua) -> Result<usize> {
    let value = lua.arg(1);
    let level = lua.opt_int(2, 1)?;
    let message = if level > 0 { lua.to_str(value)? } else { None };
    Err(match message {
        Some(message) => lua.error_at(level as usize, &[&lua.text(message)]),
        None => Error::Raised(value),
    })
}

/// `pcall(f, ...)`: calls `f` in protected mode. If the call fails, the error value is the last result on the stack.
pub(crate) fn pcall(lua: &mut Lua) -> Result<usize> {
    lua.check_any(1)?;
    let mark = StackMark { top: lua.stack.frame().base as usize, ..lua.mark() };
    let outcome = lua.call_at(mark.top, None);
    return_outcome(lua, mark, outcome)
}

fn xpcall(lua: &mut Lua) -> Result<usize> {
    let function = lua.arg(1);
    let handler = lua.check_any(2)?;
    // Reserve a slot for the success flag, which `return_outcome` fills in.
    lua.push(Value::NIL)?;
    let mark = lua.mark();
    lua.push(function)?;
    let outcome = lua.call_at(mark.top, None).map_err(|error| handle(lua, handler, error));
    return_outcome(lua, mark, outcome)
}

/// Calls an `xpcall` handler before the failed call is unwound. If the handler fails, it is called again with its own
/// error.
fn handle(lua: &mut Lua, handler: Value, mut error: Error) -> Error {
    /// The extra frames allowed beyond the normal limit, so that a handler can run after a stack overflow.
    const SPARE_FRAMES: usize = 1000;
    for _ in 0..NATIVE_DEPTH_MAX {
        let Error::Raised(value) = error else { return error };
        let Some(handler) = handler.as_function() else { break };
        let frames_max = std::mem::replace(&mut lua.frames_max, FRAMES_MAX + SPARE_FRAMES);
        let handled = lua.call(handler, &[value]);
        lua.frames_max = frames_max;
        match handled {
            Ok(value) => return Error::Raised(value),
            Err(next) => error = next,
        }
    }
    lua.string(b"error in error handling").map_or_else(|error| error, |text| Error::Raised(text.into()))
}

/// Produces `pcall`'s results: `true` and the values starting at `mark`, or `false` and the error.
fn return_outcome(lua: &mut Lua, mark: StackMark, outcome: Result<()>) -> Result<usize> {
    if let Err(error) = outcome {
        let value = catch(lua, mark, error)?;
        lua.push(value)?;
    }
    lua.stack.values[mark.top - 1] = outcome.is_ok().into();
    Ok(lua.top() - mark.top + 1)
}

/// Unwinds a failed call, and returns its error value. An interruption by the host cannot be caught, and is propagated
/// instead.
pub(crate) fn catch(lua: &mut Lua, mark: StackMark, error: Error) -> Result<Value> {
    if error == Error::Interrupted {
        return Err(error);
    }
    lua.charge(1)?;
    lua.unwind(mark);
    Ok(lua.error_value(error))
}

fn collectgarbage(lua: &mut Lua) -> Result<usize> {
    /// Each unit of `collectgarbage("step")` counts as allocating this many bytes.
    const STEP_BYTES: usize = 16 << 10;
    let option = lua.opt_str(1)?.map(|option| lua.text(option));
    let option = option.as_deref().map_or(&b"collect"[..], until_nul);
    let known: [&[u8]; 7] = [b"collect", b"count", b"step", b"stop", b"restart", b"setpause", b"setstepmul"];
    if !known.contains(&option) {
        return Err(lua.arg_error_with(1, &[b"invalid option '", option, b"'"]));
    }
    let size = lua.opt_int(2, 0)?;
    match option {
        b"collect" => lua.collect().and_then(|()| lua.return_value(0.0)),
        b"count" => lua.return_value(lua.heap.occupied_bytes() as f64 / 1024.0),
        b"step" => {
            lua.meter.restart_collector();
            lua.meter.hasten_collection((size.max(0) as usize + 1) * STEP_BYTES);
            let is_due = lua.meter.is_collection_due();
            lua.collect_if_due()?;
            lua.return_value(is_due)
        }
        b"stop" => {
            lua.meter.stop_collector();
            lua.return_value(0.0)
        }
        b"restart" => {
            lua.meter.restart_collector();
            lua.return_value(0.0)
        }
        // `setpause` and `setstepmul` have no effect on this collector. Return Lua's default as the previous value.
        _ => lua.return_value(200.0),
    }
}

/// Resolves the first argument of `getfenv` or `setfenv`, which is a function or a stack level.
fn function_or_level(lua: &mut Lua, default_level: Option<i32>) -> Result<Function> {
    if let Some(function) = lua.arg(1).as_function() {
        return Ok(function);
    }
    let level = match default_level {
        Some(default) => lua.opt_int(1, default)?,
        None => lua.check_int(1)?,
    };
    let level = usize::try_from(level).map_err(|_| lua.arg_error(1, "level must be non-negative"))?;
    match lua.level(level) {
        Some(StackLevel::Frame(index)) => Ok(lua.stack.frames[index].function),
        Some(StackLevel::Tail) => {
            Err(lua.error(format!("no function environment for tail call at level {level}")))
        }
        None => Err(lua.arg_error(1, "invalid level")),
    }
}

fn getfenv(lua: &mut Lua) -> Result<usize> {
    let function = function_or_level(lua, Some(1))?;
    lua.return_value(lua.environment(function).unwrap_or(lua.globals()))
}

fn setfenv(lua: &mut Lua) -> Result<usize> {
    let environment = lua.check_table(2)?;
    let function = function_or_level(lua, None)?;
    if lua.to_number(lua.arg(1)) == Some(0.0) {
        lua.set_globals(environment);
        return Ok(0);
    } else if lua.environment(function).is_none() {
        return Err(lua.error("'setfenv' cannot change environment of given object"));
    }
    lua.set_environment(function, environment);
    lua.return_value(function)
}

fn getmetatable(lua: &mut Lua) -> Result<usize> {
    let value = lua.check_any(1)?;
    let substitute = lua.heap.metamethod(value, MetaField::Metatable);
    lua.return_value(if substitute.is_nil() {
        lua.metatable(value).map_or(Value::NIL, Value::from)
    } else {
        substitute
    })
}

fn setmetatable(lua: &mut Lua) -> Result<usize> {
    let table = lua.check_table(1)?;
    let metatable = lua.arg(2);
    if lua.arg_count() < 2 || (!metatable.is_nil() && metatable.as_table().is_none()) {
        return Err(lua.arg_error(2, "nil or table expected"));
    } else if !lua.heap.metamethod(table.into(), MetaField::Metatable).is_nil() {
        return Err(lua.error("cannot change a protected metatable"));
    }
    lua.set_metatable(table, metatable.as_table())?;
    lua.return_value(table)
}

fn loadstring(lua: &mut Lua) -> Result<usize> {
    let source = lua.check_text(1)?;
    let name = lua.opt_str(2)?.map(|name| lua.text(name));
    let mark = lua.mark();
    let loaded = lua.load(&source, name.as_deref().unwrap_or(&source));
    return_loaded(lua, mark, loaded)
}

fn load(lua: &mut Lua) -> Result<usize> {
    let name = lua.opt_str(2)?.map(|name| lua.text(name));
    let reader = lua.check_function(1)?;
    let mark = lua.mark();
    let loaded = read_and_load(lua, reader, name.as_deref().unwrap_or(b"=(load)"));
    return_loaded(lua, mark, loaded)
}

fn read_and_load(lua: &mut Lua, reader: Function, name: &[u8]) -> Result<Function> {
    let mut source = lua.buffer();
    loop {
        let piece = lua.call(reader, &[])?;
        let len = source.len();
        if !lua.append(&mut source, piece)? && !piece.is_nil() {
            return Err(lua.error("reader function must return a string"));
        } else if source.len() == len {
            return lua.load(&source, name);
        }
    }
}

fn return_loaded(lua: &mut Lua, mark: StackMark, loaded: Result<Function>) -> Result<usize> {
    match loaded {
        Ok(function) => lua.return_value(function),
        Err(error) => {
            let message = catch(lua, mark, error)?;
            lua.return_values(&[Value::NIL, message])
        }
    }
}

fn rawequal(lua: &mut Lua) -> Result<usize> {
    let is_equal = lua.check_any(1)? == lua.check_any(2)?;
    lua.return_value(is_equal)
}

fn rawget(lua: &mut Lua) -> Result<usize> {
    let table = lua.check_table(1)?;
    let key = lua.check_any(2)?;
    lua.return_value(lua.raw_get(table, key))
}

fn rawset(lua: &mut Lua) -> Result<usize> {
    let table = lua.check_table(1)?;
    let key = lua.check_any(2)?;
    let value = lua.check_any(3)?;
    lua.raw_set(table, key, value)?;
    lua.return_value(table)
}

fn select(lua: &mut Lua) -> Result<usize> {
    let count = lua.arg_count() as i64;
    if lua.arg(1).as_str().is_some_and(|text| lua.bytes(text).starts_with(b"#")) {
        return lua.return_value(integer(count - 1));
    }
    let index = i64::from(lua.check_int(1)?);
    let index = if index < 0 { count + index } else { index.min(count) };
    if index < 1 { Err(lua.arg_error(1, "index out of range")) } else { Ok((count - index) as usize) }
}

fn tonumber(lua: &mut Lua) -> Result<usize> {
    let base = lua.opt_int(2, 10)?;
    let number = if base == 10 {
        let value = lua.check_any(1)?;
        lua.to_number(value)
    } else {
        let text = lua.check_text(1)?;
        if !(2..=36).contains(&base) {
            return Err(lua.arg_error(2, "base out of range"));
        }
        let text = until_nul(&text);
        lua.charge(text.len())?;
        parse_unsigned(text, base as u32).map(|number| number as f64)
    };
    lua.return_value(number.map_or(Value::NIL, Value::from))
}

/// Parses an unsigned integer like `strtoul`. Returns `None` if there are no digits, or if anything but whitespace
/// follows them.
fn parse_unsigned(text: &[u8], base: u32) -> Option<u64> {
    let (is_negative, text) = split_sign(skip_spaces(text));
    let text = match text {
        [b'0', b'x' | b'X', rest @ ..] if base == 16 => rest,
        _ => text,
    };
    let mut digits = text.iter().map_while(|&byte| char::from(byte).to_digit(base));
    let len = digits.clone().count();
    let value = digits.try_fold(0u64, |sum, digit| sum.checked_mul(base.into())?.checked_add(digit.into()));
    let value = value.map_or(u64::MAX, |value| if is_negative { value.wrapping_neg() } else { value });
    (len > 0 && skip_spaces(&text[len..]).is_empty()).then_some(value)
}

fn tostring(lua: &mut Lua) -> Result<usize> {
    let value = lua.check_any(1)?;
    let handler = lua.heap.metamethod(value, MetaField::ToString);
    if !handler.is_nil() {
        let text = lua.call(handler, &[value])?;
        return lua.return_value(text);
    } else if let Some(text) = lua.to_str(value)? {
        return lua.return_value(text);
    }
    match value.view() {
        ValueView::Nil => lua.return_bytes(b"nil"),
        ValueView::Bool(is_true) => lua.return_bytes(if is_true { b"true" } else { b"false" }),
        ValueView::Null => lua.return_bytes(b"userdata: (nil)"),
        _ => lua.return_bytes(format!("{}: {:#x}", value.type_name(), value.address()).as_bytes()),
    }
}

fn type_of(lua: &mut Lua) -> Result<usize> {
    let value = lua.check_any(1)?;
    lua.return_value(lua.heap.fixed.type_names[value.type_index()])
}

fn unpack(lua: &mut Lua) -> Result<usize> {
    let table = lua.check_table(1)?;
    let first = lua.opt_int(2, 1)?;
    let last = lua.opt_int(3, lua.raw_len(table) as i32)?;
    let count = (i64::from(last) - i64::from(first) + 1).max(0) as usize;
    if count > 0 && !lua.check_stack(count) {
        return Err(lua.error("too many results to unpack"));
    }
    (first..=last).try_for_each(|index| lua.push(super::table::item(lua, table, index.into())))?;
    Ok(count)
}

fn begin_traversal(lua: &mut Lua, iterator: Value, start: Value) -> Result<usize> {
    let table = lua.check_table(1)?;
    lua.return_values(&[iterator, table.into(), start])
}

fn next(lua: &mut Lua) -> Result<usize> {
    let table = lua.check_table(1)?;
    match super::table::entry_after(lua, table, lua.arg(2))? {
        Some((key, value)) => lua.return_values(&[key, value]),
        None => lua.return_value(Value::NIL),
    }
}

/// The iterator of `ipairs`.
fn next_item(lua: &mut Lua) -> Result<usize> {
    let index = i64::from(lua.check_int(2)?.wrapping_add(1));
    let table = lua.check_table(1)?;
    let value = super::table::item(lua, table, index);
    if value.is_nil() { Ok(0) } else { lua.return_values(&[integer(index), value]) }
}
