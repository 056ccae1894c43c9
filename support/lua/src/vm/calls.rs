//! Function calls and returns.

use crate::Lua;
use crate::code::VarargMode;
use crate::heap::MetaField;
use crate::heap::objects::{FunctionData, NativeFn};
use crate::heap::stack::{CallerKind, Frame, WINDOW};
use crate::value::{Function, Result, Value};

/// The maximum call depth.
pub(crate) const FRAMES_MAX: usize = 20_000;

/// The maximum stack size in values, which is enough for `FRAMES_MAX` frames of the largest size.
const VALUES_MAX: usize = FRAMES_MAX * WINDOW;

/// The maximum number of calls nested on the Rust stack.
pub(crate) const NATIVE_DEPTH_MAX: usize = 200;

/// The limit that [`Lua::check_stack`] applies to a native function's arguments plus results.
const NATIVE_VALUES_MAX: usize = 8000;

/// The cost of a call, excluding its arguments and results, in the work steps that
/// [`ResourceMeter`](crate::meter::ResourceMeter) counts to decide when to check for an interruption.
const CALL_STEPS: usize = 16;

/// The height of the stack before a call.
#[derive(Clone, Copy)]
pub struct StackMark {
    pub(crate) top: usize,
    pub(crate) frames: usize,
}

/// The result of starting a call.
#[derive(PartialEq, Eq)]
pub(crate) enum CallStartOutcome {
    /// A Lua function's frame has been pushed, and is ready to run.
    Entered,
    /// A native function has returned.
    Finished,
}

impl Lua {
    /// Calls a value, and returns its first result. After an error, the call's frames remain on the stack until
    /// [`Lua::unwind`] removes them.
    pub fn call(&mut self, function: impl Into<Value>, args: &[Value]) -> Result<Value> {
        let start = self.stack.top;
        self.stack.push(function.into())?;
        args.iter().try_for_each(|&arg| self.stack.push(arg))?;
        self.call_at(start, Some(1))?;
        self.stack.top = start;
        Ok(self.stack.values[start])
    }

    /// Calls the value at stack position `start`, passing the values above it. The results replace the function and
    /// arguments.
    pub fn call_at(&mut self, start: usize, wanted: Option<u8>) -> Result<()> {
        if self.native_depth + 1 >= NATIVE_DEPTH_MAX {
            return Err(self.runtime_error("C stack overflow"));
        }
        self.collect_if_due()?;
        self.native_depth += 1;
        let result = match self.begin_call(start, wanted, CallerKind::Native) {
            Ok(CallStartOutcome::Entered) => self.execute(),
            other => other.map(drop),
        };
        self.native_depth -= 1;
        if self.native_depth == 0 {
            // Do not let `collectgarbage("stop")` affect later scripts.
            self.meter.restart_collector();
        }
        result
    }

    pub fn mark(&self) -> StackMark {
        StackMark { top: self.stack.top, frames: self.stack.frames.len() }
    }

    /// Restores the stack to `mark`, removing the frames and values left behind by a failed call.
    pub fn unwind(&mut self, mark: StackMark) {
        self.stack.close_upvalues(mark.top, &mut self.heap.upvalues);
        self.stack.frames.truncate(mark.frames);
        self.stack.top = mark.top;
    }

    /// Whether a native function may push this many values, like `lua_checkstack`.
    pub fn check_stack(&self, count: usize) -> bool {
        let base = self.stack.frames.last().map_or(0, |frame| frame.base as usize);
        self.stack.top.saturating_sub(base).saturating_add(count) <= NATIVE_VALUES_MAX
    }

    /// Runs the garbage collector if a collection is due. Requires: every live value on the stack is below the stack
    /// top.
    #[inline]
    pub(crate) fn collect_if_due(&mut self) -> Result<()> {
        if self.meter.is_collection_due() { self.collect() } else { Ok(()) }
    }

    /// Starts a call to the value at stack position `start`, with the values above it as arguments. A native function
    /// runs to completion. For a Lua function, this only pushes the frame.
    #[inline]
    pub(crate) fn begin_call(
        &mut self,
        start: usize,
        wanted: Option<u8>,
        caller: CallerKind,
    ) -> Result<CallStartOutcome> {
        let function = match self.stack.values[start].as_function() {
            Some(function) => function,
            None => self.insert_call_handler(start, caller)?,
        };
        let end = self.stack.top;
        if self.stack.frames.len() >= self.frames_max || end > VALUES_MAX {
            return Err(self.runtime_error("stack overflow"));
        }
        let base = start as u32 + 1;
        let end = end as u32;
        let frame = Frame { function, start: start as u32, base, end, pc: 0, tail_calls: 0, wanted, caller };
        let FunctionData::Native { body, .. } = &self.heap.functions[function.0] else {
            self.enter(frame)?;
            return Ok(CallStartOutcome::Entered);
        };
        let body = body.clone();
        self.stack.frames.push(frame)?;
        self.run_native(&body)?;
        Ok(CallStartOutcome::Finished)
    }

