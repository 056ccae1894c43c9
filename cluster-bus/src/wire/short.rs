//! Compact messages that only Balas nodes exchange. Masters send many of them, so they are 24 bytes long and omit the
//! regular header.
//!
//! Redis closes the link if it receives a short message. Lease messages are therefore sent only to nodes that [grant
//! leases](super::MessageHeader::grants_leases), and all other types only to nodes that send the [Balas header
//! fields](super::BalasHeaderFields). `Echo` and `Beat` also require the peer to support synchronous replication.
//!
//! A *lease* is a voter's time-limited promise to a master not to vote for that master's replicas.

use super::header::{SIGNATURE, TYPE, VERSION};
use super::{u16_at, u64_at};

/// The length of a short message.
pub(super) const SHORT_LEN: usize = 24;

// Message type codes, chosen far above Redis' codes to avoid collisions.
const LEASE_REQUEST: u16 = 0xba40;
const LEASE_GRANT: u16 = 0xba41;
const OFFSET: u16 = 0xba42;
const HAND_OVER: u16 = 0xba43;
const ECHO: u16 = 0xba44;
const BEAT: u16 = 0xba45;
const DUPLICATE: u16 = 0xba46;

// Flag bits in the `VALUE` field of an `Echo`.
const HAS_BEAT: u64 = 1;
const INTACT: u64 = 2;
const LEAVING: u64 = 4;
const APPLYING: u64 = 8;

// Offsets of the fields.
const DURATION_HIGH: usize = 10;
const DURATION_LOW: usize = 14;
const VALUE: usize = 16;

/// A short message. In lease messages, `sent_ms` is the time of the request on the requesting master's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShortMessage {
    /// Requests a lease. The sender will not rely on this or any earlier lease for more than `limit_ms` from now. A
    /// `limit_ms` of 0 means no limit.
    LeaseRequest { sent_ms: i64, limit_ms: u32 },
    /// Promises not to vote for the receiver's replicas for `promise_ms`. Nodes that do not send the Balas header
    /// fields read only the lower 16 bits of `promise_ms`. A replica answers its master with a `promise_ms` of 0, which
    /// only confirms that it considers the master alive.
    LeaseGrant { sent_ms: i64, promise_ms: u32 },
    /// From a master to its replica: the writes up to this offset may have been acknowledged to clients.
    Offset { repl_offset: u64 },
    /// Tells a replica to start a manual failover once it reaches this offset. Sent by a master that is shutting down.
    HandOver { repl_offset: u64 },
    /// A synchronous replica's periodic status report to its master. `beat_ms` is the timestamp of the last `Beat`
    /// received. The flags report whether the replica still has every write that it acknowledged (`is_intact`), is
    /// shutting down (`is_leaving`), or is receiving or applying a write (`is_applying`).
    Echo { beat_ms: Option<u32>, is_intact: bool, is_leaving: bool, is_applying: bool },
    /// The master's response to an `Echo`. `sent_ms` is the lower 32 bits of the master's clock. `log_end` is its
    /// replication offset, and is present only if the master holds every acknowledged write.
    Beat { sent_ms: u32, log_end: Option<u64> },
    /// The sender is connected to another process that has the receiver's node ID.
    Duplicate,
}

impl ShortMessage {
    /// Decodes a frame, or returns `None` if it is not a short message.
    pub fn decode(frame: &[u8]) -> Option<ShortMessage> {
        if frame.len() != SHORT_LEN {
            return None;
        }
        let value = u64_at(frame, VALUE).ok()?;
        let high = u16_at(frame, DURATION_HIGH).ok()?;
        let low = u16_at(frame, DURATION_LOW).ok()?;
        let sent_ms = value.cast_signed();
        let duration_ms = u32::from(high) << 16 | u32::from(low);
        match u16_at(frame, TYPE).ok()? {
            LEASE_REQUEST => Some(ShortMessage::LeaseRequest { sent_ms, limit_ms: duration_ms }),
            LEASE_GRANT => Some(ShortMessage::LeaseGrant { sent_ms, promise_ms: duration_ms }),
            OFFSET => Some(ShortMessage::Offset { repl_offset: value }),
            HAND_OVER => Some(ShortMessage::HandOver { repl_offset: value }),
            ECHO => Some(ShortMessage::Echo {
                beat_ms: (value & HAS_BEAT != 0).then_some(duration_ms),
                is_intact: value & INTACT != 0,
                is_leaving: value & LEAVING != 0,
                is_applying: value & APPLYING != 0,
            }),
            BEAT => Some(ShortMessage::Beat {
                sent_ms: duration_ms,
                log_end: (value != u64::MAX).then_some(value),
            }),
            DUPLICATE => Some(ShortMessage::Duplicate),
            _ => None,
        }
    }

    pub fn encode(self) -> [u8; SHORT_LEN] {
        let (message_type, value, duration_ms) = match self {
            ShortMessage::LeaseRequest { sent_ms, limit_ms } => {
                (LEASE_REQUEST, sent_ms.cast_unsigned(), limit_ms)
            }
            ShortMessage::LeaseGrant { sent_ms, promise_ms } => {
                (LEASE_GRANT, sent_ms.cast_unsigned(), promise_ms)
            }
            ShortMessage::Offset { repl_offset } => (OFFSET, repl_offset, 0),
            ShortMessage::HandOver { repl_offset } => (HAND_OVER, repl_offset, 0),
            ShortMessage::Echo { beat_ms, is_intact, is_leaving, is_applying } => {
                let bits = u64::from(beat_ms.is_some()) * HAS_BEAT
                    + u64::from(is_intact) * INTACT
                    + u64::from(is_leaving) * LEAVING
                    + u64::from(is_applying) * APPLYING;
                (ECHO, bits, beat_ms.unwrap_or(0))
            }
            ShortMessage::Beat { sent_ms, log_end } => (BEAT, log_end.unwrap_or(u64::MAX), sent_ms),
            ShortMessage::Duplicate => (DUPLICATE, 0, 0),
        };
        let duration = duration_ms.to_be_bytes();
        let mut frame = [0; SHORT_LEN];
        frame[..4].copy_from_slice(SIGNATURE);
        frame[4..8].copy_from_slice(&(SHORT_LEN as u32).to_be_bytes());
        frame[8..10].copy_from_slice(&VERSION.to_be_bytes());
        frame[DURATION_HIGH..DURATION_HIGH + 2].copy_from_slice(&duration[..2]);
        frame[TYPE..TYPE + 2].copy_from_slice(&message_type.to_be_bytes());
        frame[DURATION_LOW..DURATION_LOW + 2].copy_from_slice(&duration[2..]);
        frame[VALUE..].copy_from_slice(&value.to_be_bytes());
        frame
    }
}
