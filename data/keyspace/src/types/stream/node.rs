//! The nodes of a stream. In memory, a node is an [`ElementChunk`] with a string for each entry:
//!
//! ```text
//! master entry       │ fields │ field … field │
//! then entries       │ flags │ Δms │ Δseq │ values …                           │   same fields
//!                    │ flags │ Δms │ Δseq │ fields │ field value field value … │   other fields
//! ```
//!
//! IDs are stored as deltas from the node's master ID, the ID of the first entry ever added to it. An
//! entry with the same fields as the master entry contains only its values. The numbers are [`varint`]s. The byte with
//! the flags also holds Δms if it is 0, and Δseq if it is small, which saves two of the three bytes in a burst.
//!
//! In RDB files, a node is a listpack with one element for each part shown above. The listpack begins with the counts
//! of live and deleted entries. The master entry ends with 0, and every other entry ends with its element count. Node
//! boundaries are visible to clients (XINFO, XTRIM with `~`), so to match Redis, the size limit applies to this
//! listpack rather than to the in-memory form.
//!
//! The chunk may be [compressed](super::compressed). A [`NodeReader`] then decodes it into a temporary buffer.

use super::StreamId;
use super::compressed::CompressedChunk;
use crate::defragmenter::Defragmenter;
use crate::types::chunk::{self, ChunkPosition, ElementChunk, take_element, write_element};
use crate::types::listpack::{self, Element, Listpack, int_entry_len};
use crate::types::{CorruptEncoding, EncodingLimits, varint};
use std::borrow::Cow;

pub(super) const DELETED: u8 = 1;
const SAME_FIELDS: u8 = 2;
/// The flags that RDB files have.
const STORED_FLAGS: u8 = DELETED | SAME_FIELDS;
/// Δms follows the flags. Otherwise, it is 0.
const HAS_MS: u8 = 4;
/// The position of Δseq in the byte with the flags.
const SEQ_SHIFT: u32 = 3;
/// In that position, this value means that Δseq follows.
const HAS_SEQ: u8 = u8::MAX >> SEQ_SHIFT;
/// The maximum size of a node, independent of the settings.
const MAX_NODE_BYTES: usize = 1 << 30;

#[derive(Clone, Default, Debug)]
pub struct StreamNode {
    chunk: StoredChunk,
    live: u32,
    deleted: u32,
    /// The node's size as a listpack, excluding the `live` and `deleted` counts.
    listpack_bytes: usize,
}

#[derive(Clone, Debug)]
enum StoredChunk {
    Plain(ElementChunk),
    Compressed(CompressedChunk),
}

const _: () = assert!(size_of::<StoredChunk>() == size_of::<ElementChunk>());

impl Default for StoredChunk {
    fn default() -> Self {
        StoredChunk::Plain(ElementChunk::default())
    }
}

/// A stream entry, possibly marked as deleted.
#[derive(Clone)]
pub struct StreamEntry<'a> {
    pub id: StreamId,
    flags: u8,
    /// The node's encoded master entry, which holds the shared field names.
    master: &'a [u8],
    /// The encoded fields and values that follow the ID.
    rest: &'a [u8],
}

impl<'a> StreamEntry<'a> {
    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.fields().left
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.flags & DELETED != 0
    }

    /// Returns the fields and values in their original order.
    #[inline]
    pub fn fields(&self) -> FieldIter<'a> {
        let mut names = (self.flags & SAME_FIELDS != 0).then_some(self.master);
        let mut values = self.rest;
        let left = take_count(names.as_mut().unwrap_or(&mut values));
        FieldIter { names, values, left }
    }
}

/// An iterator over the fields and values of an entry.
pub struct FieldIter<'a> {
    /// The names in the master entry, if this entry has the same fields.
    names: Option<&'a [u8]>,
    values: &'a [u8],
    left: usize,
}

impl<'a> Iterator for FieldIter<'a> {
    type Item = (Element<'a>, Element<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let name = take_element(self.names.as_mut().unwrap_or(&mut self.values))?;
        Some((name, take_element(&mut self.values)?))
    }
}

fn take_count(bytes: &mut &[u8]) -> usize {
    varint::take(bytes).unwrap_or(0) as usize
}

fn elements(mut bytes: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(move || take_element(&mut bytes))
}

/// Zigzag-encodes a delta: moves the sign to the lowest bit, so that small negative values make short varints.
fn zigzag(difference: i64) -> u64 {
    (difference << 1 ^ difference >> 63) as u64
}

fn from_zigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

// ---- Lookup ----------------------------------------------------------------------------------------------

