//! TLS configuration errors.

use thiserror::Error;

/// An error in the TLS configuration. The message names the offending directive.
#[derive(Debug, Error)]
pub enum TlsError {
    #[error("No {0} configured!")]
    Missing(&'static str),
    #[error(
        "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication or \
         tls-auth-clients are enabled!"
    )]
    NoTrusted,
    #[error(
        "tls-ca-cert-file and tls-ca-cert-dir contain no self-signed root certificate, so no peer certificate \
         can be accepted"
    )]
    NoRoot,
    #[error("Failed to load {directive} '{path}': {reason}")]
    File { directive: &'static str, path: String, reason: String },
    #[error("{directive} '{value}': {reason}")]
    Value { directive: &'static str, value: String, reason: String },
    #[error("{}", crate::failure::describe(.0))]
    Tls(#[from] rustls::Error),
}

impl TlsError {
    /// Returns the directive that has to be corrected.
    pub fn directive(&self) -> &'static str {
        match self {
            TlsError::Missing(directive)
            | TlsError::File { directive, .. }
            | TlsError::Value { directive, .. } => directive,
            TlsError::NoTrusted | TlsError::NoRoot | TlsError::Tls(_) => "tls-ca-cert-file",
        }
    }

    pub(crate) fn file(directive: &'static str, path: &str, reason: String) -> TlsError {
        TlsError::File { directive, path: path.to_owned(), reason }
    }

    pub(crate) fn value(directive: &'static str, value: &str, reason: impl Into<String>) -> TlsError {
        TlsError::Value { directive, value: value.to_owned(), reason: reason.into() }
    }
}
