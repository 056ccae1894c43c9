//! A coroutine's value stack and call frames.

use super::arena::Arena;
use super::objects::Upvalue;
use crate::meter::{MeteredVec, ResourceMeter};
use crate::value::{Function, Result, Table, Thread, Value};
use std::rc::Rc;

/// The number of stack slots guaranteed above every Lua frame's base, so that no `u8` register can be out of bounds.
pub(crate) const WINDOW: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerKind {
    /// A Lua function, in the previous frame.
    Lua,
    /// Rust code, which waits for the results.
    Native,
}

/// A call that has not returned.
#[derive(Clone, Copy)]
#[repr(align(16))]
pub(crate) struct Frame {
    pub function: Function,
    /// The stack position of the called function. On return, the results are stored starting here.
    pub start: u32,
    /// The position of the first register or argument.
    pub base: u32,
    /// The position after the last register or argument.
    pub end: u32,
    /// The index of the next instruction to execute.
    pub pc: u32,
    /// The number of frames that this one has replaced through tail calls.
    pub tail_calls: u32,
    /// The number of results that the caller expects, or `None` if it accepts any number.
    pub wanted: Option<u8>,
    pub caller: CallerKind,
}

/// The upvalue of a variable that is still on the stack.
#[derive(Clone, Copy)]
pub(crate) struct OpenUpvalue {
    pub position: u32,
    pub upvalue: u32,
}

pub(crate) struct Stack {
    pub values: MeteredVec<Value>,
    /// The position after the last value. While Lua code runs, it is valid only after an instruction that produces
    /// a variable number of values.
    pub top: usize,
    pub frames: MeteredVec<Frame>,
    /// The open upvalues, sorted by ascending stack position.
    pub open: MeteredVec<OpenUpvalue>,
    pub globals: Table,
    pub thread: Thread,
    /// The coroutine that resumed this one, and the native call depth at that time. This coroutine can yield only at
    /// that depth, because a deeper native call is on the Rust stack and cannot be suspended.
    pub resumer: Option<(Thread, usize)>,
}

impl Stack {
    pub(crate) fn new(thread: Thread, globals: Table, meter: &Rc<ResourceMeter>) -> Stack {
        let values = MeteredVec::new(meter);
        let frames = MeteredVec::new(meter);
        let open = MeteredVec::new(meter);
        Stack { values, top: 0, frames, open, globals, thread, resumer: None }
    }

    /// Grows the stack to at least `end` slots.
    #[inline]
    pub(crate) fn ensure(&mut self, end: usize) -> Result<()> {
        if end > self.values.len() { self.grow(end) } else { Ok(()) }
    }

    #[cold]
    fn grow(&mut self, end: usize) -> Result<()> {
        const SPARE: usize = 32;
        self.values.fill(Value::NIL, end + SPARE - self.values.len())
    }

    #[inline]
    pub(crate) fn push(&mut self, value: Value) -> Result<()> {
        match self.values.get_mut(self.top) {
            Some(slot) => *slot = value,
            None => self.values.push(value)?,
        }
        self.top += 1;
        Ok(())
    }

    /// Returns the innermost frame. Requires: a function is running.
    #[inline]
    pub(crate) fn frame(&mut self) -> &mut Frame {
        self.frames.last_mut().expect("a running function has a frame")
    }

    /// Returns the open upvalue for a stack position, creating it if necessary.
    pub(crate) fn upvalue_at(
        &mut self,
        position: u32,
        upvalues: &mut Arena<Upvalue>,
        meter: &ResourceMeter,
    ) -> Result<u32> {
        let above = self.open.iter().rev().take_while(|open| open.position >= position).count();
        let index = self.open.len() - above;
        if let Some(open) = self.open.get(index).filter(|open| open.position == position) {
            return Ok(open.upvalue);
        }
        let (upvalue, slot) = upvalues.allocate(meter)?;
        *slot = Upvalue::Open { thread: self.thread, position };
        self.open.push(OpenUpvalue { position, upvalue })?;
        if above > 0 {
            self.open[index..].rotate_right(1);
        }
        Ok(upvalue)
    }

    /// Closes the upvalues at or above `from`, copying their values off the stack.
    #[inline]
    pub(crate) fn close_upvalues(&mut self, from: usize, upvalues: &mut Arena<Upvalue>) {
        close_upvalues(&mut self.open, from, upvalues, |position| self.values[position]);
    }

    /// Prepares the stack for a garbage collection. Clears the stale values above the top, which the collector does not
    /// mark and which could therefore become dangling handles. Also releases excess capacity left by deep recursion.
    pub(crate) fn trim(&mut self) {
        let needed = self.top + WINDOW;
        if self.values.len() > needed {
            self.values.truncate(needed);
        }
        self.values[self.top..].fill(Value::NIL);
        if self.values.capacity() > 8 * needed {
            self.values.shrink();
            self.frames.shrink();
        }
    }
}

/// Closes the open upvalues at or above stack position `from`. `value_at` returns the value at a stack position.
#[inline]
pub(crate) fn close_upvalues(
    open: &mut MeteredVec<OpenUpvalue>,
    from: usize,
    upvalues: &mut Arena<Upvalue>,
    value_at: impl Fn(usize) -> Value,
) {
    while let Some(&last) = open.last().filter(|last| last.position as usize >= from) {
        upvalues[last.upvalue] = Upvalue::Closed(value_at(last.position as usize));
        open.pop();
    }
}