    /// Runs the native function of the innermost frame, and pops that frame.
    #[inline]
    pub(crate) fn run_native(&mut self, body: &NativeFn) -> Result<()> {
        self.meter.charge(CALL_STEPS + self.arg_count())?;
        self.collect_if_due()?;
        let count = body(self)?;
        self.meter.spend(count);
        self.finish_call(self.stack.top - count)
    }

    /// Prepares to call the non-function value at `start`. Inserts its `__call` metamethod below it on the stack, so
    /// that the value becomes the metamethod's first argument.
    #[cold]
    fn insert_call_handler(&mut self, start: usize, caller: CallerKind) -> Result<Function> {
        let value = self.stack.values[start];
        let Some(handler) = self.heap.metamethod(value, MetaField::Call).as_function() else {
            let frame = self.stack.frames.last().filter(|_| caller == CallerKind::Lua);
            let register = frame.and_then(|frame| u8::try_from(start - frame.base as usize).ok());
            return Err(self.operand_error("call", value, register));
        };
        self.stack.push(handler.into())?;
        let top = self.stack.top;
        self.stack.values[start..top].rotate_right(1);
        Ok(handler)
    }

    /// Pushes the frame of a Lua function. `frame.end` is the end of the arguments.
    fn enter(&mut self, mut frame: Frame) -> Result<()> {
        let prototype = self.prototype_of(&frame).expect("a function is native or has a prototype");
        let parameters = usize::from(prototype.parameters);
        let initialized = usize::from(prototype.initialized);
        let registers = u32::from(prototype.registers);
        let varargs = prototype.varargs;
        let first = frame.base as usize;
        let count = (frame.end - frame.base) as usize;
        self.meter.charge(CALL_STEPS + count)?;

        // In a vararg function, the extra arguments stay where they are, and the registers begin above them.
        let base = if varargs == VarargMode::Dropped { first } else { first + count.max(parameters) };
        self.stack.ensure(base + WINDOW)?;
        let given = count.min(parameters);
        if base != first {
            self.stack.values.copy_within(first..first + given, base);
        }
        self.stack.values[base + given..base + initialized].fill(Value::NIL);
        if varargs == VarargMode::Table {
            self.stack.values[base + parameters] = self.arg_table(first + parameters..base)?;
        }
        frame.base = base as u32;
        frame.end = base as u32 + registers;
        self.stack.frames.push(frame)?;
        self.stack.top = frame.end as usize;
        if varargs == VarargMode::Table { self.collect_if_due() } else { Ok(()) }
    }

    /// Builds the Lua 5.0-style `arg` table from the varargs at the stack positions `extra`.
    fn arg_table(&mut self, extra: std::ops::Range<usize>) -> Result<Value> {
        let table = self.table(extra.len(), 1)?;
        self.heap.tables[table.0].array.copy_from_slice(&self.stack.values[extra.clone()]);
        self.set_field(table, "n", extra.len())?;
        Ok(table.into())
    }

    /// Pops the innermost frame, and passes its results to the caller. The results are the values from position `first`
    /// to the top of the stack.
    #[inline]
    pub(crate) fn finish_call(&mut self, first: usize) -> Result<()> {
        let stack = &mut self.stack;
        let Frame { start, wanted, .. } = *stack.frame();
        let start = start as usize;
        stack.frames.pop();
        let Some(count @ ..=1) = wanted else { return self.move_results(first, start, wanted) };
        stack.values[start] = if first < stack.top { stack.values[first] } else { Value::NIL };
        stack.top = start + usize::from(count);
        Ok(())
    }

    #[inline(never)]
    fn move_results(&mut self, first: usize, start: usize, wanted: Option<u8>) -> Result<()> {
        let stack = &mut self.stack;
        let count = stack.top - first;
        let wanted = wanted.map_or(count, usize::from);
        stack.ensure(start + wanted)?;
        self.meter.spend(wanted);
        for index in 0..wanted {
            stack.values[start + index] =
                if index < count { stack.values[first + index] } else { Value::NIL };
        }
        stack.top = start + wanted;
        Ok(())
    }

    /// Completes a tail call, by moving the innermost frame over its caller's frame.
    pub(crate) fn replace_caller(&mut self) {
        let stack = &mut self.stack;
        let callee = *stack.frame();
        stack.frames.pop();
        let caller = *stack.frame();
        stack.close_upvalues(caller.base as usize, &mut self.heap.upvalues);
        stack.values.copy_within(callee.start as usize..callee.end as usize, caller.start as usize);
        let shift = callee.start - caller.start;
        *stack.frame() = Frame {
            function: callee.function,
            base: callee.base - shift,
            end: callee.end - shift,
            pc: 0,
            tail_calls: caller.tail_calls.saturating_add(1),
            ..caller
        };
        stack.top = (callee.end - shift) as usize;
    }
}
