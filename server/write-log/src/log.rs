//! The write log, which holds every write as a RESP command. Writes are appended while their slots are locked.
//!
//! Positions in the log are replication offsets. Replicas and the AOF read the log, each at its own cursor,
//! so there is no buffer per replica. The most recent part of the log is also the replication backlog.
//!
//! ```text
//!   first                                                end
//!     │ chunk │ chunk │ chunk │ chunk │ …                 │
//!             ▲ replica             ▲ AOF
//! ```
//!
//! **Invariants:** within one replication history, offsets never decrease, and the byte at an offset never changes.
//! Chunks are removed only from the front, and only if no reader needs them.
//!
//! With several IO threads, most writes first go to per-thread buffers called [lanes](super::lanes), which are later
//! merged into the chunks.
//!
//! `tests/models` checks this file with loom, under every thread interleaving.

use crate::lanes::{LaneMerger, LockedLanes, WriteLanes};
use crossbeam_utils::CachePadded;
use keyspace::types::counted;
use protocol::reply::write_command;
use std::collections::VecDeque;
use std::ops::Range;
use threads::ExclusiveProof;
use threads::sync::{Arc, AtomicBool, AtomicU64, Mutex, MutexGuard, Ordering};

/// The maximum chunk size. Below this cap, a chunk is a sixteenth of the backlog size, because memory is freed only in
/// whole chunks.
const CHUNK_BYTES: u64 = 256 * 1024;
const SMALLEST_CHUNK_BYTES: u64 = 16 * 1024;

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// All writes as RESP commands, in order, addressed by replication offset.
pub struct WriteLog {
    /// Whether the log has been activated for a reader. Until then, writes are not encoded.
    active: AtomicBool,
    lanes: WriteLanes,
    /// The offset after the last byte, including writes that are still in the lanes.
    end: CachePadded<AtomicU64>,
    /// The merged content of the log. This lock is taken before the lanes' locks.
    tail: CachePadded<Mutex<LogBuffer>>,
    has_backlog: AtomicBool,
    uncounted: Arc<CachePadded<UncountedMemory>>,
}

/// Whether the log retains recent writes for replicas that reconnect.
///
/// ```text
///  Absent ─── a restart, or a backup ───▶ Offered ── a replica or master connects (also from Absent) ──▶ InUse
///    ▲                                       │                                                            │
///    └───────────────────────────────────────┴──── a master has no replica for `repl-backlog-ttl` ────────┘
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BacklogState {
    Absent,
    /// A backlog is kept in case a replica connects. It does not count toward `maxmemory`, because a server without
    /// replicas may have no memory budgeted for it.
    Offered,
    InUse,
}

/// Lock-free counters for the log memory that does not count toward `maxmemory`.
struct UncountedMemory {
    excess_bytes: AtomicU64,
    offered_bytes: AtomicU64,
}

/// The readers for which a part of the log is intended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LogAudience {
    #[default]
    All,
    Replicas,
    Aof,
}

/// Bytes that the log references instead of copying, such as a large value.
pub type SharedBytes = Box<dyn AsRef<[u8]> + Send + Sync>;

/// Special handling for a range of the appended bytes.
pub enum RangeHandling {
    For(LogAudience),
    /// Inserts these bytes, without copying, at the position of the range, which must be empty.
    Shared(SharedBytes),
}

struct LogBuffer {
    chunks: VecDeque<LogChunk>,
    /// The total allocated size of the chunks.
    chunk_room_bytes: usize,
    /// The offset of the first byte in the log.
    first: u64,
    end: u64,
    /// The selected database at the end of the log; `None` if the next write must begin with SELECT.
    db: Option<usize>,
    /// Pending AOF-only commands, to be inserted before the next byte that is appended.
    aof_only: Vec<Box<[u8]>>,
    backlog: BacklogState,
    /// `repl-backlog-size`.
    configured_bytes: u64,
    /// The effective backlog size: `configured_bytes`, or 0 without a backlog.
    backlog_bytes: u64,
    /// The maximum size of a chunk.
    chunk_bytes: u64,
    readers: Vec<Arc<AtomicU64>>,
    merger: LaneMerger,
    uncounted: Arc<CachePadded<UncountedMemory>>,
}

