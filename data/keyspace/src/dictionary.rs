//! The process-wide table of compression dictionaries, and the compressed strings that refer to them by number.
//!
//! ```text
//!  ┌────────────┬──────────────────┬───────────┐
//!  │ dictionary │ plain length - 1 │ LZ4 block │
//!  │ 1          │ 2                │           │
//!  └────────────┴──────────────────┴───────────┘
//! ```
//!
//! In this module, a *string* can also be the packed bytes of a hash, or a node of a stream.
//!
//! A key can outlive its keyspace, for example in a snapshot or in the lazy-free queue, and still needs its dictionary.
//! Dictionaries are therefore global and reference-counted.
//!
//! **Invariant:** a dictionary exists exactly as long as a [`Dictionary`] or a stored string refers to it.

use crate::defragmenter::Defragmenter;
use crate::per_thread::PerThread;
use arc_swap::ArcSwapOption;
use blocks::allocated;
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, fence};

/// The range of string lengths that are eligible for compression. Compressing a shorter string saves too little memory.
/// A longer string would take too long to decompress for a command that reads only a small part of it.
pub const LENGTHS: RangeInclusive<usize> = 100..=64 * 1024;
/// The same range for the packed bytes of a hash. The field names make even a short hash compressible. Each write to a
/// field recompresses the whole hash, so a longer one would be too slow to change.
pub const HASH_LENGTHS: RangeInclusive<usize> = 32..=2048;
pub(crate) const HEADER_BYTES: usize = 3;
/// The maximum dictionary size. LZ4's window is 64 KB, so the first 16 KB of a string can refer to the whole
/// dictionary.
pub(crate) const DICTIONARY_BYTES: usize = 48 * 1024;
/// The index of the empty dictionary, which always exists.
const EMPTY: u8 = 0;

/// The maximum number of dictionaries that can exist together.
pub const DICTIONARIES_MAX: usize = 63;

/// The types of values that are compressed with a dictionary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CompressedType {
    String,
    Hash,
}

impl CompressedType {
    /// Returns the plain lengths that are eligible for compression.
    pub fn lengths(self) -> RangeInclusive<usize> {
        match self {
            CompressedType::String => LENGTHS,
            CompressedType::Hash => HASH_LENGTHS,
        }
    }
}

/// What a compressed string holds. Each kind has its own counters.
#[derive(Clone, Copy)]
pub(crate) enum StoredKind {
    String,
    Hash,
    StreamNode,
}

impl StoredKind {
    const ALL: [StoredKind; 3] = [StoredKind::String, StoredKind::Hash, StoredKind::StreamNode];
}

impl From<CompressedType> for StoredKind {
    fn from(of: CompressedType) -> StoredKind {
        match of {
            CompressedType::String => StoredKind::String,
            CompressedType::Hash => StoredKind::Hash,
        }
    }
}

/// Each thread's part of the memory that compressed list nodes save. They use LZF, and no dictionary.
static SAVED_LIST_BYTES: PerThread<CachePadded<AtomicI64>> = PerThread::new();

static DICTIONARY_SLOTS: [DictionaryRegistryEntry; 1 + DICTIONARIES_MAX] =
    [const { DictionaryRegistryEntry::new() }; _];

struct DictionaryRegistryEntry {
    content: ArcSwapOption<Vec<u8>>,
    /// Whether the [`Dictionary`] has been dropped, so that only stored strings keep `content` alive.
    is_retired: AtomicBool,
    usage: PerThread<CachePadded<[DictionaryUsage; StoredKind::ALL.len()]>>,
}

/// One thread's part of a dictionary's counters for one kind. Only the sums over all threads are meaningful, because one thread can
/// free a string that another has stored.
#[derive(Default)]
struct DictionaryUsage {
    /// The number of strings ever stored.
    retained: AtomicU64,
    /// The number of strings ever freed.
    released: AtomicU64,
    plain_bytes: AtomicI64,
    stored_bytes: AtomicI64,
    saved_bytes: AtomicI64,
}

impl DictionaryRegistryEntry {
    const fn new() -> DictionaryRegistryEntry {
        DictionaryRegistryEntry {
            content: ArcSwapOption::const_empty(),
            is_retired: AtomicBool::new(false),
            usage: PerThread::new(),
        }
    }

