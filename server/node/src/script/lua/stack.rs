//! Reads values from Lua's stack and writes them there. A leaf module of unsafe code.
//!
//! mlua creates a handle for each string: a counted reference that is kept in a Lua table. Three of them cost
//! more than a SET. So these types copy strings directly from and to the stack, and leave all other values to
//! mlua. [`build`] and [`visit`] do the same for whole tables.
//!
//! **Invariant:** only strings are read as strings, and only numbers as numbers. Neither can fail or move
//! anything. Other functions can raise a Lua error, which is a jump. They run in protected mode, and the frames
//! that the jump passes own nothing.
#![allow(unsafe_code)]

use super::bridge::Unlimited;
use super::convert::{exact_integer, number_text, to_int};
use mlua::state::RawLua;
use mlua::{Either, FromLua, FromLuaMulti, IntoLua, Lua, MultiValue, Result, Value, ffi};
use protocol::ArgVec;
use std::cell::Cell;
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;

/// A longer string that a script returns is not copied, but written directly from Lua's memory.
const SHORT_BYTES: usize = 1024;

/// The buffer for arguments is used again, unless it is larger than this.
const SPARE_BYTES: usize = 64 << 10;

thread_local! {
    static SPARE: Cell<ArgVec> = Cell::default();
}

/// The arguments of a command that a script calls. Numbers become text without losing digits.
pub struct Words {
    pub argv: ArgVec,
    /// An argument was neither a string nor a number.
    pub is_malformed: bool,
}

impl Words {
    fn none() -> Words {
        let mut argv = SPARE.take();
        argv.clear();
        Words { argv, is_malformed: false }
    }

    fn push_number(&mut self, n: f64) {
        match exact_integer(n) {
            Some(n) => self.argv.push(itoa::Buffer::new().format(n).as_bytes()),
            None => self.argv.push(&number_text(n)),
        }
    }
}

impl From<ArgVec> for Words {
    fn from(argv: ArgVec) -> Words {
        Words { argv, is_malformed: false }
    }
}

impl Drop for Words {
    fn drop(&mut self) {
        if self.argv.memory_bytes() <= SPARE_BYTES {
            SPARE.set(std::mem::take(&mut self.argv));
        }
    }
}

impl FromLuaMulti for Words {
    fn from_lua_multi(values: MultiValue, _: &Lua) -> Result<Words> {
        let mut words = Words::none();
        for value in &values {
            match value {
                Value::String(text) => words.argv.push(&text.as_bytes()),
                Value::Integer(n) => words.push_number(*n as f64),
                Value::Number(n) => words.push_number(*n),
                _ => words.is_malformed = true,
            }
        }
        Ok(words)
    }

    unsafe fn from_stack_multi(count: c_int, lua: &RawLua) -> Result<Words> {
        let mut words = Words::none();
        for at in -count..0 {
            // SAFETY: the caller guarantees that this many values are on top of the stack.
            match unsafe { Plain::at(at, lua.state()) } {
                Plain::Text(text) => words.argv.push(text),
                Plain::Number(n) => words.push_number(n),
                Plain::Other => words.is_malformed = true,
            }
        }
        Ok(words)
    }
}

/// The value that a script returns.
pub enum Returned {
    /// A short string.
    Text(Vec<u8>),
    Value(Value),
}

impl FromLua for Returned {
    fn from_lua(value: Value, _: &Lua) -> Result<Returned> {
        Ok(Returned::Value(value))
    }

    unsafe fn from_stack(at: c_int, lua: &RawLua) -> Result<Returned> {
        // SAFETY: the caller guarantees that there is a value, and that the stack has room.
        unsafe {
            match Plain::at(at, lua.state()) {
                Plain::Text(text) if text.len() <= SHORT_BYTES => Ok(Returned::Text(text.to_vec())),
                _ => Value::from_stack(at, lua).map(Returned::Value),
            }
        }
    }
}

/// The reply of a command on its way to the script. Memory is not limited until it has been passed.
pub struct Answer {
    pub value: Either<String, Value>,
    pub unlimited: Unlimited,
}

impl IntoLua for Answer {
    fn into_lua(self, lua: &Lua) -> Result<Value> {
        self.value.into_lua(lua)
    }

    unsafe fn push_into_stack(self, lua: &RawLua) -> Result<()> {
        let Answer { value, unlimited } = self;
        // SAFETY: the caller guarantees what this call requires of the stack.
        let pushed = unsafe { value.push_into_stack(lua) };
        drop(unlimited);
        pushed
    }
}

/// A value that is read without a handle.
pub enum Plain<'a> {
    Text(&'a [u8]),
    Number(f64),
    Other,
}

