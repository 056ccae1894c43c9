//! A snapshot's queue: keys that have been captured but not yet written. A key is *captured* when the snapshot thread
//! visits it, or earlier if a command is about to change it.
//!
//! The queue's memory is [excluded from `maxmemory`](os::work_memory), so it must be tracked. The size of encoded keys
//! is known. A large value is shared with the keyspace, so it costs only the parts that commands have since changed or
//! deleted. [`KeyCollector::measure`] measures those parts.

use super::SnapshotProgressTracker;
use super::writer::{KeyEncoder, SnapshotWriter};
use keyspace::table::TableItem;
use keyspace::types::counted;
use keyspace::types::string::PatchedString;
use keyspace::{Entry, FlushedSlot, KeyChangeKind, Keyspace, Object, SharedObject, SlotSaver, ValueRef};
use os::memory;
use os::work_memory::{MemoryCharge, SHARED_WITH_SNAPSHOT, SNAPSHOT, UNMEASURED};
use parking_lot::Mutex;
use persistence::rdb::EvictionMetadata;
use persistence::streaming_buffer::StreamingBuffer;
use protocol::Slot;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::thread::ThreadId;

/// Values above this size are *large*: they are encoded later, after their slot is unlocked.
const LARGE_BYTES: usize = 16 * 1024;
/// The threshold used instead of `LARGE_BYTES` when a command captures the value. It is lower, because sharing is
/// cheaper than encoding if the command only renames the key or changes a small part of the value.
const LARGE_BYTES_FOR_COMMANDS: usize = 1024;
/// Values with more allocations than this also count as large, because their reported size is only an estimate.
const LARGE_BLOCKS: usize = 16;

/// The estimated size of an encoded key with a small value.
const SMALL_BYTES: usize = 96;
/// The size up to which batches of small values are merged into one queue entry, even across slots.
const CHUNK_BYTES: usize = 16 * 1024;
const COPIES_PER_WRITE: usize = 8;
/// The total size of the buffers between the queue and the file or the sockets.
const WRITE_BUFFER_BYTES: usize = 320 * 1024;

/// Encodes captured keys and queues them until they are written. Any thread can add keys.
pub(super) struct KeyCollector {
    pub encoder: KeyEncoder,
    pub progress: Arc<SnapshotProgressTracker>,
    /// The thread that visits all slots. Any other thread that saves keys is running a command that is about to change
    /// them.
    snapshot_thread: ThreadId,
    /// `None` after [`KeyCollector::close`].
    queue: Mutex<Option<CapturedKeyQueue>>,
    /// The large values that may still share parts with the keyspace.
    shared: Mutex<Vec<Weak<LargeValue>>>,
    /// The flushed slots whose memory usage has not been measured yet.
    unmeasured: Mutex<Vec<Weak<FlushedSlotEntry>>>,
    /// The number of keys received so far.
    keys: AtomicUsize,
    /// The memory that the keyspace uses to track this snapshot's progress in each slot. It is charged to [`SNAPSHOT`]
    /// until the collector is dropped.
    bookkeeping_bytes: AtomicI64,
    _write_buffers: MemoryCharge,
}

#[derive(Default)]
struct CapturedKeyQueue {
    chunks: VecDeque<CapturedChunk>,
    /// Slot contents that FLUSHDB or FLUSHALL handed over to the snapshot. Their keys are encoded only when `chunks` is
    /// empty.
    flushed: Vec<Arc<FlushedSlotEntry>>,
}

/// An entry of the queue.
enum CapturedChunk {
    Small(Box<SmallValueBatch>),
    Large(Arc<LargeValue>),
}

type FlushedSlotEntry = Mutex<(FlushedSlot, MemoryCharge)>;

/// A batch of keys with small values, all from the same database.
struct SmallValueBatch {
    db: usize,
    keys: usize,
    encoded: Vec<u8>,
    /// Entries that are copied now and encoded later, because that uses less memory:
    ///
    /// - Keys that are being deleted. Their copies fit into the gaps that deletions leave in the allocator's pages.
    /// - Compressed strings, which would grow when encoded.
    copies: Vec<Entry>,
    copied_bytes: usize,
    charge: MemoryCharge,
}

impl SmallValueBatch {
    fn new(db: usize) -> SmallValueBatch {
        let charge = SNAPSHOT.charge(0);
        SmallValueBatch { db, keys: 0, encoded: Vec::new(), copies: Vec::new(), copied_bytes: 0, charge }
    }

    fn bytes(&self) -> usize {
        self.encoded.len() + self.copied_bytes
    }