impl StreamNode {
    /// Returns the number of entries that are not deleted.
    pub fn live(&self) -> u64 {
        self.live.into()
    }

    /// Returns the number of entries, including deleted ones.
    fn entry_count(&self) -> usize {
        (self.live + self.deleted) as usize
    }

    /// Gives access to the entries, and decodes them if they are compressed.
    #[inline]
    pub(super) fn read(&self, master_id: StreamId) -> NodeReader<'_> {
        let chunk = match &self.chunk {
            StoredChunk::Plain(chunk) => Cow::Borrowed(chunk),
            StoredChunk::Compressed(chunk) => Cow::Owned(chunk.to_plain()),
        };
        NodeReader { master_id, chunk }
    }

    /// Returns the size of the node's allocation in bytes.
    pub fn memory_bytes(&self) -> usize {
        match &self.chunk {
            StoredChunk::Plain(chunk) => chunk.capacity(),
            StoredChunk::Compressed(chunk) => chunk.memory_bytes(),
        }
    }

    /// Like [`StreamNode::memory_bytes`], but as if the node were not compressed.
    pub(super) fn plain_memory_bytes(&self) -> usize {
        match &self.chunk {
            StoredChunk::Plain(chunk) => chunk.capacity(),
            StoredChunk::Compressed(chunk) => chunk.plain_memory_bytes(),
        }
    }
}

/// The entries of a node, uncompressed.
pub(super) struct NodeReader<'a> {
    master_id: StreamId,
    chunk: Cow<'a, ElementChunk>,
}

impl NodeReader<'_> {
    /// Returns all entries, including deleted ones.
    #[inline]
    pub(super) fn entries(&self) -> NodeEntryIter<'_> {
        entries(&self.chunk, self.master_id)
    }

    /// Returns the first entry whose ID is at least `id`, even if it is deleted. Starts at `from`, or at the first
    /// entry, and leaves `from` at the result.
    #[inline]
    pub(super) fn seek(&self, from: &mut Option<ChunkPosition>, id: StreamId) -> Option<StreamEntry<'_>> {
        let (chunk, mut entries) = (&*self.chunk, self.entries());
        if let Some(from) = *from {
            entries.rest = chunk.range(from..chunk.end());
        }
        loop {
            let position = chunk.position_of(&entries.rest);
            let entry = entries.next();
            if entry.as_ref().is_none_or(|entry| entry.id >= id) {
                *from = Some(position);
                return entry;
            }
        }
    }
}

#[inline]
fn entries(chunk: &ElementChunk, master_id: StreamId) -> NodeEntryIter<'_> {
    let mut rest = chunk.iter();
    let Some(Element::Bytes(master)) = rest.next() else { unreachable!("each node has a master entry") };
    NodeEntryIter { master_id, master, rest }
}

/// An iterator over the entries of a node, in both directions.
pub(super) struct NodeEntryIter<'a> {
    master_id: StreamId,
    master: &'a [u8],
    rest: chunk::Iter<'a>,
}

impl<'a> NodeEntryIter<'a> {
    #[inline(always)]
    fn decode(&self, element: Element<'a>) -> Option<StreamEntry<'a>> {
        let Element::Bytes(mut rest) = element else { return None };
        let flags = *rest.split_off_first()?;
        let ms = if flags & HAS_MS == 0 { 0 } else { varint::take(&mut rest)? };
        let seq = match flags >> SEQ_SHIFT {
            HAS_SEQ => varint::take(&mut rest)?,
            small => small.into(),
        };
        let ms = self.master_id.ms.wrapping_add(ms);
        let seq = self.master_id.seq.wrapping_add_signed(from_zigzag(seq));
        Some(StreamEntry { id: StreamId { ms, seq }, flags: flags & STORED_FLAGS, master: self.master, rest })
    }
}

impl<'a> Iterator for NodeEntryIter<'a> {
    type Item = StreamEntry<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<StreamEntry<'a>> {
        let element = self.rest.next()?;
        self.decode(element)
    }
}

impl DoubleEndedIterator for NodeEntryIter<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let element = self.rest.next_back()?;
        self.decode(element)
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

/// Encodes an entry.
struct EntryWriter<'a> {
    bytes: Vec<u8>,
    /// Long strings, with their insertion offsets in `bytes`. They are kept aside to be copied only once, directly into
    /// the node.
    long: Vec<(usize, &'a [u8])>,
    /// The number of listpack elements that the entry would take. `listpack_bytes` is their total size.
    elements: usize,
    listpack_bytes: usize,
}

