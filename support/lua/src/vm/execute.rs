//! The interpreter's outer loop. It runs the line hook, and the *slow-path* instructions that the inner loop
//! (`Lua::dispatch`) does not handle.

use super::calls::CallStartOutcome;
use super::dispatch::ExitReason;
use crate::Lua;
use crate::code::{Instruction, LIST_BATCH, Op, Operand, Prototype, UpvalueSource, unpack_size};
use crate::heap::objects::{Closure, FunctionData};
use crate::heap::stack::CallerKind;
use crate::value::{Error, Result, Value};

/// The cost of a slow-path instruction, in the work steps that `Meter` counts to decide when to check for an
/// interruption.
const SLOW_PATH_STEPS: usize = 8;

impl Lua {
    /// Runs Lua code until control returns to the Rust caller.
    pub(crate) fn execute(&mut self) -> Result<()> {
        // The call depth and `pc` of the previously executed instruction, for the line hook.
        let mut previous = (0, 0);
        loop {
            let exit = if self.line_hook.is_none() {
                self.dispatch::<false>()
            } else {
                self.run_line_hook(&mut previous)?;
                self.dispatch::<true>()
            };
            match exit {
                ExitReason::Native(body) => self.run_native(&body)?,
                ExitReason::SlowPath(i) => match i.op {
                    Op::Call => _ = self.call_register(i, i.c.checked_sub(1))?,
                    Op::Return => {
                        if self.return_from(i)? == CallerKind::Native {
                            return Ok(());
                        }
                    }
                    _ => self.run_slow_path(i)?,
                },
                ExitReason::PollDue => {
                    if let Err(error) = self.meter.poll() {
                        // Error messages use the line of the instruction at `pc - 1`, which may not have run if `pc`
                        // was reached by a jump. Advance `pc`, so that the error is attributed to the instruction that
                        // would have run next.
                        self.stack.frame().pc += 1;
                        return Err(self.fail(error));
                    }
                }
                ExitReason::Returned => return self.meter.charge(1),
                ExitReason::Stepped => {}
                ExitReason::Failed(error) => return Err(self.fail(error)),
            }
        }
    }

    /// Moves the stack top above the registers, so that error handling does not overwrite them.
    fn fail(&mut self, error: Error) -> Error {
        self.stack.top = self.stack.frame().end as usize;
        error
    }

    #[inline]
    fn closure(&self) -> &Closure {
        let closure =
            self.stack.frames.last().and_then(|frame| self.heap.functions[frame.function.0].closure());
        closure.expect("a Lua function runs")
    }

    #[inline]
    fn prototype(&self) -> &Prototype {
        &self.closure().prototype
    }

    /// Calls the hook if the next instruction begins a function or a line, or was reached by a backward jump.
    #[inline(never)]
    fn run_line_hook(&mut self, previous: &mut (usize, usize)) -> Result<()> {
        let depth = self.stack.frames.len();
        let frame = *self.stack.frame();
        let pc = frame.pc as usize;
        let (previous_depth, previous_pc) = std::mem::replace(previous, (depth, pc));
        // If a call has just returned, `previous_pc` belongs to the callee. Use this function's call instruction
        // instead.
        let previous_pc = if previous_depth == depth { previous_pc } else { pc.saturating_sub(1) };
        let lines = &self.prototype().lines;
        let line = lines[pc];
        let is_new = pc <= previous_pc || line != lines[previous_pc];
        let Some(hook) = self.line_hook.take_if(|_| is_new) else { return Ok(()) };

        let top = self.stack.top;
        self.stack.top = top.max(frame.end as usize);
        self.stack.frame().pc += 1;
        // The hook is uninstalled while it runs, to prevent recursion.
        self.is_hook_replaced = false;
        let result = hook(self, line);
        if !self.is_hook_replaced {
            self.line_hook = Some(hook);
        }
        result?;
        self.stack.frame().pc -= 1;
        self.stack.top = top;
        Ok(())
    }

