//! Compiled functions and their instructions.
//!
//! The instruction set mirrors Lua 5.1's, so that compiler limits match, as do the line numbers and names in error
//! messages. One difference is that creating a closure takes a single instruction, however many upvalues it has.

use crate::meter::{MemoryReservation, MeteredVec};
use crate::value::{Str, Value};
use std::cell::Cell;
use std::rc::Rc;

/// The number of list items that one [`Op::SetList`] stores.
pub(crate) const LIST_BATCH: usize = 50;

/// An opcode. `a`, `b`, `c` and `x` are the instruction's fields. `R[n]` is a register, `K[n]` a constant, and `U[n]`
/// an upvalue. `B` and `C` are registers or constants, depending on the instruction's flags. A jump adds `x` to the
/// position of the next instruction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Op {
    /// `R[a] = R[b]`
    Move,
    /// `R[a] = K[x]`
    LoadConstant,
    /// `R[a] = b != 0`, then skips `c` instructions.
    LoadBool,
    /// `R[a..=b] = nil`
    LoadNil,
    /// `R[a] = U[b]`
    GetUpvalue,
    /// `U[b] = R[a]`
    SetUpvalue,
    /// `R[a] = environment[K[x]]`
    GetGlobal,
    /// `environment[K[x]] = R[a]`
    SetGlobal,
    /// `R[a] = R[b][C]`
    GetTable,
    /// `R[a][B] = C`
    SetTable,
    /// `R[a] = {}`. `b` and `c` are the packed sizes of the array part and the hash part.
    NewTable,
    /// `R[a + 1] = R[b]; R[a] = R[b][C]`
    Method,
    /// `R[a] = B + C`. `Sub` through `Pow` have the same form.
    Add,
    Sub,
    Mul,
    Div,
    Mod,
    Pow,
    /// `R[a] = -R[b]`. `Not` and `Length` have the same form.
    Negate,
    Not,
    Length,
    /// `R[a] = R[b] .. … .. R[c]`
    Concat,
    Jump,
    /// Takes the following jump if `(B == C) == (a != 0)`, and skips it otherwise. Every test instruction caches that
    /// jump's target in its own `x`.
    Equal,
    Less,
    LessEqual,
    /// Takes the following jump if the truthiness of `R[a]` equals `c != 0`.
    Test,
    /// If the truthiness of `R[b]` equals `c != 0`, sets `R[a] = R[b]` and takes the following jump.
    TestSet,
    /// Calls `R[a]` with `b - 1` arguments, expecting `c - 1` results. If `b` is 0, the arguments extend to the top of
    /// the stack. If `c` is 0, all results are kept.
    Call,
    TailCall,
    /// Returns `b - 1` values starting at `R[a]`. If `b` is 0, returns all values up to the top of the stack.
    Return,
    /// Checks that a numeric loop's start, limit and step in `R[a..a + 3]` are numbers, and jumps to the loop's
    /// [`Op::ForLoop`].
    ForPrepare,
    ForLoop,
    /// Calls the iterator `R[a]`, expecting `c` results. Takes the following jump unless the first result is nil.
    ForIn,
    /// Stores `b` values, starting at `R[a + 1]`, in the table `R[a]`. The first one goes to index `x * LIST_BATCH +
    /// 1`.
    SetList,
    /// Closes the upvalues that refer to `R[a]` or higher registers.
    Close,
    /// Sets `R[a]` to a new closure of the nested function with index `x`.
    Closure,
    /// Copies `b - 1` varargs to the registers starting at `R[a]`. If `b` is 0, copies all of them.
    Vararg,

    // Faster forms of the above, for operands of known kinds: R is a register, and K a constant.
    /// [`Op::GetTable`] with a constant string, whose hash is `x`.
    GetField,
    /// [`Op::SetTable`] with a constant string, whose hash is `x`.
    SetField,
    AddRR,
    AddRK,
    SubRR,
    SubRK,
    MulRR,
    MulRK,
    DivRK,
    ModRK,
    /// [`Op::Equal`] with a constant other than zero. A bitwise comparison is enough, because 0.0 and -0.0 are the only
    /// equal values with different bit patterns.
    EqualRK,
    LessRR,
    LessEqualRR,
}

impl Op {
    /// Returns the general form of a specialized operation.
    pub(crate) fn general(self) -> Op {
        match self {
            Op::GetField => Op::GetTable,
            Op::SetField => Op::SetTable,
            Op::AddRR | Op::AddRK => Op::Add,
            Op::SubRR | Op::SubRK => Op::Sub,
            Op::MulRR | Op::MulRK => Op::Mul,
            Op::DivRK => Op::Div,
            Op::ModRK => Op::Mod,
            Op::EqualRK => Op::Equal,
            Op::LessRR => Op::Less,
            Op::LessEqualRR => Op::LessEqual,
            op => op,
        }
    }

    /// Whether the operation is a test that controls the following jump.
    pub(crate) fn is_test(self) -> bool {
        matches!(self.general(), Op::Equal | Op::Less | Op::LessEqual | Op::Test | Op::TestSet | Op::ForIn)
    }

