//! What one poll has seen, in the same terms for every kind of deployment. Nodes refer to each other by index.

use crate::overview::{DeploymentKind, NodeRole};
use client::topology::{ClusterNode, SlotRange};
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub(crate) struct Observation {
    pub kind: DeploymentKind,
    /// Whether the Sentinels are the voters of a group.
    pub is_group: bool,
    pub nodes: Vec<ObservedNode>,
    pub shards: Vec<ObservedShard>,
    /// Whether most nodes that answer report that the cluster is down.
    pub is_cluster_down: bool,
    /// The setting that keeps some nodes off the cluster bus, with its remedy.
    pub lockout: Option<String>,
}

#[derive(Clone, Default)]
pub(crate) struct ObservedNode {
    /// The node's ID in the overview. A member of a group is one process, so it also has the ID of its voter.
    pub ids: Vec<String>,
    pub address: String,
    pub role: NodeRole,
    /// Whether the node has been replaced as the master, and has not become a replica.
    pub is_former_master: bool,
    /// The fault that the node's own answer suggests, or the lack of one.
    pub symptom: Option<Fault>,
    pub reason: Option<String>,
    /// Whether the node has accepted a connection from the survey, in this poll or an earlier one.
    pub was_connected: bool,
    /// Whether the voters have agreed that the node has failed.
    pub has_failed: bool,
    pub has_disk_error: bool,
    /// What this node reports about its connections to the others.
    pub contacts: BTreeMap<usize, Contact>,
    /// The master to which this replica has a link.
    pub linked_to: Option<usize>,
    /// How many Sentinels reach this server. Set only if the Sentinels themselves are not queried.
    pub attendance: Option<Attendance>,
}

impl ObservedNode {
    /// Whether the node is known to be running.
    pub(crate) fn answers(&self) -> bool {
        !self.symptom.is_some_and(Fault::may_be_lost)
    }
}

/// A node's fault. Remedies are offered in the order of the variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// The node is running, but has no contact with the others.
    Partitioned,
    Busy,
    Loading,
    /// The node has returned, and the others have not cleared its failure.
    Returning,
    /// The node does not answer. It may be paused, overloaded, behind a partition or without power.
    Silent,
    Stopped,
    /// Another node has taken this node's address, as after a restart without `nodes.conf`.
    Displaced,
    /// A replica that is not queried has left its master.
    Unlisted,
    /// The Sentinels get an error for their pings, because the node cannot write to its disk.
    DiskFailed,
    /// The Sentinels get an error for their pings, for another reason.
    RejectsPings,
    /// The other nodes reach the node, but the survey never has.
    Hidden,
    /// The node rejects the survey's login.
    Refused,
    Syncing,
    /// A replica has no link to its master, although nothing is wrong with the master.
    Unlinked,
}

impl Fault {
    /// Whether the node is out of service, as a master and as a replica.
    pub(super) fn is_disabling(self) -> bool {
        self <= Fault::DiskFailed
    }

    /// Whether the node's process may be gone, and its data with it.
    pub(crate) fn may_be_lost(self) -> bool {
        matches!(self, Fault::Silent | Fault::Stopped | Fault::Displaced | Fault::Unlisted)
    }
}

/// The state of a connection as one end reports it, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Contact {
    Reached,
    /// The connection is closed, but the timeout has not passed.
    Connecting,
    /// The peer replies to pings with an error.
    Rejected,
    /// The peer is marked as failed. This can be hearsay, and outlasts the failure.
    Marked,
    /// The peer has not replied within the timeout.
    Missed,
}

impl Contact {
    /// Reads a line of CLUSTER NODES.
    pub(crate) fn of_cluster_node(peer: &ClusterNode) -> Contact {
        match (peer.is("fail"), peer.is("fail?"), peer.is_connected) {
            (true, ..) => Contact::Marked,
            (_, true, _) => Contact::Missed,
            (.., true) => Contact::Reached,
            _ => Contact::Connecting,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attendance {
    Enough,
    TooFew { heard: usize, needed: usize },
}

#[derive(Clone, Default)]
pub(crate) struct ObservedShard {
    pub slots: Vec<SlotRange>,
    /// The master, if there is one and it holds data.
    pub master: Option<usize>,
    pub replicas: Vec<usize>,
    /// The nodes that vote on a failover. `None` if there are no voters, or not all were queried.
    pub electorate: Option<Electorate>,
    /// Whether the master holds back writes until other nodes confirm its role or its data.
    pub is_waiting: bool,
    /// Whether it does so only to protect them, which `replication-mode async` would end.
    pub is_unconfirmed: bool,
    /// Whether the master answers, and reports that no replica has sent it anything for a while.
    pub hears_no_replica: bool,
    /// Whether the master rejects writes because too few replicas keep up.
    pub needs_replicas: bool,
    /// The replica with the highest offset.
    pub newest_replica: Option<usize>,
    /// Whether the shard is synchronous, and no replica that answers is in its in-sync set.
    pub lacks_in_sync_replica: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Electorate {
    pub voters: Vec<usize>,
    /// The number of votes that a failover needs.
    pub needed: usize,
}
