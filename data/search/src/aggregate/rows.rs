//! Rows serialized into one buffer, for passing between stages and nodes and for storing in cursors.

use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::expression::{BYTES_PER_WORK, Value};
use crate::limits;
use crate::wire::{WireReader, WireWriter};

/// The format version. Increment it when the encoding, the column order or the reducer states change.
const VERSION: u8 = 1;
/// The type tag for [`Value::Integer`], which [`Value::kind`] does not distinguish from other numbers.
const INTEGER: u8 = 6;
/// The maximum nesting depth of a value. Each stage can add two levels: a list of maps.
const DEPTH_MAX: usize = 2 * limits::STAGES + 4;

pub(super) type Row = Vec<Value>;

/// A FIFO queue of serialized rows.
#[derive(Clone, Default)]
pub struct RowQueue {
    /// The total row count before LIMIT and MAX are applied.
    pub(super) total: u64,
    pub(super) len: usize,
    buffer: WireWriter,
    /// The offset of the first row that has not been popped.
    start: usize,
}

impl RowQueue {
    pub(super) fn push(&mut self, row: &[Value], deadline: &TimeoutChecker<'_>) -> Result<(), Error> {
        let before = self.buffer.0.len();
        self.buffer.list(row, write_value);
        self.len += 1;
        deadline.spend(1 + (self.buffer.0.len() - before) / BYTES_PER_WORK)
    }

    /// Removes the first row and returns it, padded or truncated to `width` columns.
    pub(super) fn pop(&mut self, width: usize, deadline: &TimeoutChecker<'_>) -> Result<Option<Row>, Error> {
        let Some(len) = self.len.checked_sub(1) else { return Ok(None) };
        let mut input = WireReader(&self.buffer.0[self.start..]);
        let mut row = read_row(&mut input)?;
        row.resize(width, Value::Missing);
        let end = self.buffer.0.len() - input.0.len();
        deadline.spend(width + (end - self.start) / BYTES_PER_WORK)?;
        self.len = len;
        self.start = end;
        Ok(Some(row))
    }

    pub(super) fn skip(mut self, count: usize, deadline: &TimeoutChecker<'_>) -> Result<RowQueue, Error> {
        for _ in 0..count.min(self.len) {
            self.pop(1, deadline)?;
        }
        Ok(self)
    }

    /// Frees spare capacity, and also the popped rows once they take up more than half of the buffer. Returns the
    /// remaining size in bytes.
    pub(super) fn shrink(&mut self) -> usize {
        if self.start > self.buffer.0.len() / 2 {
            self.buffer.0.drain(..std::mem::take(&mut self.start));
        }
        self.buffer.0.shrink_to_fit();
        self.buffer.0.len()
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = WireWriter(vec![VERSION]);
        out.number(self.total);
        out.number(self.len as u64);
        out.0.extend_from_slice(&self.buffer.0[self.start..]);
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Option<RowQueue> {
        let mut input = WireReader(bytes.strip_prefix(&[VERSION])?);
        let total = input.number()?;
        let len = input.number()?.try_into().ok()?;
        Some(RowQueue { total, len, buffer: WireWriter(input.0.to_vec()), start: 0 })
    }
}

/// Serializes a value. Equal values produce identical bytes.
pub(super) fn write_value(out: &mut WireWriter, value: &Value) {
    out.0.push(if let Value::Integer(..) = value { INTEGER } else { value.kind() });
    match value {
        Value::Missing | Value::Null => {}
        Value::Number(number) => out.double(if number.is_nan() { f64::NAN } else { number + 0.0 }),
        Value::Integer(nearest, rest) => {
            out.double(*nearest);
            out.number(*rest as u64);
        }
        Value::Text(text) => out.bytes(text),
        Value::List(items) => out.list(items, write_value),
        Value::Map(pairs) => out.list(pairs, |out, (name, value)| {
            out.bytes(name);
            write_value(out, value);
        }),
    }
}

pub(super) fn read_row(input: &mut WireReader<'_>) -> Result<Row, Error> {
    input.list(|input| read_value(input, DEPTH_MAX)).ok_or(Error::DamagedRows)
}

fn read_value(input: &mut WireReader<'_>, depth_left: usize) -> Option<Value> {
    let inner = |input: &mut WireReader<'_>| read_value(input, depth_left.checked_sub(1)?);
    Some(match *input.0.split_off_first()? {
        0 => Value::Missing,
        1 => Value::Null,
        2 => Value::Number(input.double()?),
        3 => Value::Text(input.bytes()?),
        4 => Value::List(input.list(inner)?),
        5 => Value::Map(input.list(|input| Some((input.bytes()?, inner(input)?)))?),
        INTEGER => Value::Integer(input.double()?, input.number()? as i16),
        _ => return None,
    })
}

/// Returns the cost of copying `values`, in the work units that a `TimeoutChecker` counts between timeout checks.
pub(super) fn work(values: &[Value]) -> usize {
    1 + values.iter().map(Value::memory_bytes).sum::<usize>() / BYTES_PER_WORK
}
