//! The function that is being compiled: its instructions, constants, registers and variables.

use super::Compiler;
use super::jumps::JumpList;
use super::lexer::Lexer;
use super::operands::ExprKind;
use crate::code::{
    Instruction, LocalVariable, Op, Operand, Prototype, UpvalueDesc, UpvalueSource, VarargMode,
};
use crate::heap::strings::StringInterner;
use crate::meter::{MemoryReservation, MeteredVec};
use crate::value::{Result, Str, Table, Value};
use std::cell::Cell;
use std::rc::Rc;

const REGISTERS_MAX: usize = 249;
const ACTIVE_LOCALS_MAX: usize = 200;
const LOCALS_MAX: usize = i16::MAX as usize;
const UPVALUES_MAX: usize = 60;
/// The maximum number of constants, and of nested functions, per function.
const CONSTANTS_MAX: usize = (1 << 18) - 1;

pub(super) struct BlockScope {
    /// The number of local variables in scope when the block was entered.
    pub outer_locals: u8,
    /// Whether a closure captures any variable declared in this block.
    pub is_captured: bool,
    pub is_loop: bool,
    pub breaks: JumpList,
}

pub(super) struct FunctionState {
    pub prototype: Prototype,
    /// Maps each constant to its index.
    constant_indexes: Table,
    pub blocks: Vec<BlockScope>,
    /// Maps each declared variable's register to its index in `prototype.locals`.
    declared: Vec<usize>,
    /// The number of variables that are in scope.
    pub active: u8,
    pub free_register: u8,
    /// The last instruction that is known to be the target of a jump.
    pub last_target: Option<usize>,
    /// The jumps that will be patched to target the next instruction emitted.
    pub pending_jumps: JumpList,
}

impl FunctionState {
    pub(super) fn new(lexer: &mut Lexer<'_>, line_defined: u32) -> Result<FunctionState> {
        let meter = lexer.meter;
        let mut reservation = MemoryReservation::new(meter);
        // The extra words cover the `Rc` counters and the entry in the parent's `children`.
        reservation.grow(size_of::<Prototype>() + 4 * size_of::<usize>())?;
        let prototype = Prototype {
            code: MeteredVec::new(meter),
            lines: MeteredVec::new(meter),
            constants: MeteredVec::new(meter),
            children: Vec::new(),
            locals: MeteredVec::new(meter),
            captures: MeteredVec::new(meter),
            source: lexer.chunk_name,
            line_defined,
            parameters: 0,
            initialized: 0,
            registers: 2,
            varargs: VarargMode::Dropped,
            marked_in: Cell::new(0),
            _reservation: reservation,
        };
        Ok(FunctionState {
            prototype,
            constant_indexes: lexer.heap.new_table(0, 0)?,
            blocks: Vec::new(),
            declared: Vec::new(),
            active: 0,
            free_register: 0,
            last_target: None,
            pending_jumps: None,
        })
    }

    /// Returns the register of a variable that is in scope.
    fn find_local(&self, name: Str) -> Option<u8> {
        (0..self.active)
            .rfind(|&register| self.prototype.locals[self.declared[usize::from(register)]].name == name)
    }
}

