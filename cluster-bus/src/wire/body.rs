//! The body of a message, which follows the header.

use super::gossip::{GOSSIP_LEN, GossipEntry};
use super::header::{BodyLayout, HEADER_LEN, id_at};
use super::{MessageHeader, MessageType, PingExtension, WireError, field, u32_at, u64_at};
use crate::id::{Epoch, NodeId};
use protocol::slot_set::{SLOT_BITMAP_LEN, SlotBitmap};

/// The types of messages that contain gossip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeartbeatKind {
    Ping,
    Pong,
    /// A ping that also asks the receiver to add the sender to its cluster.
    Meet,
}

/// The body of a message.
#[derive(Clone, PartialEq, Debug)]
pub enum MessageBody<'a> {
    Heartbeat {
        kind: HeartbeatKind,
        gossip: Vec<GossipEntry>,
        extensions: Vec<PingExtension<'a>>,
    },
    /// A majority of the masters cannot reach `node`.
    Fail {
        node: NodeId,
    },
    Publish {
        channel: &'a [u8],
        message: &'a [u8],
        sharded: bool,
    },
    AuthRequest,
    AuthAck,
    /// The receiver has claimed these slots, but `node` owns them with a greater epoch.
    Update {
        config_epoch: Epoch,
        node: NodeId,
        slots: &'a SlotBitmap,
    },
    MfStart,
    Module {
        module: [u8; 8],
        kind: u8,
        payload: &'a [u8],
    },
}

const UPDATE_LEN: usize = 8 + 40 + SLOT_BITMAP_LEN;
const PUBLISH_HEAD_LEN: usize = 8;
const MODULE_HEAD_LEN: usize = 13;

impl<'a> MessageBody<'a> {
    pub const fn message_type(&self) -> MessageType {
        match self {
            MessageBody::Heartbeat { kind: HeartbeatKind::Ping, .. } => MessageType::Ping,
            MessageBody::Heartbeat { kind: HeartbeatKind::Pong, .. } => MessageType::Pong,
            MessageBody::Heartbeat { kind: HeartbeatKind::Meet, .. } => MessageType::Meet,
            MessageBody::Fail { .. } => MessageType::Fail,
            MessageBody::Publish { sharded: false, .. } => MessageType::Publish,
            MessageBody::Publish { sharded: true, .. } => MessageType::PublishShard,
            MessageBody::AuthRequest => MessageType::AuthRequest,
            MessageBody::AuthAck => MessageType::AuthAck,
            MessageBody::Update { .. } => MessageType::Update,
            MessageBody::MfStart => MessageType::MfStart,
            MessageBody::Module { .. } => MessageType::Module,
        }
    }

