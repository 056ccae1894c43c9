//! Sets up the globals for scripts and functions. The globals table and every table reachable from it are read-only.

use super::state::NativeFunctionContext;
use super::{debug, errors, redis, register};
use lua::extensions::CjsonSettings;
use lua::{Lua, Result, Table, extensions};
use std::rc::Rc;

/// Whether a Lua state runs EVAL scripts or library functions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LuaStateKind {
    Scripts,
    Functions,
}

/// Adds the Redis globals to a new state, and makes them read-only. Returns the state's cjson settings.
pub(super) fn open(
    lua: &mut Lua,
    shared: &Rc<NativeFunctionContext>,
    purpose: LuaStateKind,
) -> Result<Rc<CjsonSettings>> {
    let cjson = extensions::open(lua)?;
    let globals = lua.globals();
    let api = redis::library(lua, shared)?;
    let os = lua.table(0, 0)?;
    lua.register(os, "clock", |lua| {
        let cpu = os::limits::cpu_of_process();
        lua.return_value(cpu.user + cpu.system)
    })?;
    lua.set_field(globals, "os", os)?;
    if purpose == LuaStateKind::Scripts {
        lua.register(api, "replicate_commands", |lua| lua.return_value(true))?;
        lua.register(api, "breakpoint", debug::breakpoint)?;
        lua.register(api, "debug", debug::log_values)?;
        lua.register(globals, "__redis__err__handler", errors::handler)?;
    }
    add_api(lua, globals, api)?;
    refuse_missing_fields(lua, globals)?;
    protect(lua, globals)?;
    protect(lua, lua.string_metatable())?;
    Ok(cjson)
}

/// Creates the restricted globals used while loading a library, which provide no way to run commands.
pub(crate) fn for_loading(lua: &mut Lua, shared: &Rc<NativeFunctionContext>) -> Result<Table> {
    let globals = lua.table(0, 0)?;
    let api = redis::log_and_versions(lua)?;
    let shared = shared.clone();
    lua.register(api, "register_function", move |lua| register::register_function(lua, &shared))?;
    refuse_missing_fields(lua, api)?;
    add_api(lua, globals, api)?;
    protect(lua, api)?;
    Ok(globals)
}

/// Returns a shallow copy of the globals table.
pub(crate) fn save_globals(lua: &mut Lua) -> Result<Table> {
    let globals = lua.globals();
    let saved = lua.table(0, 0)?;
    let mut cursor = 0;
    while let Some((name, value)) = lua.next_entry(globals, &mut cursor)? {
        lua.raw_set(saved, name, value)?;
    }
    Ok(saved)
}

/// For each key in `names`, sets that global to its value in `values`. The globals table is modified in place, because
/// a library's functions keep the environment that they were created with.
pub(crate) fn replace_globals(lua: &mut Lua, names: Table, values: Table) -> Result<()> {
    let globals = lua.globals();
    let mut cursor = 0;
    lua.set_readonly(globals, false);
    while let Some((name, _)) = lua.next_entry(names, &mut cursor)? {
        lua.raw_set(globals, name, lua.raw_get(values, name))?;
    }
    lua.set_readonly(globals, true);
    Ok(())
}

fn add_api(lua: &mut Lua, globals: Table, api: Table) -> Result<()> {
    lua.set_field(globals, "redis", api)?;
    lua.set_field(globals, "server", api)
}

/// Makes it an error to read a field that the table does not have.
fn refuse_missing_fields(lua: &mut Lua, table: Table) -> Result<()> {
    let metatable = lua.table(0, 1)?;
    lua.register(metatable, "__index", |lua| {
        if lua.arg_count() != 2 {
            return Err(lua.error("Wrong number of arguments to luaProtectedTableError"));
        }
        let Some(name) = lua.to_str(lua.arg(2))? else {
            return Err(lua.error("Second argument to luaProtectedTableError must be a string or number"));
        };
        let name = errors::shown(lua.bytes(name));
        Err(lua.error([b"Script attempted to access nonexistent global variable '", name, b"'"].concat()))
    })?;
    lua.set_metatable(table, Some(metatable))
}

/// Recursively makes a table, its metatable and all nested tables read-only.
fn protect(lua: &mut Lua, table: Table) -> Result<()> {
    if lua.is_readonly(table) {
        return Ok(());
    }
    lua.set_readonly(table, true);
    let mut cursor = 0;
    while let Some((_, value)) = lua.next_entry(table, &mut cursor)? {
        value.as_table().map_or(Ok(()), |inner| protect(lua, inner))?;
    }
    lua.metatable(table).map_or(Ok(()), |metatable| protect(lua, metatable))
}
