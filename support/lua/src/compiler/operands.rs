//! Parsed expressions, and code generation that moves their values into registers or operands.

use super::Compiler;
use super::jumps::JumpList;
use crate::code::{Instruction, Op, Operand};
use crate::value::{Result, Value};

/// The kind of an expression, and the location of its value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ExprKind {
    /// An empty list of expressions.
    Nowhere,
    Nil,
    Bool(bool),
    Number(f64),
    Constant(i32),
    /// A variable in this register.
    Local(u8),
    Upvalue(u8),
    /// A global variable. The value is the index of its name in the constant table.
    Global(i32),
    Indexed {
        table: u8,
        key: Operand,
    },
    /// A comparison, which is true if the jump at this position is taken.
    Condition(usize),
    /// The result of the instruction at this position. Its destination register `a` has not been assigned yet.
    Result(usize),
    Register(u8),
    /// The results of the call instruction at this position. The number of results can still be changed.
    Call(usize),
    /// The values of `...`, loaded by the instruction at this position. The number of values can still be changed.
    Vararg(usize),
}

#[derive(Clone, Copy)]
pub(super) struct Expr {
    pub place: ExprKind,
    /// The short-circuit jumps taken when the expression is true.
    pub if_true: JumpList,
    pub if_false: JumpList,
}

impl From<ExprKind> for Expr {
    fn from(place: ExprKind) -> Expr {
        Expr { place, if_true: None, if_false: None }
    }
}

impl Expr {
    pub(super) fn has_jumps(&self) -> bool {
        self.if_true.is_some() || self.if_false.is_some()
    }

    pub(super) fn numeral(&self) -> Option<f64> {
        match self.place {
            ExprKind::Number(number) if !self.has_jumps() => Some(number),
            _ => None,
        }
    }

    /// Whether the expression can have any number of values.
    pub(super) fn is_multiple(&self) -> bool {
        matches!(self.place, ExprKind::Call(_) | ExprKind::Vararg(_))
    }
}