    #[inline]
    fn call_register(&mut self, i: Instruction, wanted: Option<u8>) -> Result<CallStartOutcome> {
        let start = self.stack.frame().base as usize + usize::from(i.a);
        if i.b != 0 {
            self.stack.top = start + usize::from(i.b);
        }
        self.begin_call(start, wanted, CallerKind::Lua)
    }

    fn return_from(&mut self, i: Instruction) -> Result<CallerKind> {
        let frame = *self.stack.frame();
        let first = frame.base as usize + usize::from(i.a);
        if i.b != 0 {
            self.stack.top = first + usize::from(i.b - 1);
        }
        self.meter.charge(SLOW_PATH_STEPS)?;
        self.stack.close_upvalues(frame.base as usize, &mut self.heap.upvalues);
        self.finish_call(first)?;
        Ok(frame.caller)
    }

    /// Returns the value of an operand, and its register unless it is a constant.
    fn operand(&self, base: usize, operand: Operand) -> (Value, Option<u8>) {
        match operand {
            Operand::Register(index) => (self.stack.values[base + usize::from(index)], Some(index)),
            Operand::Constant(index) => (self.prototype().constants[usize::from(index)], None),
        }
    }

    #[inline(never)]
    fn run_slow_path(&mut self, i: Instruction) -> Result<()> {
        let frame = *self.stack.frame();
        let base = frame.base as usize;
        let a = frame.base as usize + usize::from(i.a);
        if i.op == Op::TailCall {
            // Only a Lua callee replaces the current frame. A native callee runs to completion here, and the following
            // `Return` instruction returns its results.
            if self.call_register(i, None)? == CallStartOutcome::Entered {
                self.replace_caller();
            }
            return Ok(());
        }
        // Move the stack top above the registers, so that metamethod calls do not overwrite them.
        let top = std::mem::replace(&mut self.stack.top, frame.end as usize);
        self.meter.charge(SLOW_PATH_STEPS)?;
        match i.op.general() {
            Op::Vararg => self.copy_varargs(a, i.b.checked_sub(1)),
            Op::SetList => {
                self.set_list(a, if i.b == 0 { top } else { a + 1 + usize::from(i.b) }, i.x() as usize)
            }
            Op::SetGlobal => {
                let (environment, name) = self.global(i);
                self.set_index_in(environment, name, self.stack.values[a], None)
            }
            Op::SetTable => {
                let key = self.operand(base, i.operand_b()).0;
                let value = self.operand(base, i.operand_c()).0;
                self.set_index_in(self.stack.values[a], key, value, Some(i.a))
            }
            Op::ForPrepare => self.prepare_loop(a, i),
            Op::ForIn => self.call_iterator(a, i),
            Op::Equal | Op::Less | Op::LessEqual => self.run_comparison(base, i),
            _ => {
                self.stack.values[a] = self.evaluate(base, i)?;
                self.collect_if_due()
            }
        }
    }

    /// Returns the value that an instruction puts into its register `a`.
    fn evaluate(&mut self, base: usize, i: Instruction) -> Result<Value> {
        let b = self.stack.values[base + usize::from(i.b)];
        match i.op.general() {
            Op::Concat => self.concatenate(base, i.b, i.c),
            Op::Closure => self.new_closure(base, i.x() as usize),
            Op::NewTable => Ok(self.table(unpack_size(i.b), unpack_size(i.c))?.into()),
            Op::GetGlobal => {
                let (environment, name) = self.global(i);
                self.index_in(environment, name, None)
            }
            Op::GetTable => self.index_in(b, self.operand(base, i.operand_c()).0, Some(i.b)),
            Op::Method => {
                let key = self.operand(base, i.operand_c()).0;
                self.stack.values[base + usize::from(i.a) + 1] = b;
                self.index_in(b, key, Some(i.b))
            }
            Op::Length => self.length_by_handler(b, i.b),
            Op::Negate => self.arithmetic(Op::Negate, [(b, Some(i.b)); 2]),
            op => self.arithmetic(op, [self.operand(base, i.operand_b()), self.operand(base, i.operand_c())]),
        }
    }

    /// Returns the environment table and the name of the global that an instruction accesses.
    fn global(&self, i: Instruction) -> (Value, Value) {
        let closure = self.closure();
        (closure.environment.into(), closure.prototype.constants[i.x() as usize])
    }

