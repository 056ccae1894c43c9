//! How a node calls another server: the source address, TLS, the login, timeouts and limits.
//!
//! The cluster bus and Sentinel serve many connections with one thread, so they use only [`Source`].
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod source;
mod wait;
mod route;
mod peer;
mod idle;

pub use idle::IdleConnections;
pub use peer::{Peer, command};
pub use route::Route;
pub use source::Source;
pub use wait::{Patience, TICK, is_temporary, wait_for};
