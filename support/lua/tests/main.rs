//! Tests of the interpreter through its public API.

mod analysis;
mod host;
mod language;
mod limits;
mod programs;

use balas_lua::{Lua, Result, Value};

/// Returns a state whose hashes have a fixed seed.
fn new_lua() -> Lua {
    Lua::new(37).expect("a new state")
}

/// Runs a chunk with the name `test`, and removes its frames if it fails.
fn run(lua: &mut Lua, source: &str) -> Result<Value> {
    let mark = lua.mark();
    let result = lua.load(source.as_bytes(), b"=test").and_then(|function| lua.call(function, &[]));
    lua.unwind(mark);
    result
}

/// Returns the first result of a chunk as text, or its error after `error: `.
fn outcome(lua: &mut Lua, source: &str) -> String {
    let (prefix, value) = match run(lua, source) {
        Ok(value) => ("", value),
        Err(error) => ("error: ", lua.error_value(error)),
    };
    match lua.to_str(value).expect("memory for a number") {
        Some(text) => format!("{prefix}{}", String::from_utf8_lossy(lua.bytes(text))),
        None => format!("{prefix}{value:?}"),
    }
}
