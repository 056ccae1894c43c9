//! Code generation for operators.

use super::Compiler;
use super::jumps::JumpList;
use super::lexer::{Keyword, Token};
use super::operands::{Expr, ExprKind};
use crate::code::{Instruction, Op};
use crate::value::Result;

/// The precedence of the unary operators `not`, `-` and `#`.
pub(super) const UNARY_PRIORITY: u8 = 8;

#[derive(Clone, Copy)]
pub(super) enum BinaryOp {
    Arithmetic(Op),
    Concat,
    /// A comparison and its expected result, which is false for `~=`.
    Comparison(Op, bool),
    /// A comparison with swapped operands: `a > b` compiles as `b < a`.
    Mirrored(Op),
    And,
    Or,
}

impl BinaryOp {
    /// Returns the binary operator for a token, with its left and right precedence.
    pub(super) fn of(token: Token) -> Option<(BinaryOp, u8, u8)> {
        Some(match token {
            Token::Sign(b'^') => (BinaryOp::Arithmetic(Op::Pow), 10, 9),
            Token::Sign(b'*') => (BinaryOp::Arithmetic(Op::Mul), 7, 7),
            Token::Sign(b'/') => (BinaryOp::Arithmetic(Op::Div), 7, 7),
            Token::Sign(b'%') => (BinaryOp::Arithmetic(Op::Mod), 7, 7),
            Token::Sign(b'+') => (BinaryOp::Arithmetic(Op::Add), 6, 6),
            Token::Sign(b'-') => (BinaryOp::Arithmetic(Op::Sub), 6, 6),
            Token::Concat => (BinaryOp::Concat, 5, 4),
            Token::Comparison(b'=') => (BinaryOp::Comparison(Op::Equal, true), 3, 3),
            Token::Comparison(b'~') => (BinaryOp::Comparison(Op::Equal, false), 3, 3),
            Token::Sign(b'<') => (BinaryOp::Comparison(Op::Less, true), 3, 3),
            Token::Comparison(b'<') => (BinaryOp::Comparison(Op::LessEqual, true), 3, 3),
            Token::Sign(b'>') => (BinaryOp::Mirrored(Op::Less), 3, 3),
            Token::Comparison(b'>') => (BinaryOp::Mirrored(Op::LessEqual), 3, 3),
            Token::Word(Keyword::And) => (BinaryOp::And, 2, 2),
            Token::Word(Keyword::Or) => (BinaryOp::Or, 1, 1),
            _ => return None,
        })
    }
}

