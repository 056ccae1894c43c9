//! Decides whether a client may write, for its commands, its blocked commands and its scripts.

use super::{Batch, Conditions};
use node::Server;
use protocol::ReplyError;
use session::Session;

/// The conditions under which a write can be refused.
pub(crate) const CONDITIONS: Conditions =
    Conditions::DISK_FAILED.union(Conditions::NEEDS_REPLICAS).union(Conditions::READ_ONLY);

/// The source of a write. When several refusal reasons apply, Redis prioritizes them differently for scripts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Command,
    Script,
}

/// The reason why a client may not write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    DiskFailed,
    TooFewReplicas,
    ReadOnly,
}

impl Refusal {
    #[cold]
    pub fn error(self, server: &Server, batch: &Batch) -> ReplyError {
        match self {
            Refusal::DiskFailed => server.disk.saves().write_refusal(&batch.settings),
            Refusal::TooFewReplicas => ReplyError::NO_REPLICAS,
            Refusal::ReadOnly => ReplyError::READ_ONLY,
        }
    }
}

/// Checks whether a client may write. The master and the AOF always may.
#[inline]
pub(crate) fn check(
    server: &Server,
    batch: &Batch,
    session: &Session,
    writer: Writer,
) -> Result<(), Refusal> {
    if !batch.is(CONDITIONS) || session.must_obey() {
        return Ok(());
    }
    check_server(server, batch, writer)
}

/// Checks whether the server would accept a write of a client now.
pub fn check_now(server: &Server) -> Result<(), Refusal> {
    check_server(server, &Batch::begin(server), Writer::Command)
}

#[inline]
fn check_server(server: &Server, batch: &Batch, writer: Writer) -> Result<(), Refusal> {
    let is_read_only = batch.is(Conditions::READ_ONLY);
    if batch.is(Conditions::DISK_FAILED) && !(is_read_only && writer == Writer::Script) {
        return Err(Refusal::DiskFailed);
    }
    if batch.is(Conditions::NEEDS_REPLICAS)
        && (server.replication.good_replicas() < batch.settings.required_replicas()
            || server.data.commits().lacks_replicas())
    {
        return Err(Refusal::TooFewReplicas);
    }
    if is_read_only { Err(Refusal::ReadOnly) } else { Ok(()) }
}
