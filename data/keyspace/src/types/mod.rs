//! The value types, each in its own directory, and the data structures that they share. [`object`] lists all types.
//!
//! Each type hides its encodings: commands call the type's methods, and never manipulate a listpack directly.

pub mod array;
pub mod bloom;
pub(crate) mod bytes;
pub mod cells;
mod chunk;
pub mod content;
pub mod count_min;
pub mod cuckoo;
pub(crate) mod deadlines;
mod declare;
pub mod flat;
pub mod geo;
pub mod hash;
pub mod hyperloglog;
pub mod intset;
pub mod json;
mod limits;
pub mod list;
pub mod listpack;
pub mod lzf;
mod murmur;
pub mod number;
pub mod object;
mod ordered;
mod packed;
mod pairs;
pub mod path_hash;
mod random;
mod segments;
pub mod set;
pub mod stream;
pub mod string;
pub mod t_digest;
pub mod time_series;
mod timed;
pub mod top_k;
mod value_type;
mod varint;
pub mod vector_set;
pub mod zset;

pub use blocks::{LARGE_BYTES, LARGE_OFFSET, MAPPED_BYTES, allocated, counted, growing, is_mapped, usable};
pub use limits::EncodingLimits;
pub use timed::ExpiringFields;

use std::fmt;

/// The error for bytes with an invalid encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CorruptEncoding {
    /// The offset at which the error was found.
    pub offset: usize,
}

impl fmt::Display for CorruptEncoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "corrupt encoding at offset {}", self.offset)
    }
}

impl std::error::Error for CorruptEncoding {}

/// Returns the largest size at which a node of a list or stream is stored compressed. Saving less than a quarter does
/// not justify decoding the node for every read.
fn max_compressed_bytes(plain_bytes: usize) -> usize {
    plain_bytes - plain_bytes.div_ceil(4)
}

/// Locates the element at `rank` in a sequence that is split into parts. Returns the part's index and the element's
/// rank within that part. `lens` yields the length of each part, and `total` is their sum. Searches from the nearer
/// end.
#[inline]
fn part_with_rank(
    lens: impl DoubleEndedIterator<Item = usize> + ExactSizeIterator,
    total: usize,
    rank: usize,
) -> Option<(usize, usize)> {
    let behind = total.checked_sub(rank)?.checked_sub(1)?;
    let mut rest = rank.min(behind);
    let contains = |&(_, len): &(usize, usize)| rest.checked_sub(len).map(|beyond| rest = beyond).is_none();
    if rank <= behind {
        lens.enumerate().find(contains).map(|(index, _)| (index, rest))
    } else {
        lens.enumerate().rfind(contains).map(|(index, len)| (index, len - 1 - rest))
    }
}

/// Like `copy_from_slice`, but avoids calling `memcpy` for short strings.
#[inline(always)]
fn copy_text(to: &mut [u8], text: &[u8]) {
    /// Copies the first and the last `N` bytes, which can overlap.
    #[inline(always)]
    fn ends<const N: usize>(to: &mut [u8], text: &[u8]) {
        // With `copy_from_slice`, the compiler may merge the copies for all `N` into one call of `memcpy`.
        let (Some(&first), Some(&last)) = (text.first_chunk::<N>(), text.last_chunk::<N>()) else { return };
        to.first_chunk_mut().into_iter().for_each(|place| *place = first);
        to.last_chunk_mut().into_iter().for_each(|place| *place = last);
    }
    assert!(to.len() == text.len());
    match text.len() {
        4..8 => ends::<4>(to, text),
        8..16 => ends::<8>(to, text),
        16..32 => ends::<16>(to, text),
        _ => to.copy_from_slice(text),
    }
}

/// Returns a proptest configuration with a fixed seed, so that runs are reproducible. Set `PROPTEST_RNG_SEED` to
/// override the seed.
#[cfg(test)]
pub(crate) fn test_config() -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, RngSeed};
    let config = Config::default();
    let rng_seed = match config.rng_seed {
        RngSeed::Random => RngSeed::Fixed(0x6261_6c61_735f_7479),
        fixed => fixed,
    };
    Config { failure_persistence: None, rng_seed, ..config }
}

#[cfg(test)]
pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.chars().map(|digit| digit.to_digit(16).unwrap() as u8).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

#[cfg(test)]
pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
