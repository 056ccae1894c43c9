//! `StringCompressor`: compresses new and existing strings and hashes with the current dictionary, which [`crate::compression`] trains.

mod codec;
mod written;

pub use codec::for_each_block;
pub(crate) use codec::{DictionaryCodec, LENGTH_CLASSES, length_class};
pub use written::WrittenKeys;

use crate::dictionary::{
    CompressedType, CompressionTotals, Dictionary, DictionaryContent, HASH_LENGTHS, LENGTHS,
};
use crate::entry::{Entry, KeyLayout, NewValue};
use crate::object::{Object, Packing, Type};
use crate::table::TableItem;
use crate::types::string::StringRef;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};

/// `value-compression`: which values are compressed when they are written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum CompressionMode {
    #[default]
    Off,
    Strings,
    /// Strings, flat hashes, and the interior nodes of streams.
    All,
}

impl CompressionMode {
    pub const ALL: [CompressionMode; 3] =
        [CompressionMode::Off, CompressionMode::Strings, CompressionMode::All];

    /// Returns the directive's value.
    pub const fn name(self) -> &'static str {
        match self {
            CompressionMode::Off => "no",
            CompressionMode::Strings => "yes",
            CompressionMode::All => "all",
        }
    }

    pub fn named(name: &str) -> Option<CompressionMode> {
        Self::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name))
    }

    pub fn compresses(self, of: CompressedType) -> bool {
        self >= if of == CompressedType::String { CompressionMode::Strings } else { CompressionMode::All }
    }
}

impl Entry {
    /// Like [`Entry::memory_bytes`], but with the value uncompressed if `mode` does not apply to it.
    pub fn memory_bytes_in(&self, mode: CompressionMode) -> usize {
        let needed =
            if self.type_of() == Type::String { CompressionMode::Strings } else { CompressionMode::All };
        if mode >= needed { self.memory_bytes() } else { self.plain_memory_bytes() }
    }
}

impl CompressionTotals {
    /// Returns the additional memory that the strings, hashes and streams would need in `mode`.
    pub fn lost_bytes(&self, mode: CompressionMode) -> u64 {
        let value_bytes = self.saved_bytes.saturating_sub(self.saved_list_bytes);
        match mode {
            CompressionMode::Off => value_bytes,
            CompressionMode::Strings => value_bytes.saturating_sub(self.saved_string_bytes),
            CompressionMode::All => 0,
        }
    }
}

/// A keyspace's compression state: which values are compressed, and the current dictionary.
pub struct StringCompressor {
    /// A [`CompressionMode`].
    mode: AtomicU8,
    pub(crate) codec: ArcSwap<DictionaryCodec>,
    generation: AtomicU64,
    /// The keys written since [`StringCompressor::track_writes`]. Only the thread that loads an AOF writes meanwhile.
    written: Mutex<Option<WrittenKeys>>,
    /// Whether `written` is set, so that other writes need not lock it.
    tracks_writes: AtomicBool,
}

fn next_generation() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Relaxed) + 1
}

impl Default for StringCompressor {
    fn default() -> Self {
        StringCompressor {
            mode: AtomicU8::new(CompressionMode::Off as u8),
            codec: ArcSwap::default(),
            generation: AtomicU64::new(next_generation()),
            written: Mutex::default(),
            tracks_writes: AtomicBool::new(false),
        }
    }
}

