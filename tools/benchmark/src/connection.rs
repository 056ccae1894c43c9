//! One benchmark client's connection. It sends a pipelined batch of requests, and waits for all replies before sending
//! the next batch.

use crate::clock;
use crate::error::Error;
use crate::load::{RequestRange, Workload};
use crate::node::TargetNode;
use crate::replies::{RefusedRequests, ReplyCounter, ReplyError};
use crate::stream::MaybeTlsStream;
use client::ClientError;
use mio::event::Event;
use mio::{Registry, Token};
use protocol::tags::PaddedHashTag;
use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

/// ```text
///  Connecting ─▶ SettingUp ─▶ Ready ◀─▶ Waiting
///                               ╰─▶ Retired
/// ```
enum ConnectionState {
    Connecting,
    /// Waiting for the replies to setup commands such as AUTH and SELECT.
    SettingUp,
    Ready,
    Waiting {
        batch: RequestRange,
        sent_at: Instant,
        answered_at: Option<Instant>,
    },
    /// The connection has nothing more to send, so it is not an error if the server closes it.
    Retired,
}

/// The reason why a connection is ready for a batch.
pub(crate) enum ReadyReason {
    Opened,
    Answered(BatchResult),
}

/// The result of a batch.
pub(crate) struct BatchResult {
    pub batch: RequestRange,
    /// The time from sending the batch to the first reply byte. It excludes the time spent reading replies.
    pub latency_us: u64,
    pub refusal: Option<RefusedRequests>,
}

pub(crate) struct Connection<'a> {
    load: &'a Workload,
    node: Arc<TargetNode>,
    stream: MaybeTlsStream,
    state: ConnectionState,
    /// The encoded batch. It is borrowed from `load`, and copied when its placeholders are first filled in.
    batch_bytes: Cow<'a, [u8]>,
    /// The byte range that remains to be sent: of the setup commands while `SettingUp`, and of the batch otherwise.
    unsent: Range<usize>,
    replies: ReplyCounter,
}

impl<'a> Connection<'a> {
    pub(crate) fn open(
        load: &'a Workload,
        node: Arc<TargetNode>,
        registry: &Registry,
        token: Token,
    ) -> Result<Self, Error> {
        let stream = MaybeTlsStream::open(&node, load.options.auth.socket.tls.as_ref(), registry, token)
            .map_err(|error| unreachable_node(&node, error))?;
        let batch_bytes = Cow::Borrowed(&load.batch_bytes[..]);
        let replies = ReplyCounter::default();
        Ok(Connection {
            load,
            node,
            stream,
            state: ConnectionState::Connecting,
            batch_bytes,
            unsent: 0..0,
            replies,
        })
    }

    pub(crate) fn node(&self) -> &Arc<TargetNode> {
        &self.node
    }

    /// Starts sending `batch`, substituting the hash tag `tag` for any `{tag}` placeholders.
    ///
    /// Requires: the connection is in the `Ready` state.
    pub(crate) fn send(&mut self, batch: RequestRange, tag: PaddedHashTag) -> Result<(), Error> {
        let template = &self.load.template;
        let requests = batch.end - batch.start;
        self.unsent = 0..requests as usize * template.request().len();
        if template.has_placeholders() {
            template.fill(
                &mut self.batch_bytes.to_mut()[self.unsent.clone()],
                self.load.numbers(batch.start),
                tag,
            );
        }
        self.replies.expect(requests, template.has_tags());
        self.state = ConnectionState::Waiting { batch, sent_at: clock::now(), answered_at: None };
        self.write()
    }

    pub(crate) fn retire(&mut self) {
        self.state = ConnectionState::Retired;
    }

    /// Handles a socket event, using `buffer` for reads.
    pub(crate) fn handle(&mut self, event: &Event, buffer: &mut [u8]) -> Result<Option<ReadyReason>, Error> {
        if matches!(self.state, ConnectionState::Retired) {
            return Ok(None);
        }
        if matches!(self.state, ConnectionState::Connecting) {
            if !self.stream.establish().map_err(|error| unreachable_node(&self.node, error))? {
                return Ok(None);
            }
            self.state = ConnectionState::SettingUp;
            self.unsent = 0..self.load.setup.bytes.len();
            self.replies.expect(self.load.setup.commands, false);
        }
        if event.is_readable() || event.is_read_closed() {
            self.read(buffer, event.is_read_closed())?;
        }
        self.write()?;
        Ok(self.finish())
    }

    /// Reads all available data. If `is_closed`, reads to the end of the stream, because no further event will arrive.
    fn read(&mut self, buffer: &mut [u8], is_closed: bool) -> Result<(), Error> {
        if let ConnectionState::Waiting { answered_at, .. } = &mut self.state {
            answered_at.get_or_insert_with(clock::now);
        }
        while let Some(received) = self.stream.read(buffer).map_err(Error::Lost)? {
            if received.bytes == 0 {
                return Err(Error::Closed);
            }
            self.replies.feed(&buffer[..received.bytes]).map_err(|failure| self.error(failure))?;
            let is_used_up = !self.load.options.keep_alive && self.is_answered();
            if is_used_up || !(received.more || is_closed) {
                break;
            }
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), Error> {
        let bytes = if matches!(self.state, ConnectionState::SettingUp) {
            &self.load.setup.bytes
        } else {
            &*self.batch_bytes
        };
        match self.stream.write(&bytes[self.unsent.clone()]) {
            Ok(sent) => self.unsent.start += sent,
            Err(error) => {
                // Read before failing: the server may have sent an error reply that explains why it closed the
                // connection.
                self.read(&mut [0; 1024], true)?;
                return Err(Error::Lost(error));
            }
        }
        Ok(())
    }

    fn is_answered(&self) -> bool {
        matches!(self.state, ConnectionState::Waiting { .. }) && self.replies.are_complete()
    }

    /// Moves to the `Ready` state if everything has been sent and all replies have arrived.
    fn finish(&mut self) -> Option<ReadyReason> {
        if !self.unsent.is_empty() || !self.replies.are_complete() {
            return None;
        }
        match std::mem::replace(&mut self.state, ConnectionState::Ready) {
            ConnectionState::Connecting | ConnectionState::SettingUp => Some(ReadyReason::Opened),
            ConnectionState::Ready | ConnectionState::Retired => None,
            ConnectionState::Waiting { batch, sent_at, answered_at } => {
                let latency_us = answered_at.unwrap_or(sent_at).duration_since(sent_at).as_micros() as u64;
                Some(ReadyReason::Answered(BatchResult {
                    batch,
                    latency_us,
                    refusal: self.replies.take_refusal(),
                }))
            }
        }
    }

    fn error(&self, failure: ReplyError) -> Error {
        match failure {
            ReplyError::Reply(text) => {
                Error::Reply(self.load.options.is_cluster.then(|| self.node.endpoint.clone()), text)
            }
            ReplyError::Protocol(invalid) => Error::Protocol(invalid),
        }
    }
}

fn unreachable_node(node: &TargetNode, error: io::Error) -> Error {
    Error::Connect(node.endpoint.clone(), ClientError::Unreachable(error))
}
