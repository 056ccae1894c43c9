//! The `coroutine` library.

use super::FunctionList;
use super::base::catch;
use crate::Lua;
use crate::value::{Error, Result, Thread, Value};

pub(super) const FUNCTIONS: FunctionList = &[
    ("create", |lua| new_thread(lua).and_then(|thread| lua.return_value(thread))),
    ("resume", resume),
    ("running", |lua| lua.return_value(lua.stack.resumer.map_or(Value::NIL, |_| lua.stack.thread.into()))),
    ("status", |lua| {
        check_thread(lua).and_then(|thread| lua.return_bytes(lua.status_name(thread).as_bytes()))
    }),
    ("wrap", wrap),
    ("yield", |lua| Err(lua.yield_error())),
];

fn check_thread(lua: &mut Lua) -> Result<Thread> {
    lua.arg(1).as_thread().ok_or_else(|| lua.arg_error(1, "coroutine expected"))
}

fn new_thread(lua: &mut Lua) -> Result<Thread> {
    let function = lua.arg(1).as_function().filter(|&function| lua.environment(function).is_some());
    let function = function.ok_or_else(|| lua.arg_error(1, "Lua function expected"))?;
    lua.heap.new_thread(function, lua.globals())
}

fn resume(lua: &mut Lua) -> Result<usize> {
    let thread = check_thread(lua)?;
    let first = lua.stack.frame().base as usize + 1;
    let mark = lua.mark();
    match lua.resume(thread, first) {
        Ok(count) => {
            // Store the status in the slot before the results, which holds an argument that is no longer needed.
            lua.stack.values[mark.top - 1] = Value::TRUE;
            Ok(count + 1)
        }
        Err(error) => {
            let value = catch(lua, mark, error)?;
            lua.return_values(&[Value::FALSE, value])
        }
    }
}

fn wrap(lua: &mut Lua) -> Result<usize> {
    let thread = new_thread(lua)?;
    let function = lua.function_with_state(resume_wrapped, &[thread.into()])?;
    lua.return_value(function)
}

fn resume_wrapped(lua: &mut Lua) -> Result<usize> {
    let thread = lua.state()[0].as_thread().expect("`wrap` has stored a coroutine");
    let first = lua.stack.frame().base as usize;
    match lua.resume(thread, first) {
        Err(Error::Raised(value)) => Err(match lua.to_str(value)? {
            Some(message) => lua.error(&*lua.text(message)),
            None => Error::Raised(value),
        }),
        outcome => outcome,
    }
}