struct LogChunk {
    start: u64,
    bytes: ChunkBytes,
    /// The parts meant only for replicas or only for the AOF, sorted by offset.
    exceptions: Vec<RestrictedAudience>,
}

enum ChunkBytes {
    Own(Vec<u8>),
    Shared(SharedBytes),
}

/// A part of the log that is meant only for replicas or only for the AOF.
enum RestrictedAudience {
    /// These bytes are only for replicas, such as PING and PUBLISH.
    Replicas(Range<u64>),
    /// AOF-only bytes, inserted just before the given offset. They do not advance the replication offset, because
    /// replicas do not receive them.
    Aof(u64, Box<[u8]>),
}

/// A command that increases the offset and has no other effect.
pub const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The requested offset is outside the range that the log holds.
#[derive(Debug, PartialEq, Eq)]
pub struct OffsetUnavailable;

/// The position of a reader. The log keeps everything after it.
pub struct LogCursor {
    offset: Arc<AtomicU64>,
}

impl LogCursor {
    pub fn get(&self) -> u64 {
        self.offset.load(Ordering::Relaxed)
    }

    /// Advances the cursor past `bytes` bytes that were read at `from`. Fails if `WriteLog::restart_at` has moved the
    /// cursor to a new replication history since the read.
    pub fn pass(&self, from: u64, bytes: usize) -> Result<(), OffsetUnavailable> {
        let passed = from + bytes as u64;
        let moved = self.offset.compare_exchange(from, passed, Ordering::Relaxed, Ordering::Relaxed);
        moved.map_or(Err(OffsetUnavailable), |_| Ok(()))
    }
}

impl WriteLog {
    pub fn new(backlog_bytes: u64) -> WriteLog {
        let uncounted = UncountedMemory { excess_bytes: AtomicU64::new(0), offered_bytes: AtomicU64::new(0) };
        let uncounted = Arc::new(CachePadded::new(uncounted));
        WriteLog {
            active: AtomicBool::new(false),
            lanes: WriteLanes::default(),
            end: CachePadded::new(AtomicU64::new(0)),
            tail: CachePadded::new(Mutex::new(LogBuffer {
                chunks: VecDeque::new(),
                chunk_room_bytes: 0,
                first: 0,
                end: 0,
                db: None,
                aof_only: Vec::new(),
                backlog: BacklogState::InUse,
                configured_bytes: backlog_bytes,
                backlog_bytes,
                chunk_bytes: chunk_bytes(backlog_bytes),
                readers: Vec::new(),
                merger: LaneMerger::default(),
                uncounted: uncounted.clone(),
            })),
            has_backlog: AtomicBool::new(true),
            uncounted,
        }
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        self.active.load(Ordering::Relaxed)
    }

    /// Starts logging writes. Requires exclusive access, because a command that is already running would not log its
    /// writes.
    pub fn activate(&self, _: ExclusiveProof<'_>) {
        self.active.store(true, Ordering::Relaxed);
    }

    /// Sets the number of IO threads that write to the log.
    pub fn set_threads(&self, _: ExclusiveProof<'_>, threads: usize) {
        let mut tail = self.tail.lock();
        let mut lanes = self.empty_lanes(&mut tail);
        self.lanes.open_for(&mut lanes, threads);
        lanes.select(tail.db);
        tail.merger = LaneMerger::default();
    }

    /// Returns the offset after the last byte.
    #[inline]
    pub fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    /// Returns the offset of the first byte in the log.
    pub fn first(&self) -> u64 {
        self.merged_tail().first
    }

    pub fn set_backlog_bytes(&self, bytes: u64) {
        let mut tail = self.tail.lock();
        (tail.configured_bytes, tail.chunk_bytes) = (bytes, chunk_bytes(bytes));
        tail.resize_backlog();
    }

    pub fn set_backlog(&self, backlog: BacklogState) {
        let mut tail = self.tail.lock();
        self.has_backlog.store(backlog != BacklogState::Absent, Ordering::Relaxed);
        tail.backlog = backlog;
        tail.resize_backlog();
    }

    /// Switches an absent backlog to [`BacklogState::Offered`].
    pub fn offer_backlog(&self) {
        let mut tail = self.tail.lock();
        if !self.has_backlog.swap(true, Ordering::Relaxed) {
            tail.backlog = BacklogState::Offered;
            tail.resize_backlog();
        }
    }

