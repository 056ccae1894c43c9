//! The body of a message, which follows the header.

use super::gossip::{GOSSIP_LEN, GossipEntry};
use super::header::{BodyLayout, HEADER_LEN, id_at};
use super::{Extension, Header, MessageType, WireError, field, u32_at, u64_at};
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
pub enum Body<'a> {
    Heartbeat {
        kind: HeartbeatKind,
        gossip: Vec<GossipEntry>,
        extensions: Vec<Extension<'a>>,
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

impl<'a> Body<'a> {
    pub const fn message_type(&self) -> MessageType {
        match self {
            Body::Heartbeat { kind: HeartbeatKind::Ping, .. } => MessageType::Ping,
            Body::Heartbeat { kind: HeartbeatKind::Pong, .. } => MessageType::Pong,
            Body::Heartbeat { kind: HeartbeatKind::Meet, .. } => MessageType::Meet,
            Body::Fail { .. } => MessageType::Fail,
            Body::Publish { sharded: false, .. } => MessageType::Publish,
            Body::Publish { sharded: true, .. } => MessageType::PublishShard,
            Body::AuthRequest => MessageType::AuthRequest,
            Body::AuthAck => MessageType::AuthAck,
            Body::Update { .. } => MessageType::Update,
            Body::MfStart => MessageType::MfStart,
            Body::Module { .. } => MessageType::Module,
        }
    }

    pub(super) fn decode(
        header: &Header<'_>,
        layout: &BodyLayout,
        frame: &'a [u8],
    ) -> Result<Body<'a>, WireError> {
        let at = HEADER_LEN;
        let exactly = |expected: usize, body: Body<'a>| {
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
            MessageType::Fail => exactly(40, Body::Fail { node: id_at(frame, at)? }),
            MessageType::Publish => decode_publish(frame, false),
            MessageType::PublishShard => decode_publish(frame, true),
            MessageType::AuthRequest => exactly(0, Body::AuthRequest),
            MessageType::AuthAck => exactly(0, Body::AuthAck),
            MessageType::MfStart => exactly(0, Body::MfStart),
            MessageType::Update => {
                let config_epoch = Epoch(u64_at(frame, at)?);
                let node = id_at(frame, at + 8)?;
                let slots = field(frame, at + 48)?;
                exactly(UPDATE_LEN, Body::Update { config_epoch, node, slots })
            }
            MessageType::Module => {
                let len = u32_at(frame, at + 8)? as usize;
                let module = *field(frame, at)?;
                let kind = field::<1>(frame, at + 12)?[0];
                let payload = frame.get(at + MODULE_HEAD_LEN..).unwrap_or_default();
                exactly(MODULE_HEAD_LEN + len, Body::Module { module, kind, payload })
            }
        }
    }

    /// Returns the gossip entry count and the extension count to write in the header.
    pub(super) fn counts(&self) -> (u16, u16) {
        let Body::Heartbeat { gossip, extensions, .. } = self else { return (0, 0) };
        let written = extensions.iter().filter(|ext| ext.is_known()).count();
        (gossip.len() as u16, written as u16)
    }

    pub(super) fn len_hint(&self) -> usize {
        match self {
            Body::Heartbeat { gossip, extensions, .. } => gossip.len() * GOSSIP_LEN + extensions.len() * 64,
            Body::Publish { channel, message, .. } => PUBLISH_HEAD_LEN + channel.len() + message.len(),
            Body::Update { .. } => UPDATE_LEN,
            Body::Module { payload, .. } => MODULE_HEAD_LEN + payload.len(),
            Body::Fail { .. } => 40,
            Body::AuthRequest | Body::AuthAck | Body::MfStart => 0,
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Body::Heartbeat { gossip, extensions, .. } => {
                gossip.iter().for_each(|entry| entry.encode(out));
                extensions.iter().for_each(|ext| ext.encode(out));
            }
            Body::Fail { node } => out.extend_from_slice(node.as_bytes()),
            Body::Publish { channel, message, .. } => {
                out.extend_from_slice(&(channel.len() as u32).to_be_bytes());
                out.extend_from_slice(&(message.len() as u32).to_be_bytes());
                out.extend_from_slice(channel);
                out.extend_from_slice(message);
            }
            Body::Update { config_epoch, node, slots } => {
                out.extend_from_slice(&config_epoch.0.to_be_bytes());
                out.extend_from_slice(node.as_bytes());
                out.extend_from_slice(*slots);
            }
            Body::Module { module, kind, payload } => {
                out.extend_from_slice(module);
                out.extend_from_slice(&(payload.len() as u32).to_be_bytes());
                out.push(*kind);
                out.extend_from_slice(payload);
            }
            Body::AuthRequest | Body::AuthAck | Body::MfStart => {}
        }
    }
}

fn decode_heartbeat<'a>(
    kind: HeartbeatKind,
    header: &Header<'_>,
    layout: &BodyLayout,
    frame: &'a [u8],
) -> Result<Body<'a>, WireError> {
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
        let (extension, next) = Extension::decode(frame, header, at)?;
        extensions.push(extension);
        at = next;
    }
    if at != frame.len() {
        return Err(WireError::LengthMismatch { len: frame.len(), expected: at });
    }
    Ok(Body::Heartbeat { kind, gossip, extensions })
}

fn decode_publish(frame: &[u8], sharded: bool) -> Result<Body<'_>, WireError> {
    let channel_len = u32_at(frame, HEADER_LEN)? as usize;
    let message_len = u32_at(frame, HEADER_LEN + 4)? as usize;
    let data = frame.get(HEADER_LEN + PUBLISH_HEAD_LEN..).unwrap_or_default();
    let expected = channel_len.saturating_add(message_len);
    if data.len() != expected {
        let expected = expected.saturating_add(HEADER_LEN + PUBLISH_HEAD_LEN);
        return Err(WireError::LengthMismatch { len: frame.len(), expected });
    }
    let (channel, message) = data.split_at(channel_len);
    Ok(Body::Publish { channel, message, sharded })
}
