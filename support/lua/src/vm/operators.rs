//! The operators, with coercions and metamethods.
//!
//! `register` parameters identify the register that holds an operand, so that an error can name its variable.

use crate::Lua;
use crate::code::Op;
use crate::heap::MetaField;
use crate::heap::strings::compare;
use crate::meter::CHUNK_LEN;
use crate::number;
use crate::value::{Result, Str, Table, Value, ValueView};
use std::cmp::Ordering;

/// The longest chain of `__index` or `__newindex` tables.
const HANDLERS_MAX: usize = 100;

/// The maximum length of a formatted number.
const NUMBER_MAX_BYTES: usize = 24;

impl Lua {
    /// Returns `object[key]`.
    pub fn index(&mut self, object: impl Into<Value>, key: impl Into<Value>) -> Result<Value> {
        self.index_in(object.into(), key.into(), None)
    }

    pub(crate) fn index_in(
        &mut self,
        mut object: Value,
        key: Value,
        mut register: Option<u8>,
    ) -> Result<Value> {
        for _ in 0..HANDLERS_MAX {
            let value = object.as_table().map(|table| self.raw_get(table, key));
            if let Some(value) = value.filter(|value| !value.is_nil()) {
                return Ok(value);
            }
            let handler = self.heap.metamethod(object, MetaField::Index);
            if handler.is_nil() {
                return value.ok_or_else(|| self.operand_error("index", object, register));
            } else if handler.as_function().is_some() {
                return self.call(handler, &[object, key]);
            }
            self.meter.spend(8);
            object = handler;
            register = None;
        }
        Err(self.runtime_error("loop in gettable"))
    }

    pub(crate) fn set_index_in(
        &mut self,
        mut object: Value,
        key: Value,
        value: Value,
        mut register: Option<u8>,
    ) -> Result<()> {
        for _ in 0..HANDLERS_MAX {
            let handler = self.heap.metamethod(object, MetaField::NewIndex);
            if let Some(table) = object.as_table() {
                if handler.is_nil() || !self.raw_get(table, key).is_nil() {
                    return self.raw_set(table, key, value);
                }
                // Store nil first to match Lua 5.1, which validates the table and key, and allocates the key's slot,
                // before it looks for `__newindex`.
                self.raw_set(table, key, Value::NIL)?;
            } else if handler.is_nil() {
                return Err(self.operand_error("index", object, register));
            }
            if handler.as_function().is_some() {
                return self.call(handler, &[object, key, value]).map(drop);
            }
            self.meter.spend(8);
            object = handler;
            register = None;
        }
        Err(self.runtime_error("loop in settable"))
    }

    #[inline]
    pub(crate) fn check_writable(&mut self, table: Table) -> Result<()> {
        if self.is_readonly(table) {
            Err(self.runtime_error("Attempt to modify a readonly table"))
        } else {
            Ok(())
        }
    }

    /// Calls the left operand's metamethod, falling back to the right operand's.
    fn call_binary(&mut self, event: MetaField, left: Value, right: Value) -> Result<Option<Value>> {
        let mut handler = self.heap.metamethod(left, event);
        if handler.is_nil() {
            handler = self.heap.metamethod(right, event);
        }
        if handler.is_nil() { Ok(None) } else { self.call(handler, &[left, right]).map(Some) }
    }

    /// Computes an arithmetic operation. For the unary [`Op::Negate`], pass the same operand twice.
    pub(crate) fn arithmetic(&mut self, op: Op, operands: [(Value, Option<u8>); 2]) -> Result<Value> {
        let [left, right] = operands;
        let left_number = self.to_number(left.0);
        if let (Some(left), Some(right)) = (left_number, self.to_number(right.0)) {
            return Ok(op.compute(left, right).into());
        }
        let event = match op {
            Op::Add => MetaField::Add,
            Op::Sub => MetaField::Sub,
            Op::Mul => MetaField::Mul,
            Op::Div => MetaField::Div,
            Op::Mod => MetaField::Mod,
            Op::Pow => MetaField::Pow,
            _ => MetaField::Negate,
        };
        let (culprit, register) = if left_number.is_none() { left } else { right };
        let result = self.call_binary(event, left.0, right.0)?;
        result.ok_or_else(|| self.operand_error("perform arithmetic on", culprit, register))
    }