    /// Whether the log retains recent writes for partial resyncs.
    pub fn has_backlog(&self) -> bool {
        self.has_backlog.load(Ordering::Relaxed)
    }

    /// Frees memory after a reader has moved or disconnected.
    pub fn trim(&self) {
        self.tail.lock().trim();
    }

    /// Returns the number of bytes in the log.
    pub fn held_bytes(&self) -> u64 {
        let tail = self.merged_tail();
        tail.end - tail.first
    }

    /// Returns the log's total memory, and the part beyond the backlog size that is retained for slow readers.
    pub fn memory_bytes(&self) -> (u64, u64) {
        self.tail.lock().memory_bytes()
    }

    /// Returns the memory beyond the backlog size, like [`WriteLog::memory_bytes`] but without locking.
    #[inline]
    pub fn excess_bytes(&self) -> u64 {
        self.uncounted.excess_bytes.load(Ordering::Relaxed)
    }

    /// Returns the backlog's size in memory if its state is [`BacklogState::Offered`], and 0 otherwise.
    #[inline]
    pub fn offered_bytes(&self) -> u64 {
        self.uncounted.offered_bytes.load(Ordering::Relaxed)
    }

    /// Appends complete commands that begin in database `first_db` and end in `last_db`. Inserts SELECT if
    /// necessary. Returns the offset after the commands.
    ///
    /// Requires: the slots of the commands' keys are locked.
    pub fn append(&self, first_db: usize, last_db: usize, commands: &[u8]) -> u64 {
        if self.lanes.are_open()
            && first_db == last_db
            && let Some(end) = self.append_to_lane(Some(first_db), &[commands])
        {
            return end;
        }
        self.change(|tail| {
            tail.select(first_db, last_db);
            tail.push(commands);
        })
    }

    /// Appends commands as [`WriteLog::append`] does, wrapped in MULTI and EXEC. As in Redis, SELECT comes after MULTI.
    pub fn append_transaction(&self, first_db: usize, last_db: usize, commands: &[u8]) -> u64 {
        if self.lanes.are_open()
            && first_db == last_db
            && let Some(end) = self.append_to_lane(Some(first_db), &[MULTI, commands, EXEC])
        {
            return end;
        }
        self.change(|tail| {
            tail.push(MULTI);
            tail.select(first_db, last_db);
            tail.push(commands);
            tail.push(EXEC);
        })
    }

    /// Like [`WriteLog::append`], with special handling for the ranges in `parts`, which must be sorted. If `unit` is
    /// set, that audience receives the commands wrapped in MULTI and EXEC.
    pub fn append_parts(
        &self,
        (first_db, last_db): (usize, usize),
        unit: Option<LogAudience>,
        commands: &[u8],
        parts: impl IntoIterator<Item = (Range<usize>, RangeHandling)>,
    ) -> u64 {
        self.change(|tail| {
            unit.inspect(|audience| tail.push_for(*audience, MULTI));
            tail.select(first_db, last_db);
            tail.push_parts(commands, parts);
            unit.inspect(|audience| tail.push_for(*audience, EXEC));
            if !tail.aof_only.is_empty() {
                // Append a PING to advance the offset. Readers notice new data only when the offset changes, and
                // AOF-only commands do not change it.
                tail.push_transient(PING);
            }
        })
    }

    /// Appends a part of the master's stream unchanged.
    pub fn append_stream(&self, bytes: &[u8]) -> u64 {
        if self.lanes.are_open()
            && let Some(end) = self.append_to_lane(None, &[bytes])
        {
            return end;
        }
        self.change(|tail| tail.push(bytes))
    }

    /// Like [`WriteLog::append_stream`], but `parts` can insert shared bytes without copying them.
    pub fn append_stream_parts(
        &self,
        bytes: &[u8],
        parts: impl IntoIterator<Item = (Range<usize>, RangeHandling)>,
    ) -> u64 {
        self.change(|tail| tail.push_parts(bytes, parts))
    }

    /// Appends a command that only replicas receive.
    pub fn append_transient(&self, bytes: &[u8]) -> u64 {
        self.change(|tail| tail.push_transient(bytes))
    }

