//! Encodes entries for an RDB file.

use keyspace::access::{LfuKnobs, lfu_counter, lru_idle_ms};
use keyspace::listpack::{Element, Listpack};
use keyspace::table::Item;
use keyspace::types::hash::{Field, HashEncoding, HashValue};
use keyspace::types::list::{ListEncoding, ListValue, Node};
use keyspace::types::set::{SetEncoding, SetValue};
use keyspace::types::zset::{ZSetEncoding, ZSetValue};
use keyspace::{Entry, Object, ValueRef};

use super::decode::EXPIRY_LIMIT_MS;
use super::dialect::Dialect;
use super::format::{container, encoding, kind, length, opcode};
use crate::lzf;
use crate::pieces::Pieces;

/// The length of the longest string that is not compressed.
const LZF_MAX_UNCOMPRESSED: usize = 20;
/// The minimum number of bytes that compression must save.
const LZF_MIN_SAVED: usize = 4;
/// Longer strings are compressed in blocks of this size, with pauses between them.
const LZF_BLOCK_BYTES: usize = 32 * 1024;
/// The compression of a long string ends early if it has made the string longer by this many bytes.
const LZF_MAX_LOST: usize = 256 * 1024;
const MAX_LEN_BYTES: usize = 9;
/// The length of the longest decimal text of a 32-bit integer.
const MAX_I32_TEXT: usize = 11;

