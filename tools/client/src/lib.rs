//! The blocking RESP client that all tools use. It works with any Redis-compatible server.
//!
//! Start at [`Client`], which connects to an [`Address`] using a [`ConnectConfig`]. [`InfoReply`] parses INFO replies.
//!
//! ```text
//!  Router ──▶ Client ──▶ Connection ──▶ Socket
//!  redirects   a node:    buffers, replies,   TCP, Unix sockets,
//!              AUTH, its ID  pushes           TLS, timeouts
//! ```
//!
//! Use the highest layer that fits. All layers block, unless the socket is set to non-blocking.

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

pub use access::{ConnectionSettings, EnvVarError, PlaintextPasswordError};
pub use address::{Address, Endpoint, IpFamily};
pub use connection::Connection;
pub use error::{ClientError, NodeError, Refusable, Refusal};
pub use identity::KnownNodes;
pub use info::{InfoReply, attribute, field, libraries, pairs};
pub use node::{Client, ConnectConfig};
pub use protocol::Value;
pub use router::{ClusterRouter, Redirect};
pub use server_info::{ConnectedReplica, MasterLinkStatus, ReplicationPosition, RestoreState, ServerRole};
pub use socket::{ReplyLimit, Socket, SocketOptions, Timeouts};
pub use text::{printable, printable_key, printable_lines};
pub use tls::{TlsClientConfig, TlsFlags, TlsFlagsError, describe};
pub use uri::{Uri, UriError};
