//! `StreamConversion`: the part of a [pass](super::pass) that compresses the nodes of existing streams. A stream can be
//! of any size, so the work resumes within it.

use super::sample::SLOT_TIMEOUT;
use crate::db::Keyspace;
use crate::defrag::DefragPassStatus;
use crate::entry::Entry;
use crate::table::TableItem;
use crate::types::object::{Object, SharedObject};
use crate::types::stream::StreamId;
use protocol::Slot;

#[derive(Default)]
pub(super) struct StreamConversion {
    /// The databases and keys of the streams that the pass has found, but not finished. The last is the current one.
    found: Vec<(usize, Box<[u8]>)>,
    /// The node of the current stream at which to continue.
    from: StreamId,
    pub freed_bytes: usize,
    /// Whether something stayed plain because a snapshot or a copy shares it.
    pub has_skipped: bool,
}

impl StreamConversion {
    /// Queues an entry if it is a stream with interior nodes.
    pub(super) fn add(&mut self, db: usize, entry: &Entry) {
        if matches!(entry.object_arc().map(|it| &**it), Some(Object::Stream(it)) if it.node_count() > 2) {
            self.found.push((db, entry.key().into()));
        }
    }

    /// Compresses about `bytes` bytes of the current stream. Returns `None` if no stream is queued.
    pub(super) fn step(&mut self, keyspace: &Keyspace, bytes: usize) -> Option<DefragPassStatus> {
        let (db, key) = self.found.last()?;
        let Some(mut guard) = keyspace.dbs()[*db].try_lock_for(Slot::of(key), SLOT_TIMEOUT) else {
            return Some(DefragPassStatus::Blocked);
        };
        let next = guard.entry_to_move(key).and_then(|entry| self.convert(entry, bytes));
        guard.unlock_fairly();
        self.from = next.unwrap_or(StreamId::MIN);
        if next.is_none() {
            self.found.pop();
        }
        Some(DefragPassStatus::Continues)
    }

    /// Returns the node at which to continue. The key may hold another value than when it was found.
    fn convert(&mut self, entry: &mut Entry, bytes: usize) -> Option<StreamId> {
        let Some(object) = SharedObject::get_mut(entry.object_arc_mut()?) else {
            self.has_skipped |= entry.memory_bytes() == entry.plain_memory_bytes();
            return None;
        };
        let Object::Stream(stream) = object else { return None };
        let progress = stream.compress(self.from, bytes);
        self.freed_bytes += progress.freed_bytes;
        self.has_skipped |= progress.has_skipped;
        progress.next
    }
}
