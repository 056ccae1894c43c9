//! TLS for clients, replication, the cluster bus, MIGRATE and the tools. It is built on rustls, but follows OpenSSL's
//! configuration syntax and certificate rules, as Redis does. Start with [`TlsContext::load`].
//!
//! ```text
//!  tls-* directives ─▶ TlsOptions ─▶ TlsContext ─┬─▶ TlsSession   for the IO threads' non-blocking sockets
//!                      (names, files, peers)     ├─▶ Stream       for blocking sockets
//!                                                └─▶ ServerConfig, ClientConfig   for the bus, which runs on tokio
//! ```
//!
//! A [`TlsContext`] is immutable. Reloading certificates creates a new context, while existing connections keep using
//! the old one.

mod failure;
mod error;
mod names;
mod pem;
mod encrypted_keys;
mod signatures;
mod signers;
mod key_exchange;
mod syntax;
mod subjects;
mod certificate;
mod chain;
mod files;
mod host_verification;
mod peers;
mod resumption;
pub mod context;
mod session;
mod stream;

pub use certificate::{Certificate, CertificatePurpose};
pub use chain::TrustStore;
pub use context::{ClientAuth, TlsContext, TlsOptions};
pub use error::TlsError;
pub use failure::{ReadableTlsError, explained};
pub use files::FileStamp;
pub use host_verification::ServerVerifyMode;
pub use peers::{CertificateSummary, CertificateUserField};
pub use rustls;
pub use session::{ReadOutcome, TlsSession, write_some};
pub use stream::MaybeTlsStream;

#[cfg(test)]
mod tests;
