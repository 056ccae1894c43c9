//! `balas record` saves a deployment's data and commands. `balas replay` runs them on Balas and on a reference server,
//! and compares the replies.
//!
//! Start at [`record()`] or [`replay()`].
//!
//! ```text
//!  nodes ──▶ record ──▶ recording ──▶ traffic ──▶ batch ──▶ servers ──▶ judge ──▶ report
//!            MONITOR    files         steps       requests  replies       │         ▲
//!                                                              ▲  copies  │         │
//!                                                              ╰──────────╯        data: the final diff
//! ```
//!
//! `rules` decides how each command is run and compared, and `times` rewrites the arguments that depend on the clock.

#![forbid(unsafe_code)]

mod args;
mod recording;
mod source;
mod record;
mod reply;
mod rules;
mod times;
mod settings;
mod scripts;
mod report;
mod traffic;
mod servers;
mod batch;
mod judge;
mod data;
mod replay;

pub use args::{RecordArgs, ReplayArgs};
pub use record::record;
pub use replay::replay;
pub use times::{TimeArgument, time_argument};
