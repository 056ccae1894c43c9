//! `DictionaryCodec`: compresses strings with one dictionary.

use crate::dictionary::{
    CompressedStringRef, CompressedType, Dictionary, DictionaryContent, HASH_LENGTHS, HEADER_BYTES, LENGTHS,
};
use crate::entry::KeyLayout;
use crate::per_thread::PerThread;
use crossbeam_utils::CachePadded;
use lz4rip::block::{DictCompressorN, get_maximum_output_size};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The number of entries in each of the encoder's hash tables. Smaller tables could not index a full dictionary.
const TABLE_ENTRIES: usize = 16 * 1024;

#[derive(Default)]
pub(crate) struct DictionaryCodec {
    pub dictionary: Dictionary,
    /// A bitmask of the [length classes](length_class) that writes leave uncompressed, because the last sample found no
    /// compressible strings in them.
    skipped: AtomicU32,
    /// Each thread's encoder. It holds a copy of the dictionary, so it must not outlive the codec. The lock lets another
    /// thread free it, and is otherwise uncontended.
    encoders: PerThread<CachePadded<Mutex<Option<Lz4Encoder>>>>,
}

struct Lz4Encoder {
    lz4: DictCompressorN<TABLE_ENTRIES>,
    buffer: Vec<u8>,
    /// Whether it has been used since the last [`DictionaryCodec::free_idle_encoders`].
    is_used: bool,
}

const STRING_CLASSES: usize = LENGTHS.end().ilog2() as usize + 1;
pub(crate) const LENGTH_CLASSES: usize = STRING_CLASSES + HASH_LENGTHS.end().ilog2() as usize + 1;
const _: () = assert!(LENGTH_CLASSES <= u32::BITS as usize);

/// Returns the class of a length: its base-2 logarithm, rounded down. The classes of hashes follow those of strings.
pub(crate) fn length_class(of: CompressedType, len: usize) -> usize {
    len.ilog2() as usize + if of == CompressedType::Hash { STRING_CLASSES } else { 0 }
}

impl DictionaryCodec {
    pub(crate) fn new(dictionary: Dictionary) -> DictionaryCodec {
        DictionaryCodec { dictionary, ..DictionaryCodec::default() }
    }

    #[inline]
    pub(crate) fn skips(&self, of: CompressedType, len: usize) -> bool {
        self.skipped.load(Relaxed) & 1 << length_class(of, len) != 0
    }

    /// Sets the length classes to skip. Returns whether any previously skipped class is now enabled.
    pub(crate) fn set_skipped(&self, classes: u32) -> bool {
        self.skipped.swap(classes, Relaxed) & !classes != 0
    }

    /// Frees the encoders that are not running.
    pub(crate) fn free_encoders(&self) {
        self.encoders.iter().filter_map(|encoder| encoder.try_lock()).for_each(|mut encoder| *encoder = None);
    }

    /// Frees the encoders that have not been used since the previous call.
    pub(crate) fn free_idle_encoders(&self) {
        for mut encoder in self.encoders.iter().filter_map(|encoder| encoder.try_lock()) {
            encoder.take_if(|encoder| !std::mem::take(&mut encoder.is_used));
        }
    }

    /// Calls `store` with the compressed form of `text`, or with `None` if compression would not shrink the entry by at
    /// least one eighth.
    pub(crate) fn compress<R>(
        &self,
        shape: KeyLayout,
        text: &[u8],
        store: impl FnOnce(Option<CompressedStringRef<'_>>) -> R,
    ) -> R {
        if !shape.of.lengths().contains(&text.len()) {
            return store(None);
        }
        // If two threads share a stripe, the second takes the next one instead of waiting.
        let mut locked = self.encoders.own_first().find_map(|encoder| encoder.try_lock());
        let mut temporary = None;
        let encoder = locked.as_deref_mut().unwrap_or(&mut temporary).get_or_insert_with(|| Lz4Encoder {
            lz4: DictCompressorN::new(self.dictionary.content()),
            buffer: Vec::new(),
            is_used: false,
        });
        encoder.is_used = true;
        store(encoder.encode(&self.dictionary, shape, text))
    }

    /// Returns the size in bytes of an entry that stores `text`, compressed if that is worthwhile.
    pub(crate) fn memory_bytes(&self, shape: KeyLayout, text: &[u8]) -> usize {
        self.compress(shape, text, |stored| shape.memory_bytes(stored.map_or(text, |stored| stored.0).len()))
    }
}

impl Lz4Encoder {
    fn encode(
        &mut self,
        dictionary: &Dictionary,
        shape: KeyLayout,
        text: &[u8],
    ) -> Option<CompressedStringRef<'_>> {
        let room_bytes = HEADER_BYTES + get_maximum_output_size(text.len());
        if self.buffer.len() < room_bytes + text.len() {
            self.buffer = vec![0; (room_bytes + text.len()).next_multiple_of(4096)];
        }
        let (stored, decoded) = self.buffer[..room_bytes + text.len()].split_at_mut(room_bytes);
        let len = HEADER_BYTES + self.lz4.compress_into(text, &mut stored[HEADER_BYTES..]).ok()?;
        let plain_bytes = shape.memory_bytes(text.len());
        if !shape.can_store(len) || shape.memory_bytes(len) > plain_bytes - plain_bytes / 8 {
            return None;
        }
        dictionary.verified(text, &mut stored[..len], decoded)
    }
}

/// Compresses each of `texts` with `dictionary`, and calls `check` with the text, its LZ4 block and the decompressed
/// result. Skips texts that stay uncompressed. Used to test against an independent decoder.
pub fn for_each_block(dictionary: &[u8], texts: &[&[u8]], mut check: impl FnMut(&[u8], &[u8], &[u8])) {
    let Some(codec) =
        Dictionary::new(DictionaryContent(dictionary.to_vec().into())).map(DictionaryCodec::new)
    else {
        return;
    };
    for text in texts {
        codec.compress(
            KeyLayout { of: CompressedType::String, key_len: 0, expires: false },
            text,
            |stored| {
                if let Some(stored) = stored {
                    check(text, &stored.0[HEADER_BYTES..], &stored.to_vec());
                }
            },
        );
    }
}
