//! Confirms that this node is still a master, before it [stops waiting](roster::ConfirmedRoster) for a replica.
//!
//! A confirmation consists of [lease](super::lease) grants from a majority of the voters, for requests that were sent
//! after the master asked for it. A grant counts only until it expires, because it may have been delayed. It does not
//! count if its voter has flagged the master FAIL, because a replica can be elected for as long as that flag lasts.

use super::{BusStateMachine, Cx};
use crate::flags::NodeFlags;
use crate::id::{NodeId, NodeIp};
use roster::DropConfirmation;

/// A replica of this master that could be elected in its place.
#[derive(Clone, Debug)]
pub struct ElectableReplica {
    pub id: NodeId,
    pub ip: NodeIp,
    pub port: u16,
    /// Whether the replica is known to be Redis or Valkey.
    pub is_stock: bool,
}

impl BusStateMachine {
    /// Asks all voters for a grant now, because a large cluster renews its leases only about once a second.
    pub fn request_confirmation(&mut self, cx: &mut Cx<'_>) {
        let start = cx.out.len();
        self.confirmation_asked_ms = cx.steady_ms;
        for idx in self.nodes.indices() {
            if idx != self.me && self.exchanges_leases_with(&self.nodes[idx]) {
                self.request_lease(cx, idx, true);
            }
        }
        self.finish_call(cx, start);
    }

    /// Returns the answer to the latest [`BusStateMachine::request_confirmation`].
    pub fn drop_confirmation(&self, steady_ms: i64) -> DropConfirmation {
        // The server learns of a demotion later than this machine does, and must commit nothing in between.
        if !self.me().is_master() {
            return DropConfirmation::Pending;
        }
        let others = || self.nodes.iter().filter(|(idx, node)| *idx != self.me && node.is_voter());
        let is_majority = |others: usize| others + 1 > self.count_masters().0 / 2;
        let capable = others().filter(|(_, node)| node.abilities.grants_leases).count();
        let confirming =
            others().filter(|(_, node)| node.lease.confirms(self.confirmation_asked_ms, steady_ms));
        if !self.needs_lease() || !is_majority(capable) {
            DropConfirmation::NotNeeded
        } else if is_majority(confirming.count()) {
            DropConfirmation::Confirmed
        } else {
            DropConfirmation::Pending
        }
    }

    /// Returns the replicas that could replace this master. Those flagged FAIL count only if there are no others.
    pub fn electable_replicas(&self) -> Vec<ElectableReplica> {
        let replicas = self.me().replicas.iter().map(|idx| &self.nodes[*idx]);
        let (failed, running): (Vec<_>, Vec<_>) =
            replicas.filter(|node| !node.has(NodeFlags::NOFAILOVER)).partition(|node| node.is_failed());
        let electable = if running.is_empty() { failed } else { running };
        Vec::from_iter(electable.into_iter().map(|node| ElectableReplica {
            id: node.id,
            ip: node.address.ip,
            port: self.client_port(&node.address),
            is_stock: node.abilities.is_stock,
        }))
    }
}
