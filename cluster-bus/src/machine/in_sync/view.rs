//! The status and warnings of a synchronous shard, as reported to operators.

use crate::id::NodeId;
use crate::machine::{BusStateMachine, Cx, LogLevel, log};

/// How long storing an in-sync set may take before a warning is shown.
const SLOW_STORE_MS: i64 = 2000;

/// A node's synchronous replication status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum InSyncStatus {
    /// The shard is asynchronous.
    #[default]
    Off,
    /// A master that serves keys.
    Serving,
    /// A master that cannot serve keys yet. A majority of the masters must store its in-sync set, and every replica in
    /// that set must grant it a lease (a temporary promise not to run for election).
    Waiting,
    /// A replica that may be elected.
    Member,
    Outside,
}

/// The in-sync set of a node's shard.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InSyncView {
    pub status: InSyncStatus,
    /// The replicas in the set.
    pub replicas: Vec<NodeId>,
    /// Explains why acknowledged writes are at risk, or what the shard is waiting for.
    pub warning: Option<String>,
}

impl BusStateMachine {
    pub fn in_sync_view(&self, steady_ms: i64) -> InSyncView {
        let warning = self.in_sync_warning(steady_ms);
        if let Some(master) = &self.in_sync.as_master {
            let status = if steady_ms < self.serves_until_ms() {
                InSyncStatus::Serving
            } else {
                InSyncStatus::Waiting
            };
            return InSyncView { status, replicas: master.stored.clone().unwrap_or_default(), warning };
        }
        let Some(set) = self.my_set() else { return InSyncView::default() };
        let status = if self.is_electable_member() == Some(true) {
            InSyncStatus::Member
        } else {
            InSyncStatus::Outside
        };
        InSyncView { status, replicas: set.members[1..].to_vec(), warning }
    }

    fn in_sync_warning(&self, steady_ms: i64) -> Option<String> {
        let Some(master) = &self.in_sync.as_master else {
            let has_failed = self.me().master.is_some_and(|idx| self.nodes[idx].is_failed());
            let waits = (has_failed || self.master_silent_ms().is_some()) && self.in_sync.has_started;
            return (waits && self.is_electable_member() == Some(false)).then(|| {
                "The master does not answer, and this replica may lack acknowledged writes, so it does not take \
                 over. To accept the data loss, run on this node: CLUSTER FAILOVER FORCE"
                    .to_owned()
            });
        };
        if self.is_in_doubt() {
            let id = self.nodes[self.witnesses().next().filter(|_| self.in_sync.has_started)?].id;
            return Some(format!(
                "This master has restarted and may lack acknowledged writes, so it waits for replica {id}. To \
                 accept the data loss, run on this node: CLUSTER FORGET {id}"
            ));
        }
        if master
            .proposal
            .and_then(|proposal| proposal.open_since_ms)
            .is_some_and(|ms| steady_ms - ms > SLOW_STORE_MS)
        {
            if self.in_sync.saved_changes < self.in_sync.changes {
                return Some("This master cannot change its in-sync set, because nodes.conf cannot be saved. Check its disk".to_owned());
            }
            return Some(
                "Most masters have not stored the in-sync set of this shard: they are unreachable, cannot save \
                 nodes.conf, or have voted for an unreachable replica. If that replica is permanently gone, \
                 remove it with CLUSTER FORGET"
                    .to_owned(),
            );
        }
        if !self.me().is_voter() {
            return None;
        }
        if let Some((_, node)) = self.nodes.iter().find(|(_, node)| node.abilities.is_stock) {
            return Some(format!(
                "Node {} is Redis or Valkey, and cannot join or store an in-sync set. Until it is replaced, a \
                 failover can take the node timeout, need an operator, or lose acknowledged writes",
                node.id
            ));
        }
        (self.state.size < 3).then(|| {
            "With fewer than three masters, no replica is elected, and nothing prevents an operator from \
             promoting one that lacks acknowledged writes"
                .to_owned()
        })
    }

    pub(super) fn log_in_sync_warning(&mut self, cx: &mut Cx<'_>) {
        let warning = self.in_sync_warning(cx.steady_ms);
        if warning != self.in_sync.logged_warning {
            if let Some(text) = &warning {
                log(cx, LogLevel::Warning, text.clone());
            }
            self.in_sync.logged_warning = warning;
        }
    }
}
