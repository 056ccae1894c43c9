//! String interning.
//!
//! A string has two hashes, both over all its bytes. The *seeded hash* is used by the intern table. *Lua's hash* is
//! used by Lua tables, so that `pairs` order matches the C implementation.

use super::arena::Arena;
use super::string_hash::StringHashAlgorithm;
use crate::meter::{BYTES_PER_STEP, CHUNK_LEN, MeteredVec, ResourceMeter};
use crate::value::{Result, Str, Value};
use foldhash::SharedSeed;
use foldhash::fast::FoldHasher;
use std::cell::Cell;
use std::cmp::Ordering;
use std::hash::Hasher;
use std::ops::Deref;
use std::rc::Rc;

const INLINE_BYTES: usize = 22;

/// The maximum string length for Lua's hash. Tables use the seeded hash for longer strings, because computing Lua's
/// hash would take too long.
const LUA_HASH_MAX_BYTES: usize = 256 << 10;

const INDEX_MIN_LEN: usize = 1024;

/// The bytes of a string. A clone is cheap, and does not borrow the Lua state.
#[derive(Clone)]
pub struct StringBytes(StringStorage);

#[derive(Clone)]
enum StringStorage {
    Inline(u8, [u8; INLINE_BYTES]),
    Shared(Rc<[u8]>),
    /// A long string, kept in the buffer where it was built to avoid a copy.
    Built(Rc<MeteredVec>),
}

impl StringBytes {
    /// Copies `bytes` into a new `StringBytes`, without interning it or counting its memory.
    #[inline]
    pub(crate) fn new(bytes: &[u8]) -> StringBytes {
        if bytes.len() > INLINE_BYTES {
            return StringBytes(StringStorage::Shared(bytes.into()));
        }
        let mut inline = [0; INLINE_BYTES];
        inline[..bytes.len()].copy_from_slice(bytes);
        StringBytes(StringStorage::Inline(bytes.len() as u8, inline))
    }
}

/// Returns the number of bytes that [`StringBytes::new`] allocates for a string of length `len`.
#[inline]
fn allocated_bytes(len: usize) -> usize {
    if len > INLINE_BYTES { len + 2 * size_of::<usize>() } else { 0 }
}

impl Default for StringBytes {
    #[inline]
    fn default() -> StringBytes {
        StringBytes(StringStorage::Inline(0, [0; INLINE_BYTES]))
    }
}

impl Deref for StringBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            StringStorage::Inline(len, bytes) => &bytes[..usize::from(*len)],
            StringStorage::Shared(bytes) => bytes,
            StringStorage::Built(buffer) => buffer,
        }
    }
}

#[derive(Default)]
pub(crate) struct InternedString {
    text: StringBytes,
    seeded_hash: u32,
    /// The hash that Lua tables use, or 0 if it has not been computed yet.
    lua_hash: Cell<u32>,
}

#[derive(Clone, Copy)]
struct InternerBucket {
    hash: u32,
    string: u32,
}

impl InternerBucket {
    const EMPTY: InternerBucket = InternerBucket { hash: 0, string: u32::MAX };

    #[inline]
    fn is_empty(self) -> bool {
        self.string == u32::MAX
    }
}

pub(crate) struct StringInterner {
    pub arena: Arena<InternedString>,
    /// The intern table. It uses linear probing, and is kept at most half full.
    index: Vec<InternerBucket>,
    count: usize,
    seed: u64,
    shared_seed: SharedSeed,
    string_hash: StringHashAlgorithm,
    meter: Rc<ResourceMeter>,
}

impl StringInterner {
    pub(crate) fn new(
        seed: u64,
        string_hash: StringHashAlgorithm,
        meter: &Rc<ResourceMeter>,
    ) -> Result<StringInterner> {
        Ok(StringInterner {
            arena: Arena::new(),
            index: meter.vector(&[], INDEX_MIN_LEN, InternerBucket::EMPTY)?,
            count: 0,
            seed,
            shared_seed: SharedSeed::from_u64(seed),
            string_hash,
            meter: meter.clone(),
        })
    }

