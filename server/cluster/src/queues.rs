//! Queued bus messages, and the limits on their queues.
//!
//! | queue | limit | at the limit |
//! |---|---|---|
//! | to be sent, per link | [`send_limit_bytes`] | the link is closed, and its messages are lost |
//! | received, per link | [`RECEIVED_BYTES_MAX`], or one message | the socket is not read |

use cluster_bus::wire::{MessageType, SHARED_HEADER, raw_type};
use config::Config;
use os::work_memory::{BUS, MemoryCharge};
use std::sync::{Arc, Weak};
use store::Dataset;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum total size of a link's received but unprocessed messages.
const RECEIVED_BYTES_MAX: usize = 256 << 10;
/// The maximum size of a message whose header is deduplicated. Deduplication copies the rest of the message, which
/// costs more than it saves for larger messages.
const COMPACTED_BYTES_MAX: usize = 64 << 10;
/// The size of an `Arc`'s reference counts.
const ARC_BYTES: usize = 2 * size_of::<usize>();

/// Returns the maximum size of the unsent messages of a link.
pub(crate) fn send_limit_bytes(config: &Config, data: &Dataset) -> usize {
    match config.settings().cluster_link_sendbuf_limit_bytes {
        0 => data.limits().link_bytes().map_or(usize::MAX, |bytes| bytes as usize),
        configured => configured,
    }
}

/// An outgoing message, shared by all links that send it.
pub(crate) struct OutgoingMessage {
    /// The frame, without the shared header bytes that `steady` holds.
    own: Arc<[u8]>,
    steady: Option<Arc<SharedHeader>>,
    _memory: MemoryCharge,
}

/// The [`SHARED_HEADER`] bytes that consecutive Pub/Sub messages share. They make up most of a small message.
struct SharedHeader {
    bytes: Box<[u8]>,
    _memory: MemoryCharge,
}

impl OutgoingMessage {
    fn new(own: Arc<[u8]>, steady: Option<Arc<SharedHeader>>) -> Arc<OutgoingMessage> {
        let _memory = BUS.charge_blocks([ARC_BYTES + own.len(), ARC_BYTES + size_of::<OutgoingMessage>()]);
        Arc::new(OutgoingMessage { own, steady, _memory })
    }

    /// Returns the size that counts toward a link's send limit.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.own.len()
    }

    /// Returns the frame as slices to be sent in order.
    pub(crate) fn parts(&self) -> [&[u8]; 3] {
        let Some(steady) = &self.steady else { return [&self.own, &[], &[]] };
        let (before, after) = self.own.split_at(SHARED_HEADER.start);
        [before, &steady.bytes, after]
    }
}

/// Turns each frame into an [`OutgoingMessage`]. Consecutive Pub/Sub messages share one copy of their common header
/// bytes.
#[derive(Default)]
pub(crate) struct HeaderDeduplicator {
    last_header: Weak<SharedHeader>,
}

impl HeaderDeduplicator {
    pub(crate) fn compact(&mut self, frame: &Arc<[u8]>) -> Arc<OutgoingMessage> {
        let message_type = raw_type(frame).and_then(MessageType::from_wire);
        let is_published = matches!(message_type, Some(MessageType::Publish | MessageType::PublishShard));
        if !is_published || frame.len() > COMPACTED_BYTES_MAX {
            return OutgoingMessage::new(frame.clone(), None);
        }
        let bytes = &frame[SHARED_HEADER];
        let steady = self.last_header.upgrade().filter(|last| *last.bytes == *bytes).unwrap_or_else(|| {
            let _memory = BUS.charge_blocks([bytes.len(), ARC_BYTES + size_of::<SharedHeader>()]);
            Arc::new(SharedHeader { bytes: bytes.into(), _memory })
        });
        self.last_header = Arc::downgrade(&steady);
        let own = [&frame[..SHARED_HEADER.start], &frame[SHARED_HEADER.end..]].concat();
        OutgoingMessage::new(own.into(), Some(steady))
    }
}

/// A message in the queue of a link.
pub(crate) struct QueuedMessage {
    pub message: Arc<OutgoingMessage>,
    _place: MemoryCharge,
}

impl QueuedMessage {
    /// Wraps a message, and accounts for the `place_bytes` that its queue entry occupies.
    pub(crate) fn new(message: Arc<OutgoingMessage>, place_bytes: usize) -> QueuedMessage {
        // Charge one extra byte, the channel's approximate overhead per element.
        QueuedMessage { message, _place: BUS.charge(place_bytes + 1) }
    }
}

/// A received message that the state machine has not processed yet.
pub(crate) struct ReceivedMessage {
    pub frame: Box<[u8]>,
    _room: OwnedSemaphorePermit,
    _memory: MemoryCharge,
}

/// Limits the total size of one link's received but unprocessed messages.
pub(crate) struct ReceiveWindow(Arc<Semaphore>);

impl Default for ReceiveWindow {
    fn default() -> ReceiveWindow {
        ReceiveWindow(Arc::new(Semaphore::new(RECEIVED_BYTES_MAX)))
    }
}

impl ReceiveWindow {
    /// Waits until the window has room for `frame`, and returns a copy that occupies that room until it is dropped.
    pub(crate) async fn admit(&self, frame: &[u8]) -> ReceivedMessage {
        let bytes = (frame.len() + size_of::<ReceivedMessage>()).min(RECEIVED_BYTES_MAX);
        let _room = self.0.clone().acquire_many_owned(bytes as u32).await.expect("it is never closed");
        let _memory = BUS.charge_blocks([frame.len(), size_of::<ReceivedMessage>()]);
        ReceivedMessage { frame: frame.into(), _room, _memory }
    }
}
