//! Counts a connection's replies, ignoring their contents except for errors.

use protocol::{InvalidReply, ReplySkipper, SkippedReply};

/// The cluster errors that are retried, because the request can succeed later or on another node.
const RETRIED_ERRORS: [&[u8]; 4] = [b"MOVED ", b"ASK ", b"TRYAGAIN ", b"CLUSTERDOWN "];

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum ReplyError {
    Reply(Vec<u8>),
    Protocol(InvalidReply),
}

/// The requests of a batch that must be sent again.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct RefusedRequests {
    pub requests: u64,
    /// The most recent error reply to these requests.
    pub text: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct ReplyCounter {
    skipper: ReplySkipper,
    /// An incomplete line or string, buffered until the rest arrives.
    partial: Vec<u8>,
    awaited: u64,
    can_retry: bool,
    refusal: Option<RefusedRequests>,
}

impl ReplyCounter {
    /// Starts waiting for `count` replies. If `can_retry` is false, every error reply is fatal.
    pub(crate) fn expect(&mut self, count: u64, can_retry: bool) {
        self.awaited = count;
        self.can_retry = can_retry;
    }

    pub(crate) fn are_complete(&self) -> bool {
        self.awaited == 0
    }

    pub(crate) fn take_refusal(&mut self) -> Option<RefusedRequests> {
        self.refusal.take()
    }

    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Result<(), ReplyError> {
        if self.partial.is_empty() {
            let used = self.count(bytes)?;
            self.partial.extend_from_slice(&bytes[used..]);
        } else {
            let mut joined = std::mem::take(&mut self.partial);
            joined.extend_from_slice(bytes);
            let used = self.count(&joined)?;
            joined.drain(..used);
            self.partial = joined;
        }
        Ok(())
    }

    /// Counts the replies in `bytes`, and returns the number of bytes consumed.
    fn count(&mut self, bytes: &[u8]) -> Result<usize, ReplyError> {
        let mut rest = bytes;
        while let Some(reply) = self.skipper.skip(&mut rest).map_err(ReplyError::Protocol)? {
            match reply {
                SkippedReply::Push => continue,
                SkippedReply::Other => {}
                SkippedReply::Error(text) => self.refuse(text)?,
            }
            // Saturate at zero, because commands such as MONITOR send more than one reply.
            self.awaited = self.awaited.saturating_sub(1);
        }
        Ok(bytes.len() - rest.len())
    }

    fn refuse(&mut self, text: &[u8]) -> Result<(), ReplyError> {
        let is_retried = RETRIED_ERRORS.iter().any(|code| text.starts_with(code));
        if !(is_retried && self.can_retry && self.awaited > 0) {
            return Err(ReplyError::Reply(text.to_vec()));
        }
        let requests = self.refusal.as_ref().map_or(0, |refusal| refusal.requests) + 1;
        self.refusal = Some(RefusedRequests { requests, text: text.to_vec() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_counted_in_pieces_of_any_size_and_pushes_are_not() {
        let bytes = b">2\r\n$10\r\ninvalidate\r\n_\r\n-MOVED 1 a:1\r\n*2\r\n-ERR inner\r\n:1\r\n-ASK 2 b:2\r\n$3\r\nabc\r\n";
        for size in 1..=bytes.len() {
            let mut replies = ReplyCounter::default();
            replies.expect(4, true);
            for piece in bytes.chunks(size) {
                assert!(!replies.are_complete());
                replies.feed(piece).unwrap();
            }
            assert!(replies.are_complete());
            assert_eq!(
                replies.take_refusal(),
                Some(RefusedRequests { requests: 2, text: "ASK 2 b:2".into() })
            );
        }
    }

    #[test]
    fn other_errors_are_failures() {
        for (text, can_retry) in [("OOM no memory", true), ("MOVED 1 a:1", false)] {
            let mut replies = ReplyCounter::default();
            replies.expect(1, can_retry);
            assert_eq!(replies.feed(format!("-{text}\r\n").as_bytes()), Err(ReplyError::Reply(text.into())));
        }
    }
}