impl<'a> EntryWriter<'a> {
    const LONG_BYTES: usize = 256;

    fn new() -> Self {
        EntryWriter { bytes: Vec::with_capacity(512), long: Vec::new(), elements: 0, listpack_bytes: 0 }
    }

    fn begin(&mut self, flags: u8, ms: i64, seq: i64) {
        let small_seq = zigzag(seq).min(HAS_SEQ.into()) as u8;
        self.bytes.push(flags | if ms == 0 { 0 } else { HAS_MS } | small_seq << SEQ_SHIFT);
        if ms != 0 {
            varint::write(ms as u64, |byte| self.bytes.push(byte));
        }
        if small_seq == HAS_SEQ {
            varint::write(zigzag(seq), |byte| self.bytes.push(byte));
        }
        self.elements += 3;
        self.listpack_bytes += int_entry_len(flags.into()) + int_entry_len(ms) + int_entry_len(seq);
    }

    fn field_count(&mut self, count: usize) {
        varint::write(count as u64, |byte| self.bytes.push(byte));
        self.elements += 1;
        self.listpack_bytes += int_entry_len(count as i64);
    }

    #[inline(always)]
    fn element(&mut self, element: Element<'a>) {
        match element {
            Element::Bytes(text) if text.len() >= Self::LONG_BYTES => {
                varint::write(chunk::header_of(element), |byte| self.bytes.push(byte));
                self.long.push((self.bytes.len(), text));
            }
            _ => write_element(&mut self.bytes, element),
        }
        self.elements += 1;
        self.listpack_bytes += listpack::element_len(element);
    }

    /// Appends the entry to `node` and resets the writer. `final_count` is the integer that would end the entry in a
    /// listpack; it is needed only to track the listpack's size.
    fn finish(&mut self, node: &mut StreamNode, final_count: usize) {
        let long_bytes: usize = self.long.iter().map(|(_, text)| text.len()).sum();
        let mut out = node.plain_mut().push_string(self.bytes.len() + long_bytes);
        let mut copied = 0;
        for (at, text) in self.long.drain(..) {
            for part in [&self.bytes[copied..at], text] {
                out[..part.len()].copy_from_slice(part);
                out = &mut out[part.len()..];
            }
            copied = at;
        }
        out.copy_from_slice(&self.bytes[copied..]);
        node.listpack_bytes += self.listpack_bytes + int_entry_len(final_count as i64);
        self.bytes.clear();
        self.elements = 0;
        self.listpack_bytes = 0;
    }
}

impl StreamNode {
    /// Creates a node with a master entry for these fields, but without entries.
    pub fn new<F: AsRef<[u8]>, V>(fields: &[(F, V)], capacity_bytes: usize) -> Self {
        let mut node = StreamNode::with_capacity(capacity_bytes);
        let mut master = EntryWriter::new();
        master.field_count(fields.len());
        fields.iter().for_each(|(name, _)| master.element(Element::of(name.as_ref())));
        master.finish(&mut node, 0);
        node
    }

    fn with_capacity(bytes: usize) -> StreamNode {
        StreamNode {
            chunk: StoredChunk::Plain(ElementChunk::with_capacity(bytes)),
            live: 0,
            deleted: 0,
            listpack_bytes: listpack::EMPTY_BYTES,
        }
    }

    /// Whether the node is too full to accept an entry of `bytes` bytes.
    pub fn is_full_for(&self, bytes: usize, limits: &EncodingLimits) -> bool {
        let max_bytes = match limits.stream_node_max_bytes {
            0 => MAX_NODE_BYTES,
            bytes => bytes.min(MAX_NODE_BYTES),
        };
        let max_entries = limits.stream_node_max_entries;
        self.listpack_len() + bytes >= max_bytes || (max_entries > 0 && self.entry_count() >= max_entries)
    }

