//! The 2,256-byte message header.

use super::{MessageBody, MessageType, WireError, field, u16_at, u32_at, u64_at};
use crate::flags::NodeFlags;
use crate::id::{Epoch, ID_LEN, NodeId, NodeIp};
use protocol::link::EndpointsDigest;
use protocol::slot_set::SlotBitmap;

/// The header size in bytes, which is the minimum length of every message except [short messages](super::ShortMessage).
pub const HEADER_LEN: usize = 2256;

pub(super) const SIGNATURE: &[u8; 4] = b"RCmb";
pub(super) const VERSION: u16 = 1;

// Offsets of the fields.
const TOTAL_LEN: usize = 4;
const PROTOCOL: usize = 8;
const PORT: usize = 10;
pub(super) const TYPE: usize = 12;
const COUNT: usize = 14;
const CURRENT_EPOCH: usize = 16;
const CONFIG_EPOCH: usize = 24;
const REPL_OFFSET: usize = 32;
const SENDER: usize = 40;
const SLOTS: usize = 80;
const MASTER: usize = 2128;
const IP: usize = 2168;
const EXTENSIONS: usize = 2214;
// The fields from `PRIORITY` to `LEASES` are specific to Balas. They lie in 30 reserved bytes that Redis sends as zeros
// and never reads.
const PRIORITY: usize = 2218;
const ENDPOINTS: usize = 2222;
const BALAS: usize = 2230;
const RUN_ID: usize = 2232;
const ELECTION: usize = 2242;
const STATUS: usize = 2243;
const LEASES: usize = 2244;
const SECOND_PORT: usize = 2246;
const BUS_PORT: usize = 2248;
const FLAGS: usize = 2250;
const STATE: usize = 2252;
const MESSAGE_FLAGS: usize = 2253;

/// The magic value at `LEASES` that marks a sender that grants leases (time-limited promises not to vote for a master's
/// replicas).
const GRANTS_LEASES: u16 = 0x1ea5;
/// The magic value at `BALAS` that marks a header containing [`BalasHeaderFields`].
const HAS_BALAS_FIELDS: u16 = 0xba1a;

/// The part of the header that rarely changes between consecutive messages. It excludes the length, type, epochs and
/// replication offset.
pub const SHARED_HEADER: std::ops::Range<usize> = SENDER..HEADER_LEN;

/// Returns a frame's numeric message type, without validating it.
pub fn raw_type(frame: &[u8]) -> Option<u16> {
    u16_at(frame, TYPE).ok()
}

/// Returns the sender's node ID, or `None` if the frame has no valid ID, as in a [short message](super::ShortMessage).
pub fn raw_sender(frame: &[u8]) -> Option<NodeId> {
    id_at(frame, SENDER).ok()
}

/// Whether the frame has a full header without the fields that Balas adds, as those of Redis and Valkey do.
pub fn is_from_stock(frame: &[u8]) -> bool {
    matches!(BalasHeaderFields::decode(frame), Ok(None))
}

/// The message flags (`mflags[0]`), which are independent of the sender's node flags.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MessageFlags {
    /// The master has paused writes for a manual failover, so its offset is final.
    pub paused: bool,
    /// Asks receivers to vote for the sender even though its master has not failed.
    pub force_ack: bool,
    /// The sender understands ping extensions. Redis sends extensions to a node only after receiving this flag from it.
    pub ext_data: bool,
}

/// The fields of the header that Redis does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BalasHeaderFields {
    /// A random number that changes whenever the node restarts.
    pub run_id: u64,
    /// `cluster-replica-priority`, for Balas 0.7.0 and earlier, which lack its ping extension.
    pub priority: u32,
    /// A digest of the link's endpoint addresses as the sender sees them. The receiver compares it with its own to
    /// detect a proxy or NAT between the nodes. Set only in heartbeats.
    pub endpoints: Option<EndpointsDigest>,
    /// The sender is a candidate in an election that it can still win.
    pub is_candidate: bool,
    /// The election is a fast failover: the process of the sender's master has exited.
    pub is_early: bool,
    /// This message was sent on an idle link: an extra connection, besides the inbound and outbound links, that serves
    /// only to detect process exits.
    pub is_on_idle_link: bool,
    /// The sender is a replica that refuses to sync from its master, in order to preserve writes that the master lost
    /// in a restart.
    pub is_rescuer: bool,
    /// The sender is loading its files at startup.
    pub is_starting: bool,
    /// The sender's dataset contains no keys from a migration that the sender does not know about.
    pub knows_imports: bool,
    /// This PONG is not the reply to a PING or MEET.
    pub is_unsolicited: bool,
}

