//! `balas cli`: a client for the command line, with the options and the output of `redis-cli`.
//!
//! ```text
//!  options ──▶ run ──┬──▶ interactive ──▶ session ──▶ link ──▶ client::Connection
//!                    │    prompt, history  one command  login, database, reconnects
//!                    ├──▶ modes: --pipe, --rdb, --scan, --stat, … ──▶ link
//!                    └──▶ operations::manager: --cluster
//! ```
//!
//! **Invariant:** all output passes `output::Console`, which keeps a server's control sequences from a terminal.

#![forbid(unsafe_code)]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic on a write error.

mod clock;
mod words;
mod error;
mod output;
mod options;
mod interrupt;
mod link;
mod docs;
mod modes;
mod session;
mod interactive;
mod run;

pub use docs::Builtin;
pub use options::USAGE;
pub use run::run;
