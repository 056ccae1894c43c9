//! Ping extensions: optional fields after the gossip in PING, PONG and MEET.
//!
//! Each has an 8-byte header (total length, type, zeros), and a payload padded to a multiple of eight bytes. Redis and
//! Valkey share types 0 to 3. Type 4 is a secret in Redis 8 but an address in Valkey, so types 4 to 9 are exchanged
//! only with Valkey and Balas nodes. Types 0xba50 and above are specific to Balas.

use super::header::id_at;
use super::{MessageHeader, WireError, u16_at, u32_at, u64_at};
use crate::id::{Epoch, ID_LEN, MigrationId, NodeId, ShardId};
use crate::in_sync::{InSyncSet, InSyncSetVersion, VotePledge};
use crate::transfer::{SlotTransfer, TransferStage};
use protocol::Slot;
use protocol::slot_set::SlotSet;

const HEAD_LEN: usize = 8;

const HOSTNAME: u16 = 0;
const HUMAN_NODENAME: u16 = 1;
const FORGOTTEN_NODE: u16 = 2;
const SHARD_ID: u16 = 3;
const CLIENT_IPV4: u16 = 4;
const CLIENT_IPV6: u16 = 5;
const CLIENT_TCP_PORT: u16 = 6;
const CLIENT_TLS_PORT: u16 = 7;
const ZONE: u16 = 8;
const REPLICA_PRIORITY: u16 = 9;
const MIGRATING: u16 = 0xba50;
const IMPORTING: u16 = 0xba51;
const PROPOSAL: u16 = 0xba52;
const KNOWN_SET: u16 = 0xba53;
const PLEDGE: u16 = 0xba54;
const ANSWER: u16 = 0xba55;
const TRANSFER: u16 = 0xba56;
const HANDOVER: u16 = 0xba57;
const OVERDUE: u16 = 0xba58;

const STAMP_LEN: usize = 16;

/// Whether an open slot (a slot being moved key by key) is migrating from a node or being imported by it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MigrationDirection {
    Migrating,
    Importing,
}