    pub fn append<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        master: StreamId,
        id: StreamId,
        fields: &[(F, V)],
    ) {
        let mut names = entries(self.plain_mut(), master).master;
        let same_fields = fields.len() == take_count(&mut names)
            && elements(names).zip(fields).all(|(name, (field, _))| name.is(field.as_ref()));
        let mut entry = EntryWriter::new();
        let flags = if same_fields { SAME_FIELDS } else { 0 };
        entry.begin(flags, id.ms.wrapping_sub(master.ms) as i64, id.seq.wrapping_sub(master.seq) as i64);
        if !same_fields {
            entry.field_count(fields.len());
        }
        for (name, value) in fields {
            if !same_fields {
                entry.element(Element::of(name.as_ref()));
            }
            entry.element(Element::of(value.as_ref()));
        }
        entry.finish(self, entry.elements);
        self.live += 1;
    }

    /// Marks entries as deleted, and returns how many. Stops at an ID that the node does not contain. Requires: the IDs
    /// are sorted.
    pub fn delete_sorted(&mut self, master: StreamId, ids: &[StreamId]) -> u64 {
        let entry_count = self.entry_count();
        let count = match &mut self.chunk {
            StoredChunk::Plain(chunk) => mark_deleted(chunk, master, ids, |_| ()),
            StoredChunk::Compressed(chunk) => mark_deleted(&mut chunk.to_plain(), master, ids, |index| {
                chunk.mark_deleted(index, entry_count)
            }),
        };
        self.count_deleted(count)
    }

    /// Marks leading entries as deleted while the predicate `goes` returns true, and returns how many were newly
    /// marked. The predicate also sees entries that are already deleted.
    pub fn delete_front(&mut self, master: StreamId, goes: impl FnMut(&StreamEntry<'_>) -> bool) -> u64 {
        let chunk = self.plain_mut();
        let mut pos = chunk.start();
        let mut count = 0;
        for _ in 0..entries(chunk, master).take_while(goes).count() {
            pos = chunk.after(pos, 1);
            let flags = &mut chunk.data_from(pos)[0];
            count += u32::from(*flags & DELETED == 0);
            *flags |= DELETED;
        }
        self.count_deleted(count)
    }

    fn count_deleted(&mut self, count: u32) -> u64 {
        self.live -= count;
        self.deleted += count;
        count.into()
    }

    /// Moves the entries to a smaller block if they fit.
    pub fn shrink(&mut self) {
        if let StoredChunk::Plain(chunk) = &mut self.chunk {
            chunk.shrink();
        }
    }

    /// Frees spare capacity. Called once the node is not expected to grow.
    pub fn shrink_to_fit(&mut self) {
        if let StoredChunk::Plain(chunk) = &mut self.chunk {
            chunk.shrink_to_fit();
        }
    }
}

/// Does the work of [`StreamNode::delete_sorted`] in a plain chunk, and passes the index of each entry to `marked`.
fn mark_deleted(
    chunk: &mut ElementChunk,
    master: StreamId,
    ids: &[StreamId],
    mut marked: impl FnMut(usize),
) -> u32 {
    let (mut pos, mut index, mut count) = (chunk.after(chunk.start(), 1), 0, 0);
    for &id in ids {
        let mut rest = NodeEntryIter { master_id: master, master: &[], rest: chunk.range(pos..chunk.end()) };
        let Some(skipped) = rest.position(|entry| entry.id == id && !entry.is_deleted()) else { break };
        pos = chunk.after(pos, skipped);
        chunk.data_from(pos)[0] |= DELETED;
        index += skipped;
        marked(index);
        count += 1;
    }
    count
}

// ---- Compression -----------------------------------------------------------------------------------------

impl StreamNode {
    pub(super) fn is_compressed(&self) -> bool {
        matches!(self.chunk, StoredChunk::Compressed(_))
    }

    /// Returns a compressed copy, or `None` if the node is already compressed or would not shrink enough.
    pub fn compressed(&self) -> Option<StreamNode> {
        let StoredChunk::Plain(chunk) = &self.chunk else { return None };
        let chunk = CompressedChunk::new(chunk, self.entry_count(), self.deleted as usize)?;
        Some(StreamNode { chunk: StoredChunk::Compressed(chunk), ..*self })
    }

    #[cold]
    pub(super) fn decompress(&mut self) {
        if let StoredChunk::Compressed(chunk) = &self.chunk {
            self.chunk = StoredChunk::Plain(chunk.to_plain());
            self.shrink_to_fit();
        }
    }

    #[inline(always)]
    fn plain_mut(&mut self) -> &mut ElementChunk {
        if self.is_compressed() {
            self.decompress();
        }
        let StoredChunk::Plain(chunk) = &mut self.chunk else { unreachable!("it is decompressed") };
        chunk
    }
}

// ---- Storing and loading ---------------------------------------------------------------------------------

impl StreamNode {
    fn listpack_len(&self) -> usize {
        self.listpack_bytes + int_entry_len(self.live.into()) + int_entry_len(self.deleted.into())
    }

    /// Whether the node has an element whose listpack encoding differs between Redis versions (see
    /// `listpack::is_ambiguous`). Deleted entries count, because they are saved too.
    pub(super) fn has_ambiguous_element(&self) -> bool {
        self.listpack_len() > listpack::AMBIGUOUS_LEN_MIN && self.to_listpack().has_ambiguous_element()
    }