/// The access data that is saved with each entry. Which one depends on `maxmemory-policy`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    None,
    /// The seconds since the last access, for LRU policies.
    Idle {
        now_ms: i64,
    },
    /// The frequency counter, for LFU policies.
    Freq {
        now_ms: i64,
        knobs: LfuKnobs,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EncodeOptions {
    /// Requires: it has a type for hashes with fields that expire, if there are any.
    pub dialect: Dialect,
    /// `rdbcompression`.
    pub compress: bool,
    pub access: Access,
}

impl Default for EncodeOptions {
    fn default() -> Self {
        EncodeOptions { dialect: Dialect::Redis72, compress: true, access: Access::None }
    }
}

/// Appends encoded entries to buffers. Contains only its options, so several threads can use the same encoder.
#[derive(Clone, Copy, Default, Debug)]
pub struct Encoder {
    options: EncodeOptions,
}

impl Encoder {
    pub fn new(options: EncodeOptions) -> Self {
        Encoder { options }
    }

    pub fn options(&self) -> &EncodeOptions {
        &self.options
    }

    /// Appends the expire time, access data, type, key and value of an entry.
    pub fn entry(&self, out: &mut Vec<u8>, entry: &Entry) {
        self.parts(out, entry.key(), entry.expire_at_ms(), entry.access(), entry.value());
    }

    /// Like [`Encoder::entry`], for the parts of an entry whose slot is no longer locked.
    pub fn parts(
        &self,
        out: &mut Vec<u8>,
        key: &[u8],
        expire_at_ms: Option<i64>,
        access: u32,
        value: ValueRef<'_>,
    ) {
        self.parts_in_pieces(&mut Pieces::whole(out), key, expire_at_ms, access, value);
    }

    /// Like [`Encoder::parts`], for a large value.
    pub fn parts_in_pieces(
        &self,
        out: &mut Pieces<'_, '_>,
        key: &[u8],
        expire_at_ms: Option<i64>,
        access: u32,
        value: ValueRef<'_>,
    ) {
        self.supplement_field(out, key, &value);
        if let Some(at_ms) = expire_at_ms {
            out.push(opcode::EXPIRETIME_MS);
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
        self.access(out, access);
        out.push(self.kind_of(&value));
        self.string(out, key);
        self.value_in_pieces(out, value);
    }

    fn access(&self, out: &mut Vec<u8>, access: u32) {
        match self.options.access {
            Access::None => {}
            Access::Idle { now_ms } => {
                out.push(opcode::IDLE);
                put_len(out, lru_idle_ms(access, now_ms) / 1000);
            }
            Access::Freq { now_ms, knobs } => {
                out.extend_from_slice(&[opcode::FREQ, lfu_counter(access, now_ms, knobs)]);
            }
        }
    }

    /// Returns the type byte of a value.
    pub fn kind_of(&self, value: &ValueRef<'_>) -> u8 {
        let Some(object) = value.object() else { return kind::STRING };
        match object {
            Object::Str(_) | Object::Patched(_) => kind::STRING,
            Object::List(_) => kind::LIST_QUICKLIST_2,
            Object::Set(set) => match set.encoding() {
                SetEncoding::Intset(_) => kind::SET_INTSET,
                SetEncoding::Listpack(_) if self.options.dialect.has_set_listpacks() => kind::SET_LISTPACK,
                SetEncoding::Listpack(_) | SetEncoding::Table => kind::SET,
            },
            Object::ZSet(zset) => match zset.encoding() {
                ZSetEncoding::Listpack(_) => kind::ZSET_LISTPACK,
                ZSetEncoding::Tree => kind::ZSET_2,
            },
            Object::Hash(hash) => match hash.encoding() {
                HashEncoding::Listpack(_) => kind::HASH_LISTPACK,
                HashEncoding::Table => kind::HASH,
                HashEncoding::Timed { .. } => self.timed_hash_kind(),
            },
            Object::Stream(stream) => self.stream_kind(stream),
        }
    }

    /// Appends a value without its type byte.
    pub fn value(&self, out: &mut Vec<u8>, value: ValueRef<'_>) {
        self.value_in_pieces(&mut Pieces::whole(out), value);
    }

    fn value_in_pieces(&self, out: &mut Pieces<'_, '_>, value: ValueRef<'_>) {
        match value {
            ValueRef::Int(value) => put_int_string(out, value),
            ValueRef::Bytes(bytes) => self.string(out, bytes),
            ValueRef::Object(object) => match &*object {
                Object::Str(bytes) => self.long_string(out, bytes),
                Object::Patched(string) => self.long_string(out, &string.to_bytes()),
                Object::List(list) => self.list(out, list),
                Object::Set(set) => self.set(out, set),
                Object::ZSet(zset) => self.zset(out, zset),
                Object::Hash(hash) => self.hash(out, hash),
                Object::Stream(stream) => self.stream(out, stream),
            },
        }
    }

    fn list(&self, out: &mut Pieces<'_, '_>, list: &ListValue) {
        match list.encoding() {
            ListEncoding::Listpack(pack) => {
                put_len(out, 1);
                put_len(out, container::PACKED);
                self.blob(out, pack.as_bytes());
            }
            ListEncoding::Quicklist(quick) => {
                put_len(out, quick.nodes().len() as u64);
                for node in quick.nodes() {
                    self.node(out, node);
                    out.pass_on();
                }
            }
        }
    }

    fn node(&self, out: &mut Vec<u8>, node: &Node) {
        put_len(out, if node.is_plain() { container::PLAIN } else { container::PACKED });
        self.blob(out, &node.to_bytes());
    }

    fn set(&self, out: &mut Pieces<'_, '_>, set: &SetValue) {
        match set.encoding() {
            SetEncoding::Intset(ints) => self.blob(out, ints.as_bytes()),
            SetEncoding::Listpack(members) if self.options.dialect.has_set_listpacks() => {
                self.pack(out, &members.to_listpack())
            }
            SetEncoding::Listpack(_) | SetEncoding::Table => {
                put_len(out, set.len() as u64);
                for member in set.iter() {
                    self.element(out, member);
                    out.pass_on();
                }
            }
        }
    }

    fn zset(&self, out: &mut Pieces<'_, '_>, zset: &ZSetValue) {
        match zset.encoding() {
            ZSetEncoding::Listpack(pack) => self.pack(out, pack),
            ZSetEncoding::Tree => {
                put_len(out, zset.len() as u64);
                // In descending order, like Redis: it loads this order faster, because it always inserts at the head
                // of the skip list.
                for (member, score) in zset.iter().rev() {
                    self.element(out, member);
                    out.extend_from_slice(&score.to_le_bytes());
                    out.pass_on();
                }
            }
        }
    }

    fn hash(&self, out: &mut Pieces<'_, '_>, hash: &HashValue) {
        match hash.encoding() {
            HashEncoding::Listpack(fields) => self.pack(out, &fields.to_listpack()),
            HashEncoding::Timed { .. } if self.timed_hash_kind() == kind::HASH_2 => {
                self.timed_hash_of_valkey(out, hash)
            }
            HashEncoding::Timed { first_ms } => self.timed_hash(out, hash, first_ms),
            HashEncoding::Table => self.fields(out, hash),
        }
    }

    /// Appends the fields and values of a hash, without expire times.
    pub(super) fn fields(&self, out: &mut Pieces<'_, '_>, hash: &HashValue) {
        put_len(out, hash.len() as u64);
        for (field, value) in hash.iter() {
            self.element(out, field);
            self.element(out, value);
            out.pass_on();
        }
    }

    fn timed_hash_kind(&self) -> u8 {
        self.options.dialect.timed_hash_kind().unwrap_or(kind::HASH_METADATA)
    }

    /// Appends a hash in which each value is followed by its expire time, or by -1 if the field does not expire.
    fn timed_hash_of_valkey(&self, out: &mut Pieces<'_, '_>, hash: &HashValue) {
        put_len(out, hash.len() as u64);
        for Field { name: field, value, expires_at_ms: at_ms } in hash.fields() {
            self.element(out, field);
            self.element(out, value);
            out.extend_from_slice(&at_ms.unwrap_or(-1).to_le_bytes());
            out.pass_on();
        }
    }

    /// Appends a hash whose fields have expire times. `first_ms` is the first one. That of a field is stored as the
    /// difference to `first_ms` plus 1, or 0 if the field does not expire.
    fn timed_hash(&self, out: &mut Pieces<'_, '_>, hash: &HashValue, first_ms: i64) {
        // Valkey allows times that this type cannot contain.
        let fitted = |at_ms: i64| at_ms.clamp(1, EXPIRY_LIMIT_MS as i64 - 1);
        let first_ms = fitted(first_ms);
        out.extend_from_slice(&first_ms.to_le_bytes());
        put_len(out, hash.len() as u64);
        for Field { name: field, value, expires_at_ms: at_ms } in hash.fields() {
            put_len(out, at_ms.map_or(0, |at_ms| (fitted(at_ms) - first_ms) as u64 + 1));
            self.element(out, field);
            self.element(out, value);
            out.pass_on();
        }
    }

    fn pack(&self, out: &mut Vec<u8>, pack: &Listpack) {
        self.blob(out, pack.as_bytes());
    }

    fn element(&self, out: &mut Vec<u8>, element: Element<'_>) {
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

    /// Like [`Encoder::string`], for strings that can be very long.
    fn long_string(&self, out: &mut Pieces<'_, '_>, bytes: &[u8]) {
        if bytes.len() <= LZF_BLOCK_BYTES {
            return self.string(out, bytes);
        }
        if self.options.compress
            && let Some(blocks) = compress_in_blocks(out, bytes)
        {
            out.push(length::ENCODED << 6 | encoding::LZF);
            put_len(out, blocks.iter().map(|block| block.len() as u64).sum());
            put_len(out, bytes.len() as u64);
            return blocks.into_iter().for_each(|block| out.extend_in_pieces(&block));
        }
        put_len(out, bytes.len() as u64);
        out.extend_in_pieces(bytes);
    }

    /// Appends a string that is not the text of an integer.
    pub(super) fn blob(&self, out: &mut Vec<u8>, bytes: &[u8]) {
        if self.options.compress && bytes.len() > LZF_MAX_UNCOMPRESSED && put_compressed(out, bytes) {
            return;
        }
        put_len(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

/// Compresses a long string. Returns `None` if that saves no space. Calls [`Pieces::pause`] between blocks.
/// The blocks stay apart, because one growing buffer would need twice their memory.
fn compress_in_blocks(out: &mut Pieces<'_, '_>, bytes: &[u8]) -> Option<Vec<Box<[u8]>>> {
    let (mut blocks, mut compressed, mut done, mut compressed_len) = (Vec::new(), Vec::new(), 0, 0);
    for block in bytes.chunks(LZF_BLOCK_BYTES) {
        compressed.clear();
        lzf::compress(block, usize::MAX, &mut compressed);
        (done, compressed_len) = (done + block.len(), compressed_len + compressed.len());
        if compressed_len > done + LZF_MAX_LOST {
            return None;
        }
        blocks.push(compressed.as_slice().into());
        out.pause();
    }
    (compressed_len + LZF_MIN_SAVED <= bytes.len()).then_some(blocks)
}

/// Appends a compressed string. If that saves no space, returns false and appends nothing.
fn put_compressed(out: &mut Vec<u8>, bytes: &[u8]) -> bool {
    let start = out.len();
    out.push(length::ENCODED << 6 | encoding::LZF);
    // The compressed length is written before the compressed bytes, but known after them. Reserve enough bytes for it.
    let most_bytes = bytes.len() - LZF_MIN_SAVED;
    let reserved = len_bytes(most_bytes as u64);
    let len_at = out.len();
    out.resize(len_at + reserved, 0);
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
pub fn put_len(out: &mut Vec<u8>, len: u64) {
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
pub fn put_int_string(out: &mut Vec<u8>, value: i64) {
    if !put_small_int(out, value) {
        let text = value.to_string();
        put_len(out, text.len() as u64);
        out.extend_from_slice(text.as_bytes());
    }
}

/// Appends a string that is a 32-bit integer. If `value` needs more bits, returns false and appends nothing.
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
