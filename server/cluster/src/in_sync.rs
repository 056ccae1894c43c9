//! Applies the state machine's synchronous replication rules to this node's replies and Pub/Sub messages, and obtains
//! the confirmations that other masters need to drop a replica.

use crate::{Cluster, LockedClusterState};
use cluster_bus::NodeId;
use os::clock;
use replication::{CommitRule, PromotableReplica, Voters};
use roster::DropConfirmation;
use session::{CommitTicket, PauseOwner};
use std::sync::atomic::Ordering::Relaxed;
use store::{CommitStatus, PublishedMessage};

impl Cluster {
    /// Copies the state machine's rules to the server: which replicas must acknowledge a write, and until when this
    /// node may serve keys. Must run before a change to these rules is announced on the bus.
    pub(crate) fn follow_commit_rule(&self, core: &mut LockedClusterState) {
        let LockedClusterState { machine, rule, .. } = core;
        self.is_synchronous.store(machine.is_synchronous(), Relaxed);
        self.replication.set_standing_in_shard(machine);
        if machine.commit_rule() != rule.as_ref() {
            *rule = machine.commit_rule().cloned();
            self.replication.set_commit_rule(rule.as_ref().map(|rule| CommitRule {
                awaited: rule.awaited.iter().map(NodeId::to_string).collect(),
                is_in_force: rule.is_stored,
                is_synchronous: true,
                is_overdue: false,
            }));
        }
        let must_wait = rule.is_some() && self.replication.record_overstates_durability();
        self.data
            .holds()
            .defer(PauseOwner::Members, if must_wait { i64::MIN } else { machine.serves_until_ms() });
    }

    /// Asks the state machine to reevaluate which replicas are in sync. Used on masters with synchronous replication.
    pub fn review_replicas(&self, is_busy: bool) {
        self.with(|machine, cx| {
            let (round, acked) = self.replication.round(is_busy);
            let with_id = |(name, offset): (String, u64)| Some((NodeId::parse(name.as_bytes())?, offset));
            machine.review_replicas(cx, round, &acked.into_iter().filter_map(with_id).collect::<Vec<_>>());
        });
    }

    /// Whether this node's shard uses synchronous replication.
    pub fn is_synchronous(&self) -> bool {
        self.is_synchronous.load(Relaxed)
    }

    /// Queues Pub/Sub messages for the other nodes. They are sent in order, once the writes up to `ticket` are
    /// committed (acknowledged by the in-sync replicas), so that subscribers never hear of a write that a failover
    /// could undo.
    pub fn publish_after(&self, ticket: CommitTicket, messages: impl Iterator<Item = PublishedMessage>) {
        self.held_messages.lock().extend(messages.map(|message| (ticket, message)));
        self.publish_committed();
    }

    /// Sends the queued messages whose writes are committed, and discards those whose writes may be lost.
    pub fn publish_committed(&self) {
        let mut held = self.held_messages.lock();
        while let Some((ticket, PublishedMessage { channel, message, is_shard })) = held.front() {
            match self.data.commits().commit_status(*ticket) {
                CommitStatus::Committed => {
                    self.with(|machine, cx| machine.publish(cx, channel, message, *is_shard))
                }
                CommitStatus::Pending => return,
                CommitStatus::Unknown => {}
            }
            held.pop_front();
        }
    }
}

impl Voters for Cluster {
    fn request_confirmation(&self) {
        self.with(|machine, cx| machine.request_confirmation(cx));
    }

    fn confirmation(&self) -> DropConfirmation {
        self.view(|machine| machine.drop_confirmation(clock::steady_ms()))
    }

    fn timeout_ms(&self) -> i64 {
        (self.config.settings_shared().cluster_node_timeout_ms as i64).min(crate::TIME_MAX_MS)
    }

    fn promotable_replicas(&self) -> Vec<PromotableReplica> {
        Vec::from_iter(self.view(|machine| machine.electable_replicas()).into_iter().map(|replica| {
            PromotableReplica {
                name: replica.id.to_string(),
                address: Some(format!("{}:{}", replica.ip, replica.port)),
                is_stock: replica.is_stock,
            }
        }))
    }
}