impl Compiler<'_> {
    /// Returns the position of the next instruction.
    pub(super) fn pc(&self) -> usize {
        self.function.prototype.code.len()
    }

    pub(super) fn instruction(&mut self, pc: usize) -> &mut Instruction {
        &mut self.function.prototype.code[pc]
    }

    /// Appends an instruction, and returns its position.
    pub(super) fn emit_instruction(&mut self, instruction: Instruction) -> Result<usize> {
        let pc = self.pc();
        if pc >= i32::MAX as usize {
            return Err(self.lexer.raise(b"code size overflow"));
        }
        self.resolve_pending_jumps()?;
        self.function.prototype.code.push(instruction)?;
        self.function.prototype.lines.push(self.lexer.previous_line)?;
        Ok(pc)
    }

    pub(super) fn emit(&mut self, op: Op, a: u8, b: u8, c: u8) -> Result<usize> {
        self.emit_instruction(Instruction::new(op, a, b, c))
    }

    pub(super) fn emit_x(&mut self, op: Op, a: u8, x: i32) -> Result<usize> {
        self.emit_instruction(Instruction::with_x(op, a, x))
    }

    /// Sets the source line of the last instruction emitted.
    pub(super) fn set_line(&mut self, line: u32) {
        let last = self.pc() - 1;
        self.function.prototype.lines[last] = line;
    }

    /// Emits code that sets `count` registers, starting at `first`, to nil. Where possible, avoids a new instruction by
    /// extending a preceding `LoadNil` or relying on initialization at function entry.
    pub(super) fn emit_nil(&mut self, first: u8, count: u8) -> Result<()> {
        let last = first + count - 1;
        if self.function.last_target != Some(self.pc()) {
            let prototype = &mut self.function.prototype;
            match prototype.code.last_mut() {
                None if first >= self.function.active => {
                    prototype.initialized = prototype.initialized.max(last + 1);
                    return Ok(());
                }
                Some(previous)
                    if previous.op == Op::LoadNil && (previous.a..=previous.b + 1).contains(&first) =>
                {
                    previous.b = previous.b.max(last);
                    return Ok(());
                }
                _ => {}
            }
        }
        self.emit(Op::LoadNil, first, last, 0).map(drop)
    }

    /// Returns the index of a constant, adding it to the constant table if necessary.
    pub(super) fn constant(&mut self, value: Value) -> Result<i32> {
        let heap = &mut *self.lexer.heap;
        let indexes = self.function.constant_indexes;
        // Nil cannot be a table key, so the nil constant is stored under the `constant_indexes` table itself, which no
        // other constant can equal.
        let key = if value.is_nil() { indexes.into() } else { value };
        if let Some(index) = heap.tables[indexes.0].get(key, &heap.strings).as_number() {
            return Ok(index as i32);
        }
        let index = self.function.prototype.constants.len();
        if index >= CONSTANTS_MAX {
            return Err(self.lexer.raise(b"constant table overflow"));
        }
        heap.tables[indexes.0].set(key, index.into(), &heap.strings, self.lexer.meter)?;
        self.function.prototype.constants.push(value)?;
        Ok(index as i32)
    }

    /// Ensures that the function's frame has room for `count` registers beyond those in use.
    pub(super) fn need_registers(&mut self, count: usize) -> Result<()> {
        let needed = usize::from(self.function.free_register) + count;
        if needed > REGISTERS_MAX {
            return self.fail("function or expression too complex");
        }
        self.function.prototype.registers = self.function.prototype.registers.max(needed as u8);
        Ok(())
    }

    /// Allocates the next `count` registers, and returns the first.
    pub(super) fn reserve_registers(&mut self, count: usize) -> Result<u8> {
        self.need_registers(count)?;
        let first = self.function.free_register;
        self.function.free_register += count as u8;
        Ok(first)
    }

    /// Frees the operand's register if it holds a temporary. Temporaries are freed in stack order, so this frees the
    /// highest register in use.
    pub(super) fn release(&mut self, operand: Operand) {
        if matches!(operand, Operand::Register(register) if register >= self.function.active) {
            self.function.free_register -= 1;
        }
    }

    /// Reports that the function defined at `line_defined` exceeds a limit.
    pub(super) fn fail_limit<T>(&mut self, line_defined: u32, limit: usize, what: &str) -> Result<T> {
        let problem = match line_defined {
            0 => format!("main function has more than {limit} {what}"),
            line => format!("function at line {line} has more than {limit} {what}"),
        };
        Err(self.lexer.error(&problem, None))
    }

    /// Declares a variable, which is not in scope until [`Compiler::activate`].
    pub(super) fn declare(&mut self, name: Str) -> Result<()> {
        let function = &mut self.function;
        if function.declared.len() >= ACTIVE_LOCALS_MAX {
            return self.fail_limit(
                self.function.prototype.line_defined,
                ACTIVE_LOCALS_MAX,
                "local variables",
            );
        } else if function.prototype.locals.len() >= LOCALS_MAX {
            return Err(self.lexer.raise(b"too many local variables"));
        }
        function.declared.push(function.prototype.locals.len());
        function.prototype.locals.push(LocalVariable { name, start: 0, end: 0 })
    }

    pub(super) fn declare_hidden(&mut self, names: &[&str]) -> Result<()> {
        for name in names {
            let name = self.lexer.heap.strings.intern(name.as_bytes())?;
            self.declare(name)?;
        }
        Ok(())
    }

    /// Brings the next `count` declared variables into scope.
    pub(super) fn activate(&mut self, count: usize) {
        for _ in 0..count {
            self.function.active += 1;
            self.restart_last_local();
        }
    }

    /// Moves the start of the newest variable's scope to the next instruction, for the debugger and error messages.
    pub(super) fn restart_last_local(&mut self) {
        let index = self.function.declared[usize::from(self.function.active) - 1];
        self.function.prototype.locals[index].start = self.pc() as u32;
    }

    /// Ends the scope of all variables but the first `kept`.
    pub(super) fn deactivate(&mut self, kept: u8) {
        let pc = self.pc() as u32;
        for index in self.function.declared.drain(usize::from(kept)..) {
            self.function.prototype.locals[index].end = pc;
        }
        self.function.active = kept;
    }

    /// Returns the variable that a name refers to.
    pub(super) fn resolve(&mut self, name: Str) -> Result<ExprKind> {
        if let Some(register) = self.function.find_local(name) {
            return Ok(ExprKind::Local(register));
        }
        let searched: usize = self.enclosing.iter().map(|function| 1 + usize::from(function.active)).sum();
        self.lexer.meter.charge(searched)?;
        let mut functions = self.enclosing.iter().enumerate().rev();
        let Some((owner, register)) = functions.find_map(|(level, it)| Some((level, it.find_local(name)?)))
        else {
            return self.constant(name.into()).map(ExprKind::Global);
        };
        if let Some(block) =
            self.enclosing[owner].blocks.iter_mut().rfind(|block| block.outer_locals <= register)
        {
            block.is_captured = true;
        }
        let mut origin = UpvalueSource::Register(register);
        let mut index = 0;
        for level in owner + 1..=self.enclosing.len() {
            index = self.capture(level, UpvalueDesc { name, origin })?;
            origin = UpvalueSource::Upvalue(index);
        }
        Ok(ExprKind::Upvalue(index))
    }

    /// Returns the upvalue index of `capture` in the function at nesting depth `level`, adding the upvalue if
    /// necessary.
    fn capture(&mut self, level: usize, capture: UpvalueDesc) -> Result<u8> {
        let prototype = &mut self.enclosing.get_mut(level).unwrap_or(&mut self.function).prototype;
        let count = prototype.captures.len();
        let line_defined = prototype.line_defined;
        if let Some(index) = prototype.captures.iter().position(|other| other.origin == capture.origin) {
            return Ok(index as u8);
        } else if count >= UPVALUES_MAX {
            return self.fail_limit(line_defined, UPVALUES_MAX, "upvalues");
        }
        prototype.captures.push(capture)?;
        Ok(count as u8)
    }

    /// Starts compiling a function nested in the current one.
    pub(super) fn open_function(&mut self, line: u32) -> Result<()> {
        let inner = FunctionState::new(&mut self.lexer, line)?;
        self.enclosing.push(std::mem::replace(&mut self.function, inner));
        Ok(())
    }

    /// Finishes the function started by [`Compiler::open_function`], and returns its index among its parent's children.
    pub(super) fn close_function(&mut self) -> Result<i32> {
        self.finish_function()?;
        let outer = self.enclosing.pop().expect("an opened function has an enclosing one");
        let inner = std::mem::replace(&mut self.function, outer);
        let children = &mut self.function.prototype.children;
        if children.len() >= CONSTANTS_MAX {
            return Err(self.lexer.raise(b"constant table overflow"));
        }
        children.push(Rc::new(inner.prototype));
        Ok(children.len() as i32 - 1)
    }

    /// Emits the final return, and specializes the instructions for their operand kinds.
    pub(super) fn finish_function(&mut self) -> Result<()> {
        self.deactivate(0);
        self.emit(Op::Return, 0, 1, 0)?;
        let Prototype { code, lines, constants, locals, captures, .. } = &mut self.function.prototype;
        for pc in 0..code.len() {
            self.lexer.meter.charge(2)?;
            if code[pc].op.is_test() {
                let distance = code[pc + 1].x() + 1;
                code[pc].set_x(distance);
            }
            specialize(&mut code[pc], constants, &self.lexer.heap.strings);
        }
        code.shrink();
        lines.shrink();
        constants.shrink();
        locals.shrink();
        captures.shrink();
        Ok(())
    }
}