impl BalasHeaderFields {
    // Balas 0.7.0 always sets the other bits of this byte, and 2 in the status byte, so they cannot get a meaning.
    const CANDIDATE: u8 = 1;
    const EARLY: u8 = 2;
    const RESCUER: u8 = 8;
    const ON_IDLE_LINK: u8 = 128;

    const STARTING: u8 = 1;
    const KNOWS_IMPORTS: u8 = 4;
    const UNSOLICITED: u8 = 8;

    fn decode(frame: &[u8]) -> Result<Option<BalasHeaderFields>, WireError> {
        let election = field::<1>(frame, ELECTION)?[0];
        let status = field::<1>(frame, STATUS)?[0];
        let fields = BalasHeaderFields {
            run_id: u64_at(frame, RUN_ID)?,
            priority: u32_at(frame, PRIORITY)?,
            endpoints: EndpointsDigest::from_bits(u64_at(frame, ENDPOINTS)?),
            is_candidate: election & Self::CANDIDATE != 0,
            is_early: election & Self::EARLY != 0,
            is_on_idle_link: election & Self::ON_IDLE_LINK != 0,
            is_rescuer: election & Self::RESCUER != 0,
            is_starting: status & Self::STARTING != 0,
            knows_imports: status & Self::KNOWS_IMPORTS != 0,
            is_unsolicited: status & Self::UNSOLICITED != 0,
        };
        Ok((u16_at(frame, BALAS)? == HAS_BALAS_FIELDS).then_some(fields))
    }

    fn election_byte(self) -> u8 {
        u8::from(self.is_candidate) * Self::CANDIDATE
            + u8::from(self.is_early) * Self::EARLY
            + u8::from(self.is_on_idle_link) * Self::ON_IDLE_LINK
            + u8::from(self.is_rescuer) * Self::RESCUER
    }

    fn status_byte(self) -> u8 {
        u8::from(self.is_starting) * Self::STARTING
            + u8::from(self.knows_imports) * Self::KNOWS_IMPORTS
            + u8::from(self.is_unsolicited) * Self::UNSOLICITED
    }
}

impl MessageFlags {
    const PAUSED: u8 = 1;
    const FORCE_ACK: u8 = 2;
    const EXT_DATA: u8 = 4;

    fn from_byte(byte: u8) -> MessageFlags {
        MessageFlags {
            paused: byte & Self::PAUSED != 0,
            force_ack: byte & Self::FORCE_ACK != 0,
            ext_data: byte & Self::EXT_DATA != 0,
        }
    }

    fn byte(self) -> u8 {
        u8::from(self.paused) * Self::PAUSED
            + u8::from(self.force_ack) * Self::FORCE_ACK
            + u8::from(self.ext_data) * Self::EXT_DATA
    }
}

/// The header of a message.
#[derive(Clone, PartialEq, Debug)]
pub struct MessageHeader<'a> {
    pub sender: NodeId,
    /// The sender's master, if the sender is a replica.
    pub master: Option<NodeId>,
    pub current_epoch: Epoch,
    /// The configuration epoch of the sender, or of its master if it is a replica.
    pub config_epoch: Epoch,
    /// The slots that the sender claims. A replica sends its master's slots.
    pub slots: &'a SlotBitmap,
    /// The replication offset that a master has written, or that a replica has processed.
    pub repl_offset: u64,
    /// The announced address of the sender. If it is empty, receivers use the address of the connection.
    pub ip: NodeIp,
    /// The client port for the transport that the bus uses (TLS or plain TCP).
    pub port: u16,
    /// The client port for the other transport.
    pub second_port: u16,
    /// The sender supports [lease messages](super::ShortMessage).
    pub grants_leases: bool,
    pub balas: Option<BalasHeaderFields>,
    pub bus_port: u16,
    pub flags: NodeFlags,
    /// Whether the sender's `cluster_state` is `ok`.
    pub state_ok: bool,
    pub message_flags: MessageFlags,
}

/// The fields of the header that are needed to decode the body.
pub(super) struct BodyLayout {
    pub message_type: MessageType,
    pub count: u16,
    /// The number of ping extensions, or `None` if the `EXT_DATA` flag is not set.
    pub extensions: Option<u16>,
}

impl<'a> MessageHeader<'a> {
    /// Whether the sender uses Valkey's meaning for ping extension types 4 and above.
    pub fn has_valkey_extensions(&self) -> bool {
        self.balas.is_some() || self.flags.any(NodeFlags::VALKEY)
    }

