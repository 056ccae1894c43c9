//! `Room`: refuses a value that would not fit into memory. A short command can ask for a Bloom filter of any size, or
//! copy a value to a million places in a document.

use super::prelude::*;
use node::Server;
use os::limits;
use store::AtLimit;

const NO_ROOM: ReplyError = ReplyError::of(ErrorKind::Memory, "ERR Insufficient memory to create the value");

/// Smaller values are admitted like any other write.
const CHECKED_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy)]
pub(crate) struct Room<'a> {
    server: &'a Server,
    /// The command comes from the master or the AOF, so `maxmemory` does not apply.
    must_obey: bool,
}

impl<'a> Room<'a> {
    #[inline]
    pub(crate) fn of(cx: &Cx<'a>) -> Room<'a> {
        Room { server: cx.server, must_obey: cx.session.must_obey() }
    }

    /// Fails if there is no room for so many more bytes.
    pub(crate) fn check(self, bytes: u64) -> HandlerResult {
        if !self.must_obey {
            return self.check_for_client(bytes);
        }
        if bytes >= CHECKED_BYTES_MIN && limits::exceeds_memory(bytes) {
            return Err(NO_ROOM);
        }
        Ok(())
    }

    /// Returns whether a value that could be shared gets copies of so many bytes. It needs them after a restart, so they must count
    /// for `maxmemory` at once. Without room, a client gets an error, and a command of the master or the AOF shares the value.
    pub(crate) fn for_copies(self, bytes: u64) -> Result<bool, ReplyError> {
        match self.check_for_client(bytes) {
            Err(_) if self.must_obey => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn check_for_client(self, bytes: u64) -> HandlerResult {
        if bytes < CHECKED_BYTES_MIN {
            return Ok(());
        }
        let (settings, data) = (self.server.settings(), &self.server.data);
        let exceeds_maxmemory = match AtLimit::of(data, &settings) {
            AtLimit::Exempt if !self.must_obey => false,
            AtLimit::Refuse => data.lacks_room_for(bytes),
            // The next commands evict other keys. Those of one transaction or script do not, so their sum has a limit too.
            _ => store::exceeds(bytes.max(bytes.midpoint(data.counted_bytes())), settings.maxmemory_bytes),
        };
        if exceeds_maxmemory {
            return Err(ReplyError::OOM);
        }
        if limits::has_memory_for(bytes) { Ok(()) } else { Err(NO_ROOM) }
    }
}
