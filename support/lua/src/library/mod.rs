//! The standard libraries, without file or process access.

pub(crate) mod base;
mod coroutine;
mod format;
mod math;
mod search;
mod shortcuts;
mod sort;
mod string;
mod table;

use crate::Lua;
use crate::value::{Result, Table, Value};

type FunctionList = &'static [(&'static str, fn(&mut Lua) -> Result<usize>)];

pub(crate) fn open(lua: &mut Lua) -> Result<()> {
    base::open(lua)?;
    open_library(lua, "coroutine", coroutine::FUNCTIONS)?;
    open_library(lua, "table", table::FUNCTIONS)?;
    string::open(lua)?;
    math::open(lua)?;
    shortcuts::install(lua);
    Ok(())
}

/// Creates a global table of functions.
fn open_library(lua: &mut Lua, name: &str, functions: FunctionList) -> Result<Table> {
    let library = lua.table(0, functions.len())?;
    lua.set_field(lua.globals(), name, library)?;
    functions.iter().try_for_each(|&(name, body)| lua.register(library, name, body))?;
    Ok(library)
}

/// Converts an integer to a Lua number, like `lua_pushinteger`.
fn integer(number: i64) -> Value {
    Value::ordinary(number as f64)
}
