//! The client of all tools. It works with every server that speaks RESP.
//!
//! ```text
//!  Router ──▶ Client ──▶ Connection ──▶ Socket
//!  redirects   a node:    buffers, replies,   TCP, Unix sockets,
//!              AUTH, its ID  pushes           TLS, timeouts
//! ```
//!
//! A tool uses the highest layer that fits. All layers wait for their socket, unless it is made non-blocking.

#![forbid(unsafe_code)]

mod clock;
mod text;
pub mod secrets;
mod address;
mod uri;
mod tls;
mod access;
mod error;
mod info;
mod server_info;
pub mod topology;
mod socket;
mod connection;
pub mod snapshot;
mod identity;
mod node;
mod router;

pub use access::{Access, InvalidVariable};
pub use address::{Address, Endpoint, IpFamily};
pub use connection::Connection;
pub use error::{ClientError, NodeError};
pub use identity::KnownNodes;
pub use info::{Info, attribute, field, libraries};
pub use node::{Auth, Client};
pub use protocol::Value;
pub use router::{Redirect, Router};
pub use server_info::{ConnectedReplica, MasterLink, RestoreState, ServerRole};
pub use socket::{ReplyLimit, Socket, SocketOptions, Timeouts};
pub use text::{printable, printable_lines};
pub use tls::{Tls, TlsFlags, TlsFlagsError, describe};
pub use uri::{Uri, UriError};
