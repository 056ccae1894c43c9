//! Parses statements.

use super::function::BlockScope;
use super::jumps::{JumpList, LIST_END};
use super::lexer::{Keyword, Token};
use super::operands::{Expr, ExprKind};
use super::{Compiler, DEPTH_MAX};
use crate::code::{Op, Operand};
use crate::value::{Result, Str};

const DO: Token = Token::Word(Keyword::Do);
const END: Token = Token::Word(Keyword::End);
const COMMA: Token = Token::Sign(b',');
const ASSIGN: Token = Token::Sign(b'=');

impl Compiler<'_> {
    fn is_block_end(&self) -> bool {
        matches!(
            self.token(),
            Token::Word(Keyword::Else | Keyword::Elseif | Keyword::End | Keyword::Until) | Token::End
        )
    }

    /// Parses the statements up to the end of a block.
    pub(super) fn statements(&mut self) -> Result<()> {
        self.descend()?;
        let mut is_last = false;
        while !is_last && !self.is_block_end() {
            is_last = matches!(self.token(), Token::Word(Keyword::Return | Keyword::Break));
            self.statement()?;
            self.accept(Token::Sign(b';'))?;
            self.function.free_register = self.function.active;
        }
        self.depth -= 1;
        Ok(())
    }

    fn statement(&mut self) -> Result<()> {
        let line = self.lexer.line;
        match self.token() {
            Token::Word(Keyword::If) => self.if_statement(line),
            Token::Word(Keyword::While) => self.while_statement(line),
            Token::Word(Keyword::For) => self.for_statement(line),
            Token::Word(Keyword::Repeat) => self.repeat_statement(line),
            Token::Word(Keyword::Function) => self.function_statement(line),
            Token::Word(Keyword::Local) => self.local_statement(),
            Token::Word(Keyword::Return) => self.return_statement(),
            Token::Word(Keyword::Break) => self.lexer.advance().and_then(|()| self.leave_loop()),
            DO => {
                self.lexer.advance()?;
                self.block()?;
                self.expect_closing(END, DO, line)
            }
            _ => self.expression_statement(),
        }
    }

    fn open_block(&mut self, is_loop: bool) {
        let block =
            BlockScope { outer_locals: self.function.active, is_captured: false, is_loop, breaks: None };
        self.function.blocks.push(block);
    }

    fn close_block(&mut self) -> Result<()> {
        let block = self.function.blocks.pop().expect("a block is open");
        self.deactivate(block.outer_locals);
        if block.is_captured {
            self.emit(Op::Close, block.outer_locals, 0, 0)?;
        }
        self.function.free_register = block.outer_locals;
        self.patch_to_here(block.breaks)
    }

    fn block(&mut self) -> Result<()> {
        self.open_block(false);
        self.statements()?;
        self.close_block()
    }

    /// Parses a condition, and returns the jumps that are taken if it is false.
    fn condition(&mut self) -> Result<JumpList> {
        let mut condition = self.expression()?;
        if condition.place == ExprKind::Nil {
            condition.place = ExprKind::Bool(false);
        }
        self.continue_if_true(&mut condition)?;
        Ok(condition.if_false)
    }

    fn if_statement(&mut self, line: u32) -> Result<()> {
        let mut exits = None;
        loop {
            self.lexer.advance()?;
            let if_false = self.condition()?;
            self.expect(Token::Word(Keyword::Then))?;
            self.block()?;
            if !matches!(self.token(), Token::Word(Keyword::Elseif | Keyword::Else)) {
                exits = self.join_jumps(exits, if_false)?;
                break;
            }
            let exit = self.emit_jump()?;
            exits = self.join_jumps(exits, Some(exit))?;
            self.patch_to_here(if_false)?;
            if self.accept(Token::Word(Keyword::Else))? {
                self.block()?;
                break;
            }
        }
        self.patch_to_here(exits)?;
        self.expect_closing(END, Token::Word(Keyword::If), line)
    }

    fn jump_back(&mut self, target: usize) -> Result<()> {
        let jump = self.emit_jump()?;
        self.patch(Some(jump), target)
    }

    fn while_statement(&mut self, line: u32) -> Result<()> {
        self.lexer.advance()?;
        let start = self.label();
        let exits = self.condition()?;
        self.open_block(true);
        self.expect(DO)?;
        self.block()?;
        self.jump_back(start)?;
        self.expect_closing(END, Token::Word(Keyword::While), line)?;
        self.close_block()?;
        self.patch_to_here(exits)
    }

    fn repeat_statement(&mut self, line: u32) -> Result<()> {
        let start = self.label();
        self.open_block(true);
        self.open_block(false);
        self.lexer.advance()?;
        self.statements()?;
        self.expect_closing(Token::Word(Keyword::Until), Token::Word(Keyword::Repeat), line)?;
        let repeats = self.condition()?;
        if self.function.blocks.last().is_some_and(|block| block.is_captured) {
            // The body's upvalues must be closed both when repeating and when exiting.
            self.leave_loop()?;
            self.patch_to_here(repeats)?;
            self.close_block()?;
            self.jump_back(start)?;
        } else {
            self.close_block()?;
            self.patch(repeats, start)?;
        }
        self.close_block()
    }

    fn leave_loop(&mut self) -> Result<()> {
        let blocks = &self.function.blocks;
        let Some(index) = blocks.iter().rposition(|block| block.is_loop) else {
            return self.fail("no loop to break");
        };
        if blocks[index + 1..].iter().any(|block| block.is_captured) {
            self.emit(Op::Close, blocks[index].outer_locals, 0, 0)?;
        }
        let jump = self.emit_jump()?;
        self.function.blocks[index].breaks =
            self.join_jumps(self.function.blocks[index].breaks, Some(jump))?;
        Ok(())
    }

    fn for_statement(&mut self, line: u32) -> Result<()> {
        self.open_block(true);
        self.lexer.advance()?;
        let name = self.expect_name()?;
        match self.token() {
            ASSIGN => self.numeric_for(name, line),
            COMMA | Token::Word(Keyword::In) => self.generic_for(name),
            _ => self.fail("'=' or 'in' expected"),
        }?;
        self.expect_closing(END, Token::Word(Keyword::For), line)?;
        self.close_block()
    }

    fn expression_into_next(&mut self) -> Result<u8> {
        let mut expr = self.expression()?;
        self.put_into_next(&mut expr)
    }

    fn numeric_for(&mut self, name: Str, line: u32) -> Result<()> {
        self.declare_hidden(&["(for index)", "(for limit)", "(for step)"])?;
        self.declare(name)?;
        self.lexer.advance()?;
        let base = self.expression_into_next()?;
        self.expect(COMMA)?;
        self.expression_into_next()?;
        if self.accept(COMMA)? {
            self.expression_into_next()?;
        } else {
            self.put_into_next(&mut ExprKind::Number(1.0).into())?;
        }
        self.activate(3);
        self.expect(DO)?;
        let prepare = self.emit_x(Op::ForPrepare, base, LIST_END)?;
        self.for_body(prepare, 1)?;
        let repeat = self.emit_x(Op::ForLoop, base, LIST_END)?;
        self.set_line(line);
        self.set_target(repeat, prepare + 1)
    }

    fn generic_for(&mut self, name: Str) -> Result<()> {
        let base = self.function.free_register;
        self.declare_hidden(&["(for generator)", "(for state)", "(for control)"])?;
        self.declare(name)?;
        let count = 1 + self.declare_further_names()?;
        self.expect(Token::Word(Keyword::In))?;
        let line = self.lexer.line;
        let (last, values) = self.expression_list()?;
        self.adjust_values(last, values, 3)?;
        self.need_registers(3)?;
        // Discard any values beyond the iterator, the state and the control variable.
        self.function.free_register = base + 3;
        self.activate(3);
        self.expect(DO)?;
        let prepare = self.emit_jump()?;
        self.for_body(prepare, count)?;
        self.emit(Op::ForIn, base, 0, count as u8)?;
        self.set_line(line);
        self.jump_back(prepare + 1)
    }

    /// Parses the body of a loop with `count` variables, and patches the `prepare` jump to land after it.
    fn for_body(&mut self, prepare: usize, count: usize) -> Result<()> {
        self.open_block(false);
        self.activate(count);
        self.reserve_registers(count)?;
        self.block()?;
        self.close_block()?;
        self.patch_to_here(Some(prepare))
    }

    /// Parses and declares any further `, name` items. Returns their count.
    fn declare_further_names(&mut self) -> Result<usize> {
        let mut count = 0;
        while self.accept(COMMA)? {
            let name = self.expect_name()?;
            self.declare(name)?;
            count += 1;
        }
        Ok(count)
    }

    /// Loads `last`, the final expression in a list of `count`, so that the list fills at least `wanted` registers. A
    /// call or `...` is expanded to supply the missing values. Any other expression is followed by nils.
    fn adjust_values(&mut self, mut last: Expr, count: usize, wanted: usize) -> Result<()> {
        let missing = wanted.saturating_sub(count);
        if last.is_multiple() {
            self.set_value_count(&last, Some((wanted + 1).saturating_sub(count) as u8))?;
            return self.reserve_registers(missing).map(drop);
        }
        if last.place != ExprKind::Nowhere {
            self.put_into_next(&mut last)?;
        }
        let first = self.reserve_registers(missing)?;
        if missing == 0 { Ok(()) } else { self.emit_nil(first, missing as u8) }
    }

    fn function_statement(&mut self, line: u32) -> Result<()> {
        self.lexer.advance()?;
        let mut variable = self.variable()?;
        while self.token() == Token::Sign(b'.') {
            variable = self.field(variable)?;
        }
        let is_method = self.token() == Token::Sign(b':');
        if is_method {
            variable = self.field(variable)?;
        }
        let mut function = self.function_body(is_method, line)?;
        self.store(variable.place, &mut function)?;
        self.set_line(line);
        Ok(())
    }

    fn local_statement(&mut self) -> Result<()> {
        self.lexer.advance()?;
        let is_function = self.accept(Token::Word(Keyword::Function))?;
        let name = self.expect_name()?;
        self.declare(name)?;
        if is_function {
            return self.local_function();
        }
        let count = 1 + self.declare_further_names()?;
        let (last, values) =
            if self.accept(ASSIGN)? { self.expression_list()? } else { (ExprKind::Nowhere.into(), 0) };
        self.adjust_values(last, values, count)?;
        self.activate(count);
        Ok(())
    }

    fn local_function(&mut self) -> Result<()> {
        let register = self.reserve_registers(1)?;
        self.activate(1);
        let mut function = self.function_body(false, self.lexer.line)?;
        self.store(ExprKind::Local(register), &mut function)?;
        self.restart_last_local();
        Ok(())
    }

    fn return_statement(&mut self) -> Result<()> {
        self.lexer.advance()?;
        if self.is_block_end() || self.token() == Token::Sign(b';') {
            return self.emit(Op::Return, 0, 1, 0).map(drop);
        }
        let (mut last, count) = self.expression_list()?;
        let (first, encoded_count) = if last.is_multiple() {
            self.set_value_count(&last, None)?;
            if let (ExprKind::Call(pc), 1) = (last.place, count) {
                self.instruction(pc).op = Op::TailCall;
            }
            (self.function.active, 0)
        } else if count == 1 {
            (self.put_into_any(&mut last)?, 2)
        } else {
            self.put_into_next(&mut last)?;
            (self.function.active, count as u8 + 1)
        };
        self.emit(Op::Return, first, encoded_count, 0).map(drop)
    }

    fn expression_statement(&mut self) -> Result<()> {
        let expr = self.suffixed_expression()?;
        if let ExprKind::Call(_) = expr.place {
            self.set_value_count(&expr, Some(0))
        } else {
            self.assignment(expr.place)
        }
    }

    fn assignment(&mut self, first: ExprKind) -> Result<()> {
        let mut targets = self.assignment_targets(first)?;
        self.expect(ASSIGN)?;
        let (mut last, count) = self.expression_list()?;
        if let Some(&target) = targets.last().filter(|_| count == targets.len()) {
            if last.is_multiple() {
                self.read(&mut last)?;
            }
            self.store(target, &mut last)?;
            targets.pop();
        } else {
            self.adjust_values(last, count, targets.len())?;
            self.function.free_register -= count.saturating_sub(targets.len()) as u8;
        }
        for &target in targets.iter().rev() {
            self.store(target, &mut ExprKind::Register(self.function.free_register - 1).into())?;
        }
        Ok(())
    }

    fn assignment_targets(&mut self, first: ExprKind) -> Result<Vec<ExprKind>> {
        let mut targets = Vec::new();
        let mut target = first;
        loop {
            if !matches!(
                target,
                ExprKind::Local(_) | ExprKind::Upvalue(_) | ExprKind::Global(_) | ExprKind::Indexed { .. }
            ) {
                return self.fail("syntax error");
            }
            targets.push(target);
            if !self.accept(COMMA)? {
                return Ok(targets);
            }
            target = self.suffixed_expression()?.place;
            if let ExprKind::Local(register) = target {
                self.preserve(register, &mut targets)?;
            }
            let limit = DEPTH_MAX - self.depth;
            if targets.len() > limit {
                return self.fail_limit(
                    self.function.prototype.line_defined,
                    limit,
                    "variables in assignment",
                );
            }
        }
    }

    /// Handles a multiple assignment that overwrites a local used by an earlier target, as in `t[i], i = 1, 2`. Copies
    /// `variable` to a temporary register, and makes those targets use the copy.
    fn preserve(&mut self, variable: u8, targets: &mut [ExprKind]) -> Result<()> {
        let copy = self.function.free_register;
        let mut is_used = false;
        for target in targets {
            let ExprKind::Indexed { table, key } = target else { continue };
            if *table == variable {
                *table = copy;
                is_used = true;
            }
            if *key == Operand::Register(variable) {
                *key = Operand::Register(copy);
                is_used = true;
            }
        }
        if is_used {
            self.emit(Op::Move, copy, variable, 0)?;
            self.reserve_registers(1)?;
        }
        Ok(())
    }
}