    /// Returns the node in the format of RDB files.
    pub fn to_listpack(&self) -> Listpack {
        let mut pack = listpack::Builder::with_capacity(self.listpack_len());
        // Passing 0-0 as the master ID yields the raw deltas.
        let reader = self.read(StreamId::MIN);
        let entries = reader.entries();
        let mut names = entries.master;
        pack.push_ints([self.live.into(), self.deleted.into(), take_count(&mut names) as i64]);
        elements(names).for_each(|name| pack.push(name));
        pack.push_ints([0]);
        for StreamEntry { id, flags, mut rest, .. } in entries {
            let before = pack.count();
            pack.push_ints([flags.into(), id.ms as i64, id.seq as i64]);
            if flags & SAME_FIELDS == 0 {
                pack.push_ints([take_count(&mut rest) as i64]);
            }
            while let Some(element) = take_element(&mut rest) {
                pack.push(element);
            }
            pack.push_ints([(pack.count() - before) as i64]);
        }
        let pack = pack.build();
        debug_assert_eq!(pack.byte_len(), self.listpack_len());
        pack
    }

    /// Checks and converts an untrusted listpack.
    pub fn from_bytes(bytes: Vec<u8>) -> Result<Self, CorruptEncoding> {
        StreamNode::from_listpack(&Listpack::from_bytes(bytes)?).ok_or(CorruptEncoding { offset: 0 })
    }

    fn from_listpack(pack: &Listpack) -> Option<StreamNode> {
        // Reject listpacks that could overflow a chunk's 4 GB limit. In a corrupt listpack, Δms can be negative, which
        // takes ten bytes as a varint, so the node can be 1.5 times as large as the listpack.
        if pack.byte_len() > 2 * MAX_NODE_BYTES {
            return None;
        }
        let mut node = StreamNode::with_capacity(pack.byte_len());
        let mut entry = EntryWriter::new();
        let iter = &mut pack.iter();
        (node.live, node.deleted) = (unsigned(iter)?, unsigned(iter)?);
        let master_fields = unsigned(iter)? as usize;
        entry.field_count(master_fields);
        copy(iter, master_fields, &mut entry)?;
        if unsigned(iter)? != 0 {
            return None;
        }
        entry.finish(&mut node, 0);
        for _ in 0..node.live.checked_add(node.deleted)? {
            let flags = integer(iter)? as u8 & STORED_FLAGS;
            entry.begin(flags, integer(iter)?, integer(iter)?);
            if flags & SAME_FIELDS != 0 {
                copy(iter, master_fields, &mut entry)?;
            } else {
                let fields = unsigned(iter)? as usize;
                entry.field_count(fields);
                copy(iter, 2 * fields, &mut entry)?;
            }
            if unsigned(iter)? as usize != entry.elements {
                return None;
            }
            entry.finish(&mut node, entry.elements);
        }
        node.shrink_to_fit();
        iter.next().is_none().then_some(node)
    }
}

/// Returns the next element, or `None` if it is missing or not integer-encoded.
#[inline(always)]
fn integer(iter: &mut listpack::Iter<'_>) -> Option<i64> {
    match iter.next()? {
        Element::Int(value) => Some(value),
        Element::Bytes(_) => None,
    }
}

fn unsigned(iter: &mut listpack::Iter<'_>) -> Option<u32> {
    u32::try_from(integer(iter)?).ok()
}

/// Copies `count` elements to `entry`. Returns `None` if the listpack ends early.
fn copy<'a>(iter: &mut listpack::Iter<'a>, count: usize, entry: &mut EntryWriter<'a>) -> Option<()> {
    for _ in 0..count {
        entry.element(iter.next()?);
    }
    Some(())
}

impl StreamNode {
    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match &mut self.chunk {
            StoredChunk::Plain(chunk) => chunk.defragment(defragmenter),
            StoredChunk::Compressed(chunk) => chunk.defragment(defragmenter),
        }
    }

    /// Returns the values of the live entries, or the compressed block, in the place where the node stores them.
    #[cfg(test)]
    pub(super) fn stored(&self) -> Vec<Element<'_>> {
        match &self.chunk {
            StoredChunk::Plain(chunk) => {
                let live = entries(chunk, StreamId::MIN).filter(|entry| !entry.is_deleted());
                live.flat_map(|entry| entry.fields()).map(|(_, value)| value).collect()
            }
            StoredChunk::Compressed(chunk) => vec![Element::Bytes(chunk.stored())],
        }
    }
}
