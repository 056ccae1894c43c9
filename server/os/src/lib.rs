//! Operating system services for a node: clocks, memory, sockets, TLS certificates, logging and shutdown.
//!
//! The modules are mostly independent. The most widely used are [`clock`], [`log`] and [`memory`], which holds the
//! global allocator. [`ClientListeners`] accepts connections, [`Socket`] is a connected socket, and [`ShutdownCoordinator`] coordinates
//! the exit.
#![warn(clippy::print_stdout, clippy::print_stderr)]

/// Prints a line to standard output. Ignores errors.
#[macro_export]
macro_rules! say {
    ($($words:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stdout(), $($words)*);
    }};
}

/// Prints a line to standard error. Ignores errors.
#[macro_export]
macro_rules! complain {
    ($($words:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), $($words)*);
    }};
}

pub mod clock;
pub mod identity;
pub mod data_clock;
pub mod random;
mod endpoints;
mod shrink;
mod socket;
mod text;
pub mod log;
mod files;
pub mod crash;
pub mod partition;
mod listen;
mod http_listeners;
mod memory_limit;
pub mod oom;
mod shutdown;
pub mod supervised;
pub mod title;
mod tls;
pub mod thread_state;
pub mod work_memory;
pub mod memory;
pub mod limits;

pub use endpoints::link_endpoints;
pub use files::{
    check_writable, is_executable, remove_temporary, temporary_background_dump, temporary_dump,
    temporary_full_sync, temporary_received,
};
pub use http_listeners::{HttpListenerEvent, HttpListeners};
pub use listen::{AcceptedConnection, AcceptedStream, ClientListeners, bind_address, bind_each};
pub use memory_limit::{check_maxmemory, explain_percentage};
pub use platform::MULTIPLEXING_API;
pub use shrink::ShrinkIfSparse;
pub use shutdown::{SaveMode, ShutdownCoordinator, ShutdownOptions};
pub use socket::{Socket, write_some};
pub use text::{breaks_line, one_line, truncated};
pub use tls::{ReloadableTlsContext, seconds_left};

/// The Redis version that Balas reports: the newest whose core commands are all implemented. Reporting 8.4 or later
/// would make `redis-cli` move slots with CLUSTER MIGRATION, which Balas supports only between Balas nodes.
pub const REDIS_VERSION: &str = "8.2.3";
/// The Valkey version that Balas reports with `server-identity valkey`, and always to a Valkey master. The master
/// chooses its RDB version by it, so Balas must read all data of that version.
pub const VALKEY_VERSION: &str = "9.2.0";
pub const BALAS_VERSION: &str = env!("CARGO_PKG_VERSION");