impl Compiler<'_> {
    /// Frees the register of a temporary value.
    pub(super) fn release_expr(&mut self, expr: &Expr) {
        if let ExprKind::Register(register) = expr.place {
            self.release(Operand::Register(register));
        }
    }

    /// Sets how many values a call or `...` produces. `None` keeps all of them.
    pub(super) fn set_value_count(&mut self, expr: &Expr, count: Option<u8>) -> Result<()> {
        let encoded = count.map_or(0, |count| count + 1);
        match expr.place {
            ExprKind::Call(pc) => self.instruction(pc).c = encoded,
            ExprKind::Vararg(pc) => {
                let first = self.reserve_registers(1)?;
                *self.instruction(pc) = Instruction::new(Op::Vararg, first, encoded, 0);
            }
            _ => {}
        }
        Ok(())
    }

    /// Emits the load of a variable, or truncates a multi-value expression to its first value.
    pub(super) fn read(&mut self, expr: &mut Expr) -> Result<()> {
        expr.place = match expr.place {
            ExprKind::Local(register) => ExprKind::Register(register),
            ExprKind::Upvalue(index) => ExprKind::Result(self.emit(Op::GetUpvalue, 0, index, 0)?),
            ExprKind::Global(name) => ExprKind::Result(self.emit_x(Op::GetGlobal, 0, name)?),
            ExprKind::Indexed { table, key } => {
                let table = Operand::Register(table);
                self.release(key);
                self.release(table);
                ExprKind::Result(self.emit_instruction(Instruction::with_operands(
                    Op::GetTable,
                    0,
                    table,
                    key,
                ))?)
            }
            ExprKind::Call(pc) => ExprKind::Register(self.instruction(pc).a),
            ExprKind::Vararg(pc) => {
                self.instruction(pc).b = 2;
                ExprKind::Result(pc)
            }
            place => place,
        };
        Ok(())
    }

    /// Loads the value into a register on the fall-through path, ignoring the expression's jumps.
    fn load_into(&mut self, expr: &mut Expr, register: u8) -> Result<()> {
        self.read(expr)?;
        match expr.place {
            ExprKind::Nil => self.emit_nil(register, 1)?,
            ExprKind::Bool(is_true) => _ = self.emit(Op::LoadBool, register, is_true.into(), 0)?,
            ExprKind::Constant(index) => _ = self.emit_x(Op::LoadConstant, register, index)?,
            ExprKind::Number(number) => {
                let index = self.constant(number.into())?;
                self.emit_x(Op::LoadConstant, register, index)?;
            }
            ExprKind::Result(pc) => self.instruction(pc).a = register,
            ExprKind::Register(source) if source == register => {}
            ExprKind::Register(source) => _ = self.emit(Op::Move, register, source, 0)?,
            _ => return Ok(()),
        }
        expr.place = ExprKind::Register(register);
        Ok(())
    }

    /// Like [`Compiler::load_into`], but chooses the register and returns it. A temporary register is released
    /// immediately, so only the next instruction may read it.
    pub(super) fn load_for_test(&mut self, expr: &mut Expr) -> Result<u8> {
        let register = match expr.place {
            ExprKind::Register(register) => register,
            _ => self.reserve_registers(1)?,
        };
        self.load_into(expr, register)?;
        self.release_expr(expr);
        Ok(register)
    }

    /// Loads the value into a register on all paths, including the expression's jumps.
    fn put_into(&mut self, expr: &mut Expr, register: u8) -> Result<()> {
        self.load_into(expr, register)?;
        let is_condition = matches!(expr.place, ExprKind::Condition(_));
        if let ExprKind::Condition(jump) = expr.place {
            expr.if_true = self.join_jumps(expr.if_true, Some(jump))?;
        }
        if expr.has_jumps() {
            let mut load_false = 0;
            let mut load_true = 0;
            if self.lacks_value(expr.if_true)? || self.lacks_value(expr.if_false)? {
                let skip = if is_condition { None } else { Some(self.emit_jump()?) };
                load_false = self.label();
                self.emit(Op::LoadBool, register, 0, 1)?;
                load_true = self.label();
                self.emit(Op::LoadBool, register, 1, 0)?;
                self.patch_to_here(skip)?;
            }
            let end = self.label();
            self.patch_with_values(expr.if_false, Some(register), end, load_false)?;
            self.patch_with_values(expr.if_true, Some(register), end, load_true)?;
        }
        *expr = ExprKind::Register(register).into();
        Ok(())
    }

    /// Loads the value into the first free register, and returns that register.
    pub(super) fn put_into_next(&mut self, expr: &mut Expr) -> Result<u8> {
        self.read(expr)?;
        self.release_expr(expr);
        let register = self.reserve_registers(1)?;
        self.put_into(expr, register)?;
        Ok(register)
    }

    /// Returns a register that holds the value, loading it if necessary.
    pub(super) fn put_into_any(&mut self, expr: &mut Expr) -> Result<u8> {
        self.read(expr)?;
        match expr.place {
            ExprKind::Register(register) if !expr.has_jumps() => Ok(register),
            ExprKind::Register(register) if register >= self.function.active => {
                self.put_into(expr, register)?;
                Ok(register)
            }
            _ => self.put_into_next(expr),
        }
    }

    /// Reduces the expression to a single value with no unpatched jumps.
    pub(super) fn settle(&mut self, expr: &mut Expr) -> Result<()> {
        if expr.has_jumps() { self.put_into_any(expr).map(drop) } else { self.read(expr) }
    }

    /// Returns a constant operand if the value is a constant whose index fits in an instruction. Otherwise, loads it
    /// into a register.
    pub(super) fn operand(&mut self, expr: &mut Expr) -> Result<Operand> {
        self.settle(expr)?;
        let literal = match expr.place {
            ExprKind::Nil => Some(Value::NIL),
            ExprKind::Bool(is_true) => Some(is_true.into()),
            ExprKind::Number(number) => Some(number.into()),
            _ => None,
        };
        if let Some(literal) = literal.filter(|_| self.function.prototype.constants.len() <= u8::MAX.into()) {
            expr.place = ExprKind::Constant(self.constant(literal)?);
        }
        match expr.place {
            ExprKind::Constant(index @ ..=255) => Ok(Operand::Constant(index as u8)),
            _ => self.put_into_any(expr).map(Operand::Register),
        }
    }

    /// Emits an assignment of `value` to `variable`. Requires: `variable` is a local, an upvalue, a global or a table
    /// field.
    pub(super) fn store(&mut self, variable: ExprKind, value: &mut Expr) -> Result<()> {
        let instruction = match variable {
            ExprKind::Local(register) => {
                self.release_expr(value);
                return self.put_into(value, register);
            }
            ExprKind::Upvalue(index) => Instruction::new(Op::SetUpvalue, self.put_into_any(value)?, index, 0),
            ExprKind::Global(name) => Instruction::with_x(Op::SetGlobal, self.put_into_any(value)?, name),
            ExprKind::Indexed { table, key } => {
                Instruction::with_operands(Op::SetTable, table, key, self.operand(value)?)
            }
            _ => unreachable!("the parser assigns only to variables"),
        };
        self.emit_instruction(instruction)?;
        self.release_expr(value);
        Ok(())
    }
}
