//! Switches between coroutines.
//!
//! `resume` swaps in the coroutine's stack, and runs the interpreter on it. `yield` returns [`Error::Yield`], which
//! exits that interpreter loop and leaves the frames intact. As in Lua 5.1, a coroutine therefore cannot yield across a
//! native call.

use super::calls::{CallStartOutcome, NATIVE_DEPTH_MAX};
use crate::Lua;
use crate::heap::objects::CoroutineStatus;
use crate::heap::stack::{CallerKind, Stack};
use crate::value::{Error, Result, Thread};

impl Lua {
    /// Returns the status name that `coroutine.status` reports.
    pub(crate) fn status_name(&self, thread: Thread) -> &'static str {
        match self.heap.threads[thread.0].status {
            CoroutineStatus::Suspended => "suspended",
            CoroutineStatus::Active if thread == self.stack.thread => "running",
            CoroutineStatus::Active => "normal",
            CoroutineStatus::Dead => "dead",
        }
    }

    /// Returns [`Error::Yield`], which suspends the coroutine and yields the running native function's arguments.
    /// Returns a runtime error instead if yielding is not allowed here.
    pub(crate) fn yield_error(&mut self) -> Error {
        if self.stack.resumer.is_some_and(|(_, depth)| depth == self.native_depth) {
            return Error::Yield;
        }
        self.runtime_error("attempt to yield across metamethod/C-call boundary")
    }

    /// Resumes a coroutine, passing it the values from position `first` to the top of the stack. Pushes the values that
    /// the coroutine yields or returns, and returns their count.
    pub(crate) fn resume(&mut self, thread: Thread, first: usize) -> Result<usize> {
        if self.heap.threads[thread.0].status != CoroutineStatus::Suspended {
            return Err(self.runtime_error(&format!("cannot resume {} coroutine", self.status_name(thread))));
        } else if self.native_depth >= NATIVE_DEPTH_MAX {
            return Err(self.runtime_error("C stack overflow"));
        }
        let args = &self.stack.values[first..self.stack.top];
        let stack = self.heap.threads[thread.0].stack.as_mut().expect("a suspended coroutine has a stack");
        let first = stack.top;
        stack.ensure(first + args.len())?;
        stack.values[first..first + args.len()].copy_from_slice(args);
        stack.top += args.len();

        let resumer = self.stack.thread;
        self.native_depth += 1;
        self.switch_to(thread);
        self.heap.threads[thread.0].status = CoroutineStatus::Active;
        self.stack.resumer = Some((resumer, self.native_depth));
        let outcome = self.run_coroutine(first);
        self.stack.resumer = None;
        self.switch_to(resumer);
        self.native_depth -= 1;
        self.take_results(thread, outcome)
    }

    /// Swaps in `thread`'s stack, and saves the current stack in the coroutine that owns it.
    fn switch_to(&mut self, thread: Thread) {
        let mut stack = self.heap.threads[thread.0].stack.take().expect("a waiting coroutine has a stack");
        std::mem::swap(&mut *stack, &mut self.stack);
        let previous = stack.thread;
        self.heap.threads[previous.0].stack = Some(stack);
    }

    /// Runs the coroutine whose stack was just swapped in. The values at and above position `first` become its
    /// arguments on the first resume, and the results of `yield` on later resumes.
    fn run_coroutine(&mut self, first: usize) -> Result<()> {
        let is_running = if self.stack.frames.is_empty() {
            self.begin_call(0, None, CallerKind::Native)? == CallStartOutcome::Entered
        } else {
            self.finish_call(first)?;
            !self.stack.frames.is_empty()
        };
        if is_running { self.execute() } else { Ok(()) }
    }

    /// Moves the values that a coroutine has yielded or returned to the running stack.
    fn take_results(&mut self, thread: Thread, outcome: Result<()>) -> Result<usize> {
        let coroutine = &mut self.heap.threads[thread.0];
        let mut stack = coroutine.stack.take().expect("a coroutine that has run has a stack");
        let first = if outcome == Err(Error::Yield) { stack.frame().base as usize } else { 0 };
        let end = stack.top;
        let moved = match outcome {
            Ok(()) | Err(Error::Yield) => {
                stack.values[first..end].iter().try_for_each(|&value| self.stack.push(value))
            }
            error => error,
        };
        if outcome == Err(Error::Yield) {
            stack.top = first;
            coroutine.stack = Some(stack);
            coroutine.status = CoroutineStatus::Suspended;
        } else {
            stack.close_upvalues(0, &mut self.heap.upvalues);
            coroutine.status = CoroutineStatus::Dead;
            self.meter.release(size_of::<Stack>());
        }
        moved.map(|()| end - first)
    }
}
