//! The inner loop of the interpreter.
//!
//! It is one long function so that its variables stay in the processor's registers. It handles only the common cases,
//! and exits to the *slow path* in `Lua::execute` for the rest, such as metamethod calls and type errors.

use crate::Lua;
use crate::code::{Instruction, LIST_BATCH, Op, Operand, VarargMode, unpack_size};
use crate::heap::arena::Arena;
use crate::heap::objects::{Closure, FunctionData, NativeFn, Upvalue};
use crate::heap::stack::{CallerKind, Frame, Stack, WINDOW, close_upvalues};
use crate::heap::strings::StringInterner;
use crate::heap::table::TableData;
use crate::heap::{Heap, MetaField, PermanentObjects};
use crate::value::{Error, Table, Value};
use std::cell::Cell;

/// Why the loop has ended.
pub(super) enum ExitReason {
    /// The instruction needs the slow path. The frame's `pc` already points past it.
    SlowPath(Instruction),
    /// A frame has been pushed for this native function, which must now be run.
    Native(NativeFn),
    /// It is time to run the host's poll callback, which may abort the script.
    PollDue,
    /// A Lua function has returned to its Rust caller.
    Returned,
    /// One instruction has run in single-step mode.
    Stepped,
    Failed(Error),
}

/// Looks up a missing key through `__index` tables. Returns `None` if the lookup needs the slow path.
#[inline(never)]
fn inherited(
    mut object: Value,
    key: Value,
    tables: &Arena<TableData>,
    strings: &StringInterner,
    fixed: &PermanentObjects,
) -> Option<Value> {
    const DEPTH_MAX: usize = 4;
    for _ in 0..DEPTH_MAX {
        let handler = fixed
            .metatable(object, tables)
            .map_or(Value::NIL, |metatable| fixed.handler(&tables[metatable.0], MetaField::Index, strings));
        if handler.is_nil() {
            return object.as_table().map(|_| Value::NIL);
        }
        let value = tables[handler.as_table()?.0].get(key, strings);
        if !value.is_nil() {
            return Some(value);
        }
        object = handler;
    }
    None
}

