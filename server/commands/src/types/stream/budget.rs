//! `ReplyBudget`, which limits the entry count and size of an XREAD or XREADGROUP reply.

use super::{no_limit_if_zero, option};
use crate::common::at_least;
use crate::common::prelude::*;
use protocol::ReplyWriter;
use std::cell::Cell;

/// A lower bound on an entry's size in a reply.
const ENTRY_BYTES_MIN: usize = 16;

pub(super) struct ReplyBudget {
    /// COUNT: the maximum number of entries for each stream; 0 for no limit.
    per_stream: usize,
    /// The number of entries that may still be added, across all streams. It starts at MAXCOUNT, and drops to 0 once
    /// the reply reaches MAXSIZE.
    entries_left: Cell<usize>,
    /// MAXSIZE: the limit on the reply size. The entry that reaches or exceeds the limit is still included.
    max_bytes: usize,
    /// The offset of the reply in the output buffer.
    start: usize,
}

impl ReplyBudget {
    pub(super) fn unlimited(reply: &ReplyWriter<'_>) -> ReplyBudget {
        ReplyBudget {
            per_stream: 0,
            entries_left: Cell::new(usize::MAX),
            max_bytes: usize::MAX,
            start: reply.out.len(),
        }
    }

    /// Parses COUNT, MAXCOUNT or MAXSIZE. Returns false if the next argument is none of these.
    pub(super) fn read(&mut self, args: &mut Args<'_>) -> Result<bool, ReplyError> {
        if option(args, "COUNT") {
            self.per_stream = args.i64()?.max(0) as usize;
        } else if option(args, "MAXCOUNT") {
            self.entries_left.set(at_least(args, 1, "ERR MAXCOUNT must be a positive integer")? as usize);
        } else if option(args, "MAXSIZE") {
            self.max_bytes = at_least(args, 1, "ERR MAXSIZE must be a positive integer")? as usize;
        } else {
            return Ok(false);
        }
        if self.entries_left.get() < self.per_stream {
            return Err(ReplyError::fixed("ERR MAXCOUNT must be greater than or equal to COUNT"));
        }
        Ok(true)
    }

    pub(super) fn has_room(&self) -> bool {
        self.entries_left.get() > 0
    }

    /// Returns the maximum number of entries to read from the next stream.
    pub(super) fn count(&self) -> usize {
        no_limit_if_zero(self.per_stream)
            .min(self.entries_left.get())
            .min(self.max_bytes / ENTRY_BYTES_MIN + 1)
    }

    /// Counts an entry that was added to the reply. Returns whether another may follow.
    #[inline]
    pub(super) fn spend(&self, reply: &ReplyWriter<'_>) -> bool {
        let is_full = reply.out.len().saturating_sub(self.start) >= self.max_bytes;
        self.entries_left.set(if is_full { 0 } else { self.entries_left.get() - 1 });
        self.has_room()
    }
}
