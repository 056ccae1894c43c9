//! Encodes entries for an RDB file, and provides the string and length primitives that the [codecs](super::types) use.

use keyspace::access::{LfuConfig, lfu_counter, lru_idle_ms};
use keyspace::listpack::{BacklenEncoding, Element, Listpack};
use keyspace::table::TableItem;
use keyspace::{Entry, ValueRef, with_value};

use super::dialect::Dialect;
use super::format::{encoding, kind, length, opcode};
use super::types::ValueCodec;
use crate::streaming_buffer::StreamingBuffer;
use keyspace::types::lzf;

/// Strings of up to this many bytes are never compressed.
const LZF_MAX_UNCOMPRESSED: usize = 20;
/// The minimum number of bytes that compression must save.
const LZF_MIN_SAVED: usize = 4;
/// The block size for compressing long strings. The encoder can pause between blocks.
const LZF_BLOCK_BYTES: usize = 32 * 1024;
/// Compression of a long string is abandoned once the output exceeds the input by this many bytes.
const LZF_MAX_LOST: usize = 256 * 1024;
const MAX_LEN_BYTES: usize = 9;
/// The length of the longest decimal text of a 32-bit integer.
const MAX_I32_TEXT: usize = 11;

/// Which eviction metadata (LRU idle time or LFU counter) to save with each entry, depending on `maxmemory-policy`.
/// `now_ms` is the time of the snapshot; a key accessed during the save can have a later access time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EvictionMetadataKind {
    None,
    /// The seconds since the last access, for LRU policies.
    Idle {
        now_ms: i64,
    },
    /// The frequency counter, for LFU policies.
    Freq {
        now_ms: i64,
        config: LfuConfig,
    },
}

/// What eviction knows about a key.
#[derive(Clone, Copy, Default, Debug)]
pub struct EvictionMetadata {
    /// The LRU or LFU bits.
    pub access: u32,
    pub is_blessed: bool,
}