impl Lua {
    /// Runs the innermost frame, following calls and returns. If `STEPS` is true, runs only one instruction.
    #[inline(never)]
    pub(super) fn dispatch<const STEPS: bool>(&mut self) -> ExitReason {
        let Heap { strings, tables, functions, upvalues, threads, fixed, .. } = &mut self.heap;
        let Stack { values, top, frames, open, thread, .. } = &mut self.stack;
        let meter = &*self.meter;
        let values = Cell::from_mut(&mut values[..]).as_slice_of_cells();
        macro_rules! closure_of {
            ($frame:expr) => {
                functions[$frame.function.0].closure().expect("a Lua function runs")
            };
        }
        let frame = frames.last().expect("a function runs");
        let (mut closure, mut base, mut pc): (&Closure, _, _) =
            (closure_of!(frame), frame.base as usize, frame.pc as usize);

        // `meter` counts executed instructions to decide when to run the host's poll callback. For speed, they are
        // counted in bulk. A backward jump charges its distance immediately. When control leaves a frame, the distance
        // from `entered_at` (the `pc` on entry) to the current `pc` is charged.
        let mut entered_at;
        let exit = 'frame: loop {
            entered_at = pc;
            let code = &closure.prototype.code[..];
            let constants = &closure.prototype.constants[..];
            let registers: &[Cell<Value>; WINDOW] =
                values[base..].first_chunk().expect("a frame has a window");
            loop {
                let i = &code[pc];
                pc += 1;

                macro_rules! reg {
                    ($index:expr) => {
                        registers[usize::from($index)]
                    };
                }
                // Accesses register `a + $offset`.
                macro_rules! after_a {
                    ($offset:expr) => {
                        reg!(i.a.wrapping_add($offset))
                    };
                }
                macro_rules! constant {
                    ($index:expr) => {
                        constants[$index as usize]
                    };
                }
                macro_rules! operand {
                    ($operand:expr) => {
                        match $operand {
                            Operand::Register(index) => reg!(index).get(),
                            Operand::Constant(index) => constant!(index),
                        }
                    };
                }
                macro_rules! slow_path {
                    () => {
                        break 'frame ExitReason::SlowPath(*i)
                    };
                }
                // Unwraps an option, or exits to the slow path.
                macro_rules! or_slow_path {
                    ($option:expr) => {
                        match $option {
                            Some(value) => value,
                            None => slow_path!(),
                        }
                    };
                }
                macro_rules! attempt {
                    ($result:expr) => {
                        match $result {
                            Ok(value) => value,
                            Err(error) => break 'frame ExitReason::Failed(error),
                        }
                    };
                }
                // Takes the instruction's jump. A backward jump charges one step for each instruction in the loop body.
                macro_rules! jump {
                    () => {{
                        let distance = i.x() as isize;
                        pc = pc.wrapping_add_signed(distance);
                        if distance < 0 && meter.spend(distance.unsigned_abs()) {
                            break 'frame ExitReason::PollDue;
                        }
                    }};
                }
                // Exits the loop if the host's poll callback is due. Used after instructions that can take a long time.
                macro_rules! poll_if_due {
                    () => {
                        if meter.is_poll_due() {
                            break 'frame ExitReason::PollDue;
                        }
                    };
                }
                macro_rules! switch_frame {
                    ($closure:expr, $base:expr, $pc:expr) => {{
                        let is_poll_due = meter.spend(pc.saturating_sub(entered_at));
                        closure = $closure;
                        base = $base;
                        pc = $pc;
                        if is_poll_due {
                            entered_at = pc;
                            break 'frame ExitReason::PollDue;
                        }
                        continue 'frame;
                    }};
                }
                macro_rules! leave {
                    ($exit:expr) => {{
                        meter.spend(pc.saturating_sub(entered_at));
                        return $exit;
                    }};
                }
                macro_rules! branch {
                    ($is_taken:expr) => {
                        if $is_taken { jump!() } else { pc += 1 }
                    };
                }
                // Computes an arithmetic operation. Non-numbers are encoded as NaNs, so checking the result for NaN
                // also checks both operands' types.
                macro_rules! arithmetic {
                    ($op:ident, $left:expr, $right:expr) => {{
                        let result = Op::$op.compute($left.float(), $right.float());
                        if result.is_nan() {
                            slow_path!();
                        }
                        reg!(i.a).set(Value::ordinary(result));
                    }};
                }
                macro_rules! order {
                    ($left:expr, $operator:tt, $right:expr) => {{
                        let (left, right) = ($left.float(), $right.float());
                        if left.is_nan() || right.is_nan() {
                            slow_path!();
                        }
                        branch!((left $operator right) == (i.a != 0))
                    }};
                }
                // Reads `$object[$key]`, following `__index` tables. `$lookup` is the raw lookup in `$data`, ignoring
                // metatables.
                macro_rules! get {
                    ($object:expr, $key:ident, $data:ident => $lookup:expr) => {{
                        let object: Value = $object;
                        let own = match object.as_table() {
                            Some(table) => {
                                let $data = &tables[table.0];
                                let value = $lookup;
                                if value.is_nil() && $data.metatable.is_some() { None } else { Some(value) }
                            }
                            None => None,
                        };
                        match own {
                            Some(value) => value,
                            None => or_slow_path!(inherited(object, $key, tables, strings, fixed)),
                        }
                    }};
                }
                // Stores operand `c` under `$key` in the table in register `a`. `$lookup` finds the key's slot in
                // `$data`.
                macro_rules! set {
                    ($key:ident, $data:ident => $lookup:expr) => {{
                        let $data = &mut tables[or_slow_path!(reg!(i.a).get().as_table()).0];
                        let value = operand!(i.operand_c());
                        let is_plain = $data.metatable.is_none();
                        if $data.is_readonly {
                            slow_path!();
                        }
                        match $lookup {
                            Some(slot) if is_plain || !slot.is_nil() => *slot = value,
                            None if is_plain && $key.is_valid_key() => {
                                attempt!($data.insert($key, value, strings, meter))
                            }
                            _ => slow_path!(),
                        }
                    }};
                }

                match i.op {
                    Op::Move => reg!(i.a).set(reg!(i.b).get()),
                    Op::LoadConstant => reg!(i.a).set(constant!(i.x())),
                    Op::LoadBool => {
                        reg!(i.a).set((i.b != 0).into());
                        pc += usize::from(i.c);
                    }
                    Op::LoadNil => (i.a..=i.b).for_each(|index| reg!(index).set(Value::NIL)),
                    Op::GetUpvalue => reg!(i.a).set(match upvalues[closure.upvalues[usize::from(i.b)]] {
                        Upvalue::Closed(value) => value,
                        Upvalue::Open { thread: owner, position } if owner == *thread => {
                            values[position as usize].get()
                        }
                        Upvalue::Open { thread: owner, position } => *threads[owner.0].variable(position),
                    }),
                    Op::SetUpvalue => match &mut upvalues[closure.upvalues[usize::from(i.b)]] {
                        Upvalue::Closed(value) => *value = reg!(i.a).get(),
                        Upvalue::Open { thread: owner, position } if owner == thread => {
                            values[*position as usize].set(reg!(i.a).get());
                        }
                        Upvalue::Open { thread: owner, position } => {
                            *threads[owner.0].variable(*position) = reg!(i.a).get();
                        }
                    },
                    Op::GetGlobal => {
                        let key = constant!(i.x());
                        let hash = strings.lua_hash(or_slow_path!(key.as_str()));
                        let environment = closure.environment.into();
                        reg!(i.a).set(get!(environment, key, data => data.get_field(key, hash, strings)));
                    }
                    Op::GetTable => {
                        let key = operand!(i.operand_c());
                        reg!(i.a).set(get!(reg!(i.b).get(), key, data => data.get(key, strings)));
                        poll_if_due!();
                    }
                    Op::GetField => {
                        let key = constant!(i.c);
                        let hash = i.x() as u32;
                        reg!(i.a).set(get!(reg!(i.b).get(), key, data => data.get_field(key, hash, strings)));
                    }
                    Op::Method => {
                        let object = reg!(i.b).get();
                        let key = operand!(i.operand_c());
                        let method = get!(object, key, data => data.get(key, strings));
                        after_a!(1).set(object);
                        reg!(i.a).set(method);
                    }
                    Op::SetTable => {
                        let key = operand!(i.operand_b());
                        set!(key, data => data.slot(key, strings));
                        poll_if_due!();
                    }
                    Op::SetField => {
                        let key = constant!(i.b);
                        set!(key, data => data.field_slot(key, i.x() as u32, strings));
                    }
                    Op::NewTable if !meter.is_collection_due() => {
                        let (table, data) = attempt!(tables.allocate(meter));
                        attempt!(data.presize(unpack_size(i.b), unpack_size(i.c), meter));
                        reg!(i.a).set(Table(table).into());
                    }

                    Op::AddRR => arithmetic!(Add, reg!(i.b).get(), reg!(i.c).get()),
                    Op::AddRK => arithmetic!(Add, reg!(i.b).get(), constant!(i.c)),
                    Op::SubRR => arithmetic!(Sub, reg!(i.b).get(), reg!(i.c).get()),
                    Op::SubRK => arithmetic!(Sub, reg!(i.b).get(), constant!(i.c)),
                    Op::MulRR => arithmetic!(Mul, reg!(i.b).get(), reg!(i.c).get()),
                    Op::MulRK => arithmetic!(Mul, reg!(i.b).get(), constant!(i.c)),
                    Op::DivRK => arithmetic!(Div, reg!(i.b).get(), constant!(i.c)),
                    Op::ModRK => arithmetic!(Mod, reg!(i.b).get(), constant!(i.c)),
                    Op::Add => arithmetic!(Add, operand!(i.operand_b()), operand!(i.operand_c())),
                    Op::Sub => arithmetic!(Sub, operand!(i.operand_b()), operand!(i.operand_c())),
                    Op::Mul => arithmetic!(Mul, operand!(i.operand_b()), operand!(i.operand_c())),
                    Op::Div => arithmetic!(Div, operand!(i.operand_b()), operand!(i.operand_c())),
                    Op::Mod => arithmetic!(Mod, operand!(i.operand_b()), operand!(i.operand_c())),
                    Op::Negate => arithmetic!(Negate, reg!(i.b).get(), Value::NIL),
                    Op::Not => reg!(i.a).set((!reg!(i.b).get().is_truthy()).into()),
                    Op::Length => {
                        let value = reg!(i.b).get();
                        let len = match value.as_table() {
                            Some(table) => tables[table.0].border(strings, meter),
                            None => strings.text(or_slow_path!(value.as_str())).len(),
                        };
                        reg!(i.a).set(len.into());
                        poll_if_due!();
                    }

                    Op::Jump => jump!(),
                    Op::EqualRK => branch!(reg!(i.b).get().is(constant!(i.c)) == (i.a != 0)),
                    Op::Equal => {
                        let (left, right) = (operand!(i.operand_b()), operand!(i.operand_c()));
                        let is_equal = left == right;
                        if !is_equal
                            && left.as_table().is_some_and(|table| tables[table.0].metatable.is_some())
                        {
                            slow_path!();
                        }
                        branch!(is_equal == (i.a != 0));
                    }
                    Op::LessRR => order!(reg!(i.b).get(), <, reg!(i.c).get()),
                    Op::LessEqualRR => order!(reg!(i.b).get(), <=, reg!(i.c).get()),
                    Op::Less => order!(operand!(i.operand_b()), <, operand!(i.operand_c())),
                    Op::LessEqual => order!(operand!(i.operand_b()), <=, operand!(i.operand_c())),
                    Op::Test => branch!(reg!(i.a).get().is_truthy() == (i.c != 0)),
                    Op::TestSet => {
                        let value = reg!(i.b).get();
                        let is_taken = value.is_truthy() == (i.c != 0);
                        if is_taken {
                            reg!(i.a).set(value);
                        }
                        branch!(is_taken);
                    }

                    Op::ForPrepare => {
                        let first = reg!(i.a).get().float() - after_a!(2).get().float();
                        if first.is_nan() || after_a!(1).get().float().is_nan() {
                            slow_path!();
                        }
                        reg!(i.a).set(Value::ordinary(first));
                        jump!();
                    }
                    Op::ForLoop => {
                        let limit = after_a!(1).get().float();
                        let step = after_a!(2).get().float();
                        let index = reg!(i.a).get().float() + step;
                        if if step > 0.0 { index <= limit } else { limit <= index } {
                            reg!(i.a).set(Value::ordinary(index));
                            after_a!(3).set(Value::ordinary(index));
                            jump!();
                        }
                    }
                    Op::ForIn => {
                        let iterator = reg!(i.a).get();
                        let previous = after_a!(2).get();
                        let data = &tables[or_slow_path!(after_a!(1).get().as_table()).0];
                        let entry = if iterator.is(fixed.next_item) {
                            let index = or_slow_path!(previous.as_index());
                            let value = data.get_index(index + 1, strings);
                            if value.is_nil() { None } else { Some(((index + 1).into(), value)) }
                        } else if iterator.is(fixed.next_entry) {
                            attempt!(
                                data.next(&mut or_slow_path!(data.cursor_after(previous, strings)), meter)
                            )
                        } else {
                            slow_path!()
                        };
                        if let Some((key, value)) = entry {
                            after_a!(2).set(key);
                            after_a!(3).set(key);
                            after_a!(4).set(value);
                            (2..i.c).for_each(|extra| after_a!(3 + extra).set(Value::NIL));
                        }
                        branch!(entry.is_some());
                    }

                    Op::Call if !STEPS && frames.len() < self.frames_max => {
                        let function = or_slow_path!(reg!(i.a).get().as_function());
                        let start = base + usize::from(i.a);
                        let end = if i.b == 0 { *top } else { start + usize::from(i.b) };
                        macro_rules! push_frame {
                            ($end:expr) => {
                                or_slow_path!(frames.last_mut()).pc = pc as u32;
                                or_slow_path!(frames.push_within_capacity(Frame {
                                    function,
                                    start: start as u32,
                                    base: start as u32 + 1,
                                    end: $end as u32,
                                    pc: 0,
                                    tail_calls: 0,
                                    wanted: i.c.checked_sub(1),
                                    caller: CallerKind::Lua,
                                }));
                            };
                        }
                        match &functions[function.0] {
                            FunctionData::Native { body, shortcut, .. } => {
                                let shortcut = shortcut.filter(|_| i.c <= 2);
                                let result =
                                    shortcut.and_then(|it| it(&values[start + 1..end], strings, fixed));
                                let Some(result) = result else {
                                    push_frame!(end);
                                    *top = end;
                                    leave!(ExitReason::Native(body.clone()));
                                };
                                reg!(i.a).set(result);
                                *top = start + 1;
                            }
                            FunctionData::Lua(callee) => {
                                let prototype = &*callee.prototype;
                                let first = start + 1;
                                if prototype.varargs != VarargMode::Dropped || first + WINDOW > values.len() {
                                    slow_path!();
                                }
                                let given = (end - first).min(prototype.parameters.into());
                                (given..prototype.initialized.into())
                                    .for_each(|n| values[first + n].set(Value::NIL));
                                push_frame!(first + usize::from(prototype.registers));
                                switch_frame!(callee, first, 0);
                            }
                            FunctionData::Free => slow_path!(),
                        }
                    }
                    Op::Return if !STEPS && i.b != 0 => {
                        let Frame { start, wanted, caller, .. } = *or_slow_path!(frames.last());
                        let start = start as usize;
                        let count = wanted.unwrap_or(i.b - 1);
                        close_upvalues(open, base, upvalues, |position| values[position].get());
                        let result = |n: u8| if n + 1 < i.b { after_a!(n).get() } else { Value::NIL };
                        if count == 1 {
                            values[start].set(result(0));
                        } else {
                            (0..count).for_each(|n| values[start + usize::from(n)].set(result(n)));
                        }
                        *top = start + usize::from(count);
                        frames.pop();
                        let (CallerKind::Lua, Some(frame)) = (caller, frames.last()) else {
                            leave!(ExitReason::Returned);
                        };
                        switch_frame!(closure_of!(frame), frame.base as usize, frame.pc as usize);
                    }
                    Op::Close => {
                        close_upvalues(open, base + usize::from(i.a), upvalues, |at| values[at].get())
                    }
                    Op::SetList if i.b != 0 => {
                        let array = &mut tables[or_slow_path!(reg!(i.a).get().as_table()).0].array;
                        let first = i.x() as usize * LIST_BATCH;
                        let slots = or_slow_path!(array.get_mut(first..first + usize::from(i.b)));
                        slots.iter_mut().zip(1..).for_each(|(slot, n)| *slot = after_a!(n).get());
                    }
                    Op::Call | Op::TailCall | Op::Return | Op::Vararg | Op::Closure => slow_path!(),
                    Op::SetGlobal | Op::NewTable | Op::SetList | Op::Pow | Op::Concat => slow_path!(),
                }
                if STEPS {
                    break 'frame ExitReason::Stepped;
                }
            }
        };
        meter.spend(pc.saturating_sub(entered_at));
        self.stack.frame().pc = pc as u32;
        exit
    }
}