/// A ping extension.
#[derive(Clone, PartialEq, Debug)]
pub enum PingExtension<'a> {
    /// The announced host name. Since Redis 7.0.
    Hostname(&'a [u8]),
    /// `cluster-announce-human-nodename`, for log lines. Since Redis 7.2.
    HumanNodename(&'a [u8]),
    /// A node removed by CLUSTER FORGET, and the number of seconds until it may be added again. Since Redis 7.2.
    ForgottenNode { node: NodeId, ttl_s: u64 },
    /// The sender's shard ID. Always sent by Redis 7.2 and later.
    ShardId(ShardId),
    /// `cluster-announce-client-ipv4`. Since Valkey 8.
    ClientIpv4(&'a [u8]),
    /// `cluster-announce-client-ipv6`. Since Valkey 8.
    ClientIpv6(&'a [u8]),
    /// `cluster-announce-client-port`. Since Valkey 9.
    ClientTcpPort(u16),
    /// `cluster-announce-client-tls-port`. Since Valkey 9.
    ClientTlsPort(u16),
    /// `availability-zone`. Since Valkey 9.1.
    Zone(&'a [u8]),
    /// `cluster-replica-priority`, if it is not 0. Since Valkey 9.2.
    ReplicaPriority(u32),
    /// The slots that the sender is migrating to `node`, or importing from it.
    OpenSlots { direction: MigrationDirection, node: NodeId, slots: Vec<Slot> },
    /// Asks the receiver to store a new in-sync set (the nodes eligible for promotion) for the sender's shard.
    Proposal(InSyncSet),
    /// The newest in-sync set that the sender knows for a shard.
    KnownSet(InSyncSet),
    /// A pledge: the record of an earlier vote that may have elected a new master. A voter sends its pledges along with
    /// its vote, because the candidate becomes a voter if it wins, and must honor them too.
    VotePledge(VotePledge),
    /// Reports that the sender voted to replace the receiver, and that the candidate should have won by now.
    Overdue(VotePledge),
    /// A voter's response to a proposal or a vote request. `stored` identifies the proposal that the voter saved, and
    /// is `None` when the response accompanies a vote. `backs` lists the masters that the voter recognizes as current
    /// voters, with their epochs.
    Answer { stored: Option<InSyncSetVersion>, backs: Vec<(NodeId, Epoch)> },
    /// One of the shard's atomic migrations, sent by the master to a replica, or echoed back as confirmation.
    Transfer(SlotTransfer),
    /// The sender's stage in an atomic migration, sent to the master on the other side.
    Handover(SlotTransfer),
    /// An extension of an unknown type, which `encode` skips.
    Unknown { extension_type: u16 },
}

impl<'a> PingExtension<'a> {
    /// Decodes the extension at offset `at`. Also returns the offset of the next one.
    pub(super) fn decode(
        frame: &'a [u8],
        header: &MessageHeader<'_>,
        at: usize,
    ) -> Result<(PingExtension<'a>, usize), WireError> {
        let len = u32_at(frame, at)?;
        let extension_type = u16_at(frame, at + 4)?;
        let bad = WireError::BadExtension { at, len };
        if (len as usize) < HEAD_LEN || len % 8 != 0 {
            return Err(bad);
        }
        let Some(end) = at.checked_add(len as usize).filter(|end| *end <= frame.len()) else {
            return Err(bad);
        };
        let payload = &frame[at + HEAD_LEN..end];
        // Cut the frame at the end of this extension, so that reading a field cannot run into the next extension.
        let inside = &frame[..end];
        let extension = match extension_type {
            HOSTNAME => PingExtension::Hostname(up_to_nul(payload)),
            HUMAN_NODENAME => PingExtension::HumanNodename(up_to_nul(payload)),
            FORGOTTEN_NODE => PingExtension::ForgottenNode {
                node: id_at(inside, at + HEAD_LEN)?,
                ttl_s: u64_at(inside, at + HEAD_LEN + 40)?,
            },
            SHARD_ID => PingExtension::ShardId(shard_at(inside, at + HEAD_LEN)?),
            CLIENT_IPV4..=REPLICA_PRIORITY if !header.has_valkey_extensions() => {
                PingExtension::Unknown { extension_type }
            }
            CLIENT_IPV4 => PingExtension::ClientIpv4(up_to_nul(payload)),
            CLIENT_IPV6 => PingExtension::ClientIpv6(up_to_nul(payload)),
            CLIENT_TCP_PORT => PingExtension::ClientTcpPort(u16_at(inside, at + HEAD_LEN)?),
            CLIENT_TLS_PORT => PingExtension::ClientTlsPort(u16_at(inside, at + HEAD_LEN)?),
            ZONE => PingExtension::Zone(up_to_nul(payload)),
            REPLICA_PRIORITY => PingExtension::ReplicaPriority(u32_at(inside, at + HEAD_LEN)?),
            MIGRATING | IMPORTING => {
                let direction = if extension_type == MIGRATING {
                    MigrationDirection::Migrating
                } else {
                    MigrationDirection::Importing
                };
                let count_at = at + HEAD_LEN + ID_LEN;
                let slot = |nth| u16_at(inside, count_at + 2 + nth * 2).ok().and_then(Slot::new);
                let slots = (0..usize::from(u16_at(inside, count_at)?))
                    .map(slot)
                    .collect::<Option<_>>()
                    .ok_or(bad)?;
                PingExtension::OpenSlots { direction, node: id_at(inside, at + HEAD_LEN)?, slots }
            }
            PROPOSAL => PingExtension::Proposal(set_at(inside, at + HEAD_LEN)?),
            KNOWN_SET => PingExtension::KnownSet(set_at(inside, at + HEAD_LEN)?),
            PLEDGE => PingExtension::VotePledge(pledge_at(inside, at + HEAD_LEN)?),
            OVERDUE => PingExtension::Overdue(pledge_at(inside, at + HEAD_LEN)?),
            ANSWER => PingExtension::Answer {
                stored: Some(stamp_at(inside, at + HEAD_LEN)?).filter(|stamp| stamp.version > 0),
                backs: (at + HEAD_LEN + STAMP_LEN..end)
                    .step_by(ID_LEN + 8)
                    .map(|at| Ok((id_at(inside, at)?, Epoch(u64_at(inside, at + ID_LEN)?))))
                    .collect::<Result<_, WireError>>()?,
            },
            TRANSFER => PingExtension::Transfer(transfer_of(payload).ok_or(bad)?),
            HANDOVER => PingExtension::Handover(transfer_of(payload).ok_or(bad)?),
            _ => PingExtension::Unknown { extension_type },
        };
        Ok((extension, end))
    }

    /// Returns whether `encode` writes this extension.
    pub(super) const fn is_known(&self) -> bool {
        !matches!(self, PingExtension::Unknown { .. })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            PingExtension::Hostname(name) => encode_one(HOSTNAME, &[name, &[0]], out),
            PingExtension::HumanNodename(name) => encode_one(HUMAN_NODENAME, &[name, &[0]], out),
            PingExtension::ForgottenNode { node, ttl_s } => {
                encode_one(FORGOTTEN_NODE, &[node.as_bytes(), &ttl_s.to_be_bytes()], out);
            }
            PingExtension::ShardId(id) => encode_one(SHARD_ID, &[id.as_bytes()], out),
            PingExtension::ClientIpv4(ip) => encode_one(CLIENT_IPV4, &[ip, &[0]], out),
            PingExtension::ClientIpv6(ip) => encode_one(CLIENT_IPV6, &[ip, &[0]], out),
            PingExtension::ClientTcpPort(port) => encode_one(CLIENT_TCP_PORT, &[&port.to_be_bytes()], out),
            PingExtension::ClientTlsPort(port) => encode_one(CLIENT_TLS_PORT, &[&port.to_be_bytes()], out),
            PingExtension::Zone(zone) => encode_one(ZONE, &[zone, &[0]], out),
            PingExtension::ReplicaPriority(priority) => {
                encode_one(REPLICA_PRIORITY, &[&priority.to_be_bytes()], out)
            }
            PingExtension::OpenSlots { direction, node, slots } => {
                let extension_type =
                    if *direction == MigrationDirection::Migrating { MIGRATING } else { IMPORTING };
                let numbers: Vec<u8> = slots.iter().flat_map(|slot| slot.get().to_be_bytes()).collect();
                encode_one(
                    extension_type,
                    &[node.as_bytes(), &(slots.len() as u16).to_be_bytes(), &numbers],
                    out,
                );
            }
            PingExtension::Proposal(set) => encode_set(PROPOSAL, set, out),
            PingExtension::KnownSet(set) => encode_set(KNOWN_SET, set, out),
            PingExtension::VotePledge(pledge) => encode_pledge(PLEDGE, pledge, out),
            PingExtension::Overdue(pledge) => encode_pledge(OVERDUE, pledge, out),
            PingExtension::Answer { stored, backs } => {
                let backs: Vec<u8> = backs
                    .iter()
                    .flat_map(|(id, epoch)| [&id.as_bytes()[..], &epoch.0.to_be_bytes()].concat())
                    .collect();
                encode_one(ANSWER, &[&stamp_bytes(stored.unwrap_or_default()), &backs], out);
            }
            PingExtension::Transfer(transfer) => encode_transfer(TRANSFER, transfer, out),
            PingExtension::Handover(transfer) => encode_transfer(HANDOVER, transfer, out),
            PingExtension::Unknown { .. } => {}
        }
    }
}

fn shard_at(bytes: &[u8], at: usize) -> Result<ShardId, WireError> {
    bytes.get(at..at + ID_LEN).and_then(ShardId::parse).ok_or(WireError::BadNodeId { at })
}

fn stamp_at(bytes: &[u8], at: usize) -> Result<InSyncSetVersion, WireError> {
    Ok(InSyncSetVersion { epoch: Epoch(u64_at(bytes, at)?), version: u64_at(bytes, at + 8)? })
}

/// Reads IDs up to the end of the extension.
fn ids_at(bytes: &[u8], at: usize) -> Result<Vec<NodeId>, WireError> {
    (at..bytes.len()).step_by(ID_LEN).map(|at| id_at(bytes, at)).collect()
}

fn set_at(bytes: &[u8], at: usize) -> Result<InSyncSet, WireError> {
    let count_at = at + ID_LEN + STAMP_LEN;
    Ok(InSyncSet {
        shard: shard_at(bytes, at)?,
        stamp: stamp_at(bytes, at + ID_LEN)?,
        false_failovers: u8::try_from(u64_at(bytes, count_at)?).unwrap_or(u8::MAX),
        members: ids_at(bytes, count_at + 8)?,
    })
}

fn stamp_bytes(stamp: InSyncSetVersion) -> Vec<u8> {
    [stamp.epoch.0.to_be_bytes(), stamp.version.to_be_bytes()].concat()
}

fn encode_set(extension_type: u16, set: &InSyncSet, out: &mut Vec<u8>) {
    let members: Vec<u8> = set.members.iter().flat_map(|id| *id.as_bytes()).collect();
    let count = u64::from(set.false_failovers).to_be_bytes();
    encode_one(extension_type, &[set.shard.as_bytes(), &stamp_bytes(set.stamp), &count, &members], out);
}

fn pledge_at(bytes: &[u8], at: usize) -> Result<VotePledge, WireError> {
    Ok(VotePledge {
        shard: shard_at(bytes, at)?,
        candidate: id_at(bytes, at + ID_LEN)?,
        epoch: Epoch(u64_at(bytes, at + 2 * ID_LEN)?),
    })
}

fn encode_pledge(
    extension_type: u16,
    VotePledge { shard, candidate, epoch }: &VotePledge,
    out: &mut Vec<u8>,
) {
    encode_one(extension_type, &[shard.as_bytes(), candidate.as_bytes(), &epoch.0.to_be_bytes()], out);
}

fn transfer_of(payload: &[u8]) -> Option<SlotTransfer> {
    let (ids, rest) = payload.split_at_checked(2 * ID_LEN)?;
    let range = |nth: usize| u16_at(rest, 4 + 4 * nth).ok().zip(u16_at(rest, 6 + 4 * nth).ok());
    Some(SlotTransfer {
        name: MigrationId::parse(&ids[..ID_LEN])?,
        peer: NodeId::parse(&ids[ID_LEN..])?,
        stage: TransferStage::from_number(*rest.first()?)?,
        has_stock_peer: *rest.get(1)? != 0,
        slots: SlotSet::of_ranges((0..usize::from(u16_at(rest, 2).ok()?)).map(range))
            .filter(|slots| !slots.is_empty())?,
    })
}

fn encode_transfer(extension_type: u16, transfer: &SlotTransfer, out: &mut Vec<u8>) {
    let ranges = transfer.slots.ranges();
    let numbers = [ranges.len() as u16]
        .into_iter()
        .chain(ranges.iter().flat_map(|range| [*range.start(), *range.end()]));
    let numbers: Vec<u8> = numbers.flat_map(u16::to_be_bytes).collect();
    let head = [transfer.stage as u8, u8::from(transfer.has_stock_peer)];
    encode_one(extension_type, &[transfer.name.as_bytes(), transfer.peer.as_bytes(), &head, &numbers], out);
}

fn encode_one(extension_type: u16, parts: &[&[u8]], out: &mut Vec<u8>) {
    let payload_len: usize = parts.iter().map(|part| part.len()).sum();
    let padded_len = payload_len.next_multiple_of(8);
    out.extend_from_slice(&((HEAD_LEN + padded_len) as u32).to_be_bytes());
    out.extend_from_slice(&extension_type.to_be_bytes());
    out.extend_from_slice(&[0, 0]);
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out.resize(out.len() + padded_len - payload_len, 0);
}

fn up_to_nul(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().position(|&b| b == 0).unwrap_or(bytes.len())]
}
