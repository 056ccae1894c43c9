//! The server process: startup, shutdown and the event loops of the IO threads.
//!
//! Start with [`process::serve`], which builds the server, spawns its threads and waits for shutdown. [`process::cli`]
//! parses its command line.
//!
//! [`net`] serves clients: [`net::accept_forever`] accepts connections, and [`net::IoPool`] manages the IO threads. To
//! follow a command from request to reply, read `net/io_thread.rs`, `net/worker.rs` and `net/outbox.rs`.
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic on a write error.

#[macro_use]
extern crate os;

pub mod net;
pub mod process;