    #[inline]
    pub(crate) fn text(&self, string: Str) -> &StringBytes {
        &self.arena[string.0].text
    }

    /// Returns the string with these bytes, and creates it if necessary.
    pub(crate) fn intern(&mut self, bytes: &[u8]) -> Result<Str> {
        if bytes.len() > CHUNK_LEN {
            let mut buffer = MeteredVec::new(&self.meter);
            buffer.extend(bytes)?;
            return self.intern_buffer(buffer);
        }
        self.meter.spend(4 + bytes.len() / BYTES_PER_STEP);
        let hash = self.hash_piece(self.seed, bytes) as u32;
        if let Some(found) = self.candidates(hash).find(|&string| **self.text(string) == *bytes) {
            return Ok(found);
        }
        let allocated = allocated_bytes(bytes.len());
        self.meter.reserve(allocated)?;
        self.insert(hash, || StringBytes::new(bytes)).inspect_err(|_| self.meter.release(allocated))
    }

    pub(crate) fn intern_buffer(&mut self, mut buffer: MeteredVec) -> Result<Str> {
        if buffer.len() <= CHUNK_LEN {
            return self.intern(&buffer);
        }
        let mut hash = self.seed;
        for piece in buffer.chunks(CHUNK_LEN) {
            self.meter.charge(CHUNK_LEN / BYTES_PER_STEP)?;
            hash = self.hash_piece(hash, piece);
        }
        for string in self.candidates(hash as u32) {
            if compare(&self.meter, self.text(string), &buffer)?.is_eq() {
                return Ok(string);
            }
        }
        if buffer.capacity() > buffer.len() + buffer.len() / 4 {
            let mut exact = MeteredVec::new(&self.meter);
            if exact.reserve(buffer.len()).is_ok() {
                exact.extend(&buffer)?;
                buffer = exact;
            }
        }
        self.insert(hash as u32, || StringBytes(StringStorage::Built(Rc::new(buffer))))
    }

    /// Looks up an interned string. Requires: `bytes` is at most `CHUNK_LEN` bytes long.
    pub(crate) fn find(&self, bytes: &[u8]) -> Option<Str> {
        self.candidates(self.hash_piece(self.seed, bytes) as u32)
            .find(|&string| **self.text(string) == *bytes)
    }

    #[inline]
    fn hash_piece(&self, seed: u64, bytes: &[u8]) -> u64 {
        let mut hasher = FoldHasher::with_seed(seed, &self.shared_seed);
        hasher.write(bytes);
        let hash = hasher.finish();
        hash ^ hash >> 32
    }

    /// Returns the strings that have this seeded hash.
    #[inline]
    fn candidates(&self, hash: u32) -> impl Iterator<Item = Str> {
        let mut position = hash as usize;
        std::iter::from_fn(move || {
            loop {
                let bucket = self.index[position & (self.index.len() - 1)];
                position += 1;
                if bucket.is_empty() {
                    return None;
                } else if bucket.hash == hash {
                    return Some(Str(bucket.string));
                }
            }
        })
    }

    #[inline]
    fn insert(&mut self, hash: u32, text: impl FnOnce() -> StringBytes) -> Result<Str> {
        if self.count * 2 >= self.index.len() {
            self.resize_index(self.index.len() * 2)?;
        }
        let (string, entry) = self.arena.allocate(&self.meter)?;
        *entry = InternedString { text: text(), seeded_hash: hash, lua_hash: Cell::new(0) };
        place(&mut self.index, InternerBucket { hash, string });
        self.count += 1;
        Ok(Str(string))
    }

    #[cold]
    fn resize_index(&mut self, len: usize) -> Result<()> {
        let mut index = self.meter.vector(&[], len, InternerBucket::EMPTY)?;
        for piece in self.index.chunks(CHUNK_LEN) {
            self.meter.charge(piece.len()).inspect_err(|_| self.meter.release(size_of_val(&*index)))?;
            piece.iter().filter(|bucket| !bucket.is_empty()).for_each(|&bucket| place(&mut index, bucket));
        }
        self.meter.release(size_of_val(&*self.index));
        self.index = index;
        Ok(())
    }

