//! A buffer of commands that arrive in pieces, from a socket or from the write log.

use os::work_memory::{MemoryCharge, QUEUED};
use protocol::request::{ParseOutcome, RequestLimits, RequestParser};
use protocol::{Argv, ReplyError};
use std::io::{self, Read};

const LIMITS: RequestLimits = RequestLimits { bulk_max: u32::MAX as i64, unauthenticated: false };
/// Above this size, a mostly unused buffer is shrunk.
const KEPT_BYTES: usize = 1 << 20;

pub(crate) struct CommandBuffer {
    bytes: Vec<u8>,
    /// `bytes[start..end]` has been received but not consumed.
    start: usize,
    end: usize,
    progress: RequestParser,
    /// `progress` still describes the previous command, and must be reset.
    is_taken: bool,
    charge: MemoryCharge,
}

impl Default for CommandBuffer {
    fn default() -> CommandBuffer {
        CommandBuffer {
            bytes: Vec::new(),
            start: 0,
            end: 0,
            progress: RequestParser::default(),
            is_taken: false,
            charge: QUEUED.charge(0),
        }
    }
}

impl CommandBuffer {
    pub(crate) fn len(&self) -> usize {
        self.end - self.start
    }

    /// Performs one read of up to `most` bytes.
    pub(crate) fn read_from(&mut self, mut source: impl Read, most: usize) -> io::Result<usize> {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.len());
            if self.bytes.len() > KEPT_BYTES.max(2 * (self.end + most)) {
                self.bytes = self.bytes[..self.end].to_vec();
            }
        }
        if self.bytes.len() < self.end + most {
            self.bytes.resize(self.end + most, 0);
            self.charge.set(self.bytes.capacity());
        }
        let len = source.read(&mut self.bytes[self.end..self.end + most])?;
        self.end += len;
        Ok(len)
    }

    /// Takes the next command, if it is complete. Also returns its bytes.
    pub(crate) fn next(&mut self) -> Result<Option<(Argv<'_>, &[u8])>, ReplyError> {
        loop {
            if std::mem::take(&mut self.is_taken) {
                self.progress.reset();
            }
            let start = self.start;
            match self.progress.advance(&self.bytes[start..self.end], &LIMITS)? {
                ParseOutcome::NeedMore => return Ok(None),
                ParseOutcome::Nothing { consumed } => (self.start, self.is_taken) = (start + consumed, true),
                ParseOutcome::Inline { .. } => return Err(ReplyError::SYNTAX),
                ParseOutcome::Command { consumed } => {
                    self.start = start + consumed;
                    self.is_taken = true;
                    let bytes = &self.bytes[start..self.start];
                    return Ok(Some((Argv::new(bytes, &self.progress.ranges), bytes)));
                }
            }
        }
    }
}
