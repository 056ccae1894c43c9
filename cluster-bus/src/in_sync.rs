//! The in-sync sets and vote records that masters store for shards with synchronous replication, and their format in
//! nodes.conf.

use crate::id::{Epoch, NodeId, ShardId};
use std::fmt;

/// Orders a shard's in-sync sets: first by epoch, then by version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct InSyncSetVersion {
    /// The configuration epoch of the master that proposed the set.
    pub epoch: Epoch,
    pub version: u64,
}

/// The nodes of a shard that hold every write acknowledged to a client, and may therefore be elected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InSyncSet {
    pub shard: ShardId,
    pub stamp: InSyncSetVersion,
    /// The number of recent failovers that proved unnecessary, because the old master reappeared right afterward.
    pub false_failovers: u8,
    /// The master and the replicas. Empty if the shard has become asynchronous.
    pub members: Vec<NodeId>,
}

/// A master's record that it voted for a candidate. The voter cannot tell whether the candidate won, so it must assume
/// that the shard's master may have been replaced. A pledge never expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VotePledge {
    pub shard: ShardId,
    pub candidate: NodeId,
    pub epoch: Epoch,
}

impl InSyncSet {
    /// Parses `shard:epoch:version:false-failovers:member,member…`.
    pub(crate) fn parse(text: &str) -> Option<InSyncSet> {
        let [shard, epoch, version, false_failovers, members] = text.split(':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        Some(InSyncSet {
            shard: ShardId::parse(shard.as_bytes())?,
            stamp: InSyncSetVersion { epoch: Epoch(epoch.parse().ok()?), version: version.parse().ok()? },
            false_failovers: false_failovers.parse().ok()?,
            members: members
                .split_terminator(',')
                .map(|id| NodeId::parse(id.as_bytes()))
                .collect::<Option<_>>()?,
        })
    }
}

impl fmt::Display for InSyncSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InSyncSet { shard, stamp: InSyncSetVersion { epoch, version }, false_failovers, members } = self;
        let members: Vec<&str> = members.iter().map(NodeId::as_str).collect();
        write!(f, "{shard}:{epoch}:{version}:{false_failovers}:{}", members.join(","))
    }
}

impl VotePledge {
    /// Parses `shard:candidate:epoch`.
    pub(crate) fn parse(text: &str) -> Option<VotePledge> {
        let [shard, candidate, epoch] = text.split(':').collect::<Vec<_>>()[..] else { return None };
        Some(VotePledge {
            shard: ShardId::parse(shard.as_bytes())?,
            candidate: NodeId::parse(candidate.as_bytes())?,
            epoch: Epoch(epoch.parse().ok()?),
        })
    }
}

impl fmt::Display for VotePledge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.shard, self.candidate, self.epoch)
    }
}
