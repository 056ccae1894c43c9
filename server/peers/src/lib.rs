//! Outgoing connections to other servers: source address, TLS, authentication, timeouts and limits.
//!
//! Start with [`ConnectOptions::connect`], which opens a socket. [`PeerConnection`] is a blocking client on top of it, and a [`TimeoutPolicy`]
//! decides when to give up. [`IdleConnections`] pools connections for reuse.
//!
//! The cluster bus and Sentinel multiplex many connections on one thread, so they use only [`SourceAddresses`].
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod source;
mod wait;
mod route;
mod peer;
mod idle;

pub use idle::IdleConnections;
pub use peer::{PeerConnection, command};
pub use route::ConnectOptions;
pub use source::SourceAddresses;
pub use wait::{TICK, TimeoutPolicy, is_readable, is_temporary, wait_for};