    fn update_charge(&mut self) {
        let blocks =
            [size_of::<Self>(), self.encoded.capacity(), self.copies.capacity() * size_of::<Entry>()];
        self.charge
            .set(blocks.map(counted).iter().sum::<usize>() + self.copied_bytes + size_of::<CapturedChunk>());
    }
}

/// A key with a large value that is not encoded yet. The value is shared with the keyspace, and commands copy the parts
/// that they modify.
struct LargeValue {
    db: usize,
    slot: Slot,
    key: Box<[u8]>,
    expire_at_ms: Option<i64>,
    eviction: EvictionMetadata,
    object: SharedObject,
    /// The estimated size of `object` in memory.
    whole_bytes: usize,
    /// This value's contributions to [`SNAPSHOT`] and [`SHARED_WITH_SNAPSHOT`].
    charges: Mutex<(MemoryCharge, MemoryCharge)>,
}

impl LargeValue {
    fn new(db: usize, slot: Slot, is_dropped: bool, entry: &Entry, object: &SharedObject) -> LargeValue {
        let whole_bytes =
            object.as_contiguous().map_or_else(|| object.memory_bytes(), |_| object.unshared_bytes());
        let value = LargeValue {
            db,
            slot,
            key: entry.key().into(),
            expire_at_ms: entry.expire_at_ms(),
            eviction: EvictionMetadata::of(entry),
            object: object.clone(),
            whole_bytes,
            charges: Mutex::new((SNAPSHOT.charge(0), SHARED_WITH_SNAPSHOT.charge(0))),
        };
        // If the key is being deleted or overwritten, only the snapshot keeps its value alive. Charge the whole value
        // to the snapshot now, so that it stops counting toward `maxmemory`. Otherwise, evicting the key would appear
        // to free nothing.
        value.charge(if is_dropped { whole_bytes } else { 0 });
        value
    }

    fn charge(&self, unshared_bytes: usize) {
        let (own, shared) = &mut *self.charges.lock();
        /// The fixed overhead: this struct, the object, reference counts, and the entries in the queue and in
        /// [`KeyCollector::shared`].
        const OWN_BYTES: usize =
            size_of::<LargeValue>() + size_of::<Object>() + 2 * size_of::<CapturedChunk>() + 48;
        own.set(unshared_bytes + OWN_BYTES + self.key.len());
        shared.set(self.whole_bytes.saturating_sub(unshared_bytes));
    }

    /// Updates this value's memory accounting. Returns whether it still shares enough with the keyspace to need
    /// measuring again, or `None` if it cannot be measured now.
    fn measure(&self, keyspace: &Keyspace) -> Option<bool> {
        let unshared_bytes = if self.object.is_unique() {
            self.object.unshared_bytes()
        } else if PatchedString::applies_to(&self.object) {
            keyspace.copied_string_bytes(self.db, self.slot, &self.key)?
        } else {
            0
        };
        let is_shared = !self.object.is_unique() || unshared_bytes < self.whole_bytes - self.whole_bytes / 32;
        self.charge(if is_shared { unshared_bytes } else { unshared_bytes.max(self.whole_bytes) });
        Some(is_shared)
    }
}

impl KeyCollector {
    pub(super) fn new(encoder: KeyEncoder, progress: Arc<SnapshotProgressTracker>) -> Arc<KeyCollector> {
        Arc::new(KeyCollector {
            encoder,
            progress,
            snapshot_thread: std::thread::current().id(),
            queue: Mutex::new(Some(CapturedKeyQueue::default())),
            shared: Mutex::default(),
            unmeasured: Mutex::default(),
            keys: AtomicUsize::new(0),
            bookkeeping_bytes: AtomicI64::new(0),
            _write_buffers: SNAPSHOT.charge(WRITE_BUFFER_BYTES),
        })
    }

    /// Returns the number of keys received so far.
    pub(super) fn keys(&self) -> usize {
        self.keys.load(Relaxed)
    }

    /// Frees the queue. Further keys are ignored, and [`KeyCollector::drain`] fails.
    pub(super) fn close(&self) {
        let queue = self.queue.lock().take();
        drop(queue);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().is_none()
    }