    /// Returns the number of stored strings. While other threads work, the result can be too high, but never too low:
    /// the releases are read first, so the second sum includes every string whose release was counted, and every copy
    /// that was made of it.
    fn strings(&self) -> u64 {
        StoredKind::ALL.into_iter().map(|of| self.strings_of(of)).sum()
    }

    fn strings_of(&self, of: StoredKind) -> u64 {
        fence(SeqCst);
        let released: u64 = self.usage_of(of).map(|usage| usage.released.load(SeqCst)).sum();
        self.usage_of(of).map(|usage| usage.retained.load(Relaxed)).sum::<u64>() - released
    }

    fn usage_of(&self, of: StoredKind) -> impl Iterator<Item = &DictionaryUsage> {
        self.usage.iter().map(move |usage| &usage[of as usize])
    }

    /// Frees a retired dictionary if no string uses it. After that, nothing can create a string that would.
    #[cold]
    fn free_if_unused(&self) {
        /// Two threads can both find no strings. The lock keeps the second from freeing the entry's next dictionary.
        static FREEING: Mutex<()> = Mutex::new(());
        if self.strings() > 0 {
            return;
        }
        let _freeing = FREEING.lock();
        if self.is_retired.load(SeqCst) && self.strings() == 0 {
            self.is_retired.store(false, SeqCst);
            self.content.store(None);
        }
    }
}

/// The bytes of a dictionary, which can be saved or sent to another process. A wrong dictionary only worsens
/// compression and cannot corrupt data, because compressed strings never leave the process that compressed them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DictionaryContent(pub(crate) Arc<Vec<u8>>);

impl DictionaryContent {
    /// The format marker that starts the encoded form. Dictionaries are saved in an RDB auxiliary field, which
    /// `redis-check-rdb` prints as a C string. A leading NUL byte keeps the content out of that output.
    const FORMAT: u8 = 0;
    pub const MAX_ENCODED_BYTES: usize = 1 + DICTIONARY_BYTES;

    pub fn encode(&self) -> Vec<u8> {
        [&[Self::FORMAT], &self.0[..]].concat()
    }

    /// Returns `None` if the format is unknown or the content is too long.
    pub fn decode(encoded: &[u8]) -> Option<DictionaryContent> {
        let content = encoded.strip_prefix(&[Self::FORMAT])?;
        (content.len() <= DICTIONARY_BYTES).then(|| DictionaryContent(Arc::new(content.to_vec())))
    }
}

/// A dictionary with which new strings can be compressed. The default has no content.
#[derive(Default)]
pub(crate) struct Dictionary {
    number: u8,
    content: Arc<Vec<u8>>,
}

impl Dictionary {
    /// Registers a dictionary. Returns `None` if all dictionary numbers are in use.
    pub(crate) fn new(DictionaryContent(content): DictionaryContent) -> Option<Dictionary> {
        if content.is_empty() {
            return Some(Dictionary::default());
        }
        let takes = |place: &DictionaryRegistryEntry| {
            place.content.compare_and_swap(&None::<Arc<Vec<u8>>>, Some(content.clone())).is_none()
        };
        let number = 1 + DICTIONARY_SLOTS[1..].iter().position(takes)?;
        Some(Dictionary { number: number as u8, content })
    }

    /// Creates a dictionary without registering it in the global table. Requires: strings compressed with it are only
    /// measured, never stored.
    pub(crate) fn for_measuring(DictionaryContent(content): DictionaryContent) -> Dictionary {
        Dictionary { number: EMPTY, content }
    }

    pub(crate) fn shared_content(&self) -> DictionaryContent {
        DictionaryContent(self.content.clone())
    }

    pub(crate) fn content(&self) -> &[u8] {
        &self.content
    }

    /// Writes the header of `stored`, and returns the string if its block decodes to `text`. The original bytes will be
    /// dropped, so this check makes an encoder bug waste memory instead of losing data. `decoded` is a buffer as long
    /// as `text`.
    pub(crate) fn verified<'a>(
        &self,
        text: &[u8],
        stored: &'a mut [u8],
        decoded: &mut [u8],
    ) -> Option<CompressedStringRef<'a>> {
        let decoded_len = lz4rip::decompress_into_with_dict(&stored[HEADER_BYTES..], decoded, self.content());
        let is_right = decoded_len.is_ok_and(|len| len == text.len()) && decoded == text;
        debug_assert!(is_right, "the encoder has changed a string");
        let [low, high] = u16::try_from(text.len() - 1).expect("a longer string stays plain").to_le_bytes();
        stored[..HEADER_BYTES].copy_from_slice(&[self.number, low, high]);
        is_right.then_some(CompressedStringRef(stored))
    }

    pub(crate) fn has_compressed(&self, string: CompressedStringRef<'_>) -> bool {
        string.0[0] == self.number
    }

    /// Returns whether this is a non-empty dictionary that no stored string uses.
    pub(crate) fn is_unused(&self) -> bool {
        self.number != EMPTY && DICTIONARY_SLOTS[usize::from(self.number)].strings() == 0
    }
}

