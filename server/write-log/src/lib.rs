//! The write log: a single ordered sequence of all writes, which replicas and the AOF each read at their own offset. It
//! also serves as the replication backlog.
//!
//! Start with [`WriteLog::append`] and [`WriteLog::read`]. A [`LogCursor`] marks a reader's position, and prevents unread
//! data from being freed. [`AofReplyGate`] delays replies until their writes are in the AOF.
//!
//! `tests/models` checks the concurrency of these files with loom.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod lanes;
mod log;
mod reply_gate;

pub use log::{
    BacklogState, LogAudience, LogCursor, OffsetUnavailable, PING, RangeHandling, SharedBytes, WriteLog,
};
pub use reply_gate::AofReplyGate;
