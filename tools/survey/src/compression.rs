//! How a node compresses its values, and how much more memory its dataset needs on a node that compresses less.

pub use keyspace::compression::{CompressionMode, CompressionTotals};

use client::InfoReply;

/// Returns a node's `value-compression`, or `None` if it lacks the directive.
pub fn mode_of(info: &InfoReply) -> Option<CompressionMode> {
    CompressionMode::named(info.text("compression_mode"))
}

/// Returns the memory that a node saves. Only the `saved_` fields are set.
pub fn savings_of(info: &InfoReply) -> CompressionTotals {
    let bytes = |name| info.number(name).unwrap_or(0);
    CompressionTotals {
        saved_bytes: bytes("compression_saved_bytes"),
        saved_string_bytes: bytes("compression_saved_string_bytes"),
        saved_list_bytes: bytes("compression_saved_list_bytes"),
        ..CompressionTotals::default()
    }
}
