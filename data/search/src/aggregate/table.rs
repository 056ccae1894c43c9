//! The result table of an aggregation, and its encoding as an FT.AGGREGATE or FT.HYBRID reply.

use super::rows::RowQueue;
use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::expression::{BYTES_PER_WORK, Value};
use crate::reply::reply_to;
use protocol::{ReplyWriter, RespVersion};
use std::collections::BTreeSet;

/// How a column appears in the reply.
#[derive(Clone)]
pub(super) enum ReplyColumn {
    Named(Vec<u8>),
    Hidden,
    /// A map (from `LOAD *`) whose entries become properties, unless a named column shadows them.
    Pairs,
}

impl ReplyColumn {
    pub(super) fn name(&self) -> Option<&Vec<u8>> {
        if let ReplyColumn::Named(name) = self { Some(name) } else { None }
    }
}

#[derive(Clone, Default)]
pub struct ResultTable {
    pub(super) columns: Vec<ReplyColumn>,
    pub(super) rows: RowQueue,
}

impl ResultTable {
    pub fn len(&self) -> usize {
        self.rows.len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Frees unused memory, and returns the remaining size in bytes.
    pub fn shrink(&mut self) -> usize {
        let name_bytes: usize = self.columns.iter().filter_map(ReplyColumn::name).map(Vec::len).sum();
        self.rows.shrink() + size_of_val(&self.columns[..]) + name_bytes
    }

    /// Returns an empty cursor page that takes over this table's total row count. The table's own total is reset to 0.
    pub fn start_page(&mut self) -> ResultTable {
        let mut page = ResultTable::default();
        page.rows.total = std::mem::take(&mut self.rows.total);
        page
    }

    /// Moves rows from the front of this table to `page`, until the page has `len` rows.
    pub fn fill(
        &mut self,
        page: &mut ResultTable,
        len: usize,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        page.columns.clone_from(&self.columns);
        if page.is_empty() && self.len() <= len {
            let total = page.rows.total;
            page.rows = std::mem::take(&mut self.rows);
            page.rows.total = total;
        }
        while page.len() < len
            && let Some(row) = self.rows.pop(self.columns.len(), deadline)?
        {
            page.rows.push(&row, deadline)?;
        }
        Ok(())
    }

    /// Removes up to `count` rows, and returns the strings in their last column.
    pub fn take_keys(
        &mut self,
        count: usize,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let mut keys = Vec::new();
        while keys.len() < count
            && let Some(mut row) = self.rows.pop(self.columns.len(), deadline)?
        {
            let Some(Value::Text(key)) = row.pop() else { return Err(Error::DamagedRows) };
            keys.push(key);
        }
        Ok(keys)
    }

    fn total(&self) -> i64 {
        i64::try_from(self.rows.total.max(self.len() as u64)).unwrap_or(i64::MAX)
    }

    /// Appends the reply of FT.AGGREGATE.
    pub fn reply(self, out: &mut Vec<u8>, resp3: bool, is_timed_out: &dyn Fn() -> bool) -> Result<(), Error> {
        let reply = &mut reply_to(out, resp3);
        let total = self.total();
        if !resp3 {
            reply.array(1 + self.len());
            reply.integer(total);
            return self.write_rows(reply, false, is_timed_out);
        }
        reply.map(5);
        reply.simple("attributes");
        reply.array(0);
        reply.simple("format");
        reply.simple("STRING");
        reply.simple("results");
        reply.array(self.len());
        self.write_rows(reply, true, is_timed_out)?;
        reply.simple("total_results");
        reply.integer(total);
        reply.simple("warning");
        reply.array(0);
        Ok(())
    }

    /// Appends the reply of FT.HYBRID.
    pub fn reply_as_hybrid(
        self,
        elapsed_ms: f64,
        out: &mut Vec<u8>,
        resp: RespVersion,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        let reply = &mut ReplyWriter::new(out, resp);
        reply.map(4);
        reply.simple("total_results");
        reply.integer(self.total());
        reply.simple("results");
        reply.array(self.len());
        self.write_rows(reply, false, is_timed_out)?;
        reply.simple("warnings");
        reply.array(0);
        reply.simple("execution_time");
        reply.double_text(&Value::Number(elapsed_ms).shown());
        Ok(())
    }

    fn write_rows(
        mut self,
        reply: &mut ReplyWriter<'_>,
        has_labels: bool,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let names: BTreeSet<_> = self.columns.iter().filter_map(ReplyColumn::name).collect();
        let name_bytes: usize = names.iter().map(|name| name.len()).sum();
        while let Some(row) = self.rows.pop(self.columns.len(), deadline)? {
            deadline.spend(name_bytes / BYTES_PER_WORK)?;
            let mut pairs = Vec::new();
            let mut others = &[][..];
            for (column, value) in self.columns.iter().zip(&row) {
                match (column, value) {
                    (ReplyColumn::Pairs, Value::Map(all)) => others = all,
                    (ReplyColumn::Named(name), _) if *value != Value::Missing => pairs.push((name, value)),
                    _ => {}
                }
            }
            pairs.extend(
                others.iter().filter(|(name, _)| !names.contains(name)).map(|(name, value)| (name, value)),
            );
            if has_labels {
                reply.map(2);
                reply.simple("extra_attributes");
            }
            write_map(reply, pairs.into_iter());
            if has_labels {
                reply.simple("values");
                reply.array(0);
            }
        }
        Ok(())
    }
}

fn write_map<'a>(
    reply: &mut ReplyWriter<'_>,
    pairs: impl ExactSizeIterator<Item = (&'a Vec<u8>, &'a Value)>,
) {
    reply.map(pairs.len());
    for (name, value) in pairs {
        reply.bulk(name);
        write_value(reply, value);
    }
}

fn write_value(reply: &mut ReplyWriter<'_>, value: &Value) {
    match value {
        Value::Missing | Value::Null => reply.null(),
        Value::Number(_) | Value::Integer(..) | Value::Text(_) => reply.bulk(&value.shown()),
        Value::List(items) => {
            reply.array(items.len());
            items.iter().for_each(|item| write_value(reply, item));
        }
        Value::Map(pairs) => write_map(reply, pairs.iter().map(|(name, value)| (name, value))),
    }
}
