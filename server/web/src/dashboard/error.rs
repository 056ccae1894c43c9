//! Dashboard request errors. The messages are shown to the user.

use crate::access::AccessError;
use crate::message::{Response, text};
use client::{Address, ClientError};
use hyper::StatusCode;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("There is no such page.")]
    NotFound,
    #[error(
        "The request comes from another website. If a reverse proxy serves this page, add its host name to \
         http-dashboard-hosts."
    )]
    ForeignOrigin,
    #[error("The Balas-Key header is missing. The /api/ routes are reserved for the dashboard.")]
    NoKeyHeader,
    #[error(
        "This user has no password, so it needs a client certificate, but the HTTP port does not request one. \
         Set a password, or set http-tls and http-tls-auth-clients to auto."
    )]
    NoProof,
    #[error("The request body is invalid: {0}.")]
    InvalidBody(serde_json::Error),
    #[error(transparent)]
    Refused(#[from] AccessError),
    #[error("The dashboard connects to the node as a client, so it needs port or tls-port.")]
    NoPort,
    #[error(
        "Too many different logins are using this node's dashboard. Use another node, or try again later."
    )]
    TooManyLogins,
    #[error("No known node has this address.")]
    UnknownNode,
    #[error("Only a cluster node, a member of a group or a Sentinel can start a failover.")]
    NoFailover,
    #[error("No failover was started, because the nodes' roles have changed.")]
    RolesChanged,
    #[error(
        "No failover was started, because it cannot reach the master, a replica or a majority of the voters."
    )]
    CannotFailOver,
    #[error("{address} has refused: {reply}")]
    Reply { address: Address, reply: String },
    #[error("{address} does not answer: {cause}.")]
    NoAnswer { address: Address, cause: ClientError },
    #[error("Internal error: {0}.")]
    Panic(#[from] tokio::task::JoinError),
}

impl Error {
    pub(super) fn of_node(address: Address, cause: ClientError) -> Error {
        match cause {
            ClientError::Reply(reply) => Error::Reply { address, reply: client::printable(reply) },
            cause => Error::NoAnswer { address, cause },
        }
    }

    /// Builds the error response. It omits `WWW-Authenticate`, because the dashboard has its own login form.
    pub(super) fn response(&self) -> Response {
        let status = match self {
            Error::NotFound | Error::UnknownNode => StatusCode::NOT_FOUND,
            Error::InvalidBody(_) => StatusCode::BAD_REQUEST,
            Error::ForeignOrigin | Error::NoKeyHeader | Error::NoProof => StatusCode::FORBIDDEN,
            Error::Refused(refusal) => refusal.status(),
            Error::NoPort | Error::TooManyLogins => StatusCode::SERVICE_UNAVAILABLE,
            Error::NoFailover | Error::RolesChanged | Error::CannotFailOver | Error::Reply { .. } => {
                StatusCode::CONFLICT
            }
            Error::NoAnswer { .. } => StatusCode::BAD_GATEWAY,
            Error::Panic(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        text(status, &self.to_string())
    }
}