    /// Appends commands through this thread's lane. `db` is the database that they require, if any. Returns `None` if
    /// the lane rejects them.
    #[inline(never)]
    fn append_to_lane(&self, db: Option<usize>, parts: &[&[u8]]) -> Option<u64> {
        let accepted = self.lanes.add(&self.end, db, parts)?;
        if accepted.is_full {
            drop(self.merged_tail());
        }
        Some(accepted.end)
    }

    /// Runs `change` while no other write can reserve offsets. Returns the new end offset.
    #[inline(always)]
    fn change(&self, change: impl FnOnce(&mut LogBuffer)) -> u64 {
        let mut tail = self.tail.lock();
        if self.lanes.are_open() {
            return self.change_beside_lanes(&mut tail, change);
        }
        change(&mut tail);
        self.publish(&mut tail)
    }

    #[inline(never)]
    fn change_beside_lanes(&self, tail: &mut LogBuffer, change: impl FnOnce(&mut LogBuffer)) -> u64 {
        let mut lanes = self.empty_lanes(tail);
        change(tail);
        lanes.select(tail.db);
        self.publish(tail)
    }

    #[inline(always)]
    fn publish(&self, tail: &mut LogBuffer) -> u64 {
        tail.trim();
        self.end.store(tail.end, Ordering::Release);
        tail.end
    }

    /// Merges the lanes into the chunks. Returns the emptied lanes, still locked.
    fn empty_lanes(&self, tail: &mut LogBuffer) -> LockedLanes<'_> {
        let mut lanes = self.lanes.lock_all();
        tail.merger.take(&mut lanes);
        tail.append_taken();
        debug_assert_eq!(tail.end, self.end(), "the lanes lack a write");
        lanes
    }

    /// Locks the chunks, and merges in all writes that reserved their offsets before this call.
    #[inline]
    fn merged_tail(&self) -> MutexGuard<'_, LogBuffer> {
        let mut tail = self.tail.lock();
        if tail.end != self.end() {
            // Lock the lanes only to take their buffers, so that writers do not wait for the copy.
            tail.merger.take(&mut self.lanes.lock_all());
            tail.append_taken();
        }
        tail
    }

    /// Makes the next write begin with SELECT, because a new reader does not know the selected database.
    pub fn forget_db(&self) {
        self.change(|tail| tail.db = None);
    }

    /// Returns the database that is selected at the end of the log. `None` if the next write begins with SELECT.
    pub fn selected_db(&self) -> Option<usize> {
        self.tail.lock().db
    }

    /// Discards all data, and starts a new replication history at `offset`.
    pub fn restart_at(&self, _: ExclusiveProof<'_>, offset: u64) {
        self.change(|tail| {
            tail.chunks.clear();
            tail.chunk_room_bytes = 0;
            tail.note_memory();
            tail.first = offset;
            tail.end = offset;
            tail.db = None;
            for reader in &tail.readers {
                reader.store(offset, Ordering::Relaxed);
            }
        });
    }

    /// Creates a cursor at `offset`. Fails if the log does not contain this offset.
    pub fn cursor_at(&self, offset: u64) -> Result<LogCursor, OffsetUnavailable> {
        let mut tail = self.merged_tail();
        if offset < tail.first || offset > tail.end {
            return Err(OffsetUnavailable);
        }
        let shared = Arc::new(AtomicU64::new(offset));
        tail.readers.push(shared.clone());
        Ok(LogCursor { offset: shared })
    }

    /// Reads up to `max` bytes for a replica whose cursor is at `from`. The log keeps them until
    /// [`LogCursor::pass`] is called.
    pub fn read(&self, from: u64, max: usize, out: &mut Vec<u8>) -> Result<(), OffsetUnavailable> {
        let read = self.merged_tail().read_parts(from, max, |bytes, audience| {
            if audience != LogAudience::Aof {
                out.extend_from_slice(bytes);
            }
        });
        read.map(|_| ())
    }

    /// Reads up to `max` bytes for the AOF, and moves its cursor. Returns how far the cursor has moved.
    pub fn read_durable(
        &self,
        cursor: &LogCursor,
        max: usize,
        out: &mut Vec<u8>,
    ) -> Result<usize, OffsetUnavailable> {
        let mut tail = self.merged_tail();
        let from = cursor.get();
        let to = tail.read_parts(from, max, |bytes, audience| {
            if audience != LogAudience::Replicas {
                out.extend_from_slice(bytes);
            }
        })?;
        cursor.offset.store(to, Ordering::Relaxed);
        tail.trim();
        Ok((to - from) as usize)
    }

    /// Whether the log covers `offset`, so that a replica can resume from there.
    pub fn reaches(&self, offset: u64) -> bool {
        let tail = self.merged_tail();
        (tail.first..=tail.end).contains(&offset)
    }
}