    pub(super) fn decode(
        header: &MessageHeader<'_>,
        layout: &BodyLayout,
        frame: &'a [u8],
    ) -> Result<MessageBody<'a>, WireError> {
        let at = HEADER_LEN;
        let exactly = |expected: usize, body: MessageBody<'a>| {
            let expected = HEADER_LEN.saturating_add(expected);
            if frame.len() == expected {
                Ok(body)
            } else {
                Err(WireError::LengthMismatch { len: frame.len(), expected })
            }
        };
        match layout.message_type {
            MessageType::Ping => decode_heartbeat(HeartbeatKind::Ping, header, layout, frame),
            MessageType::Pong => decode_heartbeat(HeartbeatKind::Pong, header, layout, frame),
            MessageType::Meet => decode_heartbeat(HeartbeatKind::Meet, header, layout, frame),
            MessageType::Fail => exactly(40, MessageBody::Fail { node: id_at(frame, at)? }),
            MessageType::Publish => decode_publish(frame, false),
            MessageType::PublishShard => decode_publish(frame, true),
            MessageType::AuthRequest => exactly(0, MessageBody::AuthRequest),
            MessageType::AuthAck => exactly(0, MessageBody::AuthAck),
            MessageType::MfStart => exactly(0, MessageBody::MfStart),
            MessageType::Update => {
                let config_epoch = Epoch(u64_at(frame, at)?);
                let node = id_at(frame, at + 8)?;
                let slots = field(frame, at + 48)?;
                exactly(UPDATE_LEN, MessageBody::Update { config_epoch, node, slots })
            }
            MessageType::Module => {
                let len = u32_at(frame, at + 8)? as usize;
                let module = *field(frame, at)?;
                let kind = field::<1>(frame, at + 12)?[0];
                let payload = frame.get(at + MODULE_HEAD_LEN..).unwrap_or_default();
                exactly(MODULE_HEAD_LEN + len, MessageBody::Module { module, kind, payload })
            }
        }
    }

    /// Returns the gossip entry count and the extension count to write in the header.
    pub(super) fn counts(&self) -> (u16, u16) {
        let MessageBody::Heartbeat { gossip, extensions, .. } = self else { return (0, 0) };
        let written = extensions.iter().filter(|ext| ext.is_known()).count();
        (gossip.len() as u16, written as u16)
    }

    pub(super) fn len_hint(&self) -> usize {
        match self {
            MessageBody::Heartbeat { gossip, extensions, .. } => {
                gossip.len() * GOSSIP_LEN + extensions.len() * 64
            }
            MessageBody::Publish { channel, message, .. } => PUBLISH_HEAD_LEN + channel.len() + message.len(),
            MessageBody::Update { .. } => UPDATE_LEN,
            MessageBody::Module { payload, .. } => MODULE_HEAD_LEN + payload.len(),
            MessageBody::Fail { .. } => 40,
            MessageBody::AuthRequest | MessageBody::AuthAck | MessageBody::MfStart => 0,
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            MessageBody::Heartbeat { gossip, extensions, .. } => {
                gossip.iter().for_each(|entry| entry.encode(out));
                extensions.iter().for_each(|ext| ext.encode(out));
            }
            MessageBody::Fail { node } => out.extend_from_slice(node.as_bytes()),
            MessageBody::Publish { channel, message, .. } => {
                out.extend_from_slice(&(channel.len() as u32).to_be_bytes());
                out.extend_from_slice(&(message.len() as u32).to_be_bytes());
                out.extend_from_slice(channel);
                out.extend_from_slice(message);
            }
            MessageBody::Update { config_epoch, node, slots } => {
                out.extend_from_slice(&config_epoch.0.to_be_bytes());
                out.extend_from_slice(node.as_bytes());
                out.extend_from_slice(*slots);
            }
            MessageBody::Module { module, kind, payload } => {
                out.extend_from_slice(module);
                out.extend_from_slice(&(payload.len() as u32).to_be_bytes());
                out.push(*kind);
                out.extend_from_slice(payload);
            }
            MessageBody::AuthRequest | MessageBody::AuthAck | MessageBody::MfStart => {}
        }
    }
}

fn decode_heartbeat<'a>(
    kind: HeartbeatKind,
    header: &MessageHeader<'_>,
    layout: &BodyLayout,
    frame: &'a [u8],
) -> Result<MessageBody<'a>, WireError> {
    let count = usize::from(layout.count);
    let after_gossip = HEADER_LEN + count * GOSSIP_LEN;
    if frame.len() < after_gossip {
        return Err(WireError::LengthMismatch { len: frame.len(), expected: after_gossip });
    }
    let gossip = (0..count)
        .map(|i| GossipEntry::decode(frame, HEADER_LEN + i * GOSSIP_LEN))
        .collect::<Result<_, _>>()?;
    let mut extensions = Vec::new();
    let mut at = after_gossip;
    for _ in 0..layout.extensions.unwrap_or(0) {
        let (extension, next) = PingExtension::decode(frame, header, at)?;
        extensions.push(extension);
        at = next;
    }
    if at != frame.len() {
        return Err(WireError::LengthMismatch { len: frame.len(), expected: at });
    }
    Ok(MessageBody::Heartbeat { kind, gossip, extensions })
}

fn decode_publish(frame: &[u8], sharded: bool) -> Result<MessageBody<'_>, WireError> {
    let channel_len = u32_at(frame, HEADER_LEN)? as usize;
    let message_len = u32_at(frame, HEADER_LEN + 4)? as usize;
    let data = frame.get(HEADER_LEN + PUBLISH_HEAD_LEN..).unwrap_or_default();
    let expected = channel_len.saturating_add(message_len);
    if data.len() != expected {
        let expected = expected.saturating_add(HEADER_LEN + PUBLISH_HEAD_LEN);
        return Err(WireError::LengthMismatch { len: frame.len(), expected });
    }
    let (channel, message) = data.split_at(channel_len);
    Ok(MessageBody::Publish { channel, message, sharded })
}
