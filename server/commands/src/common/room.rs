//! `Room`: refuses a value that would not fit into memory. A short command can ask for a Bloom filter of any size, or
//! copy a value to a million places in a document.

use super::prelude::*;
use crate::exec::obeyed::NO_ROOM;
use keyspace::evict::Policy;
use node::container;
use node::os::memory;
use node::server::Server;

/// Smaller values are admitted like any other write.
const CHECKED_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy)]
pub struct Room<'a> {
    server: &'a Server,
    /// The command comes from the master or the AOF, so `maxmemory` does not apply.
    must_obey: bool,
}

impl<'a> Room<'a> {
    #[inline]
    pub fn of(cx: &Cx<'a>) -> Room<'a> {
        Room { server: cx.server, must_obey: cx.session.must_obey() }
    }

    /// Fails if there is no room for so many more bytes.
    pub fn check(self, bytes: u64) -> HandlerResult {
        if bytes < CHECKED_BYTES_MIN {
            return Ok(());
        }
        let settings = self.server.settings();
        let exceeds_maxmemory = match settings.maxmemory_policy {
            Policy::NoEviction => self.server.data.lacks_room_for(bytes),
            // The next commands evict other keys.
            _ => (1..bytes).contains(&settings.maxmemory_bytes),
        };
        if exceeds_maxmemory && !self.must_obey {
            return Err(ReplyError::OOM);
        }
        Room::check_machine(bytes)
    }

    /// Fails if there is no room for a value of a command at so many places. The first one is admitted like any write.
    pub fn check_copies(self, places: usize, bytes: usize) -> HandlerResult {
        self.check((places.saturating_sub(1) as u64).saturating_mul(bytes as u64))
    }

    /// Like [`Room::check`], for memory that does not count for `maxmemory`.
    pub fn check_machine(bytes: u64) -> HandlerResult {
        if bytes >= CHECKED_BYTES_MIN
            && (1..memory::used_bytes().saturating_add(bytes)).contains(&container::usable_memory_bytes())
        {
            return Err(ReplyError::fixed(NO_ROOM));
        }
        Ok(())
    }
}
