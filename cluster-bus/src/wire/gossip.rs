//! Gossip entries: what the sender knows about another node.

use super::header::{id_at, ip_at};
use super::{WireError, u16_at, u32_at};
use crate::flags::NodeFlags;
use crate::id::{NodeId, NodeIp};

/// The size of an encoded gossip entry, in bytes.
pub const GOSSIP_LEN: usize = 104;

/// A gossip entry.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct GossipEntry {
    pub node: NodeId,
    /// The Unix time of the sender's unanswered ping to `node`, or 0 if there is none.
    pub ping_sent_s: u32,
    /// The Unix time at which the sender last received a pong from `node`.
    pub pong_received_s: u32,
    pub ip: NodeIp,
    pub port: u16,
    pub bus_port: u16,
    pub flags: NodeFlags,
    pub second_port: u16,
}

impl GossipEntry {
    pub(super) fn decode(frame: &[u8], at: usize) -> Result<GossipEntry, WireError> {
        Ok(GossipEntry {
            node: id_at(frame, at)?,
            ping_sent_s: u32_at(frame, at + 40)?,
            pong_received_s: u32_at(frame, at + 44)?,
            ip: ip_at(frame, at + 48)?,
            port: u16_at(frame, at + 94)?,
            bus_port: u16_at(frame, at + 96)?,
            flags: NodeFlags::from_bits(u16_at(frame, at + 98)?),
            second_port: u16_at(frame, at + 100)?,
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.node.as_bytes());
        out.extend_from_slice(&self.ping_sent_s.to_be_bytes());
        out.extend_from_slice(&self.pong_received_s.to_be_bytes());
        out.extend_from_slice(self.ip.field());
        out.extend_from_slice(&self.port.to_be_bytes());
        out.extend_from_slice(&self.bus_port.to_be_bytes());
        out.extend_from_slice(&self.flags.bits().to_be_bytes());
        out.extend_from_slice(&self.second_port.to_be_bytes());
        out.extend_from_slice(&[0, 0]);
    }
}
