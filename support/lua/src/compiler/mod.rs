//! Compiles source code in one pass.
//!
//! The parser ([`statements`], [`expressions`]) emits instructions as it reads tokens. It keeps an expression as an
//! [`operands::Expr`] until it knows where the value is needed. The garbage collector does not run during compilation.

mod lexer;
mod function;
mod jumps;
mod operands;
mod operators;
mod expressions;
mod statements;

use crate::code::{Prototype, VarargMode};
use crate::heap::Heap;
use crate::meter::{CHUNK_LEN, ResourceMeter};
use crate::value::{Result, Str};
use function::FunctionState;
use lexer::{Lexer, Token};
use std::rc::Rc;

/// The maximum nesting depth of blocks and expressions, including native calls already on the Rust stack.
const DEPTH_MAX: usize = 200;

struct Compiler<'a> {
    lexer: Lexer<'a>,
    /// The function that is being compiled.
    function: FunctionState,
    /// The enclosing functions, outermost first.
    enclosing: Vec<FunctionState>,
    depth: usize,
}

/// Compiles a chunk. `depth` is the current nesting depth of native calls.
pub(crate) fn compile(
    source: &[u8],
    name: &[u8],
    depth: usize,
    heap: &mut Heap,
    meter: &Rc<ResourceMeter>,
) -> Result<Rc<Prototype>> {
    let name = heap.strings.intern(until_nul(name))?;
    let mut lexer = Lexer::new(source, name, heap, meter);
    let function = FunctionState::new(&mut lexer, 0)?;
    let mut compiler = Compiler { lexer, function, enclosing: Vec::new(), depth };
    compiler.function.prototype.varargs = VarargMode::Dots;
    compiler.lexer.advance()?;
    compiler.statements()?;
    compiler.require(Token::End)?;
    compiler.finish_function()?;
    Ok(Rc::new(compiler.function.prototype))
}

/// Returns the bytes before the first NUL, treating `text` as a C string. The length is capped to bound the time spent
/// on huge names and messages.
pub(crate) fn until_nul(text: &[u8]) -> &[u8] {
    let text = &text[..text.len().min(32 * CHUNK_LEN)];
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

/// Shortens a chunk name for error messages. Syntax errors allow a longer name.
pub(crate) fn short_source(name: &[u8], is_syntax_error: bool) -> Vec<u8> {
    let room = if is_syntax_error { 80 } else { 60 };
    match name {
        [b'=', name @ ..] => name[..name.len().min(room - 1)].to_vec(),
        [b'@', path @ ..] if path.len() > room - 8 => [b"...", &path[path.len() - (room - 8)..]].concat(),
        [b'@', path @ ..] => path.to_vec(),
        _ => {
            let len = name.iter().take(room - 17).take_while(|byte| !matches!(byte, b'\n' | b'\r')).count();
            let end: &[u8] = if len < name.len() { b"...\"]" } else { b"\"]" };
            [b"[string \"", &name[..len], end].concat()
        }
    }
}

impl Compiler<'_> {
    fn token(&self) -> Token {
        self.lexer.token
    }

    /// Consumes the current token if it equals `token`.
    fn accept(&mut self, token: Token) -> Result<bool> {
        let is_there = self.token() == token;
        if is_there {
            self.lexer.advance()?;
        }
        Ok(is_there)
    }

    fn require(&mut self, token: Token) -> Result<()> {
        if self.token() == token { Ok(()) } else { self.fail(&format!("'{token}' expected")) }
    }

    fn expect(&mut self, token: Token) -> Result<()> {
        self.require(token)?;
        self.lexer.advance()
    }

    /// Consumes the token `closing`, or fails. `opening` and `line` identify the matching opening token for the error
    /// message.
    fn expect_closing(&mut self, closing: Token, opening: Token, line: u32) -> Result<()> {
        if self.token() != closing && line != self.lexer.line {
            return self.fail(&format!("'{closing}' expected (to close '{opening}' at line {line})"));
        }
        self.expect(closing)
    }

    fn expect_name(&mut self) -> Result<Str> {
        let Token::Name(name) = self.token() else { return self.fail("'<name>' expected") };
        self.lexer.advance()?;
        Ok(name)
    }

    /// Fails with a syntax error near the current token.
    fn fail<T>(&mut self, problem: &str) -> Result<T> {
        Err(self.lexer.error(problem, Some(self.token())))
    }

    /// Increments the nesting depth, and fails if it exceeds the limit. The caller decrements `depth` when it is done.
    fn descend(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            Err(self.lexer.error("chunk has too many syntax levels", None))
        } else {
            Ok(())
        }
    }
}
