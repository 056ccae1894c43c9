//! Builds the errors raised by the interpreter and by native functions.

use crate::Lua;
use crate::compiler::until_nul;
use crate::value::{Error, Result, Value};

impl Lua {
    /// Builds an error for the running native function to raise. The message is prefixed with the source position of
    /// the call, like `luaL_error`.
    pub fn error(&mut self, text: impl AsRef<[u8]>) -> Error {
        self.error_at(1, &[text.as_ref()])
    }

    /// Returns an error whose text begins with the position of the running Lua code.
    pub(crate) fn runtime_error(&mut self, text: &str) -> Error {
        self.error_at(0, &[text.as_bytes()])
    }

    #[cold]
    pub(crate) fn error_at(&mut self, level: usize, parts: &[&[u8]]) -> Error {
        let mut build = || -> Result<Value> {
            let mut text = self.buffer();
            text.extend(&self.position(level))?;
            parts.iter().try_for_each(|part| text.extend(part))?;
            Ok(self.finish(text)?.into())
        };
        build().map_or_else(|error| error, Error::Raised)
    }

    /// Converts an error to the Lua value that `pcall` returns for it.
    pub fn error_value(&mut self, error: Error) -> Value {
        match error {
            Error::Raised(value) => value,
            other => {
                self.string(other.to_string().as_bytes()).map_or(self.heap.fixed.out_of_memory, Value::from)
            }
        }
    }

    /// Returns the error for an operand of the wrong type. `register`, if known, is used to name the variable.
    #[cold]
    pub(crate) fn operand_error(&mut self, operation: &str, value: Value, register: Option<u8>) -> Error {
        let variable = register.and_then(|register| self.variable_in(self.stack.frames.last()?, register));
        let type_name = value.type_name();
        let Some(variable) = variable else {
            return self.runtime_error(&format!("attempt to {operation} a {type_name} value"));
        };
        let before = format!("attempt to {operation} {} '", variable.kind);
        let after = format!("' (a {type_name} value)");
        self.error_at(0, &[before.as_bytes(), until_nul(&self.name_of(variable)), after.as_bytes()])
    }

    #[cold]
    pub(crate) fn order_error(&mut self, left: Value, right: Value) -> Error {
        let (left, right) = (left.type_name(), right.type_name());
        // Reproduce a Lua 5.1 quirk: it compares only the third letter of the type names, so the message treats
        // "string" and "thread" as the same type.
        self.runtime_error(&if left.as_bytes()[2] == right.as_bytes()[2] {
            format!("attempt to compare two {left} values")
        } else {
            format!("attempt to compare {left} with {right}")
        })
    }

    /// Returns the error for a bad argument of the running native function. Arguments count from 1.
    #[cold]
    pub fn arg_error(&mut self, number: usize, problem: &str) -> Error {
        self.arg_error_with(number, &[problem.as_bytes()])
    }

    pub(crate) fn arg_error_with(&mut self, number: usize, problem: &[&[u8]]) -> Error {
        let variable = self.stack.frames.len().checked_sub(1).and_then(|index| self.callee_name(index));
        let name = variable.map(|variable| self.name_of(variable));
        let name = name.as_deref().map_or(&b"?"[..], until_nul);
        let is_method = variable.is_some_and(|variable| variable.kind == "method");
        let (before, after) = match number.saturating_sub(is_method.into()) {
            0 if is_method => ("calling '".to_owned(), "' on bad self ("),
            number => (format!("bad argument #{number} to '"), "' ("),
        };
        self.error_at(1, &[&[before.as_bytes(), name, after.as_bytes()], problem, &[b")"]].concat())
    }

    /// Returns the error for an argument of the wrong type.
    #[cold]
    pub fn type_error(&mut self, number: usize, expected: &str) -> Error {
        let found = if number > self.arg_count() { "no value" } else { self.arg(number).type_name() };
        self.arg_error(number, &format!("{expected} expected, got {found}"))
    }
}
