//! The order of all writes. Replicas and the AOF read this one log, each at its own offset.
//!
//! `tests/models` tests these files with loom.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod lanes;
mod log;
mod reply_gate;

pub use log::{Audience, Backlog, Cursor, Lost, PING, Part, Shared, WriteLog};
pub use reply_gate::ReplyGate;