fn chunk_bytes(backlog_bytes: u64) -> u64 {
    (backlog_bytes / 16).clamp(SMALLEST_CHUNK_BYTES, CHUNK_BYTES)
}

impl LogBuffer {
    fn memory_bytes(&self) -> (u64, u64) {
        let total = (self.chunks.capacity() * size_of::<LogChunk>() + self.chunk_room_bytes) as u64;
        (total, total.saturating_sub(self.backlog_bytes))
    }

    /// Updates the lock-free memory counters. Must be called whenever the chunks' memory changes.
    fn note_memory(&self) {
        let (total, excess) = self.memory_bytes();
        let offered = if self.backlog == BacklogState::Offered { total - excess } else { 0 };
        for (copy, bytes) in
            [(&self.uncounted.excess_bytes, excess), (&self.uncounted.offered_bytes, offered)]
        {
            // Skip redundant stores, which would invalidate the cache line on other cores.
            if copy.load(Ordering::Relaxed) != bytes {
                copy.store(bytes, Ordering::Relaxed);
            }
        }
    }

    fn resize_backlog(&mut self) {
        self.backlog_bytes = if self.backlog == BacklogState::Absent { 0 } else { self.configured_bytes };
        self.note_memory();
        self.trim();
    }

    /// Appends the writes that were taken from the lanes.
    fn append_taken(&mut self) {
        let mut merger = std::mem::take(&mut self.merger);
        merger.merge(self.end, |bytes| self.push(bytes));
        self.merger = merger;
        self.trim();
    }

    /// Reads up to `max` bytes starting at `from`, calling `part` with each segment and its audience. Returns the
    /// offset at which reading stopped.
    fn read_parts(
        &self,
        from: u64,
        max: usize,
        mut part: impl FnMut(&[u8], LogAudience),
    ) -> Result<u64, OffsetUnavailable> {
        if !(self.first..=self.end).contains(&from) {
            return Err(OffsetUnavailable);
        }
        let to = self.end.min(from + max as u64);
        let mut at = from;
        // Most readers are in the last chunk.
        let first_chunk = match self.chunks.back() {
            Some(last) if last.start <= from => self.chunks.len() - 1,
            _ => self.chunks.partition_point(|chunk| chunk.end() <= from),
        };
        for chunk in self.chunks.range(first_chunk..) {
            let chunk_to = to.min(chunk.end());
            let passed = chunk.exceptions.partition_point(|exception| exception.end() < at);
            for exception in &chunk.exceptions[passed..] {
                match exception {
                    RestrictedAudience::Replicas(range) => {
                        let start = range.start.clamp(at, chunk_to);
                        let end = range.end.clamp(at, chunk_to);
                        part(chunk.slice(at, start), LogAudience::All);
                        part(chunk.slice(start, end), LogAudience::Replicas);
                        at = end;
                    }
                    RestrictedAudience::Aof(place, bytes) if (at..chunk_to).contains(place) => {
                        part(chunk.slice(at, *place), LogAudience::All);
                        part(bytes, LogAudience::Aof);
                        at = *place;
                    }
                    RestrictedAudience::Aof(..) => {}
                }
            }
            part(chunk.slice(at, chunk_to), LogAudience::All);
            at = chunk_to;
            if at == to {
                break;
            }
        }
        Ok(to)
    }

    /// Appends SELECT unless `first_db` is already selected. Then records `last_db` as selected, because the commands
    /// that the caller appends next end in that database.
    fn select(&mut self, first_db: usize, last_db: usize) {
        if self.db.replace(last_db) != Some(first_db) {
            let mut select = Vec::with_capacity(32);
            let number = first_db.to_string();
            write_command(&mut select, [&b"SELECT"[..], number.as_bytes()].into_iter());
            self.push(&select);
        }
    }