impl Plain<'_> {
    /// Reads a value from the stack.
    ///
    /// # Safety
    /// There must be a value at this position, and it must stay there unchanged as long as the result is
    /// used.
    pub unsafe fn at<'a>(at: c_int, state: State) -> Plain<'a> {
        // SAFETY: by the contract, there is a value at this position. For a string, `lua_tolstring` returns
        // the address of its bytes, which Lua neither moves nor frees while it is on the stack. It converts
        // and allocates only for a number. `lua_tonumber` of a number copies it.
        unsafe {
            match ffi::lua_type(state, at) {
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let bytes = ffi::lua_tolstring(state, at, &mut len);
                    Plain::Text(std::slice::from_raw_parts(bytes.cast(), len))
                }
                ffi::LUA_TNUMBER => Plain::Number(ffi::lua_tonumber(state, at)),
                _ => Plain::Other,
            }
        }
    }
}

pub type State = *mut ffi::lua_State;

/// Returns `None` if there is a panic, which must not reach Lua.
pub fn catch_panic<R>(f: impl FnOnce() -> R) -> Option<R> {
    catch_unwind(AssertUnwindSafe(f)).ok()
}

/// A part of a value that [`build`] creates.
pub enum Part<'a> {
    Nil,
    /// `cjson.null`: a light userdata without an address.
    Null,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    /// The values up to the matching `End` are the elements of a table, from index 1 on.
    Array,
    /// The values up to the matching `End` are keys and values of a table, in turn.
    Object,
    End,
    /// There is no value, because of an error.
    Failed,
}

/// The parts of a value, in order.
pub trait Parts {
    fn next(&mut self) -> Part<'_>;
}

/// Creates a Lua value from its parts. Returns `None` if one of them is `Failed`.
pub fn build(lua: &Lua, parts: &mut dyn Parts) -> Result<Option<Value>> {
    let mut is_built = false;
    // SAFETY: `exec_raw` runs the function in protected mode. It owns nothing.
    let value = unsafe {
        lua.exec_raw::<Value>((), |state| {
            is_built = matches!(push_next(state, parts), Pushed::Value);
            if !is_built {
                ffi::lua_settop(state, 0);
                ffi::lua_pushnil(state);
            }
        })
    }?;
    Ok(is_built.then_some(value))
}

enum Pushed {
    Value,
    End,
    Failed,
}

/// Pushes the next value.
///
/// # Safety
/// Lua runs in protected mode, and the frames since then own nothing. The stack has room for a value.
unsafe fn push_next(state: State, parts: &mut dyn Parts) -> Pushed {
    let next = catch_panic(|| parts.next()).unwrap_or(Part::Failed);
    // SAFETY: by the contract. Lua copies the bytes of a string.
    unsafe {
        let is_array = match next {
            Part::End => return Pushed::End,
            Part::Failed => return Pushed::Failed,
            Part::Array => true,
            Part::Object => false,
            Part::Nil => {
                ffi::lua_pushnil(state);
                return Pushed::Value;
            }
            Part::Null => {
                ffi::lua_pushlightuserdata(state, ptr::null_mut());
                return Pushed::Value;
            }
            Part::Boolean(value) => {
                ffi::lua_pushboolean(state, value.into());
                return Pushed::Value;
            }
            Part::Number(n) => {
                ffi::lua_pushnumber(state, n);
                return Pushed::Value;
            }
            Part::Text(text) => {
                ffi::lua_pushlstring_(state, text.as_ptr().cast(), text.len());
                return Pushed::Value;
            }
        };
        ffi::luaL_checkstack(state, 3, ptr::null());
        // Without a capacity, as in the C library, because it decides the order of the keys.
        ffi::lua_createtable(state, 0, 0);
        let mut len = 0;
        loop {
            match push_next(state, parts) {
                Pushed::End => return Pushed::Value,
                Pushed::Failed => return Pushed::Failed,
                Pushed::Value if is_array => {
                    len += 1;
                    ffi::lua_rawseti(state, -2, len);
                }
                Pushed::Value => match push_next(state, parts) {
                    Pushed::Value => ffi::lua_rawset(state, -3),
                    _ => return Pushed::Failed,
                },
            }
        }
    }
}

/// A value whose contents are not visited.
pub enum Scalar<'a> {
    Nil,
    /// A light userdata without an address.
    Null,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    /// Any other value, with the name of its type.
    Other(&'static str),
}

/// Where a value is. `is_first` is true for the first element or pair of a table.
#[derive(Clone, Copy)]
pub enum Place {
    Whole,
    Element {
        is_first: bool,
    },
    Key {
        is_first: bool,
    },
    /// After its key.
    Field,
}

/// The keys of a table that has only positive integers as keys, or none.
pub struct Indices {
    /// The highest key, converted like an `int` in C.
    pub max: i64,
    pub count: i64,
    /// All keys fit into an `int`.
    pub are_ints: bool,
}

/// How to visit a table.
pub enum Order {
    /// The elements from 1 to this index. Missing ones are nil.
    Elements(i64),
    Pairs,
}

