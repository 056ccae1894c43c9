//! `MemoryCheck` rejects values that would not fit in memory, before they are allocated. A short command can request a Bloom
//! filter of any size, or copy a value to a million places in a JSON document.

use super::prelude::*;
use node::Server;
use os::limits;
use store::MemoryLimitAction;

const NO_ROOM: ReplyError = ReplyError::of(ErrorKind::Memory, "ERR Insufficient memory to create the value");

/// The smallest allocation that is checked. Smaller values are subject only to the usual `maxmemory` check for writes.
const CHECKED_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy)]
pub(crate) struct MemoryCheck<'a> {
    server: &'a Server,
    /// The command comes from the master or the AOF, so `maxmemory` does not apply.
    must_obey: bool,
}

impl<'a> MemoryCheck<'a> {
    #[inline]
    pub(crate) fn of(cx: &Cx<'a>) -> MemoryCheck<'a> {
        MemoryCheck { server: cx.server, must_obey: cx.session.must_obey() }
    }

    /// Fails if an additional `bytes` bytes would not fit in memory.
    pub(crate) fn check(self, bytes: u64) -> HandlerResult {
        if !self.must_obey {
            return self.check_for_client(bytes);
        }
        if bytes >= CHECKED_BYTES_MIN && limits::exceeds_memory(bytes) {
            return Err(NO_ROOM);
        }
        Ok(())
    }

    /// Chooses how to duplicate a value: returns true for deep copies, totaling `bytes`, or false for copy-on-write
    /// references to one allocation.
    ///
    /// Deep copies are preferred. After a restart, each reference would be loaded as a separate value, so that memory
    /// must count toward `maxmemory` now. If the copies do not fit, a client gets an error. A command from the master
    /// or the AOF must not fail, so it falls back to references.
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
        let settings = self.server.settings();
        let data = &self.server.data;
        let exceeds_maxmemory = match MemoryLimitAction::of(data, &settings) {
            MemoryLimitAction::Exempt if !self.must_obey => false,
            MemoryLimitAction::Refuse => data.lacks_room_for(bytes),
            // Later commands will evict keys to make room, so the value only has to fit in `maxmemory` by itself. But
            // nothing is evicted within a transaction or script, which could create many such values, so also cap total
            // usage at twice `maxmemory`.
            _ => store::exceeds(bytes.max(bytes.midpoint(data.counted_bytes())), settings.maxmemory_bytes),
        };
        if exceeds_maxmemory {
            return Err(ReplyError::OOM);
        }
        if limits::has_memory_for(bytes) { Ok(()) } else { Err(NO_ROOM) }
    }
}
