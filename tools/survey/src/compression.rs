//! How a node compresses its values, and how much more memory its dataset needs on a node that compresses less.

pub use keyspace::compression::CompressionMode;

use client::InfoReply;

/// Returns a node's `value-compression`, or `None` if it lacks the directive.
pub fn mode_of(info: &InfoReply) -> Option<CompressionMode> {
    CompressionMode::named(info.text("compression_mode"))
}

/// The memory that a node saves, by the setting that another node needs to save as much.
#[derive(Clone, Copy)]
pub struct SavedMemory {
    /// `value-compression yes`.
    string_bytes: u64,
    /// `value-compression all`.
    collection_bytes: u64,
    /// `list-compress-depth`.
    pub list_bytes: u64,
}

impl SavedMemory {
    pub fn of(info: &InfoReply) -> SavedMemory {
        let all_bytes = info.number("compression_saved_bytes").unwrap_or(0);
        let string_bytes = info.number("compression_saved_string_bytes").unwrap_or(0);
        let list_bytes = info.number("compression_saved_list_bytes").unwrap_or(0);
        let collection_bytes = all_bytes.saturating_sub(string_bytes).saturating_sub(list_bytes);
        SavedMemory { string_bytes, collection_bytes, list_bytes }
    }

    /// Returns the additional memory that the strings, hashes and streams need on a node with this mode.
    pub fn lost_bytes(self, mode: CompressionMode) -> u64 {
        match mode {
            CompressionMode::Off => self.string_bytes.saturating_add(self.collection_bytes),
            CompressionMode::Strings => self.collection_bytes,
            CompressionMode::All => 0,
        }
    }
}