/// Sees a value with everything in it. The functions return false or `None` to stop.
pub trait Visitor {
    fn scalar(&mut self, place: Place, value: Scalar<'_>) -> bool;
    /// Begins a table. `indices` is `None` if there are other keys.
    fn begin(&mut self, place: Place, indices: Option<Indices>) -> Option<Order>;
    fn end(&mut self);
    /// Whether a table at the next place is visited. Otherwise, it is a [`Scalar::Other`].
    fn enters_table(&self) -> bool {
        true
    }
}

/// Shows a Lua value to a visitor. Returns false if the visitor has stopped.
pub fn visit(lua: &Lua, value: &Value, visitor: &mut dyn Visitor) -> Result<bool> {
    let mut is_done = false;
    // SAFETY: `exec_raw` runs the function in protected mode, with the value on the stack. It owns nothing.
    unsafe {
        lua.exec_raw::<()>(value, |state| {
            is_done = visit_top(state, Place::Whole, visitor);
            ffi::lua_settop(state, 0);
        })?;
    }
    Ok(is_done)
}

/// Visits the value on top of the stack.
///
/// # Safety
/// As for [`push_next`].
unsafe fn visit_top(state: State, place: Place, visitor: &mut dyn Visitor) -> bool {
    // SAFETY: by the contract. `lua_next` gets keys that it has returned, and nobody changes the table.
    unsafe {
        if ffi::lua_type(state, -1) != ffi::LUA_TTABLE
            || catch_panic(|| visitor.enters_table()) == Some(false)
        {
            return show(state, -1, place, visitor);
        }
        ffi::luaL_checkstack(state, 3, ptr::null());
        let indices = indices_of(state);
        match catch_panic(|| visitor.begin(place, indices)).flatten() {
            None => return false,
            Some(Order::Elements(len)) => {
                for i in 1..=len {
                    ffi::lua_rawgeti(state, -1, i);
                    if !visit_top(state, Place::Element { is_first: i == 1 }, visitor) {
                        return false;
                    }
                    ffi::lua_pop(state, 1);
                }
            }
            Some(Order::Pairs) => {
                let mut is_first = true;
                ffi::lua_pushnil(state);
                while ffi::lua_next(state, -2) != 0 {
                    if !visit_key(state, Place::Key { is_first }, visitor)
                        || !visit_top(state, Place::Field, visitor)
                    {
                        return false;
                    }
                    ffi::lua_pop(state, 1);
                    is_first = false;
                }
            }
        }
        catch_panic(|| visitor.end()).is_some()
    }
}

/// Visits the key that is below the top of the stack.
///
/// # Safety
/// As for [`push_next`]; there are two values on the stack.
unsafe fn visit_key(state: State, place: Place, visitor: &mut dyn Visitor) -> bool {
    // SAFETY: by the contract.
    unsafe {
        if ffi::lua_type(state, -2) != ffi::LUA_TTABLE {
            return show(state, -2, place, visitor);
        }
        ffi::lua_pushvalue(state, -2);
        let is_done = visit_top(state, place, visitor);
        ffi::lua_pop(state, 1);
        is_done
    }
}

/// Returns what keys the table on top of the stack has.
///
/// # Safety
/// As for [`push_next`], but the stack has room for two values.
unsafe fn indices_of(state: State) -> Option<Indices> {
    let mut indices = Indices { max: 0, count: 0, are_ints: true };
    // SAFETY: as in `visit_top`.
    unsafe {
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_pop(state, 1);
            let is_number = ffi::lua_type(state, -1) == ffi::LUA_TNUMBER;
            let n = if is_number { ffi::lua_tonumber(state, -1) } else { 0.0 };
            if n < 1.0 || n.fract() != 0.0 || n >= i64::MAX as f64 {
                ffi::lua_pop(state, 1);
                return None;
            }
            if n > indices.max as f64 {
                indices.max = to_int(n).into();
            }
            indices.are_ints &= n <= f64::from(i32::MAX);
            indices.count += 1;
        }
    }
    Some(indices)
}

/// Shows a value as a [`Scalar`].
///
/// # Safety
/// As for [`push_next`]; there is a value at this position.
unsafe fn show(state: State, at: c_int, place: Place, visitor: &mut dyn Visitor) -> bool {
    // SAFETY: by the contract. A string is read as in `Plain::at`, and stays on the stack meanwhile.
    let value = unsafe {
        match ffi::lua_type(state, at) {
            ffi::LUA_TSTRING => {
                let mut len = 0;
                let bytes = ffi::lua_tolstring(state, at, &mut len);
                Scalar::Text(std::slice::from_raw_parts(bytes.cast(), len))
            }
            ffi::LUA_TNUMBER => Scalar::Number(ffi::lua_tonumber(state, at)),
            ffi::LUA_TBOOLEAN => Scalar::Boolean(ffi::lua_toboolean(state, at) != 0),
            ffi::LUA_TNIL => Scalar::Nil,
            ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, at).is_null() => Scalar::Null,
            ffi::LUA_TTABLE => Scalar::Other("table"),
            ffi::LUA_TFUNCTION => Scalar::Other("function"),
            ffi::LUA_TTHREAD => Scalar::Other("thread"),
            _ => Scalar::Other("userdata"),
        }
    };
    catch_panic(|| visitor.scalar(place, value)).unwrap_or(false)
}