fn specialize(instruction: &mut Instruction, constants: &[Value], strings: &StringInterner) {
    use Operand::{Constant, Register};
    /// Selects the hash bits that fit in an instruction's `x` field. No table is large enough to need more bits.
    const HASH_MASK: u32 = (1 << 28) - 1;
    let constant = |index: u8| constants[usize::from(index)];
    instruction.op = match (instruction.op, instruction.operand_b(), instruction.operand_c()) {
        (op @ Op::GetTable, _, Constant(key)) | (op @ Op::SetTable, Constant(key), _) => {
            let Some(key) = constant(key).as_str() else { return };
            instruction.set_x((strings.lua_hash(key) & HASH_MASK) as i32);
            if op == Op::GetTable { Op::GetField } else { Op::SetField }
        }
        (Op::Add, Register(_), Register(_)) => Op::AddRR,
        (Op::Add, Register(_), Constant(_)) => Op::AddRK,
        (Op::Sub, Register(_), Register(_)) => Op::SubRR,
        (Op::Sub, Register(_), Constant(_)) => Op::SubRK,
        (Op::Mul, Register(_), Register(_)) => Op::MulRR,
        (Op::Mul, Register(_), Constant(_)) => Op::MulRK,
        (Op::Div, Register(_), Constant(_)) => Op::DivRK,
        (Op::Mod, Register(_), Constant(_)) => Op::ModRK,
        // `EqualRK` compares bit patterns. That would be wrong only for zero, which has two representations, and for
        // NaN, which is never a constant.
        (Op::Equal, Register(_), Constant(index)) if constant(index).as_number() != Some(0.0) => Op::EqualRK,
        (Op::Less, Register(_), Register(_)) => Op::LessRR,
        (Op::LessEqual, Register(_), Register(_)) => Op::LessEqualRR,
        (op, ..) => op,
    };
}