    fn push_parts(&mut self, bytes: &[u8], parts: impl IntoIterator<Item = (Range<usize>, RangeHandling)>) {
        let mut at = 0;
        for (range, part) in parts {
            self.push(&bytes[at..range.start]);
            match part {
                RangeHandling::For(audience) => self.push_for(audience, &bytes[range.clone()]),
                RangeHandling::Shared(shared) => self.push_chunk(ChunkBytes::Shared(shared)),
            }
            at = range.end;
        }
        self.push(&bytes[at..]);
    }

    fn push_for(&mut self, audience: LogAudience, bytes: &[u8]) {
        match audience {
            LogAudience::All => self.push(bytes),
            LogAudience::Replicas => self.push_transient(bytes),
            LogAudience::Aof => self.aof_only.push(bytes.into()),
        }
    }

    fn push_transient(&mut self, bytes: &[u8]) {
        let start = self.end;
        self.push(bytes);
        for chunk in self.chunks.iter_mut().rev().take_while(|chunk| chunk.end() > start) {
            let range = start.max(chunk.start)..chunk.end();
            match chunk.exceptions.last_mut() {
                Some(RestrictedAudience::Replicas(last)) if last.end == range.start => last.end = range.end,
                _ => self.chunk_room_bytes += chunk.add(RestrictedAudience::Replicas(range)),
            }
        }
        self.note_memory();
    }

    /// Inserts the pending AOF-only commands before `offset`, which must be in the last chunk.
    #[cold]
    fn place_aof_only(&mut self, offset: u64) {
        let chunk = self.chunks.back_mut().expect("the chunk of the offset");
        for bytes in self.aof_only.drain(..) {
            self.chunk_room_bytes += chunk.add(RestrictedAudience::Aof(offset, bytes));
        }
    }

