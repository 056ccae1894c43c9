//! Detects whether functions can keep state between calls.

use crate::Lua;
use crate::code::{Op, Prototype, UpvalueSource};
use crate::heap::objects::{FunctionData, Upvalue};
use crate::value::{Function, ValueView};
use std::collections::HashSet;
use std::rc::Rc;

impl Lua {
    /// Whether calling one of these functions may affect a later call. The check is conservative: it returns true if a
    /// function assigns to an upvalue, captures a mutable object or mentions `setfenv`. Functions reachable through
    /// upvalues are checked too.
    ///
    /// Requires: the globals are read-only.
    pub fn can_keep_state(&self, functions: impl IntoIterator<Item = Function>) -> bool {
        let mut pending: Vec<Function> = functions.into_iter().collect();
        let mut seen_functions = HashSet::new();
        let mut seen_code = HashSet::new();
        while let Some(function) = pending.pop() {
            let closure = match &self.heap.functions[function.0] {
                FunctionData::Lua(closure) if seen_functions.insert(function.0) => closure,
                FunctionData::Native { state, .. } if !state.is_empty() => return true,
                _ => continue,
            };
            if seen_code.insert(Rc::as_ptr(&closure.prototype))
                && self.changes_outside(&closure.prototype, &vec![true; closure.upvalues.len()])
            {
                return true;
            }
            for &upvalue in &closure.upvalues {
                let Upvalue::Closed(value) = self.heap.upvalues[upvalue] else { return true };
                match value.view() {
                    ValueView::Function(function) => pending.push(function),
                    ValueView::Table(table) if !self.is_readonly(table) => return true,
                    ValueView::Thread(_) => return true,
                    _ => {}
                }
            }
        }
        false
    }

    /// Whether `code` or a nested function mentions `setfenv`, or assigns to a variable that persists between calls.
    /// `outlives_call[i]` is true if upvalue `i` of `code` is such a variable.
    fn changes_outside(&self, code: &Prototype, outlives_call: &[bool]) -> bool {
        let in_child = |child: &Rc<Prototype>| {
            let outlives =
                |origin| matches!(origin, UpvalueSource::Upvalue(at) if outlives_call[usize::from(at)]);
            let captures: Vec<bool> = child.captures.iter().map(|capture| outlives(capture.origin)).collect();
            self.changes_outside(child, &captures)
        };
        code.code.iter().any(|step| step.op == Op::SetUpvalue && outlives_call[usize::from(step.b)])
            || code
                .constants
                .iter()
                .filter_map(|value| value.as_str())
                .any(|text| self.bytes(text) == b"setfenv")
            || code.children.iter().any(in_child)
    }
}

#[cfg(test)]
mod tests {
    use crate::Lua;

    #[test]
    fn only_what_outlives_a_call_is_state() {
        for (code, expected) in [
            ("local max = 3 local function f() return max end return function() return f() end", false),
            ("return function() local n = 0 local function add() n = n + 1 end add() return n end", false),
            ("local function f(n) return n > 0 and f(n - 1) end return f", false),
            ("local n = 0 return function() n = n + 1 end", true),
            ("local n = 0 return function() (function() n = 1 end)() end", true),
            ("local t = {} local function f() return t end return function() f().x = 1 end", true),
            ("local words = ('a b'):gmatch('%a') return function() return words() end", true),
            ("return function() setfenv(1, {}) end", true),
        ] {
            let mut lua = Lua::new(1).unwrap();
            let chunk = lua.load(code.as_bytes(), b"=test").unwrap();
            let function = lua.call(chunk, &[]).unwrap().as_function();
            assert_eq!(lua.can_keep_state(function), expected, "{code}");
        }
    }
}
