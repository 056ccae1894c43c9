//! The error type shared by the tools, with user-facing messages.

use crate::table::plural;
use client::{Address, ClientError, NodeError, Refusal};
use std::io;
use std::path::PathBuf;

/// The reason why a command has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments are invalid, or do not match the cluster.
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The user has declined the plan.
    #[error("nothing has changed. Answer 'yes' or pass --yes")]
    Declined,
    /// Continuing would cause a loss that the command-line options do not allow, or the user declined one of the steps.
    #[error("{0}")]
    NotApproved(String),
    /// A node is in a transient state, such as a failover.
    #[error("{address} {reason}")]
    NotReady { address: Address, reason: String },
    /// A node is in a state that the user must change.
    #[error("{address} {reason}")]
    Refused { address: Address, reason: String },
    /// Keys exist on both sides of a migration, with different values.
    #[error("{from} and {to} have different values for {}", plural(keys.len(), "key"))]
    Conflict { from: Address, to: Address, keys: Vec<Vec<u8>> },
    /// An atomic slot migration failed without moving any slots. `witness` is the node that reported `reason`.
    #[error(
        "the migration from {from} to {to} failed, and its slots have not moved. {witness} reports: {reason}"
    )]
    Migration { from: Address, to: Address, witness: Address, reason: String },
    #[error("port {port} is in use by another process. {advice}")]
    PortTaken { port: u16, advice: String },
    /// A node failed to start. `output` contains everything that the process printed or logged.
    #[error("the node on port {port} did not start{}", indented(output))]
    DidNotStart { port: u16, output: String },
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: String, path: PathBuf, source: io::Error },
    #[error("gave up after {waited_s} s of waiting for {waited_for}")]
    TimedOut { waited_for: String, waited_s: u64 },
    #[error("interrupted")]
    Interrupted,
    /// The cluster is not healthy, or a test has failed. The details are already printed.
    #[error("{0}")]
    Unhealthy(String),
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        Error::Node(refusal.into())
    }
}

impl Error {
    pub fn file(action: &str, path: impl Into<PathBuf>, source: io::Error) -> Error {
        Error::File { action: action.to_owned(), path: path.into(), source }
    }

    /// Returns the text of an error reply.
    pub fn reply(&self) -> Option<&str> {
        if let Error::Node(NodeError { cause: ClientError::Reply(text), .. }) = self {
            Some(text)
        } else {
            None
        }
    }

    /// Whether this is an error reply, after which the connection can still be used.
    pub fn is_reply(&self) -> bool {
        self.reply().is_some()
    }

    /// Whether the error is known to be transient.
    pub fn is_temporary(&self) -> bool {
        match self {
            Error::NotReady { .. } => true,
            Error::Node(error) => error.cause.is_temporary(),
            _ => false,
        }
    }

    /// Whether a retry is certain to fail. An `ERR` reply is neither permanent nor temporary, because CLUSTER SETSLOT
    /// and MIGRATE also use that code during a failover.
    pub fn is_permanent(&self) -> bool {
        !self.is_temporary() && !matches!(self, Error::Node(error) if error.cause.code() == "ERR")
    }

    pub fn not_ready(address: &Address, reason: impl Into<String>) -> Error {
        Error::NotReady { address: address.clone(), reason: reason.into() }
    }

    pub fn refused(address: &Address, reason: impl Into<String>) -> Error {
        Error::Refused { address: address.clone(), reason: reason.into() }
    }

    pub fn invalid_view(address: &Address) -> Error {
        Error::refused(address, "sent an invalid reply to CLUSTER NODES")
    }
}

fn indented(text: &str) -> String {
    text.lines().flat_map(|line| ["\n    ", line]).collect()
}