    /// Measures the memory of flushed slots and large values that only the snapshot still references. Returns the bytes
    /// added to [`SNAPSHOT`], plus the worst case for values that could not be measured.
    pub(super) fn measure(&self, keyspace: &Keyspace) -> i64 {
        let mut added_bytes = 0;
        let unmeasured = std::mem::take(&mut *self.unmeasured.lock());
        for flushed in unmeasured.iter().filter_map(Weak::upgrade) {
            let (slot, charge) = &mut *flushed.lock();
            charge.set(slot.unshared_bytes() + size_of::<FlushedSlotEntry>());
            added_bytes += charge.bytes() as i64;
        }
        let mut values = std::mem::take(&mut *self.shared.lock());
        values.retain(|value| {
            let Some(value) = value.upgrade() else { return false };
            let own_bytes = || value.charges.lock().0.bytes() as i64;
            let before_bytes = own_bytes();
            let is_shared = value.measure(keyspace);
            added_bytes += is_shared.map_or(value.whole_bytes as i64, |_| own_bytes()) - before_bytes;
            is_shared.unwrap_or(true)
        });
        self.shared.lock().append(&mut values);
        added_bytes
    }

    /// Writes all queued keys to `writer`.
    ///
    /// - `current_db` tracks the database that was last selected in the output.
    /// - `delay` receives the number of keys about to be written, and returns whether the snapshot is still needed.
    /// - `pause` is called before each queue entry, and periodically while a large value is encoded.
    pub(super) fn drain<W: Write>(
        &self,
        keyspace: &Keyspace,
        writer: &mut SnapshotWriter<W>,
        current_db: &mut Option<usize>,
        mut delay: impl FnMut(usize) -> bool,
        mut pause: impl FnMut(),
    ) -> io::Result<()> {
        while let Some(chunk) = self.next_chunk(&mut pause)? {
            let (db, keys) = match &chunk {
                CapturedChunk::Small(small) => (small.db, small.keys),
                CapturedChunk::Large(large) => (large.db, 1),
            };
            if !delay(keys) && !self.is_closed() {
                return Err(io::Error::new(io::ErrorKind::Interrupted, "it is no longer needed"));
            }
            if current_db.replace(db) != Some(db) {
                writer.select_db(db as u64)?;
            }
            match chunk {
                CapturedChunk::Small(mut small) => {
                    // Encode only a few entries at a time, because a compressed string can grow a hundredfold.
                    for some in std::mem::take(&mut small.copies).chunks(COPIES_PER_WRITE) {
                        self.encoder.entries(&mut small.encoded, some.iter());
                        small.update_charge();
                        if small.encoded.len() > CHUNK_BYTES {
                            writer.entries(&small.encoded)?;
                            small.encoded.clear();
                        }
                    }
                    writer.entries(&small.encoded)?;
                }
                CapturedChunk::Large(large) => self.write_large(keyspace, writer, large, &mut pause)?,
            }
        }
        Ok(())
    }

    fn next_chunk(&self, pause: &mut impl FnMut()) -> io::Result<Option<CapturedChunk>> {
        loop {
            pause();
            let mut guard = self.queue.lock();
            let queue = guard.as_mut().ok_or_else(given_up)?;
            let Some(flushed) = queue.flushed.pop_if(|_| queue.chunks.is_empty()) else {
                return Ok(queue.chunks.pop_front());
            };
            drop(guard);
            let is_saved = flushed.lock().0.step();
            if !is_saved {
                self.edit_queue(|queue| queue.flushed.push(flushed));
            }
        }
    }

    fn write_large<W: Write>(
        &self,
        keyspace: &Keyspace,
        writer: &mut SnapshotWriter<W>,
        large: Arc<LargeValue>,
        pause: &mut impl FnMut(),
    ) -> io::Result<()> {
        let mut rest = Vec::new();
        let mut result = Ok(());
        // Charge the encoder's allocations to the snapshot. They can be large, because a long string is compressed in
        // one piece.
        let before_bytes = memory::allocated_by_thread();
        let mut encoding = SNAPSHOT.charge(0);
        let mut write_piece = |piece: &mut Vec<u8>| {
            encoding.set((memory::allocated_by_thread() - before_bytes).max(0) as usize);
            if result.is_ok() {
                result = if self.is_closed() { Err(given_up()) } else { writer.entries(piece) };
            }
            piece.clear();
            pause();
        };
        let mut pieces = StreamingBuffer::new(&mut rest, &mut write_piece);
        let value = ValueRef::of(&large.object);
        self.encoder.parts(&mut pieces, &large.key, large.expire_at_ms, large.eviction, value);
        result?;
        writer.entries(&rest)?;
        if PatchedString::applies_to(&large.object) {
            let db = large.db;
            let slot = large.slot;
            let key = large.key.clone();
            drop(large);
            keyspace.settle_string(db, slot, &key, pause);
        }
        Ok(())
    }

