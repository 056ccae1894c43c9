//! Redis' additions to Lua, other than the `redis` table: the bit, cjson, cmsgpack and struct libraries, and
//! replacements for `pcall` and `math.random`. Results and errors match the C implementations.
//!
//! The four libraries never call Lua code, so the garbage collector cannot run inside them, and their values need no
//! rooting.

mod bit;
mod cjson;
mod cmsgpack;
mod random;
mod structs;
#[cfg(test)]
mod tests;

pub use cjson::CjsonSettings;
pub use random::share_random_seed;

use crate::{Lua, Result, Table, Value};
use std::rc::Rc;

/// The maximum nesting depth of encoded or decoded tables. The C libraries are limited by the size of Lua's stack
/// instead.
const DEPTH_MAX: usize = 1000;

/// Adds the extensions to the globals. Returns the settings of the table `cjson`.
pub fn open(lua: &mut Lua) -> Result<Rc<CjsonSettings>> {
    let globals = lua.globals();
    let settings = Rc::default();
    for (name, library) in [
        ("bit", bit::library(lua)?),
        ("cjson", cjson::library(lua, &settings)?),
        ("cmsgpack", cmsgpack::library(lua)?),
        ("struct", structs::library(lua)?),
    ] {
        lua.set_field(globals, name, library)?;
    }
    lua.register(globals, "pcall", pcall)?;
    if let Some(math) = lua.field(globals, "math").as_table() {
        lua.register(math, "random", random::random)?;
        lua.register(math, "randomseed", random::randomseed)?;
    }
    Ok(settings)
}

/// Like Lua's `pcall`, but if the error is a table with an `err` field, returns that field in place of the table.
/// Failed Redis commands raise such tables.
fn pcall(lua: &mut Lua) -> Result<usize> {
    let count = crate::library::base::pcall(lua)?;
    let status = lua.at(lua.top() - count);
    let last = lua.at(lua.top() - 1);
    if !status.is_truthy() && last.as_table().is_some() {
        let name = lua.string(b"err")?;
        let text = lua.index(last, name)?;
        if text.as_str().is_some() || text.as_number().is_some() {
            lua.pop();
            lua.push(text)?;
        }
    }
    Ok(count)
}

/// Creates a table for `len` list items, with the capacity that it would have after appending them one by one, as the C
/// libraries do. Capacity is observable: it affects the result of `#` once a script sets items to nil.
pub fn list_for(lua: &mut Lua, len: usize) -> Result<Table> {
    lua.table(if len == 0 { 0 } else { len.next_power_of_two() }, 0)
}

/// Sets `table[name]` to the string `text`.
pub fn set_text(lua: &mut Lua, table: Table, name: &str, text: impl AsRef<[u8]>) -> Result<()> {
    let text = lua.string(text.as_ref())?;
    lua.set_field(table, name, text)
}

/// A summary of a table whose keys, if any, are all positive integers.
struct IntegerKeySummary {
    max: f64,
    count: usize,
}

impl IntegerKeySummary {
    /// Summarizes the keys of `table`. Returns `None` if any key is not a positive integer.
    fn of(lua: &Lua, table: Table) -> Result<Option<IntegerKeySummary>> {
        let mut indices = IntegerKeySummary { max: 0.0, count: 0 };
        let mut cursor = 0;
        while let Some((key, _)) = lua.next_entry(table, &mut cursor)? {
            let Some(index) = index_of(key) else { return Ok(None) };
            indices.max = indices.max.max(index);
            indices.count += 1;
        }
        Ok(Some(indices))
    }
}

#[inline]
fn index_of(key: Value) -> Option<f64> {
    key.as_number().filter(|&n| n >= 1.0 && n < i64::MAX as f64 && n as i64 as f64 == n)
}
