//! Parses expressions.

use super::Compiler;
use super::lexer::{Keyword, Token};
use super::operands::{Expr, ExprKind};
use super::operators::{BinaryOp, UNARY_PRIORITY};
use crate::code::{Instruction, LIST_BATCH, Op, Operand, VarargMode, pack_size};
use crate::value::{Result, Str};

/// A table constructor that is being parsed.
struct TableConstructor {
    table: u8,
    /// The number of list items. `fields` counts the keyed entries.
    items: usize,
    fields: usize,
    /// The number of list items not yet stored in the table, including `last`.
    waiting: usize,
    /// The last item, if it is not in a register yet.
    last: Option<Expr>,
}

impl Compiler<'_> {
    pub(super) fn expression(&mut self) -> Result<Expr> {
        self.subexpression(0)
    }

    /// Parses a comma-separated list, and puts all expressions but the last into registers. Returns the last expression
    /// and the number of expressions.
    pub(super) fn expression_list(&mut self) -> Result<(Expr, usize)> {
        let mut last = self.expression()?;
        let mut count = 1;
        while self.accept(Token::Sign(b','))? {
            self.put_into_next(&mut last)?;
            last = self.expression()?;
            count += 1;
        }
        Ok((last, count))
    }

    /// Parses an expression whose operators bind more tightly than `priority`.
    fn subexpression(&mut self, priority: u8) -> Result<Expr> {
        self.descend()?;
        let mut left = match self.token() {
            Token::Word(Keyword::Not) => self.unary(Op::Not),
            Token::Sign(b'-') => self.unary(Op::Negate),
            Token::Sign(b'#') => self.unary(Op::Length),
            Token::Sign(b'{') => self.constructor(),
            Token::Word(Keyword::Function) => self.anonymous_function(),
            _ => self.simple_expression(),
        }?;
        while let Some((operator, _, right)) =
            BinaryOp::of(self.token()).filter(|&(_, left, _)| left > priority)
        {
            self.lexer.advance()?;
            self.begin_binary(operator, &mut left)?;
            let right = self.subexpression(right)?;
            left = self.finish_binary(operator, left, right)?;
        }
        self.depth -= 1;
        Ok(left)
    }

    fn unary(&mut self, op: Op) -> Result<Expr> {
        self.lexer.advance()?;
        let mut operand = self.subexpression(UNARY_PRIORITY)?;
        self.apply_unary(op, &mut operand)?;
        Ok(operand)
    }

    fn simple_expression(&mut self) -> Result<Expr> {
        let place = match self.token() {
            Token::Number(number) => ExprKind::Number(number),
            Token::String(string) => ExprKind::Constant(self.constant(string.into())?),
            Token::Word(Keyword::Nil) => ExprKind::Nil,
            Token::Word(word @ (Keyword::True | Keyword::False)) => ExprKind::Bool(word == Keyword::True),
            Token::Dots => self.dots()?,
            _ => return self.suffixed_expression(),
        };
        self.lexer.advance()?;
        Ok(place.into())
    }

    fn dots(&mut self) -> Result<ExprKind> {
        if self.function.prototype.varargs == VarargMode::Dropped {
            return self.fail("cannot use '...' outside a vararg function");
        }
        self.function.prototype.varargs = VarargMode::Dots;
        self.emit(Op::Vararg, 0, 1, 0).map(ExprKind::Vararg)
    }

    pub(super) fn variable(&mut self) -> Result<Expr> {
        let name = self.expect_name()?;
        self.resolve(name).map(Expr::from)
    }

    /// Parses a name or a parenthesized expression, followed by any number of field accesses, index operations and
    /// calls.
    pub(super) fn suffixed_expression(&mut self) -> Result<Expr> {
        let mut expr = match self.token() {
            Token::Name(_) => self.variable(),
            Token::Sign(b'(') => self.parenthesized(),
            _ => self.fail("unexpected symbol"),
        }?;
        loop {
            expr = match self.token() {
                Token::Sign(b'.') => self.field(expr),
                Token::Sign(b'[') => self.index(expr),
                Token::Sign(b':') => self.method(expr).and_then(|function| self.call(function)),
                Token::Sign(b'(' | b'{') | Token::String(_) => {
                    self.put_into_next(&mut expr).and_then(|function| self.call(function))
                }
                _ => return Ok(expr),
            }?;
        }
    }

    fn parenthesized(&mut self) -> Result<Expr> {
        let line = self.lexer.line;
        self.lexer.advance()?;
        let mut expr = self.expression()?;
        self.expect_closing(Token::Sign(b')'), Token::Sign(b'('), line)?;
        self.read(&mut expr)?;
        Ok(expr)
    }

    fn name_as_key(&mut self) -> Result<Expr> {
        let name = self.expect_name()?;
        self.string_constant(name)
    }

    fn string_constant(&mut self, string: Str) -> Result<Expr> {
        Ok(ExprKind::Constant(self.constant(string.into())?).into())
    }

    /// Parses `[key]`.
    fn bracketed_key(&mut self) -> Result<Expr> {
        self.lexer.advance()?;
        let mut key = self.expression()?;
        self.settle(&mut key)?;
        self.expect(Token::Sign(b']'))?;
        Ok(key)
    }

    /// Parses `.name` or `:name` after a table.
    pub(super) fn field(&mut self, mut table: Expr) -> Result<Expr> {
        let table = self.put_into_any(&mut table)?;
        self.lexer.advance()?;
        let mut key = self.name_as_key()?;
        Ok(ExprKind::Indexed { table, key: self.operand(&mut key)? }.into())
    }

    fn index(&mut self, mut table: Expr) -> Result<Expr> {
        let table = self.put_into_any(&mut table)?;
        let mut key = self.bracketed_key()?;
        Ok(ExprKind::Indexed { table, key: self.operand(&mut key)? }.into())
    }

    /// Parses `:name` before a call. Returns the method's register. The object is in the next register.
    fn method(&mut self, mut object: Expr) -> Result<u8> {
        self.lexer.advance()?;
        let mut key = self.name_as_key()?;
        let object = Operand::Register(self.put_into_any(&mut object)?);
        self.release(object);
        let function = self.reserve_registers(2)?;
        let key = self.operand(&mut key)?;
        self.emit_instruction(Instruction::with_operands(Op::Method, function, object, key))?;
        self.release(key);
        Ok(function)
    }

    /// Parses call arguments, and emits a call to the function in register `function`.
    fn call(&mut self, function: u8) -> Result<Expr> {
        let line = self.lexer.line;
        let mut last = match self.token() {
            Token::Sign(b'(') => self.parenthesized_arguments(),
            Token::Sign(b'{') => self.constructor(),
            Token::String(_) => self.simple_expression(),
            _ => self.fail("function arguments expected"),
        }?;
        if !last.is_multiple() && last.place != ExprKind::Nowhere {
            self.put_into_next(&mut last)?;
        }
        let count = if last.is_multiple() { 0 } else { self.function.free_register - function };
        let pc = self.emit(Op::Call, function, count, 2)?;
        self.set_line(line);
        self.function.free_register = function + 1;
        Ok(ExprKind::Call(pc).into())
    }

    /// Parses `(arguments)`, and returns the last argument.
    fn parenthesized_arguments(&mut self) -> Result<Expr> {
        let line = self.lexer.line;
        if line != self.lexer.previous_line {
            return self.fail("ambiguous syntax (function call x new statement)");
        }
        self.lexer.advance()?;
        let last = if self.token() == Token::Sign(b')') {
            ExprKind::Nowhere.into()
        } else {
            self.expression_list()?.0
        };
        self.set_value_count(&last, None)?;
        self.expect_closing(Token::Sign(b')'), Token::Sign(b'('), line)?;
        Ok(last)
    }

    fn constructor(&mut self) -> Result<Expr> {
        let line = self.lexer.line;
        let pc = self.emit(Op::NewTable, 0, 0, 0)?;
        let table = self.put_into_next(&mut ExprKind::Result(pc).into())?;
        let mut constructor = TableConstructor { table, items: 0, fields: 0, waiting: 0, last: None };
        self.lexer.advance()?;
        while self.token() != Token::Sign(b'}') {
            self.constructor_entry(&mut constructor)?;
            if !self.accept(Token::Sign(b','))? && !self.accept(Token::Sign(b';'))? {
                break;
            }
        }
        self.expect_closing(Token::Sign(b'}'), Token::Sign(b'{'), line)?;
        self.store_last_items(&mut constructor)?;
        *self.instruction(pc) = Instruction::new(
            Op::NewTable,
            table,
            pack_size(constructor.items),
            pack_size(constructor.fields),
        );
        Ok(ExprKind::Register(table).into())
    }

    fn constructor_entry(&mut self, constructor: &mut TableConstructor) -> Result<()> {
        if let Some(mut item) = constructor.last.take() {
            self.put_into_next(&mut item)?;
            if constructor.waiting == LIST_BATCH {
                self.store_items(constructor, LIST_BATCH)?;
            }
        }
        let has_key = match self.token() {
            Token::Name(_) => self.lexer.look_ahead()? == Token::Sign(b'='),
            token => token == Token::Sign(b'['),
        };
        if has_key {
            constructor.fields += 1;
            return self.keyed_entry(constructor.table);
        }
        constructor.last = Some(self.expression()?);
        constructor.items += 1;
        constructor.waiting += 1;
        Ok(())
    }

    fn keyed_entry(&mut self, table: u8) -> Result<()> {
        let free_register = self.function.free_register;
        let mut key =
            if self.token() == Token::Sign(b'[') { self.bracketed_key() } else { self.name_as_key() }?;
        self.expect(Token::Sign(b'='))?;
        let key = self.operand(&mut key)?;
        let mut value = self.expression()?;
        self.store(ExprKind::Indexed { table, key }, &mut value)?;
        self.function.free_register = free_register;
        Ok(())
    }

    fn store_last_items(&mut self, constructor: &mut TableConstructor) -> Result<()> {
        match constructor.last {
            Some(last) if last.is_multiple() => {
                self.set_value_count(&last, None)?;
                self.store_items(constructor, 0)?;
                constructor.items -= 1;
                return Ok(());
            }
            Some(mut last) => _ = self.put_into_next(&mut last)?,
            None => {}
        }
        if constructor.waiting == 0 { Ok(()) } else { self.store_items(constructor, constructor.waiting) }
    }

    /// Emits the instruction that stores the pending list items in the table. A `count` of 0 means all values up to the
    /// top of the stack.
    fn store_items(&mut self, constructor: &mut TableConstructor, count: usize) -> Result<()> {
        let pc =
            self.emit_x(Op::SetList, constructor.table, ((constructor.items - 1) / LIST_BATCH) as i32)?;
        self.instruction(pc).b = count as u8;
        self.function.free_register = constructor.table + 1;
        constructor.waiting = 0;
        Ok(())
    }

    fn anonymous_function(&mut self) -> Result<Expr> {
        self.lexer.advance()?;
        self.function_body(false, self.lexer.line)
    }

    /// Parses a function from its parameters to its `end`.
    pub(super) fn function_body(&mut self, is_method: bool, line: u32) -> Result<Expr> {
        self.open_function(line)?;
        self.parameters(is_method)?;
        self.statements()?;
        self.expect_closing(Token::Word(Keyword::End), Token::Word(Keyword::Function), line)?;
        let child = self.close_function()?;
        Ok(ExprKind::Result(self.emit_x(Op::Closure, 0, child)?).into())
    }

    fn parameters(&mut self, is_method: bool) -> Result<()> {
        self.expect(Token::Sign(b'('))?;
        if is_method {
            self.declare_hidden(&["self"])?;
        }
        let mut count = usize::from(is_method);
        let mut has_dots = false;
        let mut continues = self.token() != Token::Sign(b')');
        while continues {
            has_dots = self.accept(Token::Dots)?;
            if has_dots {
                self.declare_hidden(&["arg"])?;
            } else if let Token::Name(name) = self.token() {
                self.lexer.advance()?;
                self.declare(name)?;
            } else {
                return self.fail("<name> or '...' expected");
            }
            count += 1;
            continues = !has_dots && self.accept(Token::Sign(b','))?;
        }
        self.activate(count);
        self.reserve_registers(count)?;
        let prototype = &mut self.function.prototype;
        prototype.parameters = count as u8 - u8::from(has_dots);
        prototype.initialized = count as u8;
        prototype.varargs = if has_dots { VarargMode::Table } else { VarargMode::Dropped };
        self.expect(Token::Sign(b')'))
    }
}
