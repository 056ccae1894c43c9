//! `StringCompressor`: compresses new and existing strings with the current dictionary, which [`crate::compression`] trains.

mod codec;

pub use codec::for_each_block;
pub(crate) use codec::{DictionaryCodec, length_class};

use crate::dictionary::{Dictionary, DictionaryContent, LENGTHS};
use crate::entry::{Entry, NewValue, string_memory_bytes};
use crate::table::TableItem;
use crate::types::string::StringRef;
use arc_swap::ArcSwap;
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
}

fn next_generation() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Relaxed) + 1
}

impl Default for StringCompressor {
    fn default() -> Self {
        let generation = AtomicU64::new(next_generation());
        StringCompressor { is_on: AtomicBool::new(false), codec: ArcSwap::default(), generation }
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
            self.codec.load().free_encoders();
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
        if self.is_on()
            && let Some(converted) = self.converted(entry)
        {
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