    /// Returns Lua's hash of a string.
    #[inline]
    pub(crate) fn lua_hash(&self, string: Str) -> u32 {
        let entry = &self.arena[string.0];
        match entry.lua_hash.get() {
            0 => self.compute_lua_hash(entry),
            hash => hash,
        }
    }

    #[inline(never)]
    fn compute_lua_hash(&self, entry: &InternedString) -> u32 {
        let bytes = &*entry.text;
        let hash = if bytes.len() > LUA_HASH_MAX_BYTES {
            entry.seeded_hash
        } else {
            self.meter.spend(bytes.len() / 2);
            self.string_hash.of(bytes)
        };
        // Set the top bit, so that the cached hash is never 0. No table is large enough to use that bit.
        entry.lua_hash.set(hash | 1 << 31);
        hash
    }

    /// Hashes a key of any type, in a way that scripts cannot predict.
    pub(crate) fn seeded_hash(&self, key: Value) -> u32 {
        self.hash_piece(self.seed, &key.bits().to_le_bytes()) as u32
    }

    /// Frees the strings that the garbage collector has not marked as reachable.
    pub(crate) fn sweep(&mut self) -> Result<()> {
        let before = self.count;
        self.arena.sweep(&self.meter, |string, entry| {
            remove(&mut self.index, InternerBucket { hash: entry.seeded_hash, string });
            self.count -= 1;
            match &entry.text.0 {
                StringStorage::Shared(bytes) => allocated_bytes(bytes.len()),
                StringStorage::Inline(..) => 0,
                StringStorage::Built(buffer) => {
                    self.meter.spend(buffer.len() / 256);
                    0
                }
            }
        })?;
        // When shrinking the intern table, leave room for the strings just freed, up to a limit. That capacity will
        // probably be needed again.
        let expected = before.min(self.count + CHUNK_LEN);
        let len = (expected * 4).next_power_of_two().max(INDEX_MIN_LEN);
        if len * 2 < self.index.len() && self.meter.reserve(len * size_of::<InternerBucket>()).is_ok() {
            self.meter.release(len * size_of::<InternerBucket>());
            self.resize_index(len)?;
        }
        Ok(())
    }
}

#[inline]
fn place(index: &mut [InternerBucket], bucket: InternerBucket) {
    let mask = index.len() - 1;
    let mut position = bucket.hash as usize & mask;
    while !index[position].is_empty() {
        position = (position + 1) & mask;
    }
    index[position] = bucket;
}

/// Removes a bucket with backward-shift deletion, which keeps later probe sequences intact.
#[inline]
fn remove(index: &mut [InternerBucket], bucket: InternerBucket) {
    let mask = index.len() - 1;
    let mut gap = bucket.hash as usize & mask;
    while index[gap].string != bucket.string {
        gap = (gap + 1) & mask;
    }
    let mut position = (gap + 1) & mask;
    while !index[position].is_empty() {
        let displacement = position.wrapping_sub(index[position].hash as usize) & mask;
        if displacement >= position.wrapping_sub(gap) & mask {
            index[gap] = index[position];
            gap = position;
        }
        position = (position + 1) & mask;
    }
    index[gap] = InternerBucket::EMPTY;
}

/// Compares two byte strings lexicographically, charging the work to `meter`.
pub(crate) fn compare(meter: &ResourceMeter, left: &[u8], right: &[u8]) -> Result<Ordering> {
    for (left, right) in left.chunks(CHUNK_LEN).zip(right.chunks(CHUNK_LEN)) {
        meter.charge(1 + left.len() / BYTES_PER_STEP)?;
        let order = left.cmp(right);
        if order.is_ne() {
            return Ok(order);
        }
    }
    Ok(left.len().cmp(&right.len()))
}
