//! Search errors.

use config::strerror;
use protocol::ReplyError;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error(transparent)]
    Query(#[from] search::Error),
    #[error("CLUSTERDOWN The cluster is down")]
    ClusterDown,
    #[error("TRYAGAIN The nodes do not agree about the slots or the index yet")]
    Unsettled,
    #[error("TRYAGAIN The index has a backlog, for which a running transaction or script cannot wait")]
    Backlog,
    /// The queried node lacks the index, or has a different version of it.
    #[error("NOINDEX This node has a different definition of the index")]
    OtherIndex,
    /// The index to drop does not exist. The message must match Redis Stack exactly, because client libraries check for
    /// it.
    #[error("Unknown Index name")]
    NothingToDrop,
    #[error("OOM The index is not complete, because the used memory is above 'maxmemory'")]
    Unfinished,
    #[error("OOM The search needs more memory than 'search-max-memory' or the client's limit allows")]
    TooLarge,
    #[error("OOM The search was stopped, because it kept evicted keys in memory for too long")]
    DelaysEviction,
    #[error("Cursor not found, id: {0}")]
    NoCursor(u64),
    #[error("INDEX_CURSOR_LIMIT of {0} has been reached for an index")]
    TooManyCursors(usize),
    #[error("OOM The open cursors need too much memory")]
    NoRoomForCursor,
    #[error("ERR The shard at {address} does not answer: {}", strerror(.error))]
    Silent { address: String, error: io::Error },
    #[error("ERR The shard at {address} refuses: {reply}")]
    Refused { address: String, reply: String },
    #[error("ERR The shard at {address} refuses: it does not support Balas search")]
    NoSearch { address: String },
    #[error("ERR Too few masters have confirmed the change. It may still take effect")]
    Unconfirmed,
    #[error(transparent)]
    Reply(#[from] ReplyError),
    #[error("ERR Can't start a thread for the search: {}", strerror(.0))]
    NoThread(io::Error),
}

impl SearchError {
    pub const TIMEOUT: SearchError = SearchError::Query(search::Error::Timeout);
}

impl From<SearchError> for ReplyError {
    fn from(error: SearchError) -> ReplyError {
        match error {
            SearchError::Reply(error) => error,
            SearchError::NothingToDrop => {
                ReplyError::new(error.to_string()).with_kind(protocol::ErrorKind::State)
            }
            error => ReplyError::new(error.to_string()),
        }
    }
}
