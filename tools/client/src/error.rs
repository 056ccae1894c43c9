//! Connection errors, with one-line messages for the user.

use crate::address::Address;
use crate::text::printable;
use crate::tls;
use protocol::{InvalidReply, Slot};
use std::fmt;
use std::io;

/// The error codes that occur during a failover, migration, restart or slow script.
#[rustfmt::skip]
const TEMPORARY_CODES: [&str; 13] = [
    "ASK", "BUSY", "CLUSTERDOWN", "IOERR", "LOADING", "MASTERDOWN", "MOVED", "NOMASTERLINK", "NOREPLICAS", "READONLY",
    "TRYAGAIN", "UNBLOCKED", "UNCOMMITTED",
];

/// The reason why a connection or a command has failed.
#[derive(Debug)]
pub enum ClientError {
    Unreachable(io::Error),
    /// The TLS handshake timed out. This happens on a plaintext Redis port, where the server takes the handshake for an
    /// inline command and waits for its newline.
    NoHandshake {
        waited_s: u64,
    },
    /// The connection was lost. The error kind is `UnexpectedEof` if the node closed it.
    Lost(io::Error),
    /// A plaintext connection ended before any data arrived, which suggests that the node expects TLS.
    NoReply(io::Error),
    NoAnswer {
        waited_s: u64,
    },
    Protocol(InvalidReply),
    /// The nodes redirect the commands for this slot to each other.
    RedirectLoop(Slot),
    /// The address now leads to a different node than on earlier connections.
    OtherNode,
    /// The text of an error reply.
    Reply(String),
}

impl ClientError {
    /// Returns the error code: the first word of an error reply. Empty for other errors.
    pub fn code(&self) -> &str {
        match self {
            ClientError::Reply(text) => text.split(' ').next().unwrap_or(""),
            _ => "",
        }
    }

    /// Whether the node has reached `maxclients`. Matches on the message, because there is no dedicated error code.
    pub fn is_too_many_clients(&self) -> bool {
        matches!(self, ClientError::Reply(text) if text.starts_with("ERR max number of clients"))
    }

    pub fn is_no_such_key(&self) -> bool {
        matches!(self, ClientError::Reply(text) if text == "ERR no such key")
    }

    /// Whether a valid command was refused because it is unknown, renamed or forbidden.
    pub fn is_unavailable(&self) -> bool {
        ["ERR", "NOPERM"].contains(&self.code()) && !self.is_too_many_clients()
    }

    /// Whether a later attempt may succeed, if necessary on a new connection.
    pub fn is_temporary(&self) -> bool {
        match self {
            ClientError::Reply(_) => TEMPORARY_CODES.contains(&self.code()) || self.is_too_many_clients(),
            _ => !matches!(self, ClientError::Protocol(_)),
        }
    }

    /// Whether this is an error reply about the command itself. Failed logins and temporary errors do not count.
    pub fn is_refusal(&self) -> bool {
        matches!(self, ClientError::Reply(_))
            && !self.is_temporary()
            && !["NOAUTH", "WRONGPASS", "DENIED"].contains(&self.code())
    }

    /// Whether FUNCTION LOAD failed because a library or function name already exists. Matches on the message, because
    /// there is no dedicated error code.
    pub fn is_name_taken(&self) -> bool {
        matches!(self, ClientError::Reply(text) if text.ends_with(" already exists"))
    }

    pub fn at(self, address: &Address) -> NodeError {
        NodeError { address: address.clone(), cause: self }
    }
}

/// A cloned [`io::Error`] keeps only its kind and message.
impl Clone for ClientError {
    fn clone(&self) -> ClientError {
        let copy = |error: &io::Error| io::Error::new(error.kind(), tls::describe(error));
        match self {
            ClientError::Unreachable(error) => ClientError::Unreachable(copy(error)),
            ClientError::NoHandshake { waited_s } => ClientError::NoHandshake { waited_s: *waited_s },
            ClientError::Lost(error) => ClientError::Lost(copy(error)),
            ClientError::NoReply(error) => ClientError::NoReply(copy(error)),
            ClientError::NoAnswer { waited_s } => ClientError::NoAnswer { waited_s: *waited_s },
            ClientError::Protocol(invalid) => ClientError::Protocol(*invalid),
            ClientError::RedirectLoop(slot) => ClientError::RedirectLoop(*slot),
            ClientError::OtherNode => ClientError::OtherNode,
            ClientError::Reply(text) => ClientError::Reply(text.clone()),
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientError::Unreachable(error) => write!(f, "cannot connect: {}", tls::describe(error)),
            ClientError::NoAnswer { waited_s } => write!(f, "no answer within {waited_s} s"),
            ClientError::NoHandshake { waited_s } => {
                write!(f, "no TLS handshake within {waited_s} s: the node may not use TLS on this port")
            }
            ClientError::Lost(error) => write!(f, "connection lost: {}", tls::describe(error)),
            ClientError::NoReply(error) => {
                write!(f, "no reply ({error}): if the node uses TLS, pass --tls")
            }
            ClientError::RedirectLoop(slot) => write!(f, "the nodes redirect slot {slot} in a loop"),
            ClientError::OtherNode => f.write_str(
                "an unexpected node answers at this address: the node was restarted or replaced, or this is a load balancer",
            ),
            ClientError::Protocol(invalid) => write!(f, "not a Redis node: it sent {invalid}"),
            ClientError::Reply(_) if self.code() == "NOAUTH" => {
                f.write_str("the node requires a password: pass -a or set REDISCLI_AUTH")
            }
            ClientError::Reply(_) if self.code() == "WRONGPASS" => {
                f.write_str("the node does not accept this password")
            }
            ClientError::Reply(text) => f.write_str(&printable(text)),
        }
    }
}

impl std::error::Error for ClientError {}

/// A [`ClientError`] with the address of its node.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{address}: {cause}")]
pub struct NodeError {
    pub address: Address,
    pub cause: ClientError,
}

/// An error reply that [is a refusal](ClientError::is_refusal). The connection stays usable.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct Refusal(NodeError);

impl Refusal {
    /// Returns the first word of the reply.
    pub fn code(&self) -> &str {
        self.0.cause.code()
    }

    /// Separates a refusal from all other errors.
    pub fn split<T>(result: Result<T, NodeError>) -> Refusable<T> {
        match result {
            Err(error) if error.cause.is_refusal() => Ok(Err(Refusal(error))),
            other => other.map(Ok),
        }
    }
}

impl From<Refusal> for NodeError {
    fn from(refusal: Refusal) -> NodeError {
        refusal.0
    }
}

/// The result of a command that a node may lack or forbid. The outer error means that the node's answer is unknown, so
/// it must never be read as "no".
pub type Refusable<T> = Result<Result<T, Refusal>, NodeError>;

/// Whether `error` is a socket timeout.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock)
}
