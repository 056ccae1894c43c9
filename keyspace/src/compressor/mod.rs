//! `StringCompressor`: compresses new and existing strings with the current dictionary, which [`crate::compression`] trains.

mod codec;
mod written;

pub use codec::for_each_block;
pub(crate) use codec::{DictionaryCodec, length_class};
pub use written::WrittenKeys;

use crate::dictionary::{Dictionary, DictionaryContent, LENGTHS};
use crate::entry::{Entry, NewValue, string_memory_bytes};
use crate::table::TableItem;
use crate::types::string::StringRef;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The properties of a key that, together with its string's length, determine the size of its entry.
#[derive(Clone, Copy)]
pub(crate) struct KeyLayout {
    pub key_len: usize,
    pub expires: bool,
}

impl KeyLayout {
    pub(crate) fn of(entry: &Entry) -> KeyLayout {
        KeyLayout { key_len: entry.key().len(), expires: entry.has_expiry() }
    }

    pub(crate) fn memory_bytes(self, len: usize) -> usize {
        string_memory_bytes(len, self.key_len, self.expires)
    }
}

/// A keyspace's string compression state: whether compression is enabled, and the current dictionary.
pub struct StringCompressor {
    is_on: AtomicBool,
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
            is_on: AtomicBool::new(false),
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
        self.is_on.load(Relaxed)
    }

    /// Enables or disables compression. Disabling it does not decompress existing strings.
    pub fn set_on(&self, is_on: bool) {
        if self.is_on.swap(is_on, Relaxed) != is_on {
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

    /// Starts recording which keys receive a string, in a keyspace of about this many keys. Returns the previous record.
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

    /// Returns a counter that changes when compression is switched on or off, or the dictionary is discarded or set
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
        self.codec.store(Arc::new(DictionaryCodec::new(Dictionary::new(content).unwrap_or_default())));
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
        if codec.skips(text.len()) {
            return store(value);
        }
        let stored = codec.compress(KeyLayout { key_len: key.len(), expires }, text, |stored| match stored {
            Some(stored) => Ok(store(NewValue::Compressed(stored))),
            None => Err(store),
        });
        stored.unwrap_or_else(|store| store(value))
    }

    /// Returns the entry's string if [`StringCompressor::convert`] should try to compress it: the string has an eligible
    /// length, and is not already compressed with the current dictionary.
    pub(crate) fn unconverted<'e>(&self, entry: &'e Entry) -> Option<StringRef<'e>> {
        let string = entry.compressible()?;
        let codec = self.codec.load();
        let is_converted = match string.as_compressed() {
            Some(compressed) => codec.dictionary.has_compressed(compressed),
            None => codec.skips(string.len()),
        };
        (!is_converted).then_some(string)
    }

    /// Recompresses an entry's string with the current dictionary. Does nothing if compression is disabled.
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
        let mut converted = self.codec.load().compress(KeyLayout::of(entry), &text, |stored| {
            let plain = || string.as_compressed().map(|_| NewValue::Plain(&text));
            Some(Entry::new(
                entry.key(),
                stored.map(NewValue::Compressed).or_else(plain)?,
                entry.expire_at_ms(),
            ))
        })?;
        converted.set_access(entry.access());
        Some(converted)
    }
}
