//! Metrics for CLUSTER INFO and for failovers.

use crate::id::Epoch;
use crate::wire::{MESSAGE_TYPES, MessageType};
use std::fmt;

/// Counters for messages, errors and failovers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BusStats {
    sent: [u64; MESSAGE_TYPES],
    received: [u64; MESSAGE_TYPES],
    /// Links that were closed because their output buffer exceeded `cluster-link-sendbuf-limit`.
    pub links_buffer_limit_exceeded: u64,
    /// Messages that could not be decoded.
    pub malformed_frames: u64,
    pub failovers: FailoverStats,
}

impl BusStats {
    pub fn sent(&self, message_type: MessageType) -> u64 {
        self.sent[message_type as usize]
    }

    pub fn received(&self, message_type: MessageType) -> u64 {
        self.received[message_type as usize]
    }

    pub(super) fn count_sent(&mut self, message_type: MessageType) {
        self.sent[message_type as usize] += 1;
    }

    pub(super) fn count_received(&mut self, message_type: MessageType) {
        self.received[message_type as usize] += 1;
    }
}

/// Statistics about the failovers that promoted this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailoverStats {
    pub count: u64,
    pub total_ms: i64,
    pub last: Option<FailoverTiming>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverTiming {
    /// The time from the master's failure, or from CLUSTER FAILOVER, until the promotion.
    pub took_ms: i64,
    pub ended_unix_ms: i64,
}

impl FailoverStats {
    pub fn add(&mut self, failover: FailoverTiming) {
        *self = FailoverStats {
            count: self.count + 1,
            total_ms: self.total_ms + failover.took_ms,
            last: Some(failover),
        };
    }
}

/// The cluster as one node sees it. `Display` returns the text of CLUSTER INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSummary {
    pub is_ok: bool,
    pub slots_assigned: u64,
    pub slots_pfail: u64,
    pub slots_fail: u64,
    /// The number of slots that this node owns.
    pub slots_owned: u64,
    pub known_nodes: u64,
    /// The number of masters with slots.
    pub size: u64,
    pub current_epoch: Epoch,
    pub my_epoch: Epoch,
    /// Message counts by type, omitting zeros.
    pub sent: Vec<(MessageType, u64)>,
    pub received: Vec<(MessageType, u64)>,
    pub links_buffer_limit_exceeded: u64,
}

impl ClusterSummary {
    pub fn slots_ok(&self) -> u64 {
        self.slots_assigned - self.slots_pfail - self.slots_fail
    }
}

impl fmt::Display for ClusterSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster_state:{}\r\n", if self.is_ok { "ok" } else { "fail" })?;
        for (name, value) in [
            ("slots_assigned", self.slots_assigned),
            ("slots_ok", self.slots_ok()),
            ("slots_pfail", self.slots_pfail),
            ("slots_fail", self.slots_fail),
            ("known_nodes", self.known_nodes),
            ("size", self.size),
            ("current_epoch", self.current_epoch.0),
            ("my_epoch", self.my_epoch.0),
        ] {
            write!(f, "cluster_{name}:{value}\r\n")?;
        }
        for (way, counts) in [("sent", &self.sent), ("received", &self.received)] {
            for (kind, count) in counts {
                write!(f, "cluster_stats_messages_{kind}_{way}:{count}\r\n")?;
            }
            write!(
                f,
                "cluster_stats_messages_{way}:{}\r\n",
                counts.iter().map(|(_, count)| count).sum::<u64>()
            )?;
        }
        write!(f, "total_cluster_links_buffer_limit_exceeded:{}\r\n", self.links_buffer_limit_exceeded)
    }
}
