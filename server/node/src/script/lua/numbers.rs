//! Functions from numbers to a number, such as `bit.band`, which Lua calls directly. A call through mlua would take
//! longer than the calculation. A leaf module of unsafe code.
//!
//! **Invariant:** Lua raises an error by a jump, so this happens only after the calculation has returned.
#![allow(unsafe_code)]

use super::stack::{State, catch_panic};
use mlua::{Function, Lua, ffi};
use std::ffi::{CStr, c_int, c_void};

pub type Calculation = fn(&Numbers) -> Result<f64, BadCall>;

/// The arguments of a call, numbered from 1.
pub struct Numbers {
    state: State,
    count: c_int,
}

pub enum BadCall {
    /// This argument is missing, or not a number.
    NotNumber(c_int),
    /// This argument is wrong for this reason.
    Argument(c_int, &'static CStr),
    Other(&'static CStr),
}

impl Numbers {
    pub fn count(&self) -> c_int {
        self.count
    }

    /// Returns an argument, which can also be the text of a number.
    #[inline]
    pub fn get(&self, n: c_int) -> Result<f64, BadCall> {
        if !(1..=self.count).contains(&n) {
            return Err(BadCall::NotNumber(n));
        }
        // SAFETY: `self` exists only during a call with this argument. These functions neither allocate nor raise an error.
        unsafe {
            let number = ffi::lua_tonumber(self.state, n);
            if number != 0.0 || ffi::lua_isnumber(self.state, n) != 0 {
                Ok(number)
            } else {
                Err(BadCall::NotNumber(n))
            }
        }
    }
}

/// Creates the Lua function for a calculation.
pub fn function(lua: &Lua, calculation: Calculation) -> mlua::Result<Function> {
    // SAFETY: this runs in protected mode, and owns nothing. `call` gets the upvalue that it expects.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_pushlightuserdata(state, calculation as *mut c_void);
            ffi::lua_pushcclosure(state, call, 1);
        })
    }
}

unsafe extern "C-unwind" fn call(state: State) -> c_int {
    // SAFETY: Lua calls this with the upvalue from `function`, which scripts cannot change, and with room on the stack.
    // No variable needs a drop.
    unsafe {
        let upvalue = ffi::lua_touserdata(state, ffi::lua_upvalueindex(1));
        let calculation = std::mem::transmute::<*mut c_void, Calculation>(upvalue);
        let numbers = Numbers { state, count: ffi::lua_gettop(state) };
        match catch_panic(|| calculation(&numbers)).unwrap_or(Err(BadCall::Other(c"internal error"))) {
            Ok(result) => {
                ffi::lua_pushnumber(state, result);
                1
            }
            Err(BadCall::NotNumber(n)) => {
                let got =
                    if (1..=numbers.count).contains(&n) { ffi::lua_type(state, n) } else { ffi::LUA_TNONE };
                let text = ffi::lua_pushfstring(
                    state,
                    c"number expected, got %s".as_ptr(),
                    ffi::lua_typename(state, got),
                );
                ffi::luaL_argerror(state, n, text)
            }
            Err(BadCall::Argument(n, text)) => ffi::luaL_argerror(state, n, text.as_ptr()),
            Err(BadCall::Other(text)) => ffi::luaL_error(state, c"%s".as_ptr(), text.as_ptr()),
        }
    }
}
