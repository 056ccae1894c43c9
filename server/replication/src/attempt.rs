//! An attempt to connect to the master. It may change the dataset only while this node still follows that master.

use crate::Replication;
use crate::target::{MasterEndpoint, ReplicationTarget};
use session::ExclusiveGuard;
use stats::ThreadStats;
use std::io;
use std::sync::Arc;
use threads::OrderedGuard;

pub(crate) struct MasterLinkAttempt<'s> {
    pub(crate) replication: &'s Arc<Replication>,
    pub(crate) generation: u64,
    pub(crate) master: MasterEndpoint,
    pub(crate) stats: Arc<ThreadStats>,
}

pub(crate) fn sync_error(text: impl Into<String>) -> io::Error {
    io::Error::other(text.into())
}

impl MasterLinkAttempt<'_> {
    /// Takes exclusive access. Fails if the master has changed, because then this attempt must not change anything.
    pub(crate) fn enter_exclusive(&self) -> io::Result<ExclusiveGuard<'_>> {
        let exclusive = self.replication.gate.enter_exclusive();
        self.still_follows().map(|()| exclusive)
    }

    /// Fails if the master has changed.
    pub(crate) fn still_follows(&self) -> io::Result<()> {
        self.lock_target().map(drop)
    }

    /// Locks the state that records which master this node follows. Fails if the master has changed.
    pub(crate) fn lock_target(&self) -> io::Result<OrderedGuard<'_, ReplicationTarget>> {
        let target = self.replication.target.lock();
        let is_current = target.generation == self.generation;
        is_current.then_some(target).ok_or_else(|| sync_error("the configured master has changed"))
    }
}