impl StringCompressor {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.mode() != CompressionMode::Off
    }

    #[inline]
    pub fn mode(&self) -> CompressionMode {
        match self.mode.load(Relaxed) {
            0 => CompressionMode::Off,
            1 => CompressionMode::Strings,
            _ => CompressionMode::All,
        }
    }

    /// Selects the values to compress. Values that are already compressed stay so until they are written.
    pub fn set_mode(&self, mode: CompressionMode) {
        if self.mode.swap(mode as u8, Relaxed) != mode as u8 {
            self.generation.store(next_generation(), Relaxed);
            self.free_encoders();
            self.end_tracking();
        }
    }

    /// Frees the encoders, which take about 200 KB for each thread that has compressed a string.
    pub fn free_encoders(&self) {
        self.codec.load().free_encoders();
    }

    /// Frees the encoders that have not been used since the previous call, such as those of threads that have ended.
    pub fn free_idle_encoders(&self) {
        self.codec.load().free_idle_encoders();
    }

    /// Starts recording which keys receive a string or hash, in a keyspace of about this many keys. Returns the previous record.
    pub fn track_writes(&self, keys: usize) -> Option<WrittenKeys> {
        self.tracks_writes.store(true, Relaxed);
        self.written.lock().replace(WrittenKeys::new(keys))
    }

    /// Undoes [`StringCompressor::track_writes`], and returns the record.
    pub fn end_tracking(&self) -> Option<WrittenKeys> {
        self.tracks_writes.store(false, Relaxed);
        self.written.lock().take()
    }

    #[inline]
    fn note_write(&self, key: &[u8]) {
        if self.tracks_writes.load(Relaxed)
            && let Some(written) = &mut *self.written.lock()
        {
            written.insert(key);
        }
    }

    /// Returns a counter that changes when the mode changes, or the dictionary is discarded or set
    /// explicitly. A dictionary whose training began in another generation is obsolete. Generations are unique across
    /// keyspaces.
    pub fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Discards the current dictionary, and any dictionary being trained. The old dictionary's memory is freed once no
    /// string uses it.
    pub(crate) fn reset(&self) {
        self.set_dictionary(DictionaryContent::default());
    }

    /// Replaces the dictionary for new strings. A dictionary that is still being trained will not be adopted.
    pub fn set_dictionary(&self, content: DictionaryContent) {
        // Each flush comes here. An unused codec without a dictionary has nothing to forget, and replacing it is slow.
        if self.is_on() || !content.0.is_empty() || !self.codec.load().dictionary.content().is_empty() {
            self.codec.store(Arc::new(DictionaryCodec::new(Dictionary::new(content).unwrap_or_default())));
        }
        self.generation.store(next_generation(), Relaxed);
        self.end_tracking();
    }

    /// Replaces the dictionary for new strings, without a trial and within the same generation. Returns false if it is
    /// the current one already, or if too many dictionaries exist.
    pub fn switch_dictionary(&self, content: DictionaryContent) -> bool {
        let is_new = content != self.codec.load().dictionary.shared_content();
        let Some(dictionary) = is_new.then(|| Dictionary::new(content)).flatten() else { return false };
        self.codec.store(Arc::new(DictionaryCodec::new(dictionary)));
        true
    }

    /// Returns the dictionary to save with the keys. `None` if it is empty or compression is off.
    pub fn dictionary(&self) -> Option<DictionaryContent> {
        let content = self.is_on().then(|| self.codec.load().dictionary.shared_content())?;
        (!content.0.is_empty()).then_some(content)
    }

    /// Discards the dictionary if no string uses it.
    pub fn drop_unused_dictionary(&self) {
        if self.codec.load().dictionary.is_unused() {
            self.reset();
        }
    }

    /// Swaps dictionaries and generations with `other`. Called when two keyspaces swap their keys.
    pub(crate) fn swap(&self, other: &StringCompressor) {
        other.codec.store(self.codec.swap(other.codec.load_full()));
        other.generation.store(self.generation.swap(other.generation(), Relaxed), Relaxed);
    }

    /// Calls `store` with `value`, compressed if that is worthwhile. Requires: compression is enabled.
    pub fn store<R>(
        &self,
        key: &[u8],
        value: NewValue<'_>,
        expires: bool,
        store: impl FnOnce(NewValue<'_>) -> R,
    ) -> R {
        let text = match &value {
            NewValue::Str(text) | NewValue::Plain(text) | NewValue::Raw(text) => text,
            NewValue::Object(object) => object.as_contiguous().unwrap_or_default(),
            _ => &[],
        };
        let Some(codec) = LENGTHS.contains(&text.len()).then(|| self.codec.load()) else {
            return store(value);
        };
        self.note_write(key);
        if codec.skips(CompressedType::String, text.len()) {
            return store(value);
        }
        let layout = KeyLayout { of: CompressedType::String, key_len: key.len(), expires };
        let stored = codec.compress(layout, text, |stored| match stored {
            Some(stored) => Ok(store(NewValue::Compressed(layout.of, stored))),
            None => Err(store),
        });
        stored.unwrap_or_else(|store| store(value))
    }

    /// Replaces the entry's hash with the compressed form of `packed`. Returns false if that is not worthwhile.
    ///
    /// A compressed hash that does not grow is recompressed in every mode, because HDEL must not need memory.
    pub(crate) fn store_hash(&self, entry: &mut Entry, packed: &[u8]) -> bool {
        let old_len = entry.compressed_hash().map(|old| old.plain_len());
        let is_wanted = self.mode() == CompressionMode::All || old_len >= Some(packed.len());
        if !is_wanted || !HASH_LENGTHS.contains(&packed.len()) {
            return false;
        }
        self.note_write(entry.key());
        let (codec, of) = (self.codec.load(), CompressedType::Hash);
        if old_len.is_none() && codec.skips(of, packed.len()) {
            return false;
        }
        let layout = KeyLayout { of, key_len: entry.key().len(), expires: entry.has_expiry() };
        codec.compress(layout, packed, |stored| {
            stored.map(|stored| entry.set_value(NewValue::Compressed(of, stored))).is_some()
        })
    }

    /// Returns the entry's text if reviews and conversions apply to it. They include compressed hashes in every mode, so
    /// that those do not keep an old dictionary alive.
    pub(crate) fn text_of<'e>(&self, entry: &'e Entry) -> Option<StringRef<'e>> {
        let applies =
            self.mode() == CompressionMode::All || entry.type_of() != Type::Hash || entry.is_compressed();
        applies.then(|| entry.compressible_text())?
    }

    /// Returns the entry's text if [`StringCompressor::convert`] should try to compress it: the text has an eligible
    /// length, and is not already compressed with the current dictionary.
    pub(crate) fn unconverted<'e>(&self, entry: &'e Entry) -> Option<StringRef<'e>> {
        let string = self.text_of(entry)?;
        let codec = self.codec.load();
        let is_converted = match string.as_compressed() {
            Some(compressed) => codec.dictionary.has_compressed(compressed),
            None => codec.skips(KeyLayout::of(entry).of, string.len()),
        };
        (!is_converted).then_some(string)
    }

    /// Recompresses an entry's string or hash with the current dictionary. Does nothing if compression is disabled.
    #[inline]
    pub fn convert(&self, entry: &mut Entry) {
        if !self.is_on() {
            return;
        }
        self.note_write(entry.key());
        if let Some(converted) = self.converted(entry) {
            *entry = converted;
        }
    }

    #[inline(never)]
    pub(crate) fn converted(&self, entry: &Entry) -> Option<Entry> {
        let string = self.unconverted(entry)?;
        let text = string.to_bytes();
        let layout = KeyLayout::of(entry);
        let plain = || match layout.of {
            CompressedType::String => NewValue::Plain(&text),
            CompressedType::Hash => NewValue::Object(Object::from_pack(Packing::Hash, text.to_vec().into())),
        };
        let mut converted = self.codec.load().compress(layout, &text, |stored| {
            let compressed = stored.map(|stored| NewValue::Compressed(layout.of, stored));
            let value = compressed.or_else(|| string.as_compressed().map(|_| plain()))?;
            Some(Entry::new(entry.key(), value, entry.expire_at_ms()))
        })?;
        converted.set_access(entry.access());
        converted.set_blessed(entry.is_blessed());
        Some(converted)
    }
}