    /// Appends bytes. Large commands are split across chunks, so that their memory can be freed incrementally.
    fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            bytes = &bytes[self.push_piece(bytes)..];
        }
    }

    /// Appends as many bytes as fit in one chunk, and returns the count.
    fn push_piece(&mut self, bytes: &[u8]) -> usize {
        let start = self.end;
        let chunk_bytes = self.chunk_bytes as usize;
        match self.chunks.back_mut() {
            Some(LogChunk { bytes: ChunkBytes::Own(own), .. }) if own.len() < chunk_bytes => {
                let len = chunk_bytes.min(own.len() + bytes.len());
                let room_before = own.capacity();
                let piece = &bytes[..len - own.len()];
                if len > room_before {
                    own.reserve_exact((2 * room_before).min(chunk_bytes).max(len) - own.len());
                }
                own.extend_from_slice(piece);
                self.end += piece.len() as u64;
                if own.capacity() != room_before {
                    self.chunk_room_bytes += counted(own.capacity()) - counted(room_before);
                    self.note_memory();
                }
                if !self.aof_only.is_empty() {
                    self.place_aof_only(start);
                }
            }
            last => {
                // Preallocate only after a full chunk, so that a small log, or the few bytes between two shared values,
                // does not take a whole chunk's memory.
                let follows_full = matches!(last, Some(LogChunk { bytes: ChunkBytes::Own(_), .. }));
                let mut own = Vec::with_capacity(if follows_full { chunk_bytes } else { 0 });
                own.extend_from_slice(&bytes[..bytes.len().min(chunk_bytes)]);
                self.push_chunk(ChunkBytes::Own(own));
            }
        }
        (self.end - start) as usize
    }

    fn push_chunk(&mut self, bytes: ChunkBytes) {
        self.trim();
        let start = self.end;
        debug_assert_eq!(self.chunks.back().map_or(self.first, LogChunk::end), start, "the log has a gap");
        self.chunk_room_bytes += bytes.room();
        self.end += bytes.as_slice().len() as u64;
        self.chunks.push_back(LogChunk { start, bytes, exceptions: Vec::new() });
        self.place_aof_only(start);
        self.note_memory();
    }

    /// Removes chunks that neither the backlog nor a reader needs.
    #[inline]
    fn trim(&mut self) {
        if self.end - self.first > self.backlog_bytes + self.chunk_bytes {
            self.remove_old_chunks();
        }
    }

    #[inline(never)]
    fn remove_old_chunks(&mut self) {
        self.readers.retain(|reader| Arc::strong_count(reader) > 1);
        let needed =
            self.readers.iter().map(|reader| reader.load(Ordering::Relaxed)).min().unwrap_or(self.end);
        let first_before = self.first;
        while let Some(chunk) = self.chunks.front() {
            if chunk.end() > needed || self.end - chunk.end() < self.backlog_bytes {
                break;
            }
            self.first = chunk.end();
            self.chunk_room_bytes -= chunk.bytes.room() + chunk.exceptions_room();
            self.chunks.pop_front();
        }
        self.release_shared(needed);
        debug_assert!(self.first <= needed.max(first_before), "the log has dropped what a reader needs");
        debug_assert_eq!(self.chunks.front().map_or(self.end, |chunk| chunk.start), self.first);
        // Shrink the deque, which a large command may have grown far beyond its usual size.
        if self.chunks.capacity() > 64 && self.chunks.capacity() > 8 * self.chunks.len() {
            self.chunks.shrink_to(2 * self.chunks.len());
        }
        self.note_memory();
    }

    /// Releases the first chunk if it references a shared value that is larger than the backlog and that no reader
    /// needs. Only the part within the backlog is kept, as a copy. Without this, the backlog would keep a large value
    /// in memory after its key is deleted.
    fn release_shared(&mut self, needed: u64) {
        let Some(chunk) = self.chunks.front() else { return };
        let bytes = chunk.bytes.as_slice();
        let end = chunk.end();
        let is_due = matches!(chunk.bytes, ChunkBytes::Shared(_)) && end <= needed;
        if !is_due || bytes.len() as u64 <= self.backlog_bytes {
            return;
        }
        // The chunk must overlap the backlog, or the caller would already have removed it.
        let backlog_start = self.end - self.backlog_bytes;
        let kept = &bytes[(backlog_start - chunk.start) as usize..];
        let pieces: Vec<Vec<u8>> = kept.chunks(self.chunk_bytes as usize).map(<[u8]>::to_vec).collect();
        self.chunk_room_bytes -= chunk.bytes.room() + chunk.exceptions_room();
        self.chunks.pop_front();
        let mut start = end;
        for piece in pieces.into_iter().rev() {
            start -= piece.len() as u64;
            self.chunk_room_bytes += counted(piece.capacity());
            self.chunks.push_front(LogChunk { start, bytes: ChunkBytes::Own(piece), exceptions: Vec::new() });
        }
        self.first = backlog_start;
    }
}

impl ChunkBytes {
    fn as_slice(&self) -> &[u8] {
        match self {
            ChunkBytes::Own(bytes) => bytes,
            ChunkBytes::Shared(bytes) => (**bytes).as_ref(),
        }
    }

    /// Returns the allocated size, exactly as `used_memory` counts it. Log memory beyond the backlog size is subtracted
    /// from `used_memory` before the `maxmemory` check, so undercounting it would cause evictions while a replica lags.
    fn room(&self) -> usize {
        match self {
            ChunkBytes::Own(bytes) => counted(bytes.capacity()),
            // Count shared bytes as log memory even if a key also owns them: evicting the key frees nothing while the
            // log references them.
            ChunkBytes::Shared(bytes) => counted((**bytes).as_ref().len()),
        }
    }
}

impl RestrictedAudience {
    fn end(&self) -> u64 {
        match self {
            RestrictedAudience::Replicas(range) => range.end,
            RestrictedAudience::Aof(place, _) => *place,
        }
    }
}

impl LogChunk {
    /// Adds an entry to `exceptions`, and returns the additional memory used.
    fn add(&mut self, exception: RestrictedAudience) -> usize {
        let room_before = self.exceptions_room();
        self.exceptions.push(exception);
        self.exceptions_room() - room_before
    }

    fn exceptions_room(&self) -> usize {
        match self.exceptions.capacity() {
            0 => 0,
            capacity => counted(capacity * size_of::<RestrictedAudience>()),
        }
    }

    fn end(&self) -> u64 {
        self.start + self.bytes.as_slice().len() as u64
    }

    fn slice(&self, from: u64, to: u64) -> &[u8] {
        &self.bytes.as_slice()[(from - self.start) as usize..(to - self.start) as usize]
    }
}

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;