impl EvictionMetadata {
    #[inline]
    pub fn of(entry: &Entry) -> EvictionMetadata {
        EvictionMetadata { access: entry.access(), is_blessed: entry.is_blessed() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EncodeOptions {
    /// The RDB format variant to write. It must be able to [represent](super::FeatureSummary::fit) all encoded values.
    pub dialect: Dialect,
    /// Whether to compress strings with LZF (`rdbcompression`).
    pub compress: bool,
    pub access: EvictionMetadataKind,
}

impl Default for EncodeOptions {
    fn default() -> Self {
        EncodeOptions { dialect: Dialect::Redis72, compress: true, access: EvictionMetadataKind::None }
    }
}

/// Appends encoded entries to buffers. An encoder has no mutable state, so threads can share it.
#[derive(Clone, Copy, Default, Debug)]
pub struct Encoder {
    options: EncodeOptions,
    /// Overrides the dialect's format for *backlens*, the lengths that follow listpack elements.
    backlens: Option<BacklenEncoding>,
}

impl Encoder {
    pub fn new(options: EncodeOptions) -> Self {
        Encoder { options, backlens: None }
    }

    /// Overrides the backlen format. A server can load files in older dialects, but expects its own backlen format in
    /// them, so use this when writing an older dialect for a newer server.
    pub fn with_backlens(self, backlens: BacklenEncoding) -> Self {
        Encoder { backlens: Some(backlens), ..self }
    }

    pub fn backlens(&self) -> BacklenEncoding {
        self.backlens.unwrap_or(self.options.dialect.backlens())
    }

    pub fn options(&self) -> &EncodeOptions {
        &self.options
    }

    /// Appends the expire time, LRU/LFU data, type, key and value of an entry.
    pub fn entry(&self, out: &mut Vec<u8>, entry: &Entry) {
        self.parts(out, entry.key(), entry.expire_at_ms(), EvictionMetadata::of(entry), entry.value());
    }

    /// Appends an entry, given its fields instead of a borrowed `Entry`, so that encoding can run after the lock on the
    /// key's slot has been released.
    pub fn parts(
        &self,
        out: &mut Vec<u8>,
        key: &[u8],
        expire_at_ms: Option<i64>,
        eviction: EvictionMetadata,
        value: ValueRef<'_>,
    ) {
        self.parts_in_pieces(&mut StreamingBuffer::whole(out), key, expire_at_ms, eviction, value);
    }

    /// Like [`Encoder::parts`], but flushes `out` as it goes, so that a large value is not buffered in full.
    pub fn parts_in_pieces(
        &self,
        out: &mut StreamingBuffer<'_, '_>,
        key: &[u8],
        expire_at_ms: Option<i64>,
        eviction: EvictionMetadata,
        value: ValueRef<'_>,
    ) {
        self.supplement_field(out, key, &value);
        if let Some(at_ms) = expire_at_ms {
            out.push(opcode::EXPIRETIME_MS);
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
        self.access(out, eviction.access);
        if eviction.is_blessed {
            out.push(opcode::NO_EVICT);
        }
        out.push(self.kind_of(&value));
        self.string(out, key);
        self.value_in_pieces(out, value);
    }

    fn access(&self, out: &mut Vec<u8>, access: u32) {
        match self.options.access {
            EvictionMetadataKind::None => {}
            EvictionMetadataKind::Idle { now_ms } => {
                out.push(opcode::IDLE);
                put_len(out, lru_idle_ms(access, now_ms) / 1000);
            }
            EvictionMetadataKind::Freq { now_ms, config } => {
                out.extend_from_slice(&[opcode::FREQ, lfu_counter(access, now_ms, config)]);
            }
        }
    }

    /// Returns the type byte of a value.
    pub fn kind_of(&self, value: &ValueRef<'_>) -> u8 {
        let Some(object) = value.object() else { return kind::STRING };
        with_value!(object, value => value.kind(self.options.dialect))
    }

    /// Appends a value without its type byte.
    pub fn value(&self, out: &mut Vec<u8>, value: ValueRef<'_>) {
        self.value_in_pieces(&mut StreamingBuffer::whole(out), value);
    }

    fn value_in_pieces(&self, out: &mut StreamingBuffer<'_, '_>, value: ValueRef<'_>) {
        match value {
            ValueRef::Int(value) => put_int_string(out, value),
            ValueRef::String(string) => self.long_string(out, &string.to_bytes()),
            ValueRef::Object(object) => with_value!(&*object, value => value.encode(self, out)),
        }
    }

    pub(super) fn pack(&self, out: &mut Vec<u8>, pack: &Listpack) {
        self.blob(out, &pack.to_bytes_with(self.backlens()));
    }

    pub(super) fn element(&self, out: &mut Vec<u8>, element: Element<'_>) {
        match element {
            Element::Int(value) => put_int_string(out, value),
            Element::Bytes(bytes) => self.string(out, bytes),
        }
    }

    /// Appends a string: as an integer if it is the text of a 32-bit integer, compressed if that saves space, or
    /// unchanged.
    pub fn string(&self, out: &mut Vec<u8>, bytes: &[u8]) {
        if bytes.len() <= MAX_I32_TEXT
            && let Some(value) = keyspace::types::number::parse_i64(bytes)
            && put_small_int(out, value)
        {
            return;
        }
        self.blob(out, bytes);
    }

    /// Appends a string that can be very long. Unlike [`Encoder::string`], it compresses in blocks and flushes `out` as
    /// it goes.
    pub(super) fn long_string(&self, out: &mut StreamingBuffer<'_, '_>, bytes: &[u8]) {
        if bytes.len() <= LZF_BLOCK_BYTES {
            return self.string(out, bytes);
        }
        self.string_of_parts(out, bytes.len(), std::iter::once(bytes));
    }

    /// Appends the concatenation of `parts`, `len` bytes in total, as one string. Flushes `out` as it goes.
    pub(super) fn string_of_parts(
        &self,
        out: &mut StreamingBuffer<'_, '_>,
        len: usize,
        parts: impl Iterator<Item = impl AsRef<[u8]>> + Clone,
    ) {
        if self.options.compress
            && len > LZF_MAX_UNCOMPRESSED
            && let Some(blocks) = compress_in_blocks(out, parts.clone())
        {
            put_lzf_header(out, blocks.iter().map(|block| block.len()).sum(), len);
            return blocks.into_iter().for_each(|block| out.extend_in_pieces(&block));
        }
        put_len(out, len as u64);
        parts.for_each(|part| out.extend_in_pieces(part.as_ref()));
    }

    /// Like `Encoder::string`, but never uses the integer encoding.
    pub(super) fn blob(&self, out: &mut Vec<u8>, bytes: &[u8]) {
        if self.options.compress && bytes.len() > LZF_MAX_UNCOMPRESSED && put_compressed(out, bytes) {
            return;
        }
        put_len(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

/// Appends the header of an LZF string whose uncompressed length is `len`. The caller must append the compressed bytes.
pub(super) fn put_lzf_header(out: &mut Vec<u8>, compressed_len: usize, len: usize) {
    out.push(length::ENCODED << 6 | encoding::LZF);
    put_len(out, compressed_len as u64);
    put_len(out, len as u64);
}

/// Compresses a long string. Returns `None` if that saves no space. Calls [`StreamingBuffer::pause`] between blocks.
/// The blocks are returned separately, because one growing buffer could need twice the memory.
fn compress_in_blocks(
    out: &mut StreamingBuffer<'_, '_>,
    parts: impl Iterator<Item = impl AsRef<[u8]>>,
) -> Option<Vec<Box<[u8]>>> {
    let mut blocks = Vec::new();
    let mut compressed = Vec::new();
    let mut done = 0;
    let mut compressed_len = 0;
    for part in parts {
        for block in part.as_ref().chunks(LZF_BLOCK_BYTES) {
            compressed.clear();
            lzf::compress(block, usize::MAX, &mut compressed);
            (done, compressed_len) = (done + block.len(), compressed_len + compressed.len());
            if compressed_len > done + LZF_MAX_LOST {
                return None;
            }
            blocks.push(compressed.as_slice().into());
            out.pause();
        }
    }
    (compressed_len + LZF_MIN_SAVED <= done).then_some(blocks)
}

/// Appends a compressed string. If that saves no space, returns false and appends nothing.
fn put_compressed(out: &mut Vec<u8>, bytes: &[u8]) -> bool {
    let start = out.len();
    out.push(length::ENCODED << 6 | encoding::LZF);
    // Reserve room for the compressed length, which precedes the data but is not known until after compression.
    let most_bytes = bytes.len() - LZF_MIN_SAVED;
    let reserved = len_bytes(most_bytes as u64);
    let len_at = out.len();
    put_len(out, most_bytes as u64);
    put_len(out, bytes.len() as u64);
    let body_at = out.len();
    if !lzf::compress(bytes, most_bytes, out) {
        out.truncate(start);
        return false;
    }
    let compressed_len = (out.len() - body_at) as u64;
    let unused = reserved - len_bytes(compressed_len);
    if unused > 0 {
        out.drain(len_at..len_at + unused);
    }
    write_len(&mut out[len_at..], compressed_len);
    true
}

/// Appends a length in its shortest encoding.
#[inline]
pub(super) fn put_len(out: &mut Vec<u8>, len: u64) {
    if len_bytes(len) == 1 {
        return out.push(length::BITS_6 << 6 | len as u8);
    }
    let mut bytes = [0; MAX_LEN_BYTES];
    write_len(&mut bytes, len);
    out.extend_from_slice(&bytes[..len_bytes(len)]);
}

/// Writes a length to the start of `out`.
fn write_len(out: &mut [u8], len: u64) {
    match len {
        0..0x40 => out[0] = length::BITS_6 << 6 | len as u8,
        0x40..0x4000 => out[..2].copy_from_slice(&[length::BITS_14 << 6 | (len >> 8) as u8, len as u8]),
        0x4000..=0xFFFF_FFFF => {
            out[0] = length::BITS_32;
            out[1..5].copy_from_slice(&(len as u32).to_be_bytes());
        }
        _ => {
            out[0] = length::BITS_64;
            out[1..9].copy_from_slice(&len.to_be_bytes());
        }
    }
}

/// Returns the number of bytes of an encoded length.
fn len_bytes(len: u64) -> usize {
    match len {
        0..0x40 => 1,
        0x40..0x4000 => 2,
        0x4000..=0xFFFF_FFFF => 5,
        _ => 9,
    }
}

/// Appends the decimal text of an integer as a string.
pub(super) fn put_int_string(out: &mut Vec<u8>, value: i64) {
    if !put_small_int(out, value) {
        let text = value.to_string();
        put_len(out, text.len() as u64);
        out.extend_from_slice(text.as_bytes());
    }
}

/// Appends `value` as an integer-encoded RDB string. If it does not fit in 32 bits, returns false and appends nothing.
fn put_small_int(out: &mut Vec<u8>, value: i64) -> bool {
    let (encoding, width) = match value {
        -0x80..=0x7F => (encoding::INT8, 1),
        -0x8000..=0x7FFF => (encoding::INT16, 2),
        -0x8000_0000..=0x7FFF_FFFF => (encoding::INT32, 4),
        _ => return false,
    };
    out.push(length::ENCODED << 6 | encoding);
    out.extend_from_slice(&value.to_le_bytes()[..width]);
    true
}
