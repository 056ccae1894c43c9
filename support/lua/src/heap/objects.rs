//! Functions, upvalues and coroutines.

use super::PermanentObjects;
use super::stack::Stack;
use super::strings::StringInterner;
use crate::Lua;
use crate::code::Prototype;
use crate::value::{Result, Table, Thread, Value};
use std::cell::Cell;
use std::rc::Rc;

/// A function implemented in Rust. It pushes its results and returns how many it pushed.
pub(crate) type NativeFn = Rc<dyn Fn(&mut Lua) -> Result<usize>>;

/// A fast path that computes a native function's single result for common arguments. It needs no call frame, so the
/// interpreter's inner loop can run it. Returns `None` to fall back to a regular call.
pub(crate) type FastPathFn = fn(&[Cell<Value>], &StringInterner, &PermanentObjects) -> Option<Value>;

pub(crate) struct Closure {
    pub prototype: Rc<Prototype>,
    pub environment: Table,
    pub upvalues: Box<[u32]>,
}

#[derive(Default)]
pub(crate) enum FunctionData {
    #[default]
    Free,
    Lua(Closure),
    /// A function implemented in Rust. `state` holds values that persist between calls.
    Native {
        body: NativeFn,
        state: Box<[Value]>,
        shortcut: Option<FastPathFn>,
    },
}

impl FunctionData {
    #[inline]
    pub(crate) fn closure(&self) -> Option<&Closure> {
        if let FunctionData::Lua(closure) = self { Some(closure) } else { None }
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            FunctionData::Free => 0,
            FunctionData::Lua(closure) => size_of_val(&*closure.upvalues),
            FunctionData::Native { body, state, .. } => {
                // The two extra words are the `Rc`'s reference counts.
                size_of_val(&**body) + 2 * size_of::<usize>() + size_of_val(&**state)
            }
        }
    }
}

/// A local variable captured by a closure. It is open while the variable is still on a stack, and closed afterward.
#[derive(Clone, Copy)]
pub(crate) enum Upvalue {
    Open { thread: Thread, position: u32 },
    Closed(Value),
}

impl Default for Upvalue {
    fn default() -> Upvalue {
        Upvalue::Closed(Value::NIL)
    }
}

/// The lifecycle state of a coroutine.
///
/// ```text
/// Suspended ◀── yield, resume ──▶ Active ── return, error ──▶ Dead
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum CoroutineStatus {
    Suspended,
    /// Running, or waiting for a coroutine that it resumed.
    Active,
    #[default]
    Dead,
}

#[derive(Default)]
pub(crate) struct Coroutine {
    /// The saved stack, or `None` if the coroutine is running or dead.
    pub stack: Option<Box<Stack>>,
    pub status: CoroutineStatus,
}

impl Coroutine {
    /// Returns the stack slot of an open upvalue. Requires: the coroutine is neither running nor dead.
    #[cold]
    pub(crate) fn variable(&mut self, position: u32) -> &mut Value {
        &mut self.stack.as_mut().expect("a waiting coroutine has a stack").values[position as usize]
    }
}