    fn edit_queue(&self, edit: impl FnOnce(&mut CapturedKeyQueue)) {
        if let Some(queue) = &mut *self.queue.lock() {
            edit(queue);
        }
    }
}

impl CapturedKeyQueue {
    fn push_small(&mut self, mut small: SmallValueBatch) {
        if let Some(CapturedChunk::Small(last)) = self.chunks.back_mut() {
            if last.db == small.db && last.bytes() + small.bytes() <= CHUNK_BYTES {
                last.keys += small.keys;
                last.encoded.append(&mut small.encoded);
                last.copies.append(&mut small.copies);
                last.copied_bytes += small.copied_bytes;
                return last.update_charge();
            }
            // Clone to release the spare capacity. `shrink_to_fit` could keep an allocation that is only half full.
            last.encoded = last.encoded.clone();
            last.update_charge();
        }
        small.update_charge();
        self.chunks.push_back(CapturedChunk::Small(Box::new(small)));
    }
}

impl SlotSaver for KeyCollector {
    /// Encodes keys of a locked slot, and adds them to the queue.
    fn save(
        &self,
        db: usize,
        slot: Slot,
        change: Option<KeyChangeKind>,
        entries: &mut dyn Iterator<Item = &Entry>,
    ) {
        let mut small = SmallValueBatch::new(db);
        let mut large = Vec::new();
        small.encoded.reserve(SMALL_BYTES * entries.size_hint().0);
        let mut keys = 0;
        let mut string_bytes = 0;
        let is_dropped = matches!(change, Some(KeyChangeKind::Replacement | KeyChangeKind::Removal));
        let is_command = std::thread::current().id() != self.snapshot_thread;
        let large_bytes = if is_command { LARGE_BYTES_FOR_COMMANDS } else { LARGE_BYTES };
        let is_large =
            |object: &Object| object.free_effort() > LARGE_BLOCKS || object.memory_bytes() > large_bytes;
        let to_encode = entries.filter(|entry| {
            keys += 1;
            match entry.object_arc() {
                Some(object) if is_large(object) => {
                    large.push(Arc::new(LargeValue::new(db, slot, is_dropped, entry, object)));
                }
                object
                    if entry.is_compressed()
                        || object.is_none() && change == Some(KeyChangeKind::Removal) =>
                {
                    small.copies.push(entry.copied(entry.key()));
                    small.copied_bytes += entry.memory_bytes();
                }
                _ => {
                    string_bytes += string_len(entry);
                    return true;
                }
            }
            false
        });
        self.encoder.entries(&mut small.encoded, to_encode);
        small.keys = keys - large.len();
        self.keys.fetch_add(keys, Relaxed);
        self.progress.keys_processed.fetch_add(keys as u64, Relaxed);
        if is_command {
            let dropped = large.iter().filter(|_| is_dropped);
            string_bytes += dropped.map(|value| value.whole_bytes).sum::<usize>();
            // INFO reports this counter as `current_cow_size`. Strings count at their full length, even if they were
            // compressed during encoding.
            self.progress.copied_bytes.fetch_add(small.bytes().max(string_bytes) as u64, Relaxed);
        }
        if small.keys > 0 {
            self.edit_queue(|queue| queue.push_small(small));
        }
        if !large.is_empty() {
            self.shared.lock().extend(large.iter().map(Arc::downgrade));
            self.edit_queue(|queue| queue.chunks.extend(large.into_iter().map(CapturedChunk::Large)));
        }
    }

    fn adopt(&self, slot: FlushedSlot) {
        let flushed = Arc::new(Mutex::new((slot, SNAPSHOT.charge(0))));
        self.unmeasured.lock().push(Arc::downgrade(&flushed));
        // Measuring the flushed slot now would delay FLUSHDB. Until `measure` runs, assume the worst case: that the
        // slot accounts for all used memory.
        UNMEASURED.add(memory::used_bytes() as i64);
        self.edit_queue(|queue| queue.flushed.push(flushed));
    }

    fn note_bookkeeping(&self, change_bytes: isize) {
        self.bookkeeping_bytes.fetch_add(change_bytes as i64, Relaxed);
        SNAPSHOT.add(change_bytes as i64);
    }
}

impl Drop for KeyCollector {
    fn drop(&mut self) {
        SNAPSHOT.add(-*self.bookkeeping_bytes.get_mut());
    }
}

fn given_up() -> io::Error {
    io::ErrorKind::OutOfMemory.into()
}

/// Returns the length of a string, and 0 for other types.
fn string_len(entry: &Entry) -> usize {
    match entry.value() {
        ValueRef::String(string) => string.len(),
        _ => 0,
    }
}