impl Drop for Dictionary {
    fn drop(&mut self) {
        if self.number != EMPTY {
            let place = &DICTIONARY_SLOTS[usize::from(self.number)];
            place.is_retired.store(true, SeqCst);
            place.free_if_unused();
        }
    }
}

/// A borrowed compressed string, whose dictionary stays alive during the borrow. Opaque to other crates.
#[derive(Clone, Copy)]
pub struct CompressedStringRef<'a>(pub(crate) &'a [u8]);

impl CompressedStringRef<'_> {
    #[inline]
    pub(crate) fn plain_len(self) -> usize {
        usize::from(u16::from_le_bytes([self.0[1], self.0[2]])) + 1
    }

    fn place(self) -> &'static DictionaryRegistryEntry {
        &DICTIONARY_SLOTS[usize::from(self.0[0])]
    }

    /// Appends the plain bytes to `out`.
    pub(crate) fn write_to(self, out: &mut Vec<u8>) {
        let start = out.len();
        let content = self.place().content.load();
        out.resize(start + self.plain_len(), 0);
        let dictionary = content.as_deref().map_or(&[][..], Vec::as_slice);
        let decoded =
            lz4rip::decompress_into_with_dict(&self.0[HEADER_BYTES..], &mut out[start..], dictionary);
        assert!(decoded.is_ok_and(|len| len == self.plain_len()), "a compressed string is damaged");
    }

    pub(crate) fn to_vec(self) -> Vec<u8> {
        let mut plain = Vec::with_capacity(self.plain_len());
        self.write_to(&mut plain);
        plain
    }

    /// Adds a reference to the string's dictionary, and updates the statistics. Must be called for each stored copy of
    /// the string. `saved_bytes` is the additional memory that an uncompressed copy would need.
    pub(crate) fn retain(self, of: StoredKind, saved_bytes: usize) {
        let usage = &self.place().usage.own()[of as usize];
        usage.retained.fetch_add(1, Relaxed);
        usage.saved_bytes.fetch_add(saved_bytes as i64, Relaxed);
        usage.plain_bytes.fetch_add(self.plain_len() as i64, Relaxed);
        usage.stored_bytes.fetch_add(self.0.len() as i64, Relaxed);
    }

    /// Undoes `retain`. Must be called, with the same arguments, before a stored copy is freed or overwritten.
    #[inline(never)]
    pub(crate) fn release(self, of: StoredKind, saved_bytes: usize) {
        let place = self.place();
        let usage = &place.usage.own()[of as usize];
        usage.saved_bytes.fetch_sub(saved_bytes as i64, Relaxed);
        usage.plain_bytes.fetch_sub(self.plain_len() as i64, Relaxed);
        usage.stored_bytes.fetch_sub(self.0.len() as i64, Relaxed);
        usage.released.fetch_add(1, SeqCst);
        if place.is_retired.load(SeqCst) {
            place.free_if_unused();
        }
    }
}

impl fmt::Debug for CompressedStringRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes, compressed", self.plain_len())
    }
}

/// An owned compressed string, allocated separately instead of being stored inline with its key.
pub struct CompressedString<const IS_STREAM_NODE: bool = false>(Box<[u8]>);

impl<const IS_STREAM_NODE: bool> CompressedString<IS_STREAM_NODE> {
    const KIND: StoredKind = if IS_STREAM_NODE { StoredKind::StreamNode } else { StoredKind::String };

    pub(crate) fn new(string: CompressedStringRef<'_>) -> Self {
        let copy = Self(string.0.into());
        string.retain(Self::KIND, copy.saved_bytes());
        copy
    }