    pub(super) fn decode(frame: &'a [u8]) -> Result<(MessageHeader<'a>, BodyLayout), WireError> {
        if field::<4>(frame, 0)? != SIGNATURE {
            return Err(WireError::BadSignature);
        }
        let version = u16_at(frame, PROTOCOL)?;
        if version != VERSION {
            return Err(WireError::BadVersion { version });
        }
        let total = u32_at(frame, TOTAL_LEN)? as usize;
        if total != frame.len() {
            return Err(WireError::LengthMismatch { len: frame.len(), expected: total });
        }
        let raw_type = u16_at(frame, TYPE)?;
        let message_type =
            MessageType::from_wire(raw_type).ok_or(WireError::UnknownType { message_type: raw_type })?;
        let raw_flags = field::<3>(frame, MESSAGE_FLAGS)?[0];
        let extensions = u16_at(frame, EXTENSIONS)?;
        let layout = BodyLayout {
            message_type,
            count: u16_at(frame, COUNT)?,
            extensions: (raw_flags & MessageFlags::EXT_DATA != 0).then_some(extensions),
        };
        let header = MessageHeader {
            sender: id_at(frame, SENDER)?,
            master: optional_id_at(frame, MASTER)?,
            current_epoch: Epoch(u64_at(frame, CURRENT_EPOCH)?),
            config_epoch: Epoch(u64_at(frame, CONFIG_EPOCH)?),
            slots: field(frame, SLOTS)?,
            repl_offset: u64_at(frame, REPL_OFFSET)?,
            ip: ip_at(frame, IP)?,
            port: u16_at(frame, PORT)?,
            second_port: u16_at(frame, SECOND_PORT)?,
            grants_leases: u16_at(frame, LEASES)? == GRANTS_LEASES,
            balas: BalasHeaderFields::decode(frame)?,
            bus_port: u16_at(frame, BUS_PORT)?,
            flags: NodeFlags::from_bits(u16_at(frame, FLAGS)?),
            state_ok: field::<1>(frame, STATE)?[0] == 0,
            message_flags: MessageFlags::from_byte(raw_flags),
        };
        Ok((header, layout))
    }

    /// Appends the header to `out`, leaving the total length field for the caller to fill in.
    pub(super) fn encode(&self, body: &MessageBody<'_>, out: &mut Vec<u8>) {
        let (count, extensions) = body.counts();
        let start = out.len();
        out.resize(start + HEADER_LEN, 0);
        let h = &mut out[start..];
        let mut put = |at: usize, bytes: &[u8]| h[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, SIGNATURE);
        put(PROTOCOL, &VERSION.to_be_bytes());
        put(PORT, &self.port.to_be_bytes());
        put(TYPE, &(body.message_type() as u16).to_be_bytes());
        put(COUNT, &count.to_be_bytes());
        put(CURRENT_EPOCH, &self.current_epoch.0.to_be_bytes());
        put(CONFIG_EPOCH, &self.config_epoch.0.to_be_bytes());
        put(REPL_OFFSET, &self.repl_offset.to_be_bytes());
        put(SENDER, self.sender.as_bytes());
        put(SLOTS, self.slots);
        if let Some(master) = &self.master {
            put(MASTER, master.as_bytes());
        }
        put(IP, self.ip.field());
        put(EXTENSIONS, &extensions.to_be_bytes());
        if self.grants_leases {
            put(LEASES, &GRANTS_LEASES.to_be_bytes());
        }
        if let Some(fields) = self.balas {
            put(BALAS, &HAS_BALAS_FIELDS.to_be_bytes());
            put(PRIORITY, &fields.priority.to_be_bytes());
            put(RUN_ID, &fields.run_id.to_be_bytes());
            put(ENDPOINTS, &fields.endpoints.map_or(0, EndpointsDigest::bits).to_be_bytes());
            put(ELECTION, &[fields.election_byte()]);
            put(STATUS, &[fields.status_byte()]);
        }
        put(SECOND_PORT, &self.second_port.to_be_bytes());
        put(BUS_PORT, &self.bus_port.to_be_bytes());
        put(FLAGS, &self.flags.bits().to_be_bytes());
        put(STATE, &[u8::from(!self.state_ok)]);
        let ext_flag = if extensions > 0 { MessageFlags::EXT_DATA } else { 0 };
        put(MESSAGE_FLAGS, &[self.message_flags.byte() | ext_flag]);
    }
}

pub(super) fn id_at(bytes: &[u8], at: usize) -> Result<NodeId, WireError> {
    NodeId::parse(field::<ID_LEN>(bytes, at)?).ok_or(WireError::BadNodeId { at })
}

fn optional_id_at(bytes: &[u8], at: usize) -> Result<Option<NodeId>, WireError> {
    if field::<ID_LEN>(bytes, at)? == &[0; ID_LEN] { Ok(None) } else { id_at(bytes, at).map(Some) }
}

pub(super) fn ip_at(bytes: &[u8], at: usize) -> Result<NodeIp, WireError> {
    NodeIp::from_field(field(bytes, at)?).ok_or(WireError::BadAddress { at })
}
