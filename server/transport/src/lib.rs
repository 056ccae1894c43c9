//! TLS, below everything that speaks: clients, replication, the cluster bus, MIGRATE and `balas cluster`.
//!
//! ```text
//!  tls-* directives ─▶ TlsOptions ─▶ TlsContext ─┬─▶ TlsSession   for sockets of IO threads, which never wait
//!                      (names, files, peers)     ├─▶ Stream       for threads that wait for their socket
//!                                                └─▶ ServerConfig, ClientConfig   for the bus, which runs on tokio
//! ```
//!
//! A [`TlsContext`] never changes. New certificates make a new context, and existing connections keep theirs.

mod failure;
mod error;
mod names;
mod pem;
mod encrypted_keys;
mod signatures;
mod signers;
mod key_exchange;
mod syntax;
mod resources;
mod subjects;
mod certificate;
mod chain;
mod files;
mod expected;
mod peers;
mod resumption;
pub mod context;
mod session;
mod stream;

pub use certificate::{Certificate, Purpose};
pub use chain::Trusted;
pub use context::{ClientAuth, TlsContext, TlsOptions};
pub use error::TlsError;
pub use expected::ServerCheck;
pub use failure::{Failure, explained};
pub use files::FileStamp;
pub use peers::{CertificateName, CertificateSummary};
pub use rustls;
pub use session::{Received, TlsSession, write_some};
pub use stream::Stream;

#[cfg(test)]
mod tests;
