//! `redis.register_function`, which a library calls while it is being loaded.

use super::errors::raise;
use super::state::{NativeFunctionContext, check_size};
use crate::KeyAccessScope;
use crate::flags::{ScriptFlags, check_name};
use crate::libraries::FunctionSpec;
use foldhash::HashSet;
use lua::{Function, Lua, Result, Root, Table, Value};
use os::clock;
use std::time::Instant;

/// A library that is being loaded.
pub(super) struct PendingLibrary {
    pub functions: Vec<(FunctionSpec, Root)>,
    names: HashSet<Vec<u8>>,
    /// The size of `functions` and `names`, which the Lua state does not account for.
    bytes: usize,
    deadline: Option<Instant>,
}

impl PendingLibrary {
    pub(super) fn new(deadline: Option<Instant>) -> PendingLibrary {
        PendingLibrary { functions: Vec::new(), names: HashSet::default(), bytes: 0, deadline }
    }

    pub(super) fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| clock::monotonic() > deadline)
    }
}

pub(crate) fn register_function(lua: &mut Lua, shared: &NativeFunctionContext) -> Result<usize> {
    const NOT_LOADING: &str = "redis.register_function can only be called on FUNCTION LOAD command";
    if shared.loading.borrow().is_none() {
        return Err(raise(lua, NOT_LOADING));
    }
    let (spec, callback) = match lua.arg_count() {
        1 => named_arguments(lua)?,
        2 => positional_arguments(lua)?,
        _ => return Err(raise(lua, "wrong number of arguments to redis.register_function")),
    };
    check_name(&spec.name).map_err(|text| raise(lua, text))?;
    if shared.loading.borrow().as_ref().is_some_and(|loading| loading.names.contains(&spec.name)) {
        return Err(raise(lua, "Function already exists in the library"));
    }
    // The code below must not trigger the interpreter's poll callback, which also borrows `loading`.
    let mut loading = shared.loading.borrow_mut();
    let Some(loading) = loading.as_mut() else { return Ok(0) };
    loading.bytes +=
        size_of::<FunctionSpec>() + 2 * spec.name.len() + spec.description.as_ref().map_or(0, Vec::len);
    check_size(loading.bytes)?;
    loading.names.insert(spec.name.clone());
    loading.functions.push((spec, lua.root(callback)));
    Ok(0)
}

/// Returns a string or number as text. Fails with `refusal` for other values.
fn text_of(lua: &mut Lua, value: Value, refusal: &str) -> Result<Vec<u8>> {
    let text = lua.to_str(value)?.ok_or_else(|| raise(lua, refusal))?;
    lua.charge(lua.bytes(text).len())?;
    Ok(lua.bytes(text).to_vec())
}

fn function_of(lua: &mut Lua, value: Value, refusal: &str) -> Result<Function> {
    value.as_function().ok_or_else(|| raise(lua, refusal))
}

fn positional_arguments(lua: &mut Lua) -> Result<(FunctionSpec, Function)> {
    let name = text_of(lua, lua.arg(1), "first argument to redis.register_function must be a string")?;
    let callback =
        function_of(lua, lua.arg(2), "second argument to redis.register_function must be a function")?;
    Ok((
        FunctionSpec {
            name,
            description: None,
            flags: ScriptFlags::empty(),
            reach: KeyAccessScope::Everything,
        },
        callback,
    ))
}

fn named_arguments(lua: &mut Lua) -> Result<(FunctionSpec, Function)> {
    let Some(table) = lua.arg(1).as_table() else {
        return Err(raise(
            lua,
            "calling redis.register_function with a single argument is only applicable to Lua table (representing \
             named arguments).",
        ));
    };
    let must_be =
        |name: &str, what: &str| format!("{name} argument given to redis.register_function must be a {what}");
    let mut name = None;
    let mut description = None;
    let mut callback = None;
    let mut flags = ScriptFlags::empty();
    let mut cursor = 0;
    while let Some((key, value)) = lua.next_entry(table, &mut cursor)? {
        let key = text_of(lua, key, "named argument key given to redis.register_function is not a string")?;
        match &*key.to_ascii_lowercase() {
            b"function_name" => name = Some(text_of(lua, value, &must_be("function_name", "string"))?),
            b"description" => description = Some(text_of(lua, value, &must_be("description", "string"))?),
            b"callback" => callback = Some(function_of(lua, value, &must_be("callback", "function"))?),
            b"flags" => {
                const NO_TABLE: &str =
                    "flags argument to redis.register_function must be a table representing function flags";
                let list = value.as_table().ok_or_else(|| raise(lua, NO_TABLE))?;
                flags = function_flags(lua, list)?;
            }
            _ => return Err(raise(lua, "unknown argument given to redis.register_function")),
        }
    }
    let name = name.ok_or_else(|| raise(lua, "redis.register_function must get a function name argument"))?;
    let callback =
        callback.ok_or_else(|| raise(lua, "redis.register_function must get a callback argument"))?;
    Ok((FunctionSpec { name, description, flags, reach: KeyAccessScope::Everything }, callback))
}

fn function_flags(lua: &mut Lua, list: Table) -> Result<ScriptFlags> {
    const UNKNOWN: &str = "unknown flag given";
    let mut flags = ScriptFlags::empty();
    for index in 1.. {
        let name = lua.raw_get_index(list, index);
        if name.is_nil() {
            break;
        }
        let name = text_of(lua, name, UNKNOWN)?.to_ascii_lowercase();
        flags |= ScriptFlags::named(&name).ok_or_else(|| raise(lua, UNKNOWN))?;
    }
    Ok(flags)
}