    /// Returns `#value` for a value that is neither a table nor a string.
    pub(crate) fn length_by_handler(&mut self, value: Value, register: u8) -> Result<Value> {
        let result = self.call_binary(MetaField::Length, value, Value::NIL)?;
        result.ok_or_else(|| self.operand_error("get length of", value, Some(register)))
    }

    /// Calls the metamethod of a comparison, if both operands have the same one.
    fn call_comparison(&mut self, event: MetaField, left: Value, right: Value) -> Result<Option<bool>> {
        let handler = self.heap.metamethod(left, event);
        if handler.is_nil() || handler != self.heap.metamethod(right, event) {
            return Ok(None);
        }
        Ok(Some(self.call(handler, &[left, right])?.is_truthy()))
    }

    pub(crate) fn equals(&mut self, left: Value, right: Value) -> Result<bool> {
        if left == right || left.as_table().is_none() || right.as_table().is_none() {
            return Ok(left == right);
        }
        Ok(self.call_comparison(MetaField::Equal, left, right)? == Some(true))
    }

    fn compare_strings(&self, left: Str, right: Str) -> Result<Ordering> {
        compare(&self.meter, self.bytes(left), self.bytes(right))
    }

    #[inline]
    pub(crate) fn is_less(&mut self, left: Value, right: Value) -> Result<bool> {
        let result = match (left.view(), right.view()) {
            (ValueView::Number(left), ValueView::Number(right)) => Some(left < right),
            (ValueView::Str(left), ValueView::Str(right)) => Some(self.compare_strings(left, right)?.is_lt()),
            (ValueView::Table(_), ValueView::Table(_)) => {
                self.call_comparison(MetaField::Less, left, right)?
            }
            _ => None,
        };
        result.ok_or_else(|| self.order_error(left, right))
    }

    pub(crate) fn is_less_or_equal(&mut self, left: Value, right: Value) -> Result<bool> {
        let result = match (left.view(), right.view()) {
            (ValueView::Number(left), ValueView::Number(right)) => Some(left <= right),
            (ValueView::Str(left), ValueView::Str(right)) => Some(self.compare_strings(left, right)?.is_le()),
            (ValueView::Table(_), ValueView::Table(_)) => {
                match self.call_comparison(MetaField::LessEqual, left, right)? {
                    None => self.call_comparison(MetaField::Less, right, left)?.map(|is_greater| !is_greater),
                    result => result,
                }
            }
            _ => None,
        };
        result.ok_or_else(|| self.order_error(left, right))
    }

    /// Concatenates registers `first..=last` from right to left, overwriting them with intermediate results.
    pub(crate) fn concatenate(&mut self, base: usize, first: u8, mut last: u8) -> Result<Value> {
        let is_text = |value: &Value| value.as_str().is_some() || value.as_number().is_some();
        while last > first {
            let operands = &self.stack.values[base + usize::from(first)..=base + usize::from(last)];
            let texts = operands.iter().rev().take_while(|value| is_text(value)).count();
            let end = base + usize::from(last) + 1;
            let result = if texts >= 2 {
                last -= texts as u8 - 1;
                self.join(end - texts..end)?.into()
            } else {
                last -= 1;
                let (left, right) = (self.stack.values[end - 2], self.stack.values[end - 1]);
                let (culprit, register) = if is_text(&left) { (right, last + 1) } else { (left, last) };
                let result = self.call_binary(MetaField::Concat, left, right)?;
                result.ok_or_else(|| self.operand_error("concatenate", culprit, Some(register)))?
            };
            self.stack.values[base + usize::from(last)] = result;
        }
        Ok(self.stack.values[base + usize::from(first)])
    }

    /// Concatenates the strings and numbers at these positions of the stack.
    fn join(&mut self, positions: std::ops::Range<usize>) -> Result<Str> {
        let parts = &self.stack.values[positions];
        let strings = &mut self.heap.strings;
        let len_of = |part: &Value| part.as_str().map_or(NUMBER_MAX_BYTES, |part| strings.text(part).len());
        let len = parts.iter().map(len_of).sum();
        if len <= CHUNK_LEN {
            self.scratch.clear();
            for part in parts {
                match part.as_str() {
                    Some(part) => self.scratch.extend_from_slice(strings.text(part)),
                    None => self.scratch.extend_from_slice(&number::format(part.float())),
                }
            }
            return strings.intern(&self.scratch);
        }
        let mut joined = self.buffer();
        joined.reserve(len)?;
        for &part in parts {
            self.append(&mut joined, part)?;
        }
        self.finish(joined)
    }
}
