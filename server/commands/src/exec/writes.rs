//! Decides whether a client may write. The checks apply to ordinary commands, retried blocking commands and scripts.

use super::{BatchContext, ServerConditions};
use node::Server;
use protocol::ReplyError;
use session::Session;

/// The conditions under which a write can be refused.
pub(crate) const CONDITIONS: ServerConditions =
    ServerConditions::DISK_FAILED.union(ServerConditions::NEEDS_REPLICAS).union(ServerConditions::READ_ONLY);

/// The source of a write. When several refusal reasons apply, Redis prioritizes them differently for scripts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteSource {
    Command,
    Script,
}

/// The reason why a client may not write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteRefusal {
    DiskFailed,
    TooFewReplicas,
    ReadOnly,
}

impl WriteRefusal {
    #[cold]
    pub fn error(self, server: &Server, batch: &BatchContext) -> ReplyError {
        match self {
            WriteRefusal::DiskFailed => server.disk.saves().write_refusal(&batch.settings),
            // Clients with Sentinel support take this code as a reason to ask for the master.
            WriteRefusal::TooFewReplicas if server.is_unconfirmed_member() => ReplyError::fixed(
                "READONLY This master cannot reach a majority of its group, and may have been replaced",
            ),
            WriteRefusal::TooFewReplicas => ReplyError::NO_REPLICAS,
            WriteRefusal::ReadOnly => ReplyError::READ_ONLY,
        }
    }
}

/// Checks whether a client may write. Writes from the master or the AOF are always allowed.
#[inline]
pub(crate) fn check(
    server: &Server,
    batch: &BatchContext,
    session: &Session,
    writer: WriteSource,
) -> Result<(), WriteRefusal> {
    if !batch.is(CONDITIONS) || session.must_obey() {
        return Ok(());
    }
    check_server(server, batch, writer)
}

/// Checks whether the server currently accepts client writes.
pub fn check_now(server: &Server) -> Result<(), WriteRefusal> {
    check_server(server, &BatchContext::begin(server), WriteSource::Command)
}

#[inline]
fn check_server(server: &Server, batch: &BatchContext, writer: WriteSource) -> Result<(), WriteRefusal> {
    let is_read_only = batch.is(ServerConditions::READ_ONLY);
    if batch.is(ServerConditions::DISK_FAILED) && !(is_read_only && writer == WriteSource::Script) {
        return Err(WriteRefusal::DiskFailed);
    }
    if batch.is(ServerConditions::NEEDS_REPLICAS)
        && (server.replication.good_replicas() < batch.settings.required_replicas()
            || server.data.commits().lacks_replicas())
    {
        return Err(WriteRefusal::TooFewReplicas);
    }
    if is_read_only { Err(WriteRefusal::ReadOnly) } else { Ok(()) }
}