    /// Compresses `text` with the empty dictionary, which needs no encoder to be kept. Returns `None` if its length is
    /// not in [`LENGTHS`], or if the result would be allocated more than `max_bytes`.
    pub(crate) fn without_dictionary(text: &[u8], max_bytes: usize) -> Option<Self> {
        if !LENGTHS.contains(&text.len()) {
            return None;
        }
        let mut buffer = vec![0; text.len() + HEADER_BYTES + lz4rip::get_maximum_output_size(text.len())];
        let (decoded, stored) = buffer.split_at_mut(text.len());
        let len = HEADER_BYTES + lz4rip::compress_ratio_into(text, &mut stored[HEADER_BYTES..]).ok()?;
        if allocated(len) > max_bytes {
            return None;
        }
        Dictionary::default().verified(text, &mut stored[..len], decoded).map(Self::new)
    }

    fn saved_bytes(&self) -> usize {
        allocated(self.get().plain_len()).saturating_sub(allocated(self.0.len()))
    }

    #[inline]
    pub(crate) fn get(&self) -> CompressedStringRef<'_> {
        CompressedStringRef(&self.0)
    }

    pub(crate) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        if defragmenter.must_move(&self.0[0], self.0.len()) {
            self.0 = self.0.clone();
        }
    }
}

impl<const IS_STREAM_NODE: bool> Clone for CompressedString<IS_STREAM_NODE> {
    fn clone(&self) -> Self {
        CompressedString::new(self.get())
    }
}

impl<const IS_STREAM_NODE: bool> Drop for CompressedString<IS_STREAM_NODE> {
    fn drop(&mut self) {
        self.get().release(Self::KIND, self.saved_bytes());
    }
}

impl<const IS_STREAM_NODE: bool> fmt::Debug for CompressedString<IS_STREAM_NODE> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// Adjusts [`CompressionTotals::saved_list_bytes`].
pub(crate) fn add_saved_bytes(bytes: i64) {
    SAVED_LIST_BYTES.own().fetch_add(bytes, Relaxed);
}

/// Totals over all compressed values in the process.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct CompressionTotals {
    pub strings: u64,
    pub hashes: u64,
    pub stream_nodes: u64,
    pub plain_bytes: u64,
    pub stored_bytes: u64,
    /// The additional memory that plain values would need, including allocator rounding.
    pub saved_bytes: u64,
    /// The part of `saved_bytes` that strings account for.
    pub saved_string_bytes: u64,
    /// The part that `list-compress-depth` accounts for.
    pub saved_list_bytes: u64,
    pub dictionaries: u64,
}

impl CompressionTotals {
    pub fn now() -> CompressionTotals {
        let used =
            Vec::from_iter(DICTIONARY_SLOTS.iter().filter(|place| place.usage.iter().next().is_some()));
        let sum = |types: &[StoredKind], bytes: fn(&DictionaryUsage) -> &AtomicI64| {
            let all = used.iter().flat_map(|place| types.iter().flat_map(|of| place.usage_of(*of)));
            all.map(|usage| bytes(usage).load(Relaxed)).sum::<i64>().max(0) as u64
        };
        let count = |of| used.iter().map(|place| place.strings_of(of)).sum();
        let saved_list_bytes =
            SAVED_LIST_BYTES.iter().map(|bytes| bytes.load(Relaxed)).sum::<i64>().max(0) as u64;
        CompressionTotals {
            strings: count(StoredKind::String),
            hashes: count(StoredKind::Hash),
            stream_nodes: count(StoredKind::StreamNode),
            saved_list_bytes,
            plain_bytes: sum(&StoredKind::ALL, |usage| &usage.plain_bytes),
            stored_bytes: sum(&StoredKind::ALL, |usage| &usage.stored_bytes),
            saved_bytes: sum(&StoredKind::ALL, |usage| &usage.saved_bytes) + saved_list_bytes,
            saved_string_bytes: sum(&[StoredKind::String], |usage| &usage.saved_bytes),
            dictionaries: DICTIONARY_SLOTS.iter().filter(|place| place.content.load().is_some()).count()
                as u64,
        }
    }
}

#[cfg(test)]
impl Dictionary {
    /// Returns a function that says whether the content is still in memory.
    pub(crate) fn watch(&self) -> impl Fn() -> bool + use<> {
        let content = Arc::downgrade(&self.content);
        move || content.strong_count() > 0
    }
}