    /// Takes the jump that follows a test instruction if `is_taken` is true, and skips it otherwise.
    fn branch(&mut self, i: Instruction, is_taken: bool) {
        let distance = if is_taken { i.x() } else { 1 };
        self.meter.spend(distance.min(0).unsigned_abs() as usize);
        let frame = self.stack.frame();
        frame.pc = frame.pc.wrapping_add_signed(distance);
    }

    fn run_comparison(&mut self, base: usize, i: Instruction) -> Result<()> {
        let left = self.operand(base, i.operand_b()).0;
        let right = self.operand(base, i.operand_c()).0;
        let holds = match i.op.general() {
            Op::Equal => self.equals(left, right)?,
            Op::Less => self.is_less(left, right)?,
            _ => self.is_less_or_equal(left, right)?,
        };
        self.branch(i, holds == (i.a != 0));
        Ok(())
    }

    fn prepare_loop(&mut self, a: usize, i: Instruction) -> Result<()> {
        for (position, what) in (a..).zip(["initial value", "limit", "step"]) {
            let Some(number) = self.to_number(self.stack.values[position]) else {
                return Err(self.runtime_error(&format!("'for' {what} must be a number")));
            };
            self.stack.values[position] = number.into();
        }
        self.stack.values[a] = (self.stack.values[a].float() - self.stack.values[a + 2].float()).into();
        self.branch(i, true);
        Ok(())
    }

    fn call_iterator(&mut self, a: usize, i: Instruction) -> Result<()> {
        self.stack.values.copy_within(a..a + 3, a + 3);
        self.stack.top = a + 6;
        self.call_at(a + 3, Some(i.c))?;
        let first = self.stack.values[a + 3];
        self.stack.values[a + 2] = first;
        self.branch(i, !first.is_nil());
        Ok(())
    }

    /// Stores the values at stack positions `a + 1..end` in the table at position `a`, as one batch of list items.
    fn set_list(&mut self, a: usize, end: usize, batch: usize) -> Result<()> {
        let table = self.stack.values[a].as_table().expect("a constructor has a table");
        let items = &self.stack.values[a + 1..end];
        let data = &mut self.heap.tables[table.0];
        let first = batch * LIST_BATCH;
        data.grow_array(first + items.len(), &self.heap.strings, &self.meter)?;
        data.array[first..first + items.len()].copy_from_slice(items);
        Ok(())
    }

    fn copy_varargs(&mut self, a: usize, wanted: Option<u8>) -> Result<()> {
        let frame = *self.stack.frame();
        let first = frame.start as usize + 1 + usize::from(self.prototype().parameters);
        let count = frame.base as usize - first;
        let wanted = wanted.map_or(count, usize::from);
        let copied = count.min(wanted);
        self.meter.spend(copied);
        self.stack.ensure(a + wanted)?;
        self.stack.values.copy_within(first..first + copied, a);
        self.stack.values[a + copied..a + wanted].fill(Value::NIL);
        self.stack.top = a + wanted;
        Ok(())
    }

    fn new_closure(&mut self, base: usize, child: usize) -> Result<Value> {
        let function = self.stack.frame().function;
        let parent = self.heap.functions[function.0].closure().expect("a Lua function runs");
        let prototype = parent.prototype.children[child].clone();
        let mut upvalues = Vec::with_capacity(prototype.captures.len());
        for capture in prototype.captures.iter() {
            upvalues.push(match capture.origin {
                UpvalueSource::Upvalue(index) => parent.upvalues[usize::from(index)],
                UpvalueSource::Register(index) => {
                    let position = base as u32 + u32::from(index);
                    self.stack.upvalue_at(position, &mut self.heap.upvalues, &self.meter)?
                }
            });
        }
        self.meter.spend(SLOW_PATH_STEPS * upvalues.len());
        let closure = Closure { prototype, environment: parent.environment, upvalues: upvalues.into() };
        Ok(self.heap.new_function(FunctionData::Lua(closure))?.into())
    }
}