    /// Computes an arithmetic operation.
    #[inline]
    pub(crate) fn compute(self, left: f64, right: f64) -> f64 {
        match self {
            Op::Add => left + right,
            Op::Sub => left - right,
            Op::Mul => left * right,
            Op::Div => left / right,
            Op::Mod => left - floor(left / right) * right,
            Op::Pow => left.powf(right),
            _ => -left,
        }
    }
}

/// Rounds down. For positive numbers, this avoids the library call that `f64::floor` makes on x86-64 without SSE 4.1.
#[inline]
pub(crate) fn floor(number: f64) -> f64 {
    /// Every double of at least this magnitude is an integer.
    const WHOLE: f64 = (1u64 << 52) as f64;
    if number > 0.0 && number < WHOLE {
        let nearest = (number + WHOLE) - WHOLE;
        if nearest > number { nearest - 1.0 } else { nearest }
    } else {
        number.floor()
    }
}

/// A register or a constant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operand {
    Register(u8),
    Constant(u8),
}

#[derive(Clone, Copy, Debug)]
#[repr(C, align(8))]
pub(crate) struct Instruction {
    pub op: Op,
    pub a: u8,
    pub b: u8,
    pub c: u8,
    /// `x` in the upper 30 bits. Bit 1 is set if `c` is a constant, and bit 0 if `b` is.
    rest: i32,
}

impl Instruction {
    pub(crate) fn new(op: Op, a: u8, b: u8, c: u8) -> Instruction {
        Instruction { op, a, b, c, rest: 0 }
    }

    pub(crate) fn with_x(op: Op, a: u8, x: i32) -> Instruction {
        Instruction { op, a, b: 0, c: 0, rest: x << 2 }
    }

    pub(crate) fn with_operands(op: Op, a: u8, b: Operand, c: Operand) -> Instruction {
        let split = |operand| match operand {
            Operand::Register(index) => (index, 0),
            Operand::Constant(index) => (index, 1),
        };
        let (b, b_flag) = split(b);
        let (c, c_flag) = split(c);
        Instruction { op, a, b, c, rest: b_flag | c_flag << 1 }
    }

    #[inline]
    pub(crate) fn x(self) -> i32 {
        self.rest >> 2
    }

    pub(crate) fn set_x(&mut self, x: i32) {
        self.rest = x << 2 | self.rest & 3;
    }

    #[inline]
    pub(crate) fn operand_b(self) -> Operand {
        if self.rest & 1 == 0 { Operand::Register(self.b) } else { Operand::Constant(self.b) }
    }

    #[inline]
    pub(crate) fn operand_c(self) -> Operand {
        if self.rest & 2 == 0 { Operand::Register(self.c) } else { Operand::Constant(self.c) }
    }
}

/// Rounds a table size up to four significant bits, and packs it into a byte. The rounding must match Lua 5.1's,
/// because a table's capacity affects `pairs` order and the length of a table with holes.
pub(crate) fn pack_size(mut size: usize) -> u8 {
    let mut exponent = 1;
    while size >= 16 {
        size = size.div_ceil(2);
        exponent += 1;
    }
    if size < 8 { size as u8 } else { exponent << 3 | (size as u8 - 8) }
}

#[inline]
pub(crate) fn unpack_size(packed: u8) -> usize {
    if packed < 8 { packed.into() } else { (usize::from(packed & 7) + 8) << ((packed >> 3) - 1) }
}

/// A local variable, and the range of instructions in which it is in scope.
#[derive(Clone, Copy)]
pub(crate) struct LocalVariable {
    pub name: Str,
    pub start: u32,
    pub end: u32,
}

/// The register or upvalue of the enclosing function that a new closure captures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpvalueSource {
    Register(u8),
    Upvalue(u8),
}

#[derive(Clone, Copy)]
pub(crate) struct UpvalueDesc {
    pub name: Str,
    pub origin: UpvalueSource,
}

/// What a function does with extra arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VarargMode {
    Dropped,
    /// The extra arguments are available as `...`.
    Dots,
    /// The function is variadic but its body does not use `...`, so the extra arguments go into the table `arg`, as in
    /// Lua 5.0.
    Table,
}

/// A compiled function.
pub(crate) struct Prototype {
    pub code: MeteredVec<Instruction>,
    /// The line of each instruction.
    pub lines: MeteredVec<u32>,
    pub constants: MeteredVec<Value>,
    pub children: Vec<Rc<Prototype>>,
    pub locals: MeteredVec<LocalVariable>,
    pub captures: MeteredVec<UpvalueDesc>,
    /// The name of the chunk.
    pub source: Str,
    /// The source line where the function is defined, or 0 for a chunk's main function.
    pub line_defined: u32,
    pub parameters: u8,
    /// Registers below this index, other than parameters, are set to nil on entry.
    pub initialized: u8,
    pub registers: u8,
    pub varargs: VarargMode,
    /// The last GC cycle that marked this function.
    pub marked_in: Cell<u64>,
    /// Counts the size of this struct against the memory limit.
    pub _reservation: MemoryReservation,
}

impl Prototype {
    /// Returns the local variables in scope at instruction `pc`, in register order.
    pub(crate) fn locals_at(&self, pc: usize) -> impl Iterator<Item = &LocalVariable> {
        let started = self.locals.iter().take_while(move |local| local.start as usize <= pc);
        started.filter(move |local| pc < local.end as usize)
    }
}