impl Compiler<'_> {
    fn invert(&mut self, jump: usize) {
        self.test_of(jump).a ^= 1;
    }

    /// Emits a jump that is taken if the expression's truthiness equals `truth`.
    fn jump_if(&mut self, expr: &mut Expr, truth: bool) -> Result<JumpList> {
        if let ExprKind::Result(pc) = expr.place
            && let Instruction { op: Op::Not, b, .. } = *self.instruction(pc)
        {
            self.function.prototype.code.pop();
            self.function.prototype.lines.pop();
            return self.emit_test(Instruction::new(Op::Test, b, 0, (!truth).into())).map(Some);
        }
        let register = self.load_for_test(expr)?;
        self.emit_test(Instruction::new(Op::TestSet, u8::MAX, register, truth.into())).map(Some)
    }

    /// Emits code that falls through if the expression is true, and jumps otherwise.
    pub(super) fn continue_if_true(&mut self, expr: &mut Expr) -> Result<()> {
        self.read(expr)?;
        let jump = match expr.place {
            ExprKind::Constant(_) | ExprKind::Number(_) | ExprKind::Bool(true) => None,
            ExprKind::Condition(jump) => {
                self.invert(jump);
                Some(jump)
            }
            _ => self.jump_if(expr, false)?,
        };
        expr.if_false = self.join_jumps(expr.if_false, jump)?;
        self.patch_to_here(expr.if_true.take())
    }

    fn continue_if_false(&mut self, expr: &mut Expr) -> Result<()> {
        self.read(expr)?;
        let jump = match expr.place {
            ExprKind::Nil | ExprKind::Bool(false) => None,
            ExprKind::Condition(jump) => Some(jump),
            _ => self.jump_if(expr, true)?,
        };
        expr.if_true = self.join_jumps(expr.if_true, jump)?;
        self.patch_to_here(expr.if_false.take())
    }

    /// Applies [`Op::Not`], [`Op::Negate`] or [`Op::Length`].
    pub(super) fn apply_unary(&mut self, op: Op, expr: &mut Expr) -> Result<()> {
        expr.place = match (op, expr.numeral()) {
            (Op::Not, _) => return self.apply_not(expr),
            (Op::Negate, Some(number)) => ExprKind::Number(-number),
            _ => {
                let register = self.put_into_any(expr)?;
                self.release_expr(expr);
                ExprKind::Result(self.emit(op, 0, register, 0)?)
            }
        };
        Ok(())
    }

    fn apply_not(&mut self, expr: &mut Expr) -> Result<()> {
        self.read(expr)?;
        match expr.place {
            ExprKind::Nil | ExprKind::Bool(false) => expr.place = ExprKind::Bool(true),
            ExprKind::Constant(_) | ExprKind::Number(_) | ExprKind::Bool(true) => {
                expr.place = ExprKind::Bool(false)
            }
            ExprKind::Condition(jump) => self.invert(jump),
            _ => {
                let register = self.load_for_test(expr)?;
                expr.place = ExprKind::Result(self.emit(Op::Not, 0, register, 0)?);
            }
        }
        std::mem::swap(&mut expr.if_true, &mut expr.if_false);
        self.drop_values(expr.if_false)?;
        self.drop_values(expr.if_true)
    }

    /// Prepares the left operand, before the right one is parsed.
    pub(super) fn begin_binary(&mut self, operator: BinaryOp, left: &mut Expr) -> Result<()> {
        match operator {
            BinaryOp::And => self.continue_if_true(left),
            BinaryOp::Or => self.continue_if_false(left),
            BinaryOp::Concat => self.put_into_next(left).map(drop),
            BinaryOp::Arithmetic(_) if left.numeral().is_some() => Ok(()),
            _ => self.operand(left).map(drop),
        }
    }

    pub(super) fn finish_binary(
        &mut self,
        operator: BinaryOp,
        mut left: Expr,
        mut right: Expr,
    ) -> Result<Expr> {
        match operator {
            BinaryOp::And => {
                self.read(&mut right)?;
                Ok(Expr { if_false: self.join_jumps(right.if_false, left.if_false)?, ..right })
            }
            BinaryOp::Or => {
                self.read(&mut right)?;
                Ok(Expr { if_true: self.join_jumps(right.if_true, left.if_true)?, ..right })
            }
            BinaryOp::Concat => self.concat(&mut left, &mut right).map(Expr::from),
            BinaryOp::Arithmetic(op) => self.arithmetic(op, &mut left, &mut right).map(Expr::from),
            BinaryOp::Comparison(op, _) | BinaryOp::Mirrored(op) => {
                let (b, c) = (self.operand(&mut left)?, self.operand(&mut right)?);
                self.release(c);
                self.release(b);
                let test = match operator {
                    BinaryOp::Comparison(_, holds) => Instruction::with_operands(op, holds.into(), b, c),
                    _ => Instruction::with_operands(op, 1, c, b),
                };
                Ok(ExprKind::Condition(self.emit_test(test)?).into())
            }
        }
    }

    /// Emits a concatenation. A chain such as `a .. b .. c` is merged into a single instruction.
    fn concat(&mut self, left: &mut Expr, right: &mut Expr) -> Result<ExprKind> {
        self.settle(right)?;
        let first = self.put_into_any(left)?;
        if let ExprKind::Result(pc) = right.place
            && self.instruction(pc).op == Op::Concat
        {
            self.release_expr(left);
            self.instruction(pc).b = first;
            return Ok(right.place);
        }
        let last = self.put_into_next(right)?;
        self.release_expr(right);
        self.release_expr(left);
        self.emit(Op::Concat, 0, first, last).map(ExprKind::Result)
    }

    fn arithmetic(&mut self, op: Op, left: &mut Expr, right: &mut Expr) -> Result<ExprKind> {
        if let (Some(left), Some(right)) = (left.numeral(), right.numeral()) {
            let result = op.compute(left, right);
            if !result.is_nan() && (right != 0.0 || op != Op::Div) {
                return Ok(ExprKind::Number(result));
            }
        }
        let (c, b) = (self.operand(right)?, self.operand(left)?);
        self.release(c);
        self.release(b);
        self.emit_instruction(Instruction::with_operands(op, 0, b, c)).map(ExprKind::Result)
    }
}
